"""The account cache: accounts that were recently read from the table or swept into it.

Reads check the memtable first, so the cache may be older than the memtable. It must never be older than the table once
a layer is retired. Two generations bound its size: when the young one is full it replaces the old one, whose accounts
are dropped.
"""

from pychain.consensus.accounts import ROW, AccountTable
from pychain.system.thread_lock import Lock

CACHED_BYTES = 112
"""Estimated memory per account: its row and two hash slots, doubled because the hash table may just have grown."""
_SLICE = 4_096 * ROW.size
"""Bytes of rows added per lock acquisition. A generation can exceed its limit by this much."""


class AccountCache:
    """A cache of about `limit` accounts. Any thread may read it and call `put`."""

    def __init__(self, limit: int) -> None:
        self._half = limit // 2
        self._lock = Lock()
        self.generations = AccountTable(), AccountTable()
        """The young and the old generation. Search them in this order."""
        self.epoch = 0
        """Incremented by every sweep and `clear`, so that `put` can recognise outdated rows."""

    def __len__(self) -> int:
        return sum(map(len, self.generations))

    def put(self, rows: bytes, epoch: int) -> None:
        """Cache account rows that were read from the table.

        epoch: the value of `self.epoch` before the read. If it has changed, the rows may be stale and are ignored.
        """
        for start in range(0, len(rows), _SLICE):
            with self._lock:
                if epoch == self.epoch:
                    self._insert(rows[start : start + _SLICE])

    def update_after_sweep(self, rows: bytes) -> None:
        """Overwrite cached accounts with the rows that a sweep has just written to the table."""
        with self._lock:
            self.epoch += 1
        self.put(rows, self.epoch)

    def clear(self) -> None:
        """Empty the cache, and invalidate reads that are still in progress."""
        with self._lock:
            self.epoch += 1
            self.generations = AccountTable(), AccountTable()

    def _insert(self, rows: bytes) -> None:
        """Add rows to the young generation, and rotate the generations if it is full. The caller holds the lock."""
        young = self.generations[0]
        # Only the young generation receives rows. When it is full it becomes the old one, unless the cache has no
        # capacity.
        young.table.put(rows)
        if len(young) > self._half:
            self.generations = AccountTable(), young if self._half else AccountTable()
