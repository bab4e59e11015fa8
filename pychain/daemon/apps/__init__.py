"""Applications in a daemon. Each runs in a child process, because a thread cannot be stopped.

`service` starts them and watches their files, and `published` follows the manifest. `host` is the node's side of a
child, `child` is its program, and `link` is what the two share. `lists` reads the files of an application's versions,
and `files` loads them. `storage` keeps the tables in SQLite, and `copies` keeps the files that computed them. The code
that follows the chain is in `api/apps`.
"""
