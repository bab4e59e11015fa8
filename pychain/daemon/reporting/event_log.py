"""Logs the node's events. Events that peers can trigger are rate-limited, so that peers cannot flood the log."""

from __future__ import annotations

import logging
import time
from collections.abc import Callable
from typing import get_args

from pychain.base.rate import Rate, TokenBucket
from pychain.base.time import NS
from pychain.daemon.reporting.log import log_event
from pychain.node.events import BlockRefused, Event, PeerDown, PeerUp, Published, TransferAccepted, TransferDropped

_log = logging.getLogger(__name__)

PEER_LINE_RATE = Rate(tokens=1, period_ns=2 * NS, burst=100)
"""30 lines a minute, with bursts of 100. Even a busy node's peers change less often."""
_PEER_TRIGGERED = (PeerUp, PeerDown, BlockRefused)
PUBLISHED_LINE_RATE = Rate(tokens=2, period_ns=NS, burst=100)
"""Sub-protocols have their own limit, so that a busy one hides no line about peers."""
_DEBUG_ONLY = (TransferAccepted, TransferDropped)


def logged_kinds() -> list[type[Event]]:
    """Returns the kinds of events to log. Those of transfers, thousands per second, appear only at the debug level."""
    is_debugging = _log.isEnabledFor(logging.DEBUG)
    return [kind for kind in get_args(Event) if is_debugging or kind not in _DEBUG_ONLY]


class _LineLimit:
    """The rate limit of one kind of line. `what` completes the words "lines ..." in its warning."""

    def __init__(self, rate: Rate, what: str, mono_ns: int) -> None:
        self._lines = TokenBucket(rate, mono_ns)
        self._what = what
        self._suppressed = 0

    def allow(self, mono_ns: int) -> bool:
        """Returns True if another line may be logged, after logging how many were suppressed before it."""
        if not self._lines.take(1, mono_ns):
            self._suppressed += 1
            return False
        if self._suppressed:
            _log.warning("%d lines %s were suppressed by the rate limit", self._suppressed, self._what)
            self._suppressed = 0
        return True


class EventLog:
    """Logs events, and reports how many lines the rate limit suppressed."""

    def __init__(self, clock: Callable[[], int] = time.monotonic_ns, prefix: str = "") -> None:
        """Create a log whose rate limit uses `clock`, which returns monotonic nanoseconds.

        prefix: the text with which each line begins.
        """
        self._prefix = prefix
        self._clock = clock
        self._about_peers = _LineLimit(PEER_LINE_RATE, "about peers and their blocks", clock())
        self._published = _LineLimit(PUBLISHED_LINE_RATE, "of subprotocols", clock())

    def log(self, event: Event) -> None:
        """Log an event, unless a peer triggered it and the rate limit is exceeded."""
        if isinstance(event, _PEER_TRIGGERED) and not self._about_peers.allow(self._clock()):
            return
        if isinstance(event, Published) and not self._published.allow(self._clock()):
            return
        log_event(event, self._prefix)
