"""The pauses of a test, which last until its program has caught up, and what each run learns about their length."""

import asyncio
import math
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager
from types import MappingProxyType
from typing import NamedTuple

from pychain.system.sleeping import sleep_blocking
from pychain.testing.explore.faults.callers import TEST, Caller, Callers
from pychain.testing.explore.faults.traffic import Call, Traffic
from pychain.testing.explore.timing import GRACE_S
from pychain.testing.loop import steady_s
from pychain.testing.runtime import WAIT_S

SHORTEST_INTERVAL_S, LONGEST_INTERVAL_S = 0.25, 2.0
"""The limits for `Pace.interval_s`."""
LISTENER_S = 0.1
"""A program that does not poll, and has an open stream or long poll, has caught up after this long without a call."""
CHECK_S = 0.002


class Pace(NamedTuple):
    """What earlier runs of the test have shown of its program.

    interval_s: a program that has got no new answer for this long has caught up. It covers two polling intervals.
    start_s: for each caller, the longest time from a start to its first call.
    judged: the callers that a verdict is about. They are the programs of `Node.start_program` that call, or `TEST` if
        the test starts no program.
    started: for each step, the callers that had made their first call by its end.
    polls: the calls that the program repeats.
    first_step: the first step before which the program has run in the background, or None if it never has.
    wait_s: the time of the longest wait that has succeeded.
    """

    interval_s: float = SHORTEST_INTERVAL_S
    start_s: Mapping[Caller, float] = MappingProxyType({})
    judged: frozenset[Caller] = frozenset()
    started: Mapping[int, frozenset[Caller]] = MappingProxyType({})
    polls: frozenset[Call] = frozenset()
    first_step: int | None = None
    wait_s: float = 0


def interval_for(sleep_s: float) -> float:
    """Returns `Pace.interval_s` for a program that sleeps this long between two polls."""
    return min(max(SHORTEST_INTERVAL_S, 2 * sleep_s), LONGEST_INTERVAL_S)


class Pacer:
    """Makes the pauses of one run, and records how the program behaves in it.

    is_learning: the run has no fault, and finds out for itself whether the program runs in the background.
    """

    def __init__(self, pace: Pace, is_learning: bool) -> None:
        self.pace = pace
        self.traffic = Traffic()
        has_only_caller = not is_learning and len(pace.start_s) == 1
        self.callers = Callers(next(iter(pace.start_s)) if has_only_caller else None)
        self.step = 0
        """The number of the test's payments and calls that mine so far."""
        self.checks = 0
        """The number of conditions that are being checked."""
        self.waits = 0
        """The number of waits and pauses that are in progress."""
        self.paused_s = 0.0
        self.longest_wait_s = 0.0
        self.longest_silence_s = 0.0
        """The longest time after which the program has made a call without having a stream or a long poll."""
        self.streams: list[Callable[[], set[Caller]]] = []
        """For each served node, a function that returns the callers with an open event stream."""
        self._started: dict[int, frozenset[Caller]] = {}
        self._is_learning = is_learning
        self._first_background_step: int | None = None

    # --- what the run shows

    @property
    def is_in_background(self) -> bool:
        """Whether the program runs while the test pauses."""
        return (self._first_background_step if self._is_learning else self.pace.first_step) is not None

    @property
    def listeners(self) -> set[Caller]:
        """The callers with an open event stream or long poll."""
        polling = {caller for caller, count in self.traffic.open_long_polls.copy().items() if count}
        return polling.union(*(subscribers() for subscribers in self.streams))

    @property
    def listeners_in_pause(self) -> set[Caller]:
        """The callers that get events during a pause. A task does not, if the pause blocks its event loop."""
        return self.listeners if asyncio._get_running_loop() is None else self.listeners - {TEST}

    @property
    def audience(self) -> frozenset[Caller]:
        """The callers that must meet a change of the chain: the judged ones that are running, or else all of them."""
        return frozenset(filter(self.callers.is_running, self.pace.judged)) or self.pace.judged

    def record_request(self, caller: Caller) -> None:
        self.callers.record_request(caller)
        if caller in self.pace.judged and caller not in self.listeners:
            self.longest_silence_s = max(self.longest_silence_s, self.traffic.silence_s(caller))
        if self.waits and not self.checks:
            self._record_background()

    def _record_background(self) -> None:
        if self._first_background_step is None:
            self._first_background_step = self.step

    def estimate_pace(self) -> Pace:
        """Returns the pace for the run that lists the faults, from this run without pauses."""
        return self._add_callers(Pace(interval_for(self.traffic.longest_sleep_s)))

    def learn_pace(self) -> Pace:
        """Returns the pace for the runs with a fault, from this run that has listed the faults."""
        return self._add_callers(self.pace)._replace(
            started=self._started,
            polls=frozenset(self.traffic.unchanged_s),
            first_step=self._first_background_step,
            wait_s=self.longest_wait_s,
        )

    def _add_callers(self, pace: Pace) -> Pace:
        start_s = {**pace.start_s, **self.callers.start_s}
        judged = start_s.keys() - {TEST} if self.callers.programs else {TEST}
        return pace._replace(start_s=start_s, judged=frozenset(judged))

    # --- starts

    @property
    def is_start_pending(self) -> bool:
        """Whether a program of `Node.start_program` has yet to make a first call that the runs before have shown."""
        return any(self._may_call_soon(caller) for caller in self.pace.judged - {TEST})

    def _may_call_soon(self, caller: Caller) -> bool:
        """Returns True while a caller is starting, but not for much longer than it has needed before.

        Its first call may also depend on what the test does next.
        """
        if not self.callers.is_starting(caller):
            return False
        limit_s = 2 * self.pace.start_s[caller]
        if caller != TEST or not self._is_learning:  # it would delay each test that calls its program itself
            limit_s += GRACE_S
        return steady_s() < self.callers.started_s(caller) + min(limit_s, self._start_timeout_s(caller))

    def _start_timeout_s(self, caller: Caller) -> float:
        return WAIT_S if caller == TEST else self.callers.programs[caller].start_timeout_s

    def await_starts(self) -> None:
        """Pause at the end of a step until each caller has made the first call that it made by then without a fault."""
        callers = self.callers

        def is_awaited(caller: Caller) -> bool:
            if self._is_learning or caller == TEST:
                return self._may_call_soon(caller)
            is_starting = callers.is_starting(caller)
            return is_starting and steady_s() < callers.started_s(caller) + self._start_timeout_s(caller)

        expected = self.pace.judged if self._is_learning else self.pace.started.get(self.step, frozenset())
        self.idle(math.inf, until=lambda: not any(map(is_awaited, expected)))

    # --- pauses

    def pause_to_learn(self, is_new_place: bool) -> None:
        """Pause in the run that lists the faults, and record whether the program runs meanwhile."""
        requests = self.traffic.requests
        self.await_starts()
        if is_new_place or self.is_in_background:
            self.pause(until=lambda: not is_new_place, is_thorough=False)
            if self.traffic.requests > requests or self.listeners:
                self._record_background()
        self._started[self.step] = frozenset(filter(self.callers.has_called, [*self.callers.start_s]))

    def pause(self, until: Callable[[], object] = lambda: True, is_thorough: bool = True) -> None:
        """Pause until the program has caught up and `until()` is true, or the program has had time enough.

        is_thorough: see `Traffic.has_caught_up`. Before the fault, a pause that is too short only renumbers the calls.
        """
        traffic, polls, interval_s = self.traffic, self.pace.polls, self.pace.interval_s

        def has_ended() -> bool:
            quiet_s = steady_s() - traffic.news_s
            if traffic.unidentified_calls or traffic.open_calls:
                return False
            is_listening = bool(self.listeners) and not polls and quiet_s > LISTENER_S
            has_caught_up = is_listening or traffic.has_caught_up(polls, interval_s, is_thorough)
            return quiet_s > interval_s or (has_caught_up and bool(until()))

        traffic.record_change()
        self.idle(2 * interval_s, has_ended)

    def idle(self, limit_s: float, until: Callable[[], object] = bool) -> None:
        """Sleep until `until()` is true, for at most `limit_s`. Served nodes run meanwhile."""
        began_s = steady_s()
        with self.waiting():
            while not until() and steady_s() < began_s + limit_s:
                sleep_blocking(CHECK_S)
        self.paused_s += steady_s() - began_s

    @contextmanager
    def waiting(self) -> Iterator[None]:
        """Mark a time in which the test waits in the kit, so that any call comes from the background."""
        self.waits += 1
        try:
            yield
        finally:
            self.waits -= 1
