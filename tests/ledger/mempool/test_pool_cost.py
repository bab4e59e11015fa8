"""The mempool's work does not grow with its size, keeps to its budget, and needs little memory."""

from __future__ import annotations

import sys
import tracemalloc
from collections.abc import Callable
from functools import partial

import pytest

from pychain.chain.transaction import TRANSFER_BYTES
from pychain.ledger.mempool import Mempool, MempoolLimits, Policy
from tests.ledger.mempool.pool_model import FakeChain, key, transfer
from tests.ledger.mempool.pool_steps import MAX_MEMO, RICH, UNLIMITED, admit, connect, rejection_reason
from tests.support.operations import count_function_calls

A, B, POOR = key(1), key(2), key(4)


def filled_pool(accounts: int, per_account: int, max_bytes: int = 10**9) -> tuple[Mempool, FakeChain, list[bytes]]:
    """Returns a pool of many accounts with `per_account` pending transfers. Fees rise from account to account."""
    keys = [key(number) for number in range(1_000, 1_000 + accounts)]
    chain = FakeChain(dict.fromkeys([*keys, A, B], RICH))
    pool = Mempool(MempoolLimits(max_bytes, 0), chain)
    for sequence in range(per_account):
        admit(pool, *[transfer(sender, sequence, 100 + number) for number, sender in enumerate(keys)])
    return pool, chain, keys


@pytest.mark.parametrize("full", [False, True])
def test_admission_costs_the_same_in_a_large_pool(full: bool) -> None:
    """The cost is the number of function calls. If the pool is full, admission includes an eviction."""

    def highest_cost(accounts: int) -> int:
        pool, _, _ = filled_pool(accounts, 2, 2 * accounts * TRANSFER_BYTES if full else 10**9)
        new_transfers = [transfer(A, place, 9_999) for place in range(40)]
        return max(count_function_calls(partial(admit, pool, new)) for new in new_transfers)

    assert highest_cost(2_000) <= highest_cost(50) + 40


def test_repeated_rejections_in_a_full_pool_do_not_get_slower() -> None:
    pool, _, _ = filled_pool(accounts=50, per_account=2)
    pool.limits = MempoolLimits(pool.bytes, 0)
    reject = partial(rejection_reason, pool, transfer(A, sequence=0, fee=120, memo=MAX_MEMO))
    costs = [count_function_calls(reject) for _ in range(500)]
    assert costs[-1] <= costs[0]


def test_rebuild_reads_only_touched_accounts() -> None:
    pool, chain, keys = filled_pool(accounts=500, per_account=3)
    chain.connect([transfer(sender, 0, 100 + number) for number, sender in enumerate(keys[:7])])
    # A and POOR have no pending transfers, so the mempool need not read their accounts.
    for touched, expected_reads in (([*keys[:7], A, POOR], 7), ([A, POOR], 0), (keys, 500)):
        pool.rebase(touched, [], [], 0)
        chain.reads = 0
        pool.rebuild_stale(UNLIMITED)
        assert chain.reads == expected_reads


def test_rebuild_keeps_to_its_budget() -> None:
    """A budget of 50 covers at most 10 accounts with four transfers each."""
    pool, chain, keys = filled_pool(accounts=300, per_account=4)
    connect(pool, chain, *[transfer(sender, 0, 100 + number) for number, sender in enumerate(keys)])
    reads_per_call = []
    while not pool.is_up_to_date:
        chain.reads = 0
        pool.rebuild_stale(50)
        reads_per_call.append(chain.reads)
    assert max(reads_per_call) <= 10
    assert sum(reads_per_call) == 300
    assert pool.pop_changes() == []


def test_pending_transfer_uses_little_memory() -> None:
    """The limit includes the transfer itself. One transfer per account is the most expensive case."""
    keys = [key(number) for number in range(10_000, 12_000)]
    chain = FakeChain(dict.fromkeys(keys, RICH))
    pool = Mempool(MempoolLimits(10**9, 0), chain)
    tracemalloc.start()
    try:
        before = tracemalloc.get_traced_memory()[0]
        admit(pool, *[transfer(bytes(each), 0, 1_000 + number, to=bytes(each)) for number, each in enumerate(keys)])
        used = tracemalloc.get_traced_memory()[0] - before
    finally:
        tracemalloc.stop()
    assert len(pool) == len(keys)
    assert used / len(pool) <= 1_000


def count_executed_lines(call: Callable[[], object]) -> int:
    """Returns the number of Python lines that run during `call`."""
    events: list[str] = []

    def trace(frame, event, arg):
        events.append(event)
        return trace

    before = sys.gettrace()
    sys.settrace(trace)
    try:
        call()
    finally:
        sys.settrace(before)
    return events.count("line")


def pool_with_long_queue(length: int, max_bytes: int = 10**9) -> tuple[Mempool, FakeChain]:
    chain = FakeChain({A: RICH, B: RICH})
    pool = Mempool(MempoolLimits(max_bytes, 0, max_pending_per_account=10_000), chain)
    admit(pool, *[transfer(A, sequence, 100) for sequence in range(length)])
    return pool, chain


def test_queue_operations_cost_the_same_in_a_long_queue() -> None:
    """Lines are counted, because a loop over the queue need not make any calls."""

    def costs(length: int) -> list[int]:
        pool, chain = pool_with_long_queue(length, (length + 1) * TRANSFER_BYTES)

        def mine() -> None:
            connect(pool, chain, transfer(A, sequence=0, fee=100))
            pool.rebuild_stale(UNLIMITED)

        append = partial(admit, pool, transfer(A, length, 100))
        replace = partial(admit, pool, transfer(A, sequence=5, fee=200))
        evict = partial(admit, pool, transfer(B, sequence=0, fee=9_999))
        withdraw = partial(pool.withdraw, transfer(A, length - 2, 100).txid)
        return [count_executed_lines(step) for step in (append, replace, evict, withdraw, mine)]

    assert costs(2_000) == costs(100)


def test_high_fee_at_the_end_does_not_protect_a_long_cheap_queue() -> None:
    """A's queue is ranked by its average fee, which is (900 * 100 + 100 * 1,000) / 1,000 = 190."""
    pool, _ = pool_with_long_queue(900, 1_000 * TRANSFER_BYTES)
    admit(pool, *[transfer(A, sequence, 1_000) for sequence in range(900, 1_000)])
    assert rejection_reason(pool, transfer(B, sequence=0, fee=190)) is Policy.FULL
    admit(pool, transfer(B, sequence=0, fee=191))
    assert pool.totals(A)[0] == 999, "exactly one of A's transfers must be evicted"
