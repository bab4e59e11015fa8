"""The daemon's HTTP server, with its ports, its certificate and the operator's files."""
