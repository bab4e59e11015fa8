"""How hard a node's own miner searches: the settings `mine_load` and `mine_alone`.

The difficulty falls only when blocks arrive. If 29 of 30 miners leave, the last one would need 30 block times for each
of the next blocks. A miner that rests most of the time has a reserve for this case, and uses it when a block is late.
"""

from __future__ import annotations

from typing import Final

from pychain.base.time import NS, Now
from pychain.ledger.tree import Entry

LATE_BLOCK_TIMES: Final = 3
"""A block is late after this many block times. At the right difficulty, that happens to one block in twenty."""


class Effort:
    """Decides the load of each search, and whether the miner must wait for a peer."""

    def __init__(self, spacing_s: int, load: float = 1.0, *, mines_alone: bool = True) -> None:
        self.load = load
        """The share of the time in which the miner searches, until a block is late."""
        self.has_peer = False
        self.must_catch_up = False
        """Whether the node has lost blocks in a recovery, and must not search until it has a peer's blocks."""
        self.full_load_ns: int | None = None
        """The monotonic time at which the running search must switch to full load, or None if it need not."""
        self._mines_alone = mines_alone
        self._late_after_ns = LATE_BLOCK_TIMES * spacing_s * NS
        self._tip: Entry | None = None
        self._late_ns = 0

    @property
    def needs_peer(self) -> bool:
        """Whether the miner must not search now, because the node has no peer or has not caught up with one."""
        return self.must_catch_up or not (self._mines_alone or self.has_peer)

    def on_search(self, tip: Entry, now: Now) -> float:
        """Returns the load for a search on `tip` that starts now. A new template on the same tip continues the wait."""
        if tip is not self._tip:
            self._tip, self._late_ns = tip, now.mono_ns + self._late_after_ns
        rests = self.load < 1 and now.mono_ns < self._late_ns
        self.full_load_ns = self._late_ns if rests else None
        return self.load if rests else 1.0

    def on_pause(self) -> None:
        """Forget the time spent on the tip, so that miners who return after a night do not all start at full load."""
        self._tip = self.full_load_ns = None
