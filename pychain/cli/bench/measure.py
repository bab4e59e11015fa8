"""Measures the rate of a workload in thread CPU time, which is the clock least affected by other processes."""

from __future__ import annotations

import os
import statistics
import time
from collections.abc import Callable
from typing import NamedTuple

REPEATS = 5
"""Odd, so that the median is one of the runs."""
NS = 1e9


class Rate(NamedTuple):
    """The median, minimum and maximum rate of several runs, in units per second."""

    median: float
    least: float
    most: float


def measure(work: Callable[[int], object], units: int, seconds: float) -> Rate:
    """Time `work` in REPEATS runs that together take about `seconds`, and return its rate.

    work: `work(n)` processes n * `units` units.
    """
    amount, elapsed = 1, _cpu_seconds(work, 1)
    share = seconds / REPEATS
    # Calibrate n first, because a very short run is too imprecise to extrapolate from.
    while elapsed < share / 4:
        amount *= max(2, min(16, int(share / max(elapsed, 1e-9)) // 2))
        elapsed = _cpu_seconds(work, amount)
    amount = max(1, int(amount * share / elapsed))
    rates = [units * amount / _cpu_seconds(work, amount) for _ in range(REPEATS)]
    return Rate(statistics.median(rates), min(rates), max(rates))


def load_average() -> float | None:
    """Returns the one-minute load average, or None if the system does not provide it."""
    return round(os.getloadavg()[0], 2) if hasattr(os, "getloadavg") else None


def _cpu_seconds(work: Callable[[int], object], amount: int) -> float:
    """Returns the CPU time in seconds that this thread spends in `work(amount)`."""
    begin = time.thread_time_ns()
    work(amount)
    return (time.thread_time_ns() - begin) / NS
