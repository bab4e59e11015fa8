"""Rebuilds `state/` from the block files. Start with `rebuild`."""
