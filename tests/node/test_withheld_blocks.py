"""When no peer delivers the blocks of a heavier chain of headers, the node follows the best chain that it can get."""

from __future__ import annotations

from collections.abc import Sequence

import pytest

from pychain.testing.chainspec.forge import Forged, forge, genesis
from pychain.testing.chainspec.network import Network
from tests.support.puppet import BLOCK, MOST_WORK, ChainPuppet, Stage, grow
from tests.support.upgrades import logged_warnings, submit, tip, warnings

NETWORK = Network()
ROOT = genesis(NETWORK)
TRUNK = grow(NETWORK, ROOT, 3, "trunk")


@pytest.fixture
def stage() -> Stage:
    return Stage(NETWORK)


def withholder_of_new_chain(stage: Stage, length: int) -> ChainPuppet:
    """Connect a peer that serves the headers of a new chain with `length` blocks, but none of its blocks."""
    liar = stage.chain_puppet(grow(NETWORK, ROOT, length, "withheld"), ready=False)
    liar.silent = {"want"}
    liar.greet()
    return liar


def test_block_relay_resumes_after_withheld_blocks_time_out(stage: Stage) -> None:
    honest = stage.chain_puppet(TRUNK)
    listener = stage.puppet()
    withholder_of_new_chain(stage, 30)
    assert stage.node.queries.sync().behind
    stage.wait(125)
    assert not stage.node.queries.sync().behind
    new_block = forge(NETWORK, "news", TRUNK[-1])
    listener.take("headers")
    honest.follow([*TRUNK, new_block])
    honest.announce(new_block)
    assert stage.node.queries.tip.hash == new_block.hash
    assert [new_block.header] in [fields[0] for fields in listener.take("headers")]


def test_slow_sync_still_counts_as_being_behind(stage: Stage) -> None:
    """The node stops waiting for a chain after 60 s without a block, so one block every 50 s is enough."""
    slow = withholder_of_new_chain(stage, 30)
    for block in slow.chain[1:5]:
        stage.wait(50)
        assert stage.node.queries.sync().behind
        slow.serve(block.hash)


# --- a lighter branch that a peer delivers

HEAVY = [*TRUNK, *grow(NETWORK, TRUNK[-1], 90, "heavy")]
LIGHT = [*TRUNK, *grow(NETWORK, TRUNK[-1], 60, "light")]
TIMEOUT_S = 20
"""The time after which a block request fails."""


def connect_withholder(stage: Stage, chain: Sequence[Forged] = HEAVY) -> ChainPuppet:
    """Connect a peer that serves the headers of `chain`, but none of its blocks."""
    peer = stage.chain_puppet(chain, ready=False)
    peer.silent = {"want"}
    peer.greet()
    return peer


def test_headers_of_a_departed_peer_do_not_block_a_lighter_branch(stage: Stage) -> None:
    connect_withholder(stage).leave()
    stage.chain_puppet(LIGHT)
    assert tip(stage) == LIGHT[-1].hash


def test_headers_from_before_a_restart_do_not_block_a_lighter_branch(stage: Stage) -> None:
    connect_withholder(stage)
    stage = Stage(NETWORK, store=stage.store)
    assert stage.node.queries.best_header.hash == HEAVY[-1].hash
    stage.chain_puppet(LIGHT)
    assert tip(stage) == LIGHT[-1].hash


def test_headers_of_a_pruned_peer_do_not_block_a_lighter_branch(stage: Stage) -> None:
    pruned = stage.chain_puppet(HEAVY, ready=False)
    pruned.lacks = {block.hash for block in HEAVY[:50]}
    pruned.greet()
    stage.chain_puppet(LIGHT)
    assert tip(stage) == LIGHT[-1].hash
    pruned.lacks.clear()
    stage.wait(61)
    assert tip(stage) == HEAVY[-1].hash, "the node keeps requesting the heavier branch"


def test_reconnecting_withholders_do_not_block_a_lighter_branch(stage: Stage) -> None:
    submit(stage, TRUNK)
    peers = [connect_withholder(stage)]
    stage.chain_puppet(LIGHT)
    for _ in range(TIMEOUT_S + 2):
        peers.append(connect_withholder(stage))
        peers.pop(0).leave()
        stage.wait(1)
    assert tip(stage) == LIGHT[-1].hash


def test_several_withheld_branches_do_not_block_a_lighter_branch(stage: Stage) -> None:
    submit(stage, TRUNK)
    connect_withholder(stage)
    connect_withholder(stage, [*TRUNK, *grow(NETWORK, TRUNK[-1], 80, "second")])
    stage.chain_puppet(LIGHT)
    stage.wait(2 * TIMEOUT_S + 1)
    assert tip(stage) == LIGHT[-1].hash


def test_stalled_heavier_branch_is_fetched_once_a_peer_has_it(stage: Stage) -> None:
    submit(stage, TRUNK)
    connect_withholder(stage).leave()
    stage.wait(TIMEOUT_S)
    connect_withholder(stage, LIGHT)
    stage.chain_puppet(HEAVY)
    stage.wait(1)
    assert stage.node.queries.tip.height > len(TRUNK)


def test_pending_header_request_does_not_block_the_lighter_peer(stage: Stage) -> None:
    connect_withholder(stage).leave()
    stage.puppet(ready=False).greet(work=MOST_WORK)
    stage.chain_puppet(LIGHT)
    assert tip(stage) == LIGHT[-1].hash


def test_peer_that_switched_to_a_lighter_branch_is_followed(stage: Stage) -> None:
    """Its operator has invalidated the heavier branch, whose blocks this node had not fetched yet."""
    peer = connect_withholder(stage)
    peer.silent.clear()
    peer.follow(LIGHT)
    peer.announce(*LIGHT)
    stage.wait(TIMEOUT_S + 1)
    assert tip(stage) == LIGHT[-1].hash


def test_lighter_branch_is_not_fetched_while_the_best_one_arrives(stage: Stage) -> None:
    submit(stage, TRUNK)
    slow = connect_withholder(stage)
    light = stage.chain_puppet(LIGHT)
    for block in HEAVY[3:6]:
        stage.wait(TIMEOUT_S - 1)
        slow.serve(block.hash)
    assert light.served == []


def test_node_warns_until_the_withheld_blocks_arrive(stage: Stage) -> None:
    connect_withholder(stage).leave()
    stage.chain_puppet(LIGHT)
    listener = stage.puppet()
    stage.wait(59)
    assert warnings(stage) == []
    stage.wait(1)
    (warning,) = warnings(stage)
    assert "up to block 93 have more work than this node's chain, but no peer delivers their block 4 (" in warning
    assert logged_warnings(stage) == [warning]
    assert not stage.node.queries.sync().behind
    assert [BLOCK, [LIGHT[-1].hash]] in listener.all("inv"), "the tip is announced when the sync ends"
    stage.chain_puppet(HEAVY)
    assert tip(stage) == HEAVY[-1].hash
    [remaining] = warnings(stage)
    assert "deep reorganisation" in remaining


def test_restarted_node_without_peers_stops_waiting_after_a_minute(stage: Stage) -> None:
    connect_withholder(stage)
    stage = Stage(NETWORK, store=stage.store)
    assert stage.node.queries.sync().behind
    stage.wait(60)
    assert not stage.node.queries.sync().behind
    assert len(warnings(stage)) == 1


def test_fetching_the_lighter_branch_counts_as_a_sync(stage: Stage) -> None:
    submit(stage, TRUNK)
    connect_withholder(stage).leave()
    stage.wait(60)
    assert not stage.node.queries.sync().behind
    connect_withholder(stage, LIGHT)
    assert stage.node.queries.sync().behind
