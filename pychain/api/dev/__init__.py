"""Tools for development networks: automatic mining, snapshots, reorganisations on demand and injected API faults."""

MAX_TRIES = 2**32
"""The limit on hashes for mining on demand. It finds a block with seven leading zeros, and takes a few minutes."""
