"""Lets miners make progress in tests while the machine is busy.

A miner's threads normally run only when the CPU is idle, so a test that waits for a mined block would starve while
other processes run. In tests, the threads get a priority slightly below normal instead.
"""

from __future__ import annotations

import os
import sys

from pychain.mining import threads

NICENESS = 5


def _lower_slightly() -> str | None:
    if sys.platform != "linux":  # elsewhere `nice` would change the whole process
        return None
    os.nice(NICENESS)
    return "nice"


def install() -> None:
    """Apply the higher priority to all mining threads that this process or its forks start from now on."""
    vars(threads)["lower_priority"] = _lower_slightly
