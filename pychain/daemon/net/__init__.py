"""The sockets of a node's peers: listening, dialling and name lookups. Start reading at `transport`."""
