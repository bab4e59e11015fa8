"""Processes of a devnet: started detached from the terminal, awaited, paused, stopped, found again by their identity.

A node's log and data are in its data directory, where earlier processes have left theirs: what a process has written
is told from that by its process id, and by where the log ended when it started.
"""

from __future__ import annotations

import asyncio
import os
import signal
import subprocess
import time
from collections.abc import Collection, Sequence
from dataclasses import replace
from pathlib import Path
from typing import NamedTuple

import msgspec

from pychain.client import Client, Endpoint, endpoint_of
from pychain.devnet.errors import DevnetError
from pychain.devnet.identity import Identity, identify
from pychain.devnet.programs import Program
from pychain.system.files import make_directory
from pychain.system.processes import STOP_ON_EOF, isolated_python, parent_pipe

LOG_FILE = "output.log"
READY_FILE = "ready.json"
DETACHED = subprocess.DEVNULL
"""The standard input of a process that outlives the one that starts it."""
START_TIMEOUT_S = 60.0
"""Time for a node to start: half a second on an idle machine."""
STOP_TIMEOUT_S = 30.0
"""Time for a node to stop cleanly, before it is killed."""
PAUSE_TIMEOUT_S = 10.0
"""Time for a process to pause: at once, unless it waits for a disk."""
LOG_TAIL_BYTES = 4096
_POLL_S = 0.01
_KEPT_VARIABLES = ("PYCHAIN_KERNEL",)
"""The only PYCHAIN_* variable that is passed to the nodes; others would override the options given here."""


class Ready(msgspec.Struct, frozen=True):
    """The content of a node's `ready.json`."""

    pid: int
    network: str
    p2p: str
    api: str
    stratum: str | None = None


class Log(NamedTuple):
    """The output of one process: its file from a byte on, since earlier processes have written to it too."""

    path: Path
    start: int = 0

    @classmethod
    def next(cls, path: Path) -> Log:
        """The log of the next process that writes to a file."""
        return cls(path, path.stat().st_size if path.exists() else 0)

    def last_line(self) -> str:
        """The last line that the process printed, empty if there is none."""
        return next(iter(self.last_lines(1)), "")

    def last_lines(self, count: int) -> list[str]:
        """The last lines that the process printed, without empty ones."""
        try:
            with self.path.open("rb") as file:
                file.seek(max(self.start, file.seek(0, os.SEEK_END) - LOG_TAIL_BYTES))
                lines = file.read().decode("utf-8", "replace").split("\n")
        except OSError:
            return []
        return [line.rstrip() for line in lines if line.strip()][-count:]


class Process:
    """A process that was started here (`child`), or is known only by its identity."""

    def __init__(self, identity: Identity, log: Log, child: subprocess.Popen[bytes] | None = None) -> None:
        self.identity = identity
        self.log = log
        self._child = child

    @property
    def is_running(self) -> bool:
        """Whether it runs; a child that has ended is reaped."""
        return self.identity.is_running if self._child is None else self._child.poll() is None

    def last_words(self) -> str:
        """How it has ended, as far as that is known, and the last line that it printed."""
        said = self.log.last_line()
        code = None if self._child is None else self._child.poll()
        if code is not None and code < 0:
            name = signal.Signals(-code).name if -code in set(signal.Signals) else f"signal {-code}"
            return f"killed by {name}" + (f" after: {said}" if said else " before it printed anything")
        return said or "it printed nothing"

    def kill(self) -> None:
        """Kill it at once, as a power cut would."""
        self.identity.send(signal.SIGKILL)

    async def pause(self) -> None:
        """Pause it, and wait until it is paused."""
        self.identity.send(signal.SIGSTOP)
        give_up = time.monotonic() + PAUSE_TIMEOUT_S
        while self.is_running and not self.identity.is_paused:
            if time.monotonic() > give_up:
                raise DevnetError(f"process {self.identity.pid} does not pause")
            await asyncio.sleep(_POLL_S)

    def resume(self) -> None:
        """Resume it."""
        self.identity.send(signal.SIGCONT)

    async def wait(self, timeout_s: float) -> bool:
        """Wait until it has ended; False if it still runs after the timeout."""
        give_up = time.monotonic() + timeout_s
        while self.is_running:
            if time.monotonic() > give_up:
                return False
            await asyncio.sleep(_POLL_S)
        return True

    async def stop(self) -> None:
        """Stop it cleanly, even if paused, or kill it if that takes too long."""
        self.identity.send(signal.SIGTERM)
        self.resume()
        if not await self.wait(STOP_TIMEOUT_S):
            self.kill()
            await self.wait(STOP_TIMEOUT_S)


class NodeProcess(Process):
    """A node of a devnet."""

    def __init__(
        self, identity: Identity, datadir: Path, log_start: int = 0, child: subprocess.Popen[bytes] | None = None
    ) -> None:
        super().__init__(identity, Log(datadir / LOG_FILE, log_start), child)
        self.datadir = datadir

    @classmethod
    def start(
        cls,
        datadir: Path,
        network: str,
        options: Sequence[str],
        pipe: int | None = None,
        program: Program | None = None,
    ) -> NodeProcess:
        """Run `pychain node` on a data directory. `pipe`: as in `start_process`. `program`: another installation's."""
        make_directory(datadir)
        (datadir / READY_FILE).unlink(missing_ok=True)  # of a killed run
        log = Log.next(datadir / LOG_FILE)
        if program is None:
            arguments = ["node", "--network", network, "--datadir", str(datadir), "--no-live", *options]
            identity, child = start_python("pychain", arguments, log, pipe)
        else:
            arguments = ["node", "--network", program.network, "--datadir", str(datadir), "--no-live"]
            own = [*arguments, *program.options([*options, *_end_with(pipe)])]
            identity, child = start_process([program.path, *own], log, pipe)
            if not program.is_guarded and pipe != DETACHED:
                guard = isolated_python("pychain.devnet.guard")
                _, started = start_process([*guard, str(identity.pid), identity.started], log, pipe)
                started.wait()  # the guard itself goes on
        return cls(identity, datadir, log.start, child)

    def where(self) -> Ready | None:
        """Where it listens; None until it has said so. An earlier process may have left its file."""
        try:
            ready = msgspec.json.decode((self.datadir / READY_FILE).read_bytes(), type=Ready)
        except (FileNotFoundError, msgspec.MsgspecError):
            return None
        return ready if ready.pid == self.identity.pid else None

    async def ready(self, timeout_s: float = START_TIMEOUT_S) -> Ready:
        """Wait until the node is ready. DevnetError if it ends instead, with what it said last."""
        give_up = time.monotonic() + timeout_s
        while time.monotonic() < give_up:
            is_running = self.is_running  # asked first: a node that has ended since was ready before
            ready = self.where()
            if ready is not None:
                return ready
            if not is_running:
                raise DevnetError(f"{self.datadir.name} ended: {self.last_words()}")
            await asyncio.sleep(_POLL_S)
        raise DevnetError(f"{self.datadir.name} was not ready within {timeout_s:g} s: {self.last_words()}")

    def client(self) -> Client:
        """A client of its API."""
        return Client(self.endpoint())

    def endpoint(self) -> Endpoint:
        return replace(endpoint_of(self.datadir), operator=True)


def start_python(
    module: str, arguments: Sequence[str], log: Log, pipe: int | None = None, kept: Collection[int] = ()
) -> tuple[Identity, subprocess.Popen[bytes]]:
    """Run a module as a process, as `start_process` does. It has the option to stop with the end of the pipe."""
    return start_process([*isolated_python(module), *arguments, *_end_with(pipe)], log, pipe, kept)


def _end_with(pipe: int | None) -> list[str]:
    return [] if pipe == DETACHED else [STOP_ON_EOF]


def start_process(
    command: Sequence[str], log: Log, pipe: int | None = None, kept: Collection[int] = ()
) -> tuple[Identity, subprocess.Popen[bytes]]:
    """Run a command, detached from this terminal's signals, its output appended to a log.

    pipe: the one with whose end it stops (see `system.processes`), DETACHED for none. Default: that of this process.
    kept: descriptors that it has as well, until it ends.
    """
    environment = {
        name: value for name, value in os.environ.items() if not name.startswith("PYCHAIN_") or name in _KEPT_VARIABLES
    }
    environment.pop("NOTIFY_SOCKET", None)  # a service manager waits for the devnet, not for one of its nodes
    with log.path.open("ab") as output:
        child = subprocess.Popen(
            command,
            stdin=parent_pipe() if pipe is None else pipe,
            stdout=output,
            stderr=output,
            env=environment,
            start_new_session=True,
            pass_fds=kept,
        )
    identity = identify(child.pid)
    if identity is None:
        child.wait()
        raise DevnetError(f"a process ended at once: {log.last_line() or 'it printed nothing'}")
    return identity, child
