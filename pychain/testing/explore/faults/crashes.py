"""Crashes the programs that the test has started with `Node.start_program`, and waits until they are back."""

from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from typing import TYPE_CHECKING

from pychain.testing.explore.faults.callers import Caller
from pychain.testing.explore.faults.pacing import Pacer
from pychain.testing.explore.faults.scripts import Exposure
from pychain.testing.runtime import WAIT_S

if TYPE_CHECKING:
    from pychain.testing.supervisor import Supervisor


@dataclass
class Restart:
    """How far a crashed program has come since its crash."""

    caller: Caller
    program: Supervisor
    has_new_process: bool = False
    has_called: bool = False
    is_awaited: bool = False


class Crashes:
    """The crash of one run. The thread of the nodes' servers causes most crashes, and the test's thread waits."""

    def __init__(self, pacer: Pacer, exposure: Exposure) -> None:
        self._pacer = pacer
        self._exposure = exposure
        self._restart: Restart | None = None

    def record_call(self, caller: Caller) -> None:
        if (restart := self._restart) and restart.caller == caller and restart.has_new_process:
            restart.has_called = True
            self._exposure.is_partly_missed = not restart.is_awaited

    def announce(self, caller: Caller) -> Restart:
        """Record that a program is about to crash. Only a test that then waits for the program's call survives."""
        self._restart = Restart(caller, self._pacer.callers.programs[caller])
        self._exposure.is_partly_missed = True
        return self._restart

    def crash(self, restart: Restart) -> None:
        """Kill an announced program, and start it again."""
        try:
            self._exposure.is_spoilt |= not restart.program.crash()
        finally:
            self._record_new_process(restart)

    @contextmanager
    def keep_down(self, caller: Caller) -> Iterator[None]:
        """Kill a program, and start it again after the block."""
        restart = self.announce(caller)
        restart.program.kill()
        try:
            yield
        finally:
            restart.program.start()
            self._record_new_process(restart)

    def _record_new_process(self, restart: Restart) -> None:
        self._pacer.traffic.forget_answers()  # all are new to this process
        restart.has_new_process = True

    def await_port(self) -> None:
        """Pause until a crashed program that serves a port listens again, because the test may call it next."""
        if (restart := self._restart) and not restart.is_awaited and (program := restart.program).port is not None:
            self._pacer.idle(
                program.start_timeout_s,
                until=lambda: restart.has_new_process and (program.is_listening() or not program.is_running),
            )

    def await_restart(self) -> None:
        """Pause until a crashed program has made its first call, for at most twice the time of its first start."""
        if (restart := self._restart) is None or restart.is_awaited:
            return
        program = restart.program
        self._pacer.idle(WAIT_S, until=lambda: restart.has_new_process)
        self.await_port()
        if self._pacer.is_in_background:
            pace = self._pacer.pace
            limit_s = min(2 * pace.start_s.get(restart.caller, 0) + pace.interval_s, program.start_timeout_s)
            self._pacer.idle(limit_s, until=lambda: restart.has_called or not program.is_running)
        restart.is_awaited = True
        self._exposure.is_partly_missed = not restart.has_called
