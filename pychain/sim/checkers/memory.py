"""Bounded memory: what a node keeps follows from its chain, its transfers and its peers, and not from its age."""

from __future__ import annotations

import gc
import sys
from collections.abc import Iterable
from types import BuiltinFunctionType, FunctionType, ModuleType

from pychain.sim.checkers.violation import Case
from pychain.sim.host import Host

BASE = 400_000
PER_BLOCK = 6_000
PER_TRANSFER = 6_000
PER_PEER = 100_000
"""Bytes that a node may hold at all, and for each block, transfer and peer that it has met."""
IDLE_GROWTH = 10_000
"""Bytes by which a node may grow while nothing happens but pings; clean nodes stay within 5,000."""
PER_TRANSFER_AT_REST = 500
"""What one pending transfer takes, about."""
SHARED = (type, ModuleType, FunctionType, BuiltinFunctionType)


def weigh(root: object, without: tuple[object, ...] = ()) -> int:
    """The bytes of an object and all that it holds, each once."""
    seen = {id(each) for each in without}
    waiting, size = [root], 0
    while waiting:
        each = waiting.pop()
        if id(each) not in seen and not isinstance(each, SHARED):
            seen.add(id(each))
            size += sys.getsizeof(each)
            waiting += gc.get_referents(each)
    return size


class MemoryChecker:
    """Weighs nodes at the end of a run, and before and after a rest."""

    def __init__(self, case: Case) -> None:
        self._case = case
        self._at_rest: dict[str, tuple[int, int]] = {}
        """Life of nodes, and their bytes besides transfers, when their rest began."""

    def _weigh(self, host: Host) -> int:
        rulebook = self._case.scene.rulebook
        return weigh(host.node, without=(host.store, rulebook, rulebook.spec, host.node.config.codec))

    def _own(self, host: Host) -> int:
        """The bytes besides those of pending transfers: owners repeat theirs now and then, and some peer lacks them."""
        return self._weigh(host) - PER_TRANSFER_AT_REST * len(host.node.queries.mempool)

    def rest(self, hosts: Iterable[Host]) -> None:
        """From now on these nodes have nothing to do, until `wake`."""
        self._at_rest = {host.name: (host.started_ns, self._own(host)) for host in hosts if host.is_running}

    def wake(self) -> None:
        """The rest is over: no node has grown by it."""
        for name, (life_ns, before) in self._at_rest.items():
            host = self._case.scene.hosts[name]
            if host.is_running and host.started_ns == life_ns:
                grown = self._own(host) - before
                if grown > IDLE_GROWTH:
                    self._case.accuse("bounded-memory", host, f"its node grew by {grown} bytes while nothing happened")

    def examine(self, host: Host) -> None:
        """Check that the node holds no more than fits what it has met."""
        queries, oracle = host.node.queries, self._case.oracle
        peers = len(list(queries.peers()))
        bound = BASE + PER_BLOCK * queries.known_headers + PER_TRANSFER * oracle.known_transfers + PER_PEER * peers
        held = self._weigh(host)
        if held > bound:
            text = f"its node holds {held} bytes, where {bound} are enough for its blocks, transfers and {peers} peers"
            self._case.accuse("bounded-memory", host, text)
