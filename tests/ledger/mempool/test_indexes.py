"""The index of pending transfers by recipient, which removes stale entries lazily in `sweep`."""

from __future__ import annotations

from pychain.ledger.mempool.indexes import LISTS, SLACK, Recipients
from pychain.ledger.mempool.pending import Pending
from tests.ledger.mempool.pool_model import key, transfer

PAYEES = [key(number) for number in range(2 * LISTS)]


def test_recipient_index_forgets_removed_transfers() -> None:
    pool: dict[bytes, Pending] = {}
    index = Recipients(pool)
    entries = [Pending(transfer(key(1), number, 0, to=payee), 0) for number, payee in enumerate(PAYEES)]
    for pending in entries:
        pool[pending.transfer.txid] = pending
        index.add(pending)
    assert len(index) == len(pool)
    for pending in entries[:-10]:
        del pool[pending.transfer.txid]
        index.sweep()
        assert len(index) <= SLACK * len(pool) + LISTS
    for _ in range(LISTS):
        index.sweep()
    assert len(index) < 100
    assert [index.paying(payee, 5) for payee in PAYEES[-11:]] == [[], *([pending] for pending in entries[-10:])]


def test_recipient_index_does_not_sweep_for_a_few_removals() -> None:
    """The transfer is not in the pool. Its stale entry stays in the index, but queries do not return it."""
    index = Recipients({})
    index.add(Pending(transfer(key(1), sequence=0, fee=0, to=key(2)), 0))
    index.sweep()
    assert (len(index), index.paying(key(2), 1)) == (1, [])


def test_recipient_index_lists_a_returned_transfer_once_as_the_newest() -> None:
    """`first` is added again, as after a reorganisation. Queries return the newest transfers first."""
    pool: dict[bytes, Pending] = {}
    index = Recipients(pool)
    first, second = (Pending(transfer(key(1), number, 0, to=key(2)), 0) for number in range(2))
    for pending in (first, second, first):
        pool[pending.transfer.txid] = pending
        index.add(pending)
    assert index.paying(key(2), 5) == [first, second]
    assert index.paying(key(2), 1) == [first]
