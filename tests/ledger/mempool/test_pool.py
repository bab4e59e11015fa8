"""Tests of each mempool policy at its boundary, and of attacks on the mempool.

Random histories are in test_pool_model.py, and tests of the cost are in test_pool_cost.py.
"""

from __future__ import annotations

import pytest

from pychain.chain.transaction import Transfer
from pychain.consensus.state import Account
from pychain.ledger.mempool import UNINDEXED, Change, Mempool, MempoolLimits, Policy
from tests.ledger.mempool.pool_model import MAX_PENDING, FakeChain, cost, key, rate, transfer
from tests.ledger.mempool.pool_steps import MAX_MEMO, RICH, UNLIMITED, admit, connect, rejection_reason, unverified

A, B, C, POOR = key(1), key(2), key(3), key(4)
TX_SIZE = 155
"""The size of a transfer without a memo, in bytes."""


def make_pool(
    max_bytes: int = 10**6, relay_fee: int = 0, expiry_s: int = 100, **balances: int
) -> tuple[Mempool, FakeChain]:
    """Returns a pool and a chain in which A, B and C are rich unless a balance is given, and POOR has nothing."""
    funds = {A: balances.get("a", RICH), B: balances.get("b", RICH), C: balances.get("c", RICH)}
    chain = FakeChain(funds)
    return Mempool(MempoolLimits(max_bytes, relay_fee, expiry_s), chain, expires_by_wall_clock=True), chain


def pending(pool: Mempool, sender: bytes) -> list[Transfer]:
    return [each.transfer for each in pool.queue(sender)]


def pop_changes_by_txid(pool: Mempool) -> dict[bytes, Policy | None]:
    """Like `pop_changes`, but as a dictionary by txid, for tests in which the order does not matter."""
    return {change.transfer.txid: change.why for change in pool.pop_changes()}


def pop_changes(pool: Mempool) -> list[tuple[Transfer, Policy | None]]:
    """Returns the transfers that were dropped, each with the reason, and those that returned, each with None."""
    return [(change.transfer, change.why) for change in pool.pop_changes()]


# --- admission


def test_added_transfer_is_found() -> None:
    pool, _ = make_pool()
    new = transfer(A, sequence=0, fee=10)
    admit(pool, new, wall_s=7)
    found = pool.get(new.txid)
    assert found is not None
    assert (found.transfer, found.since, found.rate, found.cost) == (new, 7, 10 * 1000 // TX_SIZE, 11)
    assert new.txid in pool
    assert (len(pool), pool.bytes, pool.next_sequence(A)) == (1, TX_SIZE, 1)
    assert pool.pop_changes() == []
    assert rejection_reason(pool, new) is Policy.KNOWN


@pytest.mark.parametrize(("fee", "memo"), [(155, 0), (667, MAX_MEMO), (156, 1)])
def test_relay_fee_is_rounded_up(fee: int, memo: int) -> None:
    """The relay fee is per 1,000 bytes. At 999 instead of 1,000, the minimum fee is rounded up to the same value."""
    for relay_fee in (1_000, 999):
        pool, _ = make_pool(relay_fee=relay_fee)
        assert rejection_reason(pool, transfer(A, 0, fee - 1, memo=memo)) is Policy.RELAY_FEE
        pool.check(transfer(A, 0, fee, memo=memo))


def test_check_is_repeated_if_the_mempool_fills_during_verification() -> None:
    """Without a second check, a cheap transfer would evict one that pays more."""
    pool, _ = make_pool(max_bytes=2 * TX_SIZE)
    cheap = transfer(A, sequence=0, fee=1)
    checked = cheap, pool.check(cheap), pool.losses
    admit(pool, transfer(B, sequence=0, fee=500))
    assert pool.is_check_current(*checked)
    admit(pool, transfer(C, sequence=0, fee=500))
    assert not pool.is_check_current(*checked)


def test_sequence_must_be_unused_without_a_gap_and_within_the_limit() -> None:
    pool, chain = make_pool()
    chain.state[A] = Account(RICH, 5)
    assert rejection_reason(pool, transfer(A, sequence=4, fee=1)) is Policy.SEQUENCE_USED
    assert rejection_reason(pool, transfer(A, sequence=6, fee=1)) is Policy.SEQUENCE_GAP
    admit(pool, *[transfer(A, 5 + offset, 1) for offset in range(MAX_PENDING)])
    assert rejection_reason(pool, transfer(A, 5 + MAX_PENDING, 1)) is Policy.TOO_MANY_PENDING
    assert rejection_reason(pool, transfer(B, MAX_PENDING, 1)) is Policy.TOO_MANY_PENDING


def test_balance_must_cover_all_pending_transfers() -> None:
    pool, _ = make_pool(a=100)
    admit(pool, transfer(A, sequence=0, fee=10, amount=50))
    assert rejection_reason(pool, transfer(A, sequence=1, fee=10, amount=31)) is Policy.UNFUNDED
    admit(pool, transfer(A, sequence=1, fee=10, amount=30))
    assert rejection_reason(pool, transfer(A, sequence=2, fee=0, amount=1)) is Policy.UNFUNDED
    admit(pool, transfer(A, sequence=2, fee=0, amount=0))


def test_unfunded_account_is_refused_whatever_its_fee() -> None:
    """The rejection costs no signature check, because callers verify signatures only after `check` has passed."""
    pool, _ = make_pool()
    for sequence in range(3):
        assert rejection_reason(pool, transfer(POOR, sequence, 10)) in (Policy.UNFUNDED, Policy.SEQUENCE_GAP)
        assert rejection_reason(pool, transfer(POOR, sequence, 0, amount=2**64 - 1)) is not Policy.SIGNATURE


def test_unfunded_account_cannot_send_a_transfer_that_costs_nothing() -> None:
    """Consensus allows it, but in the mempool anyone could do it for free, without limit."""
    pool, _ = make_pool(relay_fee=0)
    assert rejection_reason(pool, transfer(POOR, sequence=0, fee=0, amount=0)) is Policy.UNFUNDED
    admit(pool, transfer(A, sequence=0, fee=0, amount=0))


def test_unverified_transfers_count_as_pending() -> None:
    """Transfers whose signatures are still being verified use up the sender's sequences and balance."""
    pool, chain = make_pool(a=100)
    chain.state[A] = Account(balance=100, sequence=3)
    admit(pool, transfer(A, sequence=3, fee=10, amount=0))
    in_verification = {4: transfer(A, sequence=4, fee=0, amount=50), 5: transfer(A, sequence=5, fee=0, amount=20)}
    pool.check(transfer(A, sequence=6, fee=0, amount=20), unverified(*in_verification.values()))
    assert rejection_reason(pool, transfer(A, sequence=6, fee=0, amount=21), in_verification) is Policy.UNFUNDED
    assert rejection_reason(pool, transfer(A, sequence=7, fee=0, amount=0), in_verification) is Policy.SEQUENCE_GAP
    assert (
        rejection_reason(pool, transfer(A, sequence=6, fee=0, amount=0), {5: in_verification[5]}) is Policy.SEQUENCE_GAP
    )
    pool.check(
        transfer(A, sequence=4, fee=0, amount=90), unverified(transfer(A, sequence=2, fee=0, amount=90))
    )  # sequence 2 was mined


def test_cost_is_amount_plus_fee() -> None:
    pool, _ = make_pool()
    new = transfer(A, sequence=0, fee=7, amount=35)
    admit(pool, new)
    assert pool.queue(A)[0].cost == cost(new) == 42


# --- replacement


@pytest.mark.parametrize(
    ("relay_fee", "memo", "min_fee"),
    [(1_000, 0, 500 + TX_SIZE), (1_000, MAX_MEMO, 500 + TX_SIZE + MAX_MEMO), (0, 0, 501)],
)
def test_replacement_must_pay_for_its_own_relay(relay_fee: int, memo: int, min_fee: int) -> None:
    """A replacement pays the old fee plus the relay fee for its own size. A relay fee of 1,000 is one unit a byte.

    If relay is free, the replacement must still pay more than the old fee.
    """
    pool, _ = make_pool(relay_fee=relay_fee)
    old = transfer(A, sequence=0, fee=500)
    admit(pool, old, transfer(A, sequence=1, fee=500))
    assert rejection_reason(pool, transfer(A, 0, min_fee - 1, memo=memo, variant=1)) is Policy.REPLACEMENT_FEE
    new = transfer(A, 0, min_fee, memo=memo)
    admit(pool, new)
    assert pending(pool, A)[0] == new
    assert old.txid not in pool
    assert pool.bytes == 2 * TX_SIZE + memo
    assert pop_changes(pool) == [(old, Policy.REPLACED)]


def test_replacement_must_leave_later_transfers_funded() -> None:
    """The two pending transfers spend the sender's whole balance, so a higher fee needs a lower amount."""
    pool, _ = make_pool(a=100)
    admit(pool, transfer(A, sequence=0, fee=1, amount=9), transfer(A, sequence=1, fee=1, amount=89))
    assert rejection_reason(pool, transfer(A, sequence=0, fee=2, amount=9)) is Policy.UNFUNDED
    admit(pool, transfer(A, sequence=0, fee=2, amount=8))
    assert len(pending(pool, A)) == 2


# --- eviction


def test_full_mempool_accepts_a_rate_above_the_cheapest_queue_end() -> None:
    """Only the last transfer of a queue can be evicted. A's transfers pay 225 on average, so B's is the cheapest."""
    pool, _ = make_pool(max_bytes=3 * TX_SIZE)
    a_first, a_last, b_only = (
        transfer(A, sequence=0, fee=150),
        transfer(A, sequence=1, fee=300),
        transfer(B, sequence=0, fee=200),
    )
    admit(pool, a_first, a_last, b_only)
    assert rejection_reason(pool, transfer(C, sequence=0, fee=200)) is Policy.FULL
    new = transfer(C, sequence=0, fee=201)
    admit(pool, new)
    assert pop_changes(pool) == [(b_only, Policy.FULL)]
    assert pool.bytes == pool.limits.max_bytes


def test_high_fee_at_the_end_does_not_protect_a_cheap_queue() -> None:
    """A's queue is ranked by its average fee, which is (9 * 100 + 1,000) / 10 = 190."""
    pool, _ = make_pool(max_bytes=11 * TX_SIZE)
    end = transfer(A, sequence=9, fee=1_000)
    admit(pool, *[transfer(A, sequence, 100) for sequence in range(9)], end, transfer(B, sequence=0, fee=200))
    assert pool.entry_rate() == 190 * 1000 // TX_SIZE + 1
    admit(pool, transfer(C, sequence=0, fee=191))
    assert pop_changes(pool) == [(end, Policy.FULL)]


@pytest.mark.parametrize("memo", [0, MAX_MEMO])
@pytest.mark.parametrize("sender", [A, B, C])
def test_sufficient_rate_is_enough_for_any_size_and_account(sender: bytes, memo: int) -> None:
    pool, _ = make_pool(max_bytes=80 * TX_SIZE)
    admit(
        pool,
        *[transfer(A, sequence, 200) for sequence in range(40)],
        *[transfer(B, sequence, 900) for sequence in range(39)],
    )
    admit(pool, transfer(B, sequence=39, fee=160))
    fee = -(-pool.sufficient_rate() * (TX_SIZE + memo) // 1000)
    admit(pool, transfer(sender, pool.next_sequence(sender), fee, memo=memo))


def test_eviction_continues_with_the_previous_transfer_of_a_queue() -> None:
    """C's transfer needs the room of four. After B's cheap last transfer, A's queue is evicted from back to front."""
    pool, _ = make_pool(max_bytes=5 * TX_SIZE)
    a = [transfer(A, sequence=0, fee=10), transfer(A, sequence=1, fee=20), transfer(A, sequence=2, fee=30)]
    admit(pool, *a, transfer(B, sequence=0, fee=40), transfer(B, sequence=1, fee=15))
    admit(pool, transfer(C, sequence=0, fee=1_000, memo=3 * TX_SIZE))
    assert [each for each, _ in pop_changes(pool)] == [transfer(B, sequence=1, fee=15), a[2], a[1], a[0]]
    assert pool.bytes == 2 * TX_SIZE + 3 * TX_SIZE


def test_large_cheap_transfer_does_not_evict_small_ones_with_higher_rates() -> None:
    """A new transfer must pay a higher rate than every transfer that it would evict, not only than the cheapest."""
    pool, _ = make_pool(max_bytes=5 * TX_SIZE)
    admit(pool, transfer(A, sequence=0, fee=100), *[transfer(B, sequence, 10_000) for sequence in range(4)])
    large = transfer(C, sequence=0, fee=700, memo=MAX_MEMO)
    assert rate(large) > rate(transfer(A, sequence=0, fee=100))
    assert rejection_reason(pool, large) is Policy.FULL
    admit(pool, transfer(C, sequence=0, fee=101))


def test_larger_replacement_needs_room_like_a_new_transfer() -> None:
    pool, _ = make_pool(max_bytes=4 * TX_SIZE)
    admit(pool, transfer(A, sequence=0, fee=100), *[transfer(B, sequence, 10_000) for sequence in range(3)])
    assert rejection_reason(pool, transfer(A, sequence=0, fee=900, memo=100)) is Policy.FULL
    admit(pool, transfer(A, sequence=0, fee=900))
    admit(pool, transfer(A, sequence=0, fee=20_000, memo=100))
    assert pop_changes(pool)[1:] == [
        (transfer(A, sequence=0, fee=900), Policy.REPLACED),
        (transfer(B, sequence=2, fee=10_000), Policy.FULL),
    ]


def test_transfer_does_not_evict_from_its_own_account() -> None:
    """The new transfer depends on the account's earlier transfers, so it could not be mined without them."""
    pool, _ = make_pool(max_bytes=2 * TX_SIZE)
    admit(pool, transfer(A, sequence=0, fee=1), transfer(A, sequence=1, fee=2))
    assert rejection_reason(pool, transfer(A, sequence=2, fee=1_000)) is Policy.FULL
    larger_replacement = transfer(A, sequence=0, fee=1_000, memo=1)
    assert rejection_reason(pool, larger_replacement) is Policy.FULL
    admit(pool, transfer(A, sequence=0, fee=1_000))


def test_replacement_does_not_evict_the_end_of_its_own_queue() -> None:
    pool, _ = make_pool(max_bytes=3 * TX_SIZE)
    admit(pool, transfer(A, sequence=0, fee=1), transfer(A, sequence=1, fee=2), transfer(B, sequence=0, fee=500))
    admit(pool, transfer(A, sequence=0, fee=1_000, memo=1))
    assert pop_changes(pool) == [
        (transfer(A, sequence=0, fee=1), Policy.REPLACED),
        (transfer(B, sequence=0, fee=500), Policy.FULL),
    ]
    assert len(pending(pool, A)) == 2


# --- expiry


def test_expiry_removes_transfers_from_the_end_of_a_queue() -> None:
    """An expired transfer stays as long as a later transfer of its account has not expired."""
    pool, _ = make_pool(expiry_s=100)
    admit(pool, transfer(A, sequence=0, fee=1), wall_s=0)
    admit(pool, transfer(A, sequence=1, fee=1), wall_s=50)
    admit(pool, transfer(B, sequence=0, fee=1), wall_s=0)
    assert pool.expire(100, UNLIMITED)
    assert pool.pop_changes() == []
    assert pool.expire(101, UNLIMITED)
    assert pop_changes(pool) == [(transfer(B, sequence=0, fee=1), Policy.EXPIRED)]
    assert pool.expire(151, UNLIMITED)
    assert pop_changes(pool) == [
        (transfer(A, sequence=1, fee=1), Policy.EXPIRED),
        (transfer(A, sequence=0, fee=1), Policy.EXPIRED),
    ]
    assert (len(pool), pool.bytes) == (0, 0)


def test_expiry_resumes_where_its_budget_ran_out() -> None:
    """`expire` returns True after a full pass. Each account here uses two units of the budget, which is 8 per call."""
    pool, chain = make_pool(expiry_s=100)
    keys = [key(number) for number in range(10, 20)]
    chain.state |= {each: Account(RICH, 0) for each in keys}
    admit(pool, *[transfer(each, sequence=0, fee=1) for each in keys])
    assert [pool.expire(101, 8) for _ in range(3)] == [False, False, True]
    assert len(pool) == 0
    assert pool.expire(101, 4)


# --- tip changes


def disconnect(pool: Mempool, chain: FakeChain) -> None:
    """Disconnect the last block at wall time 9, and return its transfers to the mempool."""
    pool.rebase([*chain.state], chain.disconnect(), [], 9)


def test_mined_transfers_leave_without_a_report() -> None:
    pool, chain = make_pool()
    a = [transfer(A, sequence, 1) for sequence in range(3)]
    admit(pool, *a)
    kept = pool.get(a[2].txid)
    connect(pool, chain, *a[:2])
    assert not pool.is_up_to_date
    pool.rebuild_stale(UNLIMITED)
    assert pool.is_up_to_date
    assert pool.get(a[2].txid) is kept
    assert pending(pool, A) == a[2:]
    assert pool.pop_changes() == []


def test_new_block_reports_why_each_transfer_leaves() -> None:
    """A block replaces A's first transfer with one that spends 80 of 100. The rest covers only the second transfer."""
    pool, chain = make_pool(a=100)
    a = [
        transfer(A, sequence=0, fee=10),
        transfer(A, sequence=1, fee=10),
        transfer(A, sequence=2, fee=10),
        transfer(A, sequence=3, fee=10),
    ]
    admit(pool, *a)
    connect(pool, chain, transfer(A, sequence=0, fee=0, amount=80, variant=1))
    pool.rebuild_stale(UNLIMITED)
    assert pending(pool, A) == a[1:2]
    assert pop_changes(pool) == [(a[0], Policy.CONFLICT), (a[2], Policy.UNFUNDED), (a[3], Policy.SEQUENCE_GAP)]


def test_transfers_return_from_a_disconnected_block() -> None:
    pool, chain = make_pool()
    a, b = [transfer(A, sequence, 1) for sequence in range(4)], transfer(B, sequence=0, fee=1)
    admit(pool, *a[:2])
    connect(pool, chain, *a[:2], b)
    pool.rebuild_stale(UNLIMITED)
    admit(pool, a[2])
    disconnect(pool, chain)
    pool.rebuild_stale(UNLIMITED)
    assert pending(pool, A) == a[:3]
    assert pending(pool, B) == [b]
    assert pop_changes_by_txid(pool) == {a[0].txid: None, a[1].txid: None, b.txid: None}
    assert [each.since for each in pool.queue(A)] == [9, 9, 0], "returned transfers must get a new arrival time"


def test_disconnected_transfers_beyond_the_account_limit_are_reported() -> None:
    pool, chain = make_pool()
    a = [transfer(A, sequence, 1) for sequence in range(MAX_PENDING + 3)]
    connect(pool, chain, *a[:5])
    admit(pool, *a[5:])
    disconnect(pool, chain)
    pool.rebuild_stale(UNLIMITED)
    assert pending(pool, A) == a[:MAX_PENDING]
    dropped = [change for change in pool.pop_changes() if change.why is not None]
    assert dropped == [Change(each, Policy.TOO_MANY_PENDING) for each in a[MAX_PENDING:]]


def test_disconnected_transfers_compete_for_room() -> None:
    pool, chain = make_pool(max_bytes=2 * TX_SIZE)
    connect(pool, chain, transfer(A, sequence=0, fee=5), transfer(B, sequence=0, fee=300))
    admit(pool, transfer(C, sequence=0, fee=100), transfer(B, sequence=1, fee=200))
    disconnect(pool, chain)
    pool.rebuild_stale(UNLIMITED)
    assert pool.bytes == 2 * TX_SIZE
    assert pending(pool, B) == [transfer(B, sequence=0, fee=300), transfer(B, sequence=1, fee=200)]


def test_rebuilding_one_queue_evicts_at_once() -> None:
    """Checking a transfer rebuilds only its sender's queue. The size limit must hold right afterwards."""
    reorged = transfer(A, sequence=0, fee=300)
    pool, chain = make_pool(max_bytes=2 * TX_SIZE)
    connect(pool, chain, reorged)
    admit(pool, transfer(B, sequence=0, fee=200), transfer(C, sequence=0, fee=100))
    disconnect(pool, chain)
    assert rejection_reason(pool, reorged) is Policy.KNOWN
    assert pool.bytes == 2 * TX_SIZE
    assert pop_changes(pool) == [(reorged, None), (transfer(C, sequence=0, fee=100), Policy.FULL)]


def test_next_sequence_does_not_change_the_mempool() -> None:
    """`next_sequence` counts the returned transfer, but leaves the rebuild and the eviction for later."""
    reorged = transfer(A, sequence=0, fee=300)
    pool, chain = make_pool(max_bytes=2 * TX_SIZE)
    connect(pool, chain, reorged)
    admit(pool, transfer(B, sequence=0, fee=200), transfer(C, sequence=0, fee=100))
    disconnect(pool, chain)
    before = pool.bytes, pool.revision, pool.losses, pool.is_up_to_date
    assert pool.next_sequence(A) == 1
    assert (pool.bytes, pool.revision, pool.losses, pool.is_up_to_date) == before
    assert pop_changes(pool) == []
    pool.rebuild_stale(UNLIMITED)
    assert pool.next_sequence(A) == 1


def test_check_first_rebuilds_a_stale_queue() -> None:
    pool, chain = make_pool()
    a = [transfer(A, sequence, 1) for sequence in range(3)]
    admit(pool, a[0])
    connect(pool, chain, a[0], a[1])
    assert rejection_reason(pool, a[0]) is Policy.SEQUENCE_USED
    admit(pool, a[2])
    assert pending(pool, A) == [a[2]]
    disconnect(pool, chain)
    assert rejection_reason(pool, a[1]) is Policy.KNOWN
    assert pending(pool, A) == a


def test_conflicting_transfer_is_no_longer_known() -> None:
    """The mined competitor returns to the mempool, so the original transfer now counts as a replacement of it."""
    pool, chain = make_pool()
    original, competing = transfer(A, sequence=0, fee=5), transfer(A, sequence=0, fee=5, variant=1)
    admit(pool, original)
    connect(pool, chain, competing)
    disconnect(pool, chain)
    assert rejection_reason(pool, original) is Policy.REPLACEMENT_FEE
    assert pop_changes(pool) == [(original, Policy.CONFLICT), (competing, None)]


def test_transfer_mined_and_disconnected_before_a_rebuild_stays() -> None:
    """A's transfer stays pending. B's transfer is replaced by its competitor, which was mined for a moment."""
    pool, chain = make_pool()
    a, b, competing = (
        transfer(A, sequence=0, fee=1),
        transfer(B, sequence=0, fee=1),
        transfer(B, sequence=0, fee=0, variant=1),
    )
    admit(pool, a, b)
    connect(pool, chain, a, competing)
    disconnect(pool, chain)
    pool.rebuild_stale(UNLIMITED)
    assert pending(pool, A) == [a]
    assert pending(pool, B) == [competing]
    assert pop_changes_by_txid(pool) == {b.txid: Policy.CONFLICT, competing.txid: None}


def test_queue_snapshot_never_changes() -> None:
    pool, chain = make_pool()
    a = [transfer(A, sequence, 1) for sequence in range(3)]
    admit(pool, *a)
    snapshot = list(pool.queues())
    before = [[each.transfer for each in queue] for queue in snapshot]
    admit(pool, transfer(A, sequence=1, fee=50), transfer(B, sequence=0, fee=1))
    connect(pool, chain, a[0])
    pool.rebuild_stale(UNLIMITED)
    assert [[each.transfer for each in queue] for queue in snapshot] == before


# --- queries


def test_entry_rate_is_the_relay_fee_until_the_mempool_is_full() -> None:
    pool, _ = make_pool(max_bytes=3 * TX_SIZE, relay_fee=100)
    assert pool.entry_rate() == 100
    for sender, fee in ((A, 500), (B, 300)):
        admit(pool, transfer(sender, 0, fee))
    assert pool.entry_rate() == 100, "the mempool still has room for one transfer"
    admit(pool, transfer(C, sequence=0, fee=400))
    entry_rate = pool.entry_rate()
    assert entry_rate == rate(transfer(B, sequence=0, fee=300)) + 1
    fee = -(-entry_rate * TX_SIZE // 1000)
    assert rejection_reason(pool, transfer(A, 1, fee - 1)) is Policy.FULL
    admit(pool, transfer(A, 1, fee))


def test_fees_are_the_sum_over_pending_transfers() -> None:
    pool, _ = make_pool(max_bytes=3 * TX_SIZE)
    for sender, fee in ((A, 500), (B, 300), (C, 400)):
        admit(pool, transfer(sender, 0, fee))
    assert pool.fees == 1200
    admit(pool, transfer(A, sequence=0, fee=900))
    assert pool.fees == 1600, "the fee of the replaced transfer must not count"
    admit(pool, transfer(C, sequence=1, fee=700))
    assert pool.fees == 900 + 400 + 700, "the fee of the evicted transfer must not count"
    pool.drop(accounts=10)
    assert (pool.fees, pool.bytes, len(pool)) == (0, 0, 0)


def test_drop_removes_all_transfers_of_some_accounts() -> None:
    pool, _ = make_pool()
    for sender in (A, B, C):
        for sequence in range(3):
            admit(pool, transfer(sender, sequence, 10))
    pool.drop(accounts=2)
    assert (pending(pool, A), pending(pool, B), len(pending(pool, C))) == ([], [], 3)
    assert {why for _, why in pop_changes(pool)} == {Policy.DROPPED}
    admit(pool, transfer(A, sequence=0, fee=10))
    pool.drop(accounts=2)
    assert len(pool) == 0


@pytest.mark.parametrize("count", [UNINDEXED - 1, UNINDEXED, UNINDEXED + 1, UNINDEXED + 2])
def test_eviction_and_recipient_queries_work_around_the_indexing_threshold(count: int) -> None:
    """Up to `UNINDEXED` transfers, the mempool builds its recipient index only on demand."""
    senders = [key(100 + number) for number in range(count)]
    pool = Mempool(MempoolLimits(count * TX_SIZE, 0), FakeChain(dict.fromkeys([A, *senders], RICH)))
    transfers = [transfer(sender, 0, 10_000 - number, to=B) for number, sender in enumerate(senders)]
    for each in transfers:
        admit(pool, each)
    expensive = transfer(A, sequence=0, fee=20_000, to=B)
    admit(pool, expensive)
    assert pop_changes(pool) == [(transfers[-1], Policy.FULL)]
    assert [each.transfer for each in pool.paying(B, count + 1)] == [expensive, *reversed(transfers[:-1])]
