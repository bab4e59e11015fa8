"""The checkers excuse a node for what an injected fault has caused, and report a fault just outside that excuse."""

from dataclasses import replace

import pytest

from pychain.base.deadlines import NEVER
from pychain.base.time import NS
from pychain.chain.header import decode_header
from pychain.consensus.rulebook import Rulebook
from pychain.ledger.bodies import Bodies
from pychain.ledger.memory_store import MemoryStore
from pychain.ledger.mempool.origins import DroppedTransfer
from pychain.node.inputs import CommitFailed
from pychain.node.requests import InvalidateBlock, LoadBlocks, ReconsiderBlock, SetMining, SubmitHeader
from pychain.p2p.messages import MessageType
from pychain.sim.checkers import repairs
from pychain.sim.fault_record import FaultKind
from pychain.sim.stage import one_tip, reward_key
from pychain.sim.swarm.hostile import LIES_S, Forger, Liar
from pychain.sim.swarm.payers import account_key
from pychain.wallet.keys import dev_key
from pychain.wallet.payment import Payment, sign_transfer
from tests.sim.checked_pair import CheckedPair
from tests.sim.planted import do_nothing
from tests.sim.test_rules_fire import (
    mine_on_an_old_template,
    never_repair,
    skip_a_tip_event,
    stall_a_commit,
    stay_paused,
    time_out_a_prompt_peer,
)

DAY_S = 86_400


@pytest.fixture
def pair(monkeypatch):
    return CheckedPair(monkeypatch)


def silence(pair):
    pair.world.silence(pair.follower)
    pair.mine(wait_s=10)
    pair.world.reset_connections(lambda: True)
    pair.world.run_for(10)


def pause_between_two_rounds(pair):
    pair.follower.pause()
    pair.mine(wait_s=4.899)
    pair.follower.resume()


def cut_between_two_rounds(pair):
    pair.world.cut([pair.miner], [pair.follower])
    pair.mine(wait_s=4.899)
    pair.world.heal()


def stall_one_commit(pair):
    with pair.patch.context() as patch:
        patch.setattr(pair.follower.disk, "commit_ns", 12 * NS)
        pair.mine()
    pair.world.run_for(70)


def correct_a_late_clock(pair):
    pair.follower.clock_offset_s = -DAY_S
    pair.mine()
    pair.follower.clock_offset_s = 0
    pair.world.run_for(10)
    pair.mine()


def turn_the_clock_back_during_a_commit(pair):
    pair.mine(wait_s=0)
    pair.world.run_until(lambda: bool(pair.follower.store.under_way), limit_s=1)
    pair.follower.clock_offset_s = -DAY_S
    pair.world.run_for(1)
    pair.follower.clock_offset_s = 0


def impair(pair):
    pair.world.faults.begin(FaultKind.OPERATOR, "follower")
    pair.stop_relay()
    pair.mine(wait_s=10)
    pair.world.faults.end(FaultKind.OPERATOR, "follower")
    pair.world.reset_connections(lambda: True)
    pair.world.run_for(10)


def invalidate_for_minutes(pair):
    invalidate(pair, pair.blocks[1])
    pair.mine(wait_s=200)
    pair.follower.ask(ReconsiderBlock(pair.blocks[1].hash))
    pair.world.run_for(2)
    pair.inspector.chains.invalidated.clear()


def invalidate(pair, block):
    pair.inspector.chains.invalidated[pair.follower] = pair.inspector.oracle.blocks[block.hash]
    pair.follower.ask(InvalidateBlock(block.hash))
    pair.world.run_for(1)


def wait_for_further_blocks(pair):
    """The miner learns the headers of a long branch, and gets only its first blocks."""
    forger, parent, raws = Forger(pair.inspector, pair.stage.random), pair.inspector.chains.heaviest, []
    for _ in range(10):
        raws.append(forger.draft(pair.miner, parent).make())
        parent = pair.inspector.chains.judge_block(raws[-1])
        pair.miner.ask(SubmitHeader(decode_header(parent.header.raw)))
    pair.miner.ask(LoadBlocks(tuple(raws[:2])))
    pair.world.run_for(15)
    assert pair.queries.tip.height < pair.miner.node.queries.tip.height
    pair.miner.ask(LoadBlocks(tuple(raws[2:])))
    pair.world.run_for(10)


def write_for_longer_than_a_commit(pair):
    with pair.patch.context() as patch:
        patch.setattr(pair.world, "_stall_ns", lambda job, name: 20 * NS * ((job, name) == ("disk", "follower")))
        pair.mine(wait_s=50)


@pytest.mark.parametrize(
    "fault",
    [
        impair,
        wait_for_further_blocks,
        invalidate_for_minutes,
        write_for_longer_than_a_commit,
        silence,
        pause_between_two_rounds,
        cut_between_two_rounds,
        stall_one_commit,
        correct_a_late_clock,
        turn_the_clock_back_during_a_commit,
    ],
)
def test_block_is_excused_during_a_fault_but_the_next_block_is_not(pair, fault):
    pair.world.run_for(4.1)  # a round of the periodic checks has just passed
    fault(pair)
    pair.world.run_for(1)
    assert pair.broken_rules() == set()

    pair.stop_relay()
    pair.mine(wait_s=5)
    assert pair.broken_rules() == {"block-relay"}


def test_silence_excuses_no_other_connection(pair):
    third = pair.world.add("third", ["miner", "follower"])
    third.start()
    pair.world.run_for(10)
    pair.world.silence(third)

    pair.stop_relay()
    pair.mine(wait_s=10)
    assert [(each.host, each.rule) for each in pair.inspector.violations] == [("follower", "block-relay")]


def test_change_of_a_clock_that_rejects_no_block_is_no_excuse(pair):
    pair.stop_relay()
    pair.mine()
    pair.follower.clock_offset_s = -600
    pair.world.run_for(3)
    assert pair.broken_rules() == {"block-relay"}


@pytest.mark.parametrize(("margin_s", "rules"), [(-300, set()), (10, {"block-relay", "best-chain"})])
def test_node_may_lack_a_block_only_while_it_is_too_far_in_the_future(pair, margin_s, rules):
    pair.follower.clock_offset_s = margin_s - pair.world.rulebook.spec.max_future_s
    pair.stop_relay()
    pair.mine(wait_s=200)
    assert pair.broken_rules() == rules


@pytest.mark.parametrize(("offset_s", "rules"), [(-DAY_S, set()), (0, {"refuses-valid-block"})])
def test_node_may_lack_the_parent_of_a_submitted_block_only_if_that_is_in_its_future(pair, offset_s, rules):
    forger = Forger(pair.inspector, pair.stage.random)
    parent = pair.inspector.chains.judge_block(forger.draft(pair.miner).make())
    pair.follower.clock_offset_s = offset_s
    forger.submit(pair.follower, forger.draft(pair.miner, parent).make())
    pair.world.run_for(1)
    assert forger.answers == {"prev-blk-not-found": 1}
    assert pair.broken_rules() == rules


def test_miner_may_omit_a_transfer_only_while_its_clock_allows_no_block(pair):
    pair.follower.ask(SetMining(reward_key(1)))
    pair.follower.clock_offset_s = -DAY_S
    pair.pay()
    pair.world.run_for(15)
    assert pair.follower.find_block().count == 1
    pair.world.run_for(1)
    assert pair.broken_rules() == set()

    other = CheckedPair(pair.patch)
    other.follower.clock_offset_s = -600
    mine_on_an_old_template(other)
    assert other.broken_rules() == {"not-mined"}


@pytest.mark.parametrize(("wait_s", "rules"), [(1, set()), (10, {"not-mined"})])
def test_clock_that_jumps_ahead_does_not_make_a_new_transfer_overdue(pair, wait_s, rules):
    pair.follower.ask(SetMining(reward_key(1)))
    work = pair.follower._miner.work
    pair.pay()
    pair.follower.clock_offset_s = 600
    pair.world.run_for(wait_s)

    pair.follower._miner.solve(work)
    pair.world.run_for(1)
    assert pair.broken_rules() == rules


def reset_the_connection(pair):
    pair.world.reset_connections(lambda: True)


def time_out_a_silenced_connection(pair):
    pair.world.silence(pair.miner)
    (peer,) = pair.queries.peers()
    pair.world.hang_up(pair.follower, peer.peer_id, "timeout")


def cut_before_the_first_dial(pair):
    third = pair.world.add("third", ["miner"])
    pair.world.cut([third], [pair.miner])
    third.start()
    pair.world.run_for(130)
    pair.world.heal()


@pytest.mark.parametrize("fault", [reset_the_connection, time_out_a_silenced_connection, cut_before_the_first_dial])
def test_node_has_two_minutes_after_a_fault_to_dial_its_manual_peer(pair, fault):
    pair.world.run_for(130)
    pair.stop_dialling()
    fault(pair)

    pair.world.run_for(119)
    assert pair.broken_rules() == set()
    pair.world.run_for(2)
    assert pair.broken_rules() == {"not-connected"}


def test_only_a_failed_commit_is_excused_on_a_full_disk(pair):
    pair.follower.disk.fill()
    pair.mine()
    assert not pair.follower.is_running
    assert pair.broken_rules() == set()

    pair.follower.start()
    pair.follower.feed(CommitFailed(0, "planted"))
    assert pair.broken_rules() == {"node-failed"}


def tear_a_block(pair, is_indexed):
    """Mine a block, and crash the follower when it has written the body, with or without the rest of the commit."""
    block = pair.mine(wait_s=0)
    store = pair.follower.store
    pair.world.run_until(lambda: any(batch.bodies for batch in store.under_way), limit_s=1)
    if is_indexed:
        store.finish()
    else:
        pair.patch.setattr(pair.follower.disk, "_tear_commit", lambda: (block.hash,))
        pair.follower.disk.tear_next_crash()
    pair.follower.crash()
    pair.follower.start()


@pytest.mark.parametrize("further_blocks", [0, 1])
def test_crash_excuses_the_missing_event_of_a_first_block_but_no_later_one(monkeypatch, further_blocks):
    pair = CheckedPair(monkeypatch, blocks=0)
    tear_a_block(pair, is_indexed=True)
    assert pair.queries.tip.height == 1
    for _ in range(further_blocks):
        pair.mine()
    assert pair.broken_rules() == set()

    pair.world.run_for(10)
    skip_a_tip_event(pair)
    assert pair.broken_rules() == {"tip-events"}


def test_missing_event_of_a_first_block_is_reported_without_a_crash(monkeypatch):
    pair = CheckedPair(monkeypatch, blocks=0)
    skip_a_tip_event(pair)
    assert pair.broken_rules() == {"tip-events"}


def test_torn_block_counts_as_stored_only_once_it_is_indexed(pair):
    tear_a_block(pair, is_indexed=False)
    pair.world.cut([pair.miner], [pair.follower])
    pair.world.run_for(20)
    assert pair.broken_rules() == set()

    pair.patch.setattr(pair.inspector, "published", do_nothing)
    pair.world.heal()
    pair.world.run_for(60)
    assert "most-work" in pair.broken_rules()


@pytest.mark.parametrize(
    ("copy", "rules"), [("damaged", set()), ("cut off", set()), ("not_repaired", {"best-chain", "block-not-repaired"})]
)
def test_chain_with_a_damaged_block_is_excused_only_if_no_copy_is_within_reach(pair, copy, rules):
    pair.follower.crash()
    pair.follower.start()
    pair.world.run_for(10)
    pair.follower.disk.damage(pair.blocks[0].hash)
    if copy == "damaged":
        pair.miner.crash()
        pair.miner.disk.damage(pair.blocks[0].hash)
        pair.miner.start()
    elif copy == "cut off":
        pair.world.cut([pair.miner], [pair.follower])
    else:
        pair.patch.setattr(Bodies, "repair", do_nothing)
    newcomer = pair.world.add("newcomer", ["follower"])
    newcomer.start()
    pair.world.run_for(200)

    assert newcomer.node.queries.tip.height == 0
    assert pair.broken_rules() == rules


def test_invalidation_is_no_excuse_for_leaving_an_earlier_block(pair):
    invalidate(pair, pair.mine())
    assert pair.broken_rules() == set()

    pair.follower.ask(InvalidateBlock(pair.blocks[1].hash))
    pair.world.run_for(1)
    assert "most-work" in pair.broken_rules()


@pytest.mark.parametrize(("is_known", "rules"), [(True, set()), (False, {"first-seen"})])
def test_only_a_reconsidered_block_may_win_a_tie(pair, is_known, rules):
    invalidate(pair, pair.blocks[1])
    pair.mine(pair.follower)
    if not is_known:
        pair.inspector.chains.invalidated.clear()
    pair.follower.ask(ReconsiderBlock(pair.blocks[1].hash))
    pair.world.run_for(1)
    assert pair.broken_rules() == rules


@pytest.mark.parametrize(("slow", "rules"), [("miner", set()), ("follower", {"slow-peer-dropped"})])
def test_timeout_is_excused_by_the_slow_disk_of_the_peer_but_not_by_the_nodes_own(pair, slow, rules):
    pair.world.hosts[slow].disk.commit_ns = 30 * NS
    time_out_a_prompt_peer(pair)
    assert pair.broken_rules() == rules


def test_node_may_stop_reading_only_while_it_is_busy(pair):
    stall_a_commit(pair)
    pair.follower.disk.commit_ns = 1
    stay_paused(pair)
    assert pair.broken_rules() == set()

    pair.world.run_for(110)
    assert pair.broken_rules() == {"stuck"}


@pytest.mark.parametrize(("limit", "rules"), [(1, set()), (2, {"block-not-repaired"})])
def test_node_may_forget_a_repair_only_beyond_its_limit(pair, limit, rules):
    pair.patch.setattr(repairs, "MAX_REPAIRS", limit)
    pair.damage(pair.blocks[1])
    never_repair(pair)
    assert pair.broken_rules() == rules


def undo_damaged_block(pair, block):
    """Damage the follower's tip after a restart, which empties the cache of blocks, and replace it."""
    pair.follower.stop()
    pair.world.run_for(1)
    pair.follower.start()
    pair.follower.disk.damage(block.hash)
    Forger(pair.inspector, pair.stage.random).reorganise(pair.follower, depth=1)


def undo_a_payment_in_a_damaged_block(pair):
    """The follower mines the first of two payments, and loses it. Returns the block."""
    pair.world.cut([pair.miner], [pair.follower])
    pair.pay()
    block = pair.mine(pair.follower)
    pair.pay(sequence=1)
    undo_damaged_block(pair, block)
    return block


@pytest.mark.parametrize(
    ("is_same_block", "rules"), [(True, set()), (False, {"lost-transfer", "payment-lost", "payment-not-mined"})]
)
def test_lost_payment_is_excused_only_by_damage_to_its_own_block(pair, is_same_block, rules):
    block = undo_a_payment_in_a_damaged_block(pair)
    if not is_same_block:
        pair.world.faults.end(FaultKind.DAMAGE, "follower", subject=block.hash)
        pair.follower.disk.damage(pair.blocks[0].hash)
    pair.world.run_for(10)

    pair.inspector.payments.check_final([pair.follower], blocks=3)
    assert pair.broken_rules() == rules


def test_damaged_block_does_not_excuse_a_crash_that_loses_a_payment_which_was_submitted_again(pair):
    pair.world.cut([pair.miner], [pair.follower])
    transfer = pair.pay()
    undo_damaged_block(pair, pair.mine(pair.follower))
    pair.world.run_for(10)
    assert transfer.txid not in pair.queries.pending
    pair.pay()

    with pair.inspector.payments.comparing_statuses():
        pair.follower.crash()
        pair.follower.disk.store = MemoryStore()
        pair.follower.start()

    assert "status-changed" in pair.broken_rules()


def pay_from_mined_funding(pair):
    """Returns the funding, which the follower has not got from its own user, and its block."""
    key, genesis = account_key("fresh", 0), pair.world.rulebook.spec.genesis_hash
    funding = sign_transfer(dev_key(0), genesis, 0, Payment(key.public_key, 10**6, 5_000))
    spending = sign_transfer(key, genesis, 0, Payment(reward_key(0), 1, 5_000))
    pair.inspector.payments.submit(pair.miner, funding.raw)
    pair.world.run_for(3)
    block = pair.mine()
    pair.inspector.payments.submit(pair.follower, spending.raw)
    pair.world.run_for(3)
    return funding, block


def undo_last_block(pair):
    Forger(pair.inspector, pair.stage.random).reorganise(pair.follower, depth=1)
    pair.world.run_for(3)


@pytest.mark.parametrize(("is_same_block", "rules"), [(True, set()), (False, {"payment-not-mined"})])
def test_payment_may_wait_for_funding_that_was_in_a_damaged_block(pair, is_same_block, rules):
    funding, block = pay_from_mined_funding(pair)
    pair.world.cut([pair.miner], [pair.follower])
    pair.follower.crash()  # this empties the cache of blocks
    pair.follower.start()
    pair.world.run_for(3)
    pair.damage(block if is_same_block else pair.blocks[0])
    undo_last_block(pair)
    assert (funding.txid in pair.queries.pending) != is_same_block

    pair.inspector.payments.check_final([pair.follower], blocks=3)
    assert pair.broken_rules() == rules


def test_damaged_block_is_no_excuse_if_the_node_has_its_funding(pair):
    _, block = pay_from_mined_funding(pair)
    undo_last_block(pair)
    pair.follower.disk.damage(block.hash)
    pair.inspector.payments.check_final([pair.follower], blocks=3)
    assert pair.broken_rules() == {"payment-not-mined"}


@pytest.mark.parametrize(("reason", "rules"), [("mempool-full", set()), ("expired", {"payment-not-mined"})])
def test_payment_may_wait_for_funding_only_if_that_was_evicted(pair, reason, rules):
    funding, _ = pay_from_mined_funding(pair)
    undo_last_block(pair)
    pair.patch.setattr(pair.queries, "dropped", {funding.txid: DroppedTransfer(funding, reason, 0)}.get)
    pair.inspector.payments.check_final([pair.follower], blocks=3)
    assert pair.broken_rules() == rules


@pytest.mark.parametrize(
    ("event", "has_rival", "is_reported"),
    [
        (None, True, True),
        ("reorganisation", True, False),
        ("reorganisation", False, True),
        ("restart", True, False),
        ("restart", False, True),
    ],
)
def test_replacement_needs_a_higher_fee_unless_the_transfer_may_have_left_the_mempool(
    pair, event, has_rival, is_reported
):
    if has_rival:
        pair.pay(pair.miner, fee=4_000)
    own = pair.transfer(fee=5_000)
    pair.inspector.payments.on_accepted(pair.follower, own.raw, pair.follower.started_ns)

    # The payments are not checked until the follower gives its reason.
    with pair.patch.context() as patch:
        patch.setattr(pair.inspector.payments, "_check", do_nothing)
        if event == "reorganisation":
            Forger(pair.inspector, pair.stage.random).reorganise(pair.miner, depth=1)
        elif event == "restart":
            pair.follower.crash()
            pair.follower.start()
        pair.world.run_for(5)
    pair.patch.setattr(pair.queries, "dropped", {own.txid: DroppedTransfer(own, "replaced", 0)}.get)

    assert pair.broken_rules() == ({"false-drop-reason"} if is_reported else set())


def test_switch_to_a_stored_branch_may_take_one_job_of_the_disk_for_each_block(pair):
    for _ in range(3):
        pair.mine_with_tip_event(do_nothing)
    pair.follower.disk.commit_ns = 10 * NS

    # The first block was noticed 2 s ago, and the node has 5 s and four jobs.
    pair.world.run_for(40)
    assert "most-work" not in pair.broken_rules()
    pair.world.run_for(10)
    assert "most-work" in pair.broken_rules()


@pytest.mark.parametrize("is_honest", [False, True])
def test_node_at_rest_may_wait_only_for_the_block_of_an_attacker(pair, is_honest):
    pair.world.run_for(5)
    Forger(pair.inspector, pair.stage.random).reorganise(pair.miner, depth=2)
    pair.world.run_until(lambda: pair.queries.sync().in_flight > 0, limit_s=1)
    pair.stop_relay()
    if not is_honest:
        pair.miner.set_rulebook(Rulebook(pair.world.rulebook.spec))

    assert pair.inspector.rest.check([pair.follower], is_due=False) is not is_honest


@pytest.mark.parametrize(("keeps_copies", "rules"), [(True, set()), (False, {"payment-lost"})])
def test_block_that_the_last_crash_has_torn_is_no_excuse_for_a_lost_payment(pair, keeps_copies, rules):
    pair.miner.crash()
    pair.pay()
    block = pair.mine(pair.follower)
    pair.follower.crash()
    pair.follower.disk.torn_blocks[block.hash] = block.raw
    pair.follower.disk.damage(block.hash)
    pair.follower.start()
    pair.world.run_for(1)
    if not keeps_copies:
        pair.follower.node._parts.ledger.transfers.local.mined[block.hash].copies.clear()

    Forger(pair.inspector, pair.stage.random).reorganise(pair.follower, depth=1)
    pair.world.run_for(10)
    assert pair.broken_rules() == rules


@pytest.mark.parametrize(("is_reading", "is_reported"), [(False, True), (True, False)])
def test_idle_pause_is_reported_unless_the_node_has_read_from_the_peer_meanwhile(pair, is_reading, is_reported):
    (peer,) = pair.queries.peers()
    peer.paused_until_ns = NEVER

    for _ in range(20):
        pair.follower.count_padding(peer.peer_id, 1_000)  # padding is counted during a pause too
        if is_reading:
            peer.received.count(MessageType.PING, 10)
        pair.world.run_for(1)

    texts = [violation.text for violation in pair.inspector.violations]
    assert any("though it is not busy" in text for text in texts) is is_reported


def test_hostile_peer_may_stay_only_until_backpressure_has_ended(pair):
    pair.world.add("hostile", ["follower"]).start()
    pair.world.run_for(2)
    pair.inspector.links.expect_disconnect("hostile", pair.follower, "an invalid header")
    _, hostile = pair.queries.peers()
    hostile.paused_until_ns = pair.world.heap.now_ns + NS

    pair.world.run_for(10)
    assert pair.broken_rules() == set()
    pair.world.run_for(10)
    assert pair.broken_rules() == {"hostile-peer-believed"}


@pytest.mark.parametrize(("blocks", "rules"), [(1, {"hostile-peer-believed"}), (2, set())])
def test_liar_may_stay_only_if_new_blocks_have_outdated_its_header(pair, blocks, rules):
    pair.patch.setattr("pychain.sim.swarm.hostile.THRESHOLD_BLOCKS", 2)
    liar = pair.world.add("liar", ["follower"], participant=Liar(pair.inspector, [pair.follower]))
    liar.start()
    pair.world.run_for(LIES_S - 1)
    pair.stop_relay(liar)
    pair.world.run_for(2)

    for _ in range(blocks):
        pair.mine()
    pair.world.run_for(15)
    assert pair.broken_rules() == rules


@pytest.mark.parametrize("delay", ["latency_ns", "lag_ns", "jitter_ns"])
def test_block_may_be_late_on_a_link_with_any_extra_delay(pair, delay):
    network = pair.world.network
    network.set_one_way_link("miner", "follower", replace(network.link, **{delay: 600 * NS}))
    block = pair.mine(wait_s=10)
    assert pair.queries.tip.hash != block.hash
    assert pair.broken_rules() == set()


@pytest.mark.parametrize(
    ("ends", "rules"),
    [(("miner", "follower"), set()), (("follower", "miner"), set()), (("miner", "other"), {"slow-peer-dropped"})],
)
def test_slow_link_excuses_only_a_timeout_between_its_own_hosts(pair, ends, rules):
    network = pair.world.network
    network.set_one_way_link(*ends, replace(network.link, bytes_per_s=10_000))
    time_out_a_prompt_peer(pair)
    assert pair.broken_rules() == rules


def test_dead_link_to_another_peer_excuses_no_node_that_has_requested_nothing(pair):
    other = pair.world.add("other", ["follower"])
    other.start()
    pair.world.run_for(5)
    pair.world.silence(other)
    pair.stop_relay()
    pair.mine(wait_s=15)
    assert pair.broken_rules() == {"block-relay"}


def test_dead_link_to_another_peer_excuses_no_request_on_a_live_link(pair):
    other = pair.world.add("other", ["follower"])
    other.start()
    pair.world.run_for(5)
    pair.world.silence(other)

    # The follower receives the headers of a new branch, but its requests for the blocks are lost.
    pair.stop_relay(pair.follower)
    Forger(pair.inspector, pair.stage.random).reorganise(pair.miner, depth=1)
    pair.world.run_for(15)

    assert pair.queries.sync().in_flight > 0
    assert pair.broken_rules() == {"block-relay"}


def test_repaired_block_gives_its_holders_peers_only_one_further_minute(pair):
    pair.stop_relay()
    parent = pair.mine()
    pair.miner.disk.damage(parent.hash)
    assert pair.mine() is not None
    del pair.miner.store._broken[parent.hash]  # a repair

    # The parent was intact when it was announced, so its own deadline has not moved.
    pair.world.run_for(20)
    pair.inspector.violations.clear()
    pair.world.run_for(35)
    assert pair.broken_rules() == set()
    pair.world.run_for(30)
    assert pair.broken_rules() == {"block-relay"}


def test_relay_of_a_branch_may_take_one_more_commit_for_each_further_block(pair):
    pair.follower.disk.commit_ns = 10 * NS
    pair.stop_relay()
    Forger(pair.inspector, pair.stage.random).reorganise(pair.miner, depth=2)

    # One block would be due after 24 s, and this branch has three.
    pair.world.run_for(40)
    assert pair.broken_rules() == set()
    pair.world.run_for(15)
    assert pair.broken_rules() == {"block-relay"}


def test_nodes_have_not_settled_while_a_block_is_being_written(pair):
    hosts = [pair.miner, pair.follower]
    for host in hosts:
        host.disk.commit_ns = 3 * NS
    pair.mine(wait_s=1)
    assert not one_tip(hosts)
    pair.world.run_for(10)
    assert one_tip(hosts)


def test_damage_is_no_excuse_once_the_block_is_repaired(pair):
    pair.damage(pair.blocks[1])
    pair.inspector.run_checks()
    assert pair.world.faults.find_subjects(FaultKind.DAMAGE, "follower") == [pair.blocks[1].hash]

    pair.world.run_for(10)
    assert pair.world.faults.find_subjects(FaultKind.DAMAGE, "follower") == []
