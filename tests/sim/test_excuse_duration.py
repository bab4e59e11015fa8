"""An excuse of the checkers lasts as long as its fault can delay a correct node, and no longer."""

from dataclasses import replace

import pytest

from pychain.base.time import NS
from pychain.ledger.mempool.origins import DroppedTransfer
from pychain.ledger.store import DamagedBlockError
from pychain.node.events import TransferAccepted
from pychain.node.requests import LoadBlocks, SubmitTransfer
from pychain.p2p.blocks.serving import Serving
from pychain.sim.fault_record import FaultKind
from pychain.sim.swarm.hostile import Forger
from pychain.sim.swarm.payers import account_key
from pychain.testing.conformance.keys import dev_signer
from pychain.wallet.keys import dev_key
from pychain.wallet.payment import Payment, sign_transfer
from tests.sim.checked_pair import CheckedPair
from tests.sim.planted import do_nothing
from tests.sim.test_excuses import invalidate, pay_from_mined_funding, undo_last_block
from tests.sim.test_rules_fire import follow_a_block_from_the_future, mine_on_an_old_template, time_out_a_prompt_peer

ROUND_NS = 5 * NS
"""The interval between two rounds of the checkers."""


@pytest.fixture
def pair(monkeypatch):
    return CheckedPair(monkeypatch)


def forge_branch(pair, depth, length):
    """Returns the raw blocks of a branch that forks `depth` blocks below the miner's tip."""
    forger = Forger(pair.inspector, pair.stage.random)
    parent = pair.inspector.chains.tip(pair.miner).ancestor_by(depth)
    raws = []
    for _ in range(length):
        raws.append(forger.draft(pair.miner, parent).make())
        parent = pair.inspector.chains.judge_block(raws[-1])
    return tuple(raws)


def request_on_a_dead_link(pair, branch):
    """Let the follower request a branch from a new peer, whose link then dies. Returns that peer."""
    other = pair.world.add("other", ["follower"])
    other.start()
    pair.world.run_for(5)
    other.ask(LoadBlocks(branch))
    pair.world.run_until(lambda: pair.queries.sync().in_flight > 0, limit_s=5)
    pair.world.silence(other)
    return other


def test_request_on_a_dead_link_is_no_excuse_after_another_peer_has_sent_the_block(pair):
    branch = forge_branch(pair, depth=1, length=2)
    request_on_a_dead_link(pair, branch)
    pair.miner.ask(LoadBlocks(branch))
    pair.world.run_until(lambda: pair.queries.tip.height == 3, limit_s=100)

    # The follower's next requests are lost on the live link.
    pair.stop_relay(pair.follower)
    pair.miner.ask(LoadBlocks(forge_branch(pair, depth=1, length=2)))
    pair.world.run_for(15)

    assert pair.broken_rules() == {"block-relay"}


@pytest.mark.parametrize(("is_stalled", "rules"), [(False, set()), (True, {"block-relay"})])
def test_node_has_time_to_fetch_a_branch_after_its_dead_link_has_closed(monkeypatch, is_stalled, rules):
    pair = CheckedPair(monkeypatch, blocks=22)
    other = request_on_a_dead_link(pair, forge_branch(pair, depth=21, length=24))
    pair.miner.ask(LoadBlocks(forge_branch(pair, depth=20, length=22)))
    pair.world.run_for(12)

    # The dead link closes just before a round. Only then does the follower request the miner's lighter branch.
    until_round_ns = ROUND_NS - pair.world.heap.now_ns % ROUND_NS
    pair.world.run_for(until_round_ns / NS - 0.015)
    assert pair.queries.tip.height == 22
    if is_stalled:
        pair.stop_relay(pair.follower)
    is_dead = iter([False, True])  # the links to the miner and to the other peer
    pair.world.reset_connections(lambda: next(is_dead))
    other.crash()
    pair.world.run_for(10)

    assert pair.broken_rules() == rules


def test_request_on_a_dead_link_extends_a_deadline_that_is_already_set(pair):
    pair.stop_relay()
    rival = forge_branch(pair, depth=1, length=2)
    pair.miner.ask(LoadBlocks(forge_branch(pair, depth=2, length=4)))

    # The miner's branch misses its usual deadline at 15 s. Its ancestors give it until the round at 20 s.
    pair.world.run_for(11.5 - pair.world.heap.now_ns / NS)
    request_on_a_dead_link(pair, rival)
    pair.world.run_for(10)

    assert not pair.inspector.violations


@pytest.mark.parametrize(("wait_s", "rules"), [(115, set()), (125, {"slow-peer-dropped"})])
def test_restored_link_excuses_a_timeout_for_two_minutes(pair, wait_s, rules):
    network = pair.world.network
    network.set_one_way_link("miner", "follower", replace(network.link, latency_ns=100 * NS))
    network.reset_links()

    pair.world.run_for(wait_s)
    time_out_a_prompt_peer(pair)

    # The final checks would miss the redial, because the node knows nothing of this planted timeout.
    assert {violation.rule for violation in pair.inspector.violations} == rules


def damage_and_repair(pair, block):
    """Let the miner find its copy of a block damaged, and repair it a second later."""
    pair.miner.disk.damage(block.hash)
    with pytest.raises(DamagedBlockError):
        pair.miner.body(block.hash)
    pair.world.run_for(1)
    del pair.miner.store._broken[block.hash]


def test_block_that_was_repaired_before_an_announcement_gives_peers_no_further_time(pair):
    pair.stop_relay()
    damage_and_repair(pair, pair.mine(wait_s=1))

    pair.mine(wait_s=25)

    assert pair.broken_rules() == {"block-relay"}


def test_block_that_is_damaged_after_its_announcement_gives_peers_one_further_minute(pair):
    pair.stop_relay()
    damage_and_repair(pair, pair.mine(wait_s=1))

    pair.world.run_for(55)
    assert pair.broken_rules() == set()
    pair.world.run_for(30)
    assert pair.broken_rules() == {"block-relay"}


@pytest.mark.parametrize(
    "change", [{}, {"latency_ns": 1}, {"bytes_per_s": 10**9}], ids=["restored", "less delay", "more bandwidth"]
)
def test_link_that_is_not_slower_than_usual_excuses_no_timeout(pair, change):
    network = pair.world.network
    network.set_link("miner", "follower", replace(network.link, latency_ns=NS))
    network.set_link("miner", "follower", replace(network.link, **change))

    pair.world.run_for(125)
    time_out_a_prompt_peer(pair)

    assert {violation.rule for violation in pair.inspector.violations} == {"slow-peer-dropped"}


def slow_by_item(network, slow):
    network.links["miner", "follower"] = slow


def slow_by_assignment(network, slow):
    network.links = {("miner", "follower"): slow}


def slow_by_a_faster_default(network, slow):
    usual, network.link = network.link, slow
    network.set_link("miner", "follower", slow)
    network.link = usual


@pytest.mark.parametrize("make_slow", [slow_by_item, slow_by_assignment, slow_by_a_faster_default])
def test_link_that_is_slowed_through_the_attributes_excuses_relay_until_it_is_removed(pair, make_slow):
    network = pair.world.network
    make_slow(network, replace(network.link, lag_ns=20 * NS))
    pair.mine(wait_s=70)
    assert pair.broken_rules() == set()

    network.links.clear()
    pair.world.run_for(25)
    pair.stop_relay()
    pair.mine(wait_s=10)
    assert pair.broken_rules() == {"block-relay"}


@pytest.mark.parametrize("save", [lambda links: links, lambda links: links.copy()], ids=["itself", "copy"])
def test_saved_links_are_slow_again_once_they_are_put_back(pair, save):
    network = pair.world.network
    slow = replace(network.link, lag_ns=20 * NS)
    network.set_link("miner", "follower", slow)
    saved = save(network.links)

    network.links = {}
    assert not pair.world.faults.find_subjects(FaultKind.SLOW_LINK, "miner")

    network.links = saved
    assert network.link_between("miner", "follower") == slow
    assert pair.world.faults.find_subjects(FaultKind.SLOW_LINK, "miner")


def test_block_that_is_announced_while_all_links_lose_packets_has_no_deadline(pair):
    network = pair.world.network
    usual, network.link = network.link, replace(network.link, loss=0.01)
    pair.stop_relay()  # a lost packet can take any time
    pair.mine(wait_s=0.5)
    network.link = usual

    pair.world.run_for(20)
    assert pair.broken_rules() == set()


def test_lossless_link_has_relay_deadlines_while_all_other_links_lose_packets(pair):
    network = pair.world.network
    usual, network.link = network.link, replace(network.link, loss=0.01)
    network.set_link("miner", "follower", usual)
    pair.world.run_for(1)

    pair.stop_relay()
    pair.mine(wait_s=10)
    pair.pay(pair.miner)
    pair.world.run_for(45)
    assert pair.broken_rules() == {"block-relay", "transfer-relay"}


def spare_one_direction(pair, lossless):
    pair.world.network.set_one_way_link("miner", "follower", lossless)
    pair.mine(wait_s=0.5)


def spare_after_the_block(pair, lossless):
    pair.mine(wait_s=0.5)
    pair.world.network.set_link("miner", "follower", lossless)


def spare_with_an_interruption(pair, lossless):
    network = pair.world.network
    network.set_link("miner", "follower", lossless)
    pair.mine(wait_s=0.5)
    network.reset_links()
    pair.world.run_for(0.5)
    network.set_link("miner", "follower", lossless)


@pytest.mark.parametrize("spare_and_mine", [spare_one_direction, spare_after_the_block, spare_with_an_interruption])
def test_link_that_is_only_partly_spared_from_packet_loss_has_no_deadline(pair, spare_and_mine):
    network = pair.world.network
    usual, network.link = network.link, replace(network.link, loss=0.01)
    pair.stop_relay()
    spare_and_mine(pair, usual)

    pair.world.run_for(20)
    assert pair.broken_rules() == set()


def test_packet_loss_on_all_links_excuses_nothing_after_its_end(pair):
    network = pair.world.network
    usual, network.link = network.link, replace(network.link, loss=0.01)
    pair.world.run_for(1)
    network.link = usual
    pair.world.run_for(1)

    pair.stop_relay()
    pair.mine(wait_s=10)
    assert pair.broken_rules() == {"block-relay"}


def delay_bytes_and_restore_the_link(pair):
    """Leave a block on its way to the follower for 40 s, on a link that is fast again."""
    network = pair.world.network
    network.set_one_way_link("miner", "follower", replace(network.link, lag_ns=40 * NS))
    pair.mine()
    network.reset_links()
    pair.world.run_for(1)


def test_block_may_queue_behind_delayed_bytes_only_until_they_arrive(pair):
    delay_bytes_and_restore_the_link(pair)
    pair.mine(wait_s=30)
    assert pair.queries.tip.height == 2
    pair.world.run_for(10)
    assert pair.broken_rules() == set()

    pair.stop_relay()
    pair.mine(wait_s=10)
    assert pair.broken_rules() == {"block-relay"}


def test_delayed_bytes_excuse_no_later_connection(pair):
    delay_bytes_and_restore_the_link(pair)
    pair.world.reset_connections(lambda: True)
    pair.world.run_until(pair.world.agree, limit_s=10)
    pair.world.run_for(1)

    pair.stop_relay()
    pair.mine(wait_s=10)
    assert pair.broken_rules() == {"block-relay"}


@pytest.mark.parametrize("clock", ["behind", "frozen"])
@pytest.mark.parametrize(("is_stalled", "rules"), [(False, set()), (True, {"best-chain"})])
def test_node_must_fetch_the_blocks_that_its_wrong_clock_allows(pair, clock, is_stalled, rules):
    pair.follower.crash()
    pair.mine()
    pair.follower.start()
    max_future_s = pair.world.rulebook.spec.max_future_s
    if clock == "behind":
        pair.follower.clock_offset_s = -max_future_s - 30
    else:
        pair.follower.mocked_s = pair.follower.now.wall_s - max_future_s
    if is_stalled:
        pair.patch.setattr(Serving, "_can_serve", lambda *_: False)

    # The miner's tip is always in the follower's future.
    for _ in range(30):
        pair.mine(wait_s=10)

    assert pair.broken_rules() == rules


def test_clock_that_was_ahead_excuses_no_block_that_is_found_afterwards(pair):
    pair.follower.clock_offset_s = 86_400
    pair.follower.clock_offset_s = 0
    pair.world.run_for(1)

    follow_a_block_from_the_future(pair)
    assert "time-too-new" in pair.broken_rules()


def test_node_may_connect_a_block_that_it_had_before_its_clock_was_set_back_while_it_was_down(pair):
    pair.mine(wait_s=0)
    pair.world.run_until(lambda: bool(pair.follower.store.under_way), limit_s=1)
    pair.follower.crash()
    pair.follower.clock_offset_s = -86_400
    pair.follower.start()

    block = pair.inspector.chains.heaviest
    pair.inspector.chains._check_timestamps(pair.follower, [block])
    assert pair.broken_rules() == set()


def test_setting_a_clock_to_its_own_time_excuses_no_miner(pair):
    pair.world.heap.after(10 * NS, lambda: setattr(pair.follower, "clock_offset_s", 0))
    mine_on_an_old_template(pair)
    assert pair.broken_rules() == {"not-mined"}


@pytest.mark.parametrize(("sequence", "account", "rules"), [(1, 3, set()), (0, 5, {"transfer-relay"})])
def test_corrected_clock_excuses_only_a_transfer_that_needed_a_refused_block(pair, sequence, account, rules):
    pair.pay(pair.miner)
    pair.follower.clock_offset_s = -pair.world.rulebook.spec.max_future_s - 1
    block = pair.mine(wait_s=1)
    assert pair.queries.tip.hash != block.hash

    pair.stop_relay()
    genesis = pair.world.rulebook.spec.genesis_hash
    pair.miner.ask(SubmitTransfer(dev_signer(account).transfer(genesis, sequence, dev_signer(4).key, 1, 5_000)))
    pair.world.run_for(1)
    pair.follower.clock_offset_s = 0
    pair.follower.ask(LoadBlocks((block.raw,)))
    pair.world.run_for(45)

    assert pair.broken_rules() == rules


@pytest.mark.parametrize("is_full", [True, False], ids=["still full", "freed through the store"])
def test_full_disk_excuses_nothing_until_it_stops_the_node(pair, is_full):
    pair.follower.disk.fill()
    pair.follower.store.full = is_full

    pair.stop_relay()
    pair.mine(wait_s=10)
    assert pair.broken_rules() == {"block-relay"}


def restart(pair):
    pair.follower.crash()
    pair.follower.start()


def reorganise(pair):
    Forger(pair.inspector, pair.stage.random).reorganise(pair.follower, depth=1)


@pytest.mark.parametrize("event", [restart, reorganise])
def test_replacement_needs_a_higher_fee_again_once_the_transfer_is_back_in_the_mempool(pair, event):
    own = pair.pay()
    event(pair)
    pair.world.run_for(10)

    pair.publish(TransferAccepted(pair.transfer(fee=4_000)))
    pair.misreport_pending("get", None)
    pair.patch.setattr(pair.queries, "dropped", {own.txid: DroppedTransfer(own, "replaced", 0)}.get)

    assert pair.broken_rules() == {"false-drop-reason"}


@pytest.mark.parametrize(("has_returned", "rules"), [(False, set()), (True, {"payment-not-mined"})])
def test_crash_excuses_a_gap_only_until_the_missing_transfer_has_returned(pair, has_returned, rules):
    first = pair.transfer()
    pair.miner.ask(SubmitTransfer(first.raw))  # no node has to keep it, because the checker does not know its user
    pair.world.run_for(5)
    pair.pay(sequence=1)
    pair.miner.crash()
    restart(pair)
    pair.world.run_for(5)
    if has_returned:
        pair.publish(TransferAccepted(first))

    pair.inspector.payments.check_final([pair.follower], blocks=3)
    assert pair.broken_rules() == rules


class UnfundedTransfers(set):
    """Replaces `queries.pending` with an answer that each transfer lacks its funds."""

    def obstacle(self, txid):
        return "bad-tx-balance"


@pytest.mark.parametrize(
    "exception",
    [
        None,
        "no crash",
        "the funding has returned",
        "a node must keep the funding",
        "a running node has the funding",
        "the payment came after the crash",
    ],
)
def test_crash_excuses_the_loss_of_funding_that_came_from_a_peer(pair, exception):
    funding, _ = pay_from_mined_funding(pair)
    payments = pair.inspector.payments
    if exception != "a node must keep the funding":
        del payments._nodes["miner"]
    pair.miner.crash()
    undo_last_block(pair)
    assert funding.txid in pair.queries.pending

    if exception == "no crash":
        pair.patch.setattr(pair.queries, "pending", UnfundedTransfers())
        pair.patch.setattr(payments, "_check", do_nothing)
    else:
        restart(pair)
        pair.world.run_for(5)
    if exception == "the funding has returned":
        pair.publish(TransferAccepted(funding))
    elif exception == "a running node has the funding":
        pair.patch.setattr(pair.queries, "pending", UnfundedTransfers({funding.txid}))
        pair.patch.setattr(payments, "_check", do_nothing)
    elif exception == "the payment came after the crash":
        (accepted,) = payments._nodes["follower"].accepted.values()
        accepted.at_ns = payments._case.now_ns

    payments.check_final([pair.follower], blocks=3)
    assert {violation.rule for violation in pair.inspector.violations} == (
        {"payment-not-mined"} if exception else set()
    )


@pytest.mark.parametrize("loss", ["crash", "eviction"])
@pytest.mark.parametrize(("balance", "is_reported"), [(60_000, True), (59_999, False)])
def test_lost_funding_excuses_only_a_payment_that_needs_it(pair, loss, balance, is_reported):
    payments, genesis = pair.inspector.payments, pair.world.rulebook.spec.genesis_hash
    key = account_key("fresh", 0)

    def pay(host, sender, sequence, recipient, amount, fee=5_000):
        transfer = sign_transfer(sender, genesis, sequence, Payment(recipient.public_key, amount, fee))
        payments.submit(host, transfer.raw)
        pair.world.run_for(3)
        return transfer

    # The account keeps `balance` after a mined payment, which must not count again.
    pay(pair.miner, dev_key(1), 0, key, balance + 6_000)
    pair.mine()
    pay(pair.miner, key, 0, dev_key(5), 1_000)
    pair.mine()
    funding = pay(pair.miner, dev_key(2), 0, key, 10**6)
    pair.mine()
    del payments._nodes["miner"]
    pair.miner.crash()

    # The last payment needs 60,000 with its predecessor. The transfer that this has replaced costs nothing.
    pay(pair.follower, key, 1, dev_key(5), 10_000)
    pay(pair.follower, key, 1, dev_key(5), 10_000, fee=20_000)
    last = pay(pair.follower, key, 2, dev_key(5), 25_000)
    undo_last_block(pair)
    if loss == "crash":
        restart(pair)
        pair.world.run_for(5)
    else:
        pair.patch.setattr(pair.queries, "dropped", {funding.txid: DroppedTransfer(funding, "mempool-full", 0)}.get)
    pair.patch.setattr(pair.queries, "pending", UnfundedTransfers())
    pair.patch.setattr(payments, "_check", do_nothing)

    blamed = [transfer.txid for _, transfer in payments.waiting_transfers([pair.follower])]
    assert (last.txid in blamed) == is_reported


def test_crash_is_no_excuse_for_funding_that_a_later_reorganisation_fails_to_return(pair):
    pay_from_mined_funding(pair)
    payments = pair.inspector.payments
    del payments._nodes["miner"]
    pair.miner.crash()
    restart(pair)
    pair.world.run_for(5)
    undo_last_block(pair)

    # The checker sees a node that has never put the funding back into its mempool.
    for holders in payments._holders.values():
        holders.pop("follower", None)
    pair.patch.setattr(pair.queries, "pending", UnfundedTransfers())
    pair.patch.setattr(payments, "_check", do_nothing)

    payments.check_final([pair.follower], blocks=3)
    assert {violation.rule for violation in pair.inspector.violations} == {"payment-not-mined"}


@pytest.mark.parametrize(("wait_s", "rules"), [(0, set()), (10, {"payment-not-mined"})])
def test_restart_excuses_unnoticed_loss_of_funding_only_until_the_payment_is_back_in_the_mempool(pair, wait_s, rules):
    funding, _ = pay_from_mined_funding(pair)
    pair.miner.crash()
    restart(pair)
    pair.world.run_for(wait_s)

    # The checker learns that the node's chain has a rival of the funding, and the node goes on waiting.
    payments = pair.inspector.payments
    genesis = pair.world.rulebook.spec.genesis_hash
    rival = payments._history.judge(dev_signer(0).transfer(genesis, 0, dev_signer(4).key, 1, 9_000))
    payments._nodes["follower"].chain.mined[rival.sender, funding.sequence] = rival.txid
    pair.patch.setattr(pair.queries, "pending", UnfundedTransfers())
    pair.patch.setattr(payments, "_check", do_nothing)

    payments.check_final([pair.follower], blocks=3)
    assert {violation.rule for violation in pair.inspector.violations} == rules


def undo_and_restore_funding(pair, *, is_damaged):
    """Undo the block that funds the follower's payment, and let it return intact."""
    _, block = pay_from_mined_funding(pair)
    pair.miner.crash()
    restart(pair)  # this empties the cache of blocks
    pair.world.run_for(3)
    pair.damage(block if is_damaged else pair.blocks[0])
    undo_last_block(pair)

    pair.follower.ask(LoadBlocks((block.raw, *forge_branch(pair, depth=0, length=2))))
    pair.world.run_for(10)
    assert block.hash not in pair.world.faults.find_subjects(FaultKind.DAMAGE, "follower")
    assert len(pair.queries.mempool) == 1


def test_payment_is_dropped_if_its_funding_returns_from_a_damaged_block_and_meets_a_conflict(pair):
    undo_and_restore_funding(pair, is_damaged=True)
    Forger(pair.inspector, pair.stage.random).disconnect_transfers(pair.follower, dev_key(0), conflicts=True)
    pair.world.run_for(10)
    assert pair.inspector.payments.dropped == 1

    pair.inspector.payments.check_final([pair.follower], blocks=3)
    assert pair.inspector.violations == []


@pytest.mark.parametrize("exception", [None, "another block was damaged", "the node has restarted"])
def test_repaired_block_excuses_only_its_own_funding_and_only_until_a_restart(pair, exception):
    undo_and_restore_funding(pair, is_damaged=exception != "another block was damaged")
    if exception == "the node has restarted":
        restart(pair)
        pair.world.run_for(10)

    # A double spend of the funding wins, and the checker sees a node that goes on waiting.
    payments = pair.inspector.payments
    pair.patch.setattr(payments, "_check", payments._follow_tip)
    Forger(pair.inspector, pair.stage.random).disconnect_transfers(pair.follower, dev_key(0), conflicts=True)
    pair.world.run_for(10)
    (accepted,) = payments._nodes["follower"].accepted.values()
    accepted.reason = None
    pair.patch.setattr(pair.queries, "pending", UnfundedTransfers())

    payments.check_final([pair.follower], blocks=3)
    assert {violation.rule for violation in pair.inspector.violations} == (
        {"payment-not-mined"} if exception else set()
    )


@pytest.mark.parametrize("exception", [None, "the holder stays", "the holder builds on it", "nothing is invalidated"])
def test_block_may_be_missing_only_if_its_holder_has_left_it_for_an_invalidated_branch(pair, exception):
    rival, heavier = forge_branch(pair, depth=1, length=3), forge_branch(pair, depth=0, length=2)
    if exception == "the holder builds on it":
        pair.inspector.chains.invalidated[pair.follower] = pair.inspector.chains.judge_block(rival[2])
    elif exception != "nothing is invalidated":
        invalidate(pair, pair.blocks[1])
    pair.world.run_for(5)

    # The miner's tip is block 3 of the rival branch for a moment, and the follower does not get it.
    pair.stop_relay()
    pair.miner.ask(LoadBlocks(rival[:2]))
    pair.world.run_for(0.1)
    if exception != "the holder stays":
        pair.miner.ask(LoadBlocks(rival[2:] if exception == "the holder builds on it" else heavier))
    pair.world.run_for(15)

    late = [(violation.rule, violation.block.split(",")[0]) for violation in pair.inspector.violations]
    assert late == ([("block-relay", "3")] if exception else [])
