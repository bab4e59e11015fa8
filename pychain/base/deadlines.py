"""The deadlines of all parts of a node, so that a turn polls those that are due and no others."""

from __future__ import annotations

from bisect import insort
from collections.abc import Callable
from functools import partial
from typing import Final, Protocol

from pychain.base.time import Now

NEVER: Final = 2**63 - 1
"""A monotonic time that does not come."""
Wake = Callable[[int], None]
"""Ask to be polled at a monotonic time in ns, or earlier."""


class Timed(Protocol):
    """A part that has something to do when time has passed."""

    def poll(self, now: Now) -> None:
        """Do what is due. A call that comes too early does nothing."""
        ...

    def deadline(self) -> int | None:
        """When `poll` wants to be called next, monotonic ns; None for never. Asked after each poll."""
        ...


class Deadlines:
    """The times at which owners want to be polled.

    A part is polled when its deadline has come. Between polls it calls the function that `add` gave it whenever it
    wants to be polled earlier than it said; later or never needs no call, since a poll that comes too early is
    harmless. Few of a node's thirty parts wait at a time, so a sorted list is faster than a heap, and a turn in
    which nothing is due costs one comparison.
    """

    def __init__(self) -> None:
        self._parts: list[Timed] = []
        self._times: list[int] = []
        """For each part, when it wants to be polled."""
        self._queue: list[tuple[int, int]] = [(NEVER, -1)]
        """Those times that come, in order, with the numbers of their parts."""
        self.next = NEVER
        """The earliest of them."""

    def add(self, part: Timed) -> Wake:
        """Take a part in. Parts that are due at once are polled in the order in which they were added."""
        number = len(self._parts)
        self._parts.append(part)
        self._times.append(NEVER)
        return partial(self._wake, number)

    def poll(self, now: Now) -> None:
        """Poll each part that is due, once."""
        queue = self._queue
        due: list[int] = []
        while self.next <= now.mono_ns:
            _, number = queue.pop(0)
            self._times[number], self.next = NEVER, queue[0][0]
            insort(due, number)
        for number in due:
            part = self._parts[number]
            part.poll(now)
            deadline = part.deadline()
            if deadline is not None:
                self._wake(number, deadline)

    def _wake(self, number: int, at_ns: int) -> None:
        before_ns = self._times[number]
        if at_ns < before_ns:
            if before_ns != NEVER:
                self._queue.remove((before_ns, number))
            self._times[number] = at_ns
            if at_ns < self.next:
                self._queue.insert(0, (at_ns, number))
                self.next = at_ns
            else:
                insort(self._queue, (at_ns, number))
