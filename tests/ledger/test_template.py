"""Block templates select the transfers that pay best, and give valid blocks.

A chunk is a run of one account's transfers that is selected together, because later ones pay for earlier ones.
"""

from __future__ import annotations

from collections.abc import Sequence
from fractions import Fraction
from functools import lru_cache
from hashlib import sha256
from itertools import accumulate

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from pychain import native
from pychain.chain.block import decode_block
from pychain.chain.transaction import Coinbase, Transfer, decode_transfer
from pychain.consensus.state import Account
from pychain.ledger.mempool import Mempool, MempoolLimits
from pychain.ledger.mempool.pending import Pending, Queue
from pychain.ledger.template import MAX_MISSES, BlockTemplate, Selection, chunks_of, fold_branch
from pychain.testing.chainspec import wire
from pychain.testing.chainspec.driver import ACCEPTED
from pychain.testing.chainspec.keys import signer
from pychain.testing.chainspec.network import EASY_BITS, GENESIS_TIME, Network
from pychain.testing.chainspec.reference import ReferenceChain
from tests.ledger.mempool.pool_model import key, transfer
from tests.support.examples import examples
from tests.support.operations import count_function_calls

TX_SIZE = 155
BLOCK_OVERHEAD = 80 + 5 + 46 + 100
"""The maximum size of the header, the transaction count and the coinbase together."""
UNLIMITED = 10**9


@lru_cache(maxsize=4096)
def pending(account: int, sequence: int, fee: int, memo: int = 0) -> Pending:
    return Pending(transfer(key(account), sequence, fee, memo=memo), 0)


def chunk_fee_rate(chunk: tuple[int, int, int, int]) -> Fraction:
    _, _, fees, size = chunk
    return Fraction(fees, size)


def queues_of(fee_lists: list[list[tuple[int, int]]]) -> list[Queue]:
    """Returns one queue for each inner list. Each pair in it is the fee and the memo length of one transfer."""
    return [
        tuple(pending(account, sequence, fee, memo) for sequence, (fee, memo) in enumerate(fee_list))
        for account, fee_list in enumerate(fee_lists)
    ]


def select(queues: list[Queue], room: int, budget: int = UNLIMITED) -> Selection:
    """Returns the selection for a block with `room` bytes for transfers, made in slices of `budget`."""
    selection = Selection(queues, BLOCK_OVERHEAD + room)
    assert not selection.is_complete
    while not selection.advance(budget):
        assert not selection.is_complete
    assert selection.is_complete
    assert selection.advance(1)
    return selection


def template_of(selection: Selection, **fields: int) -> BlockTemplate:
    return BlockTemplate(
        height=fields.get("height", 7),
        prev_hash=bytes(32),
        bits=EASY_BITS,
        time=GENESIS_TIME + 60,
        min_time=GENESIS_TIME,
        max_time=GENESIS_TIME + 600,
        coinbase_amount=50 + selection.fees,
        fees=selection.fees,
        transfers=tuple(selection.transfers),
    )


fees = st.integers(0, 12) | st.integers(0, 10**6)
mixed_size_queues = st.lists(st.lists(st.tuples(fees, st.sampled_from([0, 0, 1, 100, 512])), max_size=5), max_size=6)
equal_size_queues = st.lists(st.lists(st.tuples(st.integers(0, 12), st.just(0)), min_size=1, max_size=4), max_size=4)


# --- the selection


@given(mixed_size_queues, st.integers(0, 5_000))
def test_selection_consists_of_queue_prefixes_and_fits(fee_lists: list[list[tuple[int, int]]], room: int) -> None:
    queues = queues_of(fee_lists)
    chosen = select(queues, room)
    assert chosen.fees == sum(each.fee for each in chosen.transfers)
    used = sum(len(each.raw) for each in chosen.transfers)
    assert used <= room
    for queue in queues:
        selected = [each for each in chosen.transfers if queue and each.sender == queue[0].transfer.sender]
        assert selected == [each.transfer for each in queue[: len(selected)]]
        if len(selected) < len(queue):  # the queue's next transfer must not fit
            assert used + len(queue[len(selected)].transfer.raw) > room


@given(mixed_size_queues, st.integers(0, 5_000), st.integers(1, 7))
def test_slice_budget_does_not_change_the_selection(
    fee_lists: list[list[tuple[int, int]]], room: int, budget: int
) -> None:
    queues = queues_of(fee_lists)
    assert select(queues, room, budget).transfers == select(queues, room).transfers


@given(st.lists(st.tuples(fees, st.sampled_from([0, 1, 512])), max_size=8), st.integers(0, 3))
def test_chunks_are_the_best_paying_runs(fee_list: list[tuple[int, int]], start: int) -> None:
    """Each chunk is the run that pays the most per byte. Among equal runs it is the longest."""
    (queue,) = queues_of([fee_list])
    expected = []
    first = start
    while first < len(queue):
        runs = [queue[first:end] for end in range(first + 1, len(queue) + 1)]
        totals = [(sum(p.transfer.fee for p in run), sum(len(p.transfer.raw) for p in run)) for run in runs]
        rates = [Fraction(fee, size) for fee, size in totals]
        length = max(index for index, rate in enumerate(rates) if rate == max(rates)) + 1
        expected.append((first, first + length, *totals[length - 1]))
        first += length
    assert chunks_of(queue, start) == expected[::-1]


def best_fees(queues: list[Queue], count: int) -> int:
    """Returns the highest total fee of `count` transfers of equal size, if each queue contributes a prefix."""
    best = {0: 0}
    for queue in queues:
        prefixes = [0, *accumulate(each.transfer.fee for each in queue)]
        best = {
            total: max(
                best[total - length] + prefixes[length] for length in range(len(prefixes)) if total - length in best
            )
            for total in range(max(best) + len(queue) + 1)
        }
    return max(fees for total, fees in best.items() if total <= count)


@given(equal_size_queues)
def test_equal_sized_selection_is_optimal_at_chunk_boundaries(fee_lists: list[list[tuple[int, int]]]) -> None:
    """The selection is optimal if a block ends with a chunk, and a block is always filled."""
    queues = queues_of(fee_lists)
    chunks = [chunk for queue in queues for chunk in chunks_of(queue)]
    chunks.sort(key=chunk_fee_rate, reverse=True)
    ends = {0, *accumulate(end - start for start, end, _, _ in chunks)}
    total = sum(map(len, queues))
    for count in range(total + 2):
        chosen = select(queues, count * TX_SIZE)
        assert len(chosen.transfers) == min(count, total)
        best = best_fees(queues, count)
        assert chosen.fees <= best
        if count in ends:
            assert chosen.fees == best


@given(
    equal_size_queues.map(lambda fee_lists: [sorted(fee_list, reverse=True) for fee_list in fee_lists]),
    st.integers(0, 12),
)
def test_selection_is_optimal_for_falling_fees(fee_lists: list[list[tuple[int, int]]], count: int) -> None:
    queues = queues_of(fee_lists)
    assert select(queues, count * TX_SIZE).fees == best_fees(queues, count)


def test_child_pays_for_its_parent() -> None:
    queues = queues_of([[(10, 0), (990, 0)], [(400, 0)], [(450, 0)]])
    chosen = select(queues, 3 * TX_SIZE).transfers
    assert [each.fee for each in chosen] == [10, 990, 450]


def test_earlier_queue_wins_a_tie() -> None:
    queues = queues_of([[(5, 0)], [(5, 0)], [(5, 0)]])
    assert select(queues, 2 * TX_SIZE).transfers == [queues[0][0].transfer, queues[1][0].transfer]


def test_rounding_does_not_affect_the_order() -> None:
    """The second queue pays one unit more in total, which rounded fee rates would hide."""
    queues = queues_of([[(1_000, 0)] * 60, [(1_000, 0)] * 59 + [(1_001, 0)]])
    assert select(queues, 60 * TX_SIZE).fees == 60_001


def test_partial_chunk_competes_by_its_own_rate() -> None:
    """The first queue's chunk of three does not fit, and its first two transfers pay less than the other queues."""
    queues = queues_of([[(0, 0), (30, 0), (900, 0)], [(20, 0)], [(10, 0)]])
    assert [each.fee for each in select(queues, 2 * TX_SIZE).transfers] == [20, 10]
    assert [each.fee for each in select(queues_of([[(0, 0), (30, 0), (900, 0)]]), 2 * TX_SIZE).transfers] == [0, 30]


def test_block_too_small_for_any_transfer_is_empty() -> None:
    queues = queues_of([[(5, 0)]])
    for room in (-BLOCK_OVERHEAD, -1, 0, TX_SIZE - 1):
        assert select(queues, room).transfers == []
    assert len(select(queues, TX_SIZE).transfers) == 1


def test_search_in_a_full_block_stops_after_bounded_misses() -> None:
    """A miss is a transfer that is too large for the remaining room. Beyond `MAX_MISSES`, the cost does not grow."""

    def search_cost(oversized: int) -> int:
        queues = queues_of([[(10**9, 0)], *[[(number, 200)] for number in range(oversized)]])
        selection = Selection(queues, BLOCK_OVERHEAD + TX_SIZE + 200)
        assert not selection.advance(2 * len(queues))  # this call only ranks the queues
        operations = count_function_calls(lambda: selection.advance(UNLIMITED))
        assert selection.is_complete
        assert len(selection.transfers) == 1
        return operations

    assert search_cost(MAX_MISSES // 2) < search_cost(MAX_MISSES) == search_cost(3 * MAX_MISSES)


def test_miss_limit_counts_only_consecutive_misses() -> None:
    """Transfers with an odd rate fit, and the others are too large. Each transfer that fits resets the miss count."""
    oversized = MAX_MISSES // 2 + 1
    rates = [9, *[8] * oversized, 7, *[6] * oversized, 5]
    queues = queues_of(
        [[(rate * (TX_SIZE + memo), memo)] for rate in rates for memo in [0 if rate % 2 else 3 * TX_SIZE]]
    )
    assert [each.fee for each in select(queues, 3 * TX_SIZE).transfers] == [9 * TX_SIZE, 7 * TX_SIZE, 5 * TX_SIZE]


@pytest.mark.parametrize("shape", [(1_000, 1), (20, 64)])
@pytest.mark.parametrize("falling", [True, False])
def test_selection_slice_keeps_to_its_budget(shape: tuple[int, int], falling: bool) -> None:
    """Each call of `advance` makes at most 20 function calls per unit of its budget, plus those for one queue."""
    accounts, length = shape
    fees = range(length, 0, -1) if falling else range(length)
    queues = queues_of([[(fee, 0) for fee in fees] for _ in range(accounts)])
    selection = Selection(queues, BLOCK_OVERHEAD + 600 * TX_SIZE)
    slices = []
    while not selection.is_complete:
        slices.append(count_function_calls(lambda: selection.advance(100)))
    assert max(slices) <= 20 * (100 + length)


# --- the block


@pytest.mark.parametrize("count", range(71))
def test_merkle_branch_folds_to_the_root(count: int) -> None:
    template = template_of(select(queues_of([[(1, 0)] for _ in range(count)]), UNLIMITED))
    coinbase = template.coinbase(key(0), bytes(32))
    txids = [coinbase.txid, *[each.txid for each in template.transfers]]
    assert len(txids) == count + 1
    root = fold_branch(coinbase.txid, template.merkle_branch)
    assert root == native.merkle_root(b"".join(txids)) == wire.merkle_root(txids)
    assert len(template.merkle_branch) == count.bit_length()


@settings(max_examples=examples(50))
@given(mixed_size_queues, st.integers(BLOCK_OVERHEAD, 4_000), st.integers(32, 100), st.integers(-(2**31), 2**31 - 1))
def test_built_block_matches_its_template(
    fee_lists: list[list[tuple[int, int]]], max_block_bytes: int, extra: int, version: int
) -> None:
    selection = Selection(queues_of(fee_lists), max_block_bytes)
    selection.advance(UNLIMITED)
    while not selection.is_complete:
        selection.advance(UNLIMITED)
    template = template_of(selection)
    coinbase = template.coinbase(key(9), b"x" * extra)
    block = template.block(coinbase, template.time + 5, 77, version)
    assert len(block.raw) <= max_block_bytes
    assert decode_block(block.raw) == block
    assert block.transactions == (coinbase, *selection.transfers)
    assert coinbase == Coinbase(coinbase.raw, coinbase.txid, 7, key(9), 50 + selection.fees, b"x" * extra)
    header = block.header
    assert (header.version, header.prev_hash, header.bits) == (version, template.prev_hash, EASY_BITS)
    assert (header.time, header.nonce) == (template.time + 5, 77)
    assert header.merkle_root == native.merkle_root(block.txids)
    prefix = template.header_prefix(coinbase, template.time + 5, version)
    assert prefix[:76] == header.raw[:76]
    assert prefix[76:] == bytes(4)
    assert template.target == wire.target_of(EASY_BITS)


def test_block_with_a_long_transaction_count_still_fits() -> None:
    """Past 252 transactions the count takes three bytes."""
    queues = queues_of([[(1, 0)] for _ in range(300)])
    for room in (252 * TX_SIZE, 253 * TX_SIZE, 300 * TX_SIZE):
        selection = select(queues, room)
        block = template_of(selection).block(template_of(selection).coinbase(key(0), bytes(100)), GENESIS_TIME, 0)
        assert len(selection.transfers) == room // TX_SIZE
        assert len(block.raw) <= BLOCK_OVERHEAD + room


# --- on a chain


SIGNERS = [signer(f"payer {number}") for number in range(3)]
NETWORK = Network(
    allocations=tuple((each.key, 10_000) for each in SIGNERS), max_block_bytes=BLOCK_OVERHEAD + 5 * TX_SIZE
)
MINER = sha256(b"miner").digest()


class MiningHarness:
    """A mempool over a reference chain, and blocks mined from its templates."""

    def __init__(self) -> None:
        self.chain = ReferenceChain(NETWORK.toml(), GENESIS_TIME + 10_000)
        self.pool = Mempool(MempoolLimits(relay_fee=0), self)
        self.height = 0
        self.time = GENESIS_TIME

    def account(self, key: bytes) -> Account:
        return Account(*self.chain.account(key))

    def accounts(self, keys: Sequence[bytes]) -> list[Account]:
        return [self.account(key) for key in keys]

    def pay(self, payer: int, fee: int, amount: int) -> bool:
        """Pay the next payer. Returns False if the balance does not cover the payment."""
        sender, recipient = SIGNERS[payer].key, SIGNERS[(payer + 1) % 3].key
        sequence = self.pool.next_sequence(sender)
        raw = SIGNERS[payer].transfer(NETWORK.genesis_hash, sequence, recipient, amount, fee)
        covered = sum(each.cost for each in self.pool.queue(sender)) + amount + fee <= self.account(sender).balance
        if covered:
            self.pool.check(decode_transfer(raw))
            self.pool.add(decode_transfer(raw), 0)
        return covered

    def mine(self) -> tuple[Transfer, ...]:
        """Mine a block from a template, and check that the reference chain accepts it."""
        selection = Selection(self.pool.queues(), NETWORK.max_block_bytes)
        while not selection.advance(10):
            pass
        self.height += 1
        self.time += 10
        template = BlockTemplate(
            self.height,
            self.chain.tip(),
            EASY_BITS,
            self.time,
            self.time,
            self.time + 100,
            NETWORK.subsidy(self.height) + selection.fees,
            selection.fees,
            tuple(selection.transfers),
        )
        coinbase = template.coinbase(MINER, bytes(32))
        nonce, _ = native.search(template.header_prefix(coinbase, self.time), template.target, 0, 2**32)
        assert nonce is not None
        block = template.block(coinbase, self.time, nonce)
        assert self.chain.submit(block.raw) == ACCEPTED
        assert self.chain.tip() == block.hash
        touched = [each.key for each in SIGNERS]
        self.pool.rebase(touched, [], [each.txid for each in template.transfers], 0)
        self.pool.rebuild_stale(UNLIMITED)
        assert self.pool.pop_changes() == []
        return template.transfers


payments = st.tuples(st.integers(0, 2), st.integers(0, 500), st.integers(0, 4_000))
"""The payer's number, the fee and the amount."""


@settings(max_examples=examples(15))
@given(st.lists(st.lists(payments, max_size=8), min_size=1, max_size=4))
def test_blocks_from_templates_are_valid(rounds: list[list[tuple[int, int, int]]]) -> None:
    harness = MiningHarness()
    paid = mined = 0
    for payments in rounds:
        paid += sum(harness.pay(*payment) for payment in payments)
        mined += len(harness.mine())
    while len(harness.pool):
        mined += len(harness.mine())
    assert mined == paid
