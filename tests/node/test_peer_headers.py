"""Each header rule is checked before anything is stored, and a peer that breaks one is penalised."""

from __future__ import annotations

import pytest

from pychain.ledger.headers import HELD_BACK
from pychain.node.events import BlockRefused
from pychain.node.requests import InvalidateBlock
from pychain.testing.chainspec.forge import Forged, forge, genesis
from pychain.testing.chainspec.network import Network
from tests.support import puppet
from tests.support.memory import peak_allocated_bytes
from tests.support.puppet import BLOCK, ChainPuppet, PeerHarness, Puppet, ReceivedMessage, forge_chain

NETWORK = Network()
ROOT = genesis(NETWORK)
TRUNK = forge_chain(NETWORK, ROOT, 5)
TIP = TRUNK[-1]


@pytest.fixture
def harness() -> PeerHarness:
    """A node at height 5."""
    harness = PeerHarness(NETWORK)
    harness.connect_chain_peer(TRUNK).leave()
    assert tip(harness) == TIP.hash
    return harness


def tip(harness: PeerHarness) -> bytes:
    return harness.node.queries.tip.hash


def is_indexed(harness: PeerHarness, block: Forged) -> bool:
    return harness.node.queries.entry(block.hash) is not None


def misbehaviour_score(harness: PeerHarness, peer: Puppet) -> int:
    return harness.node.queries.misbehaviour_points(peer.peer, harness.now)


def refusals(harness: PeerHarness) -> list[str]:
    return [event.code for event in harness.events if isinstance(event, BlockRefused)]


INVALID_HEADER_BLOCKS = {
    "high-hash": forge(NETWORK, "unsolved", TIP, solved=False),
    "bad-diffbits": forge(NETWORK, "easier", TIP, bits=0x207FFFFE),
    "bad-bits-encoding": forge(NETWORK, "over the limit", TIP, bits=0x2100FFFF),
    "time-too-old": forge(NETWORK, "old", TIP, time=TRUNK[2].time),
}


@pytest.mark.parametrize("code", INVALID_HEADER_BLOCKS)
@pytest.mark.parametrize("is_requested", [False, True])
def test_invalid_header_disconnects_its_sender(harness: PeerHarness, code: str, is_requested: bool) -> None:
    block = INVALID_HEADER_BLOCKS[code]
    if is_requested:
        peer: Puppet = harness.connect_chain_peer([*TRUNK, block])
    else:
        peer = harness.connect_peer()
        peer.announce(block)
    assert peer.farewell is not None
    assert peer.farewell[0] == "misbehaviour"
    assert code in peer.farewell[1]
    assert not is_indexed(harness, block)
    assert refusals(harness) == [code]


@pytest.mark.parametrize("code", INVALID_HEADER_BLOCKS)
def test_block_with_an_invalid_header_disconnects_its_sender(harness: PeerHarness, code: str) -> None:
    peer = harness.connect_peer()
    peer.say("block", INVALID_HEADER_BLOCKS[code].raw)
    assert peer.farewell is not None
    assert code in peer.farewell[1]
    assert not is_indexed(harness, INVALID_HEADER_BLOCKS[code])


def test_headers_before_an_invalid_one_are_kept(harness: PeerHarness) -> None:
    good = forge_chain(NETWORK, TIP, 2)
    bad = forge(NETWORK, "bad", good[-1], solved=False)
    harness.connect_chain_peer([*TRUNK, *good, bad])
    assert is_indexed(harness, good[-1])
    assert not is_indexed(harness, bad)
    harness.connect_chain_peer([*TRUNK, *good])
    assert tip(harness) == good[-1].hash


def test_non_contiguous_headers_are_penalised(harness: PeerHarness) -> None:
    more = forge_chain(NETWORK, TIP, 3)
    peer = harness.connect_peer()
    peer.announce(more[0], more[2])
    # Each such message costs 20 points, and a peer is disconnected at 100.
    assert misbehaviour_score(harness, peer) == 20
    assert not is_indexed(harness, more[0])
    for _ in range(4):
        peer.announce(more[0], more[2])
    assert peer.farewell is not None
    assert peer.farewell[0] == "misbehaviour"


def test_unconnected_announcement_triggers_header_sync_without_a_penalty(harness: PeerHarness) -> None:
    more = forge_chain(NETWORK, TIP, 3)
    peer = harness.connect_chain_peer([*TRUNK, *more], ready=False)
    peer.greet(work=0)
    peer.announce(more[-1])
    assert misbehaviour_score(harness, peer) == 0
    assert tip(harness) == more[-1].hash


def test_long_unconnected_header_lists_are_penalised(harness: PeerHarness) -> None:
    """More than eight headers are not an announcement. Each list costs 5 points, and a peer is disconnected at 100."""
    unconnected = forge_chain(NETWORK, forge(NETWORK, "unknown", TIP), 9, "orphan")
    peer = harness.connect_peer(ready=False)
    peer.greet(work=puppet.MAX_WORK)
    for offence_count in range(20):
        assert peer.closed is None
        assert misbehaviour_score(harness, peer) == 5 * offence_count
        peer.announce(*unconnected)
    assert peer.farewell is not None
    assert peer.farewell[0] == "misbehaviour"
    assert not is_indexed(harness, unconnected[0])


def test_announcements_during_a_header_request_neither_answer_it_nor_cost_points(harness: PeerHarness) -> None:
    """While a node syncs headers from a peer for a long time, that peer finds new blocks and announces them."""
    more = forge_chain(NETWORK, TIP, 3)
    peer = harness.connect_chain_peer([*TRUNK, *more], ready=False)
    peer.silent = {"get_headers"}
    peer.greet()
    for number in range(30):
        peer.announce(forge(NETWORK, f"far ahead {number}", forge(NETWORK, "unknown", TIP)))
    assert misbehaviour_score(harness, peer) == 0
    assert len(peer.all("get_headers")) == 1
    peer.announce(*more)
    assert tip(harness) == more[-1].hash


def test_headers_arriving_faster_than_they_are_checked_are_dropped(harness: PeerHarness) -> None:
    """Ten messages with 2,000 known headers each arrive in one read.

    The node accepts two. It drops the other eight, and each adds two points to the peer's score.
    """
    long = forge_chain(NETWORK, TIP, 2_000, "long")
    harness.connect_chain_peer([*TRUNK, *long]).leave()  # the node now knows these headers
    peer = harness.connect_peer()
    message = puppet.message("headers", [block.header for block in long])
    assert peak_allocated_bytes(lambda: peer.send(message * 10)) < 8_000_000
    assert misbehaviour_score(harness, peer) == 2 * 8
    assert tip(harness) == long[-1].hash


def test_children_of_an_invalidated_block_are_refused_and_penalised(harness: PeerHarness) -> None:
    more = forge_chain(NETWORK, TIP, 30)
    harness.connect_chain_peer([*TRUNK, *more[:1]])
    assert harness.request(InvalidateBlock(more[0].hash)) is None
    assert tip(harness) == TIP.hash
    peer = harness.connect_peer()
    peer.announce(more[1])
    assert misbehaviour_score(harness, peer) == 5
    assert not is_indexed(harness, more[1])
    assert peer.closed is None
    assert "bad-prevblk" not in refusals(harness), "the block is invalid only by the operator's request"
    # Twenty offences of 5 points reach the limit of 100.
    for _ in range(19):
        peer.announce(more[1])
    assert peer.farewell is not None


# --- timestamps ahead of the clock


def future_block(harness: PeerHarness, ahead_s: int, name: str = "early", parent: Forged = TIP) -> Forged:
    """Returns a block whose time is this far past the latest that the node accepts."""
    return forge(NETWORK, name, parent, time=harness.wall_s + NETWORK.max_future_s + ahead_s)


def test_future_block_is_held_and_accepted_at_its_time(harness: PeerHarness) -> None:
    block = future_block(harness, 30)
    peer = harness.connect_chain_peer([*TRUNK, block], ready=False)
    peer.greet(work=0)
    peer.announce(block)
    assert misbehaviour_score(harness, peer) == 0
    assert not is_indexed(harness, block)
    harness.wait(29)
    assert not is_indexed(harness, block)
    harness.wait(2)
    assert tip(harness) == block.hash
    assert refusals(harness) == []


@pytest.mark.parametrize("is_first", [False, True])
def test_future_block_is_not_delayed_by_another_peer_that_announces_it_and_leaves(
    harness: PeerHarness, is_first: bool
) -> None:
    block = future_block(harness, 30)
    honest, other = harness.connect_chain_peer([*TRUNK, block], ready=False), harness.connect_peer()
    honest.greet(work=0)
    for peer in (other, honest) if is_first else (honest, other):
        peer.announce(block)
    other.leave()
    harness.wait(31)
    assert tip(harness) == block.hash


def test_child_of_a_future_block_is_fetched_after_it(harness: PeerHarness) -> None:
    block = future_block(harness, 30)
    following = forge(NETWORK, "following", block, time=harness.wall_s)
    peer = harness.connect_chain_peer([*TRUNK, block, following], ready=False)
    peer.greet(work=0)
    peer.announce(block, following)
    harness.wait(31)
    assert tip(harness) == following.hash


def test_future_block_header_is_kept_after_its_sender_leaves(harness: PeerHarness) -> None:
    block = future_block(harness, 30)
    peer = harness.connect_peer()
    peer.say("block", block.raw)
    assert peer.closed is None
    peer.leave()
    harness.wait(31)
    assert is_indexed(harness, block)
    harness.connect_chain_peer([*TRUNK, block])
    assert tip(harness) == block.hash


def test_block_beyond_twice_the_future_limit_is_forgotten(harness: PeerHarness) -> None:
    block = future_block(harness, NETWORK.max_future_s + 1)
    peer = harness.connect_peer()
    peer.announce(block)
    assert misbehaviour_score(harness, peer) == 0
    harness.wait(NETWORK.max_future_s + 10)
    assert not is_indexed(harness, block)


def test_held_future_blocks_are_limited_to_64(harness: PeerHarness) -> None:
    blocks = [future_block(harness, 30, f"early {n}") for n in range(100)]
    peer = harness.connect_peer()
    for block in blocks:
        peer.announce(block)
    assert peer.closed is None
    harness.wait(31)
    assert [is_indexed(harness, block) for block in blocks] == [True] * 64 + [False] * 36


# --- work


def test_peer_with_an_unproven_work_claim_is_asked_once(harness: PeerHarness) -> None:
    liar = harness.connect_chain_peer(TRUNK, ready=False)
    liar.greet(work=puppet.MAX_WORK, height=10**9)
    assert len(liar.all("get_headers")) == 1
    harness.wait(120)
    assert len(liar.all("get_headers")) == 1
    assert tip(harness) == TIP.hash


def test_silent_work_claim_delays_header_sync_by_one_second(harness: PeerHarness) -> None:
    silent = harness.connect_chain_peer(inbound=False, ready=False)
    silent.silent = {"get_headers"}
    silent.greet(work=puppet.MAX_WORK)
    honest = harness.connect_chain_peer([*TRUNK, *forge_chain(NETWORK, TIP, 1)])
    assert not honest.all("get_headers")
    harness.wait(0.9)
    assert not honest.all("get_headers")
    harness.wait(0.2)
    assert tip(harness) == honest.chain[-1].hash


def connect_silent_liars(harness: PeerHarness, count: int) -> list[ChainPuppet]:
    """Returns inbound peers that claim the most work and do not answer."""
    liars = [harness.connect_chain_peer(ready=False) for _ in range(count)]
    for liar in liars:
        liar.silent = {"get_headers"}
        liar.greet(work=puppet.MAX_WORK)
    return liars


def test_many_silent_work_claims_delay_header_sync_by_seconds(harness: PeerHarness) -> None:
    """Twice as many peers are asked each second, so thirty liars cost five seconds."""
    connect_silent_liars(harness, 30)
    honest = harness.connect_chain_peer([*TRUNK, *forge_chain(NETWORK, TIP, 1)])
    harness.wait(6)
    assert tip(harness) == honest.chain[-1].hash


def test_outbound_peer_is_asked_at_once_despite_inbound_liars(harness: PeerHarness) -> None:
    connect_silent_liars(harness, 30)
    honest = harness.connect_chain_peer([*TRUNK, *forge_chain(NETWORK, TIP, 1)], inbound=False)
    assert tip(harness) == honest.chain[-1].hash


def test_lighter_branch_is_indexed_but_its_bodies_are_not_fetched(harness: PeerHarness) -> None:
    branch = forge_chain(NETWORK, ROOT, 3, "branch")
    peer = harness.connect_peer()
    peer.announce(*branch)
    assert is_indexed(harness, branch[-1])
    assert peer.wanted(BLOCK) == []
    assert peer.closed is None


# --- presync: a long chain is downloaded twice, first to check its work and then to store it


def best_header_height(harness: PeerHarness) -> int:
    return harness.node.queries.best_header.height


def test_branch_far_below_the_tip_is_not_stored() -> None:
    """A branch needs the work of our chain without its last 144 blocks. A lighter one is ignored without a penalty."""
    harness = PeerHarness(NETWORK)
    harness.connect_chain_peer(forge_chain(NETWORK, ROOT, 300)).leave()
    low, enough = forge_chain(NETWORK, ROOT, 150, "low"), forge_chain(NETWORK, ROOT, 160, "enough")
    peer = harness.connect_peer()
    peer.announce(*low)
    assert misbehaviour_score(harness, peer) == 0
    assert not is_indexed(harness, low[0])
    peer.announce(*enough)
    assert is_indexed(harness, enough[-1])


def test_long_chain_without_its_claimed_work_is_not_stored() -> None:
    harness = PeerHarness(NETWORK)
    liar = harness.connect_chain_peer(forge_chain(NETWORK, ROOT, 2_100), ready=False)
    liar.greet(work=puppet.MAX_WORK)
    harness.wait(60)
    assert best_header_height(harness) == 0
    assert len(liar.all("get_headers")) == 2


def test_long_chain_that_changes_between_passes_is_not_stored() -> None:
    class ChainSwitchingPeer(ChainPuppet):
        """Shows a chain in the first pass, and one with less work in the second."""

        def on_message(self, received: ReceivedMessage) -> None:
            super().on_message(received)
            if received.name == "get_headers" and len(self.all("get_headers")) == 2:
                self.follow(other)

    other = forge_chain(NETWORK, ROOT, 2_400, "other")
    harness = PeerHarness(NETWORK)
    liar = harness.connect(ChainSwitchingPeer, ready=False)
    liar.follow(forge_chain(NETWORK, ROOT, 2_500, "shown"))
    liar.greet()
    assert best_header_height(harness) == 0
    honest = harness.connect_chain_peer(forge_chain(NETWORK, ROOT, 2_600, "honest"))
    assert tip(harness) == honest.chain[-1].hash


def test_body_during_presync_is_not_mistaken_for_an_earlier_block() -> None:
    """In its second pass, a presync stores older headers than the one that arrives with the body."""

    class BlockInterruptingPeer(ChainPuppet):
        """Sends a block in place of the last headers of the second pass, and delivers no other block."""

        def on_message(self, received: ReceivedMessage) -> None:
            # Each pass over 10,002 headers needs six requests.
            if received.name == "get_headers" and len(self.all("get_headers")) == 12:
                self.say("block", chain[10_000].raw)
            elif received.name != "want":
                super().on_message(received)

    chain = forge_chain(NETWORK, ROOT, 10_002)
    harness = PeerHarness(NETWORK)
    peer = harness.connect(BlockInterruptingPeer, ready=False)
    peer.follow(chain)
    peer.greet()
    last_stored = harness.node.queries.entry(chain[10_000 - HELD_BACK].hash)
    assert last_stored is not None
    assert not last_stored.has_body
    assert not last_stored.invalid


def test_stalled_presyncs_do_not_block_an_honest_peer() -> None:
    """Each peer has its own presync, and an honest inbound peer is asked within seconds."""
    harness = PeerHarness(NETWORK)
    first_headers = forge_chain(NETWORK, ROOT, 2_000, "start")
    others = [harness.connect_peer(ready=False) for _ in range(20)]
    for other_peer in others:
        other_peer.greet(work=puppet.MAX_WORK)
        other_peer.announce(*first_headers)
    assert best_header_height(harness) == 0
    honest = harness.connect_chain_peer(forge_chain(NETWORK, ROOT, 2_500, "honest"))
    harness.wait(6)
    assert tip(harness) == honest.chain[-1].hash


def test_new_tip_does_not_wait_behind_long_chains() -> None:
    """A header that extends a known block is checked while the long chains of other peers are still queued."""
    harness = PeerHarness(NETWORK)
    harness.connect_chain_peer(TRUNK).leave()
    first_headers = forge_chain(NETWORK, ROOT, 2_000, "start")
    honest = harness.connect_peer()
    new_block = forge_chain(NETWORK, TIP, 1)[0]
    others = [harness.connect_peer(ready=False) for _ in range(20)]
    for other_peer in others:
        other_peer.greet(work=puppet.MAX_WORK)
    overtook_long_chains: list[bool] = []
    harness.after_each_input(
        lambda: overtook_long_chains.append(
            is_indexed(harness, new_block) and harness.node._parts.ledger.headers.wants_turn
        )
    )
    with harness.simultaneous_inputs():
        for other_peer in others:
            other_peer.announce(*first_headers)
        honest.announce(new_block)
    assert any(overtook_long_chains)
