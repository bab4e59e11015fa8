"""The typed results of the API, and the functions that build them from the node's objects."""
