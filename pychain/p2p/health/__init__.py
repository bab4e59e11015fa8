"""Detects that a node is cut off from its network, or disagrees with it about the time or the rules."""
