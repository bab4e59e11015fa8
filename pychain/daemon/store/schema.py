"""The named databases of a store, and the checks of its format version and genesis hash."""

from __future__ import annotations

import struct
from contextlib import closing
from pathlib import Path

import lmdb
from msgspec import Struct

from pychain.base.formats import NewerFormatError
from pychain.chain.hashes import hash_hex
from pychain.daemon.closed import REPAIR_ADVICE
from pychain.daemon.store.environment import SMALL_MAP_BYTES, Environment
from pychain.daemon.store.errors import StoreRefusedError
from pychain.daemon.store.runs import Indexes, RunIndex

SCHEMA = 7
"""The format version of a store. Every change to a row or file format needs a new version."""
OLD_SCHEMAS = (4, 5, 6)
"""The versions that `migration` converts. Version 6 also means that the store belongs to a closed network."""
_OLD_CLOSED_SCHEMA = 6

TIP = b"tip"
END = b"end"
NEXT = b"next"
PRUNED = b"pruned"
_SCHEMA = b"schema"
_GENESIS = b"genesis"
_CLOSED = b"closed"

_VERSION = struct.Struct("<I")


class Databases(Struct, frozen=True):
    """The handles of the LMDB databases that every format has. `records` describes their rows.

    `meta` has these keys, of which only the first two always exist:

    schema: the format version (u32).
    genesis: the genesis hash.
    closed: present once a node of a closed network has used the store, which no other node may then serve.
    tip: the hash of the tip.
    end: the end of the block files (see `encode_end`).
    next: the next connection number.
    pruned: the height below which bodies may have been pruned, encoded like `next`.
    """

    meta: lmdb._Database
    headers: lmdb._Database
    accounts: lmdb._Database
    undo: lmdb._Database
    rewards: lmdb._Database
    connections: lmdb._Database
    journal: lmdb._Database
    bodies: lmdb._Database
    tables: lmdb._Database


_INDEX_NAMES = ("transaction_runs", "history_runs")
_DEFERRED = "deferred"
OLD_INDEX_NAMES = ("transactions", "history")
"""The indexes of the old formats. They are kept empty, because without them a reader of version 0.4 reports that there
is no store, and not that its format is newer.
"""


def open_databases(
    environment: Environment, directory: Path, genesis_hash: bytes, *, orphans: bool, closed: bool
) -> tuple[Databases, Indexes]:
    """Open the databases for writing, and create those that are missing. The caller must migrate an old format.

    directory: used in error messages.
    orphans: True if block files exist. If the store then has no format version, it has lost its index.
    closed: True if the directory has the files of a closed network.

    Raises StoreRefusedError if the store has another chain or format, has lost its index, or was closed and has lost
    those files.
    """

    def open_all(transaction: lmdb.Transaction[bytes]) -> tuple[Databases, list[lmdb._Database], lmdb._Database]:
        databases = Databases(*[environment.open_database(name, transaction) for name in Databases.__struct_fields__])
        version = transaction.get(_SCHEMA, db=databases.meta)
        if version is not None:
            _check_compatible(directory, version, transaction.get(_GENESIS, db=databases.meta), genesis_hash)
        elif orphans:
            # Starting with an empty index would truncate the block files to nothing.
            raise StoreRefusedError(f"{directory} has block files without their index; move them away to start again")
        else:
            mark_current_format(transaction, databases)
            transaction.put(_GENESIS, genesis_hash, db=databases.meta)
        if closed:
            transaction.put(_CLOSED, b"\1", db=databases.meta)
        elif version == _VERSION.pack(_OLD_CLOSED_SCHEMA) or transaction.get(_CLOSED, db=databases.meta):
            lost = "belongs to a closed network, but its certificate and manifest are missing"
            raise StoreRefusedError(f"{directory} {lost}. {REPAIR_ADVICE}")
        for name in OLD_INDEX_NAMES:
            environment.open_database(name, transaction)
        indexes = [environment.open_database(name, transaction) for name in _INDEX_NAMES]
        return databases, indexes, environment.open_database(_DEFERRED, transaction)

    databases, indexes, deferred = environment.write(open_all)
    environment.use_deferred_rows(deferred)
    return databases, Indexes(*[RunIndex(environment, database) for database in indexes])


def find_databases(environment: Environment, directory: Path, genesis_hash: bytes) -> tuple[Databases, Indexes | None]:
    """Open the databases read-only. A store of an old format has no indexes that this version can read.

    Raises StoreRefusedError if the databases are missing, or have another chain or format.
    """
    try:
        databases = Databases(*map(environment.open_database, Databases.__struct_fields__))
        environment.advance()
        version, stored_genesis = (environment.pinned.get(databases.meta, key) for key in (_SCHEMA, _GENESIS))
        _check_compatible(directory, version, stored_genesis, genesis_hash)
        if has_old_format(environment, databases):
            return databases, None
        indexes = [environment.open_database(name) for name in _INDEX_NAMES]
        environment.use_deferred_rows(environment.open_database(_DEFERRED))
    except lmdb.NotFoundError:
        raise StoreRefusedError(f"{directory} holds no store: no node has used it as its data directory") from None
    return databases, Indexes(*[RunIndex(environment, database) for database in indexes])


def check_genesis(directory: Path, genesis_hash: bytes) -> None:
    """Raises StoreRefusedError if a stopped node's store has another chain or format. No file is changed."""
    with closing(Environment(directory / "state", read_only=True, map_bytes=SMALL_MAP_BYTES, locks=False)) as opened:
        find_databases(opened, directory, genesis_hash)


def has_old_format(environment: Environment, databases: Databases) -> bool:
    return environment.pinned.get(databases.meta, _SCHEMA) != _VERSION.pack(SCHEMA)


def mark_current_format(transaction: lmdb.Transaction[bytes], databases: Databases) -> None:
    transaction.put(_SCHEMA, _VERSION.pack(SCHEMA), db=databases.meta)


def _check_compatible(
    directory: Path, version: bytes | None, stored_genesis: bytes | None, genesis_hash: bytes
) -> None:
    """Raises StoreRefusedError unless the stored format version is supported and the genesis hash is ours."""
    number = _VERSION.unpack(version)[0] if version and len(version) == _VERSION.size else None
    if number not in (*OLD_SCHEMAS, SCHEMA):
        if number is not None and number > SCHEMA:
            raise StoreRefusedError(f"{directory}: {NewerFormatError('a store', number)}")
        found = "unknown" if number is None else number
        supported = f"formats {OLD_SCHEMAS[0]} to {SCHEMA}"
        raise StoreRefusedError(f"{directory} is in store format {found}; this version reads only {supported}")
    if stored_genesis != genesis_hash:
        theirs = hash_hex(stored_genesis or b"")
        raise StoreRefusedError(f"{directory} holds the chain of genesis {theirs}, not of {hash_hex(genesis_hash)}")
