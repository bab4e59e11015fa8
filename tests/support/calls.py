"""Measures work as a number of calls, which does not depend on the machine or its load."""

from __future__ import annotations

import gc
import sys
from collections.abc import Callable


def count_calls(work: Callable[[], object]) -> int:
    """Run `work`, and return how many functions it has called on this thread, built-in ones included."""
    count = 0

    def on_event(frame: object, event: str, argument: object) -> None:
        nonlocal count
        count += event in ("call", "c_call")

    was_collecting = gc.isenabled()
    gc.disable()  # a collection could run the finalisers of other tests
    sys.setprofile(on_event)
    try:
        work()
    finally:
        sys.setprofile(None)
        if was_collecting:
            gc.enable()
    return count
