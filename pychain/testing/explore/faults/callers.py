"""Who makes the calls on `node.url`, so that one caller's request never stands for another's.

Each program of `Node.start_program` is a caller of its own. All other calls count as those of one caller, `TEST`,
whether they come from the test's own client, a thread, a task or another process.
"""

import asyncio
from typing import TYPE_CHECKING, NamedTuple
from weakref import WeakKeyDictionary

from pychain.api.http.connection import Connection
from pychain.testing.loop import steady_s

if TYPE_CHECKING:
    from pychain.testing.supervisor import Supervisor
    from pychain.testing.virtual import VirtualNetwork


class Caller(NamedTuple):
    """The number of a program's network, and its own number there. Both count from 1, and are the same in each run."""

    network: int
    number: int


TEST = Caller(0, 0)


class Callers:
    """The callers of one run. The server's thread records their requests.

    only_caller: the caller that has made all calls in the runs without faults, if there is one. A search for the owner
        of a connection reads all sockets of the machine, which would slow down each call by tens of milliseconds.
    """

    def __init__(self, only_caller: Caller | None) -> None:
        self.networks: list[VirtualNetwork] = []
        self.served_s = 0.0
        """The time at which the test has first read a URL, which counts as the start of `TEST`."""
        self.start_s: dict[Caller, float] = {}
        """For each caller that has called, the longest time from a start to its first call."""
        self._only_caller = only_caller
        self._called_s: dict[Caller, float] = {}
        self._owners: WeakKeyDictionary[Connection, Caller] = WeakKeyDictionary()

    @property
    def programs(self) -> dict[Caller, Supervisor]:
        return {
            Caller(network_number, number): program
            for network_number, network in enumerate(self.networks, 1)
            for number, program in enumerate(network.programs, 1)
        }

    async def identify(self, connection: Connection) -> Caller:
        """Returns the caller that has opened a connection."""
        programs = self.programs
        if not programs:
            return TEST
        if self._only_caller in (TEST, *programs):
            return self._only_caller
        if connection not in self._owners:
            self._owners[connection] = await asyncio.to_thread(_find_owner, programs, connection.ports)
        return self._owners[connection]

    def record_request(self, caller: Caller) -> None:
        now_s = steady_s()
        if not self.has_called(caller):
            self.start_s[caller] = max(self.start_s.get(caller, 0), now_s - self.started_s(caller))
        self._called_s[caller] = now_s

    def started_s(self, caller: Caller) -> float:
        """Returns the time of a caller's last start."""
        return self.served_s if caller == TEST else self.programs[caller].started_s

    def is_running(self, caller: Caller) -> bool:
        return caller == TEST or (caller in self.programs and self.programs[caller].is_running)

    def has_called(self, caller: Caller) -> bool:
        """Returns True if a caller has called since its last start."""
        return caller in self._called_s and self._called_s[caller] > self.started_s(caller)

    def is_starting(self, caller: Caller) -> bool:
        return self.is_running(caller) and not self.has_called(caller)


def _find_owner(programs: dict[Caller, Supervisor], ports: tuple[int, int]) -> Caller:
    """Returns the caller that has the connection between two ports, of which the first is the caller's."""
    return next((caller for caller, program in programs.items() if program.has_connection(*ports)), TEST)
