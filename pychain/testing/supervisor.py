"""Runs a program under test for the kit: starts it, ends it, and reports its exit. Tests use it through `Program`."""

import os
import shlex
import signal
import socket
import threading
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from enum import Enum, auto
from typing import TYPE_CHECKING

from pychain.base.errors import format_os_error
from pychain.base.text import printable
from pychain.client.arguments import check_type
from pychain.system.sleeping import sleep_blocking
from pychain.system.thread_lock import Lock
from pychain.testing.current_test import CURRENT_TEST
from pychain.testing.errors import ProgramError
from pychain.testing.loop import steady_s
from pychain.testing.runtime import WAIT_S

if TYPE_CHECKING:
    from pychain.testing.networks import Network

SHOWN_LINES = 20
SHOWN_COMMAND = 100
POLL_S = 0.01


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
        self, network: "Network", command: Sequence[str], directory: str, variables: Mapping[str, str], port: int | None
    ) -> None:
        from pychain.testing.process_tree import ProcessTree  # imported late, because most tests start no program

        self.network = network
        self.port = port
        self._directory = directory
        text = printable(shlex.join(os.path.basename(word) if os.path.isabs(word) else word for word in command))
        self.name = f"`{text if len(text) <= SHOWN_COMMAND else f'{text[:SHOWN_COMMAND]}...'}`"
        self.belongs_to_test = CURRENT_TEST.owns_changes
        self._owner_pid = os.getpid()
        # Python would keep its last lines in a buffer, which a kill loses.
        self._tree = ProcessTree(command, directory, {"PYTHONUNBUFFERED": "1", **os.environ, **variables})
        self._lock = Lock(threading.RLock())
        """A fault crashes the program from the thread of a node's server."""
        self._state = _State.DOWN
        self.started_s = 0.0
        self.start_timeout_s = WAIT_S
        """How long a start may take, as the test has last given it."""
        self.is_exit_excused = False
        """Whether an error exit has been reported, or no longer matters."""
        self._last_output = ""
        self._last_code: int | None = None
        """The output and `exit_code` at the end of its test."""

    def stop(self, timeout: float = WAIT_S) -> int:
        """Send SIGTERM to the program and its children, and wait until all have ended.

        Returns the exit code, which is -15 if the program does not handle the signal. No code fails the test, so assert
        it. If the program has not ended after `timeout` seconds, it is killed, and the test fails. The test also fails
        if the program was stopped or killed before.
        """
        check_type("timeout", timeout, (int, float), "a number of seconds")
        self.report_exit()
        with self._lock:
            if self._state is not _State.STARTED:
                raise self._error("cannot be stopped, because it is not running")
            self._state = _State.STOPPING
            self._tree.terminate()
        try:
            if not self._poll_until(lambda: self._tree.poll() is not None and not self._tree.list_processes(), timeout):
                raise self._error(f"has not ended within {timeout:g} s after SIGTERM")
            return self._tree.poll() or 0
        finally:
            self.kill()

    def restart(self, timeout: float = WAIT_S) -> None:
        """Kill the program if it is running, and start the same command again.

        timeout: how many seconds a program with a `port` may need until it listens there.
        """
        check_type("timeout", timeout, (int, float), "a number of seconds")
        self.network._check_is_open()
        self.start_timeout_s = timeout
        self.report_exit()
        self.kill()
        if self._state is _State.ENDED:
            raise self._error("cannot start again, because its test is over")
        if self.is_listening():
            raise self._error(f"is not started, because another program listens on its port {self.port}")
        self.start()
        if self.port is not None:
            self.network.wait(lambda: self._await_port(timeout))

    def has_connection(self, local_port: int, remote_port: int) -> bool:
        """Returns True if one of the program's processes has the TCP connection between these ports."""
        return self._tree.has_connection(local_port, remote_port)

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
            raise self._error("cannot be awaited, because it is not running")
        if code:
            self.is_exit_excused = True
            raise self._error(_describe_exit(code))
        return code == 0

    def start(self) -> None:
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

    def kill(self) -> None:
        with self._lock:
            if self._state is not _State.ENDED:
                self._state = _State.DOWN
                self._tree.kill()

    def crash(self) -> bool:
        """Kill the program and start it again. Returns False if it is not running."""
        with self._lock:
            if is_running := self.is_running:
                self.kill()
                self.start()
            return is_running

    def is_listening(self) -> bool:
        if self.port is not None:
            with suppress(OSError), socket.create_connection(("localhost", self.port), timeout=1) as connection:
                # A dial of a closed port can get that same port as its own, and so connect to itself.
                return bool(connection.getsockname() != connection.getpeername())
        return False

    def _await_port(self, timeout_s: float) -> bool:
        """Block until the program listens. To exploring, the calls of its start are thus one check of a wait."""
        if not self._poll_until(lambda: self.is_listening() or self.exit_code is not None, timeout_s):
            raise self._error(f"does not listen on port {self.port} of localhost after {timeout_s:g} s")
        if (code := self.exit_code) is not None and not self.is_listening():
            self.is_exit_excused = True
            raise self._error(f"{_describe_exit(code)} before it listened on port {self.port}")
        return True

    def _poll_until(self, condition: Callable[[], object], timeout_s: float) -> bool:
        """Wait in real time, as the nodes run once a program has their URL. Returns False on timeout."""
        end_s = steady_s() + timeout_s
        while not condition():
            if steady_s() > end_s or self.network._is_abandoned:
                return False
            sleep_blocking(POLL_S)
        return True

    def report_exit(self) -> None:
        """Raises ProgramError, only once, if the program has exited by itself with an error."""
        if not self.is_exit_excused and (code := self.exit_code):
            self.is_exit_excused = True
            raise self._error(_describe_exit(code))

    def _error(self, what: str) -> ProgramError:
        error = ProgramError(f"the program {self.name} {what}\n{self.network.describe()}")
        error.network = self.network
        return error

    def describe(self) -> str:
        """Returns the program's state and the end of its output, for the report of a failure."""
        with self._lock:
            output = self._last_output if self._state is _State.ENDED else self._tree.read_output()
            code = self.exit_code
            state = "is running" if self.is_running else "is not running" if code is None else _describe_exit(code)
        lines = [f"    {printable(line.expandtabs())}" for line in output.splitlines()[-SHOWN_LINES:]]
        heading = f"the program {self.name} {state}, and {'its output ends with:' if lines else 'has printed nothing'}"
        return "\n".join([heading, *lines])

    def end(self) -> None:
        """Kill the program, so that it cannot start again. Does nothing in a forked child."""
        with self._lock:
            if self._state is not _State.ENDED and os.getpid() == self._owner_pid:
                self._last_output = self._tree.read_output()
                self._last_code = self.exit_code
                self._state = _State.ENDED
                self._tree.close()


def _describe_exit(code: int) -> str:
    return f"has exited with code {code}" if code >= 0 else f"was ended by signal {-code} ({signal.strsignal(-code)})"
