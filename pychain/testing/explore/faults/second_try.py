"""Runs a statement of the test a second time, to learn whether the error that it has raised was a passing one.

A service that passes a fault's error on to the test is correct, but one that stays broken is not, and both raise the
same exception. An exception cannot be undone by a jump. So a copy of the statement runs with the test's variables,
before the exception leaves the test. The copy's only result is whether it raises too.
"""

import ast
import inspect
import threading
from contextlib import suppress
from contextvars import copy_context
from types import FrameType

from pychain.testing.explore.faults.statements import Statement
from pychain.testing.runtime import WAIT_S

RETRY_S = 0.25


def can_try_again(statement: Statement) -> bool:
    """Returns False in a coroutine, whose event loop would stand still while the copy runs."""
    return not statement.code.co_flags & (inspect.CO_COROUTINE | inspect.CO_ASYNC_GENERATOR)


class SecondTry:
    """The second try of one statement in one run.

    is_patient: repeat the copy for up to `WAIT_S` while it raises, because a service may pause after an error.
    """

    def __init__(self, statement: Statement, *, is_patient: bool = False) -> None:
        self._statement = statement
        self._is_patient = is_patient
        self.has_succeeded: bool | None = None
        """Whether the copy has ended without an exception, or None if it has not run."""

    def is_due(self, statement: Statement) -> bool:
        return self.has_succeeded is None and statement == self._statement

    def run(self, frame: FrameType) -> None:
        """Run the copy in a thread, because it may wait for ever for something that comes only once."""
        variables = {**frame.f_globals, **frame.f_locals}
        succeeded, given_up = threading.Event(), threading.Event()

        def run_copy() -> None:
            while True:
                with suppress(BaseException):  # `pytest.fail` raises no Exception
                    module = ast.Module([self._statement.tree], type_ignores=[])
                    exec(compile(module, self._statement.code.co_filename, "exec"), variables)
                    succeeded.set()
                if succeeded.is_set() or not self._is_patient or given_up.wait(RETRY_S):
                    return

        thread = threading.Thread(target=copy_context().run, args=[run_copy], daemon=True)
        thread.start()
        try:
            thread.join(WAIT_S)
        finally:
            given_up.set()
        self.has_succeeded = succeeded.is_set()
