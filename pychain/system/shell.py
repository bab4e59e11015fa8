"""Runs shell commands without blocking the event loop, each in its own process group."""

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
    """Start a shell command with its standard streams on /dev/null. Raises OSError if no process can be created."""
    return await asyncio.create_subprocess_shell(
        line, stdin=DEVNULL, stdout=DEVNULL, stderr=DEVNULL, start_new_session=True
    )


async def wait_for_exit(process: Process, within_s: float) -> int | None:
    """Wait for a process and return its exit code, or None if it is still running after `within_s` seconds."""
    with suppress(TimeoutError):
        return await asyncio.wait_for(process.wait(), within_s)
    return None


async def stop_command(process: Process) -> None:
    """Send SIGTERM to a command's process group, and SIGKILL if it has not exited after `KILL_AFTER_S`."""
    for number in (signal.SIGTERM, signal.SIGKILL):
        with suppress(ProcessLookupError):
            os.killpg(process.pid, number)
        if await wait_for_exit(process, KILL_AFTER_S) is not None:
            return
