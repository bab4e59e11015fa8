"""The mempool: each policy at its boundary, and what an attacker would try. Random histories are in
test_pool_model.py, and its cost is in test_pool_cost.py.
"""

from __future__ import annotations

import pytest

from pychain.chain.transaction import Transfer
from pychain.consensus.state import Account
from pychain.ledger.mempool import UNINDEXED, Change, Mempool, MempoolLimits, Policy
from tests.ledger.mempool.pool_model import MAX_PENDING, Chain, cost, key, rate, transfer
from tests.ledger.mempool.pool_steps import MEMO, RICH, WHOLE, admit, connect, refusal, unverified

A, B, C, POOR = key(1), key(2), key(3), key(4)
SIZE = 155
"""Bytes of a transfer without memo."""


def make_pool(
    max_bytes: int = 10**6, relay_fee: int = 0, expiry_s: int = 100, **balances: int
) -> tuple[Mempool, Chain]:
    """Returns a pool and a chain in which A, B and C are rich unless a balance is given, and POOR has nothing."""
    funds = {A: balances.get("a", RICH), B: balances.get("b", RICH), C: balances.get("c", RICH)}
    chain = Chain(funds)
    return Mempool(MempoolLimits(max_bytes, relay_fee, expiry_s), chain), chain


def pending(pool: Mempool, sender: bytes) -> list[Transfer]:
    return [each.transfer for each in pool.queue(sender)]


def changes(pool: Mempool) -> dict[bytes, Policy | None]:
    """Returns the transfers that left or returned, in any order: txid -> why."""
    return {change.transfer.txid: change.why for change in pool.pop_changes()}


def dropped(pool: Mempool) -> list[tuple[Transfer, Policy | None]]:
    return [(change.transfer, change.why) for change in pool.pop_changes()]


# --- admission


def test_added_transfer_is_found() -> None:
    pool, _ = make_pool()
    new = transfer(A, 0, 10)
    admit(pool, new, wall_s=7)
    found = pool.get(new.txid)
    assert found is not None
    assert (found.transfer, found.since, found.rate, found.cost) == (new, 7, 10 * 1000 // SIZE, 11)
    assert new.txid in pool
    assert (len(pool), pool.bytes, pool.next_sequence(A)) == (1, SIZE, 1)
    assert pool.pop_changes() == []
    assert refusal(pool, new) is Policy.KNOWN


@pytest.mark.parametrize(("fee", "memo"), [(155, 0), (667, MEMO), (156, 1)])
def test_relay_fee_is_rounded_up(fee: int, memo: int) -> None:
    """The fee is 1,000 units per 1,000 bytes. At 999 units, the fraction is rounded up to the same fee."""
    for relay_fee in (1_000, 999):
        pool, _ = make_pool(relay_fee=relay_fee)
        assert refusal(pool, transfer(A, 0, fee - 1, memo=memo)) is Policy.RELAY_FEE
        pool.check(transfer(A, 0, fee, memo=memo))


def test_check_is_repeated_if_the_mempool_fills_during_verification() -> None:
    """Otherwise a cheap transfer would evict a better one."""
    pool, _ = make_pool(max_bytes=2 * SIZE)
    cheap = transfer(A, 0, 1)
    checked = cheap, pool.check(cheap), pool.losses
    admit(pool, transfer(B, 0, 500))
    assert pool.is_check_current(*checked)
    admit(pool, transfer(C, 0, 500))
    assert not pool.is_check_current(*checked)


def test_sequence_must_be_unused_without_a_gap_and_within_the_limit() -> None:
    pool, chain = make_pool()
    chain.state[A] = Account(RICH, 5)
    assert refusal(pool, transfer(A, 4, 1)) is Policy.SEQUENCE_USED
    assert refusal(pool, transfer(A, 6, 1)) is Policy.SEQUENCE_GAP
    admit(pool, *[transfer(A, 5 + place, 1) for place in range(MAX_PENDING)])
    assert refusal(pool, transfer(A, 5 + MAX_PENDING, 1)) is Policy.TOO_MANY_PENDING
    assert refusal(pool, transfer(B, MAX_PENDING, 1)) is Policy.TOO_MANY_PENDING


def test_balance_must_cover_all_pending_transfers() -> None:
    pool, _ = make_pool(a=100)
    admit(pool, transfer(A, 0, 10, amount=50))
    assert refusal(pool, transfer(A, 1, 10, amount=31)) is Policy.UNFUNDED
    admit(pool, transfer(A, 1, 10, amount=30))
    assert refusal(pool, transfer(A, 2, 0, amount=1)) is Policy.UNFUNDED
    admit(pool, transfer(A, 2, 0, amount=0))


def test_unfunded_account_is_refused_whatever_its_fee() -> None:
    """Its signature is never checked: callers do that only after `check` has passed."""
    pool, _ = make_pool()
    for sequence in range(3):
        assert refusal(pool, transfer(POOR, sequence, 10)) in (Policy.UNFUNDED, Policy.SEQUENCE_GAP)
        assert refusal(pool, transfer(POOR, sequence, 0, amount=2**64 - 1)) is not Policy.SIGNATURE


def test_unfunded_account_cannot_send_a_transfer_that_costs_nothing() -> None:
    """Consensus allows it, but in the mempool anyone could do it for free, without limit."""
    pool, _ = make_pool(relay_fee=0)
    assert refusal(pool, transfer(POOR, 0, 0, amount=0)) is Policy.UNFUNDED
    admit(pool, transfer(A, 0, 0, amount=0))


def test_unverified_transfers_count_as_pending() -> None:
    pool, chain = make_pool(a=100)
    chain.state[A] = Account(100, 3)
    admit(pool, transfer(A, 3, 10, amount=0))
    coming = {4: transfer(A, 4, 0, amount=50), 5: transfer(A, 5, 0, amount=20)}
    pool.check(transfer(A, 6, 0, amount=20), unverified(*coming.values()))
    assert refusal(pool, transfer(A, 6, 0, amount=21), coming) is Policy.UNFUNDED
    assert refusal(pool, transfer(A, 7, 0, amount=0), coming) is Policy.SEQUENCE_GAP
    assert refusal(pool, transfer(A, 6, 0, amount=0), {5: coming[5]}) is Policy.SEQUENCE_GAP
    pool.check(transfer(A, 4, 0, amount=90), unverified(transfer(A, 2, 0, amount=90)))  # mined meanwhile


def test_cost_is_amount_plus_fee() -> None:
    pool, _ = make_pool()
    new = transfer(A, 0, 7, amount=35)
    admit(pool, new)
    assert pool.queue(A)[0].cost == cost(new) == 42


# --- replacement


@pytest.mark.parametrize(("relay_fee", "memo", "least"), [(1_000, 0, 500 + 155), (1_000, MEMO, 500 + 667), (0, 0, 501)])
def test_replacement_must_pay_for_its_own_relay(relay_fee: int, memo: int, least: int) -> None:
    """A replacement pays the old fee plus the relay fee for its own size. If relay is free, it must pay more than the
    old fee.
    """
    pool, _ = make_pool(relay_fee=relay_fee)
    old = transfer(A, 0, 500)
    admit(pool, old, transfer(A, 1, 500))
    assert refusal(pool, transfer(A, 0, least - 1, memo=memo, mark=1)) is Policy.REPLACEMENT_FEE
    new = transfer(A, 0, least, memo=memo)
    admit(pool, new)
    assert pending(pool, A)[0] == new
    assert old.txid not in pool
    assert pool.bytes == 2 * SIZE + memo
    assert dropped(pool) == [(old, Policy.REPLACED)]


def test_replacement_must_leave_later_transfers_funded() -> None:
    pool, _ = make_pool(a=100)
    admit(pool, transfer(A, 0, 1, amount=9), transfer(A, 1, 1, amount=89))
    assert refusal(pool, transfer(A, 0, 2, amount=9)) is Policy.UNFUNDED
    admit(pool, transfer(A, 0, 2, amount=8))
    assert len(pending(pool, A)) == 2


# --- eviction


def test_full_mempool_accepts_a_rate_above_the_cheapest_queue_end() -> None:
    pool, _ = make_pool(max_bytes=3 * SIZE)
    head, end, other = transfer(A, 0, 150), transfer(A, 1, 300), transfer(B, 0, 200)
    admit(pool, head, end, other)
    assert refusal(pool, transfer(C, 0, 200)) is Policy.FULL
    new = transfer(C, 0, 201)
    admit(pool, new)
    assert dropped(pool) == [(other, Policy.FULL)]
    assert pool.bytes == pool.limits.max_bytes


def test_high_fee_at_the_end_does_not_protect_a_cheap_queue() -> None:
    pool, _ = make_pool(max_bytes=11 * SIZE)
    end = transfer(A, 9, 1_000)
    admit(pool, *[transfer(A, place, 100) for place in range(9)], end, transfer(B, 0, 200))
    assert pool.entry_rate() == 190 * 1000 // SIZE + 1
    admit(pool, transfer(C, 0, 191))
    assert dropped(pool) == [(end, Policy.FULL)]


@pytest.mark.parametrize("memo", [0, MEMO])
@pytest.mark.parametrize("sender", [A, B, C])
def test_sufficient_rate_is_enough_for_any_size_and_account(sender: bytes, memo: int) -> None:
    pool, _ = make_pool(max_bytes=80 * SIZE)
    admit(pool, *[transfer(A, place, 200) for place in range(40)], *[transfer(B, place, 900) for place in range(39)])
    admit(pool, transfer(B, 39, 160))
    fee = -(-pool.sufficient_rate() * (SIZE + memo) // 1000)
    admit(pool, transfer(sender, pool.next_sequence(sender), fee, memo=memo))


def test_eviction_continues_with_the_previous_transfer_of_a_queue() -> None:
    pool, _ = make_pool(max_bytes=5 * SIZE)
    a = [transfer(A, 0, 10), transfer(A, 1, 20), transfer(A, 2, 30)]
    admit(pool, *a, transfer(B, 0, 40), transfer(B, 1, 15))
    admit(pool, transfer(C, 0, 1_000, memo=3 * SIZE))
    assert [each for each, _ in dropped(pool)] == [transfer(B, 1, 15), a[2], a[1], a[0]]
    assert pool.bytes == 2 * SIZE + 3 * SIZE


def test_large_cheap_transfer_does_not_evict_small_ones_with_higher_rates() -> None:
    """All transfers that would be evicted pay less than the new one, not only the first."""
    pool, _ = make_pool(max_bytes=5 * SIZE)
    admit(pool, transfer(A, 0, 100), *[transfer(B, place, 10_000) for place in range(4)])
    large = transfer(C, 0, 700, memo=MEMO)
    assert rate(large) > rate(transfer(A, 0, 100))
    assert refusal(pool, large) is Policy.FULL
    admit(pool, transfer(C, 0, 101))


def test_larger_replacement_needs_room_like_a_new_transfer() -> None:
    pool, _ = make_pool(max_bytes=4 * SIZE)
    admit(pool, transfer(A, 0, 100), *[transfer(B, place, 10_000) for place in range(3)])
    assert refusal(pool, transfer(A, 0, 900, memo=100)) is Policy.FULL
    admit(pool, transfer(A, 0, 900))
    admit(pool, transfer(A, 0, 20_000, memo=100))
    assert dropped(pool)[1:] == [(transfer(A, 0, 900), Policy.REPLACED), (transfer(B, 2, 10_000), Policy.FULL)]


def test_transfer_does_not_evict_from_its_own_account() -> None:
    """The new transfer comes after them: without them it could not be mined."""
    pool, _ = make_pool(max_bytes=2 * SIZE)
    admit(pool, transfer(A, 0, 1), transfer(A, 1, 2))
    assert refusal(pool, transfer(A, 2, 1_000)) is Policy.FULL
    middle = transfer(A, 0, 1_000, memo=1)
    assert refusal(pool, middle) is Policy.FULL
    admit(pool, transfer(A, 0, 1_000))


def test_replacement_does_not_evict_the_end_of_its_own_queue() -> None:
    pool, _ = make_pool(max_bytes=3 * SIZE)
    admit(pool, transfer(A, 0, 1), transfer(A, 1, 2), transfer(B, 0, 500))
    admit(pool, transfer(A, 0, 1_000, memo=1))
    assert dropped(pool) == [(transfer(A, 0, 1), Policy.REPLACED), (transfer(B, 0, 500), Policy.FULL)]
    assert len(pending(pool, A)) == 2


# --- expiry


def test_expiry_removes_transfers_from_the_end_of_a_queue() -> None:
    pool, _ = make_pool(expiry_s=100)
    admit(pool, transfer(A, 0, 1), wall_s=0)
    admit(pool, transfer(A, 1, 1), wall_s=50)
    admit(pool, transfer(B, 0, 1), wall_s=0)
    assert pool.expire(100, WHOLE)
    assert pool.pop_changes() == []
    assert pool.expire(101, WHOLE)
    assert dropped(pool) == [(transfer(B, 0, 1), Policy.EXPIRED)]
    assert pool.expire(151, WHOLE)
    assert dropped(pool) == [(transfer(A, 1, 1), Policy.EXPIRED), (transfer(A, 0, 1), Policy.EXPIRED)]
    assert (len(pool), pool.bytes) == (0, 0)


def test_expiry_continues_with_the_next_account() -> None:
    pool, chain = make_pool(expiry_s=100)
    keys = [key(number) for number in range(10, 20)]
    chain.state |= {each: Account(RICH, 0) for each in keys}
    admit(pool, *[transfer(each, 0, 1) for each in keys])
    assert [pool.expire(101, 8) for _ in range(3)] == [False, False, True]
    assert len(pool) == 0
    assert pool.expire(101, 4)


# --- tip changes


def disconnect(pool: Mempool, chain: Chain) -> None:
    pool.rebase([*chain.state], chain.disconnect(), [], 9)


def test_mined_transfers_leave_without_a_report() -> None:
    pool, chain = make_pool()
    a = [transfer(A, place, 1) for place in range(3)]
    admit(pool, *a)
    kept = pool.get(a[2].txid)
    connect(pool, chain, *a[:2])
    assert not pool.is_up_to_date
    pool.rebuild_stale(WHOLE)
    assert pool.is_up_to_date
    assert pool.get(a[2].txid) is kept
    assert pending(pool, A) == a[2:]
    assert pool.pop_changes() == []


def test_new_block_reports_why_each_transfer_leaves() -> None:
    """A transfer that conflicts with the first was mined and spent so much that only the second is still covered."""
    pool, chain = make_pool(a=100)
    a = [transfer(A, 0, 10), transfer(A, 1, 10), transfer(A, 2, 10), transfer(A, 3, 10)]
    admit(pool, *a)
    connect(pool, chain, transfer(A, 0, 0, amount=80, mark=1))
    pool.rebuild_stale(WHOLE)
    assert pending(pool, A) == a[1:2]
    assert dropped(pool) == [(a[0], Policy.CONFLICT), (a[2], Policy.UNFUNDED), (a[3], Policy.SEQUENCE_GAP)]


def test_transfers_return_from_a_disconnected_block() -> None:
    pool, chain = make_pool()
    a, b = [transfer(A, place, 1) for place in range(4)], transfer(B, 0, 1)
    admit(pool, *a[:2])
    connect(pool, chain, *a[:2], b)
    pool.rebuild_stale(WHOLE)
    admit(pool, a[2])
    disconnect(pool, chain)
    pool.rebuild_stale(WHOLE)
    assert pending(pool, A) == a[:3]
    assert pending(pool, B) == [b]
    assert changes(pool) == {a[0].txid: None, a[1].txid: None, b.txid: None}
    assert [each.since for each in pool.queue(A)] == [9, 9, 0]


def test_disconnected_transfers_beyond_the_account_limit_are_reported() -> None:
    pool, chain = make_pool()
    a = [transfer(A, place, 1) for place in range(MAX_PENDING + 3)]
    connect(pool, chain, *a[:5])
    admit(pool, *a[5:])
    disconnect(pool, chain)
    pool.rebuild_stale(WHOLE)
    assert pending(pool, A) == a[:MAX_PENDING]
    left = [change for change in pool.pop_changes() if change.why is not None]
    assert left == [Change(each, Policy.TOO_MANY_PENDING) for each in a[MAX_PENDING:]]


def test_disconnected_transfers_compete_for_room() -> None:
    pool, chain = make_pool(max_bytes=2 * SIZE)
    connect(pool, chain, transfer(A, 0, 5), transfer(B, 0, 300))
    admit(pool, transfer(C, 0, 100), transfer(B, 1, 200))
    disconnect(pool, chain)
    pool.rebuild_stale(WHOLE)
    assert pool.bytes == 2 * SIZE
    assert pending(pool, B) == [transfer(B, 0, 300), transfer(B, 1, 200)]


def test_rebuilding_one_queue_evicts_at_once() -> None:
    """Returned transfers are not kept above the limit until all others are settled too."""
    back = transfer(A, 0, 300)
    pool, chain = make_pool(max_bytes=2 * SIZE)
    connect(pool, chain, back)
    admit(pool, transfer(B, 0, 200), transfer(C, 0, 100))
    disconnect(pool, chain)
    assert refusal(pool, back) is Policy.KNOWN
    assert pool.bytes == 2 * SIZE
    assert dropped(pool) == [(back, None), (transfer(C, 0, 100), Policy.FULL)]


def test_next_sequence_does_not_change_the_mempool() -> None:
    """It returns the sequence after settling, and leaves settling and eviction for later."""
    back = transfer(A, 0, 300)
    pool, chain = make_pool(max_bytes=2 * SIZE)
    connect(pool, chain, back)
    admit(pool, transfer(B, 0, 200), transfer(C, 0, 100))
    disconnect(pool, chain)
    before = pool.bytes, pool.revision, pool.losses, pool.is_up_to_date
    assert pool.next_sequence(A) == 1
    assert (pool.bytes, pool.revision, pool.losses, pool.is_up_to_date) == before
    assert dropped(pool) == []
    pool.rebuild_stale(WHOLE)
    assert pool.next_sequence(A) == 1


def test_check_first_rebuilds_a_stale_queue() -> None:
    pool, chain = make_pool()
    a = [transfer(A, place, 1) for place in range(3)]
    admit(pool, a[0])
    connect(pool, chain, a[0], a[1])
    assert refusal(pool, a[0]) is Policy.SEQUENCE_USED
    admit(pool, a[2])
    assert pending(pool, A) == [a[2]]
    disconnect(pool, chain)
    assert refusal(pool, a[1]) is Policy.KNOWN
    assert pending(pool, A) == a


def test_conflicting_transfer_is_no_longer_known() -> None:
    """It is checked as a replacement of the conflicting transfer, which returned first."""
    pool, chain = make_pool()
    lost, competing = transfer(A, 0, 5), transfer(A, 0, 5, mark=1)
    admit(pool, lost)
    connect(pool, chain, competing)
    disconnect(pool, chain)
    assert refusal(pool, lost) is Policy.REPLACEMENT_FEE
    assert dropped(pool) == [(lost, Policy.CONFLICT), (competing, None)]


def test_transfer_mined_and_disconnected_before_a_rebuild_stays() -> None:
    """The transfer is still pending; the conflicting one, which was mined for a moment, takes precedence."""
    pool, chain = make_pool()
    a, b, competing = transfer(A, 0, 1), transfer(B, 0, 1), transfer(B, 0, 0, mark=1)
    admit(pool, a, b)
    connect(pool, chain, a, competing)
    disconnect(pool, chain)
    pool.rebuild_stale(WHOLE)
    assert pending(pool, A) == [a]
    assert pending(pool, B) == [competing]
    assert changes(pool) == {b.txid: Policy.CONFLICT, competing.txid: None}


def test_queue_snapshot_never_changes() -> None:
    pool, chain = make_pool()
    a = [transfer(A, place, 1) for place in range(3)]
    admit(pool, *a)
    snapshot = list(pool.queues())
    before = [[each.transfer for each in queue] for queue in snapshot]
    admit(pool, transfer(A, 1, 50), transfer(B, 0, 1))
    connect(pool, chain, a[0])
    pool.rebuild_stale(WHOLE)
    assert [[each.transfer for each in queue] for queue in snapshot] == before


# --- queries


def test_entry_rate_is_the_relay_fee_until_the_mempool_is_full() -> None:
    pool, _ = make_pool(max_bytes=3 * SIZE, relay_fee=100)
    assert pool.entry_rate() == 100
    for sender, fee in ((A, 500), (B, 300)):
        admit(pool, transfer(sender, 0, fee))
    assert pool.entry_rate() == 100, "there is room for one more"
    admit(pool, transfer(C, 0, 400))
    due = pool.entry_rate()
    assert due == rate(transfer(B, 0, 300)) + 1
    fee = -(-due * SIZE // 1000)
    assert refusal(pool, transfer(A, 1, fee - 1)) is Policy.FULL
    admit(pool, transfer(A, 1, fee))


def test_fees_are_the_sum_over_pending_transfers() -> None:
    pool, _ = make_pool(max_bytes=3 * SIZE)
    for sender, fee in ((A, 500), (B, 300), (C, 400)):
        admit(pool, transfer(sender, 0, fee))
    assert pool.fees == 1200
    admit(pool, transfer(A, 0, 900))
    assert pool.fees == 1600, "one was replaced"
    admit(pool, transfer(C, 1, 700))
    assert pool.fees == 900 + 400 + 700, "the cheapest had to leave"
    pool.drop(accounts=10)
    assert (pool.fees, pool.bytes, len(pool)) == (0, 0, 0)


def test_drop_removes_all_transfers_of_some_accounts() -> None:
    pool, _ = make_pool()
    for sender in (A, B, C):
        for sequence in range(3):
            admit(pool, transfer(sender, sequence, 10))
    pool.drop(accounts=2)
    assert (pending(pool, A), pending(pool, B), len(pending(pool, C))) == ([], [], 3)
    assert {why for _, why in dropped(pool)} == {Policy.DROPPED}
    admit(pool, transfer(A, 0, 10))
    pool.drop(accounts=2)
    assert len(pool) == 0


@pytest.mark.parametrize("count", [UNINDEXED - 1, UNINDEXED, UNINDEXED + 1, UNINDEXED + 2])
def test_indexes_are_complete_whenever_they_were_built(count: int) -> None:
    senders = [key(100 + number) for number in range(count)]
    pool = Mempool(MempoolLimits(count * SIZE, 0), Chain(dict.fromkeys([A, *senders], RICH)))
    transfers = [transfer(sender, 0, 10_000 - number, to=B) for number, sender in enumerate(senders)]
    for each in transfers:
        admit(pool, each)
    expensive = transfer(A, 0, 20_000, to=B)
    admit(pool, expensive)
    assert dropped(pool) == [(transfers[-1], Policy.FULL)]
    assert [each.transfer for each in pool.paying(B, count + 1)] == [expensive, *reversed(transfers[:-1])]
