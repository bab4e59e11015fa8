"""A power failure loses nothing that was confirmed.

A killed process leaves its unsynced writes in the page cache, so crash tests cannot see a missing sync. These can:

- `test_system_calls.py` runs `scenarios` under strace. `trace` reads the calls, and `checker` applies the rules.
- `test_power_cut.py` discards the page cache of a real file system.
"""
