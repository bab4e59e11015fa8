"""Applications in a daemon. Each runs in a child process, because a thread cannot be stopped.

`service` starts them and watches their files, and `published` follows the manifest. `host` is the node's side of a
child, `child` is its program, and `link` is what the two share. Commands use children without a node:
`loading` loads a version list in one, and `comparison` replays the chain in two. The engine is in `apps`, and the code
that follows the chain is in `api/apps`.
"""
