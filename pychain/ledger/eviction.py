"""Eviction: which transfers leave a full mempool first.

Only the last transfer of a queue can be evicted, because the later transfers of an account need the earlier ones. That
transfer is ranked by the fee rate of its chunk, as block templates rank it (`template.chunks_of`). Ranking it by its
own rate would let one well-paying transfer protect any number of cheap ones before it.
"""

from __future__ import annotations

import heapq
from collections.abc import Mapping
from typing import NamedTuple

from pychain.ledger.pending import Pending, Queue

MAX_ENTRIES_PER_ACCOUNT = 2
"""The heap is rebuilt when it has this many entries per account, since most of them must be stale."""
STEP = 4
"""Accounts moved to the new heap with each push, so that no single push is slow."""
MAX_UNRANKED = 16
"""Changed queues that are not in the heap yet. Ranking reads the whole queue, so a burst of one account is ranked once.
"""

_End = tuple[int, bytes, bytes]
"""A heap entry: the fee rate of a queue's last chunk, the txid of its last transfer, and the sender."""


class Victim(NamedTuple):
    """A transfer to evict, and the fee rate that a newcomer has to beat."""

    pending: Pending
    rate: int


class QueueEnds:
    """A min-heap of the last transfer of each queue, by fee rate.

    An entry becomes stale when its queue changes. Stale entries are skipped when they are popped.
    """

    def __init__(self, queues: Mapping[bytes, Queue]) -> None:
        """`queues` is the mempool's own table, account -> queue."""
        self._queues = queues
        self._heap: list[_End] = []
        self._next: list[_End] = []
        """The heap that replaces the present one once all of `_sweep` has been moved."""
        self._sweep: list[bytes] = []
        self._unranked: dict[bytes, None] = {}

    def __len__(self) -> int:
        return len(self._heap) + len(self._next)

    def mark_changed(self, sender: bytes) -> None:
        """Record that an account's queue is new or has changed."""
        self._unranked[sender] = None
        if len(self._unranked) > MAX_UNRANKED:
            self._rank_changed()

    def _rank_changed(self) -> None:
        """Push the last transfer of each changed queue onto the heap. Queues that have become empty are skipped."""
        senders, self._unranked = self._unranked, {}
        for sender in senders:
            if queue := self._queues.get(sender):
                self._push(queue)

    def _push(self, queue: Queue) -> None:
        """Add a queue's last transfer to the heap, and start or continue a rebuild if many entries are stale."""
        end = _heap_entry(queue)
        heapq.heappush(self._heap, end)
        if self._sweep:
            # During a rebuild the entry goes into both heaps, because this account may have been moved already.
            heapq.heappush(self._next, end)
            self._continue_rebuild()
        elif len(self._heap) > MAX_ENTRIES_PER_ACCOUNT * len(self._queues) + 64:
            self._sweep = list(self._queues)

    def _continue_rebuild(self) -> None:
        """Move `STEP` accounts to the new heap, and switch to that heap once all have been moved."""
        for _ in range(min(STEP, len(self._sweep))):
            queue = self._queues.get(self._sweep.pop())
            if queue:
                heapq.heappush(self._next, _heap_entry(queue))
        if not self._sweep:
            self._heap, self._next = self._next, []

    def cheapest(self, excess: int, exempt: bytes | None = None) -> list[Victim]:
        """Choose the transfers to evict, the cheapest first (the lowest txid among equal rates).

        excess: the bytes to free. If there are not enough, all transfers that can be evicted are returned.
        exempt: an account whose transfers stay.
        """
        if excess > 0:
            self._rank_changed()
        chosen: list[Victim] = []
        shortened: dict[bytes, Queue] = {}
        popped: list[_End] = []
        # The ends that chosen transfers uncover get their own heap, because the caller may evict nothing after all.
        uncovered: list[_End] = []
        while excess > 0 and (self._heap or uncovered):
            # Pop from whichever of the two heaps has the cheaper first entry.
            heap = min(filter(None, (self._heap, uncovered)), key=lambda heap: heap[0])
            end = heapq.heappop(heap)
            rate, _, sender = end
            queue = shortened.get(sender, self._queues.get(sender, ()))
            # Skip a stale entry, whose queue has changed since the entry was pushed.
            if not queue or _heap_entry(queue) != end:
                continue
            if heap is not uncovered:
                popped.append(end)
            if sender == exempt:
                continue
            chosen.append(Victim(queue[-1], rate))
            excess -= len(queue[-1].transfer.raw)
            shortened[sender] = queue[:-1]
            if len(queue) > 1:
                heapq.heappush(uncovered, _heap_entry(queue[:-1]))
        # This method only chooses, so the valid entries go back. They become stale if the caller evicts their
        # transfers.
        for end in popped:
            heapq.heappush(self._heap, end)
        return chosen


def _heap_entry(queue: Queue) -> _End:
    """Returns the heap entry of a queue. The queue's last chunk is its suffix with the lowest fee rate."""
    fees = size = 0
    rates = []
    for pending in reversed(queue):
        fees += pending.transfer.fee
        size += len(pending.transfer.raw)
        rates.append(fees * 1000 // size)
    last = queue[-1].transfer
    return min(rates), last.txid, last.sender
