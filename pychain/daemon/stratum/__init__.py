"""The sockets of the Stratum server. The protocol itself is in `pychain.mining.stratum.server`."""
