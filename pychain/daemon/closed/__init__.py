"""Starts a closed network's node, and fetches a new member's manifest."""
