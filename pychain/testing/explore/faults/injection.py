"""The fault of one run of a test, and the turns that the program gets to see it.

A fault of the chain is a *script*: a generator that changes the nodes, and yields whenever the program must see the
result. Without that, the program would miss the fault, or the test would accept what the program has made of it.

- A program *in the background* runs while the test pauses. So the script runs within the test's step.
- Any other program runs only when the test calls it. So the step returns after the script's first part, and the script
  continues after each statement, or check of a wait's condition, in which the program has caught up. That statement or
  check is repeated until the script has ended.

The test also pauses before each step until the fault is over, so that the program makes the same calls in each run.
"""

import asyncio
import threading
from collections.abc import Callable, Generator, Iterator
from contextlib import contextmanager, suppress
from typing import NamedTuple

from pychain.base.errors import PychainError
from pychain.system.sleeping import sleep_blocking
from pychain.testing.explore.faults.kinds import Fault
from pychain.testing.explore.faults.statements import Statement, Statements
from pychain.testing.explore.faults.traffic import Traffic
from pychain.testing.explore.timing import GRACE_S, line_in_test
from pychain.testing.loop import steady_s

SHORTEST_INTERVAL_S, LONGEST_INTERVAL_S = 0.25, 2.0
"""The limits for `Pace.interval_s`."""
LONGEST_START_S = 5.0
LISTENER_S = 0.1
"""A program that does not poll, and has an open stream or long poll, has caught up after this long without a call."""
CHECK_S = 0.002
MOST_TURNS = 10
"""A program that the test calls gets this many turns to catch up with one part of a script."""
PROMPT_S = 1.0
"""A statement that fails within this time of a call's error has passed that error on. A later failure is a timeout."""

type Script = Generator[None]
type Place = tuple[int, str]
"""Where a step is made: the line of the test or fixture, and the innermost line, which may be in a helper."""


class Pace(NamedTuple):
    """What earlier runs of the test have shown of its program.

    interval_s: a program that has got no new answer for this long has caught up. It covers two polling intervals.
    start_s: how long to wait for the program's first call.
    polls: the calls that the program repeats.
    first_step: the first step before which the program has run in the background, or None if it never has.
    wait_s: the time of the longest wait that has succeeded.
    """

    interval_s: float
    start_s: float
    polls: frozenset[str]
    first_step: int | None
    wait_s: float = 0


def interval_for(sleep_s: float) -> float:
    """Returns `Pace.interval_s` for a program that sleeps this long between two polls."""
    return min(max(SHORTEST_INTERVAL_S, 2 * sleep_s), LONGEST_INTERVAL_S)


class Injection:
    """The fault of one run, and a record of the faults that would fit the test.

    The first run has no `pace` and no pauses. The second has no `fault` and the longest pauses, and lists the faults.

    is_control: the run has the pauses and repetitions of the fault, but not the fault.
    repeats_call: the program gets further turns after its call's error, or after a lasting fault.
    is_hasty: a wait ends soon after the time that it needs without the fault, because a long timeout costs much.
    """

    def __init__(
        self,
        pace: Pace | None = None,
        fault: Fault | None = None,
        *,
        is_control: bool = False,
        repeats_call: bool = False,
        is_hasty: bool = False,
    ) -> None:
        self.pace = pace
        self.fault = fault
        self.is_control = is_control
        self.repeats_call = repeats_call
        self.is_hasty = is_hasty
        self.has_cut_wait_short = False
        self.longest_wait_s = 0.0
        self.traffic = Traffic()
        self.statements = Statements(self._on_statement_end)
        self.fitting: dict[Fault, Place] = {}
        self.unfit_steps = 0
        """The number of steps at which a node was down, cut off or behind, so that the chain could get no fault."""
        self.step = 0
        self.step_text = "the start of the test"
        self.description = ""
        """What the fault is, in the user's terms. It is empty until the fault has begun."""
        self.is_seen = False
        """Whether the program has met the fault. Otherwise the run shows nothing."""
        self.is_partly_missed = False
        """Whether the program may have missed a part of the fault, so that only a failure shows anything."""
        self.is_end_unseen = False
        """Whether the program has made no call since a lasting fault has replaced a block or a transfer."""
        self.is_lasting = False
        """Whether the fault stays on the nodes while the test goes on, so that any call meets it."""
        self.is_spoilt = False
        """Whether the fault could not be completed, so that it may have changed the test's results."""
        self.paused_s = 0.0
        self.longest_silence_s = 0.0
        """The longest time after which the program has made a call without having a stream or a long poll."""
        self.served_s = 0.0
        """The time at which the test has first read a URL."""
        self.streams: list[Callable[[], int]] = []
        """For each served node, a function that counts the program's open event streams."""
        self.after_statement: list[Callable[[], object]] = []
        """What the networks do between two statements, if the program is not in the background."""
        self.failed_call = ""
        """The call that has got an error, until the test has paused for the program to repeat it."""
        self.error_statement: Statement | None = None
        """The statement of the test during which a call has got an error."""
        self.was_error_prompt = False
        self.can_repeat_call = False
        self.checks = 0
        """The number of conditions that are being checked."""
        self._has_error_in_check = False
        self._error_s = 0.0
        self._waits = 0
        self._place: Place = 0, ""
        self._places: set[Place] = set()
        self._first_background_step: int | None = None
        self._is_over = False
        self._turn = threading.Lock()
        self._script: Script | None = None
        self._script_lock = threading.RLock()
        self._watchdog: threading.Timer | None = None
        self._turns = 0
        self._statement_began = self._mark()

    # --- what the run has shown

    def learn_pace(self) -> Pace:
        """Returns the pace for the next runs."""
        traffic = self.traffic
        if self.pace is None:
            start_s = min(2 * (traffic.first_request_s - self.served_s), LONGEST_START_S)
            return Pace(interval_for(traffic.longest_sleep_s), start_s, frozenset(), first_step=0)
        start_s = self.pace.start_s + GRACE_S
        polls = frozenset(traffic.unchanged_s)
        return Pace(self.pace.interval_s, start_s, polls, self._first_background_step, self.longest_wait_s)

    @property
    def is_in_background(self) -> bool:
        """Whether the program runs while the test pauses."""
        if self.fault is None or self.pace is None:
            return self._first_background_step is not None
        return self.pace.first_step is not None

    @property
    def interval_s(self) -> float:
        return SHORTEST_INTERVAL_S if self.pace is None else self.pace.interval_s

    @property
    def listeners(self) -> int:
        return self.traffic.open_long_polls + sum(count() for count in self.streams)

    @property
    def _can_hear(self) -> bool:
        """Whether the program listens during a pause. A task cannot, if the pause blocks its event loop."""
        return bool(self.listeners) and asyncio._get_running_loop() is None

    @property
    def has_had_further_turn(self) -> bool:
        """Whether the program has been able to handle its call's error."""
        return self.is_in_background or self.traffic.repeated_s > self._error_s

    def record_background(self) -> None:
        if self._first_background_step is None:
            self._first_background_step = self.step

    def record_request(self) -> None:
        self.is_seen |= self.is_lasting
        self.is_end_unseen = False
        if not self.listeners:
            self.longest_silence_s = max(self.longest_silence_s, self.traffic.silence_s)
        if self._waits and not self.checks:
            self.record_background()

    # --- the choice of the fault

    def offer(self, kind: str, nth: int = 1, call: str = "") -> Fault:
        """Record that a fault fits the current step, and return it."""
        fault = Fault(kind, self.step, nth, call)
        if not self._is_over:
            self.fitting[fault] = self._place
        return fault

    def is_due(self, kind: str, nth: int = 1, call: str = "") -> bool:
        """Record that a fault fits the current step. Returns True if it is this run's fault, and has not begun."""
        return self.offer(kind, nth, call) == self.fault and not (self.description or self._is_over)

    def end(self) -> None:
        """End the faults, because the test's function has ended."""
        self._is_over = True
        self.abandon_script()

    # --- steps and pauses

    @contextmanager
    def turn(self) -> Iterator[bool]:
        """Yields True if the caller may pause and inject. Nested calls and those of other threads may not."""
        is_first = self.pace is not None and not self._is_over and self._turn.acquire(blocking=False)
        try:
            yield is_first
        finally:
            if is_first:
                self._turn.release()

    def begin_step(self, name: str) -> None:
        """Pause until the program has caught up with the previous step, and count a new one."""
        assert self.pace is not None
        statement, line = self.statements.current, line_in_test()
        place = statement.lines.start if statement else 0, line
        if self.fault is None:
            self._pause_to_learn(is_new_place=place not in self._places)
        elif not self.description and self.pace.first_step is not None and self.step >= self.pace.first_step:
            self.idle(self.pace.start_s, until=lambda: self.traffic.requests)
            # A program that seems to have caught up may still make the call that is to fail.
            is_call_due = self.fault.step == self.step and self.fault.call
            self.pause(until=lambda: not is_call_due or self.description)
            self.pause_after_error()
        self._place = place
        self._places.add(place)
        self.step += 1
        self.step_text = f"{line} ({name})"

    def _pause_to_learn(self, is_new_place: bool) -> None:
        """Pause in the run that lists the faults, and record whether the program runs meanwhile."""
        assert self.pace is not None
        if not (is_new_place or self.is_in_background):
            return
        requests = self.traffic.requests
        self.idle(self.pace.start_s, until=lambda: self.traffic.requests)
        self.pause(until=lambda: not is_new_place)
        if self.traffic.requests > requests or self.listeners:
            self.record_background()

    def pause(self, until: Callable[[], object] = lambda: True) -> None:
        """Pause until the program has caught up and `until()` is true, or the program has had time enough."""
        assert self.pace is not None
        traffic, polls, interval_s = self.traffic, self.pace.polls, self.pace.interval_s

        def has_ended() -> bool:
            quiet_s = steady_s() - traffic.news_s
            if traffic.open_calls:
                return False
            is_listening = bool(self.listeners) and not polls and quiet_s > LISTENER_S
            has_caught_up = is_listening or traffic.has_caught_up(polls, interval_s, bool(self.description))
            return quiet_s > interval_s or (has_caught_up and bool(until()))

        traffic.record_change()
        self.idle(2 * interval_s, has_ended)

    def pause_after_error(self) -> bool:
        """Let a program in the background handle its call's error, if it has just had one. Returns True if so."""
        call, self.failed_call = self.failed_call, ""
        if not (call and self.is_in_background):
            return False
        self.pause(until=lambda: self.traffic.called_s[call] > self._error_s)
        return True

    def pause_for_error(self) -> None:
        """Let a program in the background get its call's error now, so that no statement is repeated for it.

        The next statement may wait for that program's output, which a repetition would wait for in vain.
        """
        is_due = self.repeats_call and self.fault and self.fault.step == self.step and not self.description
        if is_due and self.is_in_background:
            self.pause(until=lambda: self.description)
            if call := self.failed_call:
                self.idle(GRACE_S, until=lambda: self.traffic.called_s[call] > self._error_s)
                self.pause_after_error()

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
        self._waits += 1
        try:
            yield
        finally:
            self._waits -= 1

    # --- faults of calls

    def record_error(self, call: str, description: str) -> None:
        """Record that a call gets an error now, or would get one if this were no control run."""
        self.description = description
        self.is_seen = True
        self.failed_call = call
        self._error_s = steady_s()
        self._has_error_in_check = bool(self.checks)
        if not self._waits:
            self.error_statement = self.statements.current

    def excuses_exception(self) -> bool:
        """Returns True if a wait's condition has just got the injected error. The wait then checks it again."""
        is_excused, self._has_error_in_check = self._has_error_in_check, False
        return is_excused

    def check(self, condition: Callable[[], bool]) -> bool:
        """Check a wait's condition. It does not count as met while the program has not seen all of a script."""
        began = self._mark()
        self._has_error_in_check = False
        self.checks += 1
        try:
            is_met = condition()
        except Exception:
            if not self.excuses_exception():
                raise
            is_met = False
        finally:
            self.checks -= 1
        if self._script is None:
            return is_met
        if self._mark().requests == began.requests:
            if not is_met:  # it may be waiting for the script's result
                self.abandon_script()
            return is_met
        self._end_turn(began)
        return False

    # --- scripts

    def play(self, script: Script, description: str) -> None:
        """Run a script, or only its first part if the program is not in the background."""
        self.description = description
        with self._script_lock:
            self._script = script
            self._advance_script()
            while self._script is not None and self.is_in_background:
                requests = self.traffic.requests
                self.pause()
                has_seen_part = self.traffic.requests > requests or self._can_hear
                self.is_seen |= has_seen_part
                self.is_partly_missed |= not has_seen_part
                self._advance_script()

    def show_lasting_fault(self) -> None:
        """Let the program see the end of a lasting fault. One that handles a block in each turn needs further turns."""
        if self.is_in_background:
            self.pause()
            return
        self.can_repeat_call = True
        if self.repeats_call:
            self.play((each for each in [None]), self.description)

    def _advance_script(self) -> None:
        """Run the next part of the script."""
        script, self._script, self._turns = self._script, None, 0
        assert script is not None
        if self._watchdog is not None:
            self._watchdog.cancel()
        try:
            next(script)
        except StopIteration:
            return
        except PychainError:
            self.is_spoilt = True
            raise
        self._script = script
        if not self.is_in_background:  # the program may block until it sees the script's result
            self._watchdog = threading.Timer(2 * GRACE_S, self.abandon_script)
            self._watchdog.start()

    def abandon_script(self) -> None:
        """Run the rest of a script at once, because the test goes on before the program has seen all of it."""
        with self._script_lock, suppress(PychainError):
            while self._script is not None:
                self.is_spoilt = True
                self._advance_script()

    def _end_turn(self, began: _Mark) -> bool:
        """Continue the script if the program has caught up in its turn. Returns True if it needs another turn."""
        with self._script_lock:
            self._turns += 1
            if self._script is not None and (self.traffic.news == began.news or self._turns == MOST_TURNS):
                self.is_seen = True
                self._advance_script()
            return self._script is not None

    def _on_statement_end(self, statement: Statement) -> bool:
        """Returns True if the statement must be repeated."""
        began, now = self._statement_began, self._mark()
        self._statement_began = now
        is_repeatable = statement.is_repeatable and now.step == began.step
        if self.error_statement is not None and began.time_s < self._error_s:
            self.was_error_prompt = now.time_s < self._error_s + PROMPT_S
            self.can_repeat_call = is_repeatable
            if self.repeats_call and is_repeatable:
                return True
        if self.repeats_call and self.served_s:
            with self.turn() as is_first:
                if is_first:
                    self.pause_for_error()
        if self._script is None and not self.is_in_background:
            for action in self.after_statement:
                action()
            return False
        # A statement that has begun the script may have called the program before that.
        if self._script is None or now.requests == began.requests or now.step != began.step:
            return False
        if is_repeatable:
            return self._end_turn(began)
        # A program that raises an exception at the fault's result has seen all of it.
        is_finished = self.is_seen and self.statements.has_raised and not self.is_spoilt
        self.abandon_script()
        self.is_spoilt = self.is_spoilt and not is_finished
        return False

    def _mark(self) -> _Mark:
        return _Mark(steady_s(), self.step, self.traffic.requests, self.traffic.news)


class _Mark(NamedTuple):
    """The state at the beginning of a statement or a check."""

    time_s: float
    step: int
    requests: int
    news: int
