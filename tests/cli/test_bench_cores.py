"""The rate of several threads together."""

import threading
import time

import pytest

from pychain import native
from pychain.base.errors import PychainError
from pychain.cli.bench import cores
from pychain.cli.bench.cores import measure_sustained


@pytest.fixture
def clock(monkeypatch):
    """A scripted clock, which only the measuring thread's sleep advances."""
    now_ns = [0]
    monkeypatch.setattr(time, "perf_counter_ns", lambda: now_ns[0])
    return now_ns


@pytest.mark.parametrize("threads", [1, 2, 192, pytest.param(512, marks=pytest.mark.wide)])
def test_rate_is_the_sum_of_unequal_cores(clock, monkeypatch, threads):
    """Starting the threads takes 0.1 ms each. Every second core then hashes three times as fast as the others."""
    rates = [10e6 + 20e6 * (number % 2) for number in range(threads)]
    remaining, lock, meeting = [], threading.Lock(), threading.Barrier(threads + 1, timeout=60)

    def search(stop):
        with lock:
            remaining[:] = remaining or rates
            rate = remaining.pop()
            clock[0] += 100_000
            began_ns = clock[0]
        meeting.wait()
        meeting.wait()
        assert stop.is_set()
        return rate * (clock[0] - began_ns) / 1e9

    def sleep(seconds):
        end_ns = clock[0] + seconds * 1e9
        meeting.wait()
        clock[0] = max(clock[0], end_ns) + 1
        meeting.wait()

    monkeypatch.setattr(cores, "sleep_blocking", sleep)

    assert measure_sustained(search, 0.2, threads).median == pytest.approx(sum(rates), rel=0.05)


def test_run_grows_until_a_thread_has_begun_in_time(monkeypatch):
    monkeypatch.setattr(cores, "RUN_S_PER_THREAD", 0)

    def search(stop):
        return native.search_rolling(bytes(80), [1], 0, 0, 2**32, stop)[1]

    assert measure_sustained(search, 1e-6, 8).least > 0


def test_limit_on_threads_gets_one_message(monkeypatch):
    start, started = threading.Thread.start, []

    def start_three(thread):
        if len(started) == 3:
            raise RuntimeError("can't start new thread")
        started.append(thread)
        start(thread)

    monkeypatch.setattr(threading.Thread, "start", start_three)
    with pytest.raises(PychainError, match="cannot start 8 threads"):
        measure_sustained(lambda stop: 1, 0.01, 8)
    assert not any(thread.is_alive() for thread in started)
