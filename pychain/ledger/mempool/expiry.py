"""Expiry: drops the transfers that were not mined in time."""

from __future__ import annotations

from pychain.base.deadlines import Deadlines
from pychain.base.time import NS, Now
from pychain.ledger.mempool.changes import MempoolChanges
from pychain.ledger.mempool.held import HeldTransfers
from pychain.ledger.mempool.pool import Mempool

INTERVAL_NS = 60 * NS
EXPIRED_PER_TURN = 1_000
"""The number of accounts that are checked for expired transfers, or transfers that expire, in one turn."""


class Expiry:
    """Checks the mempool and the held transfers once a minute, while there are any."""

    def __init__(self, mempool: Mempool, held: HeldTransfers, changes: MempoolChanges, deadlines: Deadlines) -> None:
        self._mempool = mempool
        self._held = held
        self._changes = changes
        self._wake = deadlines.add(self)
        self._next_ns = 0
        """When the next check is due."""

    def schedule(self) -> None:
        """Start the timer, because there may be transfers now."""
        self._wake(self._next_ns)

    def poll(self, now: Now) -> None:
        """Drop a bounded number of expired transfers."""
        if now.mono_ns >= self._next_ns:
            is_done = self._mempool.expire(now.wall_s, EXPIRED_PER_TURN)
            self._changes.report(now.wall_s)
            # If expired transfers remain, the deadline stays in the past, so the next turn continues at once.
            if is_done and self._held.expire(now.wall_s):
                self._next_ns = now.mono_ns + INTERVAL_NS
        self._changes.report(now.wall_s)

    def deadline(self) -> int | None:
        return self._next_ns if len(self._mempool) or self._held else None
