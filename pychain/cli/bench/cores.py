"""Measures all cores at once: the rate that they sustain, and the part of them that other programs leave free."""

import hashlib
import statistics
import time
from collections.abc import Callable, Iterator
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import contextmanager
from math import inf
from threading import Barrier

from pychain.base.errors import PychainError
from pychain.base.time import NS
from pychain.cli.bench.suites import Search
from pychain.cli.bench.timing import REPEATS, Rate, confine_to_core
from pychain.native import StopFlag
from pychain.system.sleeping import sleep_blocking

RUN_S_PER_THREAD = 0.002
"""Threads begin and end one after the other under the GIL, in about 0.1 ms each. A run grows to hide that."""
PROBE_ROUNDS = 60_000
"""Rounds of PBKDF2 that last for several turns of a scheduler, which is some tens of milliseconds."""


class _Deadline(StopFlag):
    """A flag that also counts as set from `end_ns` on.

    Among hundreds of threads that search in Python, the thread that sets the flag would wait seconds for the GIL.
    """

    end_ns = inf

    def is_set(self) -> bool:
        return super().is_set() or time.perf_counter_ns() >= self.end_ns


def measure_sustained(search: Search, seconds: float, threads: int) -> Rate:
    """Returns the rate of several threads together, from REPEATS runs that take about `seconds` in all."""
    run_s = max(seconds / REPEATS, threads * RUN_S_PER_THREAD)
    rates = [_measure_run(search, run_s, threads) for _ in range(REPEATS)]
    return Rate(statistics.median(rates), min(rates), max(rates))


def _measure_run(search: Search, run_s: float, threads: int) -> float:
    """Each thread searches until it is stopped, so fast cores do more than slow ones, and none is idle."""
    stop, began_ns = _Deadline(), 0

    def begin() -> None:
        nonlocal began_ns
        began_ns = time.perf_counter_ns()
        stop.end_ns = began_ns + run_s * NS

    with _start_together(lambda _: (search(stop), time.perf_counter_ns()), threads, begin, stop.set) as running:
        sleep_blocking(max(0, stop.end_ns - time.perf_counter_ns()) / NS)
    # A thread that began only after the stop has not lengthened the search.
    searched = [each.result() for each in running if each.result()[0]]
    if not searched:
        return _measure_run(search, 2 * run_s, threads)
    hashes, ends_ns = zip(*searched, strict=True)
    return float(sum(hashes) * NS / (max(ends_ns) - began_ns))


def measure_free_share(threads: int) -> float:
    """Returns the part of its time that a thread gets on the busiest of `threads` cores. It is 1 on an idle machine."""

    def occupy(core: int) -> float:
        confine_to_core(0, core)
        began_ns, thread_began_ns = time.perf_counter_ns(), time.thread_time_ns()
        hashlib.pbkdf2_hmac("sha256", b"", b"", PROBE_ROUNDS)  # it releases the GIL, also without the C core
        return (time.thread_time_ns() - thread_began_ns) / (time.perf_counter_ns() - began_ns)

    with _start_together(occupy, threads) as running:
        return min(1, *(each.result() for each in running))


@contextmanager
def _start_together[T](
    work: Callable[[int], T],
    threads: int,
    begin: Callable[[], None] = lambda: None,
    end: Callable[[], None] = lambda: None,
) -> Iterator[list[Future[T]]]:
    """Run `work` with each thread's number, once all threads exist. The end of the block waits for them.

    begin: is called just before the threads are released.
    end: is called before that wait, also after an error or Ctrl-C.
    """
    ready = Barrier(threads + 1, begin)

    def run(number: int) -> T:
        ready.wait()
        return work(number)

    with ThreadPoolExecutor(threads) as pool:
        try:
            try:
                running = [pool.submit(run, number) for number in range(threads)]
            except RuntimeError as error:
                raise PychainError(f"cannot start {threads} threads: {error}. Set PYTHON_CPU_COUNT to fewer") from None
            ready.wait()
            yield running
        except BaseException:
            ready.abort()
            raise
        finally:
            end()
