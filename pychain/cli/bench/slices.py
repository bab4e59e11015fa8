"""Chooses how many nonces a slice of a user's miner has. One rule serves every kind of miner.

A miner's true rate is that of a long call. But short slices are better for timing, because some of them escape other
programs. So the count doubles until a call is long, and the slice is the shortest call that can stand for that one:

- A quarter of the slice already has nearly the long call's rate. So the cost of a call is a small part of the slice,
  and subtracting the quarter's time removes it.
- No call from that quarter up has a very different rate, as the first calls after a path for short ranges have.
- If the long call needs workers or a device, so does the quarter.

If there is no such slice, the long call was not long enough for this miner, and the count doubles again. A miner with
workers also gets one much longer call, because large chunks leave most workers idle in all shorter ones. If slices turn
out to be faster than long calls, as when arrays fit a cache, the long call is itself the slice.
"""

import os
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from heapq import heapify, heapreplace
from typing import NamedTuple

from pychain.cli.bench.timing import SHORTEST_SLICE_NS

COUNTS = (*(2**power for power in range(32)), 2**32 - 1)
"""Powers of two fill all lanes. The last count is the largest that fits 32 bits."""
LONG_CALL_NS = 300_000_000
SHARED_LONG_CALL_NS = 2_000_000_000
"""The time of that longer call. Its count is no power of two, which may suit the number of workers badly."""
LONGEST_CALL_NS = 4_000_000_000
"""A call of this length is itself the slice, unless its cost is still a large part of it."""
SHORTEST_SHARED_SLICE_NS = 25_000_000
"""The shortest slice of a miner with workers. On a busy machine, waking them takes several milliseconds."""
NEAR_RATE = 0.87
"""If the quarter has this part of the slice's rate, the cost of a call is 5% of the slice."""
FAR_RATE_FACTOR = 3
"""A busy hyper-thread or host changes a rate by less than this factor."""
FASTER_RATE_FACTOR = 1.2
"""Two measurements that follow each other differ by less, in at least one of three attempts."""
_SCHEDULER_STATISTICS = "/proc/thread-self/schedstat"


class Timing(NamedTuple):
    """The clocks of one call.

    undisturbed_ns: `elapsed_ns` without the time in which the calling thread waited for a core.
    is_alone: whether the calling thread did the work, instead of workers or a device.
    """

    nonces: int
    elapsed_ns: int
    undisturbed_ns: int
    is_alone: bool

    @property
    def rate(self) -> float:
        return self.nonces / self.undisturbed_ns


class Slice(NamedTuple):
    """The calls with which a miner is timed.

    duration_ns: the undisturbed time of `nonces`.
    quarter: the nonces of the call whose time is subtracted, or 0 if the slice is the longest call.
    is_alone: whether the calling thread did the work of the long call.
    """

    nonces: int
    duration_ns: int
    quarter: int
    is_alone: bool

    def lengthen(self, duration_ns: int) -> Slice:
        """Returns this slice, doubled until it is nearest to a duration."""
        if self.duration_ns * 2**0.5 >= duration_ns or self.nonces == COUNTS[-1]:
            return self
        if 2 * self.nonces > COUNTS[-1]:
            return Slice(COUNTS[-1], 2 * self.duration_ns, 0, self.is_alone)
        return Slice(2 * self.nonces, 2 * self.duration_ns, 2 * self.quarter, self.is_alone).lengthen(duration_ns)


type Timer = Callable[[int], Timing]
"""Searches a number of nonces in one call."""


@contextmanager
def open_timer(search: Callable[[int], object]) -> Iterator[Timer]:
    """Yields a timer of `search` for this thread. Only Linux reports how long a thread has waited for a core."""
    if not os.path.exists(_SCHEDULER_STATISTICS):
        yield lambda nonces: _time_call(search, nonces, lambda: 0)
        return
    with open(_SCHEDULER_STATISTICS, "rb", buffering=0) as file:

        def read_waited_ns() -> int:
            return int(os.pread(file.fileno(), 100, 0).split()[1])

        yield lambda nonces: _time_call(search, nonces, read_waited_ns)


def _time_call(search: Callable[[int], object], nonces: int, read_waited_ns: Callable[[], int]) -> Timing:
    process_began_ns, thread_began_ns = time.process_time_ns(), time.thread_time_ns()
    # The wait is read inside the timed part, so that no wait is subtracted that the elapsed time lacks.
    began_ns = time.perf_counter_ns()
    waited_before_ns = read_waited_ns()
    search(nonces)
    waited_ns = read_waited_ns() - waited_before_ns
    elapsed_ns = max(1, time.perf_counter_ns() - began_ns)
    thread_ns, process_ns = time.thread_time_ns() - thread_began_ns, time.process_time_ns() - process_began_ns
    undisturbed_ns = max(1, elapsed_ns - waited_ns)
    # With one worker beside it, the calling thread would have half of the work.
    return Timing(nonces, elapsed_ns, undisturbed_ns, is_alone=thread_ns > 2 / 3 * max(undisturbed_ns, process_ns))


def choose_slice(time_call: Timer) -> Slice | None:
    """Returns a miner's slice, or None if billions of nonces take no longer than a few."""
    calls: list[Timing] = []
    longer: Timing | None = None
    for count in COUNTS:
        calls.append(long := _time_next_count(time_call, count, calls))
        if long.undisturbed_ns < LONG_CALL_NS and count < COUNTS[-1]:
            continue
        _repeat_short_calls(calls, time_call)
        chosen = _find_slice(calls, longer or long)
        if chosen and not (long.is_alone or longer) and long.undisturbed_ns < SHARED_LONG_CALL_NS:
            longer = time_call(min(round(long.rate * SHARED_LONG_CALL_NS), COUNTS[-1]))
            chosen = _find_slice(calls, longer)
        # No call has more nonces than the last count, so its cost belongs to the miner's true rate.
        if chosen and chosen.nonces < COUNTS[-1] and not _is_faster_in_slices(time_call, chosen, count // 4):
            return chosen
        if chosen:
            break
        if long.elapsed_ns >= LONGEST_CALL_NS and _grows_with_count(calls):
            break
    else:
        if long.undisturbed_ns < max(SHORTEST_SLICE_NS, 1.2 * min(each.undisturbed_ns for each in calls[-9:-3])):
            return None
    return Slice(long.nonces, long.undisturbed_ns, 0, long.is_alone)


def _time_next_count(time_call: Timer, count: int, calls: Sequence[Timing]) -> Timing:
    """Time a call. After a jump of the time it is repeated, because a compiler may run once for each new count."""
    call = time_call(count)
    if call.undisturbed_ns >= max(LONG_CALL_NS / 6, FAR_RATE_FACTOR * calls[-1].undisturbed_ns if calls else 0):
        return max(call, time_call(count), key=lambda each: each.rate)
    return call


def _is_faster_in_slices(time_call: Timer, chosen: Slice, nonces: int) -> bool:
    """Returns True if `nonces` repeatedly take clearly less time in slices than in one call."""

    def is_faster() -> bool:
        in_slices_ns = sum(time_call(chosen.nonces).undisturbed_ns for _ in range(nonces // chosen.nonces))
        return time_call(nonces).undisturbed_ns > FASTER_RATE_FACTOR * in_slices_ns

    return nonces > chosen.nonces and all(is_faster() for _ in range(3))


def _grows_with_count(calls: Sequence[Timing]) -> bool:
    """Returns True if the last call's time comes from its nonces, and not from its own cost or from a compiler."""
    if len(calls) < 3:
        return False
    quarter, half, long = calls[-3:]
    return min(quarter.rate, half.rate) >= NEAR_RATE * long.rate and half.rate < FAR_RATE_FACTOR * long.rate


def _repeat_short_calls(calls: list[Timing], time_call: Timer) -> None:
    """Repeat the short calls for the time of a long one, and keep the fastest of each count in `calls`."""
    # Each count gets the same time, and they take turns, so all meet the same phases of other programs.
    spent = [(0, index) for index, each in enumerate(calls[:-1]) if each.undisturbed_ns < LONG_CALL_NS / 6]
    heapify(spent)
    total_ns = 0
    while spent and total_ns < LONG_CALL_NS:
        spent_ns, index = spent[0]
        again = time_call(calls[index].nonces)
        calls[index] = max(calls[index], again, key=lambda each: each.rate)
        cost_ns = max(again.undisturbed_ns, SHORTEST_SLICE_NS)  # the shortest calls need few repetitions
        heapreplace(spent, (spent_ns + cost_ns, index))
        total_ns += cost_ns


def _find_slice(calls: Sequence[Timing], longer: Timing) -> Slice | None:
    """Returns the shortest of `calls` that can stand for the last one, and for a further long call."""
    long = calls[-1]
    shortest_ns = SHORTEST_SLICE_NS if long.is_alone else SHORTEST_SHARED_SLICE_NS
    for index, (quarter, whole) in enumerate(zip(calls, calls[2:], strict=False)):
        if (
            whole.undisturbed_ns >= shortest_ns
            and quarter.rate >= NEAR_RATE * max(whole.rate, long.rate, longer.rate)
            and all(1 / FAR_RATE_FACTOR < each.rate / long.rate < FAR_RATE_FACTOR for each in calls[index:])
            and (long.is_alone or not quarter.is_alone)
        ):
            return Slice(whole.nonces, whole.undisturbed_ns, quarter.nonces, long.is_alone)
    return None
