"""libp2p on asyncio: a host that listens, dials and serves protocols, on top of `pychain.libp2p`."""
