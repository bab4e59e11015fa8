"""The work behind API methods that need more than one query of the node, such as fee estimates and searches."""
