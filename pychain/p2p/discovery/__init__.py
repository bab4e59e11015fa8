"""How a node learns the addresses of other nodes, and its own. Start reading at `addresses`."""
