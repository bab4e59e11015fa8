"""Runs a command, and ends it with all processes that it has started, even if this process is killed.

The command gets a session of its own and a marking variable in its environment. A process belongs to it if it has
either, or descends from one that does. A guard waits for the end of this process, and then runs this module to kill
them all.
"""

import os
import secrets
import signal
import subprocess
import sys
from collections.abc import Mapping, Sequence
from contextlib import ExitStack, suppress
from tempfile import TemporaryFile

import psutil

from pychain.system.processes import isolated_python, parent_pipe
from pychain.system.sleeping import sleep_blocking

POLL_S = 0.002
MOST_KILL_ROUNDS = 1_000
"""A process that waits for a broken disk or network does not end, even after SIGKILL."""
OUTPUT_BYTES = 16_384
_GUARD = ("/bin/sh", "-c", 'read -r _; exec "$@"', "pychain-guard")
_SESSION_BYTES = 20


class ProcessTree:
    """A command that can be started and killed many times. Its methods are not thread-safe."""

    def __init__(self, command: Sequence[str], directory: str, environment: Mapping[str, str]) -> None:
        self._command = command
        self._directory = directory
        self._mark = f"STARTED_BY_PYCHAIN_{secrets.token_hex(8)}"
        self._environment = {**environment, self._mark: "1"}
        self._process: subprocess.Popen[bytes] | None = None
        with ExitStack() as resources:
            self._output = resources.enter_context(TemporaryFile("a+b", buffering=0))
            self._session = resources.enter_context(TemporaryFile(buffering=0))
            """Has the id of the running session, for the guard."""
            guard = subprocess.Popen(
                [*_GUARD, *isolated_python(__name__), self._mark, str(self._session.fileno())],
                stdin=parent_pipe(),
                stdout=subprocess.DEVNULL,
                stderr=subprocess.DEVNULL,
                pass_fds=[self._session.fileno()],
                start_new_session=True,
            )
            resources.callback(guard.wait)
            resources.callback(guard.kill)
            self._resources = resources.pop_all()

    def start(self) -> None:
        """Kill what still runs, and start the command. Raises OSError if it cannot start."""
        if self._process is not None:
            self.kill()
        self._process = subprocess.Popen(
            self._command,
            stdin=subprocess.DEVNULL,
            stdout=self._output,
            stderr=subprocess.STDOUT,
            cwd=self._directory,
            env=self._environment,
            start_new_session=True,
        )
        self._publish_session(self._process.pid)

    def _publish_session(self, session: int) -> None:
        os.pwrite(self._session.fileno(), b"%*d" % (_SESSION_BYTES, session), 0)

    def poll(self) -> int | None:
        """Returns the exit code of the started command as `subprocess` would, or None while it runs."""
        assert self._process is not None
        if self._process.returncode is not None:
            return self._process.returncode
        # The process stays a zombie until `kill`, so that no other process can get the id of its session.
        status = os.waitid(os.P_PID, self._process.pid, os.WEXITED | os.WNOHANG | os.WNOWAIT)
        if status is None:
            return None
        return status.si_status if status.si_code == os.CLD_EXITED else -status.si_status

    def list_processes(self) -> list[psutil.Process]:
        return _find_processes(self._mark, self._process.pid if self._process else 0)

    def has_connection(self, local_port: int, remote_port: int) -> bool:
        """Returns True if the command or one of its descendants has the TCP connection between these ports."""

        def is_owner(process: psutil.Process) -> bool:
            with suppress(psutil.Error):
                ends = [(each.laddr[1:], each.raddr[1:]) for each in process.net_connections("tcp")]
                return ((local_port,), (remote_port,)) in ends
            return False

        if (started := self._process) is not None:
            with suppress(psutil.Error):
                leader = psutil.Process(started.pid)
                return is_owner(leader) or any(map(is_owner, leader.children(recursive=True)))
        return False

    def terminate(self) -> None:
        """Send SIGTERM to all processes, as systemd does, because a shell would not pass it on."""
        for process in self.list_processes():
            with suppress(psutil.Error):
                process.terminate()

    def kill(self) -> None:
        """Kill all processes, and wait until they have released their ports and locks."""
        _kill_processes(self._mark, self._process.pid if self._process else 0)
        self._publish_session(0)
        if self._process is not None:
            self._process.wait()
            self._process = None

    def read_output(self) -> str:
        """Returns the end of what all starts of the command have printed."""
        size = os.fstat(self._output.fileno()).st_size
        return os.pread(self._output.fileno(), OUTPUT_BYTES, max(0, size - OUTPUT_BYTES)).decode(errors="replace")

    def close(self) -> None:
        """Kill all processes, and end the guard. If an interrupt comes first, the guard stays to do the rest."""
        self.kill()
        self._resources.close()


def _find_processes(mark: str, session: int) -> list[psutil.Process]:
    """Returns the living processes of a command. `session` is 0 if it is not known."""
    found: list[psutil.Process] = []
    for pid in psutil.pids():
        with suppress(psutil.Error, OSError):  # it has ended, or belongs to another user
            process = psutil.Process(pid)
            if (session and os.getsid(pid) == session) or mark in process.environ():
                found += [each for each in (process, *process.children(recursive=True)) if each not in found]
    return [*filter(_is_alive, found)]


def _is_alive(process: psutil.Process) -> bool:
    with suppress(psutil.Error):
        return bool(process.status() != psutil.STATUS_ZOMBIE or process.num_threads() > 1)
    return False


def _kill_processes(mark: str, session: int) -> None:
    """Kill until none is left, because a process can start another one at any moment."""
    doomed: list[psutil.Process] = []
    for _ in range(MOST_KILL_ROUNDS):
        # A dying process loses its environment and its parent before it closes its files.
        doomed = [*filter(_is_alive, doomed)] or _find_processes(mark, session)
        if not doomed:
            return
        if session:  # all at once, so that a shell does not go on after its child's death
            with suppress(OSError):
                os.killpg(session, signal.SIGKILL)
        for process in doomed:
            with suppress(psutil.Error):
                process.kill()
        sleep_blocking(POLL_S)


if __name__ == "__main__":
    _kill_processes(sys.argv[1], int(os.pread(int(sys.argv[2]), _SESSION_BYTES, 0) or 0))
