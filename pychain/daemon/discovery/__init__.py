"""Optional ways to make a node reachable: port mapping on the router, and peer discovery by mDNS.

They treat ports, hosts and multiaddrs as plain numbers and text, and `daemon.optional` connects them to the node.
`service` follows this host's own addresses.
"""
