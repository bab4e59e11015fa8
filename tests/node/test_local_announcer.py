"""Transfers that are submitted to a node are announced to one peer first, so that their origin stays hidden."""

from __future__ import annotations

import pytest

from pychain.node.requests import SubmitTransfer
from pychain.testing.chainspec import wire
from pychain.testing.chainspec.keys import signer
from pychain.testing.chainspec.network import Network
from tests.support.puppet import TRANSACTION, Puppet, Stage

ALICE = signer("alice")
NETWORK = Network(allocations=((ALICE.key, 10_000_000),))


def pay(sequence: int) -> bytes:
    return ALICE.transfer(NETWORK.genesis_hash, sequence, ALICE.key, 1, 1000)


def announced_to(peer: Puppet) -> list[bytes]:
    return [txid for fields in peer.all("inv") if fields[0] == TRANSACTION for txid in fields[1]]


def submit(stage: Stage, sequence: int) -> bytes:
    raw = pay(sequence)
    stage.ask(SubmitTransfer(raw))
    return wire.sha256d(raw)


@pytest.fixture
def stage() -> Stage:
    return Stage(NETWORK)


def test_local_transfers_are_announced_to_one_outbound_peer_first(stage: Stage) -> None:
    inbound = [stage.puppet() for _ in range(4)]
    outbound = [stage.puppet(inbound=False) for _ in range(4)]
    txids = [submit(stage, sequence) for sequence in range(10)]
    first = [peer for peer in (*inbound, *outbound) if announced_to(peer)]
    assert len(first) == 1
    assert first[0] in outbound
    assert announced_to(first[0]) == txids
    stage.wait(60)
    assert all(announced_to(peer) == txids for peer in (*inbound, *outbound))


def test_steady_stream_reaches_the_first_peer_in_ordered_batches(stage: Stage) -> None:
    peer = stage.puppet(inbound=False)
    txids = []
    for sequence in range(60):
        txids.append(submit(stage, sequence))
        stage.wait(0.01)
    stage.wait(0.2)
    assert announced_to(peer) == txids
    assert len(peer.all("inv")) < 20


def test_first_peer_stays_the_same_for_minutes(stage: Stage) -> None:
    outbound = [stage.puppet(inbound=False) for _ in range(8)]
    first = []
    for sequence in range(20):
        txid = submit(stage, sequence)
        first += [peer for peer in outbound if txid in announced_to(peer)]
        stage.wait(10)
    assert len(first) == 20
    assert len(set(first)) == 1


def test_announcement_by_another_peer_ends_the_head_start(stage: Stage) -> None:
    """Other peers get our transfer only after a second peer has announced it, which shows that it has spread."""
    peers = [stage.puppet(inbound=False) for _ in range(3)]
    txid = submit(stage, 0)
    (first,) = [peer for peer in peers if announced_to(peer)]
    second, third = [peer for peer in peers if peer is not first]
    first.say("inv", TRANSACTION, [txid])
    held = stage.node._parts.local_announcer.held
    assert txid in held
    second.say("inv", TRANSACTION, [txid])
    assert txid not in stage.node._parts.local_announcer.held
    stage.wait(5)
    assert announced_to(third) == [txid]


def test_node_without_outbound_peers_announces_to_all_peers(stage: Stage) -> None:
    peers = [stage.puppet() for _ in range(3)]
    txid = submit(stage, 0)
    stage.wait(5)
    assert all(announced_to(peer) == [txid] for peer in peers)


def test_mempool_request_does_not_reveal_a_held_transfer(stage: Stage, monkeypatch) -> None:
    monkeypatch.setattr("pychain.p2p.transfers.local_announcer.HEAD_START_NS", 10**15)
    stage.puppet(inbound=False)
    submit(stage, 0)
    monitor = stage.puppet()
    monitor.say("get_mempool")
    stage.wait(30)
    assert announced_to(monitor) == []


def test_held_transfers_keep_their_order_when_the_first_peer_leaves(stage: Stage, monkeypatch) -> None:
    monkeypatch.setattr("pychain.p2p.transfers.local_announcer.HEAD_START_NS", 10**15)
    listener, first = stage.puppet(), stage.puppet(inbound=False)
    txids = [submit(stage, 0)]
    first.leave()
    txids.append(submit(stage, 1))
    stage.wait(60)
    assert announced_to(listener) == txids


@pytest.mark.parametrize("inbound", [False, True])
def test_resubmitted_transfer_is_announced_again(stage: Stage, inbound: bool) -> None:
    peers = [stage.puppet(inbound=inbound), stage.puppet()]
    for _ in range(2):
        txid = submit(stage, 0)
        stage.wait(60)
    assert [announced_to(peer) for peer in peers] == [[txid, txid]] * 2


def test_burst_of_single_submissions_is_batched(stage: Stage) -> None:
    """One message for each submission would make the first peer disconnect this node for flooding."""
    first = stage.puppet(inbound=False)
    txids = []
    for sequence in range(64):
        for _ in range(10):
            txid = submit(stage, sequence)
        txids.append(txid)
    stage.wait(1)
    assert list(dict.fromkeys(announced_to(first))) == txids
    assert len(first.all("inv")) < 100
