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
from tests.support.puppet import BLOCK, TRANSACTION, ChainPuppet, Puppet, Stage, grow

ALICE, BOB = signer("alice"), signer("bob")
NETWORK = Network(allocations=((ALICE.key, 1_000_000),))
ROOT = genesis(NETWORK)
TRUNK = grow(NETWORK, ROOT, 2)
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
def stage() -> Stage:
    """A node at height 2."""
    stage = Stage(NETWORK)
    stage.chain_puppet(TRUNK).leave()
    return stage


def deliver_block(stage: Stage, block: Forged, delivery: str) -> ChainPuppet:
    """Connect a peer of a later version that announces the block, sends it in full, or pushes it in compact form."""
    peer = stage.chain_puppet(TRUNK)
    peer.follow([*TRUNK, block])
    if delivery == "fetched":
        peer.announce(block)
    elif delivery == "whole":
        peer.say("block", block.raw)
    else:
        prefilled = [[position, raw] for position, raw in enumerate(block.transactions)]
        peer.say("compact_block", block.header, 5, b"", prefilled)
    return peer


def assert_not_penalised(stage: Stage, peer: Puppet) -> None:
    assert peer.closed is None
    assert stage.node.queries.points(peer.peer, stage.now) == 0


def refusals(stage: Stage) -> list[BlockRefused]:
    return [event for event in stage.events if isinstance(event, BlockRefused)]


@pytest.mark.parametrize("delivery", DELIVERIES)
@pytest.mark.parametrize("reason", LATER_VERSION_BLOCKS)
def test_later_version_block_is_refused_without_penalising_its_sender(stage: Stage, reason: str, delivery: str) -> None:
    block = LATER_VERSION_BLOCKS[reason]
    listener = stage.puppet()
    listener.say("push_blocks", True)
    peer = deliver_block(stage, block, delivery)
    assert refusals(stage) == [BlockRefused(block.hash, "needs-newer-version", f"needs-newer-version: {reason}")]
    assert stage.node.queries.tip.hash == TIP.hash
    assert_not_penalised(stage, peer)
    [warning] = stage.node.queries.warnings()
    assert warning.startswith("the chain with most work needs a newer pychain, from block 3 ")
    assert "update" in warning
    assert Notice("warning", warning) in stage.events
    assert not listener.all("compact_block"), "peers of this version would penalise the node for pushing it"


def test_later_version_chain_is_tracked_but_not_followed(stage: Stage) -> None:
    """The node stores the chain's headers, but does not fetch its bodies. A block of ours still becomes the tip."""
    first = LATER_VERSION_BLOCKS["a transaction has type 9"]
    peer = deliver_block(stage, first, "fetched")
    rest = grow(NETWORK, first, 30, "newer")
    for number, block in enumerate(rest, 1):
        peer.follow([*TRUNK, first, *rest[:number]])
        peer.announce(block)
    stage.wait(120)
    assert_not_penalised(stage, peer)
    assert peer.served == [first.hash]
    assert stage.node.queries.best_header.hash == TIP.hash
    entry = stage.node.queries.entry(rest[-1].hash)
    assert entry is not None
    assert entry.needs_newer
    (ours,) = grow(NETWORK, TIP, 1, "ours")
    assert stage.ask(SubmitBlock(ours.raw)) is None
    assert stage.node.queries.tip.hash == ours.hash
    assert len(stage.node.queries.warnings()) == 1, "the later version's chain still has more work"
    assert sum(isinstance(event, Notice) and event.level == "warning" for event in stage.events) == 1
    stage.chain_puppet([*TRUNK, ours, *grow(NETWORK, ours, 31, "ours")])
    assert stage.node.queries.warnings() == [], "our chain has more work now"


def test_headers_after_an_unknown_mark_are_not_penalised(stage: Stage) -> None:
    """After a mark, the difficulty may follow another rule. Before the mark, the same header gets the peer
    disconnected.
    """
    marked = LATER_VERSION_BLOCKS["the coinbase marks new rules by 101 bytes of extra"]
    peer = deliver_block(stage, marked, "fetched")
    peer.announce(forge(NETWORK, "harder", marked, bits=0x1F7FFFFF))
    assert_not_penalised(stage, peer)
    peer.announce(forge(NETWORK, "harder", TIP, bits=0x1F7FFFFF))
    assert peer.farewell is not None
    assert "bad-diffbits" in peer.farewell[1]


def test_later_version_block_is_checked_again_after_a_restart(stage: Stage) -> None:
    block = LATER_VERSION_BLOCKS["a transaction has type 9"]
    deliver_block(stage, block, "fetched")
    stage.wait(60)
    restarted = Stage(NETWORK, store=stage.store)
    entry = restarted.node.queries.entry(block.hash)
    assert entry is not None
    assert not entry.invalid
    assert entry.status == Status.HEADER
    peer = restarted.chain_puppet([*TRUNK, block])
    assert peer.served == [block.hash], "the block is fetched and validated again"
    assert entry.needs_newer


def test_submitted_later_version_block_returns_needs_newer_version(stage: Stage) -> None:
    block = LATER_VERSION_BLOCKS["a transaction has type 9"]
    assert stage.ask(SubmitBlock(block.raw)) == "needs-newer-version"
    (child,) = grow(NETWORK, block, 1)
    assert stage.ask(SubmitBlock(child.raw)) == "needs-newer-version"
    assert stage.ask(ReconsiderBlock(block.hash)) is None
    assert stage.ask(SubmitBlock(block.raw)) == "needs-newer-version"


# --- transactions


class Relayer(ChainPuppet):
    """A peer that announces a transaction and serves it."""

    def on_message(self, message: ReceivedMessage) -> None:
        if message.name == "want" and message.fields[0] == TRANSACTION:
            self.say("txs", [TYPE_9_TRANSACTION])
        else:
            super().on_message(message)


def test_later_transaction_type_is_fetched_once_without_a_penalty(stage: Stage) -> None:
    relayers = [stage.connect(Relayer) for _ in range(3)]
    for relayer in relayers:
        relayer.say("inv", TRANSACTION, [wire.sha256d(TYPE_9_TRANSACTION)])
        stage.wait(5)
        assert_not_penalised(stage, relayer)
    assert sum(len(relayer.wanted(TRANSACTION)) for relayer in relayers) == 1
    assert not relayers[0].wanted(BLOCK)


def test_submitted_later_transaction_type_is_refused_with_a_reason(stage: Stage) -> None:
    answer = stage.ask(SubmitTransfer(TYPE_9_TRANSACTION))
    assert answer == Refused("needs-newer-version", "transaction type 9 needs a newer pychain")


def test_malformed_later_transaction_is_still_penalised(stage: Stage) -> None:
    """A transaction of any type must have a minimum length, and this one is too short."""
    peer = stage.puppet()
    peer.say("txs", [wire.later(9, bytes(151))])
    assert peer.farewell is not None
    assert "bad-tx-encoding" in peer.farewell[1]
    block = forge(NETWORK, "short", TIP, transactions=[coinbase(3), wire.later(9, bytes(151))])
    peer = deliver_block(stage, block, "whole")
    assert peer.farewell is not None
    assert "bad-blk-encoding" in peer.farewell[1]
