"""The lines of a node's log: what happened, and through whom. The runtime decides where they are written."""
