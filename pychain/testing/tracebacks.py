"""Ends the traceback of a refusal or a timeout at the user's call, where pytest's report and `--pdb` then point.

Any other exception keeps all its frames, because it may be a bug in pychain. This code runs for every test while its
mocks are active, so it imports nothing then, and knows the errors by their names.
"""

from __future__ import annotations

import sys
from collections.abc import Iterator
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    import pytest

REFUSALS_AND_TIMEOUTS = frozenset(
    {
        "pychain.api.errors.RpcError",
        "pychain.client.errors.ClientError",
        "pychain.sim.api.HostDownError",
        "pychain.sim.api.UnansweredError",
        "pychain.sim.errors.NotReachedError",
        "pychain.testing.errors.UnansweredError",
        "pychain.testing.errors.WaitError",
        "pychain.wallet.errors.WalletError",
    }
)
"""The base classes of the errors with which pychain answers a call."""


def end_tracebacks_at_caller(item: pytest.Item, call: pytest.CallInfo[None]) -> None:
    """Shorten the tracebacks of the refusals and timeouts that the report of `call` will show."""
    from_unittest = getattr(item, "_excinfo", None) or []  # pytest moves them into `call` only while it reports
    for info in filter(None, [call.excinfo, *from_unittest]):
        for error in _linked_errors(info.value):
            if _is_refusal_or_timeout(error):
                _drop_last_frames(error)
                info.traceback = type(info.traceback)(info.tb)  # pytest keeps a copy of the frames


def _linked_errors(first: BaseException) -> Iterator[BaseException]:
    """Yields an exception, its causes and the members of its groups. They can form a cycle, so each comes only once."""
    waiting: list[BaseException | None] = [first]
    seen: set[int] = set()
    while waiting:
        error = waiting.pop()
        if error is not None and id(error) not in seen:
            seen.add(id(error))
            yield error
            waiting += [error.__cause__, error.__context__]
            if isinstance(error, BaseExceptionGroup):
                waiting += error.exceptions


def _is_refusal_or_timeout(error: BaseException) -> bool:
    return any(f"{kind.__module__}.{kind.__name__}" in REFUSALS_AND_TIMEOUTS for kind in type(error).__mro__)


def _drop_last_frames(error: BaseException) -> None:
    """End a traceback at its last frame that belongs neither to pychain nor to the standard library."""
    caller = None
    entry = error.__traceback__
    while entry is not None:
        package = str(entry.tb_frame.f_globals.get("__name__")).partition(".")[0]  # generated code may have no name
        if package in ("_pytest", "pluggy"):
            caller = None  # if pytest is the last caller, one of our fixtures has failed, and not a line of the user
        elif package != "pychain" and package not in sys.stdlib_module_names:
            caller = entry
        entry = entry.tb_next
    if caller is not None:
        caller.tb_next = None
