"""The store on disk: `LmdbStore`, a `WritableStore` in a directory, and the error if it refuses a directory."""

from pychain.daemon.store.errors import StoreRefusedError
from pychain.daemon.store.lmdb_store import LmdbStore

__all__ = ["LmdbStore", "StoreRefusedError"]
