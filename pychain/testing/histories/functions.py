"""The test's actions and statements, and which of their exceptions fail the test.

A failed assertion always counts. Any other exception is excused once a fault has begun in the round, because the
program may then be unable to answer, and each library reports that with its own types. The summary lists them. After
the round, such a function must work again, or a service that stays broken would owe nothing, and so would pass.
"""

import inspect
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from random import Random

from pychain.client.arguments import check_type
from pychain.system.sleeping import sleep_blocking
from pychain.testing.histories.journal import Journal, Step
from pychain.testing.loop import steady_s

type Action = Callable[[Random], object]
type Statement = Callable[[], object]

RETRY_SHARE = 0.2
SHOWN_RESULT = 80
RECOVERY_POLL_S = 0.1


class MisuseError(TypeError):
    """Raised for a statement that judges nothing. No fault excuses it."""


class Functions:
    def __init__(self, journal: Journal) -> None:
        self._journal = journal
        self.actions: list[Action] = []
        self.always: list[Statement] = []
        self.eventually: list[Statement] = []
        self.blamed = ""
        """The function that has failed the test, in words."""
        self._unmet: Statement | None = None
        self._done: list[tuple[Action, float]] = []
        self._raised: dict[Action, float] = {}
        """The seed of each action whose last call has raised an exception."""

    def act(self, draw: Random) -> None:
        """Call a drawn action. Some calls repeat a recent one with the same random numbers, as after a retry."""
        if self._done and draw.random() < RETRY_SHARE:
            self.call_action(*draw.choice(self._done[-draw.choice([1, 1, 5]) :]), is_retry=True)
        else:
            self.call_action(draw.choice(self.actions), draw.random())

    def call_action(self, action: Action, seed: float, *, is_retry: bool = False) -> None:
        __tracebackhide__ = True
        self._done.append((action, seed))
        text = f"{_name(action)}{' again, with the same draw' if is_retry else ''}"
        line = self._journal.record(text)  # before the lines of its payments
        with self._excusing(action, f"the action `{_name(action)}`") as errors:
            if (result := action(Random(seed))) is not None:
                self._journal.replace(line, f"{text}: {result!r:.{SHOWN_RESULT}}")
        if errors:
            self._raised[action] = seed
            self._journal.replace(line, f"{text} raises {errors[0]!r:.{SHOWN_RESULT}}")
        else:
            self._raised.pop(action, None)
            self._journal.counts[Step.RETRY if is_retry else Step.ACTION] += 1

    def check_always(self) -> bool:
        """Call the statements of `always`. Returns False if a fault has excused the exception of one."""
        __tracebackhide__ = True
        is_judged = True
        for statement in self.always:
            with self._excusing(statement, f"`{_name(statement)}`, which must always hold") as errors:
                _call_statement(statement)
            is_judged &= not errors
        return is_judged

    def await_recovery(self, timeout_s: float) -> bool:
        """Repeat the functions that have raised until they work, and then excuse nothing more in this round.

        Returns True if that has called an action.
        """
        __tracebackhide__ = True
        has_acted, end_s = bool(self._raised), steady_s() + timeout_s
        while True:
            self._journal.has_fault &= steady_s() < end_s
            for action, seed in [*self._raised.items()]:
                self.call_action(action, seed, is_retry=True)
            if self.check_always() and not self._raised:
                self._journal.has_fault = False
                return has_acted
            sleep_blocking(RECOVERY_POLL_S)

    def find_unmet(self) -> Exception | None:
        """Returns the exception of the first statement of `eventually` that does not hold yet, or None."""
        __tracebackhide__ = True
        for statement in self.eventually:
            try:
                _call_statement(statement)
            except MisuseError:
                raise
            except Exception as error:  # a row or a file that it reads may not exist yet
                self._unmet = statement
                return error
        return None

    def blame_unmet(self) -> None:
        """Name the statement of the last `find_unmet` as the cause of the failure."""
        self.blamed = f"`{_name(self._unmet)}`, which must hold eventually"

    @contextmanager
    def _excusing(self, function: Action | Statement, description: str) -> Iterator[list[Exception]]:
        """Suppress an exception that a fault excuses, and put it into the yielded list."""
        __tracebackhide__ = True
        errors: list[Exception] = []
        try:
            yield errors
        except Exception as error:
            if isinstance(error, (AssertionError, MisuseError)) or not self._journal.has_fault:
                self.blamed = description
                raise
            self._journal.excused_errors[f"{type(error).__name__} in {_name(function)}"] += 1
            errors.append(error)


def check_function(decorator: str, function: Callable[..., object], *parameters: str) -> None:
    """Raises TypeError unless calling `function` with these parameters runs its body."""
    check_type(decorator, function, Callable, "a function")
    name = _name(function)
    is_lazy = inspect.iscoroutinefunction(function) or inspect.isasyncgenfunction(function)
    if is_lazy or inspect.isgeneratorfunction(function):
        raise TypeError(f"`{name}` would never run, because it has `async` or `yield`: write a plain function")
    try:
        inspect.signature(function).bind(*parameters)
    except TypeError:
        raise TypeError(f"a function for `{decorator}` must be `def {name}({', '.join(parameters)})`") from None


def _call_statement(statement: Statement) -> None:
    __tracebackhide__ = True
    if (result := statement()) is not None:
        raise MisuseError(
            f"`{_name(statement)}` has returned {result!r:.{SHOWN_RESULT}}: a statement must use `assert`"
        )


def _name(function: object) -> str:
    return str(getattr(function, "__name__", type(function).__name__))
