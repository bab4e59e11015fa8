"""The search for a fault that breaks a test. Like the search for a timing, it yields the runs that it wants.

Each run has one fault, so nothing needs shrinking. A failure is the fault's doing if the test passes with only the
fault's pauses, and fails in the same way again with the fault.
"""

from collections import Counter, defaultdict
from collections.abc import Callable, Generator, Iterator
from enum import StrEnum
from http.client import HTTPException
from traceback import walk_tb

from pychain.base.text import counted
from pychain.client import UnreachableError
from pychain.testing.errors import WaitError
from pychain.testing.explore.faults.injection import Injection, Place
from pychain.testing.explore.faults.kinds import CUT_STREAM, KINDS, RESTART, Fault, Selection
from pychain.testing.explore.faults.pacing import interval_for
from pychain.testing.explore.search import NO_NETWORK, SHARED, UNREPEATABLE, Run, Verdict
from pychain.testing.explore.timing import Timing
from pychain.testing.failure_report import linked_errors

FAILED, PASSED = "failed with a fault", "passed with faults"
FIRST_ROUNDS = 3
"""A line that the test runs many times gets faults in this many rounds, and in its last one."""
REPETITIONS = 2
"""How often a fault that has failed the test is tried again. The program runs in real time, and may just miss it."""
_CONNECTION_ERRORS = (ConnectionError, HTTPException, UnreachableError, StopIteration, StopAsyncIteration)

type Search[T] = Generator[Timing, Run, T]


class _Result(StrEnum):
    """What the runs with one fault have shown. The values of those that show nothing are for the summary."""

    SURVIVED = "survived"
    MISSED = "that the program did not meet"
    PASSED_ON = "whose error reached the test"
    NO_TURN = "after which the test did not call the program again"
    NO_CONTROL = "whose pauses or repeated statements alone fail the test"


def search_faults(selection: Selection, command: Callable[[Fault], str]) -> Search[Verdict]:
    """Try each selected fault that fits the test. `command` returns the command that repeats one."""
    first = Injection()
    usual = yield Timing({}, faults=first)
    if usual.obstacle or usual.failure is not None:
        return Verdict(usual, f"not explored ({usual.obstacle or 'failed without faults'})")
    if not first.traffic.requests:
        return Verdict(usual, "not explored (no program called node.url)")

    paused, listing = yield from _list_faults(usual.timing, first)
    if paused.obstacle == NO_NETWORK:  # the test has kept the network of its first run
        return Verdict(usual, f"not explored ({SHARED})")
    if paused.failure is not None:
        note = f"the second run had only pauses, and failed with `{paused.error}`"
        return Verdict(usual, "not explored (pauses or a second run fail it)", notes=(note,))

    plan, left_out = _plan(selection, listing.fitting)
    results: dict[Fault, _Result] = {}
    accident = None
    for number, fault in enumerate(plan, 1):
        trial = _Trial(usual.timing, listing, fault, f"fault {number} of {len(plan)}", command(fault))
        result = yield from trial.judge()
        if isinstance(result, _Result):
            results[fault] = result
        elif result.outcome == FAILED:
            return result
        else:
            accident = accident or result  # a later fault may show the same bug every time
    outcome = PASSED if _Result.SURVIVED in results.values() else "not explored (no fault could be judged)"
    note = "; ".join(_describe_coverage(selection, results, left_out, listing.unfit_steps))
    return accident or Verdict(usual, outcome if plan else "not explored (no fault fits)", notes=(note,))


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
    """Returns the faults to try in order, and the number of those that are left out because they repeat others."""
    rounds: dict[object, list[Fault]] = defaultdict(list)
    for fault, place in fitting.items():
        if fault.kind in selection.wanted_kinds:
            rounds[fault._replace(step=0), place].append(fault)
    chosen = {fault for faults in rounds.values() for fault in (*faults[:FIRST_ROUNDS], faults[-1])}
    ordered = sorted(chosen, key=lambda fault: (KINDS.index(fault.kind), fault))
    return [*dict.fromkeys([*selection.wanted_faults, *ordered])], sum(map(len, rounds.values())) - len(chosen)


class _Trial:
    """The runs that judge one fault."""

    def __init__(self, usual: Timing, listing: Injection, fault: Fault, progress: str, command: str) -> None:
        self._usual = usual
        self._pace = listing.pacer.learn_pace()
        self._fault = fault
        self._progress = progress
        self._command = command

    def _run(self, **options: bool) -> Search[tuple[Run, Injection]]:
        injection = Injection(self._pace, self._fault, **options)
        timing = Timing({}, self._usual, faults=injection)
        timing.progress = self._progress
        return (yield timing), injection

    def judge(self, is_hasty: bool = True) -> Search[_Result | Verdict]:
        run, injection = yield from self._run(is_hasty=is_hasty)
        if run.failure is None and injection.has_cut_wait_short:  # the test expects a timeout, and needs all of it
            return (yield from self.judge(is_hasty=False))
        if not injection.exposure.can_show_bug or run.obstacle == "skipped":
            return _Result.MISSED
        if run.failure is None:
            return _Result.SURVIVED if injection.exposure.can_show_survival else _Result.MISSED
        if _has_passed_error_on(run, injection):
            return _Result.PASSED_ON
        details = []
        if injection.can_repeat_call:
            # The program may have left its work for its next turn, which the test does not give it.
            repeated, retry = yield from self._run(repeats_call=True)
            if repeated.failure is None:
                return _Result.SURVIVED
            if repeated.failure != run.failure:
                return _Result.PASSED_ON if self._fault.call else _Result.NO_CONTROL
            if statement := retry.error_statement:
                line = statement.lines.start
                details.append(f"It also fails if the test runs its line {line} again after the error.")
        elif injection.was_error_prompt and not injection.has_had_further_turn:
            return _Result.NO_TURN
        control, _ = yield from self._run(is_control=True)
        if control.failure is not None:
            return _Result.NO_CONTROL
        for _ in range(REPETITIONS):
            again, repetition = yield from self._run()
            if again.failure == run.failure and repetition.exposure.can_show_bug:
                cause = f"The test fails if {repetition.description}. Without that fault, it passes."
                return Verdict(again, FAILED, (cause, *details, *self._advice()))
            if injection.has_cut_wait_short:  # the program may only have needed the test's whole timeout
                return (yield from self.judge(is_hasty=False))
        cause = f"The test failed once in a run in which {injection.description}."
        doubt = "It did not fail like that again, perhaps because a program on node.url runs in real time."
        return Verdict(run, UNREPEATABLE, (cause, doubt, *self._advice()))

    def _advice(self) -> Iterator[str]:
        kind = self._fault.kind
        yield f"repeat it: {self._command}"
        # The kind stays valid when the test or the program changes, which the fault's place does not.
        yield f'keep it as a test: @pytest.mark.pychain(faults="{kind}")'
        yield (
            f"if the test need not survive it, leave it out: --pychain-faults=all,-{kind}, "
            f'or for this test @pytest.mark.pychain(faults="-{kind}")'
        )


def _has_passed_error_on(run: Run, injection: Injection) -> bool:
    """Returns True if the test has failed because the program has left the fault's error to its caller."""
    assert injection.fault is not None
    errors = [] if run.exception is None else [*linked_errors(run.exception)]
    if any(isinstance(error, WaitError) for error in errors):
        return False
    if injection.fault.kind in (CUT_STREAM, RESTART):
        has_task_ended = any(isinstance(error, BaseExceptionGroup) for error in errors)  # from a task group
        return not has_task_ended and any(isinstance(error, _CONNECTION_ERRORS) for error in errors)
    statement = injection.error_statement
    if statement is None or not injection.was_error_prompt:
        return False
    for error in errors:
        frames = [*walk_tb(error.__traceback__)]
        is_in_statement = any(frame.f_code is statement.code and line in statement.lines for frame, line in frames)
        # A helper's assertion judges the program's state, but the statement's own judges what the program has returned.
        if is_in_statement and (not isinstance(error, AssertionError) or frames[-1][0].f_code is statement.code):
            return True
    return False


def _describe_coverage(
    selection: Selection, results: dict[Fault, _Result], left_out: int, unfit_steps: int
) -> Iterator[str]:
    """Yields which faults a test has survived, and which it has not had."""
    survived = Counter(fault.kind for fault, result in results.items() if result is _Result.SURVIVED)
    if survived:
        yield f"survived {', '.join(f'{count} {kind}' for kind, count in survived.items())}"
    if unjudged := Counter(result for result in results.values() if result is not _Result.SURVIVED):
        yield f"not judged: {', '.join(f'{count} {result}' for result, count in unjudged.items())}"
    tried = {fault.kind for fault in results}
    if unfit := [kind for kind in selection.wanted_kinds if kind not in tried]:
        yield f"no place for {', '.join(unfit)}"
    if left_out:
        yield f"not tried: {left_out} in the middle rounds of loops"
    if unfit_steps:
        yield f"no fault of the chain at {counted(unfit_steps, 'step')}, because a node was down, cut off or behind"
