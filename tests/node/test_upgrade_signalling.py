"""Hard forks: nodes that upgrade early, late or never, and the warnings and goodbyes that each of them gets."""

from __future__ import annotations

from dataclasses import replace
from typing import Any

import pytest

from pychain.base.errors import ConfigError
from pychain.ledger.template import BlockTemplate
from pychain.node.events import Notice
from pychain.node.requests import GetTemplate, SubmitBlock
from pychain.testing.chainspec.forge import genesis
from pychain.testing.chainspec.network import Network
from tests.support.puppet import PeerHarness, Puppet, forge_chain

ACTIVATION_HEIGHT = 5
OLD = Network(max_block_bytes=50_000)
NEW = replace(OLD, upgrades=({"height": ACTIVATION_HEIGHT, "max_block_bytes": 100_000},))
ROOT = genesis(OLD)
TRUNK = forge_chain(OLD, ROOT, ACTIVATION_HEIGHT - 1)
OLD_BRANCH = forge_chain(OLD, TRUNK[-1], 500, "old")
NEW_BRANCH = forge_chain(NEW, TRUNK[-1], 3, "new")
UPGRADE_HELLO = {"upgrades": [[ACTIVATION_HEIGHT, NEW.rules_at(ACTIVATION_HEIGHT).mark]]}


def logged_warnings(harness: PeerHarness) -> list[str]:
    return [event.text for event in harness.events if isinstance(event, Notice) and event.level == "warning"]


def upgraded_peer(harness: PeerHarness) -> Puppet:
    """Connect a peer that has the upgrade."""
    peer = harness.connect_peer(ready=False)
    peer.greet(named=UPGRADE_HELLO)
    return peer


def test_late_upgrader_returns_to_the_upgraded_chain() -> None:
    """The node has the old branch, which has more work, and has refused the new branch."""
    late = PeerHarness(OLD)
    late.connect_chain_peer([*TRUNK, *OLD_BRANCH]).leave()
    late.connect_chain_peer([*TRUNK, *NEW_BRANCH])
    assert late.node.queries.tip.hash == OLD_BRANCH[-1].hash
    upgraded = PeerHarness(NEW, store=late.store)
    assert upgraded.node.queries.tip.hash == TRUNK[-1].hash, "the node has disconnected the old branch"
    peer = upgraded.connect_chain_peer(ready=False)
    peer.follow([*TRUNK, *NEW_BRANCH])
    peer.greet(named=UPGRADE_HELLO, work=2**250)
    upgraded.wait(5)
    assert upgraded.node.queries.tip.hash == NEW_BRANCH[-1].hash
    assert not set(peer.served) & {block.hash for block in TRUNK}, "stored blocks are not fetched again"
    restarted = PeerHarness(NEW, store=upgraded.store)
    assert restarted.node.queries.tip.hash == NEW_BRANCH[-1].hash


def test_spec_without_a_passed_upgrade_is_refused() -> None:
    upgraded = PeerHarness(NEW)
    upgraded.connect_chain_peer(ready=False).greet(named=UPGRADE_HELLO)
    for block in [*TRUNK, *NEW_BRANCH]:
        assert upgraded.request(SubmitBlock(block.raw)) is None
    with pytest.raises(ConfigError, match=r"changed its rules at block 5, .* it is an older file"):
        PeerHarness(OLD, store=upgraded.store)


def test_shared_accounts_from_block_1_keep_the_stored_chain() -> None:
    """The nodes of a development network have shared accounts as soon as they are updated."""
    shared = replace(NEW, upgrades=({"height": 1, "shared_accounts": True}, *NEW.upgrades))
    assert shared.rules_at(ACTIVATION_HEIGHT).mark == NEW.rules_at(ACTIVATION_HEIGHT).mark
    harness = PeerHarness(NEW)
    for block in [*TRUNK, *NEW_BRANCH]:
        assert harness.request(SubmitBlock(block.raw)) is None
    for network in (shared, NEW):
        harness = PeerHarness(network, store=harness.store)
        assert harness.node.queries.tip.hash == NEW_BRANCH[-1].hash


def test_upgraded_node_disconnects_old_peers_just_before_activation() -> None:
    harness = PeerHarness(NEW)
    for block in TRUNK[:-1]:
        assert harness.request(SubmitBlock(block.raw)) is None
    harness.wait(10)
    old, new = harness.connect_peer(), upgraded_peer(harness)
    reason = "the rules of this network change at block 5, in 2 blocks: get its new chain spec, and update"
    assert old.farewell == ("other_rules", reason)
    returning = harness.connect_peer(old.address.host)
    assert returning.farewell is None, "a host gets this goodbye once a day"
    assert harness.node.queries.warnings() == ["peers that do not follow the new rules from block 5 on: 1"]
    assert harness.request(SubmitBlock(TRUNK[-1].raw)) is None
    assert returning.farewell is not None
    assert returning.farewell[1].startswith("the rules of this network changed at block 5")
    assert harness.request(SubmitBlock(NEW_BRANCH[0].raw)) is None
    assert new.farewell is None
    assert new.closed is None
    assert harness.node.queries.warnings() == ["peers that do not follow the new rules from block 5 on: 1"]


def test_node_without_the_upgrade_warns_before_activation() -> None:
    harness = PeerHarness(OLD)
    peer = upgraded_peer(harness)
    (warning,) = harness.node.queries.warnings()
    assert warning == "peers have new rules from block 5 on, which this node lacks: get the network's new chain spec"
    assert warning in logged_warnings(harness)
    assert peer.farewell is None
    peer.leave()
    assert harness.node.queries.warnings() == [warning], "the warning stays after the peer has left"


def test_template_at_the_activation_height_has_the_mark() -> None:
    harness = PeerHarness(NEW)
    for block in TRUNK:
        assert harness.request(SubmitBlock(block.raw)) is None
    template = harness.request(GetTemplate())
    assert isinstance(template, BlockTemplate)
    coinbase = template.coinbase(bytes(32), b"x" * 32)
    solved = next(
        block
        for nonce in range(1000)
        if int.from_bytes((block := template.block(coinbase, template.time, nonce)).hash, "little") <= template.target
    )
    assert harness.request(SubmitBlock(solved.raw)) is None
    assert solved.is_marked


def test_node_without_the_upgrade_keeps_its_upgraded_peers() -> None:
    """The upgraded peers decide when to disconnect. Until then, the node can fetch the earlier blocks from them."""
    harness = PeerHarness(OLD)
    peer = upgraded_peer(harness)
    for block in [*TRUNK, *OLD_BRANCH[:2]]:
        assert harness.request(SubmitBlock(block.raw)) is None
    assert (peer.farewell, peer.closed) == (None, None)


@pytest.mark.parametrize(
    ("network", "theirs", "ours"), [(OLD, UPGRADE_HELLO, None), (NEW, None, UPGRADE_HELLO)], ids=["ahead", "behind"]
)
def test_warning_ends_when_the_peer_returns_with_our_rules(network: Network, theirs: Any, ours: Any) -> None:
    harness = PeerHarness(network)
    peer = harness.connect_peer(ready=False)
    peer.greet(named=theirs, listen_port=4000)
    peer.leave()
    harness.connect_peer(ready=False).greet(named=ours, listen_port=4000)
    harness.connect_peer(peer.address.host, ready=False).greet(named=ours, listen_port=4001)
    assert len(harness.node.queries.warnings()) == 1, "peers with another host or port do not end the warning"
    harness.connect_peer(peer.address.host, ready=False).greet(named=ours, listen_port=4000)
    assert harness.node.queries.warnings() == []


def test_warning_ends_if_the_peer_reconnects_before_disconnecting() -> None:
    harness = PeerHarness(OLD)
    stale = upgraded_peer(harness)
    harness.connect_peer(stale.address.host)
    stale.leave()
    assert harness.node.queries.warnings() == []


def test_warning_ends_a_day_after_the_peer_was_last_seen() -> None:
    harness = PeerHarness(OLD)
    first = upgraded_peer(harness)
    first.leave()
    harness.move_clock(harness.wall_s + 23 * 3600)
    returning = harness.connect_peer(first.address.host, ready=False)
    returning.greet(named=UPGRADE_HELLO)
    returning.leave()
    harness.move_clock(harness.wall_s + 24 * 3600 - 1)
    assert len(harness.node.queries.warnings()) == 1
    harness.wait(1)
    assert harness.node.queries.warnings() == []
    upgraded_peer(harness)
    assert len(logged_warnings(harness)) == 2, "the warning is logged each time it begins, and not for each connection"


def test_peer_that_keeps_dialling_counts_once() -> None:
    harness = PeerHarness(NEW)
    for block in TRUNK:
        assert harness.request(SubmitBlock(block.raw)) is None
    for _ in range(3):
        assert harness.connect_peer("203.0.113.9").closed is not None
    assert harness.node.queries.warnings() == ["peers that do not follow the new rules from block 5 on: 1"]


def test_moved_upgrade_calls_neither_side_outdated() -> None:
    postponed = replace(OLD, upgrades=({"height": 500, "max_block_bytes": 100_000},))
    for ours, theirs in ((NEW, postponed), (postponed, NEW)):
        harness, height = PeerHarness(ours), theirs.upgrades[0]["height"]
        harness.connect_peer(ready=False).greet(named={"upgrades": [[height, theirs.rules_at(height).mark]]})
        (warning,) = harness.node.queries.warnings()
        assert warning.startswith("peers with other rules than this node from block 5 on: 1. Compare [upgrades]")
