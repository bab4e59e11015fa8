"""Hostile peers on real sockets: the node's memory stays bounded, and honest peers are still served."""
