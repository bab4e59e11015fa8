"""Backups of a data directory. `archive` has the file format, `saving` writes a backup, and `restoring` unpacks it.

`inventory` decides whether one archive contains another, and `keeping` keeps each archive that no other contains.
"""
