"""Estimates the remaining time of a sync from its recent speed."""

from __future__ import annotations

from collections import deque
from collections.abc import Callable

from pychain.base.time import NS
from pychain.node.events import Event, NewTip
from pychain.node.queries import SyncState

SAMPLE_NS = NS // 2
"""The minimum time between two samples."""
SAMPLES = 120
"""About one minute of samples. Older speeds are a poor guide to the rest of the sync."""
MIN_SPAN_NS = 2 * NS
"""The minimum time that the samples must cover to give an estimate."""


class SyncForecast:
    """Estimates when the sync will finish, from samples of its progress at new tips.

    Progress is a fraction of the total work, so the estimate assumes that work is connected at a constant rate.
    """

    def __init__(self, state: Callable[[], SyncState], mono_ns: Callable[[], int]) -> None:
        self._state = state
        self._mono_ns = mono_ns
        self._samples: deque[tuple[int, float]] = deque(maxlen=SAMPLES)
        """Recent (time in ns, sync progress) pairs, oldest first."""

    def on_event(self, event: Event) -> None:
        """Sample the sync progress if the event is a new tip and the last sample is old enough."""
        if not isinstance(event, NewTip):
            return
        now_ns = self._mono_ns()
        if not self._samples or now_ns - self._samples[-1][0] >= SAMPLE_NS:
            self._samples.append((now_ns, self._state().progress))

    def seconds_left(self) -> int | None:
        """Returns the estimated seconds until the node is synced, 0 if it is synced, or None if there is no
        estimate.
        """
        state = self._state()
        if not state.behind:
            return 0
        now_ns = self._mono_ns()
        while self._samples and self._samples[0][1] > state.progress:
            self._samples.popleft()  # A longer chain was found, so these fractions refer to a smaller total.
        if not self._samples:
            return None
        since_ns, before = self._samples[0]
        gained, took_ns = state.progress - before, now_ns - since_ns
        if gained <= 0 or took_ns < MIN_SPAN_NS:
            return None
        return round((1 - state.progress) / gained * took_ns / NS)
