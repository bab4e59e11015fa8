"""Deferred rows: the rows of small commits, which are collected in one table before they go to their own tables.

LMDB copies every page from a changed row up to the root of its table. An empty block adds one row to each of seven
tables, which would write about 20 pages. So a small commit stores all its rows as one value of the table `deferred`,
which writes about four pages. That is an ordinary durable transaction.

Invariants:

- A snapshot shows its tables with its own deferred rows applied in order. Each snapshot reads them from LMDB, so this
  also holds after a crash, and in another process.
- Every other write transaction first moves the deferred rows to their tables. So it sees complete tables, and no
  deferred row is older than a row in a table.

The key of a value is the id of its LMDB transaction (u64, big-endian), so keys increase and are not reused. The value
is a CRC-32, followed by a MessagePack map from the name of a table to a list of [key, value].
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence

import lmdb
from msgspec import MsgspecError, msgpack

from pychain.daemon.store.records import add_checksum, strip_checksum
from pychain.ledger.store import DamagedStoreError

MAX_DEFERRED_BYTES = 128 << 10
"""The most bytes that wait in the table, which is about 200 empty blocks. Moving them changes about 600 pages."""
MAX_COMMIT_BYTES = MAX_DEFERRED_BYTES // 4
"""A larger commit is not deferred, because writing it twice would cost more than it saves."""

Rows = Sequence[tuple[bytes, bytes]]
TableRows = Mapping[str, Rows]
"""Rows (key, value), by the name of their table."""

_DECODER = msgpack.Decoder(dict[str, list[tuple[bytes, bytes]]])


class DeferredRows:
    """The deferred rows that one LMDB transaction sees.

    tables: the value of each deferred key, by the handle of its table.
    size: the stored bytes of all deferred rows.
    """

    def __init__(self, database: lmdb._Database, databases: Mapping[str, lmdb._Database]) -> None:
        """`database` is the table `deferred`, and `databases` has the other tables by name."""
        self._database = database
        self._databases = databases
        self._first_key = self._last_key = b""
        self.tables: dict[lmdb._Database, dict[bytes, bytes]] = {}
        self.size = 0

    def read(self, transaction: lmdb.Transaction[bytes]) -> None:
        """Catch up with a transaction that is at least as new as the last. Raises DamagedStoreError for a bad row."""
        with transaction.cursor(self._database) as cursor:
            first_key = cursor.key() if cursor.first() else b""
            if first_key != self._first_key:  # the known rows have been moved to their tables
                self._first_key, self._last_key, self.tables, self.size = first_key, b"", {}, 0
            # Appending a zero byte gives the smallest key after the last one that was read.
            if cursor.set_range(self._last_key + b"\0"):
                for key, value in cursor:
                    self._apply(value)
                    self._last_key = key

    def has_room_for(self, rows: TableRows) -> bool:
        size = sum([len(key) + len(value) for table in rows.values() for key, value in table])
        return size <= min(MAX_COMMIT_BYTES, MAX_DEFERRED_BYTES - self.size)

    def append(self, rows: TableRows, transaction: lmdb.Transaction[bytes]) -> None:
        """Store the rows of one commit in a write transaction."""
        # Ids start again in a compacted copy of the store, so the last key may be higher.
        number = max(transaction.id(), int.from_bytes(self._last_key, "big") + 1)
        transaction.put(number.to_bytes(8, "big"), add_checksum(msgpack.encode(rows)), db=self._database, append=True)

    def move_to_tables(self, transaction: lmdb.Transaction[bytes]) -> None:
        """Move all rows to their tables, in a write transaction that follows the transaction that was read."""
        if self.size:
            for database, rows in self.tables.items():
                with transaction.cursor(database) as cursor:
                    cursor.putmulti(sorted(rows.items()))
            transaction.drop(self._database, delete=False)

    def _apply(self, value: bytes) -> None:
        try:
            for name, rows in _DECODER.decode(strip_checksum(value, "a deferred row")).items():
                self.tables.setdefault(self._databases[name], {}).update(rows)
        except (MsgspecError, KeyError):
            raise DamagedStoreError("a deferred row is damaged: it cannot be decoded") from None
        self.size += len(value)
