"""Applications: tables, actions and views in one Python file, which every node computes from the chain.

An application follows the chain and never validates it. Its file imports the names that `pychain.apps` exports.

- `authoring`, `table`: the classes and decorators that an application is written with
- `values`, `keys`: the declared types, their checks and their bytes
- `calls`: the bytes of a call
- `definition`: checks an application's class, and describes its tables, actions and views
- `faults`: notices errors that depend on the machine, even if the application catches them
- `rows`, `storage`: the changes of the current block, and where finished blocks are kept
- `executor`: executes blocks, views and dry runs
- `versions`, `upgrades`: choose the file for each height, and decide which changes of a table its old rows can follow
- `jobs`: the messages with which a node drives an executor
- `digest_log`, `history`: keep the recent digests, and compare a rebuild with the tables that it replaces
- `app_digests`: exchanges the digests with peers

Only these modules use the operating system:

- `loader`, `version_loader`: load one file, and all files of a version list
- `version_lists`: reads and writes version directories
- `sqlite_storage`, `copies`: keep the tables in SQLite, and the files that computed them
- `checking`: searches for code that is not deterministic

`api/apps` keeps an application at a node's tip, and `daemon/apps` runs it in a child process.
"""
