"""An outage lasts from the moment at which a node has no peers until it has caught up with new ones."""

from __future__ import annotations

import pytest

from pychain.node.config import NodeConfig
from pychain.node.effects import Commit, VerifyTransfers
from pychain.node.requests import SubmitTransfer
from pychain.p2p.endpoint import Endpoint
from pychain.p2p.netaddress import NetAddress
from pychain.testing.chainspec.forge import genesis
from pychain.testing.chainspec.keys import signer
from pychain.testing.chainspec.network import Network
from pychain.testing.chainspec.wire import sha256d as txid
from tests.p2p.recording import digest
from tests.support.puppet import TRANSACTION, PeerHarness, forge_chain

ALICE = signer("alice")
NETWORK = Network(allocations=((ALICE.key, 10_000_000),))
PAYMENT = ALICE.transfer(NETWORK.genesis_hash, 0, ALICE.key, amount=1, fee=1000)
BLOCKS = forge_chain(NETWORK, genesis(NETWORK), 3)


def outage_name(harness):
    return harness.node.queries.peer_outage()


def node_with_a_manual_peer():
    peer = Endpoint(NetAddress("203.0.113.1", 30700))
    return PeerHarness(NETWORK, config=lambda rulebook: NodeConfig(rulebook, connect=(peer,)))


def silent_peer(harness, *ignored):
    """Connect a peer that claims three blocks, and does not answer the message types in `ignored`."""
    peer = harness.connect_chain_peer(BLOCKS, ready=False)
    peer.silent = set(ignored)
    peer.greet()
    return peer


def test_node_that_runs_alone_has_no_outage():
    harness = PeerHarness(NETWORK)
    assert outage_name(harness) is None
    harness.connect_peer().leave()  # it claims no chain, like `pychain network join`
    assert outage_name(harness) is None


def test_outage_after_a_start_lasts_until_the_blocks_of_all_peers_are_durable():
    harness = node_with_a_manual_peer()
    first = outage_name(harness)
    assert first is not None
    slow = silent_peer(harness, "want")
    harness.connect_chain_peer()
    assert outage_name(harness) == first
    harness.held_back = (Commit,)
    for block in BLOCKS:
        slow.serve(block.hash)
    assert outage_name(harness) == first
    harness.release()
    harness.wait(5)  # these peers do not mark the end of their mempool
    assert outage_name(harness) is None


def test_each_loss_of_the_last_peer_begins_an_outage_with_a_new_name():
    harness, names = PeerHarness(NETWORK), []
    for _ in range(2):
        peers = [harness.connect_chain_peer(BLOCKS) for _ in range(2)]
        harness.wait(5)
        for peer in peers:
            assert outage_name(harness) is None
            peer.leave()
        names.append(outage_name(harness))
    assert None not in names
    assert names[0] != names[1]


def test_false_claim_cannot_begin_an_outage():
    harness = node_with_a_manual_peer()
    harness.connect_chain_peer()
    harness.wait(5)
    silent_peer(harness, "get_headers")
    assert outage_name(harness) is None


def test_outage_ends_although_a_peer_withholds_its_headers_or_blocks():
    for ignored in ("get_headers", "want"):
        harness = node_with_a_manual_peer()
        silent_peer(harness, ignored)
        harness.connect_chain_peer()
        assert outage_name(harness) is not None
        harness.wait(180)
        assert outage_name(harness) is None


# --- the peer's pending transfers


def node_that_asks_for_a_mempool():
    """Returns a node whose chain is current, its peer, and the nonce of its `get_mempool`."""
    harness = node_with_a_manual_peer()
    peer = harness.connect_chain_peer(ready=False)
    peer.greet(named={"transfer_recovery": True})
    ((nonce,),) = peer.all("get_mempool")
    return harness, peer, nonce


def test_outage_lasts_until_the_transfers_before_the_end_mark_are_checked():
    harness, peer, nonce = node_that_asks_for_a_mempool()
    peer.say("mempool_end", nonce + 1)
    harness.wait(0.1)
    peer.say("inv", TRANSACTION, [txid(PAYMENT)])
    peer.say("mempool_end", nonce)
    peer.say("inv", TRANSACTION, [digest(1)])  # it comes after the mark, so nothing waits for it
    harness.wait(0.1)
    assert outage_name(harness) is not None
    harness.held_back = (VerifyTransfers,)
    peer.say("txs", [PAYMENT])
    harness.wait(0.1)
    assert outage_name(harness) is not None
    harness.release()
    harness.wait(0.1)
    assert (outage_name(harness), len(harness.node.queries.mempool)) == (None, 1)


def test_peer_is_asked_again_if_an_announced_transfer_was_lost():
    harness, peer, nonce = node_that_asks_for_a_mempool()
    peer.say("inv", TRANSACTION, [txid(PAYMENT)])
    peer.say("mempool_end", nonce)
    harness.wait(2.5)
    assert outage_name(harness) is not None
    peer.say("mempool_end", *peer.all("get_mempool")[1])
    harness.wait(0.1)
    assert outage_name(harness) is None


@pytest.mark.parametrize(("announced_per_second", "wait_s"), [(0, 5), (1000, 30)])
def test_wait_for_a_peer_without_an_end_mark_is_bounded(announced_per_second, wait_s):
    harness, peer, _ = node_that_asks_for_a_mempool()
    harness.request(SubmitTransfer(PAYMENT))
    for _ in range(wait_s):
        assert outage_name(harness) is not None
        peer.say("inv", TRANSACTION, [txid(PAYMENT)] * announced_per_second)
        harness.wait(1)
    assert outage_name(harness) is None


def test_end_mark_covers_a_held_transfer_and_its_time_does_not_reveal_one(monkeypatch):
    monkeypatch.setattr("pychain.p2p.transfers.local_announcer.exponential", lambda random, mean_ns: 10**15)
    for raws in ([], [PAYMENT]):
        harness = PeerHarness(NETWORK)
        harness.connect_peer(inbound=False)
        for raw in raws:
            harness.request(SubmitTransfer(raw))
        peer = harness.connect_peer()
        peer.say("get_mempool", 7)
        harness.wait(1.99)
        assert peer.all("inv") == peer.all("mempool_end") == []
        harness.wait(10)
        assert peer.all("mempool_end") == [[7]]
        assert peer.all("inv") == [[TRANSACTION, [txid(raw)]] for raw in raws]
