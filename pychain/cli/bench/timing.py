"""Measures the rates of the benchmark cases that run on one thread.

Other programs slow a core in phases, and they slow Python more than C. CPU time does not hide that, because it includes
the cost of cold caches and of a busy hyper-thread. So the cases of one thread take short turns, and all meet the same
phases. A turn consists of slices, which are so short that some of them are undisturbed. A disturbance only adds time,
so the fastest slices show the undisturbed speed. One core can be disturbed for seconds, so the thread also moves
from core to core.

All times are wall times. Some sandboxes count CPU time in ticks that are longer than a slice, and CPU time would not
show that threads wait for each other.
"""

import os
import statistics
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import suppress
from itertools import count
from typing import NamedTuple

from pychain.base.time import NS
from pychain.cli.bench.suites import Case, Work

REPEATS = 5
"""The measurements of each case. Their number is odd, so that the median is one of them."""
SHORTEST_SLICE_NS = 400_000
"""A slice takes up to twice as long, unless one unit of work takes longer. A scheduler rarely interrupts that."""
TURN_NS = 5_000_000
"""A turn has several slices, because the first ones run with the caches and the clock rate of the case before."""
STAY_NS = 200_000_000
"""How long the thread stays on one core. An idle core needs a small part of that to reach its full clock rate."""


class Rate(NamedTuple):
    """The median, minimum and maximum rate of REPEATS measurements, in units per second."""

    median: float
    least: float
    most: float


class _Slice(NamedTuple):
    """The time of a slice, and the time of the set-up that it includes.

    A search prepares each header version first. That is several percent of a slice, but next to nothing in a miner's
    long searches, so it does not count.
    """

    elapsed_ns: int
    setup_ns: int


def _find_fastest(slices: Sequence[_Slice]) -> _Slice:
    return _Slice(*map(min, zip(*slices, strict=True)))


class _TimedCase:
    """A case that is measured in turns, with the times that it has shown so far."""

    def __init__(self, case: Case, seconds: float) -> None:
        self.case = case
        self._budget_ns = seconds * NS
        self._spent_ns = 0
        self._best_of_turns: list[_Slice] = []
        with case.activate():
            if case.slice_nonces:
                self._amount = 1
            else:
                self._amount = find_amount(lambda amount: subtract_setup(*self._time_slice(amount)))

    def _time_slice(self, amount: int) -> _Slice:
        return _Slice(_time_call(self.case.work, amount), _time_call(self.case.work, 0))

    def run_turn(self) -> None:
        slices: list[_Slice] = []
        end_ns = self._spent_ns + min(TURN_NS, self._budget_ns / REPEATS)
        with self.case.activate():
            while self._spent_ns < end_ns:
                slices.append(self._time_slice(self._amount))
                self._spent_ns += slices[-1].elapsed_ns
        self._best_of_turns.append(_find_fastest(slices))

    def progress(self) -> float:
        """Returns the part of its turns that the case has had. It needs its time, and a turn for each measurement."""
        return min(self._spent_ns / self._budget_ns, len(self._best_of_turns) / REPEATS)

    def rate(self) -> Rate:
        """Returns the rate. A measurement is the best slice of every fifth turn, so each one spans all phases."""
        times_ns = [subtract_setup(*_find_fastest(self._best_of_turns[first::REPEATS])) for first in range(REPEATS)]
        rates = [self.case.units * self._amount * NS / each for each in times_ns]
        return Rate(statistics.median(rates), min(rates), max(rates))


def find_amount(measure_ns: Callable[[int], float]) -> int:
    """Returns the amount of work for a slice. It is a power of two, so that it fills all lanes of a kernel.

    measure_ns: does an amount of work, and returns its time.
    """
    amount = 1
    # An amount must take long enough twice, because one call may have been disturbed.
    while not all(measure_ns(amount) >= SHORTEST_SLICE_NS for _ in range(2)):
        amount *= 2
    return amount


def subtract_setup(slice_ns: float, setup_ns: float) -> float:
    """Returns the time of a slice without its set-up. It stays positive even if only the set-up was disturbed."""
    return max(slice_ns - setup_ns, slice_ns / 100)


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
