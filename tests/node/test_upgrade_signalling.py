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
from tests.support.puppet import Puppet, Stage, grow

ACTIVATION_HEIGHT = 5
OLD = Network(max_block_bytes=50_000)
NEW = replace(OLD, upgrades=({"height": ACTIVATION_HEIGHT, "max_block_bytes": 100_000},))
ROOT = genesis(OLD)
TRUNK = grow(OLD, ROOT, ACTIVATION_HEIGHT - 1)
OLD_BRANCH = grow(OLD, TRUNK[-1], 500, "old")
NEW_BRANCH = grow(NEW, TRUNK[-1], 3, "new")
UPGRADE_HELLO = {"upgrades": [[ACTIVATION_HEIGHT, NEW.rules_at(ACTIVATION_HEIGHT).mark]]}


def logged_warnings(stage: Stage) -> list[str]:
    return [event.text for event in stage.events if isinstance(event, Notice) and event.level == "warning"]


def upgraded_peer(stage: Stage) -> Puppet:
    """Connect a peer that has the upgrade."""
    peer = stage.puppet(ready=False)
    peer.greet(named=UPGRADE_HELLO)
    return peer


def test_late_upgrader_returns_to_the_upgraded_chain() -> None:
    """The node has the old branch, which has more work, and has refused the new branch."""
    late = Stage(OLD)
    late.chain_puppet([*TRUNK, *OLD_BRANCH]).leave()
    late.chain_puppet([*TRUNK, *NEW_BRANCH])
    assert late.node.queries.tip.hash == OLD_BRANCH[-1].hash
    upgraded = Stage(NEW, store=late.store)
    assert upgraded.node.queries.tip.hash == TRUNK[-1].hash, "the node has disconnected the old branch"
    peer = upgraded.chain_puppet(ready=False)
    peer.follow([*TRUNK, *NEW_BRANCH])
    peer.greet(named=UPGRADE_HELLO, work=2**250)
    upgraded.wait(5)
    assert upgraded.node.queries.tip.hash == NEW_BRANCH[-1].hash
    assert not set(peer.served) & {block.hash for block in TRUNK}, "stored blocks are not fetched again"
    restarted = Stage(NEW, store=upgraded.store)
    assert restarted.node.queries.tip.hash == NEW_BRANCH[-1].hash


def test_spec_without_a_passed_upgrade_is_refused() -> None:
    upgraded = Stage(NEW)
    upgraded.chain_puppet(ready=False).greet(named=UPGRADE_HELLO)
    for block in [*TRUNK, *NEW_BRANCH]:
        assert upgraded.ask(SubmitBlock(block.raw)) is None
    with pytest.raises(ConfigError, match=r"changed its rules at block 5, .* it is an older file"):
        Stage(OLD, store=upgraded.store)


def test_shared_accounts_from_block_1_keep_the_stored_chain() -> None:
    """The nodes of a development network have shared accounts as soon as they are updated."""
    shared = replace(NEW, upgrades=({"height": 1, "shared_accounts": True}, *NEW.upgrades))
    assert shared.rules_at(ACTIVATION_HEIGHT).mark == NEW.rules_at(ACTIVATION_HEIGHT).mark
    stage = Stage(NEW)
    for block in [*TRUNK, *NEW_BRANCH]:
        assert stage.ask(SubmitBlock(block.raw)) is None
    for network in (shared, NEW):
        stage = Stage(network, store=stage.store)
        assert stage.node.queries.tip.hash == NEW_BRANCH[-1].hash


def test_upgraded_node_disconnects_old_peers_just_before_activation() -> None:
    stage = Stage(NEW)
    for block in TRUNK[:-1]:
        assert stage.ask(SubmitBlock(block.raw)) is None
    stage.wait(10)
    old, new = stage.puppet(), upgraded_peer(stage)
    reason = "the rules of this network change at block 5, in 2 blocks: get its new chain spec, and update"
    assert old.farewell == ("other_rules", reason)
    returning = stage.puppet(old.address.host)
    assert returning.farewell is None, "a host gets this goodbye once a day"
    assert stage.node.queries.warnings() == ["peers that do not follow the new rules from block 5 on: 1"]
    assert stage.ask(SubmitBlock(TRUNK[-1].raw)) is None
    assert returning.farewell is not None
    assert returning.farewell[1].startswith("the rules of this network changed at block 5")
    assert stage.ask(SubmitBlock(NEW_BRANCH[0].raw)) is None
    assert new.farewell is None
    assert new.closed is None
    assert stage.node.queries.warnings() == ["peers that do not follow the new rules from block 5 on: 1"]


def test_node_without_the_upgrade_warns_before_activation() -> None:
    stage = Stage(OLD)
    peer = upgraded_peer(stage)
    (warning,) = stage.node.queries.warnings()
    assert warning == "peers have new rules from block 5 on, which this node lacks: get the network's new chain spec"
    assert warning in logged_warnings(stage)
    assert peer.farewell is None
    peer.leave()
    assert stage.node.queries.warnings() == [warning], "the warning stays after the peer has left"


def test_template_at_the_activation_height_has_the_mark() -> None:
    stage = Stage(NEW)
    for block in TRUNK:
        assert stage.ask(SubmitBlock(block.raw)) is None
    template = stage.ask(GetTemplate())
    assert isinstance(template, BlockTemplate)
    coinbase = template.coinbase(bytes(32), b"x" * 32)
    solved = next(
        block
        for nonce in range(1000)
        if int.from_bytes((block := template.block(coinbase, template.time, nonce)).hash, "little") <= template.target
    )
    assert stage.ask(SubmitBlock(solved.raw)) is None
    assert solved.is_marked


def test_node_without_the_upgrade_keeps_its_upgraded_peers() -> None:
    """The upgraded peers decide when to disconnect. Until then, the node can fetch the earlier blocks from them."""
    stage = Stage(OLD)
    peer = upgraded_peer(stage)
    for block in [*TRUNK, *OLD_BRANCH[:2]]:
        assert stage.ask(SubmitBlock(block.raw)) is None
    assert (peer.farewell, peer.closed) == (None, None)


@pytest.mark.parametrize(
    ("network", "theirs", "ours"), [(OLD, UPGRADE_HELLO, None), (NEW, None, UPGRADE_HELLO)], ids=["ahead", "behind"]
)
def test_warning_ends_when_the_peer_returns_with_our_rules(network: Network, theirs: Any, ours: Any) -> None:
    stage = Stage(network)
    peer = stage.puppet(ready=False)
    peer.greet(named=theirs, listen_port=4000)
    peer.leave()
    stage.puppet(ready=False).greet(named=ours, listen_port=4000)
    stage.puppet(peer.address.host, ready=False).greet(named=ours, listen_port=4001)
    assert len(stage.node.queries.warnings()) == 1, "peers with another host or port do not end the warning"
    stage.puppet(peer.address.host, ready=False).greet(named=ours, listen_port=4000)
    assert stage.node.queries.warnings() == []


def test_warning_ends_if_the_peer_reconnects_before_disconnecting() -> None:
    stage = Stage(OLD)
    stale = upgraded_peer(stage)
    stage.puppet(stale.address.host)
    stale.leave()
    assert stage.node.queries.warnings() == []


def test_warning_ends_a_day_after_the_peer_was_last_seen() -> None:
    stage = Stage(OLD)
    first = upgraded_peer(stage)
    first.leave()
    stage.move_clock(stage.wall_s + 23 * 3600)
    returning = stage.puppet(first.address.host, ready=False)
    returning.greet(named=UPGRADE_HELLO)
    returning.leave()
    stage.move_clock(stage.wall_s + 24 * 3600 - 1)
    assert len(stage.node.queries.warnings()) == 1
    stage.wait(1)
    assert stage.node.queries.warnings() == []
    upgraded_peer(stage)
    assert len(logged_warnings(stage)) == 2, "the warning is logged each time it begins, and not for each connection"


def test_peer_that_keeps_dialling_counts_once() -> None:
    stage = Stage(NEW)
    for block in TRUNK:
        assert stage.ask(SubmitBlock(block.raw)) is None
    for _ in range(3):
        assert stage.puppet("203.0.113.9").closed is not None
    assert stage.node.queries.warnings() == ["peers that do not follow the new rules from block 5 on: 1"]


def test_moved_upgrade_calls_neither_side_outdated() -> None:
    postponed = replace(OLD, upgrades=({"height": 500, "max_block_bytes": 100_000},))
    for ours, theirs in ((NEW, postponed), (postponed, NEW)):
        stage, height = Stage(ours), theirs.upgrades[0]["height"]
        stage.puppet(ready=False).greet(named={"upgrades": [[height, theirs.rules_at(height).mark]]})
        (warning,) = stage.node.queries.warnings()
        assert warning.startswith("peers with other rules than this node from block 5 on: 1. Compare [upgrades]")
