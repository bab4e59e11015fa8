"""The record of a world's faults, and what each kind of fault excuses.

Whoever injects a fault records its start and its end here. The checkers ask whether any fault has had some `Excuse`
since a deadline began, so a new kind of fault needs no change in them.

Every question has the form "at any time since", so a fault replaces an earlier one of the same kind, hosts and subject.
"""

from __future__ import annotations

from collections.abc import Hashable, Iterable, Iterator
from enum import Enum, Flag, auto, unique
from typing import Any

from msgspec import Struct

from pychain.base.deadlines import NEVER
from pychain.sim.events import EventHeap


class Excuse(Flag):
    """What a fault can make a correct node fail to do."""

    RELAY = auto()
    """A block or a transfer may miss its deadline of a few seconds."""
    PROGRESS = auto()
    """A connection may deliver nothing, so a node may stay behind, keep a damaged block or keep a hostile peer."""
    TIMEOUT = auto()
    """A connection may time out."""
    DIAL = auto()
    """A node may lack the connection to a manual peer."""
    TEMPLATE = auto()
    """A miner may omit a transfer."""

    OUTAGE = RELAY | PROGRESS | TIMEOUT | DIAL
    NONE = 0


@unique
class FaultKind(Enum):
    """The kinds of faults, each with a description and with what it excuses."""

    DOWN = "the node does not run", Excuse.OUTAGE
    PAUSE = "the process is frozen", Excuse.OUTAGE
    SLOW_DISK = "a schedule has made the disk slow", Excuse.OUTAGE
    CUT = "a partition separates the hosts", Excuse.OUTAGE
    SILENCE = "a connection discards all traffic", Excuse.RELAY | Excuse.PROGRESS | Excuse.TIMEOUT
    LOST_CONNECTION = "a connection is reset, or a silenced one is closed", Excuse.DIAL
    SLOW_LINK = "a link has more delay or loss, or less bandwidth, than usual", Excuse.RELAY | Excuse.TIMEOUT
    DELAYED_BYTES = "a link is restored, but bytes that it has delayed are on their way", Excuse.RELAY | Excuse.TIMEOUT
    CLOCK_CHANGE = "the clock is set, and the subject is its old setting", Excuse.TEMPLATE

    # The swarm records these faults itself, because the world does not know them as faults.
    JITTER = "all that the host sends is delayed", Excuse.OUTAGE
    UNREACHABLE = "the host cannot be dialled", Excuse.OUTAGE
    SLOW_MACHINE = "the host's disk, processor or links cannot keep up", Excuse.OUTAGE
    OPERATOR = "the operator keeps the node from its peers or from their blocks", Excuse.OUTAGE

    # What these faults excuse depends on a block, a transfer or a duration, so the checkers ask for them by kind.
    CRASH = "the node stops without saving its mempool", Excuse.NONE
    SLOW_JOB = "a commit or a read is slow, and the subject is its duration", Excuse.NONE
    DAMAGE = "a block is corrupt, and the subject is its hash", Excuse.NONE
    STRAY_BLOCK = "a torn commit has written a block without its index record", Excuse.NONE

    def __init__(self, description: str, excuses: Excuse) -> None:
        self.description = description
        self.excuses = excuses


class Fault(Struct):
    """One fault of a host.

    peers: the hosts at the other end of the affected links. It is empty for a fault of the whole host.
    subject: what the fault concerns, such as a block. For a fault of links, it is the number of the only connection
        that is affected, or None for all connections.
    end_ns: `NEVER` while the end is unknown.
    """

    kind: FaultKind
    host: str
    peers: frozenset[str]
    subject: Any
    start_ns: int
    end_ns: int

    def affects(self, peer: str | None, connection: int | None) -> bool:
        """Returns True if the fault affects its host's link to `peer`. A `connection` of None means any connection."""
        if not self.peers:
            return True
        return peer in self.peers and (connection is None or self.subject in (None, connection))


class FaultRecord:
    """The faults of one world. Hosts are given by name."""

    def __init__(self, heap: EventHeap) -> None:
        self._heap = heap
        self._faults: dict[str, dict[FaultKind, dict[tuple[frozenset[str], Hashable], Fault]]] = {}
        """The faults by host, by kind, and then by peers and subject."""

    def __iter__(self) -> Iterator[Fault]:
        for kinds in self._faults.values():
            for faults in kinds.values():
                yield from faults.values()

    # --- for whoever injects a fault

    def begin(self, kind: FaultKind, host: str, peers: Iterable[str] = (), subject: Hashable = None) -> None:
        """Record a fault that lasts until `end` is called with the same arguments."""
        self.add(kind, host, peers, subject, until_ns=NEVER)

    def add(
        self, kind: FaultKind, host: str, peers: Iterable[str] = (), subject: Hashable = None, *, until_ns: int = 0
    ) -> None:
        """Record a fault whose end is known. By default, it ends at once. An equal fault that lasts is extended."""
        now_ns, others = self._heap.now_ns, frozenset(peers)
        faults = self._faults.setdefault(host, {}).setdefault(kind, {})
        earlier = faults.get((others, subject))
        if earlier is None or earlier.end_ns < now_ns:
            faults[others, subject] = Fault(kind, host, others, subject, now_ns, max(now_ns, until_ns))
        else:
            earlier.end_ns = max(earlier.end_ns, until_ns)

    def end(self, kind: FaultKind, host: str, peers: Iterable[str] = (), subject: Hashable = None) -> None:
        """End a fault now. Does nothing if there is no such fault, or if it has ended."""
        if fault := self._of(kind, host).get((frozenset(peers), subject)):
            fault.end_ns = min(fault.end_ns, self._heap.now_ns)

    def end_all(self, kind: FaultKind) -> None:
        """End all faults of one kind now."""
        for host in self._faults:
            for fault in self._of(kind, host).values():
                fault.end_ns = min(fault.end_ns, self._heap.now_ns)

    # --- for the checkers

    def excuses(
        self, excuse: Excuse, since_ns: int, host: str, peer: str | None = None, connection: int | None = None
    ) -> bool:
        """Returns True if a fault with this excuse has affected a host at any time since `since_ns`.

        peer: if given, the faults of this host and of the link to it count too.
        connection: if given, the faults of other connections on that link do not count.
        """
        sides = [(host, peer)] if peer is None else [(host, peer), (peer, host)]
        return any(
            fault.end_ns >= since_ns and fault.affects(other, connection)
            for one, other in sides
            for kind, faults in self._faults.get(one, {}).items()
            if excuse in kind.excuses
            for fault in faults.values()
        )

    def find(self, kind: FaultKind, host: str, since_ns: int) -> list[Fault]:
        """Returns a host's faults of one kind that have lasted until `since_ns` or longer."""
        return [fault for fault in self._of(kind, host).values() if fault.end_ns >= since_ns]

    def find_subjects(self, kind: FaultKind, host: str) -> list[Any]:
        """Returns the subjects of a host's faults of one kind that have begun and not been ended."""
        return [fault.subject for fault in self.find(kind, host, NEVER)]

    def _of(self, kind: FaultKind, host: str) -> dict[tuple[frozenset[str], Hashable], Fault]:
        return self._faults.get(host, {}).get(kind, {})


def connection_of(end: int) -> int:
    """Returns the number of the connection that has this end. The ends 1 and 2 belong to connection 1, and so on."""
    return (end + 1) // 2
