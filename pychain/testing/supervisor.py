"""Runs a program under test for the kit: starts it, ends it, and reports its exit. Tests use it through `Program`."""

import os
import shlex
import signal
import socket
import threading
from collections.abc import Callable, Mapping, Sequence
from contextlib import AbstractContextManager, ExitStack, closing, nullcontext, suppress
from enum import Enum, auto
from pathlib import Path
from typing import TYPE_CHECKING

from pychain.base.errors import format_os_error
from pychain.base.text import printable
from pychain.client.arguments import check_type
from pychain.system.networks import find_network
from pychain.system.program_variables import DATA_HOME_VARIABLE
from pychain.system.sleeping import sleep_blocking
from pychain.system.thread_lock import Lock
from pychain.testing.current_test import CURRENT_TEST
from pychain.testing.errors import ProgramError
from pychain.testing.explore.timing import Timing
from pychain.testing.loop import steady_s
from pychain.testing.program_output import ProgramOutput
from pychain.testing.run_directory import RunDirectory
from pychain.testing.runtime import WAIT_S

if TYPE_CHECKING:
    import psutil

    from pychain.testing.networks import Network
    from pychain.testing.node import Node

SHOWN_LINES = 20
SHOWN_LINES_AFTER_EXIT = 100
"""Go and Java print the message of an error before its stack trace."""
SHOWN_COMMAND = 100
FIRST_POLL_S = 0.002
LONGEST_POLL_S = 0.02
CLEAN_UP_S = 10.0
"""How long a program may take to end after the SIGTERM at the end of its test. Docker waits as long."""
_NOT_INHERITED = ("PYCHAIN_CONFIG", "PYCHAIN_DATADIR", "PYCHAIN_NETWORK", "PYCHAIN_NODE_CERTIFICATE")
"""The variables that select the user's own node."""


class _State(Enum):
    STARTED = auto()
    """The process runs, or has exited by itself."""
    STOPPING = auto()
    DOWN = auto()
    ENDED = auto()
    """Its test or its network is over."""


class Supervisor:
    """One program of `Node.start_program`, through all its starts."""

    def __init__(
        self, node: "Node", command: Sequence[str], directory: str, variables: Mapping[str, str], port: int | None
    ) -> None:
        from pychain.testing.process_tree import ProcessTree  # imported late, because most tests start no program

        self.node = node
        self.network = network = node.network
        self.port = port
        text = printable(shlex.join(os.path.basename(word) if os.path.isabs(word) else word for word in command))
        self.name = f"`{text if len(text) <= SHOWN_COMMAND else f'{text[:SHOWN_COMMAND]}...'}`"
        self.belongs_to_test = CURRENT_TEST.owns_changes
        self.started_s = 0.0
        self.start_timeout_s = WAIT_S
        """How long a start may take, as the test has last given it."""
        self.is_exit_excused = False
        """Whether an error exit has been reported, or no longer matters."""
        self.is_paused = False
        self._directory = directory
        self._owner_pid = os.getpid()
        self._lock = Lock(threading.RLock())
        """A fault crashes the program from the thread of a node's server."""
        self._state = _State.DOWN
        self._last_code: int | None = None
        """The `exit_code` at the end of its test."""
        self._output_position = 0
        """The position in the output from which `wait_output` searches."""
        with ExitStack() as resources:
            data_home = RunDirectory()
            resources.callback(data_home.remove)
            self.output = resources.enter_context(closing(ProgramOutput(CURRENT_TEST.find_kept_folder())))
            environment = _make_environment(network, data_home.path, variables)
            self._tree = ProcessTree(command, directory, environment, self.output.write_end)
            resources.callback(self._tree.close)
            self._resources = resources.pop_all()

    # --- its state

    @property
    def exit_code(self) -> int | None:
        """The code with which the program has exited by itself, or None."""
        with self._lock:
            return self._tree.poll() if self._state is _State.STARTED and os.getpid() == self._owner_pid else None

    @property
    def is_running(self) -> bool:
        with self._lock:
            return self._state is _State.STARTED and self.exit_code is None

    @property
    def has_failed(self) -> bool:
        """Whether the program's last process has exited by itself with an error."""
        return bool(self.exit_code or self._last_code)

    def has_succeeded(self) -> bool:
        """Returns True if the program has exited with 0. Raises ProgramError if it never will."""
        with self._lock:
            state, code = self._state, self.exit_code
        if state is not _State.STARTED:
            raise self.make_error("cannot be awaited, because it is not running")
        if code:
            self.is_exit_excused = True
            raise self.make_error(describe_exit(code))
        return code == 0

    def list_processes(self) -> "list[psutil.Process]":
        with self._lock:
            return self._tree.list_processes()

    def has_connection(self, local_port: int, remote_port: int) -> bool:
        """Returns True if one of the program's processes has the TCP connection between these ports."""
        return self._tree.has_connection(local_port, remote_port)

    def is_listening(self) -> bool:
        # The name `localhost` lacks the second address on some machines.
        return self.port is not None and any(_accepts_connection(host, self.port) for host in ("127.0.0.1", "::1"))

    def report_exit(self) -> None:
        """Raises ProgramError, only once, if the program has exited by itself with an error."""
        if not self.is_exit_excused and (code := self.exit_code):
            self.is_exit_excused = True
            raise self.make_error(describe_exit(code))

    # --- starting

    def start(self) -> None:
        """Start the program if it is down, without waiting for its port."""
        with self._lock:
            if self._state is not _State.DOWN:
                return
            try:
                self._tree.start()
            except OSError as error:
                what = "its working directory " if error.filename == self._directory else ""
                raise ProgramError(f"cannot start the program {self.name}: {what}{format_os_error(error)}") from None
            self._state = _State.STARTED
            self.started_s = steady_s()
            self.is_exit_excused = False

    def restart(self, timeout: float) -> None:
        """Kill the program if it is running, start it, and wait for its port."""
        check_type("timeout", timeout, (int, float), "a number of seconds")
        self.network._check_is_open()
        self.start_timeout_s = timeout
        self.report_exit()
        self.kill()
        if self._state is _State.ENDED:
            raise self.make_error("cannot start again, because its test is over")
        if self.is_listening():
            raise self.make_error(f"is not started, because another program listens on its port {self.port}")
        self.start()
        if self.port is not None:
            self.network.wait(lambda: self._require_port(timeout))

    def await_port(self, timeout_s: float) -> None:
        """Block until the program listens or has exited. Raises ProgramError on timeout."""
        if not self._poll_until(lambda: self.is_listening() or self.exit_code is not None, timeout_s):
            raise self.make_error(f"does not listen on port {self.port} of localhost after {timeout_s:g} s")

    def _require_port(self, timeout_s: float) -> bool:
        """Block until the program listens. To exploring, the calls of its start are thus one check of a wait."""
        self.await_port(timeout_s)
        if (code := self.exit_code) is not None and not self.is_listening():
            self.is_exit_excused = True
            raise self.make_error(f"{describe_exit(code)} before it listened on port {self.port}")
        return True

    def _poll_until(self, condition: Callable[[], object], timeout_s: float) -> bool:
        """Wait in real time, as the nodes run once a program has their URL. Returns False on timeout."""
        end_s, pause_s = steady_s() + timeout_s, FIRST_POLL_S
        while not condition():
            if steady_s() > end_s or self.network._is_abandoned:
                return False
            sleep_blocking(pause_s)
            pause_s = min(2 * pause_s, LONGEST_POLL_S)
        return True

    # --- pausing

    def pause(self) -> None:
        """Freeze all processes, if the program is running."""
        with self._lock:
            if self.is_running:
                self.is_paused = True
                self._tree.send_signal(signal.SIGSTOP)

    def resume(self) -> None:
        with self._lock:
            if self.is_paused:
                self.is_paused = False
                self._tree.send_signal(signal.SIGCONT)

    def pausing_at_output(self) -> AbstractContextManager[None]:
        """Returns a block in which the program's next output freezes it at once. The block's end lets it continue."""
        session = self._tree.session
        return self.output.stopping_writers(session) if session else nullcontext()

    # --- ending

    def kill(self) -> None:
        """Kill all processes of the program. Raises ProgramError if one survives."""
        from pychain.testing.process_tree import SurvivorError

        with self._lock:
            if self._state is _State.ENDED:
                return
            self._state = _State.DOWN
            self.is_paused = False
            try:
                self._tree.kill()
            except SurvivorError as error:
                advice = "End it yourself, and run the program as the test's own user, without a command such as sudo"
                raise ProgramError(
                    f"the program {self.name} cannot be killed, so {error} still runs. {advice}"
                ) from None

    def interrupt(self, grace_s: float | None = None) -> bool:
        """End the program at this very moment, as a fault. Returns False if it is not running.

        grace_s: send SIGTERM first, and kill the program only after this time.
        """
        with self._lock:
            if not self.is_running:
                return False
            self.pause()  # finding its processes takes longer than many a write
            if grace_s is not None:
                self._terminate(grace_s)
            self.kill()
            return True

    def crash(self) -> bool:
        """Kill the program and start it again. Returns False if it is not running."""
        with self._lock:
            if has_crashed := self.interrupt():
                self.start()
            return has_crashed

    def stop(self, timeout: float) -> int:
        """End the program with SIGTERM, and return its exit code. Raises ProgramError after `timeout` seconds."""
        check_type("timeout", timeout, (int, float), "a number of seconds")
        self.report_exit()
        if self._state is not _State.STARTED:
            raise self.make_error("cannot be stopped, because it is not running")
        try:
            if not self._terminate(timeout):
                advice = "If the command is a script that traps the signal, it must pass it on to its children"
                raise self.make_error(f"has not ended within {timeout:g} s after SIGTERM. {advice}")
            return self._tree.poll() or 0
        finally:
            self.kill()

    def _terminate(self, timeout_s: float) -> bool:
        """Send SIGTERM, and wait for the end of all processes. Returns False on timeout. Call `kill` afterwards."""
        with self._lock:
            self._state = _State.STOPPING
            self._tree.terminate()
            self.resume()  # a paused process handles the signal only then
        return self._poll_until(lambda: self._tree.terminate() and self._tree.poll() is not None, timeout_s)

    def end(self) -> None:
        """End the program permanently, and delete its data directory. Does nothing in a forked child.

        Raises ProgramError if a process survives.
        """
        if self._state is _State.ENDED or os.getpid() != self._owner_pid:
            return
        self._last_code = self.exit_code
        # Exploring repeats a test hundreds of times, and would wait for a slow clean-up in each run.
        is_repetition = Timing.current is not None and Timing.current.is_repetition
        try:
            if self._state is _State.STARTED and not is_repetition:
                self._terminate(CLEAN_UP_S)
        finally:
            self._kill_and_release()

    def _kill_and_release(self) -> None:
        """If an interrupt ends this, the guard of the processes stays to do the rest."""
        with self._lock:
            try:
                self.kill()
            except ProgramError:
                self._release()
                raise
            self._release()

    def _release(self) -> None:
        self._state = _State.ENDED
        self._resources.close()

    # --- its output

    def wait_output(self, text: str, timeout: float) -> str:
        """Returns the next line of the output that contains `text`. Raises ProgramError if none can come any more."""
        check_type("text", text, str, "a part of a line")
        position = self._output_position
        found: list[str] = []

        def search() -> bool:
            nonlocal position
            with self._lock:  # read first, because the program may print the line just before it exits
                is_running = self.is_running or bool(self._tree.list_processes())
            for line, end in self.output.read_lines(position):
                if found or (is_running and not line.endswith("\n")):  # the rest of a port's number may follow
                    break
                position = end
                if text in line:
                    found.append(line.rstrip("\r\n"))
            if not (found or is_running):
                raise self.make_error(f"is not running, and has not printed {text!r}")
            return bool(found)

        self.network.wait(search, timeout, f"{text!r} in the output of the program {self.name}")
        self._output_position = position
        return found[0]

    def describe(self) -> str:
        """Returns the program's state and the end of its output, and names a file with the rest, if there is more."""
        with self._lock:
            code = self.exit_code
            state = "is running" if self.is_running else "is not running" if code is None else describe_exit(code)
        tail, is_whole = self.output.read_tail(SHOWN_LINES_AFTER_EXIT if code else SHOWN_LINES)
        lines = [f"the program {self.name} {state}, and {'its output ends with:' if tail else 'has printed nothing'}"]
        lines += [f"    {printable(line.expandtabs())}" for line in tail]
        if not is_whole:
            lines.append(f"its whole output is in {self.output.keep()}")
        return "\n".join(lines)

    def make_error(self, what: str) -> ProgramError:
        """Returns an error that says `what` about the program, and describes the network."""
        error = ProgramError(f"the program {self.name} {what}\n{self.network.describe()}")
        error.network = self.network
        return error


def _make_environment(network: "Network", data_home: Path, given: Mapping[str, str]) -> dict[str, str]:
    """Returns the test's variables, changed so that pychain's commands use the test's network and new files."""
    datadir = data_home / network.spec.name
    datadir.mkdir(mode=0o700)
    # A name other than a packaged one would be looked up in the new folder.
    spec_file = find_network(network._spec_source, str(datadir)).spec_file
    selection = {"PYCHAIN_NETWORK": str(spec_file or network._spec_source), "PYCHAIN_DATADIR": str(datadir)}
    return {
        "PYTHONUNBUFFERED": "1",  # Python would keep its last lines in a buffer, which a kill loses
        **{name: value for name, value in os.environ.items() if name not in _NOT_INHERITED},
        **({} if "PYCHAIN_CONFIG" in given else selection),  # variables would override that file's settings
        DATA_HOME_VARIABLE: str(data_home),
        **given,
    }


def _accepts_connection(host: str, port: int) -> bool:
    with suppress(OSError), socket.create_connection((host, port), timeout=1) as connection:
        # A dial of a closed port can get that same port as its own, and so connect to itself.
        return bool(connection.getsockname() != connection.getpeername())
    return False


def describe_exit(code: int) -> str:
    return f"has exited with code {code}" if code >= 0 else f"was ended by signal {-code} ({signal.strsignal(-code)})"
