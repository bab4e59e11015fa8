"""Measures the rates of benchmark cases.

Other programs slow a core in phases, and they slow Python more than C. CPU time does not hide that, because it includes
the cost of cold caches and of a busy hyper-thread. So the cases of one thread take short turns, and all meet the same
phases. A turn consists of slices, which are so short that some of them are undisturbed. A disturbance only adds time,
so the fastest slices show the undisturbed speed. One core can be disturbed for seconds, so the thread also moves
from core to core.

Several threads are timed in long runs instead, because their rate should be one that the machine can sustain.

All times are wall times. Some sandboxes count CPU time in ticks that are longer than a slice, and CPU time would not
show that threads wait for each other.
"""

import os
import statistics
import time
from collections.abc import Callable, Iterable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from itertools import count
from math import ceil, inf
from typing import NamedTuple

from pychain.base.time import NS
from pychain.cli.bench.suites import Case, Work

REPEATS = 5
"""The measurements of each case. Their number is odd, so that the median is one of them."""
SHORTEST_SLICE_NS = 600_000
"""A slice takes up to twice as long, unless one unit of work takes longer. A scheduler rarely interrupts that."""
TURN_NS = 5_000_000
"""A turn has several slices, because the first ones run with the caches and the clock rate of the case before."""
STAY_NS = 200_000_000
"""How long the thread stays on one core. An idle core needs a small part of that to reach its full clock rate."""
LARGEST_PIECE = 1 / 4
"""The part of its remaining share that a thread draws. It suits cores down to a third of the average speed."""
SHORTEST_PIECE_S = 0.01
"""Each piece also costs about 0.1 ms under the GIL, so shorter pieces would lower the result."""


class Rate(NamedTuple):
    """The median, minimum and maximum rate of REPEATS measurements, in units per second."""

    median: float
    least: float
    most: float


class _TimedCase:
    """A case that is measured in turns, with the times that it has shown so far."""

    def __init__(self, case: Case, seconds: float) -> None:
        self.case = case
        self._budget_ns = seconds * NS
        self._spent_ns = 0
        self._setup_ns = inf
        self._best_of_turns_ns: list[int] = []
        with case.select_kernel():
            self._amount = self._calibrate()

    def _calibrate(self) -> int:
        """Returns the amount of work for a slice. It is a power of two, so that it fills all lanes of a kernel."""
        amount = 1
        # An amount must take long enough twice, because one call may have been disturbed.
        while not all(self._time_slice(amount) - self._setup_ns >= SHORTEST_SLICE_NS for _ in range(2)):
            amount *= 2
        return amount

    def _time_slice(self, amount: int) -> int:
        """Returns the nanoseconds of a slice, and also times the set-up that they include.

        A search prepares each header version first. That is several percent of a slice, but next to nothing in a
        miner's long searches, so it does not count.
        """
        elapsed_ns = _time_call(self.case.work, amount)
        self._setup_ns = min(self._setup_ns, _time_call(self.case.work, 0))
        return elapsed_ns

    def run_turn(self) -> None:
        slices_ns: list[int] = []
        with self.case.select_kernel():
            while sum(slices_ns) < min(TURN_NS, self._budget_ns / REPEATS):
                slices_ns.append(self._time_slice(self._amount))
        self._spent_ns += sum(slices_ns)
        self._best_of_turns_ns.append(min(slices_ns))

    def progress(self) -> float:
        """Returns the part of its turns that the case has had. It needs its time, and a turn for each measurement."""
        return min(self._spent_ns / self._budget_ns, len(self._best_of_turns_ns) / REPEATS)

    def rate(self) -> Rate:
        """Returns the rate. A measurement is the best slice of every fifth turn, so each one spans all phases."""
        times_ns = [min(self._best_of_turns_ns[first::REPEATS]) - self._setup_ns for first in range(REPEATS)]
        rates = [self.case.units * self._amount * NS / each for each in times_ns]
        return Rate(statistics.median(rates), min(rates), max(rates))


def measure_in_turns(cases: Sequence[Case], seconds: float, report: Callable[[float], None]) -> list[Rate]:
    """Run each case for about `seconds` on this thread, and return their undisturbed rates.

    report: is called a few times a second, with the part of the work that is done.
    """
    timed = [_TimedCase(case, seconds) for case in cases]
    visits = visit_cores(lambda: report(min(map(_TimedCase.progress, timed))))
    while True:
        # The case that is furthest behind runs next, so the few turns of a slow case are spread over the whole time.
        behind = min(timed, key=_TimedCase.progress)
        if behind.progress() >= 1:
            return [each.rate() for each in timed]
        next(visits)
        behind.run_turn()


def visit_cores(on_move: Callable[[], None]) -> Iterator[None]:
    """Yields for ever. When it is resumed after STAY_NS, it calls `on_move` and moves this thread to the next core."""
    for number in count():
        on_move()
        # The scheduler stays free to move the thread away, and the threads that it starts may use all cores.
        if allowed := confine_to_core(0, number):
            os.sched_setaffinity(0, allowed)
        next_move_ns = time.perf_counter_ns() + STAY_NS
        while time.perf_counter_ns() < next_move_ns:
            yield


def confine_to_core(pid: int, number: int) -> list[int]:
    """Confine a process, or this thread if `pid` is 0, to one of the cores that this thread may use.

    Returns those cores, or an empty list if the system cannot confine a process.
    """
    if hasattr(os, "sched_setaffinity"):
        with suppress(OSError):  # a sandbox may forbid it
            allowed = sorted(os.sched_getaffinity(0))
            os.sched_setaffinity(pid, [allowed[number % len(allowed)]])
            return allowed
    return []


def _time_call(work: Work, amount: int) -> int:
    began_ns = time.perf_counter_ns()
    work(amount)
    return time.perf_counter_ns() - began_ns


def measure_sustained(work: Work, units: int, seconds: float, threads: int) -> Rate:
    """Time `work` in REPEATS runs that together take about `seconds`, and return its rate.

    work: `work(n)` processes n * `units` units.
    threads: the number of threads that each run `work` at the same time. The rate is their sum.
    """
    smallest = min(1.0, SHORTEST_PIECE_S * REPEATS / seconds)
    with ThreadPoolExecutor(threads) as pool:

        def work_together(share: int) -> None:
            _run_pieces(pool, threads, work, _split_work(share, threads, smallest))

        return _time_runs(work_together, units * threads, seconds)


def _run_pieces(pool: ThreadPoolExecutor, threads: int, work: Work, pieces: Iterable[int]) -> None:
    """Let the threads draw pieces of work, so that a laptop's fast cores do more than its slow cores."""
    # Threads can share the iterator of a list, but not a generator.
    remaining = iter(list(pieces))

    def draw_pieces() -> None:
        for piece in remaining:
            work(piece)

    for running in [pool.submit(draw_pieces) for _ in range(threads)]:
        running.result()


def _split_work(share: int, threads: int, smallest: float) -> Iterator[int]:
    """Yields pieces that add up to `share * threads`. They shrink, so that all threads finish nearly together.

    smallest: the size at which they stop shrinking, as a fraction of `share`.
    """
    remaining = share
    while remaining:
        wanted = max(remaining * LARGEST_PIECE, share * smallest)
        piece = min(ceil(wanted), remaining)
        yield from [piece] * threads  # so that equal cores get equal work
        remaining -= piece


def _time_runs(work: Work, units: int, seconds: float) -> Rate:
    def run(amount: int) -> float:
        return _time_call(work, amount) / NS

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
