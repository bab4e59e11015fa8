"""When a node asks the network's seeds for addresses."""

from __future__ import annotations

from dataclasses import replace

import pytest

from pychain.consensus.rulebook import Rulebook
from pychain.node.config import NodeConfig
from pychain.node.effects import Dial, Resolve
from pychain.node.inputs import DialFailed, NameResolved
from pychain.node.requests import SetNetworking
from pychain.p2p.endpoint import Endpoint
from pychain.p2p.netaddress import NetAddress
from pychain.testing.chainspec.network import Network
from tests.support.networks import quick_spec
from tests.support.node_driver import LoneNode
from tests.support.puppet import PeerHarness

NETWORK = Network()
RULEBOOK = Rulebook(quick_spec())
START_S = RULEBOOK.spec.start_time + 60
SEEDS = (NetAddress("seed.test", 30700), NetAddress("other.test", 30701))
SEED_LOOKUPS = [Resolve("seed.test", 30700), Resolve("other.test", 30701)]
CONFIG = NodeConfig(RULEBOOK, seeds=SEEDS)


def lookups_after(node: LoneNode, seconds: int = 0) -> list[Resolve]:
    """Advance the clock by `seconds`. Returns the DNS lookups that the node starts then."""
    node.effects.clear()
    node.move_clock(node.wall_s + seconds)
    return [effect for effect in node.effects if isinstance(effect, Resolve)]


def test_node_without_addresses_resolves_seeds_at_once_and_each_minute() -> None:
    node = LoneNode(RULEBOOK, START_S, config=CONFIG)
    assert node.effects == SEED_LOOKUPS
    assert lookups_after(node, 59) == []
    assert lookups_after(node, 1) == SEED_LOOKUPS
    assert lookups_after(node, 60) == SEED_LOOKUPS


def test_proxied_node_dials_seeds_by_name_without_resolving() -> None:
    node = LoneNode(RULEBOOK, START_S, config=replace(CONFIG, proxied=True))
    dialled = [Dial(Endpoint(seed)) for seed in SEEDS]
    assert node.effects == dialled
    for seed in SEEDS:
        node.feed(DialFailed(Endpoint(seed), "the proxy did not connect"))
    node.effects.clear()
    node.move_clock(node.wall_s + 60)
    assert [effect for effect in node.effects if isinstance(effect, Dial | Resolve)] == dialled


def test_node_with_known_addresses_waits_a_minute_before_resolving() -> None:
    first = LoneNode(RULEBOOK, START_S, config=CONFIG)
    first.feed(NameResolved("seed.test", (NetAddress("198.51.100.7", 30700),)))
    lookups_after(first, 60)  # its tables are saved
    node = LoneNode(RULEBOOK, first.wall_s, store=first.store, config=CONFIG)
    assert not any(isinstance(effect, Resolve) for effect in node.effects)
    assert lookups_after(node, 59) == []
    assert lookups_after(node, 1) == SEED_LOOKUPS


@pytest.mark.parametrize(
    "settings", [{"connect": (Endpoint(NetAddress("198.51.100.7", 30700)),)}, {"connect_only": True}, {"seeds": ()}]
)
def test_node_with_manual_peers_or_no_seeds_resolves_nothing(settings: dict[str, object]) -> None:
    node = LoneNode(RULEBOOK, START_S, config=replace(CONFIG, **settings))  # type: ignore[arg-type]
    assert not any(isinstance(effect, Resolve) for effect in node.effects)
    assert lookups_after(node, 600) == []


def test_node_with_networking_off_resolves_no_seeds() -> None:
    node = LoneNode(RULEBOOK, START_S, config=CONFIG)
    node.request(SetNetworking(False))
    assert lookups_after(node, 60) == []
    node.request(SetNetworking(True))
    assert lookups_after(node, 60) == SEED_LOOKUPS


def test_seeds_are_resolved_only_after_the_last_peer_is_lost() -> None:
    harness = PeerHarness(NETWORK, config=lambda rulebook: NodeConfig(rulebook, seeds=SEEDS))
    puppet = harness.connect_peer()
    assert lookups_after(harness, 60) == []
    harness.closed(puppet, "gone")
    assert lookups_after(harness, 60) == SEED_LOOKUPS


def test_connection_without_hello_does_not_count_as_a_peer() -> None:
    harness = PeerHarness(NETWORK, config=lambda rulebook: NodeConfig(rulebook, seeds=SEEDS))
    harness.connect_peer(ready=False)
    assert lookups_after(harness, 60) == SEED_LOOKUPS
