"""Measures the work of a call by counting the Python and C functions that it calls, which does not depend on load."""

from __future__ import annotations

import sys
from collections.abc import Callable
from types import FrameType


def count_function_calls(call: Callable[[], object]) -> int:
    """Returns the number of function calls during `call`."""
    count = 0

    def observe(frame: FrameType, event: str, arg: object) -> None:
        nonlocal count
        count += event in ("call", "c_call")

    before = sys.getprofile()
    sys.setprofile(observe)
    try:
        call()
    finally:
        sys.setprofile(before)
    return count
