"""What a running node shows to its operator: the greeting, the log and the live view."""
