"""Keeps the progress callbacks of version 0.1 working, which do not take the number of events."""

from __future__ import annotations

import inspect
from collections.abc import Callable

from pychain.sim.chronicle import Progress


def adapt_progress(progress: Progress, tell: Callable[[int, int, int], None] | None) -> Progress:
    """Returns the callback to use for the arguments `progress` and `tell` of `play`."""
    if tell is None and _accepts_events(progress):
        return progress
    old: Callable[..., None] = tell or progress
    return lambda now_ns, events, height, goal: old(now_ns, height, goal)


def _accepts_events(progress: Progress) -> bool:
    """Whether a callback accepts four arguments. Programs for version 0.1 pass one with three in its position."""
    try:
        inspect.signature(progress).bind(0, 0, 0, 0)
    except TypeError:
        return False
    except ValueError:  # some built-in functions have no signature
        pass
    return True
