"""Backups of a data directory. `archive` has the file format, `saving` writes a backup, and `restoring` unpacks it."""
