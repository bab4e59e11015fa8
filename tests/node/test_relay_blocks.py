"""Block relay: new blocks are announced once valid, to peers that do not know them, by the shortest message."""

from __future__ import annotations

import pytest

from pychain.node.effects import Commit
from pychain.node.requests import InvalidateBlock, SubmitBlock
from pychain.testing.chainspec import wire
from pychain.testing.chainspec.forge import Forged, genesis
from pychain.testing.chainspec.network import Network
from tests.support.puppet import BLOCK, NO_STOP, PeerHarness, Puppet, forge_chain

NETWORK = Network()
ROOT = genesis(NETWORK)
CHAIN = forge_chain(NETWORK, ROOT, 30)


@pytest.fixture
def harness() -> PeerHarness:
    return PeerHarness(NETWORK)


def announced_headers(peer: Puppet) -> list[bytes]:
    """Returns the headers that the node announced, in order."""
    return [raw for fields in peer.all("headers") for raw in fields[0]]


def announced_hashes(peer: Puppet) -> list[bytes]:
    return [announced for fields in peer.all("inv") if fields[0] == BLOCK for announced in fields[1]]


def raw_headers(blocks: list[Forged]) -> list[bytes]:
    return [block.header for block in blocks]


def test_block_is_announced_to_all_peers_except_its_sender(harness: PeerHarness) -> None:
    source, others = harness.connect_peer(), [harness.connect_peer() for _ in range(4)]
    source.say("block", CHAIN[0].raw)
    for peer in others:
        assert announced_headers(peer) == [CHAIN[0].header]
    assert announced_headers(source) == []


def test_block_is_not_announced_to_a_peer_that_announced_it(harness: PeerHarness) -> None:
    by_header, by_hash = harness.connect_peer(), harness.connect_peer()
    by_header.announce(CHAIN[0])
    by_hash.say("inv", BLOCK, [CHAIN[0].hash])
    harness.connect_peer().say("block", CHAIN[0].raw)
    assert harness.node.queries.tip.height == 1
    assert announced_headers(by_header) == announced_headers(by_hash) == []


def test_submitted_block_is_announced_to_all_peers(harness: PeerHarness) -> None:
    peers = [harness.connect_peer() for _ in range(3)]
    assert harness.request(SubmitBlock(CHAIN[0].raw)) is None
    assert all(announced_headers(peer) == [CHAIN[0].header] for peer in peers)


def test_each_block_is_announced_once(harness: PeerHarness) -> None:
    peer = harness.connect_peer()
    for block in CHAIN[:10]:
        harness.connect_peer().say("block", block.raw)
        harness.connect_peer().say("block", block.raw)
    assert announced_headers(peer) == raw_headers(CHAIN[:10])


def test_blocks_are_announced_before_they_are_durable(harness: PeerHarness) -> None:
    peer = harness.connect_peer()
    harness.held_back = (Commit,)
    harness.connect_chain_peer(CHAIN[:5])
    assert announced_headers(peer) == raw_headers(CHAIN[:5])


@pytest.mark.parametrize(("count", "by_headers"), [(8, True), (9, False), (30, False)])
def test_many_new_blocks_are_announced_by_the_tip_hash(harness: PeerHarness, count: int, by_headers: bool) -> None:
    """Up to eight blocks are announced by their headers. A reorganisation connects all `count` blocks at once."""
    harness.connect_chain_peer(CHAIN[: count - 1]).leave()
    peer = harness.connect_peer()
    branch = forge_chain(NETWORK, ROOT, count, "branch")
    harness.connect_chain_peer(branch)
    assert harness.node.queries.tip.hash == branch[-1].hash
    assert announced_headers(peer) == (raw_headers(branch) if by_headers else [])
    assert announced_hashes(peer) == ([] if by_headers else [branch[-1].hash])


def test_reorganisation_is_announced_by_the_new_branchs_headers(harness: PeerHarness) -> None:
    harness.connect_chain_peer(CHAIN[:6]).leave()
    peer = harness.connect_peer()
    branch = forge_chain(NETWORK, CHAIN[3], 3, "branch")
    harness.connect_chain_peer([*CHAIN[:4], *branch])
    assert harness.node.queries.tip.hash == branch[-1].hash
    assert announced_headers(peer) == raw_headers(branch)


def test_reorganisation_announcement_skips_headers_that_the_peer_has(harness: PeerHarness) -> None:
    harness.connect_chain_peer(CHAIN[:6]).leave()
    branch = forge_chain(NETWORK, CHAIN[3], 3, "branch")
    peer = harness.connect_peer()
    peer.announce(*branch[:1])
    harness.connect_chain_peer([*CHAIN[:4], *branch], inbound=False)
    assert announced_headers(peer) == raw_headers(branch[1:])


def test_tip_lowered_by_invalidateblock_is_not_announced(harness: PeerHarness) -> None:
    harness.connect_chain_peer(CHAIN[:6]).leave()
    peer = harness.connect_peer()
    assert harness.request(InvalidateBlock(CHAIN[4].hash)) is None
    assert harness.node.queries.tip.hash == CHAIN[3].hash
    assert announced_headers(peer) == []
    assert announced_hashes(peer) == []


def test_block_inv_triggers_a_header_request(harness: PeerHarness) -> None:
    peer = harness.connect_chain_peer(CHAIN[:12], ready=False)
    peer.greet(work=0)
    peer.say("inv", BLOCK, [CHAIN[11].hash])
    assert len(peer.all("get_headers")) == 1
    assert harness.node.queries.tip.hash == CHAIN[11].hash


def test_inv_of_a_known_block_triggers_no_request(harness: PeerHarness) -> None:
    harness.connect_chain_peer(CHAIN[:3]).leave()
    peer = harness.connect_peer(ready=False)
    peer.greet(work=0)
    peer.say("inv", BLOCK, [CHAIN[1].hash, CHAIN[2].hash])
    assert peer.all("get_headers") == []
    assert peer.wanted(BLOCK) == []


def test_inv_of_a_known_header_makes_the_peer_a_source_of_missing_blocks(harness: PeerHarness) -> None:
    headers_only = harness.connect_peer()
    headers_only.announce(*CHAIN[:3])
    headers_only.leave()
    peer = harness.connect_chain_peer(CHAIN[:3], ready=False)
    peer.greet(work=0)  # the peer catches up only after its hello
    peer.say("inv", BLOCK, [CHAIN[2].hash])
    assert harness.node.queries.tip.hash == CHAIN[2].hash


def test_block_is_requested_only_from_its_first_announcer(harness: PeerHarness) -> None:
    first, second = harness.connect_peer(), harness.connect_peer()
    first.announce(CHAIN[0])
    second.announce(CHAIN[0])
    assert first.wanted(BLOCK) == [CHAIN[0].hash]
    assert second.wanted(BLOCK) == []


# --- headers on request


def test_headers_follow_the_first_known_hash_of_the_locator(harness: PeerHarness) -> None:
    harness.connect_chain_peer(CHAIN).leave()
    peer = harness.connect_peer()
    unknown = wire.sha256d(b"unknown")
    expected_by_locator = {
        (unknown, CHAIN[9].hash, CHAIN[20].hash): CHAIN[10:],
        (CHAIN[29].hash,): [],
        (unknown,): CHAIN,
        (): CHAIN,
        (ROOT.hash,): CHAIN,
    }
    for locator, expected in expected_by_locator.items():
        peer.say("get_headers", list(locator), NO_STOP)
        assert peer.take("headers") == [[raw_headers(expected)]]


def test_headers_end_at_the_stop_hash(harness: PeerHarness) -> None:
    harness.connect_chain_peer(CHAIN).leave()
    peer = harness.connect_peer()
    expected_by_stop_hash = {
        CHAIN[4].hash: CHAIN[:5],
        CHAIN[0].hash: CHAIN[:1],
        CHAIN[29].hash: CHAIN,
        wire.sha256d(b"?"): CHAIN,
    }
    for stop, expected in expected_by_stop_hash.items():
        peer.say("get_headers", [ROOT.hash], stop)
        assert peer.take("headers") == [[raw_headers(expected)]]


def test_headers_of_a_stale_branch_are_not_served(harness: PeerHarness) -> None:
    """A locator on a stale branch is answered from its fork point on the active chain."""
    harness.connect_chain_peer(CHAIN[:6]).leave()
    branch = forge_chain(NETWORK, CHAIN[3], 2, "branch")
    harness.connect_chain_peer([*CHAIN[:4], *branch]).leave()
    assert harness.node.queries.tip.hash == CHAIN[5].hash
    peer = harness.connect_peer()
    peer.say("get_headers", [branch[1].hash, branch[0].hash, CHAIN[3].hash, ROOT.hash], NO_STOP)
    assert peer.take("headers") == [[raw_headers(CHAIN[4:6])]]
    peer.say("want", BLOCK, [branch[1].hash])
    assert peer.take("block") == [[branch[1].raw]], "the blocks of a stale branch are still served"


def test_invalid_blocks_are_not_served(harness: PeerHarness) -> None:
    harness.connect_chain_peer(CHAIN[:6]).leave()
    assert harness.request(InvalidateBlock(CHAIN[4].hash)) is None
    peer = harness.connect_peer()
    peer.say("want", BLOCK, [CHAIN[3].hash, CHAIN[4].hash, CHAIN[5].hash])
    assert peer.all("block") == [[CHAIN[3].raw]]
    assert peer.all("missing") == [[BLOCK, [CHAIN[4].hash, CHAIN[5].hash]]]
