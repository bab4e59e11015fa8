"""A node reports why it drops a local transfer, for example at its expiry.

`test_local_transfers.py` explains the terms and the accounts.
"""

import pytest

from pychain.ledger.mempool import MempoolLimits
from pychain.node.effects import Commit
from pychain.node.requests import DropTransfers
from tests.support.puppet import TRANSACTION, forge_chain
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
)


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
    node.pass_over()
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
        node.wait(600)  # the ten minutes for which expiry waits for a peer
        node.pass_over()

    # The wall clock jumps by four days, but only the time that really passes counts towards the 72 hours.
    node.wall_s += clock_error_s
    for hours in (1, 69):
        run_for(hours)
        assert sorted(node.mempool()) == sorted([local, relayed])

    # Only a local transfer keeps its age over a restart.
    run_for(hours=3)
    assert node.mempool() == ([relayed] if shutdown else [])
    assert node.drop_reason(local) == "expired"


def test_expiry_after_a_start_waits_ten_minutes_for_a_peer():
    node, payment = NodeWithChain(), ALICE.pay(SHOP)
    node.submit(payment)

    node.move_clock(node.wall_s + 96 * HOUR_S)
    node.restart(after="stop")

    # The node mines alone, so its blocks do not show whether the network has mined the payment.
    node.pass_over(minutes=9)
    node.wait(59)
    assert node.mempool() == [payment]

    node.wait(2)
    assert node.drop_reason(payment) == "expired"


@pytest.mark.parametrize("restarts", [True, False])
@pytest.mark.parametrize("seconds_per_block", [0, 50])
def test_expiry_waits_for_the_end_of_a_sync(seconds_per_block, restarts):
    node, mined_meanwhile, never_mined = NodeWithChain(), ALICE.pay(SHOP), BOB.pay(SHOP)
    node.submit(mined_meanwhile, never_mined)
    blocks = Blocks("genesis - a1..a15")
    blocks.add("a16", on="a15", transfers=[mined_meanwhile])

    node.move_clock(node.wall_s + 96 * HOUR_S)
    if restarts:
        node.restart(after="stop")

    # Even if the sync takes over ten minutes, the transfer in its last block is not reported as expired.
    peer = node.connect_chain_peer(blocks.up_to("a16"), ignores={"want"})
    for block in blocks.up_to("a16"):
        node.wait(seconds_per_block)
        peer.serve(block.hash)
    node.wait(1)
    assert node.published_drops() == []

    node.chain = list(blocks.up_to("a16"))
    node.pass_over()
    assert node.published_drops() == [(never_mined, "expired")]


@pytest.mark.parametrize("shutdown", [None, "crash", "stop"])
def test_nothing_expires_while_no_block_comes(shutdown):
    node, local, relayed = NodeWithChain(), ALICE.pay(SHOP), BOB.pay(SHOP)
    node.submit(local)
    node.connect_peer().send_transfers(relayed)
    node.pass_over(minutes=10)

    for _ in range(7):
        node.move_clock(node.wall_s + 24 * HOUR_S)
        if shutdown:
            node.restart(after=shutdown)
        node.wait(1_000)
    assert sorted(node.mempool()) == sorted([local, relayed])


def test_transfer_that_waits_for_its_predecessor_is_kept_while_no_block_comes():
    node, first, second = NodeWithChain(), ALICE.pay(SHOP), ALICE.pay(SHOP, sequence=1)
    node.connect_peer().send_transfers(second)
    node.move_clock(node.wall_s + 96 * HOUR_S)

    node.submit(first)
    node.wait(1)
    assert node.mempool() == [first, second]


def test_old_transfer_expires_once_blocks_have_passed_it_over_in_six_minutes():
    node, payment = NodeWithChain(), ALICE.pay(SHOP)
    node.submit(payment)
    node.move_clock(node.wall_s + 96 * HOUR_S)

    # A returning miner finds many easy blocks before it has received the payment. They count only once.
    for _ in range(20):
        node.mine()
    node.pass_over(minutes=5)
    node.wait(HOUR_S)
    assert node.mempool() == [payment]

    node.pass_over(minutes=1)
    assert node.drop_reason(payment) == "expired"


def test_withheld_blocks_do_not_keep_a_transfer_from_expiring():
    node, payment = NodeWithChain(), ALICE.pay(SHOP)
    node.submit(payment)
    node.pass_over(minutes=10)
    withheld = forge_chain(node.network, node.chain[-1], 20)
    node.connect_chain_peer([*node.chain, *withheld], ignores={"want"}).leave()
    node.connect_peer()
    node.wait(HOUR_S)

    node.move_clock(node.wall_s + 96 * HOUR_S)
    node.pass_over()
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


@pytest.mark.parametrize("reason", ["dropped", "replaced", "mempool-full", "forgotten"])
def test_dropped_transfer_does_not_return_after_a_power_cut(reason):
    node = NodeWithChain(mempool=MempoolLimits(max_bytes=1 * TRANSFER_BYTES))
    peer, payment = node.connect_peer(), ALICE.pay(SHOP, fee=1_000)
    node.submit(payment)
    node.store.transfer_log.sync()  # as the timer of a real log does

    node.hold(Commit)
    match reason:
        case "dropped":
            node.drop(payment)
        case "replaced":
            peer.send_transfers(ALICE.pay(SHOP, fee=2_000))
        case "mempool-full":
            peer.send_transfers(BOB.pay(SHOP, fee=2_000))
        case "forgotten":
            node.request(DropTransfers(accounts=10))
    assert node.pending(ALICE) != [payment]

    node.store.transfer_log.cut_power()
    node.restart(after="crash")
    assert node.mempool() == []
    assert node.drop_reason(payment) == (None if reason == "forgotten" else reason)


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
