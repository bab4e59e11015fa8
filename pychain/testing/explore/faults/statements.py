"""Follows the statements of a test and of its fixtures, and repeats one on request.

A service calls its `poll` again and again, but a test that calls `poll` itself does so only as often as the happy path
needs. A correct program would then fail after any fault, just because it has had no further turn. So a bare call of the
program runs again, by the jump that debuggers use.
"""

import ast
import linecache
import sys
import warnings
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from functools import cache
from types import CodeType, FrameType
from typing import NamedTuple

_ENDS_OF_ITERATION = (StopIteration, StopAsyncIteration)
_WITHOUT_SOURCE = ast.Pass(lineno=1, col_offset=0)
_TOOL_IDS = (4, 3, 5, 2, 1, 0)
"""The ids of `sys.monitoring`, beginning with those that are not meant for debuggers, coverage and profilers."""


class Statement(NamedTuple):
    """A statement of a test. Only a bare call can be repeated, because a repetition would replace any other's value."""

    code: CodeType
    lines: range
    is_repeatable: bool
    tree: ast.stmt


class Statements:
    """Follows the statements of some functions.

    on_end: called after each statement. If it returns True, the statement is repeated.
    on_result: called as soon as a statement has succeeded or raised, with the frame that has its variables.
    """

    def __init__(self, on_end: Callable[[Statement], bool], on_result: Callable[[Statement, FrameType], None]) -> None:
        self.current: Statement | None = None
        self.has_raised = False
        """Whether the current statement has raised an exception."""
        self.last_raising: Statement | None = None
        """The last statement that has raised an exception."""
        self._on_end = on_end
        self._on_result = on_result
        self._first_line = 0
        """The line at which the current statement has begun to run, which need not be its first one."""
        self._tool = 0
        self._followed: list[CodeType] = []

    @contextmanager
    def following(self) -> Iterator[None]:
        """Let `follow` be used during the block."""
        self._tool = next(tool for tool in _TOOL_IDS if sys.monitoring.get_tool(tool) is None)
        sys.monitoring.use_tool_id(self._tool, "pychain")
        sys.monitoring.register_callback(self._tool, sys.monitoring.events.LINE, self._on_line)
        sys.monitoring.register_callback(self._tool, sys.monitoring.events.RAISE, self._on_raise)
        sys.monitoring.register_callback(self._tool, sys.monitoring.events.PY_RETURN, self._on_return)
        sys.monitoring.set_events(self._tool, sys.monitoring.events.RAISE)  # Python 3.14 has it only for all code
        try:
            yield
        finally:
            sys.monitoring.set_events(self._tool, 0)
            while self._followed:
                sys.monitoring.set_local_events(self._tool, self._followed.pop(), 0)
            sys.monitoring.free_tool_id(self._tool)
            ended, self.current = self.current, None
            if ended is not None:
                self._on_end(ended._replace(is_repeatable=False))

    def follow(self, code: CodeType) -> None:
        """Follow the statements of a function, but not of those that it calls."""
        self._followed.append(code)
        sys.monitoring.set_local_events(self._tool, code, sys.monitoring.events.LINE | sys.monitoring.events.PY_RETURN)

    def _on_raise(self, code: CodeType, offset: int, error: BaseException) -> None:
        if self.current is not None and code is self.current.code and not isinstance(error, _ENDS_OF_ITERATION):
            self.has_raised = True
            self.last_raising = self.current
            self._on_result(self.current, sys._getframe(1))

    def _on_return(self, code: CodeType, offset: int, value: object) -> None:
        if self.current is not None and code is self.current.code and not self.has_raised:
            self._on_result(self.current, sys._getframe(1))

    def _on_line(self, code: CodeType, line: int) -> None:
        ended = self.current
        unknown = range(line, line + 1), False, _WITHOUT_SOURCE
        statement = Statement(code, *_statements_of(code.co_filename).get(line, unknown))
        if statement == ended:
            return
        if ended is not None:
            can_jump = ended.code is code and not self.has_raised  # a jump would swallow the exception
            if can_jump:
                self._on_result(ended, sys._getframe(1))
            if self._on_end(ended if can_jump else ended._replace(is_repeatable=False)):
                # Python gives each unbound local the value None, and warns of that.
                with warnings.catch_warnings(action="ignore"):
                    sys._getframe(1).f_lineno = self._first_line  # type: ignore[misc]
                return
        self.current = statement
        self.has_raised = False
        self._first_line = line


@cache
def _statements_of(filename: str) -> dict[int, tuple[range, bool, ast.stmt]]:
    """Returns the innermost statement at each line of a file: its lines, whether it can be repeated, and its tree."""
    statements: dict[int, tuple[range, bool, ast.stmt]] = {}
    with warnings.catch_warnings(action="ignore"):  # the import has reported them already
        tree = ast.parse("".join(linecache.getlines(filename)))
    for node in ast.walk(tree):  # the outer statements come first
        if isinstance(node, ast.stmt):
            lines = range(node.lineno, (node.end_lineno or node.lineno) + 1)
            statements |= dict.fromkeys(lines, (lines, _is_bare_call(node), node))
    return statements


def _is_bare_call(statement: ast.stmt) -> bool:
    match statement:
        case ast.Expr(ast.Call() | ast.Await(ast.Call())):
            return not any(isinstance(each, (ast.NamedExpr, ast.Yield, ast.YieldFrom)) for each in ast.walk(statement))
    return False
