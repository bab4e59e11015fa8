"""The sockets, threads and reports of `pychain miner`, which mines for a Stratum server."""
