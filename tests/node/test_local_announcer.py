"""Transfers that are submitted to a node are announced to one peer first, so that their origin stays hidden."""

from __future__ import annotations

import pytest

from pychain.node.requests import SubmitTransfer
from pychain.testing.chainspec import wire
from pychain.testing.chainspec.keys import signer
from pychain.testing.chainspec.network import Network
from tests.support.puppet import TRANSACTION, PeerHarness, Puppet

ALICE = signer("alice")
NETWORK = Network(allocations=((ALICE.key, 10_000_000),))


def pay(sequence: int) -> bytes:
    return ALICE.transfer(NETWORK.genesis_hash, sequence, ALICE.key, amount=1, fee=1000)


def announced_to(peer: Puppet) -> list[bytes]:
    return [txid for fields in peer.all("inv") if fields[0] == TRANSACTION for txid in fields[1]]


def submit(harness: PeerHarness, sequence: int) -> bytes:
    raw = pay(sequence)
    harness.request(SubmitTransfer(raw))
    return wire.sha256d(raw)


@pytest.fixture
def harness() -> PeerHarness:
    return PeerHarness(NETWORK)


def test_local_transfers_are_announced_to_one_outbound_peer_first(harness: PeerHarness) -> None:
    inbound = [harness.connect_peer() for _ in range(4)]
    outbound = [harness.connect_peer(inbound=False) for _ in range(4)]
    txids = [submit(harness, sequence) for sequence in range(10)]
    first = [peer for peer in (*inbound, *outbound) if announced_to(peer)]
    assert len(first) == 1
    assert first[0] in outbound
    assert announced_to(first[0]) == txids
    harness.wait(60)
    assert all(announced_to(peer) == txids for peer in (*inbound, *outbound))


def test_steady_stream_reaches_the_first_peer_in_ordered_batches(harness: PeerHarness) -> None:
    peer = harness.connect_peer(inbound=False)
    txids = []
    for sequence in range(60):
        txids.append(submit(harness, sequence))
        harness.wait(0.01)
    harness.wait(0.2)
    assert announced_to(peer) == txids
    assert len(peer.all("inv")) < 20


def test_first_peer_stays_the_same_for_minutes(harness: PeerHarness) -> None:
    outbound = [harness.connect_peer(inbound=False) for _ in range(8)]
    first = []
    for sequence in range(20):
        txid = submit(harness, sequence)
        first += [peer for peer in outbound if txid in announced_to(peer)]
        harness.wait(10)
    assert len(first) == 20
    assert len(set(first)) == 1


def test_announcement_by_another_peer_ends_the_head_start(harness: PeerHarness) -> None:
    """Other peers get our transfer only after a second peer has announced it, which shows that it has spread."""
    peers = [harness.connect_peer(inbound=False) for _ in range(3)]
    txid = submit(harness, 0)
    (first,) = [peer for peer in peers if announced_to(peer)]
    second, third = [peer for peer in peers if peer is not first]
    first.say("inv", TRANSACTION, [txid])
    held = harness.node._parts.local_announcer.held
    assert txid in held
    second.say("inv", TRANSACTION, [txid])
    assert txid not in harness.node._parts.local_announcer.held
    harness.wait(5)
    assert announced_to(third) == [txid]


def test_node_without_outbound_peers_announces_to_all_peers(harness: PeerHarness) -> None:
    peers = [harness.connect_peer() for _ in range(3)]
    txid = submit(harness, 0)
    harness.wait(5)
    assert all(announced_to(peer) == [txid] for peer in peers)


def test_mempool_request_does_not_reveal_a_held_transfer(harness: PeerHarness, monkeypatch) -> None:
    monkeypatch.setattr("pychain.p2p.transfers.local_announcer.HEAD_START_NS", 10**15)
    harness.connect_peer(inbound=False)
    submit(harness, 0)
    monitor = harness.connect_peer()
    monitor.say("get_mempool")
    harness.wait(30)
    assert announced_to(monitor) == []


def test_held_transfers_keep_their_order_when_the_first_peer_leaves(harness: PeerHarness, monkeypatch) -> None:
    monkeypatch.setattr("pychain.p2p.transfers.local_announcer.HEAD_START_NS", 10**15)
    listener, first = harness.connect_peer(), harness.connect_peer(inbound=False)
    txids = [submit(harness, 0)]
    first.leave()
    txids.append(submit(harness, 1))
    harness.wait(60)
    assert announced_to(listener) == txids


@pytest.mark.parametrize("inbound", [False, True])
def test_resubmitted_transfer_is_announced_again(harness: PeerHarness, inbound: bool) -> None:
    peers = [harness.connect_peer(inbound=inbound), harness.connect_peer()]
    for _ in range(2):
        txid = submit(harness, 0)
        harness.wait(60)
    assert [announced_to(peer) for peer in peers] == [[txid, txid]] * 2


def test_burst_of_single_submissions_is_batched(harness: PeerHarness) -> None:
    """One message for each submission would make the first peer disconnect this node for flooding."""
    first = harness.connect_peer(inbound=False)
    txids = []
    for sequence in range(64):
        for _ in range(10):
            txid = submit(harness, sequence)
        txids.append(txid)
    harness.wait(1)
    assert list(dict.fromkeys(announced_to(first))) == txids
    assert len(first.all("inv")) < 100
