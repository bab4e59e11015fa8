"""Optional ways to make a node reachable: port mapping on the router, and peer discovery by mDNS.

Only `service` knows the node. The other modules treat ports, hosts and multiaddrs as plain numbers and text.
"""
