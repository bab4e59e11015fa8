"""A cache of the account table: accounts that were recently read, or just written to the table.

It is read after the memtable, so it may lag behind the memtable but never behind the tables. It is bounded by two
generations: when the young one is full it becomes the old one, and what was not read meanwhile is dropped with the
previous old one.
"""

from __future__ import annotations

from threading import Lock

from pychain.consensus.accounts import ROW, AccountTable

CACHED_BYTES = 112
"""Memory of one account: its row and two slots, twice that when the table has just grown."""
_SLICE = 4_096 * ROW.size
"""Rows added at a time, by which a generation may exceed its size."""


class AccountCache:
    """Up to `limit` accounts. Any thread may read, and `put` what it has read from the table."""

    def __init__(self, limit: int) -> None:
        self._half = limit // 2
        self._lock = Lock()
        self.generations = AccountTable(), AccountTable()
        """The young and the old one, to be read in this order."""
        self.epoch = 0
        """Counts the sweeps."""

    def __len__(self) -> int:
        return sum(map(len, self.generations))

    def put(self, rows: bytes, epoch: int) -> None:
        """Keep accounts read from the table, unless a sweep has ended since: `epoch` is that before the read."""
        for start in range(0, len(rows), _SLICE):
            with self._lock:
                if epoch == self.epoch:
                    self._keep(rows[start : start + _SLICE])

    def swept(self, rows: bytes) -> None:
        """Update with the accounts that a sweep has written, once reads of the table see them."""
        with self._lock:
            self.epoch += 1
        self.put(rows, self.epoch)

    def clear(self) -> None:
        """Drop everything, and ignore what was read before."""
        with self._lock:
            self.epoch += 1
            self.generations = AccountTable(), AccountTable()

    def _keep(self, rows: bytes) -> None:
        young = self.generations[0]
        young.table.put(rows)
        if len(young) > self._half:
            self.generations = AccountTable(), young if self._half else AccountTable()
