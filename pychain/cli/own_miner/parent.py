"""Starts, calls and ends the process of a user's search function."""

import fcntl
import os
import signal
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from multiprocessing.connection import Connection, Pipe
from tempfile import TemporaryFile
from typing import Any

from pychain import native
from pychain.base.errors import ConfigError

POLL_S = 0.05
"""How often a wait for a result checks whether the process has ended, or the result is no longer needed."""
EXIT_TIMEOUT_S = 2.0
"""The time that an interrupted function gets to end its workers and to release its device."""

_PROGRAM = """
import signal, sys
signal.signal(signal.SIGINT, signal.SIG_DFL)  # no traceback during the imports
name, connection, crash_report, *sys.path[:] = sys.argv[1:]
from pychain.cli.own_miner.child import serve
serve(name, int(connection), int(crash_report))
"""
"""The child gets this process's import path, so that the user's file finds the same modules as in the benchmark."""


class MinerProcess:
    """A user's search function that has passed its checks. Each use raises ConfigError if it fails or is wrong."""

    def __init__(self, name: str, child: subprocess.Popen[bytes], connection: Connection[Any, Any]) -> None:
        self.name = name
        self._child = child
        self._connection = connection
        self.call_nonces: int = self._receive(native.StopFlag())

    def search(self, header: bytes, target: int, start: int, abandon: native.StopFlag) -> tuple[int | None, int]:
        """Returns a verified nonce or None, and the number of nonces tried. See `SearchFunction`."""
        with suppress(ConnectionError):  # receiving reports why the process has ended
            self._connection.send((header, target, start))
        return self._receive(abandon) or (None, 0)

    def _receive(self, abandon: native.StopFlag) -> Any:
        """Returns the child's next value, or None if `abandon` is set before it arrives."""
        with suppress(EOFError, ConnectionError):
            while not abandon.is_set():
                # The connection outlives the child if a forked worker has inherited it.
                has_ended = self._child.poll() is not None
                if self._connection.poll(POLL_S):
                    value = self._connection.recv()
                    if isinstance(value, str):
                        raise ConfigError(value)
                    return value
                if has_ended:
                    break
        if abandon.is_set():
            return None
        raise ConfigError(f"{self.name} fails: {self._describe_end()}")

    def _describe_end(self) -> str:
        try:
            code = self._child.wait(EXIT_TIMEOUT_S)
        except subprocess.TimeoutExpired:
            return "its process no longer answers"
        if code < 0:
            return f"signal {-code} ({signal.strsignal(-code)}) has ended its process"
        return f"its process has exited with code {code}"


@contextmanager
def run_miner(name: str) -> Iterator[MinerProcess]:
    """Yields the function `FILE.py:NAME` once it has passed its checks. Raises ConfigError if it does not."""
    ours, theirs = Pipe()
    lifeline, lifeline_holder = Pipe(duplex=False)
    with ours, theirs, lifeline, lifeline_holder, TemporaryFile() as crash_report:
        passed = [theirs.fileno(), crash_report.fileno()]
        command = [sys.executable, "-P", "-c", _PROGRAM, name, *map(str, passed), *sys.path]
        child = subprocess.Popen(command, stdout=2, pass_fds=[*passed, lifeline.fileno()], start_new_session=True)
        try:
            theirs.close()
            _terminate_on_close(lifeline.fileno(), child.pid)
            yield MinerProcess(name, child, ours)
        finally:
            _end_session(child)
            # The report has waited in a file, because it would have vanished with the screen of a live view.
            crash_report.seek(0)
            if report := crash_report.read():
                print(report.decode(errors="replace"), end="", file=sys.stderr)


def _terminate_on_close(reader: int, group: int) -> None:
    """Let Linux send SIGTERM to a process group when a pipe's writer is closed, as when a signal kills this process.

    A function that hangs would otherwise run for ever, because no signal of the terminal reaches its session.
    """
    if sys.platform == "linux":
        fcntl.fcntl(reader, fcntl.F_SETOWN, -group)
        fcntl.fcntl(reader, fcntl.F_SETSIG, signal.SIGTERM)
        fcntl.fcntl(reader, fcntl.F_SETFL, os.O_ASYNC)


def _end_session(child: subprocess.Popen[bytes]) -> None:
    """Interrupt the function as Ctrl-C would, and then end what is left of its process and its workers."""
    try:
        child.send_signal(signal.SIGINT)
        with suppress(subprocess.TimeoutExpired):
            child.wait(EXIT_TIMEOUT_S)
    finally:
        child.kill()
        # SIGKILL would also end the process that removes the semaphores of `multiprocessing`.
        with suppress(ProcessLookupError, PermissionError):  # macOS refuses if only zombies are left
            os.killpg(child.pid, signal.SIGTERM)
        child.wait()
