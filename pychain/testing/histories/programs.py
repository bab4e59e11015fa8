"""The programs of a history: it starts them again after a crash, and notices when they exit by themselves."""

from collections.abc import Sequence
from contextlib import suppress

import psutil

from pychain.system.sleeping import sleep_blocking
from pychain.testing.histories.journal import Journal, Step
from pychain.testing.histories.nodes import Nodes
from pychain.testing.loop import steady_s
from pychain.testing.supervisor import Supervisor, describe_exit

POLL_S = 0.02
IDLE_POLLS = 5
"""A program has finished its start if it uses no CPU time during this many polls."""
LONGEST_START_S = 5.0
"""The history goes on without a program that is busy for longer. The end of the round still waits for it."""
_BUSY = (psutil.STATUS_RUNNING, psutil.STATUS_DISK_SLEEP)


class Programs:
    """supervised: whether an exit is followed by a restart, and is no failure."""

    def __init__(self, programs: Sequence[Supervisor], supervised: bool, nodes: Nodes, journal: Journal) -> None:
        self.all = programs
        self._supervised = supervised
        self._nodes = nodes
        self._journal = journal
        self.may_exit: set[Supervisor] = set()
        """The programs whose present process has met a full disk in this round. To exit is a correct answer to that."""
        self.last_start_s = 0.0
        """When the history last started a program that it had ended."""

    @property
    def has_paused(self) -> bool:
        """Whether a program is paused. A request to it would hang, and it may hold a lock of its database."""
        return any(program.is_paused for program in self.all)

    @property
    def are_all_away(self) -> bool:
        return bool(self.all) and all(program.is_paused or not program.is_running for program in self.all)

    def name(self, program: Supervisor) -> str:
        return "the program" if len(self.all) == 1 else program.name

    def take_over(self) -> None:
        """Wait until all programs have begun to work. From now on, only `handle_exits` reports their exits."""
        for program in self.all:
            if not program.is_running and program.exit_code is None:
                raise program.make_error("cannot get a history, because it is not running: call `restart` first")
            program.is_exit_excused = True
            self._await_start(program)
        self.handle_exits()

    def hand_back(self) -> None:
        """Let the kit report exits again."""
        for program in self.all:
            program.is_exit_excused = program.exit_code is not None

    def start(self, program: Supervisor) -> None:
        """Start a program that the history has ended, and wait until it has begun to work."""
        self._nodes.count_requests(forget=True)  # it may read the same blocks again
        self._start(program)
        self.last_start_s = program.started_s

    def _start(self, program: Supervisor) -> None:
        self.may_exit.discard(program)
        program.start()
        program.is_exit_excused = True
        self._await_start(program)

    def handle_exits(self) -> None:
        """Start each program again that has exited and may do so. Raises ProgramError for any other exit."""
        for program in self.all:
            if (code := program.exit_code) is None:
                continue
            if not (self._supervised or program in self.may_exit):
                self._journal.record(f"{self.name(program)} {describe_exit(code)}")
                advice = "If it may exit, because something starts it again in production, give History supervised=True"
                raise program.make_error(f"{describe_exit(code)}. {advice}")
            self._journal.record(f"{self.name(program)} {describe_exit(code)}, and is started again", Step.EXIT)
            self._journal.has_fault = True
            program.kill()
            self._start(program)

    def _await_start(self, program: Supervisor) -> None:
        """Wait until a program listens on its port. Without a port, wait until it calls a node, or is idle."""
        if program.port is not None:
            program.await_port(program.start_timeout_s)
            return
        self._nodes.count_requests()
        requests = self._journal.counts[Step.REQUEST]
        processes = program.list_processes()
        end_s, idle_polls, last_cpu_s = steady_s() + LONGEST_START_S, 0, None
        while idle_polls < IDLE_POLLS and steady_s() < end_s and program.is_running:
            sleep_blocking(POLL_S)
            self._nodes.count_requests()
            if len(self.all) == 1 and self._journal.counts[Step.REQUEST] > requests:
                return
            if idle_polls == 1:  # a wrapper may be waiting for its new child
                processes = program.list_processes()
            cpu_s = _read_idle_cpu_s(processes)
            idle_polls = idle_polls + 1 if cpu_s is not None and cpu_s == last_cpu_s else 0
            last_cpu_s = cpu_s


def _read_idle_cpu_s(processes: Sequence[psutil.Process]) -> float | None:
    """Returns the CPU time that the processes have used, or None if one of them is busy at this moment."""
    total_s = 0.0
    for process in processes:
        with suppress(psutil.Error):
            if process.status() in _BUSY:
                return None
            total_s += sum(process.cpu_times()[:2])
    return total_s
