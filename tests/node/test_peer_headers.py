"""Each header rule is checked before anything is stored, and a peer that breaks one is penalised."""

from __future__ import annotations

import pytest

from pychain.ledger.headers import HELD_BACK
from pychain.node.events import BlockRefused
from pychain.node.requests import InvalidateBlock
from pychain.testing.chainspec.forge import Forged, forge, genesis
from pychain.testing.chainspec.network import Network
from tests.support import puppet
from tests.support.memory import peak_of
from tests.support.puppet import BLOCK, ChainPuppet, Puppet, ReceivedMessage, Stage, grow

NETWORK = Network()
ROOT = genesis(NETWORK)
TRUNK = grow(NETWORK, ROOT, 5)
TIP = TRUNK[-1]


@pytest.fixture
def stage() -> Stage:
    """A node at height 5."""
    stage = Stage(NETWORK)
    stage.chain_puppet(TRUNK).leave()
    assert tip(stage) == TIP.hash
    return stage


def tip(stage: Stage) -> bytes:
    return stage.node.queries.tip.hash


def is_indexed(stage: Stage, block: Forged) -> bool:
    return stage.node.queries.entry(block.hash) is not None


def misbehaviour_score(stage: Stage, peer: Puppet) -> int:
    return stage.node.queries.points(peer.peer, stage.now)


def refusals(stage: Stage) -> list[str]:
    return [event.code for event in stage.events if isinstance(event, BlockRefused)]


INVALID_HEADER_BLOCKS = {
    "high-hash": forge(NETWORK, "unsolved", TIP, solved=False),
    "bad-diffbits": forge(NETWORK, "easier", TIP, bits=0x207FFFFE),
    "bad-bits-encoding": forge(NETWORK, "over the limit", TIP, bits=0x2100FFFF),
    "time-too-old": forge(NETWORK, "old", TIP, time=TRUNK[2].time),
}


@pytest.mark.parametrize("code", INVALID_HEADER_BLOCKS)
@pytest.mark.parametrize("is_requested", [False, True])
def test_invalid_header_disconnects_its_sender(stage: Stage, code: str, is_requested: bool) -> None:
    block = INVALID_HEADER_BLOCKS[code]
    if is_requested:
        peer: Puppet = stage.chain_puppet([*TRUNK, block])
    else:
        peer = stage.puppet()
        peer.announce(block)
    assert peer.farewell is not None
    assert peer.farewell[0] == "misbehaviour"
    assert code in peer.farewell[1]
    assert not is_indexed(stage, block)
    assert refusals(stage) == [code]


@pytest.mark.parametrize("code", INVALID_HEADER_BLOCKS)
def test_block_with_an_invalid_header_disconnects_its_sender(stage: Stage, code: str) -> None:
    peer = stage.puppet()
    peer.say("block", INVALID_HEADER_BLOCKS[code].raw)
    assert peer.farewell is not None
    assert code in peer.farewell[1]
    assert not is_indexed(stage, INVALID_HEADER_BLOCKS[code])


def test_headers_before_an_invalid_one_are_kept(stage: Stage) -> None:
    good = grow(NETWORK, TIP, 2)
    bad = forge(NETWORK, "bad", good[-1], solved=False)
    stage.chain_puppet([*TRUNK, *good, bad])
    assert is_indexed(stage, good[-1])
    assert not is_indexed(stage, bad)
    stage.chain_puppet([*TRUNK, *good])
    assert tip(stage) == good[-1].hash


def test_non_contiguous_headers_are_penalised(stage: Stage) -> None:
    more = grow(NETWORK, TIP, 3)
    peer = stage.puppet()
    peer.announce(more[0], more[2])
    # Each such message costs 20 points, and a peer is disconnected at 100.
    assert misbehaviour_score(stage, peer) == 20
    assert not is_indexed(stage, more[0])
    for _ in range(4):
        peer.announce(more[0], more[2])
    assert peer.farewell is not None
    assert peer.farewell[0] == "misbehaviour"


def test_unconnected_announcement_triggers_header_sync_without_a_penalty(stage: Stage) -> None:
    more = grow(NETWORK, TIP, 3)
    peer = stage.chain_puppet([*TRUNK, *more], ready=False)
    peer.greet(work=0)
    peer.announce(more[-1])
    assert misbehaviour_score(stage, peer) == 0
    assert tip(stage) == more[-1].hash


def test_long_unconnected_header_lists_are_penalised(stage: Stage) -> None:
    """More than eight headers are not an announcement. Each list costs 5 points, and a peer is disconnected at 100."""
    unconnected = grow(NETWORK, forge(NETWORK, "unknown", TIP), 9, "orphan")
    peer = stage.puppet(ready=False)
    peer.greet(work=puppet.MOST_WORK)
    for offence_count in range(20):
        assert peer.closed is None
        assert misbehaviour_score(stage, peer) == 5 * offence_count
        peer.announce(*unconnected)
    assert peer.farewell is not None
    assert peer.farewell[0] == "misbehaviour"
    assert not is_indexed(stage, unconnected[0])


def test_announcements_during_a_header_request_neither_answer_it_nor_cost_points(stage: Stage) -> None:
    """While a node syncs headers from a peer for a long time, that peer finds new blocks and announces them."""
    more = grow(NETWORK, TIP, 3)
    peer = stage.chain_puppet([*TRUNK, *more], ready=False)
    peer.silent = {"get_headers"}
    peer.greet()
    for number in range(30):
        peer.announce(forge(NETWORK, f"far ahead {number}", forge(NETWORK, "unknown", TIP)))
    assert misbehaviour_score(stage, peer) == 0
    assert len(peer.all("get_headers")) == 1
    peer.announce(*more)
    assert tip(stage) == more[-1].hash


def test_headers_arriving_faster_than_they_are_checked_are_dropped(stage: Stage) -> None:
    """Ten messages with 2,000 known headers each arrive in one read. Eight are dropped, at two points each."""
    long = grow(NETWORK, TIP, 2_000, "long")
    stage.chain_puppet([*TRUNK, *long]).leave()
    peer = stage.puppet()
    message = puppet.message("headers", [block.header for block in long])
    assert peak_of(lambda: peer.send(message * 10)) < 8_000_000
    assert misbehaviour_score(stage, peer) == 2 * 8
    assert tip(stage) == long[-1].hash


def test_children_of_an_invalidated_block_are_refused_and_penalised(stage: Stage) -> None:
    more = grow(NETWORK, TIP, 30)
    stage.chain_puppet([*TRUNK, *more[:1]])
    assert stage.ask(InvalidateBlock(more[0].hash)) is None
    assert tip(stage) == TIP.hash
    peer = stage.puppet()
    peer.announce(more[1])
    assert misbehaviour_score(stage, peer) == 5
    assert not is_indexed(stage, more[1])
    assert peer.closed is None
    assert "bad-prevblk" not in refusals(stage), "the block is invalid only by the operator's request"
    # Twenty offences of 5 points reach the limit of 100.
    for _ in range(19):
        peer.announce(more[1])
    assert peer.farewell is not None


# --- timestamps ahead of the clock


def future_block(stage: Stage, ahead_s: int, name: str = "early", parent: Forged = TIP) -> Forged:
    """Returns a block whose time is this far past the latest that the node accepts."""
    return forge(NETWORK, name, parent, time=stage.wall_s + NETWORK.max_future_s + ahead_s)


def test_future_block_is_held_and_accepted_at_its_time(stage: Stage) -> None:
    block = future_block(stage, 30)
    peer = stage.chain_puppet([*TRUNK, block], ready=False)
    peer.greet(work=0)
    peer.announce(block)
    assert misbehaviour_score(stage, peer) == 0
    assert not is_indexed(stage, block)
    stage.wait(29)
    assert not is_indexed(stage, block)
    stage.wait(2)
    assert tip(stage) == block.hash
    assert refusals(stage) == []


@pytest.mark.parametrize("is_first", [False, True])
def test_future_block_is_not_delayed_by_another_peer_that_announces_it_and_leaves(stage: Stage, is_first: bool) -> None:
    block = future_block(stage, 30)
    honest, other = stage.chain_puppet([*TRUNK, block], ready=False), stage.puppet()
    honest.greet(work=0)
    for peer in (other, honest) if is_first else (honest, other):
        peer.announce(block)
    other.leave()
    stage.wait(31)
    assert tip(stage) == block.hash


def test_child_of_a_future_block_is_fetched_after_it(stage: Stage) -> None:
    block = future_block(stage, 30)
    following = forge(NETWORK, "following", block, time=stage.wall_s)
    peer = stage.chain_puppet([*TRUNK, block, following], ready=False)
    peer.greet(work=0)
    peer.announce(block, following)
    stage.wait(31)
    assert tip(stage) == following.hash


def test_future_block_header_is_kept_after_its_sender_leaves(stage: Stage) -> None:
    block = future_block(stage, 30)
    peer = stage.puppet()
    peer.say("block", block.raw)
    assert peer.closed is None
    peer.leave()
    stage.wait(31)
    assert is_indexed(stage, block)
    stage.chain_puppet([*TRUNK, block])
    assert tip(stage) == block.hash


def test_block_beyond_twice_the_future_limit_is_forgotten(stage: Stage) -> None:
    block = future_block(stage, NETWORK.max_future_s + 1)
    peer = stage.puppet()
    peer.announce(block)
    assert misbehaviour_score(stage, peer) == 0
    stage.wait(NETWORK.max_future_s + 10)
    assert not is_indexed(stage, block)


def test_held_future_blocks_are_limited_to_64(stage: Stage) -> None:
    blocks = [future_block(stage, 30, f"early {n}") for n in range(100)]
    peer = stage.puppet()
    for block in blocks:
        peer.announce(block)
    assert peer.closed is None
    stage.wait(31)
    assert [is_indexed(stage, block) for block in blocks] == [True] * 64 + [False] * 36


# --- work


def test_peer_with_an_unproven_work_claim_is_asked_once(stage: Stage) -> None:
    liar = stage.chain_puppet(TRUNK, ready=False)
    liar.greet(work=puppet.MOST_WORK, height=10**9)
    assert len(liar.all("get_headers")) == 1
    stage.wait(120)
    assert len(liar.all("get_headers")) == 1
    assert tip(stage) == TIP.hash


def test_silent_work_claim_delays_header_sync_by_one_second(stage: Stage) -> None:
    silent = stage.chain_puppet(inbound=False, ready=False)
    silent.silent = {"get_headers"}
    silent.greet(work=puppet.MOST_WORK)
    honest = stage.chain_puppet([*TRUNK, *grow(NETWORK, TIP, 1)])
    assert not honest.all("get_headers")
    stage.wait(0.9)
    assert not honest.all("get_headers")
    stage.wait(0.2)
    assert tip(stage) == honest.chain[-1].hash


def connect_silent_liars(stage: Stage, count: int) -> list[ChainPuppet]:
    """Returns inbound peers that claim the most work and do not answer."""
    liars = [stage.chain_puppet(ready=False) for _ in range(count)]
    for liar in liars:
        liar.silent = {"get_headers"}
        liar.greet(work=puppet.MOST_WORK)
    return liars


def test_many_silent_work_claims_delay_header_sync_by_seconds(stage: Stage) -> None:
    """Twice as many peers are asked each second, so thirty liars cost five seconds."""
    connect_silent_liars(stage, 30)
    honest = stage.chain_puppet([*TRUNK, *grow(NETWORK, TIP, 1)])
    stage.wait(6)
    assert tip(stage) == honest.chain[-1].hash


def test_outbound_peer_is_asked_at_once_despite_inbound_liars(stage: Stage) -> None:
    connect_silent_liars(stage, 30)
    honest = stage.chain_puppet([*TRUNK, *grow(NETWORK, TIP, 1)], inbound=False)
    assert tip(stage) == honest.chain[-1].hash


def test_lighter_branch_is_indexed_but_its_bodies_are_not_fetched(stage: Stage) -> None:
    branch = grow(NETWORK, ROOT, 3, "branch")
    peer = stage.puppet()
    peer.announce(*branch)
    assert is_indexed(stage, branch[-1])
    assert peer.wanted(BLOCK) == []
    assert peer.closed is None


# --- presync: a long chain is downloaded twice, first to check its work and then to store it


def best_header_height(stage: Stage) -> int:
    return stage.node.queries.best_header.height


def test_branch_far_below_the_tip_is_not_stored() -> None:
    """A branch needs the work of our chain without its last 144 blocks. A lighter one is ignored without a penalty."""
    stage = Stage(NETWORK)
    stage.chain_puppet(grow(NETWORK, ROOT, 300)).leave()
    low, enough = grow(NETWORK, ROOT, 150, "low"), grow(NETWORK, ROOT, 160, "enough")
    peer = stage.puppet()
    peer.announce(*low)
    assert misbehaviour_score(stage, peer) == 0
    assert not is_indexed(stage, low[0])
    peer.announce(*enough)
    assert is_indexed(stage, enough[-1])


def test_long_chain_without_its_claimed_work_is_not_stored() -> None:
    stage = Stage(NETWORK)
    liar = stage.chain_puppet(grow(NETWORK, ROOT, 2_100), ready=False)
    liar.greet(work=puppet.MOST_WORK)
    stage.wait(60)
    assert best_header_height(stage) == 0
    assert len(liar.all("get_headers")) == 2


def test_long_chain_that_changes_between_passes_is_not_stored() -> None:
    class ChainSwitchingPeer(ChainPuppet):
        """Shows a chain in the first pass, and one with less work in the second."""

        def on_message(self, received: ReceivedMessage) -> None:
            super().on_message(received)
            if received.name == "get_headers" and len(self.all("get_headers")) == 2:
                self.follow(other)

    other = grow(NETWORK, ROOT, 2_400, "other")
    stage = Stage(NETWORK)
    liar = stage.connect(ChainSwitchingPeer, ready=False)
    liar.follow(grow(NETWORK, ROOT, 2_500, "shown"))
    liar.greet()
    assert best_header_height(stage) == 0
    honest = stage.chain_puppet(grow(NETWORK, ROOT, 2_600, "honest"))
    assert tip(stage) == honest.chain[-1].hash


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

    chain = grow(NETWORK, ROOT, 10_002)
    stage = Stage(NETWORK)
    peer = stage.connect(BlockInterruptingPeer, ready=False)
    peer.follow(chain)
    peer.greet()
    last_stored = stage.node.queries.entry(chain[10_000 - HELD_BACK].hash)
    assert last_stored is not None
    assert not last_stored.has_body
    assert not last_stored.invalid


def test_stalled_presyncs_do_not_block_an_honest_peer() -> None:
    """Each peer has its own presync, and an honest inbound peer is asked within seconds."""
    stage = Stage(NETWORK)
    first_headers = grow(NETWORK, ROOT, 2_000, "start")
    others = [stage.puppet(ready=False) for _ in range(20)]
    for other_peer in others:
        other_peer.greet(work=puppet.MOST_WORK)
        other_peer.announce(*first_headers)
    assert best_header_height(stage) == 0
    honest = stage.chain_puppet(grow(NETWORK, ROOT, 2_500, "honest"))
    stage.wait(6)
    assert tip(stage) == honest.chain[-1].hash


def test_new_tip_does_not_wait_behind_long_chains() -> None:
    """A header that extends a known block is checked while the long chains of other peers are still queued."""
    stage = Stage(NETWORK)
    stage.chain_puppet(TRUNK).leave()
    first_headers = grow(NETWORK, ROOT, 2_000, "start")
    honest = stage.puppet()
    new_block = grow(NETWORK, TIP, 1)[0]
    others = [stage.puppet(ready=False) for _ in range(20)]
    for other_peer in others:
        other_peer.greet(work=puppet.MOST_WORK)
    overtook_long_chains: list[bool] = []
    stage.watch(
        lambda: overtook_long_chains.append(
            is_indexed(stage, new_block) and stage.node._parts.ledger.headers.wants_turn
        )
    )
    with stage.together():
        for other_peer in others:
            other_peer.announce(*first_headers)
        honest.announce(new_block)
    assert any(overtook_long_chains)
