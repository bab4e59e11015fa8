"""The hash-rate meter: a moving average over the mining threads' reports."""

from __future__ import annotations

import threading
from collections import deque

from pychain.base.time import NS

WINDOW_NS = 10 * NS
"""The averaging window. It is long enough for a steady display, and short enough to follow a change of load."""


class HashMeter:
    """A thread-safe moving average of the hash rate. Times are monotonic nanoseconds."""

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._samples: deque[tuple[int, int]] = deque()
        self._in_window = 0
        self._since_ns: int | None = None
        self.total = 0
        """The number of hashes since the meter was created."""

    def begin(self, now_ns: int) -> None:
        """Start a new measurement at `now_ns`, discarding earlier samples. `total` is kept."""
        with self._lock:
            self._samples.clear()
            self._in_window = 0
            self._since_ns = now_ns

    def add(self, hashes: int, now_ns: int) -> None:
        """Record that a thread has computed `hashes` more hashes by `now_ns`."""
        with self._lock:
            self._samples.append((now_ns, hashes))
            self._in_window += hashes
            self.total += hashes
            self._forget(now_ns)

    def rate(self, now_ns: int) -> float:
        """Returns the hashes per second over the window, or since `begin` if that is shorter."""
        with self._lock:
            self._forget(now_ns)
            if self._since_ns is None:
                return 0.0
            span_ns = min(now_ns - self._since_ns, WINDOW_NS)
            return self._in_window * NS / span_ns if span_ns > 0 else 0.0

    def _forget(self, now_ns: int) -> None:
        """Drop the samples that have left the window. The caller holds the lock."""
        while self._samples and self._samples[0][0] <= now_ns - WINDOW_NS:
            self._in_window -= self._samples.popleft()[1]
