"""When no peer delivers the blocks of a heavier chain of headers, the node follows the best chain that it can get."""

from __future__ import annotations

from collections.abc import Sequence

import pytest

from pychain.testing.chainspec.forge import Forged, forge, genesis
from pychain.testing.chainspec.network import Network
from tests.support.puppet import BLOCK, MAX_WORK, ChainPuppet, PeerHarness, forge_chain
from tests.support.upgrades import logged_warnings, submit, tip, warnings

NETWORK = Network()
ROOT = genesis(NETWORK)
TRUNK = forge_chain(NETWORK, ROOT, 3, "trunk")


@pytest.fixture
def harness() -> PeerHarness:
    return PeerHarness(NETWORK)


def withholder_of_new_chain(harness: PeerHarness, length: int) -> ChainPuppet:
    """Connect a peer that serves the headers of a new chain with `length` blocks, but none of its blocks."""
    liar = harness.connect_chain_peer(forge_chain(NETWORK, ROOT, length, "withheld"), ready=False)
    liar.silent = {"want"}
    liar.greet()
    return liar


def test_block_relay_resumes_after_withheld_blocks_time_out(harness: PeerHarness) -> None:
    honest = harness.connect_chain_peer(TRUNK)
    listener = harness.connect_peer()
    withholder_of_new_chain(harness, 30)
    assert harness.node.queries.sync().behind
    harness.wait(125)
    assert not harness.node.queries.sync().behind
    new_block = forge(NETWORK, "news", TRUNK[-1])
    listener.take("headers")
    honest.follow([*TRUNK, new_block])
    honest.announce(new_block)
    assert harness.node.queries.tip.hash == new_block.hash
    assert [new_block.header] in [fields[0] for fields in listener.take("headers")]


def test_slow_sync_still_counts_as_being_behind(harness: PeerHarness) -> None:
    """The node stops waiting for a chain after 60 s without a block, so one block every 50 s is enough."""
    slow = withholder_of_new_chain(harness, 30)
    for block in slow.chain[1:5]:
        harness.wait(50)
        assert harness.node.queries.sync().behind
        slow.serve(block.hash)


# --- a lighter branch that a peer delivers

HEAVY = [*TRUNK, *forge_chain(NETWORK, TRUNK[-1], 90, "heavy")]
LIGHT = [*TRUNK, *forge_chain(NETWORK, TRUNK[-1], 60, "light")]
TIMEOUT_S = 20
"""The time after which a block request fails."""


def connect_withholder(harness: PeerHarness, chain: Sequence[Forged] = HEAVY) -> ChainPuppet:
    """Connect a peer that serves the headers of `chain`, but none of its blocks."""
    peer = harness.connect_chain_peer(chain, ready=False)
    peer.silent = {"want"}
    peer.greet()
    return peer


def test_headers_of_a_departed_peer_do_not_block_a_lighter_branch(harness: PeerHarness) -> None:
    connect_withholder(harness).leave()
    harness.connect_chain_peer(LIGHT)
    assert tip(harness) == LIGHT[-1].hash


def test_headers_from_before_a_restart_do_not_block_a_lighter_branch(harness: PeerHarness) -> None:
    connect_withholder(harness)
    harness = PeerHarness(NETWORK, store=harness.store)
    assert harness.node.queries.best_header.hash == HEAVY[-1].hash
    harness.connect_chain_peer(LIGHT)
    assert tip(harness) == LIGHT[-1].hash


def test_headers_of_a_pruned_peer_do_not_block_a_lighter_branch(harness: PeerHarness) -> None:
    pruned = harness.connect_chain_peer(HEAVY, ready=False)
    pruned.lacks = {block.hash for block in HEAVY[:50]}
    pruned.greet()
    harness.connect_chain_peer(LIGHT)
    assert tip(harness) == LIGHT[-1].hash
    pruned.lacks.clear()
    harness.wait(61)
    assert tip(harness) == HEAVY[-1].hash, "the node keeps requesting the heavier branch"


def test_reconnecting_withholders_do_not_block_a_lighter_branch(harness: PeerHarness) -> None:
    submit(harness, TRUNK)
    peers = [connect_withholder(harness)]
    harness.connect_chain_peer(LIGHT)
    for _ in range(TIMEOUT_S + 2):
        peers.append(connect_withholder(harness))
        peers.pop(0).leave()
        harness.wait(1)
    assert tip(harness) == LIGHT[-1].hash


def test_several_withheld_branches_do_not_block_a_lighter_branch(harness: PeerHarness) -> None:
    submit(harness, TRUNK)
    connect_withholder(harness)
    connect_withholder(harness, [*TRUNK, *forge_chain(NETWORK, TRUNK[-1], 80, "second")])
    harness.connect_chain_peer(LIGHT)
    harness.wait(2 * TIMEOUT_S + 1)
    assert tip(harness) == LIGHT[-1].hash


def test_stalled_heavier_branch_is_fetched_once_a_peer_has_it(harness: PeerHarness) -> None:
    submit(harness, TRUNK)
    connect_withholder(harness).leave()
    harness.wait(TIMEOUT_S)
    connect_withholder(harness, LIGHT)
    harness.connect_chain_peer(HEAVY)
    harness.wait(1)
    assert harness.node.queries.tip.height > len(TRUNK)


def test_pending_header_request_does_not_block_the_lighter_peer(harness: PeerHarness) -> None:
    connect_withholder(harness).leave()
    harness.connect_peer(ready=False).greet(work=MAX_WORK)
    harness.connect_chain_peer(LIGHT)
    assert tip(harness) == LIGHT[-1].hash


def test_peer_that_switched_to_a_lighter_branch_is_followed(harness: PeerHarness) -> None:
    """Its operator has invalidated the heavier branch, whose blocks this node had not fetched yet."""
    peer = connect_withholder(harness)
    peer.silent.clear()
    peer.follow(LIGHT)
    peer.announce(*LIGHT)
    harness.wait(TIMEOUT_S + 1)
    assert tip(harness) == LIGHT[-1].hash


def test_lighter_branch_is_not_fetched_while_the_best_one_arrives(harness: PeerHarness) -> None:
    submit(harness, TRUNK)
    slow = connect_withholder(harness)
    light = harness.connect_chain_peer(LIGHT)
    for block in HEAVY[3:6]:
        harness.wait(TIMEOUT_S - 1)
        slow.serve(block.hash)
    assert light.served == []


def test_node_warns_until_the_withheld_blocks_arrive(harness: PeerHarness) -> None:
    connect_withholder(harness).leave()
    harness.connect_chain_peer(LIGHT)
    listener = harness.connect_peer()
    harness.wait(59)
    assert warnings(harness) == []
    harness.wait(1)
    (warning,) = warnings(harness)
    assert "up to block 93 have more work than this node's chain, but no peer delivers their block 4 (" in warning
    assert logged_warnings(harness) == [warning]
    assert not harness.node.queries.sync().behind
    assert [BLOCK, [LIGHT[-1].hash]] in listener.all("inv"), "the tip is announced when the sync ends"
    harness.connect_chain_peer(HEAVY)
    assert tip(harness) == HEAVY[-1].hash
    [remaining] = warnings(harness)
    assert "deep reorganisation" in remaining


def test_restarted_node_without_peers_stops_waiting_after_a_minute(harness: PeerHarness) -> None:
    connect_withholder(harness)
    harness = PeerHarness(NETWORK, store=harness.store)
    assert harness.node.queries.sync().behind
    harness.wait(60)
    assert not harness.node.queries.sync().behind
    assert len(warnings(harness)) == 1


def test_fetching_the_lighter_branch_counts_as_a_sync(harness: PeerHarness) -> None:
    submit(harness, TRUNK)
    connect_withholder(harness).leave()
    harness.wait(60)
    assert not harness.node.queries.sync().behind
    connect_withholder(harness, LIGHT)
    assert harness.node.queries.sync().behind
