"""How the benchmark times its cases. All clocks are scripted."""

import os
import random
import time
from itertools import groupby

import pytest

from pychain import native
from pychain.cli.bench.rows import run_suites
from pychain.cli.bench.suites import HASHLIB, SUITES, Case, Suite
from pychain.cli.bench.timing import REPEATS

MS = 1_000_000


class Machine:
    """A machine whose clocks advance only by the work of its cases. `is_slow` says when it has a slow phase."""

    def __init__(self, monkeypatch):
        self.now_ns = 0
        self.calls = []
        self.is_slow = lambda now_ns: False
        self._monkeypatch = monkeypatch
        for clock in ("perf_counter_ns", "thread_time_ns"):
            monkeypatch.setattr(time, clock, lambda: self.now_ns)

    def case(self, name, unit_ns, *, slowdown=1, setup_ns=0, lanes=1):
        def work(count):
            if count:
                self.calls.append(name)
            padded = count + -count % lanes
            self.now_ns += round((setup_ns + padded * unit_ns) * (slowdown if self.is_slow(self.now_ns) else 1))

        return Case("scripted", name, "hashes/s", work)

    def measure(self, *cases, seconds=0.2):
        self._monkeypatch.setitem(SUITES, "scripted", Suite(lambda: iter(cases), HASHLIB, "python"))
        return run_suites(["scripted"], seconds)


@pytest.fixture
def machine(monkeypatch):
    return Machine(monkeypatch)


@pytest.mark.parametrize("seed", range(8))
def test_slow_phases_do_not_change_the_ratio(machine, seed):
    # A slow phase is longer than a row's whole time, and slows Python more than C.
    offset_ns = random.Random(seed).randrange(400 * MS)
    machine.is_slow = lambda now_ns: (now_ns + offset_ns) % (400 * MS) < 300 * MS

    python, c = machine.measure(machine.case("python", 2_000, slowdown=2), machine.case("c", 50, slowdown=1.2))

    assert (python.median, c.median, c.ratio_to_python) == (500_000, 20_000_000, 40)


def test_core_that_is_always_slow_does_not_change_the_rate(machine, monkeypatch):
    masks = [[4], [4, 6]]  # the thread is on the last core to which it was confined
    monkeypatch.setattr(os, "sched_getaffinity", lambda pid: masks[-1], raising=False)
    monkeypatch.setattr(os, "sched_setaffinity", lambda pid, mask: masks.append(mask), raising=False)
    machine.is_slow = lambda now_ns: masks[-2] == [4]

    (row,) = machine.measure(machine.case("python", 2_000, slowdown=2), seconds=0.5)

    assert row.median == 500_000
    assert masks[-1] == [4, 6]


@pytest.mark.parametrize("cycles_ns", [(0.5, 1, 1), (1, 0.5, 1), (1, 1, 0.5)])
def test_disturbed_clock_cycle_does_not_lower_the_cycles_per_hash(machine, monkeypatch, cycles_ns):
    bounds = iter(native.SearchBound(each, 40, 40) for each in cycles_ns)
    monkeypatch.setattr(native, "search_bound", lambda name: next(bounds))

    (row,) = machine.measure(machine.case("c", 50)._replace(searches=True))

    assert row.cycles == 100


def test_setup_and_idle_lanes_do_not_lower_the_rate(machine):
    (row,) = machine.measure(machine.case("c", 3_200, setup_ns=80_000, lanes=16))
    assert row.median == 312_500


def test_slow_first_call_does_not_lower_the_rate(machine):
    machine.is_slow = lambda now_ns: now_ns == 0
    (row,) = machine.measure(machine.case("c", 1, slowdown=10**6, setup_ns=1_000, lanes=16))
    assert row.median == 1e9


def test_coarse_cpu_clock_does_not_change_the_rate(machine, monkeypatch):
    monkeypatch.setattr(time, "thread_time_ns", lambda: machine.now_ns // (10 * MS) * (10 * MS))
    (row,) = machine.measure(machine.case("c", 50))
    assert row.min == row.max == 20_000_000


def test_each_case_runs_for_the_given_time(machine):
    machine.measure(machine.case("quick", 50), machine.case("slow", 20 * MS), seconds=1)
    assert machine.now_ns == pytest.approx(2_000 * MS, rel=0.05)


def test_case_whose_unit_exceeds_its_time_is_repeated_between_the_turns_of_others(machine):
    _, slow = machine.measure(machine.case("quick", 50), machine.case("slow", 500 * MS))

    assert slow.median == 2
    calls_in_a_row = [len(list(calls)) for name, calls in groupby(machine.calls) if name == "slow"]
    assert calls_in_a_row == [2] + [1] * REPEATS  # the first two calls calibrate


def test_spread_shows_a_case_that_was_rarely_undisturbed(machine):
    machine.is_slow = lambda now_ns: not 100 * MS < now_ns < 104 * MS
    (row,) = machine.measure(machine.case("python", 2_000, slowdown=2))
    assert (row.median, row.spread) == (250_000, 1)
