"""The sockets of the Stratum server. The protocol itself is in `pychain.extras.stratum.server`."""
