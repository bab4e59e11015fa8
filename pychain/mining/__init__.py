"""Proof-of-work mining: the nonce search on threads, and the Stratum protocol.

`threads` searches for a node's own blocks and for a pool's jobs. `job`, `pool` and `report` make up the `pychain miner`
command. `stratum` has the protocol's client and server, without I/O.
"""
