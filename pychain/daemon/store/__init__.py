"""The on-disk store. Start with `lmdb_store`, which explains what is durable when."""

from pychain.daemon.store.errors import StoreRefusedError as StoreRefusedError
from pychain.daemon.store.lmdb_store import LmdbStore as LmdbStore
