"""The node's managers for libp2p: the DHT, gossipsub, AutoNAT and relays.

A node can run without them. `host` uses the same protocols without a node, for asyncio programs.
"""
