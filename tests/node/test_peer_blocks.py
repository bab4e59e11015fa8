"""A wrong body is the fault of its sender, but an invalid block is invalid whoever sends it.

Honest peers are never penalised, and a block is requested until it arrives.
"""

from __future__ import annotations

import pytest

from pychain.node.effects import VerifyBlocks
from pychain.node.events import BlockRefused
from pychain.node.requests import SubmitBlock
from pychain.testing.chainspec import wire
from pychain.testing.chainspec.forge import MINER, Forged, forge, genesis
from pychain.testing.chainspec.keys import signer
from pychain.testing.chainspec.network import Network
from tests.support.puppet import BLOCK, ChainPuppet, PeerHarness, Puppet, forge_chain

ALICE, BOB = signer("alice"), signer("bob")
NETWORK = Network(allocations=((ALICE.key, 1_000_000),))
ROOT = genesis(NETWORK)
TRUNK = forge_chain(NETWORK, ROOT, 2)
TIP = TRUNK[-1]


def pay(sequence: int, amount: int = 5) -> bytes:
    return ALICE.transfer(NETWORK.genesis_hash, sequence, BOB.key, amount, fee=1000)


def coinbase(block_height: int, fees: int = 0) -> bytes:
    return wire.coinbase(block_height, MINER, NETWORK.subsidy(block_height) + fees)


FULL_BLOCK = forge(NETWORK, "full", TIP, [pay(0), pay(1)])
"""A valid block with three transactions, so the last one is duplicated in its merkle tree."""
BAD_BODIES = {
    "bad-txnmrklroot": FULL_BLOCK.with_body(FULL_BLOCK.transactions[:2]),
    "bad-txns-duplicate": FULL_BLOCK.with_body([*FULL_BLOCK.transactions, FULL_BLOCK.transactions[-1]]),
    "bad-blk-encoding": FULL_BLOCK.raw[:-1],
    "bad-blk-length": FULL_BLOCK.raw + bytes(NETWORK.max_block_bytes),
}
INVALID_BLOCKS = {
    # Stateless checks find these.
    "bad-tx-signature": forge(NETWORK, "unsigned", TIP, [pay(0)[:-64] + bytes(64)]),
    "bad-cb-missing": forge(NETWORK, "no coinbase", TIP, transactions=[pay(0)]),
    "bad-cb-multiple": forge(NETWORK, "two coinbases", TIP, transactions=[coinbase(3), coinbase(4)]),
    # Checks against the accounts and the chain find these.
    "bad-cb-amount": forge(NETWORK, "greedy", TIP, claim=NETWORK.subsidy(3) + 1),
    "bad-cb-height": forge(NETWORK, "lost", TIP, height=9),
    "bad-tx-balance": forge(NETWORK, "unfunded", TIP, [pay(0, 10**6)]),
    "bad-tx-sequence": forge(NETWORK, "skipping", TIP, [pay(1)]),
}


@pytest.fixture
def harness() -> PeerHarness:
    """A node at height 2."""
    harness = PeerHarness(NETWORK)
    harness.connect_chain_peer(TRUNK).leave()
    assert tip(harness) == TIP.hash
    return harness


def tip(harness: PeerHarness) -> bytes:
    return harness.node.queries.tip.hash


def misbehaviour_score(harness: PeerHarness, peer: Puppet) -> int:
    return harness.node.queries.misbehaviour_points(peer.peer, harness.now)


def is_invalid(harness: PeerHarness, block: Forged) -> bool:
    entry = harness.node.queries.entry(block.hash)
    return entry is not None and entry.invalid


def refusals(harness: PeerHarness) -> list[tuple[bytes, str]]:
    return [(event.block_hash, event.code) for event in harness.events if isinstance(event, BlockRefused)]


# --- bytes that are not the block's body


@pytest.mark.parametrize("code", BAD_BODIES)
@pytest.mark.parametrize("is_requested", [True, False])
def test_wrong_body_disconnects_its_sender_without_invalidating_the_block(
    harness: PeerHarness, code: str, is_requested: bool
) -> None:
    if is_requested:
        liar: Puppet = harness.connect_chain_peer([*TRUNK, FULL_BLOCK], ready=False)
        assert isinstance(liar, ChainPuppet)
        liar.swaps[FULL_BLOCK.hash] = BAD_BODIES[code]
        liar.greet()
    else:
        liar = harness.connect_peer()
        liar.say("block", BAD_BODIES[code])
    assert liar.farewell is not None
    assert liar.farewell[0] == "misbehaviour"
    assert code in liar.farewell[1]
    assert not is_invalid(harness, FULL_BLOCK)
    assert refusals(harness) == []
    assert tip(harness) == TIP.hash


@pytest.mark.parametrize("code", BAD_BODIES)
def test_block_is_fetched_from_another_peer_after_a_wrong_body(harness: PeerHarness, code: str) -> None:
    liar = harness.connect_chain_peer([*TRUNK, FULL_BLOCK], inbound=False, ready=False)
    liar.swaps[FULL_BLOCK.hash] = BAD_BODIES[code]
    harness.held_back = (VerifyBlocks,)
    liar.greet()
    honest = harness.connect_chain_peer([*TRUNK, FULL_BLOCK])
    assert liar.served == [FULL_BLOCK.hash]
    assert liar.closed
    assert honest.served == [FULL_BLOCK.hash]
    harness.release()
    assert tip(harness) == FULL_BLOCK.hash


def test_wrong_body_does_not_hide_a_submitted_block(harness: PeerHarness) -> None:
    """A body under verification must not hide the one that an operator submits meanwhile."""
    harness.held_back = (VerifyBlocks,)
    liar = harness.connect_peer()
    liar.say("block", BAD_BODIES["bad-txnmrklroot"])
    request_id = harness.start_request(SubmitBlock(FULL_BLOCK.raw))
    harness.release()
    assert harness.answers.pop(request_id) is None
    assert tip(harness) == FULL_BLOCK.hash
    assert liar.closed


def test_body_shorter_than_a_header_is_a_protocol_error(harness: PeerHarness) -> None:
    peer = harness.connect_peer()
    peer.say("block", FULL_BLOCK.raw[:79])
    assert peer.farewell is not None
    assert peer.farewell[0] == "protocol_error"


# --- blocks that are invalid


@pytest.mark.parametrize("code", INVALID_BLOCKS)
def test_requested_invalid_block_is_marked_without_penalising_its_sender(harness: PeerHarness, code: str) -> None:
    block = INVALID_BLOCKS[code]
    peer = harness.connect_chain_peer([*TRUNK, block])
    assert peer.served == [block.hash]
    assert misbehaviour_score(harness, peer) == 0
    assert peer.closed is None
    assert is_invalid(harness, block)
    assert refusals(harness) == [(block.hash, code)]
    assert tip(harness) == TIP.hash


@pytest.mark.parametrize("code", INVALID_BLOCKS)
def test_invalid_block_is_not_refetched_and_its_children_are_refused(harness: PeerHarness, code: str) -> None:
    block = INVALID_BLOCKS[code]
    child = forge(NETWORK, "child", block)
    harness.connect_chain_peer([*TRUNK, block])
    peer = harness.connect_chain_peer([*TRUNK, block, child])
    assert peer.wanted(BLOCK) == []
    assert harness.node.queries.entry(child.hash) is None
    peer.announce(child)
    assert misbehaviour_score(harness, peer) >= 5
    assert tip(harness) == TIP.hash
    honest = forge(NETWORK, "honest", TIP)
    harness.connect_chain_peer([*TRUNK, honest, forge(NETWORK, "honest child", honest)])
    assert harness.node.queries.tip.height == 4


@pytest.mark.parametrize("code", INVALID_BLOCKS)
def test_known_children_become_invalid_with_their_parent(harness: PeerHarness, code: str) -> None:
    block = INVALID_BLOCKS[code]
    children = forge_chain(NETWORK, block, 3, "children")
    peer = harness.connect_chain_peer([*TRUNK, block, *children])
    assert is_invalid(harness, block)
    assert all(is_invalid(harness, child) for child in children)
    assert tip(harness) == TIP.hash
    assert peer.closed is None
    assert harness.node.queries.best_header.hash == TIP.hash


@pytest.mark.parametrize("code", ["bad-tx-signature", "bad-cb-missing", "bad-cb-multiple"])
def test_unrequested_block_failing_stateless_checks_disconnects_its_sender(harness: PeerHarness, code: str) -> None:
    peer = harness.connect_peer()
    peer.say("block", INVALID_BLOCKS[code].raw)
    assert peer.farewell is not None
    assert peer.farewell[0] == "misbehaviour"
    assert is_invalid(harness, INVALID_BLOCKS[code])


@pytest.mark.parametrize("code", ["bad-cb-amount", "bad-cb-height", "bad-tx-balance", "bad-tx-sequence"])
def test_unrequested_block_failing_state_checks_disconnects_its_sender(harness: PeerHarness, code: str) -> None:
    peer = harness.connect_peer()
    peer.say("block", INVALID_BLOCKS[code].raw)
    assert is_invalid(harness, INVALID_BLOCKS[code])
    assert peer.farewell is not None
    assert peer.farewell[0] == "misbehaviour"


# --- unrequested blocks


def test_unrequested_block_with_more_work_is_accepted(harness: PeerHarness) -> None:
    peer = harness.connect_peer()
    peer.say("block", FULL_BLOCK.raw)
    assert tip(harness) == FULL_BLOCK.hash
    assert misbehaviour_score(harness, peer) == 0


def test_unrequested_block_without_more_work_is_dropped(harness: PeerHarness) -> None:
    competing = forge(NETWORK, "competing", ROOT)
    peer = harness.connect_peer()
    peer.say("block", competing.raw)
    assert harness.node.queries.raw_block(entry_of(harness, competing)) is None
    assert harness.store.body(competing.hash) is None
    assert misbehaviour_score(harness, peer) == 0, "the header was new"
    peer.say("block", competing.raw)
    assert misbehaviour_score(harness, peer) == 2
    assert harness.store.body(competing.hash) is None
    assert tip(harness) == TIP.hash


def entry_of(harness: PeerHarness, block: Forged):  # type: ignore[no-untyped-def]
    entry = harness.node.queries.entry(block.hash)
    assert entry is not None
    return entry


def test_duplicate_block_is_not_penalised(harness: PeerHarness) -> None:
    peer = harness.connect_peer()
    for block in (ROOT, *TRUNK):
        peer.say("block", block.raw)
    assert misbehaviour_score(harness, peer) == 0


def test_unrequested_bodies_do_not_pile_up_behind_busy_workers(harness: PeerHarness) -> None:
    """At most 64 unrequested bodies wait for verification at a time."""
    many = forge_chain(NETWORK, TIP, 300, "many")
    stalling = harness.connect_chain_peer([*TRUNK, *many], ready=False)
    stalling.silent = {"want"}
    stalling.greet()
    harness.held_back = (VerifyBlocks,)
    peer = harness.connect_peer()
    for block in many:
        peer.say("block", block.raw)
    assert len(harness.held) <= 64
    harness.release()
    assert harness.node.queries.tip.height >= 2 + 64


def test_unrequested_block_with_unknown_parent_triggers_header_sync(harness: PeerHarness) -> None:
    more = forge_chain(NETWORK, TIP, 3)
    peer = harness.connect_chain_peer([*TRUNK, *more], ready=False)
    peer.greet(work=0)
    peer.say("block", more[-1].raw)
    assert misbehaviour_score(harness, peer) == 5
    assert tip(harness) == more[-1].hash


def test_late_body_is_accepted_after_its_request_timed_out(harness: PeerHarness) -> None:
    slow = harness.connect_chain_peer([*TRUNK, FULL_BLOCK], inbound=False, ready=False)
    slow.silent = {"want"}
    slow.greet()
    harness.wait(25)
    slow.say("block", FULL_BLOCK.raw)
    assert misbehaviour_score(harness, slow) == 0
    assert tip(harness) == FULL_BLOCK.hash
