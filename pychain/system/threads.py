"""The names and priorities of threads in the operating system. Only Linux has per-thread priorities."""

from __future__ import annotations

import os
import sys
import threading
from contextlib import suppress
from pathlib import Path

NICEST = 19
NAME_BYTES = 15
"""The longest thread name that Linux stores."""


def set_os_thread_name() -> None:
    """Show the calling thread's Python name in `top -H` and debuggers, as Python itself does from 3.14 on."""
    with suppress(OSError):  # not Linux
        name = threading.current_thread().name.encode()[:NAME_BYTES]
        Path(f"/proc/self/task/{threading.get_native_id()}/comm").write_bytes(name)


def lower_priority() -> str | None:
    """Irreversibly lower the calling thread's priority, so that it runs only when the CPU is otherwise idle.

    Returns the method that worked (`"idle"` or `"nice"`), or None if neither did.
    """
    if not sys.platform.startswith("linux"):
        return None
    try:
        os.sched_setscheduler(0, os.SCHED_IDLE, os.sched_param(0))  # 0: the calling thread
        return "idle"
    except OSError:
        pass
    try:
        os.setpriority(os.PRIO_PROCESS, threading.get_native_id(), NICEST)
        return "nice"
    except OSError:
        return None
