"""Applications in a daemon. Each runs in a child process, because a thread cannot be stopped.

`service` starts them and watches their files. `host` is the node's side of a child, `child` is its program, and `link`
is what the two share. `storage` keeps the tables in SQLite. The code that follows the chain is in `api/apps`.
"""
