"""A node that is far behind commits many small blocks at once, but never holds them back for long."""

from __future__ import annotations

from functools import cache

import pytest

from pychain.base.time import NS
from pychain.node.commit_pace import FAR_BEHIND_BLOCKS, INTERVAL_NS, MAX_INTERVAL_NS
from pychain.node.inputs import Stop
from pychain.node.requests import SubmitBlock
from pychain.testing.chainspec.forge import Forged, genesis
from tests.node.test_sync_fetching import NETWORK, blocks_in_flight, height, serve_blocks_in_flight, stalling_peer
from tests.support.puppet import ChainPuppet, PeerHarness, forge_chain


@cache
def chain() -> list[Forged]:
    return forge_chain(NETWORK, genesis(NETWORK), FAR_BEHIND_BLOCKS + 100)


@pytest.fixture
def peer() -> ChainPuppet:
    """A peer that has delivered the first 16 blocks of a long chain, and now stalls."""
    peer = stalling_peer(PeerHarness(NETWORK), chain())
    serve_blocks_in_flight(peer)
    assert len(peer.served) == 16
    assert height(peer.harness) == 0
    return peer


def test_held_blocks_are_committed_after_the_interval_despite_a_stall(peer: ChainPuppet) -> None:
    peer.harness.wait(INTERVAL_NS / NS)
    assert height(peer.harness) == 16


def test_blocks_that_trickle_in_are_held_longer_but_not_for_ever(peer: ChainPuppet) -> None:
    steps = MAX_INTERVAL_NS // (INTERVAL_NS // 2)
    for _ in range(steps):
        assert height(peer.harness) == 0
        peer.serve(blocks_in_flight(peer)[0])
        peer.harness.wait(INTERVAL_NS / 2 / NS)
    assert height(peer.harness) == 16 + steps


def test_stop_commits_the_held_blocks(peer: ChainPuppet) -> None:
    peer.harness.feed(Stop())
    assert peer.harness.stopped is not None
    assert peer.harness.store.tip() == chain()[15].hash


def test_blocks_near_the_end_of_a_sync_are_committed_at_once(peer: ChainPuppet) -> None:
    """After block 100 the node lacks only `FAR_BEHIND_BLOCKS` blocks, so it stops delaying its commits."""
    for _ in range(100 - 16):
        peer.serve(blocks_in_flight(peer)[0])
    assert height(peer.harness) == 100


def test_submitted_block_is_committed_at_once_when_no_download_is_running(peer: ChainPuppet) -> None:
    peer.leave()
    assert peer.harness.request(SubmitBlock(chain()[16].raw)) is None
    assert height(peer.harness) == 17
