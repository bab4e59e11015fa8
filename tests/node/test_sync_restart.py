"""A crash or a stop in the middle of a sync: after a restart it continues from the disk and fetches nothing twice."""

from __future__ import annotations

import pytest

from pychain.node.effects import Commit
from pychain.node.inputs import Stop
from pychain.testing.chainspec.forge import genesis
from pychain.testing.chainspec.network import Network
from tests.support.networks import assert_accounts_consistent
from tests.support.puppet import BLOCK, ChainPuppet, PeerHarness, forge_chain

NETWORK = Network()
ROOT = genesis(NETWORK)
CHAIN = forge_chain(NETWORK, ROOT, 400)


def tip(harness: PeerHarness) -> bytes:
    return harness.node.queries.tip.hash


def height(harness: PeerHarness) -> int:
    return harness.node.queries.tip.height


def serve_and_stall(harness: PeerHarness, count: int) -> ChainPuppet:
    """Connect a peer that serves `count` blocks and then stalls."""
    peer = harness.connect_chain_peer(CHAIN, ready=False)
    peer.silent = {"want"}
    peer.greet()
    while len(peer.served) < count:
        in_flight = [block_hash for block_hash in peer.wanted(BLOCK) if block_hash not in set(peer.served)]
        for block_hash in in_flight[: count - len(peer.served)]:
            peer.serve(block_hash)
    return peer


@pytest.mark.parametrize("count", [1, 16, 100, 399])
def test_sync_continues_after_a_crash(count: int) -> None:
    crashed = PeerHarness(NETWORK)
    peer_before = serve_and_stall(crashed, count)
    assert height(crashed) == count
    crashed.store.crash()
    restarted = PeerHarness(NETWORK, store=crashed.store)
    assert height(restarted) == count
    assert restarted.node.queries.best_header.height == 400, "the headers are kept too"
    peer_after = restarted.connect_chain_peer(CHAIN)
    assert tip(restarted) == CHAIN[-1].hash
    assert peer_before.served + peer_after.served == [block.hash for block in CHAIN]
    assert_accounts_consistent(restarted.node.queries, restarted.store)


@pytest.mark.parametrize("missing", [1, 5, 399])
def test_peer_serves_its_part_of_a_known_longer_chain(missing: int) -> None:
    """The peer answers our header request with no headers, because the locator already covers its whole chain."""
    first = PeerHarness(NETWORK)
    serve_and_stall(first, 0).leave()
    first.store.crash()
    second = PeerHarness(NETWORK, store=first.store)
    assert second.node.queries.best_header.height == 400
    second.connect_chain_peer(CHAIN[:-missing])
    assert height(second) == 400 - missing


def test_uncommitted_blocks_are_fetched_again_after_a_crash() -> None:
    harness = PeerHarness(NETWORK)
    serve_and_stall(harness, 50).leave()
    harness.held_back = (Commit,)
    serve_and_stall(harness, 30)
    assert height(harness) == 50
    harness.store.crash()
    restarted = PeerHarness(NETWORK, store=harness.store)
    assert height(restarted) == 50
    peer = restarted.connect_chain_peer(CHAIN)
    assert tip(restarted) == CHAIN[-1].hash
    assert peer.served == [block.hash for block in CHAIN[50:]]


def test_out_of_order_blocks_survive_a_crash() -> None:
    """Bodies above a gap are on the disk: after a restart only those of the gap are missing."""
    harness = PeerHarness(NETWORK)
    peer = serve_and_stall(harness, 0)
    in_flight = peer.wanted(BLOCK)
    for block_hash in in_flight[5:]:
        peer.serve(block_hash)
    assert height(harness) == 0
    harness.store.crash()
    restarted = PeerHarness(NETWORK, store=harness.store)
    other = restarted.connect_chain_peer(CHAIN)
    assert tip(restarted) == CHAIN[-1].hash
    assert not set(other.served) & set(in_flight[5:])
    assert set(in_flight[:5]) <= set(other.served)


def test_stop_during_a_sync_keeps_every_connected_block() -> None:
    harness = PeerHarness(NETWORK)
    harness.held_back = (Commit,)
    peer = serve_and_stall(harness, 60)
    harness.deliver(Stop())
    harness.release()
    assert harness.stopped is not None
    assert peer.closed
    restarted = PeerHarness(NETWORK, store=harness.store)
    assert height(restarted) == 60
    assert restarted.connect_chain_peer(CHAIN).served == [block.hash for block in CHAIN[60:]]


def test_sync_recovers_from_a_crash_at_every_commit() -> None:
    """The crash comes after any number of durable commits, while the next commit is in progress."""
    for commits in range(25):
        commits_left = commits
        harness = PeerHarness(NETWORK, held_back=(Commit,))
        peer = harness.connect_chain_peer(CHAIN[:12], ready=False)
        peer.silent = {"want"}
        peer.greet()
        for block in CHAIN[:12]:
            peer.serve(block.hash)
            for _ in range(2):
                if commits_left and harness.held:
                    harness.execute_oldest_held()
                    commits_left -= 1
        for commit in harness.held:
            assert isinstance(commit, Commit)
            harness.store.start(commit.batch)
        announced = harness.node.queries.tip
        harness.store.crash()
        restarted = PeerHarness(NETWORK, store=harness.store)
        assert restarted.node.queries.tip.work >= announced.work
        restarted.connect_chain_peer(CHAIN[:12])
        assert tip(restarted) == CHAIN[11].hash
        assert_accounts_consistent(restarted.node.queries, restarted.store)
    assert announced.height == 12
