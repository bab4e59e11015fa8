"""Blocks that arrive in one read are handled as a run, with the same results as one by one."""

from __future__ import annotations

from collections.abc import Iterable

import pytest
from hypothesis import given
from hypothesis import strategies as st

from pychain.base.errors import DecodeError
from pychain.p2p import limits, messages
from pychain.p2p.block_runs import BlockRun
from pychain.p2p.framing import frame
from pychain.p2p.messages import Fields, Kind, Want, encode
from pychain.p2p.peer import Peer
from pychain.testing.chainspec.forge import forge
from tests.node.test_sync_fetching import CHAIN, NETWORK, TIMEOUT_S, blocks_in_flight, height, stalling_peer, tip
from tests.p2p.recording import make_hello, make_peer
from tests.support.puppet import BLOCK, ChainPuppet, PeerHarness, message

RAWS = {block.hash: block.raw for block in CHAIN}


@pytest.fixture
def harness() -> PeerHarness:
    return PeerHarness(NETWORK)


def send_together(peer: ChainPuppet, raws: Iterable[bytes]) -> None:
    peer.send(b"".join([message("block", raw) for raw in raws]))


def serve_together(peer: ChainPuppet) -> int:
    """Deliver the blocks in flight in one read. Returns their number."""
    hashes = blocks_in_flight(peer)
    peer.served += hashes
    send_together(peer, [RAWS[each] for each in hashes])
    return len(hashes)


# --- one connection

_BLOCKS = [frame(encode(messages.Block(block.raw))) for block in CHAIN[:5]]
_OTHERS = [
    frame(encode(messages.Ping(1))),
    frame(encode(messages.Block(b"short"))),
    frame(encode(messages.Missing(Kind.BLOCK, (CHAIN[0].hash,)))),
    frame(b"\x70unknown"),
    frame(b"\x0amalformed"),
    frame(encode(messages.Block(bytes(limits.UNASKED_FRAME)))),
]


def read_all(peer: Peer, reads: Iterable[bytes]) -> list[Fields | str | None]:
    """Returns the messages of these reads, with each run taken apart, and the text of the error that ends them."""
    found: list[Fields | str | None] = []
    try:
        for data in reads:
            for each in peer.receive(data):
                found += map(messages.Block, each.raws) if isinstance(each, BlockRun) else [each]
    except DecodeError as error:
        found.append(str(error))
    return found


@given(frames=st.lists(st.sampled_from(_BLOCKS) | st.sampled_from(_OTHERS), max_size=10), asked=st.integers(0, 4))
def test_one_read_gives_the_same_messages_counts_and_errors_as_many(frames: list[bytes], asked: int) -> None:
    together, apart = [make_peer(1, hello=make_hello()) for _ in range(2)]
    for peer in (together, apart):
        peer.pack(Want(Kind.BLOCK, tuple([block.hash for block in CHAIN[:asked]])))
    assert read_all(together, [b"".join(frames)]) == read_all(apart, frames)
    assert together.received.messages == apart.received.messages


def test_requested_blocks_of_one_read_form_a_run() -> None:
    peer, hashes = make_peer(1, hello=make_hello()), [block.hash for block in CHAIN[:5]]
    peer.pack(Want(Kind.BLOCK, tuple(hashes)))
    run = BlockRun([RAWS[each] for each in hashes[:4]], hashes[:4])
    assert list(peer.receive(b"".join(_BLOCKS))) == [run, messages.Block(CHAIN[4].raw)]


# --- a sync


def test_runs_of_small_blocks_raise_the_quota_further(harness: PeerHarness) -> None:
    peer = stalling_peer(harness, CHAIN)
    assert [serve_together(peer) for _ in range(6)] == [16, 32, 64, 128, 256, 104]
    assert tip(harness) == CHAIN[-1].hash
    assert peer.closed is None


@pytest.mark.parametrize("length", [290, 310])
def test_peer_gets_no_run_beyond_the_end_of_its_chain(harness: PeerHarness, length: int) -> None:
    peers = [stalling_peer(harness, CHAIN[:length]), stalling_peer(harness, CHAIN)]
    while harness.node.queries.sync().in_flight:
        for peer in peers:
            serve_together(peer)
    assert tip(harness) == CHAIN[-1].hash
    assert 100 < len(peers[0].served) == len({block.hash for block in CHAIN[:length]} & {*peers[0].served})


def test_peer_that_stalls_after_its_runs_loses_the_larger_quota(harness: PeerHarness) -> None:
    stalling = stalling_peer(harness, CHAIN)
    for _ in range(4):
        serve_together(stalling)
    harness.connect_chain_peer(CHAIN)
    assert height(harness) == 240
    before = len(stalling.wanted(BLOCK))
    harness.wait(TIMEOUT_S + 1)
    assert len(stalling.wanted(BLOCK)) - before == limits.SYNC_BLOCKS_A_PEER // 2
    harness.wait(TIMEOUT_S)
    assert tip(harness) == CHAIN[-1].hash


def test_wrong_body_in_a_run_is_the_fault_of_its_sender_only(harness: PeerHarness) -> None:
    liar = stalling_peer(harness, CHAIN)
    send_together(liar, [block.raw[:-1] if block is CHAIN[7] else block.raw for block in CHAIN[:16]])
    assert height(harness) == 7
    assert liar.farewell is not None
    honest = harness.connect_chain_peer(CHAIN)
    assert tip(harness) == CHAIN[-1].hash
    assert honest.served[:2] == [CHAIN[7].hash, CHAIN[16].hash]


def test_repeated_block_in_a_run_is_delivered_once(harness: PeerHarness) -> None:
    peer = stalling_peer(harness, CHAIN)
    peer.served.append(CHAIN[0].hash)
    send_together(peer, [CHAIN[0].raw] * 15)
    assert height(harness) == 1
    assert len(blocks_in_flight(peer)) == 17


def test_run_cannot_end_the_requests_to_another_peer(harness: PeerHarness) -> None:
    liar, honest = stalling_peer(harness, CHAIN), stalling_peer(harness, CHAIN)
    asked = blocks_in_flight(honest)
    send_together(liar, [RAWS[each][:-1] for each in asked[:10]])
    assert liar.farewell is not None
    assert blocks_in_flight(honest) == asked
    while serve_together(honest):
        pass
    assert tip(harness) == CHAIN[-1].hash


def test_unrequested_blocks_in_runs_are_rate_limited(harness: PeerHarness) -> None:
    harness.connect_chain_peer(CHAIN[:10]).leave()
    peer = stalling_peer(harness, CHAIN)
    send_together(peer, [CHAIN[0].raw] * (2 * limits.MESSAGE_RATE.burst))
    assert peer.farewell is not None


def test_unknown_block_in_a_run_does_not_hide_the_others(harness: PeerHarness) -> None:
    peer, other = stalling_peer(harness, CHAIN), forge(NETWORK, "other", CHAIN[1])
    send_together(peer, [CHAIN[0].raw, other.raw, *[block.raw for block in CHAIN[1:16]]])
    assert height(harness) == 16
