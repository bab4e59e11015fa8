"""The pauses of a test, which last until its program has caught up, and what each run learns about their length."""

import asyncio
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import NamedTuple

from pychain.system.sleeping import sleep_blocking
from pychain.testing.explore.faults.traffic import Traffic
from pychain.testing.explore.timing import GRACE_S
from pychain.testing.loop import steady_s

SHORTEST_INTERVAL_S, LONGEST_INTERVAL_S = 0.25, 2.0
"""The limits for `Pace.interval_s`."""
LONGEST_START_S = 5.0
LISTENER_S = 0.1
"""A program that does not poll, and has an open stream or long poll, has caught up after this long without a call."""
CHECK_S = 0.002


class Pace(NamedTuple):
    """What earlier runs of the test have shown of its program.

    interval_s: a program that has got no new answer for this long has caught up. It covers two polling intervals.
    start_s: how long to wait for the program's first call.
    polls: the calls that the program repeats.
    first_step: the first step before which the program has run in the background, or None if it never has.
    wait_s: the time of the longest wait that has succeeded.
    restart_s: how long to wait for the first call of a program that has crashed.
    """

    interval_s: float = SHORTEST_INTERVAL_S
    start_s: float = 0
    polls: frozenset[str] = frozenset()
    first_step: int | None = None
    wait_s: float = 0
    restart_s: float = 0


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
        self.step = 0
        """The number of the test's payments and calls that mine so far."""
        self.checks = 0
        """The number of conditions that are being checked."""
        self.waits = 0
        """The number of waits and pauses that are in progress."""
        self.paused_s = 0.0
        self.longest_wait_s = 0.0
        self.longest_start_s = 0.0
        """The longest time from the start of a program's process to its first call."""
        self.longest_silence_s = 0.0
        """The longest time after which the program has made a call without having a stream or a long poll."""
        self.served_s = 0.0
        """The time at which the test has first read a URL."""
        self.streams: list[Callable[[], int]] = []
        """For each served node, a function that counts the program's open event streams."""
        self._is_learning = is_learning
        self._first_background_step: int | None = None

    # --- what the run shows

    @property
    def is_in_background(self) -> bool:
        """Whether the program runs while the test pauses."""
        return (self._first_background_step if self._is_learning else self.pace.first_step) is not None

    @property
    def listeners(self) -> int:
        return self.traffic.open_long_polls + sum(count() for count in self.streams)

    @property
    def is_listening_in_pause(self) -> bool:
        """Whether the program gets events during a pause. A task does not, if the pause blocks its event loop."""
        return bool(self.listeners) and asyncio._get_running_loop() is None

    def record_request(self) -> None:
        if not self.listeners:
            self.longest_silence_s = max(self.longest_silence_s, self.traffic.silence_s)
        if self.waits and not self.checks:
            self._record_background()

    def _record_background(self) -> None:
        if self._first_background_step is None:
            self._first_background_step = self.step

    def estimate_pace(self) -> Pace:
        """Returns the pace for the run that lists the faults, from this run without pauses."""
        start_s = min(2 * (self.traffic.first_request_s - self.served_s), LONGEST_START_S)
        return Pace(interval_for(self.traffic.longest_sleep_s), start_s)

    def learn_pace(self) -> Pace:
        """Returns the pace for the runs with a fault, from this run that has listed the faults."""
        start_s = self.pace.start_s + GRACE_S
        polls = frozenset(self.traffic.unchanged_s)
        restart_s = 2 * self.longest_start_s + self.pace.interval_s
        return Pace(self.pace.interval_s, start_s, polls, self._first_background_step, self.longest_wait_s, restart_s)

    # --- pauses

    def await_start(self) -> None:
        """Pause until the program has made its first call, which takes a while in a new process."""
        self.idle(self.pace.start_s, until=lambda: self.traffic.requests)

    def pause_to_learn(self, is_new_place: bool) -> None:
        """Pause in the run that lists the faults, and record whether the program runs meanwhile."""
        if not (is_new_place or self.is_in_background):
            return
        requests = self.traffic.requests
        self.await_start()
        self.pause(until=lambda: not is_new_place, is_thorough=False)
        if self.traffic.requests > requests or self.listeners:
            self._record_background()

    def pause(self, until: Callable[[], object] = lambda: True, is_thorough: bool = True) -> None:
        """Pause until the program has caught up and `until()` is true, or the program has had time enough.

        is_thorough: see `Traffic.has_caught_up`. Before the fault, a pause that is too short only renumbers the calls.
        """
        traffic, polls, interval_s = self.traffic, self.pace.polls, self.pace.interval_s

        def has_ended() -> bool:
            quiet_s = steady_s() - traffic.news_s
            if traffic.open_calls:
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
