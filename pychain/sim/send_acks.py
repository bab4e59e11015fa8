"""Drains: telling a node which of its bytes have left, many at once and the last few together with others.

No part of a node waits until a peer has taken the last few bytes, and a report for each message would cost as much as
the message.
"""

from __future__ import annotations

from collections.abc import Callable

from pychain.base.time import NS

REPORTED_BYTES = 4096
"""Bytes to one peer that are reported as soon as they have left."""
REPORTED_NS = 300 * NS
"""Time after which fewer are reported."""


class Drain:
    """The bytes that have left for one peer, and of which the node has yet to hear. Whoever adds to `count` calls
    `Drains.look` from `limit` on."""

    __slots__ = ("count", "limit", "peer")

    def __init__(self, peer: int) -> None:
        self.peer = peer
        self.count = self.limit = 0


class Drains:
    """The drains of a node that have bytes."""

    def __init__(self, later: Callable[[int, Callable[[], None]], None], report: Callable[[int, int], None]) -> None:
        """later: runs something after a delay. report: tells the node of bytes to a peer."""
        self._later = later
        self._report = report
        self._waiting: dict[Drain, None] = {}

    def look(self, drain: Drain) -> None:
        """A drain has got its first bytes, or many."""
        if not self._waiting:
            self._later(REPORTED_NS, self._report_all)
        if drain.count < REPORTED_BYTES:
            self._waiting[drain] = None
            drain.limit = REPORTED_BYTES
        else:
            self._waiting.pop(drain, None)
            self._empty(drain)

    def clear(self) -> None:
        """The node is gone."""
        for drain in self._waiting:
            drain.count = drain.limit = 0
        self._waiting.clear()

    def _report_all(self) -> None:
        waiting, self._waiting = self._waiting, {}
        for drain in waiting:
            self._empty(drain)

    def _empty(self, drain: Drain) -> None:
        count, drain.count, drain.limit = drain.count, 0, 0
        self._report(drain.peer, count)
