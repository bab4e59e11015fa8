"""Nothing in a node grows with its age, except for the packed columns that each block needs.

A node, its peer and their application run for many blocks, and the objects that each attribute holds are counted.
"""

from __future__ import annotations

import gc
from collections import Counter, deque
from pathlib import Path
from types import CodeType, FrameType, ModuleType

import pytest

from pychain.api.events import ring
from pychain.apps.storage import MemoryStorage
from pychain.ledger.memory_store import MemoryStore
from pychain.node.config import NodeConfig
from pychain.p2p.messages import Codec
from pychain.sim.events import EventHeap
from pychain.sim.host import Host
from pychain.sim.world import World
from pychain.testing import Network, network
from pychain.wallet import dev_key

APPLICATION = """\
from pychain.apps import Application, Transaction, action

class Echo(Application):
    name = "echo"

    @action
    def echo(self, tx: Transaction, number: int) -> int:
        return number
"""
SMALL_BOUNDS = {
    "pychain.ledger.bodies.RECENT_BLOCKS": 32,
    "pychain.ledger.entry.MAX_CACHED_HEADERS": 16,
    "pychain.ledger.packed._HELD_WORKS": 16,
    "pychain.ledger.tree.HELD_ENTRIES": 32,
    "pychain.p2p.limits.KNOWN_BLOCKS": 8,
}
"""Lower bounds for the caches that a few hundred blocks would not fill."""
ROUNDS, ROUND_BLOCKS = 4, 40
BLOCKS_FOR_AN_OBJECT = 10
"""An attribute may gain one object in this many blocks. The header index keeps the work of every 32nd block."""
_OUTSIDE = (
    type,
    ModuleType,
    CodeType,
    FrameType,
    Host,
    World,
    EventHeap,
    Codec,
    NodeConfig,
    MemoryStore,
    MemoryStorage,
)
"""Code, the simulator's records and shared caches, and the stores that stand for the disk."""


def count_objects(host: Host) -> Counter[str]:
    """Count the references that a host's node and API hold, by the nearest attribute that leads to them."""
    counts: Counter[str] = Counter()
    waiting: deque[tuple[str, object]] = deque([("node", host.node), ("api", host.api)])
    seen: dict[int, object] = {}
    while waiting:
        name, each = waiting.popleft()
        counts[name] += 1
        if id(each) in seen or isinstance(each, _OUTSIDE):
            continue
        seen[id(each)] = each
        if callable(each) and hasattr(each, "__globals__"):
            waiting += [(name, cell) for cell in each.__closure__ or ()]
            continue
        attributes = getattr(each, "__dict__", {})
        waiting += [(f"{type(each).__name__}.{key}", value) for key, value in attributes.items()]
        waiting += [(name, item) for item in gc.get_referents(each)]
    return counts


def run_round(net: Network) -> None:
    """Add `ROUND_BLOCKS` blocks: single ones from both nodes, one with a call, and many that the peer syncs."""
    node, peer = net[0], net[1]
    node.app("echo").send(dev_key(3), "echo", number=1)
    for miner in [node, peer] * 3:
        miner.mine()
        net.wait_converged()
    node.mine(ROUND_BLOCKS - 6)
    net.wait_converged()


def test_object_counts_stop_growing(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setitem(ring.KEPT, "tip", 8)
    for name, bound in SMALL_BOUNDS.items():
        monkeypatch.setattr(name, bound)
    (tmp_path / "echo.py").write_text(APPLICATION)
    with network(2, world="virtual", apps=[tmp_path / "echo.py"]) as net:
        hosts = list(net.simulation.hosts.values())
        # A cache that is cleared when it is full shrinks and grows, so the largest counts of two periods are compared.
        periods = []
        for _ in range(2):
            largest: Counter[str] = Counter()
            for _ in range(ROUNDS):
                run_round(net)
                for host in hosts:
                    largest |= count_objects(host)
            periods.append(largest)
        assert net[1].call("getapp", "echo")["height"] == 2 * ROUNDS * ROUND_BLOCKS
    allowed = ROUNDS * ROUND_BLOCKS // BLOCKS_FOR_AN_OBJECT
    assert {name: count for name, count in (periods[1] - periods[0]).items() if count > allowed} == {}
