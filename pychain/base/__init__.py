"""Utilities for every package that do not depend on chain data: errors, codecs, time, randomness and units."""
