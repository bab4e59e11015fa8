"""The search for a fault that breaks a test. Like the search for a timing, it yields the runs that it wants.

Each run has one fault, so nothing needs shrinking. A failure is the fault's doing if the test passes with only the
fault's pauses, and fails in the same way again with the fault.

A verdict is about the test as it was written. A failed assertion is never an error that the program has passed on, and
a pass that has needed a repeated statement after an error is not judged. A service's error is excused only if a second
try does not show that the service stays broken.
"""

import shlex
from collections import Counter, defaultdict
from collections.abc import Callable, Generator, Iterator
from enum import Enum
from http.client import HTTPException
from traceback import walk_tb

from pychain.base.text import counted
from pychain.client import UnreachableError
from pychain.testing.explore.faults.injection import Injection, Place
from pychain.testing.explore.faults.kinds import CRASHES, CUT_STREAM, KINDS, PROGRAM_DOWN, RESTART, Fault, Selection
from pychain.testing.explore.faults.pacing import interval_for
from pychain.testing.explore.faults.scripts import Exposure
from pychain.testing.explore.faults.second_try import SecondTry, can_try_again
from pychain.testing.explore.faults.statements import Statement
from pychain.testing.explore.timing import Timing
from pychain.testing.explore.verdicts import Obstacle, Outcome, Run, Verdict
from pychain.testing.failure_report import linked_errors
from pychain.testing.runtime import WAIT_S

FIRST_ROUNDS = 3
"""A line that the test runs many times gets faults in this many rounds, and in its last one."""
REPETITIONS = 2
"""How often a fault that has failed the test is tried again. The program runs in real time, and may just miss it."""
_CONNECTION_ERRORS = (ConnectionError, HTTPException, UnreachableError, StopIteration, StopAsyncIteration)

type Search[T] = Generator[Timing, Run, T]


class _Result(Enum):
    """What the runs with one fault have shown. The values of those that show nothing are for the summary."""

    SURVIVED = "survived"
    MISSED = "that the program did not meet"
    OTHER_CALLER = "that no program of start_program met"
    EXITED = "at which a program exited"
    UNSENT = "whose transfer the program did not send again"
    PASSED_ON = "whose error reached the test"
    NO_TURN = "after which the test did not call the program again"
    NO_CONTROL = "whose pauses or repeated statements alone fail the test"


def search_faults(selection: Selection, command: Callable[[Fault], str]) -> Search[Verdict]:
    """Try each selected fault that fits the test. `command` returns the command that repeats one."""
    first = Injection()
    usual = yield Timing({}, faults=first)
    if usual.obstacle or usual.failure is not None:
        return Verdict(usual, usual.obstacle or Obstacle.FAILED_WITHOUT_FAULTS)
    if not first.traffic.requests:
        return Verdict(usual, Obstacle.NO_PROGRAM)

    paused, listing = yield from _list_faults(usual.timing, first)
    if paused.obstacle is Obstacle.NO_NETWORK:  # the test has kept the network of its first run
        return Verdict(usual, Obstacle.SHARED_NETWORK)
    if paused.failure is not None:
        note = f"the second run had only pauses, and failed with `{paused.error}`"
        return Verdict(usual, Obstacle.FAILED_WITH_PAUSES, notes=(note, *paused.describe_exits(usual)))

    plan, repeats = _plan(selection, listing.fitting)
    results: dict[Fault, _Result] = {}
    exits: tuple[str, ...] = ()
    accident = None
    for number, fault in enumerate(plan, 1):
        trial = _Trial(usual.timing, listing, fault, f"fault {number} of {len(plan)}", command(fault))
        result = yield from trial.judge()
        if result is _Result.SURVIVED and trial.last_run and trial.last_run.exits.keys() - usual.exits.keys():
            result = _Result.EXITED
        if isinstance(result, _Result):
            results[fault] = result
            if result is not _Result.SURVIVED and trial.last_run and not exits:  # later ones often have the same cause
                exits = trial.last_run.describe_exits(usual)
        elif result.outcome is Outcome.FAILED_WITH_FAULT:
            return result
        else:
            accident = accident or result  # a later fault may show the same bug every time
    notes = ("; ".join(_describe_coverage(selection, results, repeats, listing)), *exits)
    if _Result.SURVIVED in results.values():
        return accident or Verdict(usual, Outcome.PASSED, notes=notes, has_survived_faults=True)
    return accident or Verdict(usual, Obstacle.NO_FAULT_JUDGED if plan else Obstacle.NO_FAULT_FITS, notes=notes)


def _list_faults(usual: Timing, first: Injection) -> Search[tuple[Run, Injection]]:
    """Run the test with only pauses. Returns that run, and its record of the faults that fit."""
    pace = first.pacer.estimate_pace()
    listing = Injection(pace)
    paused = yield Timing({}, usual, faults=listing)
    # Without pauses, a slow poller may need only one poll, which does not show how long it sleeps.
    interval_s = interval_for(listing.pacer.longest_silence_s)
    has_polled_more = listing.pacer.is_in_background and listing.traffic.requests > first.traffic.requests
    if paused.failure is None and has_polled_more and interval_s > 2 * pace.interval_s:
        listing = Injection(pace._replace(interval_s=interval_s))
        paused = yield Timing({}, usual, faults=listing)
    return paused, listing


def _plan(selection: Selection, fitting: dict[Fault, Place]) -> tuple[list[Fault], int]:
    """Returns the faults to try in order, and the number of those that are not tried because they repeat others."""
    rounds: dict[object, list[Fault]] = defaultdict(list)
    for fault, place in fitting.items():
        if fault.kind in selection.wanted_kinds:
            rounds[fault._replace(step=0), place].append(fault)
    chosen = {fault for faults in rounds.values() for fault in (*faults[:FIRST_ROUNDS], faults[-1])}
    ordered = sorted(chosen - selection.left_out, key=lambda fault: (KINDS.index(fault.kind), fault))
    return [*dict.fromkeys([*selection.wanted_faults, *ordered])], sum(map(len, rounds.values())) - len(chosen)


class _Trial:
    """The runs that judge one fault."""

    def __init__(self, usual: Timing, listing: Injection, fault: Fault, progress: str, command: str) -> None:
        self._usual = usual
        self._pace = listing.pacer.learn_pace()
        self._fault = fault
        self._progress = progress
        self._command = command
        self.last_run: Run | None = None

    def _run(self, second_try: SecondTry | None = None, **options: bool) -> Search[tuple[Run, Injection]]:
        injection = Injection(self._pace, self._fault, second_try=second_try, **options)
        timing = Timing({}, self._usual, faults=injection)
        timing.progress = self._progress
        self.last_run = yield timing
        return self.last_run, injection

    def judge(self, is_hasty: bool = True) -> Search[_Result | Verdict]:
        run, injection = yield from self._run(is_hasty=is_hasty)
        if run.failure is None and injection.has_cut_wait_short:  # the test expects a timeout, and needs all of it
            return (yield from self.judge(is_hasty=False))
        if injection.has_cut_wait_short and not injection.exposure.is_seen:  # the program may only have been slow
            return (yield from self.judge(is_hasty=False))
        if not injection.exposure.can_show_bug or run.obstacle is Obstacle.SKIPPED:
            return _Result.MISSED
        if run.failure is None:
            return _judge_pass(injection.exposure)
        details = []
        if _has_passed_error_on(run, injection):
            raising = injection.statements.last_raising
            if raising is None or not (yield from self._stays_broken(injection, raising)):
                return _Result.PASSED_ON
            line = raising.lines.start
            details.append(f"The program does not recover: the test's line {line} keeps failing for {WAIT_S:g} s.")
        elif injection.can_repeat_call:
            # The program may have left its work for its next turn, which the test does not give it.
            repeated, retry = yield from self._run(repeats_call=True)
            if repeated.failure is None:  # after an error, the repetition may also have replaced a wrong result
                return _Result.NO_TURN if self._fault.call else _judge_pass(retry.exposure)
            if repeated.failure != run.failure:
                return _Result.PASSED_ON if self._fault.call else _Result.NO_CONTROL
            if retry.error and (statement := retry.error.statement):
                line = statement.lines.start
                details.append(f"It also fails if the test runs its line {line} again after the error.")
        elif injection.lacks_turn:
            return _Result.NO_TURN
        elif injection.error and injection.error.statement and not injection.pacer.is_in_background:
            details.append("If the program may report this error in its result, call it inside node.wait.")
        control, _ = yield from self._run(is_control=True)
        if control.failure is not None:
            return _Result.NO_CONTROL
        for _ in range(REPETITIONS):
            again, repetition = yield from self._run()
            if again.failure == run.failure and repetition.exposure.can_show_bug:
                cause = f"The test fails if {repetition.description}. Without that fault, it passes."
                return Verdict(again, Outcome.FAILED_WITH_FAULT, (cause, *details, *self._advice()))
            if injection.has_cut_wait_short:  # the program may only have needed the test's whole timeout
                return (yield from self.judge(is_hasty=False))
        cause = f"The test failed once in a run in which {injection.description}."
        doubt = "It did not fail like that again, perhaps because a program on node.url runs in real time."
        return Verdict(run, Outcome.UNREPEATABLE, (cause, doubt, *self._advice()))

    def _stays_broken(self, injection: Injection, raising: Statement) -> Search[bool]:
        """Returns True if a service fails a statement a second time, which it does not do without the fault."""
        if not (_has_hit_service(injection) and can_try_again(raising)):
            return False
        with_fault, without_fault = SecondTry(raising, is_patient=True), SecondTry(raising)
        yield from self._run(with_fault)
        if with_fault.has_succeeded is not False:
            return False
        yield from self._run(without_fault, is_control=True)
        return without_fault.has_succeeded is True

    def _advice(self) -> Iterator[str]:
        kind = self._fault.kind
        yield f"repeat it: {self._command}"
        # The kind stays valid when the test or the program changes, which the fault's place does not.
        yield f'keep it as a test: @pytest.mark.pychain(faults="{kind}")'
        yield f"if the test need not survive it, leave it out: {shlex.quote(f'--pychain-faults=all,-{self._fault}')}"
        yield (
            f"or leave out its kind: --pychain-faults=all,-{kind}, "
            f'or for this test @pytest.mark.pychain(faults="-{kind}")'
        )


def _judge_pass(exposure: Exposure) -> _Result:
    """Returns what a run that has passed with its fault shows."""
    if exposure.concerns_no_program:
        return _Result.OTHER_CALLER
    if not exposure.is_wholly_met:
        return _Result.MISSED
    return _Result.UNSENT if exposure.is_transfer_unsent else _Result.SURVIVED


def _has_hit_service(injection: Injection) -> bool:
    """Returns True if the fault has hit a program of `Node.start_program`, or a call of a program in the background.

    Without such a program, an outage may have ended the test's own stream, which no second try can mend.
    """
    if injection.callers.programs:
        return not injection.exposure.concerns_no_program
    return injection.error is not None and injection.pacer.is_in_background


def _has_passed_error_on(run: Run, injection: Injection) -> bool:
    """Returns True if the test has failed because the program has left the fault's error to its caller."""
    assert injection.fault is not None
    errors = [] if run.exception is None else [*linked_errors(run.exception)]
    # An assertion or a timeout has judged the program, even if a connection's error has led to it.
    if any(isinstance(error, AssertionError) for error in errors):
        return False
    # pychain has waited for the port after `program-down`, and nobody can pass an error on after dying of it.
    if injection.fault.kind == PROGRAM_DOWN or any(each.has_failed for each in injection.callers.programs.values()):
        return False
    if injection.fault.kind in (CUT_STREAM, RESTART, *CRASHES):
        has_task_ended = any(isinstance(error, BaseExceptionGroup) for error in errors)  # from a task group
        if not has_task_ended and any(isinstance(error, _CONNECTION_ERRORS) for error in errors):
            return True
    if injection.error is None or not injection.error.is_prompt or not (statement := injection.error.statement):
        return False
    frames = [each for error in errors for each in walk_tb(error.__traceback__)]
    return any(frame.f_code is statement.code and line in statement.lines for frame, line in frames)


def _describe_coverage(
    selection: Selection, results: dict[Fault, _Result], repeats: int, listing: Injection
) -> Iterator[str]:
    """Yields which faults a test has survived, and which it has not had."""
    survived = Counter(fault.kind for fault, result in results.items() if result is _Result.SURVIVED)
    if survived:
        yield f"survived {', '.join(f'{count} {_label(kind)}' for kind, count in survived.items())}"
    unjudged: dict[_Result, list[str]] = defaultdict(list)
    for fault, result in results.items():
        if result is not _Result.SURVIVED:
            unjudged[result].append(_label(fault.kind))
    if parts := [f"{len(kinds)} {why.value} ({', '.join(dict.fromkeys(kinds))})" for why, kinds in unjudged.items()]:
        yield f"not judged: {', '.join(parts)}"
    left_out = [fault for fault in listing.fitting if fault in selection.left_out]
    if left_out:
        yield f"left out: {', '.join(map(str, left_out))}"
    placed = {fault.kind for fault in (*results, *left_out)}
    untried = [kind for kind in selection.wanted_kinds if kind not in placed]
    if unfit := [kind for kind in untried if listing.callers.programs or kind not in CRASHES]:
        yield f"no place for {', '.join(map(_label, unfit))}"
    if len(unfit) < len(untried):
        yield "no crash of the program was tried, because node.start_program has not started it"
    if repeats:
        yield f"not tried: {repeats} in the middle rounds of loops"
    if steps := listing.unfit_steps:
        yield f"no fault of the chain at {counted(steps, 'step')}, because a node was down, cut off or behind"


def _label(kind: str) -> str:
    return f"{kind} of the node" if kind == RESTART else kind
