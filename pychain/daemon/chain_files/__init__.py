"""Chain files: their format, and their export from and import into a data directory."""
