"""Compact blocks are rebuilt from the mempool, completed by peers and pushed at once. A peer cannot use them to lie or
to stall the node.
"""

from __future__ import annotations

from collections.abc import Sequence
from hashlib import sha256

import pytest

from pychain.native.reference.short_ids import siphash
from pychain.node.effects import VerifyBlocks
from pychain.testing.chainspec import wire
from pychain.testing.chainspec.forge import Forged, forge, genesis
from pychain.testing.chainspec.keys import signer
from pychain.testing.chainspec.network import Network
from tests.support.puppet import BLOCK, COMPACT_BLOCK, PeerHarness, Puppet

PAYERS = [signer(f"payer {number}") for number in range(12)]
NETWORK = Network(allocations=tuple((payer.key, 10_000_000) for payer in PAYERS))
ROOT = genesis(NETWORK)
TRANSFERS = [payer.transfer(NETWORK.genesis_hash, 0, PAYERS[0].key, amount=1, fee=1000) for payer in PAYERS]
FULL_BLOCK = forge(NETWORK, "full", ROOT, TRANSFERS)
"""Block 1. It has the coinbase at position 0, and the twelve transfers at positions 1 to 12."""
NONCE = 77


@pytest.fixture
def harness() -> PeerHarness:
    return PeerHarness(NETWORK)


def compact_block_fields(block: Forged, prefilled: Sequence[int] = (0,)) -> tuple[object, ...]:
    """Returns the fields of a compact block, as docs/wire.md defines them."""
    key = sha256(block.header + NONCE.to_bytes(8, "little")).digest()[:16]
    ids = [
        siphash(key, wire.sha256d(raw)).to_bytes(8, "little")[:6]
        for position, raw in enumerate(block.transactions)
        if position not in prefilled
    ]
    return block.header, NONCE, b"".join(ids), [[position, block.transactions[position]] for position in prefilled]


def push_compact_block(peer: Puppet, block: Forged, prefilled: Sequence[int] = (0,)) -> None:
    peer.say("compact_block", *compact_block_fields(block, prefilled))


def answer_get_block_txs(peer: Puppet, block: Forged) -> None:
    """Answer the last request for transactions of a block."""
    block_hash, positions = peer.all("get_block_txs")[-1]
    assert block_hash == block.hash
    peer.say("block_txs", block_hash, [block.transactions[position] for position in positions])


def tip(harness: PeerHarness) -> bytes:
    return harness.node.queries.tip.hash


def misbehaviour_score(harness: PeerHarness, peer: Puppet) -> int:
    return harness.node.queries.misbehaviour_points(peer.peer, harness.now)


def test_block_is_rebuilt_from_the_mempool(harness: PeerHarness) -> None:
    peer = harness.connect_peer()
    peer.say("txs", TRANSFERS)
    push_compact_block(peer, FULL_BLOCK)
    assert tip(harness) == FULL_BLOCK.hash
    assert peer.all("get_block_txs") == []
    assert peer.wanted(BLOCK) == []


def test_missing_transactions_are_requested_from_the_sender(harness: PeerHarness) -> None:
    peer = harness.connect_peer()
    peer.say("txs", TRANSFERS[3:7])
    push_compact_block(peer, FULL_BLOCK, prefilled=(0, 12))
    assert peer.all("get_block_txs") == [[FULL_BLOCK.hash, [1, 2, 3, 8, 9, 10, 11]]]
    assert peer.wanted(BLOCK) == [], "the block is already being fetched"
    answer_get_block_txs(peer, FULL_BLOCK)
    assert tip(harness) == FULL_BLOCK.hash
    assert misbehaviour_score(harness, peer) == 0


def test_missing_transactions_are_requested_from_at_most_three_peers(harness: PeerHarness) -> None:
    """One of the three slots is reserved for an outbound peer, so the third inbound peer is not asked."""
    inbound = [harness.connect_peer() for _ in range(3)]
    outbound = [harness.connect_peer(inbound=False) for _ in range(2)]
    for peer in (*inbound, *outbound):
        push_compact_block(peer, FULL_BLOCK)
    assert [len(peer.all("get_block_txs")) for peer in (*inbound, *outbound)] == [1, 1, 0, 1, 0]
    answer_get_block_txs(outbound[0], FULL_BLOCK)
    assert tip(harness) == FULL_BLOCK.hash
    answer_get_block_txs(inbound[0], FULL_BLOCK)
    assert misbehaviour_score(harness, inbound[0]) == 0, "a late answer is not penalised"


def test_silent_sender_delays_a_block_by_two_seconds(harness: PeerHarness) -> None:
    silent, honest = harness.connect_peer(), harness.connect_chain_peer([FULL_BLOCK], ready=False)
    honest.greet(work=0)
    push_compact_block(silent, FULL_BLOCK)
    honest.announce(FULL_BLOCK)
    assert tip(harness) == ROOT.hash
    harness.wait(2.1)
    assert tip(harness) == FULL_BLOCK.hash
    assert honest.wanted(BLOCK) == [FULL_BLOCK.hash]


def test_header_request_can_be_repeated_after_it_timed_out(harness: PeerHarness) -> None:
    peer = harness.connect_peer()
    peer.take("get_headers")
    for _ in range(2):
        peer.say("inv", BLOCK, [FULL_BLOCK.hash])
        assert len(peer.take("get_headers")) == 1
        # A header request times out after 10 s.
        harness.wait(11)


def test_disconnected_sender_is_replaced_at_once(harness: PeerHarness) -> None:
    first, honest = harness.connect_peer(), harness.connect_chain_peer([FULL_BLOCK], ready=False)
    honest.greet(work=0)
    push_compact_block(first, FULL_BLOCK)
    honest.announce(FULL_BLOCK)
    first.leave()
    assert tip(harness) == FULL_BLOCK.hash


def test_wrong_transactions_fall_back_to_the_full_block(harness: PeerHarness) -> None:
    """A collision of short ids has the same effect, so the peer is not penalised yet."""
    harness.connect_peer().say("txs", TRANSFERS[:1])  # with an empty mempool no compact form would be requested anyway
    liar = harness.connect_chain_peer([FULL_BLOCK], ready=False)
    liar.greet(work=0)
    push_compact_block(liar, FULL_BLOCK)
    ((_, positions),) = liar.all("get_block_txs")
    liar.say("block_txs", FULL_BLOCK.hash, [TRANSFERS[0]] * len(positions))
    assert liar.wanted(BLOCK) == [FULL_BLOCK.hash]
    assert tip(harness) == FULL_BLOCK.hash


def test_duplicate_short_ids_fall_back_to_the_full_block(harness: PeerHarness) -> None:
    peer = harness.connect_chain_peer([FULL_BLOCK], ready=False)
    peer.greet(work=0)
    header, nonce, ids, prefilled = compact_block_fields(FULL_BLOCK)
    assert isinstance(ids, bytes)
    peer.say("compact_block", header, nonce, ids[:6] * 12, prefilled)
    assert peer.wanted(BLOCK) == [FULL_BLOCK.hash]
    assert tip(harness) == FULL_BLOCK.hash


@pytest.mark.parametrize(
    "fields",
    [
        (FULL_BLOCK.header, 0, bytes(7), [[0, FULL_BLOCK.transactions[0]]]),
        (FULL_BLOCK.header, 0, bytes(6), [[2, FULL_BLOCK.transactions[0]]]),
        (FULL_BLOCK.header, 0, bytes(6), [[1, b"a"], [0, b"b"]]),
        (FULL_BLOCK.header, 0, bytes(6), [[0, b"a"], [0, b"b"]]),
    ],
    ids=["cut", "out of place", "out of order", "twice"],
)
def test_malformed_compact_block_is_a_protocol_error(harness: PeerHarness, fields: tuple[object, ...]) -> None:
    peer = harness.connect_peer()
    peer.say("compact_block", *fields)
    assert peer.farewell is not None
    assert peer.farewell[0] == "protocol_error"


def test_bad_header_is_penalised_but_a_bad_signature_is_not(harness: PeerHarness) -> None:
    """A peer may push a compact block once it has checked the header, and before it has checked the signatures."""
    bad_signature_sender, bad_header_sender = harness.connect_peer(), harness.connect_peer()
    push_compact_block(
        bad_signature_sender, forge(NETWORK, "forged", ROOT, [TRANSFERS[0][:-64] + bytes(64)]), prefilled=(0, 1)
    )
    assert misbehaviour_score(harness, bad_signature_sender) == 0
    assert bad_signature_sender.closed is None
    push_compact_block(bad_header_sender, forge(NETWORK, "unsolved", ROOT, solved=False))
    assert bad_header_sender.farewell is not None
    assert bad_header_sender.farewell[0] == "misbehaviour"
    assert tip(harness) == ROOT.hash


def test_unknown_parent_costs_points_and_triggers_header_sync(harness: PeerHarness) -> None:
    peer = harness.connect_chain_peer([FULL_BLOCK, forge(NETWORK, "next", FULL_BLOCK)], ready=False)
    peer.greet(work=0)
    push_compact_block(peer, peer.chain[2])
    assert misbehaviour_score(harness, peer) == 5
    assert tip(harness) == peer.chain[2].hash


# --- pushing


def pushed_headers(peer: Puppet) -> list[bytes]:
    """Returns the headers of the compact blocks that the node sent."""
    return [fields[0] for fields in peer.all("compact_block")]


def test_blocks_are_pushed_before_they_are_verified(harness: PeerHarness) -> None:
    source, listener, other = harness.connect_peer(), harness.connect_peer(), harness.connect_peer()
    listener.say("push_blocks", True)
    source.say("txs", TRANSFERS)
    harness.held_back = (VerifyBlocks,)
    push_compact_block(source, FULL_BLOCK)
    assert pushed_headers(listener) == [FULL_BLOCK.header]
    assert other.all("headers") == pushed_headers(other) == pushed_headers(source) == []
    listener.say("get_block_txs", FULL_BLOCK.hash, [3, 5])
    assert listener.all("block_txs") == [[FULL_BLOCK.hash, [FULL_BLOCK.transactions[3], FULL_BLOCK.transactions[5]]]]
    harness.release()
    assert other.all("headers") == [[[FULL_BLOCK.header]]]
    assert listener.all("headers") == []


@pytest.mark.parametrize("is_compact", [True, False])
def test_oversized_block_is_not_pushed(is_compact: bool) -> None:
    """Peers would disconnect a node that pushes such a block, and would keep requesting it."""
    small = Network(allocations=NETWORK.allocations, max_block_bytes=1_000)
    transfers = [payer.transfer(small.genesis_hash, 0, PAYERS[0].key, amount=1, fee=1000) for payer in PAYERS]
    harness, oversized = PeerHarness(small), forge(small, "long", genesis(small), transfers)
    source, listener = harness.connect_peer(), harness.connect_peer()
    listener.say("push_blocks", True)
    if is_compact:
        source.say("txs", transfers)
        push_compact_block(source, oversized)
    else:
        source.say("block", oversized.raw)
    assert pushed_headers(listener) == []
    assert source.all("goodbye")[0][0] == "misbehaviour"


def test_rival_block_is_requested_after_a_pushed_block_goes_missing(harness: PeerHarness) -> None:
    """The peer pushed a block before it had verified the block, and then followed another one of the same height."""
    peer = harness.connect_peer()
    rival = forge(NETWORK, "rival", ROOT)
    push_compact_block(peer, FULL_BLOCK)
    peer.say("missing", BLOCK, [FULL_BLOCK.hash])
    peer.say("headers", [rival.header])
    assert rival.hash in peer.wanted(BLOCK) + peer.wanted(COMPACT_BLOCK)
    peer.say("block", rival.raw)
    assert tip(harness) == rival.hash


def test_transactions_missing_from_our_mempool_are_prefilled(harness: PeerHarness) -> None:
    source, listener = harness.connect_peer(), harness.connect_peer()
    listener.say("push_blocks", True)
    source.say("txs", TRANSFERS[2:])
    source.say("block", FULL_BLOCK.raw)
    ((_, _, ids, prefilled),) = listener.all("compact_block")
    assert [position for position, _ in prefilled] == [0, 1, 2]
    # The other ten transactions are sent as short ids of 6 bytes.
    assert len(ids) == 6 * 10


def test_push_sends_one_block_per_height_until_switched_off(harness: PeerHarness) -> None:
    listener, source = harness.connect_peer(), harness.connect_peer()
    listener.say("push_blocks", True)
    rival = forge(NETWORK, "rival", ROOT)
    following = forge(NETWORK, "following", rival)
    harness.held_back = (VerifyBlocks,)
    source.say("block", FULL_BLOCK.raw)
    source.say("block", rival.raw)
    assert pushed_headers(listener) == [FULL_BLOCK.header]
    harness.release()
    listener.say("push_blocks", False)
    source.say("block", following.raw)
    assert pushed_headers(listener) == [FULL_BLOCK.header]


def test_push_is_requested_from_three_peers_including_an_outbound_one(harness: PeerHarness) -> None:
    """Five peers deliver a block in turn. The last two replace the oldest inbound peers, but not the outbound one."""
    outbound = harness.connect_peer(inbound=False)
    inbound = [harness.connect_peer() for _ in range(4)]
    block = ROOT
    for number, peer in enumerate((outbound, *inbound)):
        block = forge(NETWORK, f"number {number}", block)
        peer.say("block", block.raw)
    assert outbound.all("push_blocks") == [[True]]
    assert [peer.all("push_blocks") for peer in inbound] == [[[True], [False]]] * 2 + [[[True]]] * 2


def test_recent_block_is_served_in_compact_form_on_request(harness: PeerHarness) -> None:
    harness.connect_chain_peer([FULL_BLOCK]).leave()
    peer = harness.connect_peer()
    peer.say("want", COMPACT_BLOCK, [FULL_BLOCK.hash, ROOT.hash, bytes(32)])
    assert pushed_headers(peer) == [FULL_BLOCK.header]
    assert peer.all("block") == [[ROOT.raw]], "an old block is served in full"
    assert peer.all("missing") == [[BLOCK, [bytes(32)]]]


def test_next_block_is_requested_compact_if_the_mempool_has_transfers(harness: PeerHarness) -> None:
    peer = harness.connect_peer()
    peer.say("txs", TRANSFERS)
    peer.announce(FULL_BLOCK)
    assert peer.wanted(COMPACT_BLOCK) == [FULL_BLOCK.hash]
    push_compact_block(peer, FULL_BLOCK)
    assert tip(harness) == FULL_BLOCK.hash


def test_get_block_txs_rejects_unknown_blocks_and_positions(harness: PeerHarness) -> None:
    harness.connect_chain_peer([FULL_BLOCK]).leave()
    peer = harness.connect_peer()
    peer.say("get_block_txs", bytes(32), [0])
    assert peer.all("missing") == [[BLOCK, [bytes(32)]]]
    # The block's last position is 12.
    peer.say("get_block_txs", FULL_BLOCK.hash, [13])
    assert peer.farewell is not None
    assert peer.farewell[0] == "protocol_error"
