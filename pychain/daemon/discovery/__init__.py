"""Help for nodes to be found, on request: a port that the router forwards, and other nodes of the local network.

Nothing here knows the peer protocol: ports, hosts and multiaddrs are plain numbers and text.
"""
