"""A damaged body on the disk is fetched again from a peer that has it, and stored again; nothing else changes."""

from __future__ import annotations

import pytest

from pychain.base.time import NS
from pychain.ledger.store import Batch
from pychain.node.events import Notice
from pychain.node.inputs import BodyDamaged
from pychain.p2p.limits import LACKS_NS
from pychain.testing.chainspec.forge import genesis
from pychain.testing.chainspec.network import Network
from tests.support.builder import spec_of
from tests.support.puppet import BLOCK, PeerHarness, forge_chain

NETWORK = Network()
SPEC = spec_of(NETWORK)
CHAIN = forge_chain(NETWORK, genesis(NETWORK), 40)
DAMAGED = CHAIN[10]


@pytest.fixture
def harness() -> PeerHarness:
    """A node with the chain, and no peers."""
    harness = PeerHarness(NETWORK)
    harness.connect_chain_peer(CHAIN).leave()
    assert harness.node.queries.tip.hash == CHAIN[-1].hash
    return harness


def damage_notices(harness: PeerHarness) -> list[str]:
    return [event.text for event in harness.events if isinstance(event, Notice) and "damaged" in event.text]


def record_commits(harness: PeerHarness) -> list[Batch]:
    """Returns a list that records the batches that are committed from now on."""
    batches: list[Batch] = []
    commit = harness.store.commit

    def record_and_commit(batch: Batch) -> None:
        batches.append(batch)
        commit(batch)

    harness.store.commit = record_and_commit  # type: ignore[method-assign]
    return batches


def test_damaged_body_is_fetched_from_a_peer_and_stored_again(harness: PeerHarness) -> None:
    harness.feed(BodyDamaged(DAMAGED.hash))
    assert len(damage_notices(harness)) == 1
    batches = record_commits(harness)
    peer = harness.connect_chain_peer(CHAIN)
    harness.wait(1)
    assert peer.wanted(BLOCK) == [DAMAGED.hash]
    assert [batch.bodies for batch in batches] == [{DAMAGED.hash: DAMAGED.raw}]
    assert (batches[0].tip, batches[0].index) == (None, ())
    assert harness.node.queries.tip.hash == CHAIN[-1].hash
    harness.wait(60)
    assert peer.wanted(BLOCK) == [DAMAGED.hash], "the repaired block is not requested again"


def test_wrong_body_does_not_repair_the_block(harness: PeerHarness) -> None:
    harness.feed(BodyDamaged(DAMAGED.hash))
    liar = harness.connect_chain_peer(CHAIN, ready=False)
    liar.silent = {"want"}
    liar.greet()
    assert liar.wanted(BLOCK) == [DAMAGED.hash]
    liar.say("block", DAMAGED.raw[:-1] + bytes((DAMAGED.raw[-1] ^ 1,)))
    honest = harness.connect_chain_peer(CHAIN)
    harness.wait(30)
    assert honest.wanted(BLOCK) == [DAMAGED.hash]


def test_repeated_damage_reports_cause_one_request_and_unknown_blocks_cause_none(harness: PeerHarness) -> None:
    for block_hash in (DAMAGED.hash, DAMAGED.hash, bytes(32)):
        harness.feed(BodyDamaged(block_hash))
    peer = harness.connect_chain_peer(CHAIN)
    harness.wait(1)
    assert peer.wanted(BLOCK) == [DAMAGED.hash]
    harness.feed(BodyDamaged(DAMAGED.hash))
    harness.wait(1)
    assert peer.wanted(BLOCK) == [DAMAGED.hash] * 2, "a block that is damaged again is requested again"


def test_genesis_is_stored_again_without_a_peer(harness: PeerHarness) -> None:
    """The chain spec contains the genesis block. A peer's copy would be rejected, because it has no proof of work."""
    batches = record_commits(harness)
    harness.feed(BodyDamaged(SPEC.genesis_hash))
    harness.wait(1)
    assert [batch.bodies for batch in batches] == [{SPEC.genesis_hash: SPEC.genesis.raw}]
    peer = harness.connect_chain_peer(CHAIN)
    harness.wait(1)
    assert peer.wanted(BLOCK) == []
    assert harness.node.queries.tip.hash == CHAIN[-1].hash


def test_peer_that_lacked_the_block_is_asked_again_later(harness: PeerHarness) -> None:
    """The peer may have repaired its own copy in the meantime, which it does not announce."""
    harness.feed(BodyDamaged(DAMAGED.hash))
    peer = harness.connect_chain_peer(CHAIN, ready=False)
    peer.silent = {"want"}
    peer.greet()
    assert peer.wanted(BLOCK) == [DAMAGED.hash]
    peer.say("missing", BLOCK, [DAMAGED.hash])
    harness.wait(LACKS_NS // NS - 1)
    assert peer.wanted(BLOCK) == [DAMAGED.hash]
    harness.wait(2)
    assert peer.wanted(BLOCK) == [DAMAGED.hash] * 2
