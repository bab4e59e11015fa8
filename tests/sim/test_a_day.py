"""A day in the life of a network: nodes come and go, change their addresses, and silently lose their connections."""

from __future__ import annotations

import gc
import sys
from collections import Counter
from collections.abc import Callable

import pytest

from pychain.base.entropy import exponential
from pychain.base.time import seconds
from pychain.chain.block import Block
from pychain.consensus.rulebook import Rulebook
from pychain.node.events import Event, PeerDown
from pychain.p2p.messages import GoodbyeCode
from pychain.sim.host import Host
from pychain.sim.world import World
from pychain.testing.chainspec.keys import dev_signer
from tests.sim.test_discovery import is_connected
from tests.support.networks import quick_spec

HOUR_S = 3600
FIXED = 3
"""The seed hosts, which keep their addresses and always run."""
QUIET_S = 600
"""Enough for a node that is just restarting, and for dead connections to end."""
RATE = 0.15
"""The hash rate of each miner. Together they find a block every ten minutes."""
FAULTS = (GoodbyeCode.PROTOCOL_ERROR, GoodbyeCode.MISBEHAVIOUR, GoodbyeCode.BANNED)
"""Reasons for which an honest peer must never be disconnected."""
KEPT = 60
"""Pieces of Python's memory that a node may keep for each block that is found: its entry in the index, and the
addresses learned meanwhile, are about 30. If it kept the connections that end meanwhile, they would be hundreds."""


class Life:
    """Hosts, and what happens to them."""

    def __init__(self, count: int, pace: float = 1.0) -> None:
        """`pace` scales how often things happen. At 1, each host restarts, moves and loses its link every few hours."""
        self.world = world = World(Rulebook(quick_spec(retarget="fixed", spacing_s=600)), seed=1)
        names = [f"n{number}" for number in range(count)]
        self.hosts = [world.add(name, discover=True, seeds=names[:FIXED]) for name in names[FIXED:]]
        self.fixed = [
            world.add(name, discover=True, seeds=names[:FIXED], mine_to=dev_signer(number).key, hash_rate=RATE)
            for number, name in enumerate(names[:FIXED])
        ]
        self.partings: Counter[str] = Counter()
        self.happened: Counter[str] = Counter()
        self.is_quiet = False
        world.watchers.append(self)
        world.start()
        for happening, hours in ((self._restart, 8), (world.move, 12), (world.silence, 4)):
            for host in self.hosts:
                self._plan(host, happening, seconds(hours * HOUR_S / pace))

    def _plan(self, host: Host, happening: Callable[[Host], None], mean_ns: int) -> None:
        def happen() -> None:
            if host.is_running and not self.is_quiet:
                self.happened[happening.__name__] += 1
                happening(host)
            self._plan(host, happening, mean_ns)

        self.world.heap.after(exponential(self.world.random, mean_ns), happen)

    def _restart(self, host: Host) -> None:
        host.crash()
        self.world.heap.after(self.world.random.below(seconds(QUIET_S)), host.start)

    def published(self, host: Host, event: Event) -> None:
        if isinstance(event, PeerDown):
            self.partings[event.reason.partition(":")[0]] += 1

    def found(self, host: Host, block: Block) -> None: ...

    def check(self) -> None:
        """Check that after a quiet period all hosts are connected, agree, and have not punished each other."""
        self.is_quiet = True
        self.world.run_for(QUIET_S)
        self.world.run_until(self.world.agree, HOUR_S)
        everybody = [*self.fixed, *self.hosts]
        assert all(host.is_running for host in everybody)
        assert is_connected(everybody)
        assert not any(host.node.queries.bans(host.now) for host in everybody)
        assert not any(self.partings[code] for code in FAULTS), self.partings
        assert all(host.node.queries.external_addresses() in ((), (host.address,)) for host in everybody)


def test_nodes_keep_together_whatever_happens_to_their_lines() -> None:
    life = Life(8, pace=30)
    life.world.run_for(HOUR_S / 2)
    assert len(life.happened) == 3
    life.check()


@pytest.mark.long
@pytest.mark.timeout(7200)
def test_a_hundred_nodes_live_for_a_day() -> None:
    life, sizes = Life(100), []
    for _ in range(4):
        life.world.run_for(6 * HOUR_S)
        gc.collect()
        sizes.append((sys.getallocatedblocks(), life.fixed[0].node.queries.tip.height))
        print(sizes[-1], dict(life.happened), dict(life.partings), flush=True)
    life.check()
    (size, height), (last_size, last_height) = sizes[1], sizes[-1]
    assert last_size - size < KEPT * 100 * (last_height - height)
