"""Crashes the programs that the test has started with `Node.start_program`, and waits until they are back."""

from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass
from typing import TYPE_CHECKING

from pychain.testing.explore.faults.pacing import Pacer
from pychain.testing.explore.faults.scripts import Exposure
from pychain.testing.loop import steady_s
from pychain.testing.runtime import WAIT_S

if TYPE_CHECKING:
    from pychain.testing.supervisor import Supervisor


@dataclass
class Restart:
    """How far a crashed program has come since its crash."""

    program: Supervisor
    has_new_process: bool = False
    has_called: bool = False
    is_awaited: bool = False


class Crashes:
    """The crash of one run. The thread of the nodes' servers causes most crashes, and the test's thread waits."""

    def __init__(self, pacer: Pacer, exposure: Exposure) -> None:
        self._pacer = pacer
        self._exposure = exposure
        self.callers: set[Supervisor] = set()
        """The programs that have called a node, if the run finds that out."""
        self._restart: Restart | None = None

    def record_call(self, program: Supervisor) -> None:
        if program not in self.callers:
            self.callers.add(program)
            self._pacer.longest_start_s = max(self._pacer.longest_start_s, steady_s() - program.started_s)
        if (restart := self._restart) and restart.program is program and restart.has_new_process:
            restart.has_called = True
            self._exposure.is_partly_missed = not restart.is_awaited

    def announce(self, program: Supervisor) -> Restart:
        """Record that a program is about to crash. Only a test that then waits for the program's call survives."""
        self._restart = Restart(program)
        self._exposure.is_partly_missed = True
        return self._restart

    def crash(self, restart: Restart) -> None:
        """Kill an announced program, and start it again."""
        try:
            self._exposure.is_spoilt |= not restart.program.crash()
        finally:
            self._record_new_process(restart)

    @contextmanager
    def keep_down(self, program: Supervisor) -> Iterator[None]:
        """Kill a program, and start it again after the block."""
        restart = self.announce(program)
        program.kill()
        try:
            yield
        finally:
            program.start()
            self._record_new_process(restart)

    def _record_new_process(self, restart: Restart) -> None:
        self._pacer.traffic.forget_answers()  # all are new to this process
        restart.has_new_process = True

    def await_port(self) -> None:
        """Pause until a crashed program that serves a port listens again, because the test may call it next."""
        if (restart := self._restart) and not restart.is_awaited and (program := restart.program).port is not None:
            self._pacer.idle(
                WAIT_S, until=lambda: restart.has_new_process and (program.is_listening() or not program.is_running)
            )

    def await_restart(self) -> None:
        """Pause until a crashed program has made its first call, for at most twice the time of its first start."""
        if (restart := self._restart) is None or restart.is_awaited:
            return
        program = restart.program
        self._pacer.idle(WAIT_S, until=lambda: restart.has_new_process)
        self.await_port()
        if self._pacer.is_in_background:
            self._pacer.idle(self._pacer.pace.restart_s, until=lambda: restart.has_called or not program.is_running)
        restart.is_awaited = True
        self._exposure.is_partly_missed = not restart.has_called


def find_caller(programs: Sequence[Supervisor], ports: tuple[int, int]) -> Supervisor | None:
    """Returns the program that has a connection, or None if it is the test's own. `ports` begins with the caller's."""
    return next((each for each in programs if each.has_connection(*ports)), None)
