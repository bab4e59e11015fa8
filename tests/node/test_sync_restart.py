"""A crash or a stop in the middle of a sync: after a restart it continues from the disk and fetches nothing twice."""

from __future__ import annotations

import pytest

from pychain.node.effects import Commit
from pychain.node.inputs import Stop
from pychain.testing.chainspec.forge import genesis
from pychain.testing.chainspec.network import Network
from tests.support.networks import audit_books
from tests.support.puppet import BLOCK, ChainPuppet, Stage, grow

NETWORK = Network()
ROOT = genesis(NETWORK)
CHAIN = grow(NETWORK, ROOT, 400)


def tip(stage: Stage) -> bytes:
    return stage.node.queries.tip.hash


def height(stage: Stage) -> int:
    return stage.node.queries.tip.height


def serve_and_stall(stage: Stage, count: int) -> ChainPuppet:
    """Connect a peer that serves `count` blocks and then stalls."""
    peer = stage.chain_puppet(CHAIN, ready=False)
    peer.silent = {"want"}
    peer.greet()
    while len(peer.served) < count:
        in_flight = [block_hash for block_hash in peer.wanted(BLOCK) if block_hash not in set(peer.served)]
        for block_hash in in_flight[: count - len(peer.served)]:
            peer.serve(block_hash)
    return peer


@pytest.mark.parametrize("count", [1, 16, 100, 399])
def test_sync_continues_after_a_crash(count: int) -> None:
    crashed = Stage(NETWORK)
    peer_before = serve_and_stall(crashed, count)
    assert height(crashed) == count
    crashed.store.crash()
    restarted = Stage(NETWORK, store=crashed.store)
    assert height(restarted) == count
    assert restarted.node.queries.best_header.height == 400, "the headers are kept too"
    peer_after = restarted.chain_puppet(CHAIN)
    assert tip(restarted) == CHAIN[-1].hash
    assert peer_before.served + peer_after.served == [block.hash for block in CHAIN]
    audit_books(restarted.node.queries, restarted.store)


@pytest.mark.parametrize("missing", [1, 5, 399])
def test_peer_serves_its_part_of_a_known_longer_chain(missing: int) -> None:
    """The peer answers our header request with no headers, because the locator already covers its whole chain."""
    first = Stage(NETWORK)
    serve_and_stall(first, 0).leave()
    first.store.crash()
    second = Stage(NETWORK, store=first.store)
    assert second.node.queries.best_header.height == 400
    second.chain_puppet(CHAIN[:-missing])
    assert height(second) == 400 - missing


def test_uncommitted_blocks_are_fetched_again_after_a_crash() -> None:
    stage = Stage(NETWORK)
    serve_and_stall(stage, 50).leave()
    stage.held_back = (Commit,)
    serve_and_stall(stage, 30)
    assert height(stage) == 50
    stage.store.crash()
    restarted = Stage(NETWORK, store=stage.store)
    assert height(restarted) == 50
    peer = restarted.chain_puppet(CHAIN)
    assert tip(restarted) == CHAIN[-1].hash
    assert peer.served == [block.hash for block in CHAIN[50:]]


def test_out_of_order_blocks_survive_a_crash() -> None:
    """Bodies above a gap are on the disk: after a restart only those of the gap are missing."""
    stage = Stage(NETWORK)
    peer = serve_and_stall(stage, 0)
    in_flight = peer.wanted(BLOCK)
    for block_hash in in_flight[5:]:
        peer.serve(block_hash)
    assert height(stage) == 0
    stage.store.crash()
    restarted = Stage(NETWORK, store=stage.store)
    other = restarted.chain_puppet(CHAIN)
    assert tip(restarted) == CHAIN[-1].hash
    assert not set(other.served) & set(in_flight[5:])
    assert set(in_flight[:5]) <= set(other.served)


def test_stop_during_a_sync_keeps_every_connected_block() -> None:
    stage = Stage(NETWORK)
    stage.held_back = (Commit,)
    peer = serve_and_stall(stage, 60)
    stage.deliver(Stop())
    stage.release()
    assert stage.stopped is not None
    assert peer.closed
    restarted = Stage(NETWORK, store=stage.store)
    assert height(restarted) == 60
    assert restarted.chain_puppet(CHAIN).served == [block.hash for block in CHAIN[60:]]


def test_sync_recovers_from_a_crash_at_every_commit() -> None:
    """The crash comes after any number of durable commits, while the next commit is in progress."""
    for commits in range(25):
        commits_left = commits
        stage = Stage(NETWORK, held_back=(Commit,))
        peer = stage.chain_puppet(CHAIN[:12], ready=False)
        peer.silent = {"want"}
        peer.greet()
        for block in CHAIN[:12]:
            peer.serve(block.hash)
            for _ in range(2):
                if commits_left and stage.held:
                    stage.step()
                    commits_left -= 1
        for commit in stage.held:
            assert isinstance(commit, Commit)
            stage.store.start(commit.batch)
        announced = stage.node.queries.tip
        stage.store.crash()
        restarted = Stage(NETWORK, store=stage.store)
        assert restarted.node.queries.tip.work >= announced.work
        restarted.chain_puppet(CHAIN[:12])
        assert tip(restarted) == CHAIN[11].hash
        audit_books(restarted.node.queries, restarted.store)
    assert announced.height == 12
