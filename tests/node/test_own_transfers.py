"""The transfers submitted to a node: one peer hears of them first, and they are repeated until they are mined."""

from __future__ import annotations

import pytest

from pychain.base.errors import DecodeError
from pychain.node.inputs import Stop
from pychain.node.requests import SubmitTransfer
from pychain.p2p import saved
from pychain.testing.chainspec import wire
from pychain.testing.chainspec.forge import forge, genesis
from pychain.testing.chainspec.keys import signer
from pychain.testing.chainspec.network import Network
from tests.support.puppet import TRANSACTION, Puppet, Stage

ALICE = signer("alice")
NETWORK = Network(allocations=((ALICE.key, 10_000_000),))


def pay(sequence: int) -> bytes:
    return ALICE.transfer(NETWORK.genesis_hash, sequence, ALICE.key, 1, 1000)


def told(peer: Puppet) -> list[bytes]:
    return [txid for fields in peer.all("inv") if fields[0] == TRANSACTION for txid in fields[1]]


def submit(stage: Stage, sequence: int) -> bytes:
    raw = pay(sequence)
    stage.ask(SubmitTransfer(raw))
    return wire.sha256d(raw)


@pytest.fixture
def stage() -> Stage:
    return Stage(NETWORK)


def test_one_peer_that_we_dialled_hears_of_them_first(stage: Stage) -> None:
    inbound = [stage.puppet() for _ in range(4)]
    outbound = [stage.puppet(inbound=False) for _ in range(4)]
    txids = [submit(stage, sequence) for sequence in range(10)]
    first = [peer for peer in (*inbound, *outbound) if told(peer)]
    assert len(first) == 1
    assert first[0] in outbound
    assert told(first[0]) == txids
    stage.wait(60)
    assert all(told(peer) == txids for peer in (*inbound, *outbound))


def test_the_first_peer_stays_the_same_for_minutes(stage: Stage) -> None:
    outbound = [stage.puppet(inbound=False) for _ in range(8)]
    first = []
    for sequence in range(20):
        txid = submit(stage, sequence)
        first += [peer for peer in outbound if txid in told(peer)]
        stage.wait(10)
    assert len(first) == 20
    assert len(set(first)) == 1


def test_once_another_peer_has_heard_of_it_everybody_may(stage: Stage) -> None:
    peers = [stage.puppet(inbound=False) for _ in range(3)]
    txid = submit(stage, 0)
    (first,) = [peer for peer in peers if told(peer)]
    second, third = [peer for peer in peers if peer is not first]
    first.say("inv", TRANSACTION, [txid])
    held = stage.node._parts.own_transfers.held
    assert txid in held
    second.say("inv", TRANSACTION, [txid])
    assert txid not in stage.node._parts.own_transfers.held
    stage.wait(5)
    assert told(third) == [txid]


def test_without_a_peer_that_we_dialled_all_are_told(stage: Stage) -> None:
    peers = [stage.puppet() for _ in range(3)]
    txid = submit(stage, 0)
    stage.wait(5)
    assert all(told(peer) == [txid] for peer in peers)


def test_they_are_repeated_until_they_are_mined_over_a_restart_too(stage: Stage) -> None:
    txid = submit(stage, 0)
    stage.feed(Stop())
    again = Stage(NETWORK, store=stage.store)
    peer = again.puppet(inbound=False)
    again.wait(31)
    assert told(peer) == [txid]
    again.wait(2_000)
    assert 3 <= told(peer).count(txid) <= 8
    again.chain_puppet([forge(NETWORK, "mined", genesis(NETWORK), [pay(0)])])
    before = told(peer).count(txid)
    again.wait(5_000)
    assert told(peer).count(txid) == before


@pytest.mark.parametrize("content", [[b"short"], 7, ["text"]])
def test_a_forged_file_raises_decode_error(stage: Stage, content: object) -> None:
    with pytest.raises(DecodeError):
        stage.node._parts.own_transfers.load(saved.dump(b"pychain own transfers 1\n", content))
