"""A node keeps the transfers that were submitted to it until they are deep in the chain, or reports why it dropped
them.

Such a transfer is local, unlike one from a peer. It is deferred while it is pending but cannot enter the mempool, for
example because a reorganisation has undone its funding. NEWCOMER and SHOP have only the coins that a test pays them.
"""

from __future__ import annotations

import re
from random import Random

import pytest

from pychain.base.errors import DecodeError
from pychain.base.time import NS
from pychain.chain.hashes import hash_hex
from pychain.ledger.jobs import BodyDamaged
from pychain.ledger.mempool import MempoolLimits
from pychain.ledger.policy import Policy
from pychain.ledger.store import Batch, StoreError
from pychain.node import local_table
from pychain.node.effects import Commit, VerifyTransfers
from pychain.node.requests import DropTransfer, DropTransfers, Refused, RestoreTransfers, SubmitTransfer, TestTransfer
from pychain.p2p import saved
from tests.support.puppet import TRANSACTION
from tests.support.vocabulary import (
    ALICE,
    BOB,
    HOUR_S,
    NEWCOMER,
    SHOP,
    TRANSFER_BYTES,
    Blocks,
    NodeWithChain,
    txid,
    with_bad_signature,
)

# --- reorganisations


@pytest.mark.parametrize("shutdown", [None, "crash", "stop"])
def test_unfunded_transfer_stays_pending_and_returns_with_its_funding(shutdown):
    node = NodeWithChain()
    funding, spending = ALICE.pay(NEWCOMER, amount=500_000), NEWCOMER.pay(SHOP, amount=100_000)
    node.submit_and_mine(funding)
    node.submit_and_mine(spending)

    # Both blocks are disconnected, so the newcomer has no coins. The spending is deferred, and not dropped.
    node.reorganise(depth=2)
    assert node.mempool() == [funding]
    assert node.pending(NEWCOMER) == [spending]
    assert node.published_drops() == []

    if shutdown:
        node.restart(after=shutdown)
    assert node.queries.pending.next_sequence(NEWCOMER.key) == 1
    assert txid(spending) in node.queries.pending

    # Submitting it again changes nothing.
    node.submit(spending)
    assert node.pending(NEWCOMER) == [spending]

    # Once the funding is mined again, the spending enters the mempool and is announced.
    peer = node.connect_peer()
    node.mine(funding)
    node.wait(30)  # longer than the random delay of an announcement
    assert node.mempool() == [spending]
    assert peer.all("inv") == [[TRANSACTION, [txid(spending)]]]


@pytest.mark.parametrize("shutdown", [None, "crash", "stop"])
def test_transfers_beyond_the_account_limit_return_block_by_block(shutdown):
    node = NodeWithChain()
    payments = [ALICE.pay(SHOP, sequence=sequence) for sequence in range(150)]
    for start in (0, 50, 100):
        node.submit_and_mine(*payments[start : start + 50])
    if shutdown:
        node.restart(after=shutdown)

    node.reorganise(depth=3)
    assert node.pending(ALICE) == payments
    assert node.queries.pending.next_sequence(ALICE.key) == 150

    # The mempool holds at most 64 transfers of one account, so each block makes room for the next 64.
    for start in (0, 64, 128):
        assert node.mempool() == payments[start : start + 64]
        node.mine(*node.mempool())
    assert node.pending(ALICE) == []
    assert node.published_drops() == []


@pytest.mark.parametrize(("confirmations", "is_kept"), [(100, True), (101, False)])
def test_mined_transfer_is_kept_for_100_blocks(confirmations, is_kept):
    node, spending = NodeWithChain(), NEWCOMER.pay(SHOP, amount=100_000)
    node.mine(ALICE.pay(NEWCOMER, amount=500_000))
    node.submit_and_mine(spending)
    for _ in range(confirmations - 1):
        node.mine()
    node.restart(after="stop")

    # The funding is disconnected too, so the spending stays pending only if the node still knows that it is local.
    node.reorganise(depth=confirmations + 1)
    assert node.pending(NEWCOMER) == ([spending] if is_kept else [])


@pytest.mark.parametrize(
    ("where", "funding_reason"),
    [("in the reorganisation", "conflict"), ("in a later block", "conflict"), ("in the mempool", "replaced")],
)
def test_funding_conflict_drops_a_transfer_and_its_dependents(where, funding_reason):
    node = NodeWithChain()
    funding = ALICE.pay(NEWCOMER, amount=500_000, sequence=0, fee=1_000)
    spending, second_spending = NEWCOMER.pay(SHOP, amount=100_000, sequence=0), NEWCOMER.pay(BOB, sequence=1)
    from_shop = SHOP.pay(BOB, amount=50_000)
    node.submit_and_mine(funding)
    node.submit_and_mine(spending)
    node.submit_and_mine(from_shop, second_spending)

    # All three blocks are disconnected, and Alice uses the funding's sequence to pay Bob instead.
    double_spend = ALICE.pay(BOB, amount=500_000, sequence=0, fee=5_000)
    if where == "in the reorganisation":
        node.reorganise(depth=3, including=[double_spend])
    else:
        node.reorganise(depth=3)
        assert node.published_drops() == []
        if where == "in a later block":
            node.mine(double_spend)
        else:
            node.submit(double_spend)
    reasons = {
        funding: funding_reason,
        spending: "bad-tx-balance",
        second_spending: "bad-tx-balance",
        from_shop: "bad-tx-balance",
    }
    assert sorted(node.published_drops()) == sorted(reasons.items())

    # The drops are final. Neither a crash nor new coins for the newcomer bring a transfer back.
    node.restart(after="crash")
    assert {transfer: node.drop_reason(transfer) for transfer in reasons} == reasons
    node.mine(BOB.pay(NEWCOMER, amount=500_000))
    assert node.pending(NEWCOMER) == []
    assert node.queries.pending.next_sequence(NEWCOMER.key) == 0


def test_fee_bump_of_the_funding_drops_nothing_else():
    node = NodeWithChain()
    funding = ALICE.pay(NEWCOMER, amount=500_000, sequence=0, fee=1_000)
    spending = NEWCOMER.pay(SHOP, amount=100_000)
    node.defer(spending, funded_by=funding)  # mines both, and then disconnects their blocks

    # The replacement pays the newcomer the same amount, so it funds the spending too.
    node.submit_and_mine(ALICE.pay(NEWCOMER, amount=500_000, sequence=0, fee=5_000))
    assert node.mempool() == [spending]
    assert node.published_drops() == [(funding, "replaced")]


@pytest.mark.parametrize("shutdown", [None, "crash", "stop"])
@pytest.mark.parametrize(("amount", "new_recipient"), [(1, NEWCOMER), (1, SHOP), (900_000, SHOP)], ids=str)
def test_third_party_cannot_get_an_unfunded_transfer_dropped(shutdown, amount, new_recipient):
    node = NodeWithChain()
    funding, spending = ALICE.pay(NEWCOMER, amount=500_000), NEWCOMER.pay(SHOP, amount=100_000)
    node.defer(spending, funded_by=funding)  # mines both, and then disconnects their blocks
    node.drop(funding)
    if shutdown:
        node.restart(after=shutdown)

    # Bob pays the newcomer, and then replaces his payment. That must not count as a conflict with the funding.
    node.submit(BOB.pay(NEWCOMER, amount=amount, sequence=0, fee=1_000))
    node.submit(BOB.pay(new_recipient, amount=amount, sequence=0, fee=5_000))

    node.mine(funding)
    assert spending in node.mempool()


def test_third_party_payment_does_not_mask_missing_funding():
    node = NodeWithChain()
    funding, spending = ALICE.pay(NEWCOMER, amount=500_000), NEWCOMER.pay(SHOP, amount=100_000)
    node.defer(spending, funded_by=funding)  # mines both, and then disconnects their blocks

    # The funding disappears, while an unrelated payment to the newcomer is pending.
    node.submit(BOB.pay(NEWCOMER, amount=900_000, sequence=0, fee=1_000))
    node.drop(funding)

    # Replacing that payment must not drop the spending, because its own funding may still return.
    node.submit(BOB.pay(SHOP, sequence=0, fee=5_000))
    assert node.pending(NEWCOMER) == [spending]


@pytest.mark.parametrize("funding_source", ["a peer", "the saved mempool"])
def test_conflict_with_reorganised_funding_drops_a_transfer(funding_source):
    node = NodeWithChain()
    funding, spending = ALICE.pay(NEWCOMER, amount=500_000, sequence=0), NEWCOMER.pay(SHOP, amount=100_000)
    node.mine(funding)
    node.submit(spending)
    node.reorganise(depth=1)

    # The funding is not local. It leaves the mempool, and returns from another source.
    if funding_source == "a peer":
        node.drop(funding)
        node.connect_peer().send_transfers(funding)
    else:
        node.restart(after="stop")

    # A block uses the funding's sequence for another payment.
    node.mine(ALICE.pay(BOB, sequence=0))
    assert node.drop_reason(spending) == "bad-tx-balance"


@pytest.mark.parametrize("count", [3, 150])
def test_deferred_transfers_all_report_the_reason_of_the_first_one(count):
    node = NodeWithChain(mempool=MempoolLimits(max_pending_per_account=200))
    payments = [NEWCOMER.pay(SHOP, sequence=sequence) for sequence in range(count)]
    node.mine(ALICE.pay(NEWCOMER, amount=500_000))
    node.submit(*payments)

    # The funding is disconnected. The later payments report the missing coins, and not a gap in the sequences.
    node.reorganise(depth=1)
    assert {node.queries.pending.obstacle(txid(payment)) for payment in payments} == {"bad-tx-balance"}


def test_replacement_of_a_deferred_transfer_releases_the_later_ones():
    node, funding = NodeWithChain(), ALICE.pay(NEWCOMER, amount=500_000)
    large, later = NEWCOMER.pay(SHOP, amount=100_000, sequence=0, fee=1_000), NEWCOMER.pay(SHOP, amount=1, sequence=1)
    node.mine(funding)
    node.submit(large, later)

    # On the new branch the newcomer cannot afford the large transfer, and the later one waits behind it.
    node.reorganise(depth=1, including=[BOB.pay(NEWCOMER, amount=10_000)])

    affordable = NEWCOMER.pay(SHOP, amount=1, sequence=0, fee=2_000)
    node.submit(affordable)
    assert node.mempool() == [funding, affordable, later]


def test_deferred_transfer_is_not_offered_before_the_tip_is_durable():
    node = NodeWithChain()
    funding, spending = ALICE.pay(NEWCOMER, amount=500_000), NEWCOMER.pay(SHOP, amount=100_000)
    node.defer(spending, funded_by=funding)  # mines both, and then disconnects their blocks

    # The funding is mined again, but its block is not on the disk yet.
    node.hold(Commit)
    node.mine(funding)
    assert node.mempool() == []

    node.release()
    assert node.mempool() == [spending]


def test_deferred_transfer_is_replaced_only_by_a_higher_fee():
    node, deferred = NodeWithChain(), NEWCOMER.pay(SHOP, amount=100_000, sequence=0, fee=1_000)
    node.defer(deferred, funded_by=ALICE.pay(NEWCOMER, amount=500_000))
    node.mine(BOB.pay(NEWCOMER, amount=10_000))

    # The newcomer can afford small transfers now, but the deferred one still occupies sequence 0.
    assert node.refusal_of(NEWCOMER.pay(SHOP, amount=1, sequence=0, fee=1_000)).code == "insufficient-fee"
    refusal = node.refusal_of(NEWCOMER.pay(SHOP, amount=1, sequence=1))
    assert refusal.code == "bad-tx-sequence-gap"
    assert "keeps sequence 0" in refusal.text
    assert "Send this transfer after that one" in refusal.text

    replacement = NEWCOMER.pay(SHOP, amount=1, sequence=0, fee=2_000)
    node.submit(replacement)
    assert node.pending(NEWCOMER) == [replacement]
    assert node.drop_reason(deferred) == "replaced"


def test_fee_bump_survives_a_crash_although_a_peer_brings_back_the_cheaper_transfer():
    node = NodeWithChain()
    first, cheap = ALICE.pay(SHOP, sequence=0), ALICE.pay(SHOP, sequence=1, fee=1_000)
    bumped = ALICE.pay(SHOP, sequence=1, fee=2_000)
    node.connect_peer().send_transfers(first, cheap)
    node.submit(bumped)

    # The crash loses the peer's transfers, so the bumped one waits behind a gap.
    node.restart(after="crash")
    assert (node.mempool(), node.pending(ALICE)) == ([], [bumped])

    node.connect_peer().send_transfers(first, cheap)
    assert node.mempool() == node.pending(ALICE) == [first, bumped]


def test_unfunded_transfer_gives_way_to_a_cheaper_one_from_a_peer():
    node, deferred = NodeWithChain(), NEWCOMER.pay(SHOP, amount=100_000, sequence=0, fee=2_000)
    node.defer(deferred, funded_by=ALICE.pay(NEWCOMER, amount=500_000))
    node.mine(BOB.pay(NEWCOMER, amount=10_000))

    affordable = NEWCOMER.pay(SHOP, amount=1, sequence=0, fee=1_000)
    node.connect_peer().send_transfers(affordable)
    assert node.pending(NEWCOMER) == [affordable]
    assert node.drop_reason(deferred) == "replaced"


def test_unfunded_fee_bump_does_not_block_the_revived_transfer_after_a_crash():
    node = NodeWithChain()
    node.mine(BOB.pay(NEWCOMER, amount=10_000))
    cheap = NEWCOMER.pay(SHOP, amount=1, sequence=0, fee=1_000)
    large = NEWCOMER.pay(SHOP, amount=100_000, sequence=0, fee=2_000)
    node.submit(cheap)
    node.submit_and_mine(ALICE.pay(NEWCOMER, amount=500_000))
    node.submit_and_mine(large)
    node.reorganise(depth=2)
    assert node.pending(NEWCOMER) == [large]

    # No deferred transfer is offered during a commit, so the crash leaves both transfers in the log.
    node.hold(Commit)
    node.mine()
    node.connect_peer().send_transfers(cheap)
    node.restart(after="crash")
    assert node.pending(NEWCOMER) == [cheap]
    assert cheap in node.mempool()


@pytest.mark.parametrize("remedy", ["send again", "drop"])
def test_refusal_behind_a_lost_predecessor_names_the_remedies(remedy):
    node = NodeWithChain()
    lost, kept, following = [ALICE.pay(SHOP, sequence=sequence) for sequence in range(3)]
    node.connect_peer().send_transfers(lost)
    node.submit(kept)
    node.restart(after="crash")

    refusal = node.refusal_of(following)
    assert refusal.code == "bad-tx-sequence-gap"
    assert "Send sequence 0 again" in refusal.text
    assert f"droptransaction {hash_hex(txid(kept))}" in refusal.text

    if remedy == "drop":
        node.request(DropTransfer(txid(kept)))
        assert node.queries.pending.next_sequence(ALICE.key) == 0
    else:
        node.submit(lost)
        node.submit(following)
        assert node.mempool() == [lost, kept, following]


def test_disconnected_transfer_of_a_peer_returns_with_its_funding():
    node = NodeWithChain()
    funding, spending = ALICE.pay(NEWCOMER, amount=500_000), NEWCOMER.pay(SHOP, amount=100_000)
    node.mine(funding)
    node.mine(spending)

    # The spending was never submitted here, so it is not pending. The node still saves it at a stop.
    node.reorganise(depth=2)
    node.restart(after="stop")
    assert node.pending(NEWCOMER) == []

    node.mine(funding)
    assert node.mempool() == [spending]


# --- expiry and drops


@pytest.mark.parametrize("shutdown", [None, "crash", "stop"])
def test_deferred_transfer_expires_after_72_hours(shutdown):
    node = NodeWithChain()
    funding, spending = ALICE.pay(NEWCOMER, amount=500_000), NEWCOMER.pay(SHOP, amount=100_000)
    node.defer(spending, funded_by=funding)  # mines both, and then disconnects their blocks

    node.move_clock(node.wall_s + 71 * HOUR_S)
    if shutdown:
        node.restart(after=shutdown)
    assert node.pending(NEWCOMER) == [spending]

    # Expiry waits until a peer has shown that the node's chain is up to date.
    node.connect_chain_peer(node.chain)
    node.move_clock(node.wall_s + 2 * HOUR_S)
    assert node.drop_reason(funding) == node.drop_reason(spending) == "expired"
    assert node.pending(NEWCOMER) == node.mempool() == []


@pytest.mark.parametrize("shutdown", [None, "crash", "stop"])
@pytest.mark.parametrize("clock_error_s", [-96 * HOUR_S, 96 * HOUR_S])
def test_wrong_clock_neither_expires_a_transfer_nor_keeps_it_longer(shutdown, clock_error_s):
    node, local, relayed = NodeWithChain(), ALICE.pay(SHOP), BOB.pay(SHOP)
    node.submit(local)
    node.connect_peer().send_transfers(relayed)
    node.wait_until_saved()

    def run_for(hours):
        if shutdown:
            node.restart(after=shutdown)
        node.move_clock(node.wall_s + hours * HOUR_S)
        node.wait(1_000)  # longer than the ten minutes for which expiry waits for a peer

    # The wall clock jumps by four days, but only the time that really passes counts towards the 72 hours.
    node.wall_s += clock_error_s
    for hours in (1, 70):
        run_for(hours)
        assert sorted(node.mempool()) == sorted([local, relayed])

    # Only a local transfer keeps its age over a restart.
    run_for(hours=2)
    assert node.mempool() == ([relayed] if shutdown else [])
    assert node.drop_reason(local) == "expired"


def test_expiry_after_a_start_waits_ten_minutes_for_a_peer():
    node, payment = NodeWithChain(), ALICE.pay(SHOP)
    node.submit(payment)

    # The payment is older than 72 hours at the stop, but the node has had no turn to expire it.
    node.wall_s += 96 * HOUR_S
    node.mono_ns += 96 * HOUR_S * NS
    node.restart(after="stop")

    node.wait(10 * 60 - 1)
    assert node.mempool() == [payment]

    node.wait(2)
    assert node.drop_reason(payment) == "expired"


@pytest.mark.parametrize("seconds_per_block", [0, 50])
def test_expiry_after_a_start_waits_for_the_end_of_the_sync(seconds_per_block):
    node, mined_meanwhile, never_mined = NodeWithChain(), ALICE.pay(SHOP), BOB.pay(SHOP)
    node.submit(mined_meanwhile, never_mined)
    blocks = Blocks("genesis - a1..a15")
    blocks.add("a16", on="a15", transfers=[mined_meanwhile])

    # Both transfers are older than 72 hours at the stop, but the node has had no turn to expire them.
    node.wall_s += 96 * HOUR_S
    node.mono_ns += 96 * HOUR_S * NS
    node.restart(after="stop")

    # Even if the sync takes over ten minutes, the transfer in its last block is not reported as expired.
    peer = node.connect_chain_peer(blocks.up_to("a16"), ignores={"want"})
    for block in blocks.up_to("a16"):
        node.wait(seconds_per_block)
        peer.serve(block.hash)
    node.wait(1)
    assert node.published_drops() == [(never_mined, "expired")]


@pytest.mark.parametrize("monotonic_clock_counts_sleep", [True, False])
def test_expiry_after_a_sleep_waits_until_the_node_has_caught_up(monotonic_clock_counts_sleep):
    node, mined_meanwhile, never_mined = NodeWithChain(), ALICE.pay(SHOP), BOB.pay(SHOP)
    node.connect_chain_peer().silent = {"get_headers"}  # the only peer stops answering after the first sync
    node.wait(61)  # the node catches up with the peer, and runs for a minute
    node.submit(mined_meanwhile, never_mined)

    # The machine sleeps for four days. Afterwards the node knows that its chain may be out of date.
    if monotonic_clock_counts_sleep:
        node.move_clock(node.wall_s + 96 * HOUR_S)
    else:
        node.wall_s += 96 * HOUR_S
    node.wait(61)  # the node checks for expiry once a minute
    assert node.queries.peer_outage() is not None

    # A new peer brings the missed block. If only the wall clock has moved, the other transfer has not aged either.
    node.connect_chain_peer([Blocks().add("a1", on="genesis", transfers=[mined_meanwhile])])
    node.wait(6)  # the node waits 5 s for the new peer's mempool
    assert node.published_drops() == ([(never_mined, "expired")] if monotonic_clock_counts_sleep else [])
    assert node.queries.peer_outage() is None


def test_expiry_after_a_sleep_waits_ten_minutes_for_a_peer():
    node, payment = NodeWithChain(), ALICE.pay(SHOP)
    node.connect_chain_peer().silent = {"get_headers"}  # the only peer stops answering after the first sync
    node.wait(61)  # the node catches up with the peer, and runs for a minute
    node.submit(payment)

    # The machine sleeps for four days, which is longer than the 72 hours for which a transfer is kept.
    node.move_clock(node.wall_s + 96 * HOUR_S)

    node.wait(10 * 60 - 9)
    assert node.mempool() == [payment]

    node.wait(10)
    assert node.drop_reason(payment) == "expired"


@pytest.mark.parametrize("origin", ["the API", "a peer"])
def test_dropped_transfer_does_not_return_from_the_saved_mempool(origin):
    node = NodeWithChain()
    first, second, third = (ALICE.pay(SHOP, sequence=sequence) for sequence in range(3))
    if origin == "the API":
        node.submit(first, second, third)
    else:
        node.connect_peer().send_transfers(first, second, third)
    node.wait_until_saved()

    # The node crashes before it saves again, so the saved mempool still has all three transfers.
    node.drop(second)
    node.restart(after="crash")
    node.mine()
    assert node.mempool() == [first]
    assert [node.drop_reason(transfer) for transfer in (first, second, third)] == [None, "dropped", "dropped"]

    # The user can still submit it again.
    node.submit(second)
    assert node.mempool() == [first, second]
    assert node.drop_reason(second) is None


def test_saved_mempool_does_not_replace_a_newer_local_transfer():
    node = NodeWithChain(mempool=MempoolLimits(max_bytes=1 * TRANSFER_BYTES))
    node.connect_peer().send_transfers(ALICE.pay(SHOP, sequence=0, fee=2_000))
    node.wait_until_saved()

    # Bob's higher fee evicts Alice's transfer, which frees her sequence.
    node.submit_and_mine(BOB.pay(SHOP, fee=3_000))
    local = ALICE.pay(SHOP, sequence=0, fee=1_000)
    node.submit(local)

    # The saved mempool still has the evicted transfer, whose fee would be enough to replace the local one.
    node.restart(after="crash")
    assert node.mempool() == [local]


@pytest.mark.parametrize("shutdown", [None, "crash", "stop"])
def test_dropped_transfer_is_relayed_for_a_peer_and_then_stays_pending(shutdown):
    node, payment = NodeWithChain(), ALICE.pay(SHOP)
    node.submit(payment)
    node.drop(payment)
    if shutdown:
        node.restart(after=shutdown)

    # A peer still has the dropped transfer. The node fetches and relays it like any other.
    source, listener = node.connect_peer(), node.connect_peer()
    source.say("inv", TRANSACTION, [txid(payment)])
    node.wait(5)
    assert source.wanted(TRANSACTION) == [txid(payment)]
    source.send_transfers(payment)
    node.wait(30)  # longer than the random delay of an announcement
    assert listener.all("inv") == [[TRANSACTION, [txid(payment)]]]

    node.restart(after="crash")
    assert node.mempool() == [payment]
    assert node.drop_reason(payment) is None


def test_dropped_transfer_does_not_return_as_an_orphan():
    node = NodeWithChain()
    funding, spending = ALICE.pay(NEWCOMER, amount=500_000), NEWCOMER.pay(SHOP, amount=100_000)

    # The spending was never submitted here, so the reorganisation makes it an orphan.
    node.mine(funding)
    node.mine(spending)
    node.reorganise(depth=2)

    # Orphans are retried when the funding's block is committed. Before that, the spending is submitted and dropped.
    node.hold(Commit)
    node.mine(funding)
    node.submit(spending)
    node.drop(spending)

    node.release()
    assert node.mempool() == []
    assert node.drop_reason(spending) == "dropped"


@pytest.mark.parametrize("discarded", ["one transfer", "all transfers"])
def test_discarded_transfer_stays_discarded_despite_a_stale_checkpoint(discarded):
    node, payment = NodeWithChain(), ALICE.pay(SHOP)
    node.submit_and_mine(payment)
    node.restart(after="stop")  # the stop writes a checkpoint, which lists the payment as mined

    node.reorganise(depth=1)
    if discarded == "one transfer":
        node.drop(payment)
    else:
        node.request(DropTransfers(accounts=10))  # of up to ten accounts, so all transfers
    reason = node.drop_reason(payment)

    # A start finds that the checkpoint's block is disconnected, but must not make the payment pending again.
    for _ in range(2):
        node.restart(after="crash")
        assert node.pending(ALICE) == []
        assert node.drop_reason(payment) == reason


def test_drop_also_removes_the_later_deferred_transfers():
    node = NodeWithChain()
    first = NEWCOMER.pay(SHOP, amount=100_000, sequence=0, fee=1_000)
    second = NEWCOMER.pay(SHOP, amount=1, sequence=1, fee=1_000)
    third = NEWCOMER.pay(SHOP, amount=1, sequence=2, fee=1_000)
    node.mine(ALICE.pay(NEWCOMER, amount=500_000))
    node.submit(first, second, third)

    # All three are deferred. The totals are the number of transfers, and the sum of their amounts and fees.
    node.reorganise(depth=1)
    assert node.queries.pending.totals(NEWCOMER.key) == (3, 103_002)

    node.drop(second)
    assert [node.drop_reason(transfer) for transfer in (first, second, third)] == [None, "dropped", "dropped"]
    assert node.queries.pending.totals(NEWCOMER.key) == (1, 101_000)


@pytest.mark.parametrize("crashes", [False, True])
def test_replaced_transfer_that_was_mined_after_all_is_kept(crashes):
    node = NodeWithChain()
    first, second = ALICE.pay(SHOP, sequence=0, fee=1_000), ALICE.pay(SHOP, sequence=1)
    replacement_of_first = ALICE.pay(SHOP, sequence=0, fee=5_000)
    node.submit(first, second, replacement_of_first)

    # A miner has not seen the replacement, and mines the original.
    node.mine(first)
    if crashes:
        node.restart(after="crash")
    assert node.drop_reason(first) is None

    node.reorganise(depth=1)
    assert sorted(node.mempool()) == sorted([first, second])
    assert node.pending(ALICE) == [first, second]


def test_operator_drops_a_deferred_transfer():
    node = NodeWithChain()
    funding, spending = ALICE.pay(NEWCOMER, amount=500_000), NEWCOMER.pay(SHOP, amount=100_000)
    node.defer(spending, funded_by=funding)  # mines both, and then disconnects their blocks

    # After the drop, the spending does not return with its funding.
    node.drop(spending)
    node.mine(funding)
    assert node.mempool() == []
    assert node.published_drops() == [(spending, "dropped")]


def test_dropping_all_transfers_forgets_local_ones_even_after_a_crash():
    node = NodeWithChain()
    funding, spending = ALICE.pay(NEWCOMER, amount=500_000), NEWCOMER.pay(SHOP, amount=100_000)
    node.defer(spending, funded_by=funding)  # mines both, and then disconnects their blocks

    node.request(DropTransfers(accounts=10))  # of up to ten accounts, so all transfers
    assert {transfer for transfer, _ in node.published_drops()} == {funding, spending}
    assert node.local_transfers() == []
    node.restart(after="crash")
    assert node.pending(NEWCOMER) == node.mempool() == []

    # A forgotten transfer is not banned.
    node.connect_peer().send_transfers(funding)
    assert node.mempool() == [funding]


def test_evicted_transfer_has_its_reason_and_does_not_return():
    node = NodeWithChain(mempool=MempoolLimits(max_bytes=1 * TRANSFER_BYTES))
    low_fee, high_fee = ALICE.pay(SHOP, fee=1_000), BOB.pay(SHOP, fee=2_000)
    node.submit(low_fee, high_fee)

    # The block makes room in the mempool again.
    node.mine(high_fee)
    assert node.mempool() == []
    assert node.drop_reason(low_fee) == "mempool-full"


def test_deferred_transfers_count_against_the_limit():
    node = NodeWithChain(mempool=MempoolLimits(max_bytes=3 * TRANSFER_BYTES))
    funding, spending = ALICE.pay(NEWCOMER, amount=500_000, sequence=0), NEWCOMER.pay(SHOP, amount=100_000)
    node.defer(spending, funded_by=funding)  # mines both, and then disconnects their blocks
    node.submit(ALICE.pay(SHOP, sequence=1, fee=1_000))

    # The mempool has only two transfers, but the deferred one is the third.
    refusal = node.refusal_of(ALICE.pay(SHOP, sequence=2))
    assert refusal.code == "mempool-full"
    assert "max_mempool_bytes" in refusal.text

    # A replacement needs no more room, so it is accepted.
    node.submit(ALICE.pay(SHOP, sequence=1, fee=2_000))


# --- repeated submissions


@pytest.mark.parametrize("first_source", ["the API", "a peer", "a peer, behind a forgery"])
def test_submission_during_the_signature_check_waits_for_it(first_source):
    node, payment = NodeWithChain(), ALICE.pay(SHOP, sequence=0, fee=1_000)
    node.hold(VerifyTransfers)
    if first_source == "a peer, behind a forgery":
        node.connect_peer().send_transfers(with_bad_signature(ALICE.pay(SHOP, sequence=0, fee=200)))
    if first_source != "the API":
        node.connect_peer().send_transfers(payment)

    requests = [node.start_request(SubmitTransfer(payment)) for _ in range(20)]
    assert node.answers == {}

    node.release()
    assert {node.answers[request] for request in requests} == {txid(payment)}

    # The payment is local even if a peer sent it first, so it survives a crash.
    node.restart(after="crash")
    assert node.mempool() == [payment]


@pytest.mark.parametrize("code", ["bad-tx-signature", "stopping"])
def test_repeated_submissions_get_the_same_refusal(code):
    node, forgery = NodeWithChain(), with_bad_signature(ALICE.pay(SHOP))
    node.hold(VerifyTransfers)
    requests = [node.start_request(SubmitTransfer(forgery)) for _ in range(3)]

    # All three requests wait for one signature check, which either is cut short or fails.
    if code == "stopping":
        node.stop()
    else:
        node.release()
    assert [node.answers[request].code for request in requests] == [code] * 3


# --- crashes


def test_transfer_whose_block_was_lost_in_a_crash_is_pending():
    node, payment = NodeWithChain(), ALICE.pay(SHOP)
    node.submit(payment)

    # The payment leaves the mempool for a block that never reaches the disk, and the time to save the mempool passes.
    node.hold(Commit)
    node.mine(payment)
    node.wait_until_saved()
    assert node.mempool() == []

    node.restart(after="crash")
    assert node.height == 0
    assert node.mempool() == [payment]


def test_relayed_transfer_becomes_local_when_it_is_submitted():
    node, also_submitted, only_relayed = NodeWithChain(), ALICE.pay(SHOP), BOB.pay(SHOP)
    node.connect_peer().send_transfers(also_submitted, only_relayed)
    node.submit(also_submitted)

    # The mempool has not been saved yet, so only local transfers survive.
    node.restart(after="crash")
    assert node.mempool() == [also_submitted]


def test_transfers_accepted_together_share_one_log_write(monkeypatch):
    node, writes = NodeWithChain(), []
    monkeypatch.setattr(node.store.transfer_log, "append", lambda segment, data: writes.append(data))
    node.hold(VerifyTransfers)
    for sequence in range(30):
        node.start_request(SubmitTransfer(ALICE.pay(SHOP, sequence=sequence)))

    # The first signature has its own job, and the other 29 are checked together after it.
    node.release()
    assert len(node.answers) == 30
    assert len(writes) == 2


def test_transfer_that_cannot_be_written_is_refused_and_not_announced(monkeypatch):
    def fail(segment, data):
        raise StoreError("the disk is full")

    node = NodeWithChain()
    peer = node.connect_peer(inbound=False)
    monkeypatch.setattr(node.store.transfer_log, "append", fail)

    assert node.refusal_of(ALICE.pay(SHOP)).code == "stopping"
    assert node.stopped.fault == "the disk is full"
    assert peer.all("inv") == []


@pytest.mark.parametrize("lost_bytes", [1, 100, 185])
def test_truncated_log_keeps_its_complete_records(lost_bytes):
    node = NodeWithChain()
    first, second, third = (ALICE.pay(SHOP, sequence=sequence) for sequence in range(3))
    node.submit(first, second)

    # A crash cuts off the end of the second record. That is normal, so there is no warning.
    log = node.store.transfer_log
    [(segment, data)] = log.segments().items()
    log.discard(segment + 1)
    log.append(segment, data[:-lost_bytes])
    node.restart(after="crash")
    assert node.mempool() == [first]
    assert node.logged_warnings() == []

    # The incomplete record does not hide the records that are written after it.
    node.submit(second, third)
    node.restart(after="crash")
    assert node.mempool() == [first, second, third]


def test_damaged_log_is_reported():
    node, payment = NodeWithChain(), ALICE.pay(SHOP)
    node.submit(payment)

    # A record has its full length of five bytes, but cannot be decoded.
    node.store.transfer_log.append(0, (5).to_bytes(4, "big") + b"noise")
    node.restart(after="crash")
    assert node.mempool() == [payment]
    assert any("log of local transfers" in warning for warning in node.logged_warnings())


def test_flipped_bit_in_the_log_loses_at_most_one_entry_and_is_reported():
    payments, random = [ALICE.pay(SHOP, sequence=sequence) for sequence in range(3)], Random(1)
    for attempt in range(24):
        node = NodeWithChain()
        node.submit(*payments)
        log = node.store.transfer_log
        [(segment, data)] = log.segments().items()

        # An entry is a length of four bytes, and then this text. Damage each byte of each length, and then random ones.
        texts = [found.start() for found in re.finditer(b"pychain own log", data)]
        length_bytes = [text - back for text in texts for back in (1, 2, 3, 4)]
        position = length_bytes[attempt] if attempt < len(length_bytes) else random.randrange(len(data))
        damaged = bytearray(data)
        damaged[position] ^= 1 << random.randrange(8)
        log.discard(segment + 1)
        log.append(segment, bytes(damaged))

        # Either one transfer is lost with a warning, or none is lost.
        node.restart(after="crash")
        has_warned = any("log of local" in warning for warning in node.logged_warnings())
        assert set(node.local_transfers()) <= set(payments)
        assert len(node.local_transfers()) == (2 if has_warned else 3), attempt


def test_checkpoints_keep_the_log_short_and_a_stop_empties_it(monkeypatch):
    monkeypatch.setattr(local_table, "MIN_LOG_BYTES", 2_000)
    node = NodeWithChain()

    # Without checkpoints, the log would grow by more than 155 bytes for each transfer.
    for sequence in range(60):
        node.submit_and_mine(ALICE.pay(SHOP, sequence=sequence))
        log_bytes = sum(len(data) for data in node.store.transfer_log.segments().values())
        assert log_bytes < 2_500, "the log may exceed its 2,000 bytes only by the latest entries"

    # The checkpoints and the rest of the log still have every transfer.
    node.restart(after="crash")
    node.reorganise(depth=60)
    assert len(node.local_transfers()) == 60

    node.stop()
    assert node.store.transfer_log.segments() == {}


def test_log_stays_until_its_checkpoint_is_durable():
    node, payment = NodeWithChain(), ALICE.pay(SHOP)

    # The checkpoint with the payment waits behind the commit of an empty block.
    node.hold(Commit)
    node.mine()
    node.submit(payment)
    node.wait_until_saved()

    # Only the block's commit finishes, so the payment can only return from the log.
    node.execute_oldest_held()
    node.restart(after="crash")
    assert node.mempool() == [payment]


def test_reorganisation_missing_from_the_log_is_detected_at_startup():
    node, spending = NodeWithChain(), NEWCOMER.pay(SHOP, amount=100_000)
    node.mine(ALICE.pay(NEWCOMER, amount=500_000))
    node.submit_and_mine(spending)
    node.restart(after="stop")  # the stop writes a checkpoint, which lists the spending as mined

    # The reorganisation reaches the disk, but every segment of the log is lost.
    node.reorganise(depth=2)
    node.store.transfer_log.discard(2**32)  # deletes the segments below this number
    node.restart(after="crash")

    node.wait(1)
    assert node.pending(NEWCOMER) == [spending]


def test_version_1_table_identifies_the_local_transfers():
    node, local, relayed = NodeWithChain(), ALICE.pay(SHOP), BOB.pay(SHOP)

    # Version 1 saved only the txids of local transfers. The transfers themselves are in the saved mempool.
    tables = {
        "own": saved.dump(b"pychain own transfers 1\n", [txid(local)]),
        "mempool": saved.dump(b"pychain mempool 1\n", [local, relayed]),
    }
    node.store.commit(Batch(tables=tables))

    node.restart(after="crash")
    assert node.mempool() == [local, relayed]
    assert node.local_transfers() == [local]


@pytest.mark.parametrize("content", [[b"short"], 7, [0, [[b"no transfer", 0]], []], [0, [], [[b"hash", 1, []]]]])
@pytest.mark.parametrize("version", [1, 2])
def test_malformed_table_raises_decode_error(version, content):
    table = NodeWithChain().node._parts.tables.local
    malformed = saved.dump(b"pychain own transfers %d\n" % version, content)

    with pytest.raises(DecodeError):
        table.load(malformed)


# --- random histories


class RandomHistory:
    """Pays, replaces, drops, mines and reorganises at random, with three accounts of which each funds the next."""

    def __init__(self, node, random):
        self.node, self.random = node, random
        self.accepted_txids = []

    def statuses(self):
        """Returns for each accepted transfer where it is mined, or True if it is pending, or why it was dropped."""
        queries = self.node.queries
        return [
            queries.transaction(each) or each in queries.pending or queries.dropped(each)
            for each in self.accepted_txids
        ]

    def obstacles(self):
        """Returns for each accepted transfer why it is deferred, or None."""
        return [self.node.queries.pending.obstacle(each) for each in self.accepted_txids]

    def sign(self, *, is_mined_next=False):
        """Returns a random transfer, and whether its sender's balance covers it."""
        sender, usual_recipient = self.random.choice([(ALICE, NEWCOMER), (NEWCOMER, SHOP), (SHOP, BOB)])
        account = self.node.queries.account(sender.key)
        unused = account.sequence if is_mined_next else self.node.queries.pending.next_sequence(sender.key)
        # A lower sequence makes the transfer a replacement.
        sequence = self.random.choice([unused, unused, self.random.randint(account.sequence, unused)])
        amount, fee = 1 + account.balance // self.random.randint(2, 20), self.random.randint(200, 5_000)
        recipient = self.random.choice([usual_recipient, usual_recipient, BOB])
        return sender.pay(recipient, amount=amount, sequence=sequence, fee=fee), amount + fee <= account.balance

    def step(self):
        node, action = self.node, self.random.choice(["pay"] * 4 + ["mine", "conflict", "reorganise", "drop", "save"])
        if action == "pay":
            transfer, _ = self.sign()
            if not isinstance(node.request(SubmitTransfer(transfer)), Refused):
                self.accepted_txids.append(txid(transfer))
        elif action == "mine":
            queues = [node.queries.mempool.queue(sender.key) for sender in (ALICE, NEWCOMER, SHOP)]
            node.mine(*[entry.transfer.raw for queue in queues for entry in queue])
        elif action == "conflict":
            transfer, is_funded = self.sign(is_mined_next=True)
            node.mine(*([transfer] if is_funded else []))
        elif action == "reorganise" and node.chain:
            node.reorganise(depth=self.random.randint(1, min(6, len(node.chain))))
        elif action == "drop" and self.accepted_txids:
            node.request(DropTransfer(self.random.choice(self.accepted_txids)))
        elif action == "save":
            node.wait_until_saved()


@pytest.mark.parametrize("seed", range(4))
def test_statuses_are_the_same_after_a_restart(seed):
    node, random = NodeWithChain(mempool=MempoolLimits(max_pending_per_account=4)), Random(seed)
    history = RandomHistory(node, random)
    for _ in range(12):
        for _ in range(6):
            history.step()
        statuses, obstacles = history.statuses(), history.obstacles()
        assert None not in statuses, "every accepted transfer is mined, pending or dropped"

        shutdown = random.choice(["crash", "crash", "stop"])
        node.restart(after=shutdown)
        node.wait(1)
        assert history.statuses() == statuses

        # A crash may lose a transfer that is not local, and so leave a gap in the sequences.
        if shutdown == "stop":
            assert history.obstacles() == obstacles


def test_payment_that_was_dropped_earlier_does_not_keep_an_unfundable_transfer() -> None:
    node = NodeWithChain()
    earlier, spending = BOB.pay(NEWCOMER), NEWCOMER.pay(SHOP)
    node.submit(earlier)
    node.drop(earlier)  # the newcomer has no transfer yet that could wait for it
    node.defer(spending, funded_by=ALICE.pay(NEWCOMER, amount=5_000))

    # Alice spends her sequence on something else, so the funding can never be mined.
    node.mine(ALICE.pay(SHOP))
    assert node.drop_reason(spending) == "bad-tx-balance"


@pytest.mark.parametrize(
    ("transfer", "code"),
    [
        pytest.param(ALICE.pay(SHOP, sequence=1), "mempool-full", id="no room beside a deferred transfer"),
        pytest.param(ALICE.pay(SHOP, amount=2**64 - 1), "bad-tx-amount-overflow", id="malformed"),
        pytest.param(NEWCOMER.pay(SHOP), "txn-already-in-mempool", id="the deferred transfer"),
    ],
)
def test_dry_run_also_checks_what_the_mempool_does_not(transfer, code):
    node = NodeWithChain(mempool=MempoolLimits(max_bytes=2 * TRANSFER_BYTES))
    node.defer(NEWCOMER.pay(SHOP), funded_by=ALICE.pay(NEWCOMER, amount=5_000))
    assert node.request(TestTransfer(transfer)).code == code


def test_queue_below_a_raised_relay_fee_is_dropped_once_and_as_a_whole():
    node = NodeWithChain()
    queue = [ALICE.pay(SHOP, sequence=0, fee=1_000), ALICE.pay(SHOP, sequence=1, fee=1_000)]
    node.submit(*queue)
    node.store.crash()

    node = NodeWithChain(store=node.store, mempool=MempoolLimits(relay_fee=100_000))
    assert [transfer for transfer, _ in node.published_drops()] == queue
    assert node.pending(ALICE) == []


def test_transfers_of_a_snapshot_are_restored_in_any_order():
    source, payments = NodeWithChain(), [ALICE.pay(SHOP, sequence=sequence) for sequence in range(2)]
    source.submit(*payments)

    node = NodeWithChain()
    node.request(RestoreTransfers(source.node.queries.working_state().transfers.accepted[::-1]))
    assert node.mempool() == payments


@pytest.mark.parametrize(("why", "is_fetched"), [(Policy.INVALID, False), (Policy.DROPPED, True)])
def test_withdrawn_transfer_is_fetched_again_unless_it_was_invalid(why, is_fetched):
    """The miner withdraws a transfer that has made its block invalid. It would spoil the next block too."""
    node, payment = NodeWithChain(), ALICE.pay(SHOP)
    node.submit(payment)
    assert node.node._parts.ledger.transfers.withdraw(txid(payment), why, node.now)

    peer = node.connect_peer()
    peer.say("inv", TRANSACTION, [txid(payment)])
    node.wait(5)

    assert bool(peer.wanted(TRANSACTION)) == is_fetched


@pytest.mark.parametrize("is_mined_again", [False, True])
@pytest.mark.parametrize("later_stops", [0, 1])
def test_transfer_in_a_block_that_a_crash_has_torn_survives_a_reorganisation(
    later_stops: int, is_mined_again: bool
) -> None:
    node, payment = NodeWithChain(), ALICE.pay(SHOP)
    node.submit_and_mine(payment)
    node.store.damage(node.tip)
    node.restart(after="crash")
    for _ in range(later_stops):
        node.restart(after="stop")
    assert node.pending(ALICE) == []

    # No peer has the block, so the node cannot read the transfer from it.
    node.deliver(BodyDamaged(node.tip))
    node.reorganise(depth=1, including=[payment] if is_mined_again else [])
    assert node.mempool() == node.local_transfers() == ([] if is_mined_again else [payment])


def test_dropped_transfer_of_a_torn_block_stays_dropped_when_that_block_is_repaired() -> None:
    node, payment = NodeWithChain(), ALICE.pay(SHOP)
    node.submit(payment)
    torn = node.mine(payment)
    node.store.damage(torn.hash)
    node.restart(after="crash")
    node.reorganise(depth=1)
    node.drop(payment)

    node.stop()
    node.store.commit(Batch(bodies={torn.hash: torn.raw}))
    node.restart()
    assert (node.mempool(), node.drop_reason(payment)) == ([], "dropped")
