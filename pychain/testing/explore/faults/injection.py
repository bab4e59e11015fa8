"""The fault of one run of a test: when it is due, and which pauses and repetitions the test gets for it.

The test pauses before each step until the fault has begun, so that the program makes the same calls in each run.
"""

import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from types import FrameType
from typing import NamedTuple

from pychain.testing.explore.faults.crashes import Crashes
from pychain.testing.explore.faults.kinds import Fault
from pychain.testing.explore.faults.pacing import Pace, Pacer
from pychain.testing.explore.faults.scripts import Exposure, Script, ScriptRunner
from pychain.testing.explore.faults.second_try import SecondTry
from pychain.testing.explore.faults.statements import Statement, Statements
from pychain.testing.explore.faults.traffic import Call
from pychain.testing.explore.timing import line_in_test
from pychain.testing.loop import steady_s

PROMPT_S = 1.0
"""A statement that fails within this time of a call's error has passed that error on. A later failure is a timeout."""

type Place = tuple[int, str]
"""Where a step is made: the current statement of the test or fixture, and the step's own line, as in a report."""


class _Mark(NamedTuple):
    """The state at the beginning of a statement or a check."""

    time_s: float
    step: int
    requests: int
    news: int


@dataclass
class CallError:
    """The error that one of the program's calls has got.

    statement: the statement of the test during which the error came, or None if the test was waiting.
    is_in_check: the error came during the current check of a wait's condition, and has excused no exception yet.
    is_prompt: `statement` has ended within `PROMPT_S` of the error.
    has_statement_raised: `statement` has raised an exception.
    is_awaited: the test has paused for the program to repeat the call.
    """

    call: Call
    time_s: float
    statement: Statement | None
    is_in_check: bool
    is_prompt: bool = False
    has_statement_raised: bool = False
    is_awaited: bool = False


class Injection:
    """The fault of one run, and a record of the faults that would fit the test.

    The first run has no `pace` and no pauses. The second has no `fault` and the longest pauses, and lists the faults.

    is_control: the run has the pauses and repetitions of the fault, but not the fault.
    repeats_call: the program gets further turns after its call's error, or after a lasting fault.
    is_hasty: a wait ends soon after the time that it needs without the fault, because a long timeout costs much.
    second_try: the statement that runs again after it has raised, or in a control run after it has succeeded.
    """

    def __init__(
        self,
        pace: Pace | None = None,
        fault: Fault | None = None,
        *,
        is_control: bool = False,
        repeats_call: bool = False,
        is_hasty: bool = False,
        second_try: SecondTry | None = None,
    ) -> None:
        self.fault = fault
        self.is_control = is_control
        self.repeats_call = repeats_call
        self.is_hasty = is_hasty
        self._second_try = second_try
        self.has_cut_wait_short = False
        self.pacer = Pacer(pace or Pace(), is_learning=fault is None)
        self.traffic = self.pacer.traffic
        self.callers = self.pacer.callers
        self.exposure = Exposure()
        self.scripts = ScriptRunner(self.pacer, self.exposure)
        self.crashes = Crashes(self.pacer, self.exposure)
        self.statements = Statements(self._on_statement_end, self._try_again)
        self.after_statement: list[Callable[[], object]] = []
        """What the networks do between two statements, if the program is not in the background."""
        self.fitting: dict[Fault, Place] = {}
        self.unfit_steps = 0
        """The number of steps at which a node was down, cut off or behind, so that the chain could get no fault."""
        self.step_text = "the start of the test"
        self.description = ""
        """What the fault is, in the user's terms. It is empty until the fault has begun."""
        self.error: CallError | None = None
        self.can_repeat_call = False
        self._place: Place = 0, ""
        self._places: set[Place] = set()
        self._may_pause = pace is not None
        self._is_over = False
        self._turn = threading.Lock()
        self._statement_began = self._mark()

    # --- the choice of the fault

    def is_due(self, kind: str, nth: int = 1, call: str = "") -> bool:
        """Record that a fault fits the current step. Returns True if it is this run's fault, and has not begun."""
        if self._is_over:
            return False
        fault = Fault(kind, self.pacer.step, nth, call)
        self.fitting[fault] = self._place
        return fault == self.fault and not self.description

    def end(self) -> None:
        """End the faults, because the test's function has ended."""
        self._is_over = True
        self.scripts.end_step()
        self.exposure.end_state()  # no assertion judges what the program does from now on

    # --- steps

    @contextmanager
    def turn(self) -> Iterator[bool]:
        """Yields True if the caller may pause and inject. Nested calls and those of other threads may not."""
        is_first = self._may_pause and not self._is_over and self._turn.acquire(blocking=False)
        try:
            yield is_first
        finally:
            if is_first:
                self._turn.release()

    def begin_step(self, name: str) -> None:
        """Pause until the program has caught up with the previous step, and count a new one."""
        self.scripts.end_step()
        self.pause_after_error()
        pacer, first_step = self.pacer, self.pacer.pace.first_step
        statement, line = self.statements.current, line_in_test()
        place = statement.lines.start if statement else 0, line
        if self.fault is None:
            pacer.pause_to_learn(is_new_place=place not in self._places)
        elif not self.description and first_step is not None and pacer.step >= first_step:
            pacer.await_starts()
            # A program that seems to have caught up may still make the call that is to fail.
            is_call_due = self.fault.step == pacer.step and self.fault.call
            pacer.pause(until=lambda: not is_call_due or self.description, is_thorough=False)
            self.pause_after_error()
        self._place = place
        self._places.add(place)
        pacer.step += 1
        self.step_text = f"{line} ({name})"

    def play(self, script: Script, description: str) -> None:
        self.description = description
        self.scripts.start(script)

    def show_lasting_fault(self) -> None:
        """Let the program see the end of a lasting fault. One that handles a block in each turn needs further turns."""
        if self.pacer.is_in_background:
            self.pacer.pause()
            return
        self.can_repeat_call = True
        if self.repeats_call:
            self.scripts.start(_only_turns())

    # --- faults of calls

    def record_error(self, call: Call, description: str) -> None:
        """Record that a call gets an error now, or would get one if this were no control run."""
        self.description = description
        self.exposure.is_seen = True
        self.exposure.concerns_no_program = call.caller not in self.pacer.pace.judged
        statement = None if self.pacer.waits else self.statements.current
        self.error = CallError(call, steady_s(), statement, is_in_check=bool(self.pacer.checks))

    @property
    def lacks_turn(self) -> bool:
        """Whether a bare call of the test has hidden the error, and the program has had no turn to handle it."""
        error = self.error
        if error is None or error.statement is None or not error.statement.is_repeatable:
            return False
        has_had_turn = self.pacer.is_in_background or self.traffic.repeated_s.get(error.call.caller, 0) > error.time_s
        # A call that raises, such as `assertEqual`, has judged a result.
        return error.is_prompt and not (has_had_turn or error.has_statement_raised)

    def pause_after_error(self) -> bool:
        """Let a program in the background handle its call's error or its crash, if it has just had one.

        Returns True if so.
        """
        error = self.error
        self.crashes.await_restart()
        if error is None or error.is_awaited or not self.pacer.is_in_background:
            return False
        error.is_awaited = True
        self.pacer.pause(until=lambda: self.traffic.called_s[error.call] > error.time_s)
        return True

    def excuses_exception(self, exception: Exception) -> bool:
        """Returns True if a wait's condition has just passed the injected error on. The wait then checks it again."""
        if self.error is None or not self.error.is_in_check:
            return False
        self.error.is_in_check = False
        return not isinstance(exception, AssertionError)  # an assertion has judged a result

    def _try_again(self, statement: Statement, frame: FrameType) -> None:
        """Run the second try if it is due, after the program has had time to recover."""
        if not (self._second_try and self._second_try.is_due(statement) and self.description):
            return
        if self.is_control or self.statements.has_raised:
            if not self.pause_after_error():
                self.pacer.pause()
            self._second_try.run(frame)

    # --- the turns of a program that the test calls

    def check(self, condition: Callable[[], bool]) -> bool:
        """Check a wait's condition. It does not count as met while the program has not seen all of a script."""
        self.crashes.await_port()
        began = self._mark()
        if self.error is not None:
            self.error.is_in_check = False
        self.pacer.checks += 1
        try:
            is_met = condition()
        except Exception as error:
            if not self.excuses_exception(error):
                raise
            is_met = False
        finally:
            self.pacer.checks -= 1
        if not self.scripts.is_pending:
            return is_met
        if self.traffic.requests == began.requests:
            if not is_met:  # it may be waiting for the script's result
                self.scripts.abandon()
            return is_met
        self.scripts.end_turn(has_had_news=self.traffic.news > began.news)
        return False

    def _on_statement_end(self, statement: Statement) -> bool:
        """Returns True if the statement must be repeated."""
        began, now = self._statement_began, self._mark()
        self._statement_began = now
        is_repeatable = statement.is_repeatable and now.step == began.step
        if (error := self.error) and error.statement and began.time_s < error.time_s:
            error.is_prompt = now.time_s < error.time_s + PROMPT_S
            error.has_statement_raised = self.statements.has_raised
            # A program in the background has its own turns.
            self.can_repeat_call = is_repeatable and not self.pacer.is_in_background
            if self.repeats_call and self.can_repeat_call:
                return True
        self.crashes.await_port()
        if not self.scripts.is_pending and not self.pacer.is_in_background:
            for action in self.after_statement:
                action()
            return False
        # A statement that has begun the script may have called the program before that.
        if not self.scripts.is_pending or now.requests == began.requests or now.step != began.step:
            return False
        if is_repeatable:
            return self.scripts.end_turn(has_had_news=now.news > began.news)
        # A program that raises an exception at the fault's result has seen all of it.
        is_finished = self.exposure.can_show_bug and self.statements.has_raised
        self.scripts.abandon()
        self.exposure.is_spoilt &= not is_finished
        return False

    def _mark(self) -> _Mark:
        return _Mark(steady_s(), self.pacer.step, self.traffic.requests, self.traffic.news)


def _only_turns() -> Script:
    """Returns a script that changes nothing, and so only lets the program catch up."""
    yield
