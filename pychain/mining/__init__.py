"""The nonce search on threads, for a node's own blocks and for a pool's jobs."""
