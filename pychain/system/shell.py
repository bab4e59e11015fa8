"""Shell commands that run beside the event loop, each in a process group of its own."""

from __future__ import annotations

import asyncio
import os
import signal
from asyncio.subprocess import Process
from contextlib import suppress
from subprocess import DEVNULL

KILL_AFTER_S = 10.0
"""Time for a command to end after SIGTERM."""


async def start_command(line: str) -> Process:
    """Start a command without input and output. Raises OSError if the system has no room for another process."""
    return await asyncio.create_subprocess_shell(
        line, stdin=DEVNULL, stdout=DEVNULL, stderr=DEVNULL, start_new_session=True
    )


async def wait_for_exit(process: Process, within_s: float) -> int | None:
    """Returns the exit code of a command, or None if it runs for longer."""
    with suppress(TimeoutError):
        return await asyncio.wait_for(process.wait(), within_s)
    return None


async def stop_command(process: Process) -> None:
    """End a command and the processes that it has started."""
    for number in (signal.SIGTERM, signal.SIGKILL):
        with suppress(ProcessLookupError):
            os.killpg(process.pid, number)
        if await wait_for_exit(process, KILL_AFTER_S) is not None:
            return
