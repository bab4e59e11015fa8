"""Measures the rate of a workload.

One thread is measured in its CPU time, which is the clock least affected by other processes. Several threads are
measured in wall time, because CPU time would not show that they wait for each other.
"""

from __future__ import annotations

import os
import statistics
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from typing import NamedTuple

from pychain.base.time import NS

REPEATS = 5
"""Odd, so that the median is one of the runs."""


class Rate(NamedTuple):
    """The median, minimum and maximum rate of several runs, in units per second."""

    median: float
    least: float
    most: float


def measure(work: Callable[[int], object], units: int, seconds: float, threads: int = 1) -> Rate:
    """Time `work` in REPEATS runs that together take about `seconds`, and return its rate.

    work: `work(n)` processes n * `units` units.
    threads: the number of threads that each run `work` at the same time. The rate is their sum.
    """
    if threads == 1:
        return _measure(work, time.thread_time_ns, units, seconds)
    with ThreadPoolExecutor(threads) as pool:
        return _measure(lambda n: list(pool.map(work, [n] * threads)), time.perf_counter_ns, units * threads, seconds)


def _measure(work: Callable[[int], object], clock_ns: Callable[[], int], units: int, seconds: float) -> Rate:
    def run(amount: int) -> float:
        begin = clock_ns()
        work(amount)
        return (clock_ns() - begin) / NS

    amount, elapsed = 1, run(1)
    share = seconds / REPEATS
    while True:
        # Calibrate n first, because a very short run is too imprecise to extrapolate from.
        while elapsed < share / 4:
            amount *= max(2, min(16, int(share / max(elapsed, 1e-9)) // 2))
            elapsed = run(amount)
        amount = max(1, int(amount * share / elapsed))
        times = [run(amount) for _ in range(REPEATS)]
        # One slow run, such as the first, ends the calibration too early. The runs then measure only their overhead.
        if (elapsed := statistics.median(times)) >= share / 4:
            return Rate(*[units * amount / each for each in (elapsed, max(times), min(times))])


def load_average() -> float | None:
    """Returns the one-minute load average, or None if the system does not provide it."""
    return round(os.getloadavg()[0], 2) if hasattr(os, "getloadavg") else None
