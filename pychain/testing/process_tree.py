"""Runs a command, and ends it with the processes that it has started, even if this process is killed.

The command gets a session of its own and a marking variable in its environment. A process belongs to it if it has
either, or descends from one that belongs to it. `_find_processes` is the only place that decides this. A guard waits
for the end of this process, and then runs this module to kill them all.
"""

import os
import secrets
import signal
import subprocess
import sys
from collections import defaultdict
from collections.abc import Collection, Mapping, Sequence
from contextlib import ExitStack, suppress
from tempfile import TemporaryFile

import psutil

from pychain.system.processes import isolated_python, parent_pipe
from pychain.system.program_variables import MARK_PREFIX
from pychain.system.sleeping import sleep_blocking

POLL_S = 0.002
MOST_KILL_ROUNDS = 10_000
"""A process that waits for a broken disk or network does not end, even after SIGKILL."""
_GUARD = ("/bin/sh", "-c", 'read -r _; exec "$@"', "pychain-guard")
_SESSION_BYTES = 20


class SurvivorError(Exception):
    """Raised if a process cannot be killed. The text names it."""


class ProcessTree:
    """A command that can be started and killed many times. Only `has_connection` is thread-safe."""

    def __init__(self, command: Sequence[str], directory: str, environment: Mapping[str, str], output: int) -> None:
        """output: the descriptor for the command's standard output and error."""
        self._command = command
        self._directory = directory
        self._mark = f"{MARK_PREFIX}{secrets.token_hex(8)}"
        self._environment = {**environment, self._mark: "1"}
        self._output = output
        self._process: subprocess.Popen[bytes] | None = None
        self._known: list[psutil.Process] = []
        """The processes that were found last. One that has lost its parent since then still belongs to the command."""
        self._terminated: set[psutil.Process] = set()
        with ExitStack() as resources:
            self._session_file = resources.enter_context(TemporaryFile(buffering=0))
            """Has the id of the running session, for the guard."""
            guard = subprocess.Popen(
                [*_GUARD, *isolated_python(__name__), self._mark, str(self._session_file.fileno())],
                stdin=parent_pipe(),
                stdout=subprocess.DEVNULL,
                stderr=subprocess.DEVNULL,
                pass_fds=[self._session_file.fileno()],
                start_new_session=True,
            )
            resources.callback(guard.wait)
            resources.callback(guard.kill)
            self._resources = resources.pop_all()

    def start(self) -> None:
        """Kill what still runs, and start the command. Raises OSError if it cannot start, and as `kill` does."""
        if self._process is not None:
            self.kill()
        # A full disk is imitated by a limit on the size of files. Its signal would end the command at the failed write.
        mask = signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGXFSZ])
        try:
            self._process = subprocess.Popen(
                self._command,
                stdin=subprocess.DEVNULL,
                stdout=self._output,
                stderr=subprocess.STDOUT,
                cwd=self._directory,
                env=self._environment,
                start_new_session=True,
            )
        finally:
            signal.pthread_sigmask(signal.SIG_SETMASK, mask)
        self._publish_session()

    @property
    def session(self) -> int:
        """The id of the command's session, or 0 if it has not been started since the last `kill`."""
        process = self._process
        return 0 if process is None else process.pid

    def _publish_session(self) -> None:
        os.pwrite(self._session_file.fileno(), b"%*d" % (_SESSION_BYTES, self.session), 0)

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
        """Returns the living processes that belong to the command."""
        self._known = found = _find_processes(self._mark, self.session, self._known)
        return found

    def has_connection(self, local_port: int, remote_port: int) -> bool:
        """Returns True if one of the processes has the TCP connection between these ports."""

        def is_owner(process: psutil.Process) -> bool:
            with suppress(psutil.Error):
                ends = [(each.laddr[1:], each.raddr[1:]) for each in process.net_connections("tcp")]
                return ((local_port,), (remote_port,)) in ends
            return False

        # A program may connect for each call, so the known processes come first, which saves reading all others.
        known = self._known
        return any(map(is_owner, known)) or any(map(is_owner, {*self.list_processes()}.difference(known)))

    def send_signal(self, number: signal.Signals) -> None:
        """Send a signal that may arrive twice to all processes. Most get it before the search for the others."""
        if self.session:
            with suppress(OSError):
                os.killpg(self.session, number)
        for process in self.list_processes():
            with suppress(psutil.Error):
                process.send_signal(number)

    def terminate(self) -> bool:
        """Send SIGTERM to each process that has not had it, and whose parent is not among the processes.

        Call this until it returns True, which means that all have ended. The children get no signal while their parent
        lives, because wrappers such as `uv run` and `make` pass it on, and a second one interrupts a clean-up. A shell
        passes nothing on, but exits at once.
        """
        processes = self.list_processes()
        pids = {process.pid for process in processes}
        for process in processes:
            with suppress(psutil.Error):
                if process not in self._terminated and process.ppid() not in pids:
                    self._terminated.add(process)
                    process.terminate()
        return not processes

    def kill(self) -> None:
        """Kill all processes, and wait until they have released their ports and locks.

        Raises SurvivorError if one cannot be killed. The others have ended then.
        """
        survivors = _kill_processes(self._mark, self.session, self._known)
        process, self._process = self._process, None
        self._known, self._terminated = [], set()
        self._publish_session()
        if process is not None and process.pid in [each.pid for each in survivors]:
            process.returncode = 0  # the error reports it, so `subprocess` need not warn too
        elif process is not None:
            process.wait()
        if survivors:
            raise SurvivorError(", ".join(map(_describe_process, survivors)))

    def close(self) -> None:
        """End the guard. Call `kill` first, because the guard is there to do the rest if that is interrupted."""
        self._resources.close()


def _find_processes(mark: str, session: int, known: Collection[psutil.Process]) -> list[psutil.Process]:
    """Returns the living processes of a command, and reads each process of the machine once.

    session: the command's session, or 0 if it is not known.
    known: processes that were found earlier.
    """
    earlier = set(known)
    found: dict[psutil.Process, None] = {}
    children: defaultdict[int, list[psutil.Process]] = defaultdict(list)
    for pid in psutil.pids():
        # The process has ended, or belongs to another user. On macOS, psutil 7.2 can raise SystemError for that.
        with suppress(psutil.Error, OSError, SystemError):
            process = psutil.Process(pid)
            children[process.ppid()].append(process)
            if process in earlier or (session and os.getsid(pid) == session) or mark in process.environ():
                found[process] = None
    parents = [*found]
    while parents:
        descendants = children.pop(parents.pop().pid, [])
        found |= dict.fromkeys(descendants)
        parents += descendants
    return [*filter(_is_alive, found)]


def _is_alive(process: psutil.Process) -> bool:
    with suppress(psutil.Error):
        return bool(process.status() != psutil.STATUS_ZOMBIE or process.num_threads() > 1)
    return False


def _kill_processes(mark: str, session: int, known: Collection[psutil.Process] = ()) -> list[psutil.Process]:
    """Kill until none is left, because a process can start another one at any moment. Returns the survivors."""
    protected: set[psutil.Process] = set()
    doomed: list[psutil.Process] = []
    for _ in range(MOST_KILL_ROUNDS):
        # A dying process loses its environment and its parent before it closes its files.
        doomed = [each for each in doomed if each not in protected and _is_alive(each)]
        if not doomed:
            doomed = _find_processes(mark, session, [*known, *protected])
            if protected.issuperset(doomed):
                break
        if session:  # all at once, so that a shell does not go on after its child's death
            with suppress(OSError):
                os.killpg(session, signal.SIGKILL)
        for process in doomed:
            try:
                process.kill()
            except psutil.AccessDenied:
                protected.add(process)
            except psutil.NoSuchProcess:
                continue
        sleep_blocking(POLL_S)
    return doomed


def _describe_process(process: psutil.Process) -> str:
    with suppress(psutil.Error):
        return f"process {process.pid} ({process.name()}) of the user {process.username()}"
    return f"process {process.pid}"


if __name__ == "__main__":
    _kill_processes(sys.argv[1], int(os.pread(int(sys.argv[2]), _SESSION_BYTES, 0) or 0))
