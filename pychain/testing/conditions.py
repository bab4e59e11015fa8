"""The checks that keep a wait from succeeding on a value that is always true, such as a coroutine."""

from __future__ import annotations

import inspect
from collections.abc import Callable, Coroutine
from numbers import Number
from typing import Any

from pychain.client.arguments import check_type


def check_wait(condition: object, timeout: object) -> None:
    """Raises TypeError if the arguments of a wait have the wrong types."""
    check_type("condition", condition, Callable, "a function, such as `lambda: node.tip.height == 2`")
    check_type("timeout", timeout, Number, "a number of seconds")


def is_met(result: Any) -> bool:
    """Returns the truth of a condition's result. Raises TypeError if the result has not been computed yet."""
    if inspect.isawaitable(result):
        if isinstance(result, Coroutine):
            result.close()  # Python would also warn that it was never awaited
        advice = "use `def`, or `await net.wait(...)` inside `async with pychain.testing.network(...) as net`"
        raise TypeError(f"the condition returned an awaitable, which this wait cannot await: {advice}")
    if inspect.isgenerator(result) or inspect.isasyncgen(result):
        raise TypeError("the condition returned a generator, which is always true: use `all(...)` or `any(...)`")
    return bool(result)
