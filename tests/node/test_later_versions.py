"""Blocks and transactions of later versions are refused as such, without a penalty, and only until the node is
updated.
"""

from __future__ import annotations

import pytest

from pychain.ledger.store import Status
from pychain.node.events import BlockRefused, Notice
from pychain.node.requests import ReconsiderBlock, Refused, SubmitBlock, SubmitTransfer
from pychain.testing.chainspec import wire
from pychain.testing.chainspec.forge import MINER, Forged, forge, genesis
from pychain.testing.chainspec.keys import signer
from pychain.testing.chainspec.network import Network
from pychain.testing.puppet import ReceivedMessage
from tests.support.puppet import BLOCK, TRANSACTION, ChainPuppet, PeerHarness, Puppet, forge_chain

ALICE, BOB = signer("alice"), signer("bob")
NETWORK = Network(allocations=((ALICE.key, 1_000_000),))
ROOT = genesis(NETWORK)
TRUNK = forge_chain(NETWORK, ROOT, 2)
TIP = TRUNK[-1]
TYPE_9_TRANSACTION = wire.later(9, bytes(300))


def coinbase(height: int, extra: int = 32) -> bytes:
    return wire.coinbase(height, MINER, NETWORK.subsidy(height), bytes(extra))


LATER_VERSION_BLOCKS = {
    "a transaction has type 9": forge(NETWORK, "type 9", TIP, transactions=[coinbase(3), TYPE_9_TRANSACTION]),
    "the coinbase marks new rules by 101 bytes of extra": forge(NETWORK, "mark", TIP, transactions=[coinbase(3, 101)]),
}
DELIVERIES = ("fetched", "whole", "compact")


@pytest.fixture
def harness() -> PeerHarness:
    """A node at height 2."""
    harness = PeerHarness(NETWORK)
    harness.connect_chain_peer(TRUNK).leave()
    return harness


def deliver_block(harness: PeerHarness, block: Forged, delivery: str) -> ChainPuppet:
    """Connect a peer of a later version that announces the block, sends it in full, or pushes it in compact form."""
    peer = harness.connect_chain_peer(TRUNK)
    peer.follow([*TRUNK, block])
    if delivery == "fetched":
        peer.announce(block)
    elif delivery == "whole":
        peer.say("block", block.raw)
    else:
        prefilled = [[position, raw] for position, raw in enumerate(block.transactions)]
        peer.say("compact_block", block.header, 5, b"", prefilled)
    return peer


def assert_not_penalised(harness: PeerHarness, peer: Puppet) -> None:
    assert peer.closed is None
    assert harness.node.queries.misbehaviour_points(peer.peer, harness.now) == 0


def refusals(harness: PeerHarness) -> list[BlockRefused]:
    return [event for event in harness.events if isinstance(event, BlockRefused)]


@pytest.mark.parametrize("delivery", DELIVERIES)
@pytest.mark.parametrize("reason", LATER_VERSION_BLOCKS)
def test_later_version_block_is_refused_without_penalising_its_sender(
    harness: PeerHarness, reason: str, delivery: str
) -> None:
    block = LATER_VERSION_BLOCKS[reason]
    listener = harness.connect_peer()
    listener.say("push_blocks", True)
    peer = deliver_block(harness, block, delivery)
    assert refusals(harness) == [BlockRefused(block.hash, "needs-newer-version", f"needs-newer-version: {reason}")]
    assert harness.node.queries.tip.hash == TIP.hash
    assert_not_penalised(harness, peer)
    [warning] = harness.node.queries.warnings()
    assert warning.startswith("the chain with most work needs a newer pychain, from block 3 ")
    assert "update" in warning
    assert Notice("warning", warning) in harness.events
    assert not listener.all("compact_block"), "peers of this version would penalise the node for pushing it"


def test_later_version_chain_is_tracked_but_not_followed(harness: PeerHarness) -> None:
    """The node stores the chain's headers, but does not fetch its bodies. A block of ours still becomes the tip."""
    first = LATER_VERSION_BLOCKS["a transaction has type 9"]
    peer = deliver_block(harness, first, "fetched")
    rest = forge_chain(NETWORK, first, 30, "newer")
    for number, block in enumerate(rest, 1):
        peer.follow([*TRUNK, first, *rest[:number]])
        peer.announce(block)
    harness.wait(120)
    assert_not_penalised(harness, peer)
    assert peer.served == [first.hash]
    assert harness.node.queries.best_header.hash == TIP.hash
    entry = harness.node.queries.entry(rest[-1].hash)
    assert entry is not None
    assert entry.needs_newer
    (ours,) = forge_chain(NETWORK, TIP, 1, "ours")
    assert harness.request(SubmitBlock(ours.raw)) is None
    assert harness.node.queries.tip.hash == ours.hash
    assert len(harness.node.queries.warnings()) == 1, "the later version's chain still has more work"
    assert sum(isinstance(event, Notice) and event.level == "warning" for event in harness.events) == 1
    harness.connect_chain_peer([*TRUNK, ours, *forge_chain(NETWORK, ours, 31, "ours")])
    assert harness.node.queries.warnings() == [], "our chain has more work now"


def test_headers_after_an_unknown_mark_are_not_penalised(harness: PeerHarness) -> None:
    """After a mark, the difficulty may follow another rule. Before the mark, the same header gets the peer
    disconnected.
    """
    marked = LATER_VERSION_BLOCKS["the coinbase marks new rules by 101 bytes of extra"]
    peer = deliver_block(harness, marked, "fetched")
    peer.announce(forge(NETWORK, "harder", marked, bits=0x1F7FFFFF))
    assert_not_penalised(harness, peer)
    peer.announce(forge(NETWORK, "harder", TIP, bits=0x1F7FFFFF))
    assert peer.farewell is not None
    assert "bad-diffbits" in peer.farewell[1]


def test_later_version_block_is_checked_again_after_a_restart(harness: PeerHarness) -> None:
    block = LATER_VERSION_BLOCKS["a transaction has type 9"]
    deliver_block(harness, block, "fetched")
    harness.wait(60)
    restarted = PeerHarness(NETWORK, store=harness.store)
    entry = restarted.node.queries.entry(block.hash)
    assert entry is not None
    assert not entry.invalid
    assert entry.status == Status.HEADER
    peer = restarted.connect_chain_peer([*TRUNK, block])
    assert peer.served == [block.hash], "the block is fetched and validated again"
    assert entry.needs_newer


def test_submitted_later_version_block_returns_needs_newer_version(harness: PeerHarness) -> None:
    block = LATER_VERSION_BLOCKS["a transaction has type 9"]
    assert harness.request(SubmitBlock(block.raw)) == "needs-newer-version"
    (child,) = forge_chain(NETWORK, block, 1)
    assert harness.request(SubmitBlock(child.raw)) == "needs-newer-version"
    assert harness.request(ReconsiderBlock(block.hash)) is None
    assert harness.request(SubmitBlock(block.raw)) == "needs-newer-version"


# --- transactions


class Relayer(ChainPuppet):
    """A peer that announces a transaction and serves it."""

    def on_message(self, message: ReceivedMessage) -> None:
        if message.name == "want" and message.fields[0] == TRANSACTION:
            self.say("txs", [TYPE_9_TRANSACTION])
        else:
            super().on_message(message)


def test_later_transaction_type_is_fetched_once_without_a_penalty(harness: PeerHarness) -> None:
    relayers = [harness.connect(Relayer) for _ in range(3)]
    for relayer in relayers:
        relayer.say("inv", TRANSACTION, [wire.sha256d(TYPE_9_TRANSACTION)])
        harness.wait(5)
        assert_not_penalised(harness, relayer)
    assert sum(len(relayer.wanted(TRANSACTION)) for relayer in relayers) == 1
    assert not relayers[0].wanted(BLOCK)


def test_submitted_later_transaction_type_is_refused_with_a_reason(harness: PeerHarness) -> None:
    answer = harness.request(SubmitTransfer(TYPE_9_TRANSACTION))
    assert answer == Refused("needs-newer-version", "transaction type 9 needs a newer pychain")


def test_malformed_later_transaction_is_still_penalised(harness: PeerHarness) -> None:
    """A transaction of any type must have a minimum length, and this one is too short."""
    peer = harness.connect_peer()
    peer.say("txs", [wire.later(9, bytes(151))])
    assert peer.farewell is not None
    assert "bad-tx-encoding" in peer.farewell[1]
    block = forge(NETWORK, "short", TIP, transactions=[coinbase(3), wire.later(9, bytes(151))])
    peer = deliver_block(harness, block, "whole")
    assert peer.farewell is not None
    assert "bad-blk-encoding" in peer.farewell[1]
