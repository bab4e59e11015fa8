"""Relay: each object is announced once to peers that do not know it, transactions delayed, blocks at once."""

from __future__ import annotations

from collections.abc import Container, Iterable

import pytest
from hypothesis import given
from hypothesis import strategies as st

from pychain.base.entropy import Random
from pychain.p2p import limits
from pychain.p2p.messages import FeeFilter, Fields, Headers, Inv, Kind
from pychain.p2p.peer import Peer
from pychain.p2p.relay import NewBlock, RelayManager
from tests.p2p.recording import RecordingWire, at, digest, make_hello, make_peer

TX, BLOCK = Kind.TRANSACTION, Kind.BLOCK


def setup(
    peers: int = 3, *, inbound: bool = False, held: int = 0, seed: int = 1, trickle: float = 1
) -> tuple[RecordingWire, RelayManager, dict[bytes, None]]:
    """The last one is what can be got from us."""
    wire = RecordingWire()
    pool = dict.fromkeys(map(digest, range(held)))
    relay = RelayManager(wire, Random(seed), pool, trickle=trickle)
    for peer_id in range(1, peers + 1):
        relay.peer_ready(a_peer(peer_id, inbound=inbound), at(0))
    return wire, relay, pool


def a_peer(peer_id: int, *, inbound: bool = False) -> Peer:
    return make_peer(peer_id, inbound=inbound, hello=make_hello())


def announced(wire: RecordingWire, peer_id: int) -> list[bytes]:
    return [txid for inv in wire.sent_to(peer_id, Inv) for txid in inv.hashes]


def run(relay: RelayManager) -> None:
    """Fire timers until none is left."""
    while (deadline := relay.deadline()) is not None:
        relay.poll(at(deadline / 1e9 + 1e-6))


def new_blocks(first: int, count: int) -> list[NewBlock]:
    return [NewBlock(digest(number), number.to_bytes(80, "big")) for number in range(first, first + count)]


def test_a_transaction_goes_once_to_each_peer_who_does_not_know_it() -> None:
    wire, relay, _ = setup(held=1)
    relay.learned(2, [digest(0)])
    for _ in range(3):
        relay.announce_transactions([(digest(0), 1000)], at(0))
        run(relay)
    assert [announced(wire, peer) for peer in (1, 2, 3)] == [[digest(0)], [], [digest(0)]]


def test_transactions_wait_and_go_together_in_order() -> None:
    wire, relay, _ = setup(peers=1, held=50)
    for number in range(50):
        relay.announce_transactions([(digest(number), 1000)], at(0))
    assert wire.sent == []
    run(relay)
    (inv,) = wire.sent_to(1, Inv)
    assert inv == Inv(TX, tuple(map(digest, range(50))))


def test_inv_messages_are_bounded_and_the_rest_follows() -> None:
    wire, relay, _ = setup(peers=1, held=2500)
    for number in range(2500):
        relay.announce_transactions([(digest(number), 1000)], at(0))
    run(relay)
    assert [len(inv.hashes) for inv in wire.sent_to(1, Inv)] == [1000, 1000, 500]
    assert announced(wire, 1) == list(map(digest, range(2500)))


@pytest.mark.parametrize("together", [1, 500, 10_500])
def test_what_waits_to_be_told_is_bounded(together: int, monkeypatch: pytest.MonkeyPatch) -> None:
    """The oldest are not announced; a peer that connects meanwhile hears of later ones only."""
    monkeypatch.setattr(limits, "MAX_ANNOUNCE_QUEUE", 10_000)
    wire, relay, _ = setup(peers=1, held=45_000)
    for first in range(0, 10_500, together):
        relay.announce_transactions([(digest(number), 1000) for number in range(first, first + together)], at(0))
    relay.peer_ready(a_peer(2), at(0))
    run(relay)
    assert announced(wire, 1) == list(map(digest, range(500, 10_500)))
    assert announced(wire, 2) == []
    for number in range(10_500, 45_000):
        relay.announce_transactions([(digest(number), 1000)], at(1))
    run(relay)
    assert announced(wire, 1)[10_000:] == announced(wire, 2) == list(map(digest, range(35_000, 45_000)))


def test_a_peer_that_is_far_behind_makes_no_other_miss_anything(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "MAX_ANNOUNCE_QUEUE", 2_000)
    wire, relay, _ = setup(peers=2, held=12_000)
    for first in range(0, 12_000, 1_000):  # the first peer asks for nothing, so it soon hears of no more
        relay.announce_transactions([(digest(number), 1000) for number in range(first, first + 1_000)], at(0))
        relay.poll(at(0))
        relay.taken(2, 1_000)
    assert announced(wire, 2) == list(map(digest, range(12_000)))


def test_the_latest_stay_when_the_queue_is_cut(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "MAX_ANNOUNCE_QUEUE", 2_000)
    wire, relay, _ = setup(peers=1, held=4_100)
    for number in range(4_100):
        relay.announce_transactions([(digest(number), 1000)], at(0))
    run(relay)
    assert announced(wire, 1) == list(map(digest, range(2_100, 4_100)))


def test_a_full_message_goes_at_once() -> None:
    wire, relay, _ = setup(peers=2, held=1000)
    relay.announce_transactions([(digest(number), 1000) for number in range(999)], at(0))
    relay.poll(at(0))
    assert wire.sent == []
    relay.announce_transactions([(digest(999), 1000)], at(0))
    relay.poll(at(0))
    assert wire.sent == [(peer, Inv(TX, tuple(map(digest, range(1000))))) for peer in (1, 2)]
    assert relay.deadline() is None


@pytest.mark.parametrize("inbound", [False, True])
def test_a_peer_is_told_of_no_more_than_it_remembers(inbound: bool) -> None:
    """The first peer asks for what it is told of, the second one is silent: after a while it must have it."""
    wire, relay, _ = setup(peers=2, inbound=inbound, held=10_000)
    relay.announce_transactions([(digest(number), 1000) for number in range(10_000)], at(0))
    for _ in range(20):
        relay.poll(at(0))
    assert [len(announced(wire, peer)) for peer in (1, 2)] == [4000, 4000]
    for _ in range(20):
        relay.taken(1, 1000)
        relay.poll(at(0.5))
    assert [len(announced(wire, peer)) for peer in (1, 2)] == [10_000, 4000]
    run(relay)
    assert announced(wire, 1) == announced(wire, 2) == list(map(digest, range(10_000)))


def test_one_peer_is_told_at_once_unless_it_is_busy() -> None:
    wire, relay, _ = setup(peers=2, held=6000)
    txids = list(map(digest, range(6000)))
    assert relay.tell(1, txids[:4000], at(0))
    assert not relay.tell(1, txids[4000:], at(0))
    relay.taken(1, 1)
    assert relay.tell(1, txids[4000:], at(0))
    assert announced(wire, 1) == txids
    assert not relay.tell(3, txids, at(0)), "nobody is there"
    relay.announce_transactions([(txid, 1000) for txid in txids[-1000:]], at(2))
    run(relay)
    assert announced(wire, 1) == txids, "it was told of them once"
    assert announced(wire, 2) == txids[-1000:]


def heard_s(relay: RelayManager) -> list[float]:
    """When the relay has something to do, until it has told all peers."""
    times = []
    while (deadline := relay.deadline()) is not None:
        times.append(deadline / 1e9)
        relay.poll(at(deadline / 1e9 + 1e-9))
    return times


@pytest.mark.parametrize(("trickle", "mean_s"), [(1, 0.2), (10, 2.0)], ids=["usual", "Bitcoin Core's"])
def test_outbound_peers_hear_at_different_times_with_the_documented_mean(trickle: float, mean_s: float) -> None:
    _, relay, _ = setup(peers=2000, held=1, trickle=trickle)
    relay.announce_transactions([(digest(0), 1000)], at(0))
    waits = heard_s(relay)
    assert len(waits) == 2000
    assert abs(sum(waits) / 2000 - mean_s) < 0.14 * mean_s  # six standard errors of a mean of 2,000


def test_inbound_peers_hear_together_with_the_documented_mean() -> None:
    """Who has many connections sees one delay and not the shortest of many."""
    wire, relay, _ = setup(peers=3, inbound=True, held=2000)
    waits = []
    for number in range(2000):
        relay.announce_transactions([(digest(number), 1000)], at(number))
        (heard,) = heard_s(relay)
        waits.append(heard - number)
        assert [peer_id for peer_id, _ in wire.sent[-3:]] == [1, 2, 3]
    assert abs(sum(waits) / 2000 - 0.5) < 0.14 * 0.5


def test_many_inbound_peers_are_told_some_a_turn() -> None:
    wire, relay, _ = setup(peers=40, inbound=True, held=1)
    relay.announce_transactions([(digest(0), 1000)], at(0))
    told = []
    while (deadline := relay.deadline()) is not None:
        relay.poll(at(deadline / 1e9 + 1e-9))
        told.append(len(wire.sent))
    assert told == [16, 32, 40]


@pytest.mark.parametrize("event", ["it announced it", "it left the mempool", "it filters it now"])
def test_what_events_overtook_is_not_announced(event: str) -> None:
    wire, relay, pool = setup(peers=1, held=2)
    relay.announce_transactions([(digest(0), 1000)], at(0))
    relay.announce_transactions([(digest(1), 2000)], at(0))
    match event:
        case "it announced it":
            relay.learned(1, [digest(0)])
        case "it left the mempool":
            del pool[digest(0)]
        case _:
            relay.on_fee_filter(a_peer(1), FeeFilter(1001), at(0))
    run(relay)
    assert announced(wire, 1) == [digest(1)]


def test_cheap_transactions_are_not_announced_to_who_filters_them() -> None:
    wire, relay, _ = setup(peers=2, held=2)
    relay.on_fee_filter(a_peer(1), FeeFilter(1000), at(0))
    relay.announce_transactions([(digest(0), 999)], at(0))
    relay.announce_transactions([(digest(1), 1000)], at(0))
    run(relay)
    assert announced(wire, 1) == [digest(1)]
    assert announced(wire, 2) == [digest(0), digest(1)]


def test_who_announced_an_object_is_not_told_of_it_and_all_others_are() -> None:
    wire, relay, pool = setup(peers=2)
    hashes = list(map(digest, range(6)))
    relay.learned(1, hashes)
    pool.update(dict.fromkeys(hashes))
    relay.announce_transactions([(txid, 1000) for txid in hashes], at(0))
    run(relay)
    assert announced(wire, 1) == []
    assert announced(wire, 2) == hashes
    relay.announce_blocks([NewBlock(hashes[5], bytes(80))])
    assert wire.sent_to(1, Headers) == [Headers((bytes(80),))], "it announced a transaction, not a block"


def test_a_new_tip_goes_at_once_as_a_header() -> None:
    wire, relay, _ = setup()
    (block,) = new_blocks(1, 1)
    relay.learned_blocks(1, [block.block_hash])
    relay.announce_blocks([block])
    relay.announce_blocks([block])
    assert wire.sent == [(2, Headers((block.header,))), (3, Headers((block.header,)))]


def test_a_short_branch_goes_as_headers_after_the_last_that_the_peer_has() -> None:
    wire, relay, _ = setup(peers=3)
    blocks = new_blocks(1, 8)
    relay.learned_blocks(2, [blocks[1].block_hash])
    relay.learned_blocks(3, [blocks[7].block_hash])
    relay.announce_blocks(blocks)
    assert wire.sent_to(1, Headers) == [Headers(tuple(block.header for block in blocks))]
    assert wire.sent_to(2, Headers) == [Headers(tuple(block.header for block in blocks[2:]))]
    assert wire.sent_to(3, Headers) == []


def test_a_long_branch_goes_as_the_hash_of_its_tip() -> None:
    wire, relay, _ = setup(peers=1)
    blocks = new_blocks(1, 9)
    relay.announce_blocks(blocks)
    assert wire.sent == [(1, Inv(BLOCK, (blocks[-1].block_hash,)))]


def test_a_closed_peer_is_forgotten() -> None:
    wire, relay, _ = setup(peers=2, held=1)
    relay.announce_transactions([(digest(0), 1)], at(0))
    relay.peer_closed(a_peer(1), at(0))
    relay.learned(1, [digest(1)])
    relay.on_fee_filter(a_peer(1), FeeFilter(5), at(0))
    relay.announce_blocks(new_blocks(1, 1))
    run(relay)
    assert {peer_id for peer_id, _ in wire.sent} == {2}


events = st.lists(
    st.tuples(st.sampled_from(("announce", "learn", "filter", "wait")), st.integers(1, 2), st.integers(0, 3)),
    max_size=40,
)


def check_told(sent: Iterable[tuple[int, Fields]], told_us: Container[tuple[int, bytes]]) -> None:
    for receiver, message in sent:
        assert isinstance(message, Inv)
        assert all((receiver, txid) not in told_us for txid in message.hashes)


@given(events)
def test_nothing_is_told_twice_or_to_who_told_us(steps: list[tuple[str, int, int]]) -> None:
    wire, relay, _ = setup(held=9)
    told_us: dict[tuple[int, bytes], None] = {}
    moment = 0.0
    for action, peer_id, number in steps:
        moment += 0.01
        before = len(wire.sent)
        match action:
            case "announce":
                relay.announce_transactions([(digest(number), 1000)], at(moment))
            case "learn":
                relay.learned(peer_id, [digest(number)])
                told_us[(peer_id, digest(number))] = None
            case "filter":
                relay.on_fee_filter(a_peer(peer_id), FeeFilter(number), at(moment))
            case _:
                moment += number / 4
                relay.poll(at(moment))
        check_told(wire.sent[before:], told_us)
    before = len(wire.sent)
    run(relay)
    check_told(wire.sent[before:], told_us)
    for peer_id in (1, 2):
        told = announced(wire, peer_id)
        assert len(told) == len(set(told))
