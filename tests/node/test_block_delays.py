"""No peer can delay a block that another peer delivers."""

from __future__ import annotations

from collections.abc import Callable

import pytest

from pychain.base.time import NS
from pychain.node.effects import VerifyBlocks
from pychain.p2p import limits
from pychain.testing.chainspec.forge import genesis
from tests.node.test_compact_blocks import FULL_BLOCK, NETWORK, TRANSFERS, answer_get_block_txs, push_compact_block, tip
from tests.support.puppet import BLOCK, COMPACT_BLOCK, PeerHarness, Puppet, forge_chain

RETRY_S = limits.tip_patience_ns(NETWORK.spacing_s) / NS
"""The time after which a new block is requested from a second peer as well."""
TIMEOUT_S = limits.block_timeout_ns(NETWORK.spacing_s) / NS
"""The time after which a block request fails."""


@pytest.fixture
def harness() -> PeerHarness:
    return PeerHarness(NETWORK)


def send_wrong_compact_block(liar: Puppet) -> None:
    """Send the right header with a wrong coinbase. The fields are header, nonce, short ids and prefilled entries."""
    liar.say("compact_block", FULL_BLOCK.header, 1, b"", [[0, b"wrong"]])


def send_equal_short_ids(liar: Puppet) -> None:
    """A short id has 6 bytes, so 12 zero bytes are two equal ids."""
    liar.say("compact_block", FULL_BLOCK.header, 1, bytes(12), [[0, b"wrong"]])


def send_too_many_short_ids(liar: Puppet) -> None:
    short_ids = b"".join([number.to_bytes(6, "big") for number in range(limits.MAX_BLOCK_TXS + 1)])
    liar.say("compact_block", FULL_BLOCK.header, 1, short_ids, [[0, b"wrong"]])


def send_wrong_block_txs(liar: Puppet) -> None:
    """Send a compact block with one unknown short id, and then a wrong transaction for that id."""
    liar.say("compact_block", FULL_BLOCK.header, 1, bytes(6), [[0, b"wrong"]])
    liar.say("block_txs", FULL_BLOCK.hash, [b"wrong"])


def send_wrong_block(liar: Puppet) -> None:
    liar.say("block", FULL_BLOCK.raw[:-1])


def send_missing_and_announce_again(liar: Puppet) -> None:
    liar.say("missing", BLOCK, [FULL_BLOCK.hash])
    liar.announce(FULL_BLOCK)


LIES = [
    send_wrong_compact_block,
    send_equal_short_ids,
    send_too_many_short_ids,
    send_wrong_block_txs,
    send_wrong_block,
    send_missing_and_announce_again,
]
Lie = Callable[[Puppet], None]


def block_request_count(peer: Puppet) -> int:
    return len(peer.wanted(BLOCK) + peer.wanted(COMPACT_BLOCK))


@pytest.mark.parametrize("lie", LIES)
def test_repeated_lie_of_the_first_source_does_not_restart_the_retry_timer(harness: PeerHarness, lie: Lie) -> None:
    liar, honest = harness.connect_peer(inbound=False), harness.connect_chain_peer([FULL_BLOCK], ready=False)
    honest.greet(work=0)
    liar.announce(FULL_BLOCK)
    honest.announce(FULL_BLOCK)
    for _ in range(4):
        harness.wait(RETRY_S / 4)
        with harness.simultaneous_inputs():
            lie(liar)
    assert tip(harness) == FULL_BLOCK.hash


@pytest.mark.parametrize("lie", LIES)
def test_lie_does_not_cancel_the_request_to_another_peer(harness: PeerHarness, lie: Lie) -> None:
    liar, honest = harness.connect_peer(), harness.connect_peer(inbound=False)
    liar.announce(FULL_BLOCK)
    honest.announce(FULL_BLOCK)
    harness.wait(RETRY_S)
    for _ in range(3):
        lie(liar)
    assert block_request_count(honest) == 1


@pytest.mark.parametrize("lie", LIES)
def test_lie_does_not_discard_the_compact_block_of_another_peer(harness: PeerHarness, lie: Lie) -> None:
    liar, honest = harness.connect_peer(), harness.connect_peer()
    push_compact_block(honest, FULL_BLOCK)
    lie(liar)
    answer_get_block_txs(honest, FULL_BLOCK)
    assert tip(harness) == FULL_BLOCK.hash


@pytest.mark.parametrize("lie", [send_wrong_compact_block, send_wrong_block_txs, send_missing_and_announce_again])
def test_lie_lowers_the_rank_of_its_sender(harness: PeerHarness, lie: Lie) -> None:
    """The liar is outbound and is asked first. After its lie, the node asks the inbound peer instead."""
    liar, honest = harness.connect_peer(inbound=False), harness.connect_peer()
    liar.announce(FULL_BLOCK)
    honest.announce(FULL_BLOCK)
    with harness.simultaneous_inputs():
        lie(liar)
    assert (block_request_count(liar), block_request_count(honest)) == (1, 1)


def test_wrong_compact_block_does_not_make_other_peers_send_the_full_block(harness: PeerHarness) -> None:
    liar, honest = harness.connect_peer(), harness.connect_peer()
    honest.say("txs", TRANSFERS)
    liar.announce(FULL_BLOCK)
    honest.announce(FULL_BLOCK)
    send_wrong_compact_block(liar)
    assert honest.wanted(COMPACT_BLOCK) == [FULL_BLOCK.hash]


def test_wrong_block_does_not_hide_a_copy_that_arrives_before_its_verification(harness: PeerHarness) -> None:
    liar, honest = harness.connect_peer(), harness.connect_peer()
    harness.held_back = (VerifyBlocks,)
    liar.announce(FULL_BLOCK)
    send_wrong_block(liar)
    honest.say("block", FULL_BLOCK.raw)
    harness.release()
    assert tip(harness) == FULL_BLOCK.hash


def test_late_wrong_block_in_a_sync_does_not_hide_the_copy_of_another_peer(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("pychain.p2p.sync.MAX_FULL_ONLY", 1)  # as if many more requests had timed out
    harness, blocks = PeerHarness(NETWORK), forge_chain(NETWORK, genesis(NETWORK), 20)
    liar = harness.connect_chain_peer(blocks, ready=False)
    liar.silent = {"want"}
    liar.greet()
    harness.wait(TIMEOUT_S - 1)
    honest = harness.connect_chain_peer(blocks, ready=False)
    honest.silent = {"want"}
    honest.greet()
    harness.wait(2)
    assert blocks[0].hash in honest.wanted(BLOCK) + honest.wanted(COMPACT_BLOCK)
    harness.held_back = (VerifyBlocks,)
    liar.say("block", blocks[0].raw[:-1])
    honest.serve(blocks[0].hash)
    harness.release()
    assert tip(harness) == blocks[0].hash


def test_timeout_of_one_peer_leaves_the_request_to_another_open(harness: PeerHarness) -> None:
    silent, slow = harness.connect_peer(), harness.connect_peer()
    silent.announce(FULL_BLOCK)
    slow.announce(FULL_BLOCK)
    harness.wait(TIMEOUT_S + RETRY_S / 2)
    assert block_request_count(slow) == 1


def test_peer_whose_push_found_no_free_slot_is_asked_for_the_block(harness: PeerHarness) -> None:
    honest = harness.connect_chain_peer([FULL_BLOCK], ready=False)
    honest.greet(work=0)
    # Peers that never deliver the missing transactions fill all slots for this compact block.
    for _ in range(limits.COMPACT_SOURCES):
        push_compact_block(harness.connect_peer(), FULL_BLOCK)
    push_compact_block(honest, FULL_BLOCK)
    harness.wait(limits.COMPACT_TIMEOUT_NS / NS + 2 * RETRY_S)
    assert tip(harness) == FULL_BLOCK.hash


def test_new_connections_do_not_crowd_out_an_outbound_peer_that_has_failed_once(harness: PeerHarness) -> None:
    honest = harness.connect_peer(inbound=False)
    honest.announce(FULL_BLOCK)
    for _ in range(30):
        harness.connect_peer().announce(FULL_BLOCK)
    send_missing_and_announce_again(honest)
    harness.wait(RETRY_S)
    assert block_request_count(honest) == 2
