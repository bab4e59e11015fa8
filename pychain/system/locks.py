"""Waits for a file lock with a time limit, which `flock` itself lacks."""

from __future__ import annotations

import fcntl
import math

from pychain.system.sleeping import sleep_blocking

_POLL_S = 0.02


def try_lock(descriptor: int) -> bool:
    """Acquire an exclusive `flock`. Returns False at once if another process holds it."""
    try:
        fcntl.flock(descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB)
    except BlockingIOError:
        return False
    return True


def wait_for_lock(descriptor: int, timeout_s: float) -> bool:
    """Acquire an exclusive `flock`. Returns False if another process still holds it after about `timeout_s`."""
    # The pauses are counted, because a user's test may have frozen the clock.
    for _ in range(math.ceil(timeout_s / _POLL_S)):
        if try_lock(descriptor):
            return True
        sleep_blocking(_POLL_S)
    return try_lock(descriptor)
