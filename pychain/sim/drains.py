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


class Drains:
    """The bytes that have left for each peer, and of which the node has yet to hear."""

    def __init__(self, later: Callable[[int, Callable[[], None]], None], report: Callable[[int, int], None]) -> None:
        """later: runs something after a delay. report: tells the node of bytes to a peer."""
        self._later = later
        self._report = report
        self._left: dict[int, int] = {}

    def left(self, peer: int, count: int) -> None:
        """Bytes that the node sent to a peer have left."""
        if peer in self._left:
            count += self._left[peer]
        elif not self._left:
            self._later(REPORTED_NS, self._report_all)
        if count < REPORTED_BYTES:
            self._left[peer] = count
        else:
            self._left.pop(peer, None)
            self._report(peer, count)

    def clear(self) -> None:
        """The node is gone."""
        self._left.clear()

    def _report_all(self) -> None:
        left, self._left = self._left, {}
        for peer, count in left.items():
            self._report(peer, count)
