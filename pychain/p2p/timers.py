"""A set of timers with at most one timer for each key. They fire in order of time, and then of insertion."""

from __future__ import annotations

from collections.abc import Hashable, Iterator
from heapq import heapify, heappop, heappush
from typing import Generic, TypeVar

K = TypeVar("K", bound=Hashable)


class Timers(Generic[K]):
    """A heap of (time, serial, key), from which replaced and cancelled entries are removed lazily."""

    __slots__ = ("_heap", "_serial", "live")

    def __init__(self) -> None:
        self._heap: list[tuple[int, int, K]] = []
        """A heap of (due time in ns, serial number, key). It may hold entries of cancelled timers."""
        self.live: dict[K, int] = {}
        """Maps the key of each running timer to the serial of its heap entry. Read-only for other classes."""
        self._serial = 0

    def __contains__(self, key: K) -> bool:
        return key in self.live

    def __len__(self) -> int:
        return len(self.live)

    def set(self, key: K, at_ns: int) -> None:
        """(Re)start the timer of `key` for the monotonic time `at_ns`."""
        self._serial += 1
        self.live[key] = self._serial
        heappush(self._heap, (at_ns, self._serial, key))
        if len(self._heap) > 2 * len(self.live) + 16:  # keeps memory proportional to the live timers
            self._heap = [entry for entry in self._heap if self._is_live(entry)]
            heapify(self._heap)

    def cancel(self, key: K) -> None:
        """Stop the timer of `key`, if there is one."""
        self.live.pop(key, None)

    def deadline(self) -> int | None:
        """Returns the monotonic time in ns at which the next timer fires, or None if no timer is running."""
        heap = self._heap
        while heap:
            at_ns, serial, key = heap[0]
            if self.live.get(key) == serial:
                return at_ns
            heappop(heap)
        return None

    def due(self, mono_ns: int) -> Iterator[K]:
        """Remove and yield the keys that are due; the caller may set and cancel timers in between."""
        while (at_ns := self.deadline()) is not None and at_ns <= mono_ns:
            _, _, key = heappop(self._heap)
            del self.live[key]
            yield key

    def _is_live(self, entry: tuple[int, int, K]) -> bool:
        """Whether a heap entry belongs to a running timer, and was neither replaced nor cancelled."""
        _, serial, key = entry
        return self.live.get(key) == serial
