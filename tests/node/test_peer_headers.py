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


def known(stage: Stage, block: Forged) -> bool:
    return stage.node.queries.entry(block.hash) is not None


def points(stage: Stage, peer: Puppet) -> int:
    return stage.node.queries.points(peer.peer, stage.now)


def refusals(stage: Stage) -> list[str]:
    return [event.code for event in stage.events if isinstance(event, BlockRefused)]


BROKEN = {
    "high-hash": forge(NETWORK, "unsolved", TIP, solved=False),
    "bad-diffbits": forge(NETWORK, "easier", TIP, bits=0x207FFFFE),
    "bad-bits-encoding": forge(NETWORK, "over the limit", TIP, bits=0x2100FFFF),
    "time-too-old": forge(NETWORK, "old", TIP, time=TRUNK[2].time),
}


@pytest.mark.parametrize("code", BROKEN)
@pytest.mark.parametrize("asked", [False, True])
def test_invalid_header_disconnects_its_sender(stage: Stage, code: str, asked: bool) -> None:
    block = BROKEN[code]
    if asked:
        peer: Puppet = stage.chain_puppet([*TRUNK, block])
    else:
        peer = stage.puppet()
        peer.announce(block)
    assert peer.farewell is not None
    assert peer.farewell[0] == "misbehaviour"
    assert code in peer.farewell[1]
    assert not known(stage, block)
    assert refusals(stage) == [code]


@pytest.mark.parametrize("code", BROKEN)
def test_block_with_an_invalid_header_disconnects_its_sender(stage: Stage, code: str) -> None:
    peer = stage.puppet()
    peer.say("block", BROKEN[code].raw)
    assert peer.farewell is not None
    assert code in peer.farewell[1]
    assert not known(stage, BROKEN[code])


def test_headers_before_an_invalid_one_are_kept(stage: Stage) -> None:
    good = grow(NETWORK, TIP, 2)
    bad = forge(NETWORK, "bad", good[-1], solved=False)
    stage.chain_puppet([*TRUNK, *good, bad])
    assert known(stage, good[-1])
    assert not known(stage, bad)
    stage.chain_puppet([*TRUNK, *good])
    assert tip(stage) == good[-1].hash


def test_non_contiguous_headers_are_penalised(stage: Stage) -> None:
    more = grow(NETWORK, TIP, 3)
    peer = stage.puppet()
    peer.announce(more[0], more[2])
    assert points(stage, peer) == 20
    assert not known(stage, more[0])
    for _ in range(4):
        peer.announce(more[0], more[2])
    assert peer.farewell is not None
    assert peer.farewell[0] == "misbehaviour"


def test_unconnected_announcement_triggers_header_sync_without_a_penalty(stage: Stage) -> None:
    more = grow(NETWORK, TIP, 3)
    peer = stage.chain_puppet([*TRUNK, *more], ready=False)
    peer.greet(work=0)
    peer.announce(more[-1])
    assert points(stage, peer) == 0
    assert tip(stage) == more[-1].hash


def test_long_unconnected_header_lists_are_penalised(stage: Stage) -> None:
    others = grow(NETWORK, forge(NETWORK, "unknown", TIP), 9, "orphan")
    peer = stage.puppet(ready=False)
    peer.greet(work=puppet.MOST_WORK)
    for said in range(20):
        assert peer.closed is None
        assert points(stage, peer) == 5 * said
        peer.announce(*others)
    assert peer.farewell is not None
    assert peer.farewell[0] == "misbehaviour"
    assert not known(stage, others[0])


def test_announcements_during_a_header_request_are_not_answers_or_offences(stage: Stage) -> None:
    """While a node syncs headers from a peer for a long time, that peer finds new blocks and announces them."""
    more = grow(NETWORK, TIP, 3)
    peer = stage.chain_puppet([*TRUNK, *more], ready=False)
    peer.silent = {"get_headers"}
    peer.greet()
    for number in range(30):
        peer.announce(forge(NETWORK, f"far ahead {number}", forge(NETWORK, "unknown", TIP)))
    assert points(stage, peer) == 0
    assert len(peer.all("get_headers")) == 1
    peer.announce(*more)
    assert tip(stage) == more[-1].hash


def test_headers_arriving_faster_than_they_are_checked_are_dropped(stage: Stage) -> None:
    """Known headers, thousands in each message, all in one read."""
    long = grow(NETWORK, TIP, 2_000, "long")
    stage.chain_puppet([*TRUNK, *long]).leave()
    peer = stage.puppet()
    message = puppet.message("headers", [block.header for block in long])
    assert peak_of(lambda: peer.send(message * 10)) < 8_000_000
    assert points(stage, peer) == 2 * 8
    assert tip(stage) == long[-1].hash


def test_children_of_an_invalidated_block_are_refused_and_penalised(stage: Stage) -> None:
    more = grow(NETWORK, TIP, 30)
    stage.chain_puppet([*TRUNK, *more[:1]])
    assert stage.ask(InvalidateBlock(more[0].hash)) is None
    assert tip(stage) == TIP.hash
    peer = stage.puppet()
    peer.announce(more[1])
    assert points(stage, peer) == 5
    assert not known(stage, more[1])
    assert peer.closed is None
    assert "bad-prevblk" not in refusals(stage), "the block is invalid only by the operator's request"
    for _ in range(19):
        peer.announce(more[1])
    assert peer.farewell is not None


# --- timestamps ahead of the clock


def early(stage: Stage, ahead_s: int, name: str = "early", parent: Forged = TIP) -> Forged:
    """Returns a block whose time is this far past the latest that the node accepts."""
    return forge(NETWORK, name, parent, time=stage.wall_s + NETWORK.max_future_s + ahead_s)


def test_future_block_is_held_and_accepted_at_its_time(stage: Stage) -> None:
    block = early(stage, 30)
    peer = stage.chain_puppet([*TRUNK, block], ready=False)
    peer.greet(work=0)
    peer.announce(block)
    assert points(stage, peer) == 0
    assert not known(stage, block)
    stage.wait(29)
    assert not known(stage, block)
    stage.wait(2)
    assert tip(stage) == block.hash
    assert refusals(stage) == []


@pytest.mark.parametrize("is_first", [False, True])
def test_future_block_is_not_delayed_by_another_peer_that_announces_it_and_leaves(stage: Stage, is_first: bool) -> None:
    block = early(stage, 30)
    honest, other = stage.chain_puppet([*TRUNK, block], ready=False), stage.puppet()
    honest.greet(work=0)
    for peer in (other, honest) if is_first else (honest, other):
        peer.announce(block)
    other.leave()
    stage.wait(31)
    assert tip(stage) == block.hash


def test_child_of_a_future_block_is_fetched_after_it(stage: Stage) -> None:
    block = early(stage, 30)
    following = forge(NETWORK, "following", block, time=stage.wall_s)
    peer = stage.chain_puppet([*TRUNK, block, following], ready=False)
    peer.greet(work=0)
    peer.announce(block, following)
    stage.wait(31)
    assert tip(stage) == following.hash


def test_future_block_header_is_kept_after_its_sender_leaves(stage: Stage) -> None:
    block = early(stage, 30)
    peer = stage.puppet()
    peer.say("block", block.raw)
    assert peer.closed is None
    peer.leave()
    stage.wait(31)
    assert known(stage, block)
    stage.chain_puppet([*TRUNK, block])
    assert tip(stage) == block.hash


def test_block_beyond_twice_the_future_limit_is_forgotten(stage: Stage) -> None:
    block = early(stage, NETWORK.max_future_s + 1)
    peer = stage.puppet()
    peer.announce(block)
    assert points(stage, peer) == 0
    stage.wait(NETWORK.max_future_s + 10)
    assert not known(stage, block)


def test_held_future_blocks_are_limited_to_64(stage: Stage) -> None:
    blocks = [early(stage, 30, f"early {n}") for n in range(100)]
    peer = stage.puppet()
    for block in blocks:
        peer.announce(block)
    assert peer.closed is None
    stage.wait(31)
    assert [known(stage, block) for block in blocks] == [True] * 64 + [False] * 36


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


def mute_liars(stage: Stage, count: int) -> list[ChainPuppet]:
    """Returns inbound peers that claim the most work and do not answer."""
    liars = [stage.chain_puppet(ready=False) for _ in range(count)]
    for liar in liars:
        liar.silent = {"get_headers"}
        liar.greet(work=puppet.MOST_WORK)
    return liars


def test_many_silent_work_claims_delay_header_sync_by_seconds(stage: Stage) -> None:
    """Twice as many peers are asked each second, so thirty liars cost five seconds."""
    mute_liars(stage, 30)
    honest = stage.chain_puppet([*TRUNK, *grow(NETWORK, TIP, 1)])
    stage.wait(6)
    assert tip(stage) == honest.chain[-1].hash


def test_outbound_peer_is_asked_at_once_despite_inbound_liars(stage: Stage) -> None:
    mute_liars(stage, 30)
    honest = stage.chain_puppet([*TRUNK, *grow(NETWORK, TIP, 1)], inbound=False)
    assert tip(stage) == honest.chain[-1].hash


def test_lighter_branch_is_indexed_but_its_bodies_are_not_fetched(stage: Stage) -> None:
    branch = grow(NETWORK, ROOT, 3, "branch")
    peer = stage.puppet()
    peer.announce(*branch)
    assert known(stage, branch[-1])
    assert peer.wanted(BLOCK) == []
    assert peer.closed is None


# --- long chains show their work first


def known_headers(stage: Stage) -> int:
    return stage.node.queries.best_header.height


def test_branch_far_below_the_tip_is_not_stored() -> None:
    """Less work than the tip's without its last 144 blocks: no offence, and not stored in the index."""
    stage = Stage(NETWORK)
    stage.chain_puppet(grow(NETWORK, ROOT, 300)).leave()
    low, enough = grow(NETWORK, ROOT, 150, "low"), grow(NETWORK, ROOT, 160, "enough")
    peer = stage.puppet()
    peer.announce(*low)
    assert points(stage, peer) == 0
    assert not known(stage, low[0])
    peer.announce(*enough)
    assert known(stage, enough[-1])


def test_long_chain_without_its_claimed_work_is_not_stored() -> None:
    stage = Stage(NETWORK)
    liar = stage.chain_puppet(grow(NETWORK, ROOT, 2_100), ready=False)
    liar.greet(work=puppet.MOST_WORK)
    stage.wait(60)
    assert known_headers(stage) == 0
    assert len(liar.all("get_headers")) == 2


def test_long_chain_that_changes_between_passes_is_not_stored() -> None:
    class TwoFaced(ChainPuppet):
        """Shows a chain in the first pass, and one with less work in the second."""

        def on_message(self, said: ReceivedMessage) -> None:
            super().on_message(said)
            if said.name == "get_headers" and len(self.all("get_headers")) == 2:
                self.follow(other)

    other = grow(NETWORK, ROOT, 2_400, "other")
    stage = Stage(NETWORK)
    liar = stage.connect(TwoFaced, ready=False)
    liar.follow(grow(NETWORK, ROOT, 2_500, "shown"))
    liar.greet()
    assert known_headers(stage) == 0
    honest = stage.chain_puppet(grow(NETWORK, ROOT, 2_600, "honest"))
    assert tip(stage) == honest.chain[-1].hash


def test_body_during_presync_is_not_mistaken_for_an_earlier_block() -> None:
    """In its second pass, a presync stores older headers than the one that arrives with the body."""

    class Interrupter(ChainPuppet):
        """Sends a block in place of the last headers of the second pass, and delivers no other block."""

        def on_message(self, said: ReceivedMessage) -> None:
            if said.name == "get_headers" and len(self.all("get_headers")) == 12:
                self.say("block", chain[10_000].raw)
            elif said.name != "want":
                super().on_message(said)

    chain = grow(NETWORK, ROOT, 10_002)
    stage = Stage(NETWORK)
    peer = stage.connect(Interrupter, ready=False)
    peer.follow(chain)
    peer.greet()
    last_stored = stage.node.queries.entry(chain[10_000 - HELD_BACK].hash)
    assert last_stored is not None
    assert not last_stored.has_body
    assert not last_stored.invalid


def test_stalled_presyncs_do_not_block_an_honest_peer() -> None:
    """Each peer has its own presync, and an honest inbound peer is asked within seconds."""
    stage = Stage(NETWORK)
    start = grow(NETWORK, ROOT, 2_000, "start")
    others = [stage.puppet(ready=False) for _ in range(20)]
    for other_peer in others:
        other_peer.greet(work=puppet.MOST_WORK)
        other_peer.announce(*start)
    assert known_headers(stage) == 0
    honest = stage.chain_puppet(grow(NETWORK, ROOT, 2_500, "honest"))
    stage.wait(6)
    assert tip(stage) == honest.chain[-1].hash


def test_new_tip_does_not_wait_behind_long_chains() -> None:
    """Headers that follow a known block are checked before the chains that others show."""
    stage = Stage(NETWORK)
    stage.chain_puppet(TRUNK).leave()
    start = grow(NETWORK, ROOT, 2_000, "start")
    honest = stage.puppet()
    news = grow(NETWORK, TIP, 1)[0]
    others = [stage.puppet(ready=False) for _ in range(20)]
    for other_peer in others:
        other_peer.greet(work=puppet.MOST_WORK)
    ahead: list[bool] = []
    stage.watch(lambda: ahead.append(known(stage, news) and stage.node._parts.ledger.headers.wants_turn))
    with stage.together():
        for other_peer in others:
            other_peer.announce(*start)
        honest.announce(news)
    assert any(ahead)
