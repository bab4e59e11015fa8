"""The orphan pool: what it keeps, in what order it evicts, and that it stays small."""

from __future__ import annotations

from random import Random

from hypothesis import given
from hypothesis import strategies as st

from pychain.chain.transaction import Transfer
from pychain.ledger.mempool import Policy
from pychain.ledger.mempool.orphans import Orphan, OrphanPool
from tests.ledger.mempool.pool_model import key, transfer

MAX_PER_PEER = 256
MAX_PER_SEQUENCE = 4
MAX_TRANSFERS = 2_000
NOW = 1_700_000_000


def add(orphans: OrphanPool, each: Transfer, peer: int | None, since: int = NOW) -> Orphan | None:
    return orphans.add(Orphan(each, peer, Policy.SEQUENCE_GAP, since))


def popped(orphans: OrphanPool, sender: bytes, sequence: int) -> list[tuple[Transfer, int | None]]:
    return [(orphan.transfer, orphan.peer) for orphan in orphans.pop(sender, sequence)]


def test_orphan_is_returned_for_its_sequence() -> None:
    orphans = OrphanPool()
    early = transfer(key(1), 3, 10)
    add(orphans, early, 7)
    assert early.txid in orphans.by_txid
    assert len(orphans) == 1
    assert orphans.senders() == [key(1)]
    assert popped(orphans, key(1), 2) == popped(orphans, key(2), 3) == []
    assert popped(orphans, key(1), 3) == [(early, 7)]
    assert popped(orphans, key(1), 3) == []
    assert early.txid not in orphans.by_txid
    assert (len(orphans), orphans.senders()) == (0, [])


def test_peer_has_one_orphan_for_each_sequence() -> None:
    """Each sequence also has only a few slots, however many peers send forged transfers for it."""
    orphans = OrphanPool()
    competing = [transfer(key(1), 3, fee) for fee in range(MAX_PER_SEQUENCE + 2)]
    add(orphans, competing[0], 1)
    add(orphans, competing[1], 1)
    add(orphans, competing[0], 2)
    for peer, other in enumerate(competing[2:], 2):
        add(orphans, other, peer)
    expected = [(competing[0], 1), (competing[2], 2), (competing[3], 3), (competing[4], 4)]
    assert len(orphans) == len(expected) == MAX_PER_SEQUENCE
    assert popped(orphans, key(1), 3) == expected


def test_orphans_without_a_peer_have_only_the_overall_limit() -> None:
    orphans = OrphanPool()
    for number in range(MAX_TRANSFERS + 1):
        add(orphans, transfer(key(number), 1, 1), None)
    assert len(orphans) == MAX_TRANSFERS
    assert orphans.senders()[0] == key(1)


def test_peer_over_its_limit_loses_its_oldest_orphan() -> None:
    orphans = OrphanPool()
    others = transfer(key(1), 5, 1)
    add(orphans, others, 2)
    flood = [transfer(key(number + 10), 1, 1) for number in range(MAX_PER_PEER + 3)]
    for each in flood:
        add(orphans, each, 1)
    assert len(orphans) == MAX_PER_PEER + 1
    assert others.txid in orphans.by_txid
    assert [each.txid in orphans.by_txid for each in flood[:4]] == [False, False, False, True]


def test_full_pool_evicts_from_the_peer_with_the_most_orphans() -> None:
    orphans = OrphanPool()
    honest = [transfer(key(1), sequence, 1) for sequence in (5, 6)]
    for each in honest:
        add(orphans, each, 1)
    evicted = [add(orphans, transfer(key(number + 10), 1, 1), 2 + number % 20) for number in range(2 * MAX_TRANSFERS)]
    assert len(orphans) == MAX_TRANSFERS
    assert all(each.txid in orphans.by_txid for each in honest)
    assert {each.peer for each in evicted if each is not None} == set(range(2, 22))


def test_disconnected_peers_count_as_one_source() -> None:
    orphans, honest = OrphanPool(), [transfer(key(0), sequence, 1) for sequence in (1, 2)]
    for peer in range(1, MAX_TRANSFERS + 1):
        add(orphans, transfer(key(peer), 1, 1), peer)
        orphans.forget_peer(peer)
    assert len(orphans) == MAX_TRANSFERS
    for each in honest:
        add(orphans, each, 0)
    assert [orphan.transfer for orphan in orphans.of_sender(key(0))] == honest


def test_orphans_expire() -> None:
    orphans = OrphanPool()
    for number in range(3):
        add(orphans, transfer(key(number), 1, 1), 1, NOW + number)
    orphans.expire(NOW + 1)
    assert orphans.senders() == [key(1), key(2)]
    assert orphans.has_gap(1)
    assert not orphans.has_gap(2)


@given(st.integers(0, 2**32))
def test_orphan_pool_agrees_with_a_list(seed: int) -> None:
    """The test stays below the limits per peer and for the pool, which have their own tests."""
    random = Random(seed)
    orphans = OrphanPool()
    kept: list[tuple[Transfer, int]] = []
    for mark in range(300):
        sender, sequence, peer = key(random.randrange(1, 4)), random.randrange(6), random.randrange(6)
        places = [(other, of) for other, of in kept if (other.sender, other.sequence) == (sender, sequence)]
        match random.choice(["add", "add", "add", "again", "take", "past"]):
            case "add":
                new = transfer(sender, sequence, 1, mark=mark)
                add(orphans, new, peer)
                if len(places) < MAX_PER_SEQUENCE and all(of != peer for _, of in places):
                    kept.append((new, peer))
            case "again":
                for other, _ in places:
                    add(orphans, other, peer)
            case "take":
                assert popped(orphans, sender, sequence) == places
                kept = [each for each in kept if each not in places]
            case "past":
                for earlier in orphans.sequences_up_to(sender, sequence - 1):
                    orphans.pop(sender, earlier)
                kept = [(other, of) for other, of in kept if other.sender != sender or other.sequence >= sequence]
        assert len(orphans) == len(kept)
        assert all(other.txid in orphans.by_txid for other, _ in kept)
        assert set(orphans.senders()) == {other.sender for other, _ in kept}
