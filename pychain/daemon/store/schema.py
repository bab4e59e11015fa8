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

SCHEMA = 4
"""The format version of a new store. Every change to a row or file format needs a new version."""
UPGRADED_SCHEMA = 5
"""The same format, once the chain has a block under upgraded rules.

The higher number keeps out versions that know no upgrades, which would treat such blocks as corruption.
"""
CLOSED_SCHEMA = 6
"""The same format, once a node of a closed network has used the store.

The higher number keeps out versions that know no membership, which would serve the chain to anyone.
"""

TIP = b"tip"
END = b"end"
NEXT = b"next"
PRUNED = b"pruned"
_SCHEMA = b"schema"
_GENESIS = b"genesis"

_VERSION = struct.Struct("<I")


class Databases(Struct, frozen=True):
    """The handles of the LMDB databases. `records` describes their rows.

    `meta` has these keys, of which only the first two always exist:

    schema: the format version (u32).
    genesis: the genesis hash.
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
    transactions: lmdb._Database
    history: lmdb._Database
    journal: lmdb._Database
    bodies: lmdb._Database
    tables: lmdb._Database


_NAMES = Databases.__struct_fields__


def open_databases(
    environment: Environment, directory: Path, genesis_hash: bytes, *, orphans: bool, closed: bool
) -> Databases:
    """Open the databases for writing, and create them in a new store.

    directory: used in error messages.
    orphans: True if block files exist. If the store then has no format version, it has lost its index.
    closed: True if the directory has the files of a closed network.

    Raises StoreRefusedError if the store has another chain or format, has lost its index, or was closed and has lost
    those files.
    """

    def open_all(transaction: lmdb.Transaction[bytes]) -> Databases:
        databases = Databases(**{name: environment.open_database(name, transaction) for name in _NAMES})
        version = transaction.get(_SCHEMA, db=databases.meta)
        if version is not None:
            _check_compatible(directory, version, transaction.get(_GENESIS, db=databases.meta), genesis_hash)
        elif orphans:
            # Starting with an empty index would truncate the block files to nothing.
            raise StoreRefusedError(f"{directory} has block files without their index; move them away to start again")
        else:
            transaction.put(_SCHEMA, _VERSION.pack(SCHEMA), db=databases.meta)
            transaction.put(_GENESIS, genesis_hash, db=databases.meta)
        if closed:
            transaction.put(_SCHEMA, _VERSION.pack(CLOSED_SCHEMA), db=databases.meta)
        elif version == _VERSION.pack(CLOSED_SCHEMA):
            lost = "belongs to a closed network, but its certificate and manifest are missing"
            raise StoreRefusedError(f"{directory} {lost}. {REPAIR_ADVICE}")
        return databases

    return environment.write(open_all)


def find_databases(environment: Environment, directory: Path, genesis_hash: bytes) -> Databases:
    """Open the databases read-only. Raises StoreRefusedError if they are missing, or have another chain or format."""
    try:
        databases = Databases(**{name: environment.open_database(name) for name in _NAMES})
    except lmdb.NotFoundError:
        raise StoreRefusedError(f"{directory} holds no store: no node has used it as its data directory") from None
    environment.advance()
    version, stored_genesis = (environment.pinned.get(databases.meta, key) for key in (_SCHEMA, _GENESIS))
    _check_compatible(directory, version, stored_genesis, genesis_hash)
    return databases


def check_genesis(directory: Path, genesis_hash: bytes) -> None:
    """Raise StoreRefusedError if a stopped node's store has another chain or format. No file is changed."""
    with closing(Environment(directory / "state", read_only=True, map_bytes=SMALL_MAP_BYTES, locks=False)) as opened:
        find_databases(opened, directory, genesis_hash)


def mark_upgraded(transaction: lmdb.Transaction[bytes], databases: Databases) -> None:
    """Raise the store's format version to `UPGRADED_SCHEMA`, because it now has a block under upgraded rules."""
    if transaction.get(_SCHEMA, db=databases.meta) == _VERSION.pack(SCHEMA):
        transaction.put(_SCHEMA, _VERSION.pack(UPGRADED_SCHEMA), db=databases.meta)


def _check_compatible(
    directory: Path, version: bytes | None, stored_genesis: bytes | None, genesis_hash: bytes
) -> None:
    """Raise StoreRefusedError unless the stored format version is supported and the genesis hash is ours."""
    number = _VERSION.unpack(version)[0] if version and len(version) == _VERSION.size else None
    if number not in (SCHEMA, UPGRADED_SCHEMA, CLOSED_SCHEMA):
        if number is not None and number > CLOSED_SCHEMA:
            raise StoreRefusedError(f"{directory}: {NewerFormatError('a store', number)}")
        found = "unknown" if number is None else number
        raise StoreRefusedError(f"{directory} is in store format {found}; this version reads only format {SCHEMA}")
    if stored_genesis != genesis_hash:
        theirs = hash_hex(stored_genesis or b"")
        raise StoreRefusedError(f"{directory} holds the chain of genesis {theirs}, not of {hash_hex(genesis_hash)}")
