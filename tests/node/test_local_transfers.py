"""A node keeps the transfers that were submitted to it until they are deep in the chain, or reports why it dropped
them.
"""

from __future__ import annotations

import random
import re
from random import Random

import pytest

from pychain.base.errors import DecodeError
from pychain.base.time import NS
from pychain.ledger.mempool import MempoolLimits
from pychain.ledger.store import Batch, StoreError
from pychain.node import local_table
from pychain.node.config import NodeConfig
from pychain.node.effects import Commit, VerifyTransfers
from pychain.node.events import Notice, TransferDropped
from pychain.node.inputs import Stop
from pychain.node.requests import DropTransfer, DropTransfers, Refused, SubmitBlock, SubmitTransfer
from pychain.p2p import saved
from pychain.testing.chainspec.forge import forge, genesis
from pychain.testing.chainspec.keys import signer
from pychain.testing.chainspec.network import Network
from pychain.testing.chainspec.wire import sha256d as txid
from tests.support.puppet import TRANSACTION, PeerHarness, forge_chain

COLD, HOT, SHOP, OTHER = map(signer, ("cold", "hot", "shop", "other"))
NETWORK = Network(allocations=((COLD.key, 10_000_000), (OTHER.key, 10_000_000)))
ROOT = genesis(NETWORK)
HOUR_S = 3600
TRANSFER_BYTES = 155
SAVE_WAIT_S = 61
"""Long enough for the node to save its tables, which it does once a minute."""


def pay(sender, sequence, recipient=SHOP, amount=1, fee=1000):
    return sender.transfer(NETWORK.genesis_hash, sequence, recipient.key, amount, fee)


FUNDING, SPENDING = pay(COLD, 0, HOT, 500_000), pay(HOT, 0, SHOP, 100_000)
"""`HOT` has no coins of its own, so `SPENDING` is valid only after `FUNDING`."""


class NodeWithChain:
    """A node, and the blocks that the test makes for it."""

    def __init__(self, **limits):
        self.config = lambda rulebook: NodeConfig(rulebook, mempool=MempoolLimits(**limits))
        self.harness = PeerHarness(NETWORK, config=self.config)
        self.blocks, self.block_count = [ROOT], 0

    @property
    def queries(self):
        return self.harness.node.queries

    def submit(self, *raws):
        for raw in raws:
            assert self.harness.request(SubmitTransfer(raw)) == txid(raw)

    def mine(self, *raws):
        self.block_count += 1
        self.blocks.append(forge(NETWORK, f"block {self.block_count}", self.blocks[-1], list(raws)))
        self.harness.start_request(SubmitBlock(self.blocks[-1].raw))

    def reorganise(self, depth, *raws):
        """Replace the last blocks by a longer branch, whose first block has `raws`."""
        del self.blocks[-depth:]
        self.mine(*raws)
        for _ in range(depth):
            self.mine()
        assert self.queries.tip.hash == self.blocks[-1].hash

    def restart(self, shutdown="crash"):
        if shutdown == "stop":
            self.harness.feed(Stop())
        self.harness.store.crash()
        self.harness = PeerHarness(NETWORK, store=self.harness.store, config=self.config, wall_s=self.harness.wall_s)

    def mempool(self):
        return [pending.transfer.raw for pending in self.queries.mempool.entries()]

    def pending(self, sender):
        """Returns the sender's pending transfers. They include deferred ones, which the mempool cannot hold yet."""
        return [pending.transfer.raw for pending in self.queries.pending.queue(sender.key)]

    def drop_reason(self, raw):
        dropped = self.queries.dropped(txid(raw))
        return dropped and dropped.reason

    def drop_events(self):
        return [(each.transfer.raw, each.reason) for each in self.harness.events if isinstance(each, TransferDropped)]

    def defer_spending(self):
        """Mine `FUNDING` and `SPENDING`, and disconnect both.

        `SPENDING` is then deferred: it is pending, but stays out of the mempool until it is funded again.
        """
        for raw in (FUNDING, SPENDING):
            self.submit(raw)
            self.mine(raw)
        self.reorganise(2)
        assert (self.mempool(), self.pending(HOT)) == ([FUNDING], [SPENDING])


restarts = pytest.mark.parametrize("restart", [None, "crash", "stop"])


# --- reorganisations


@restarts
def test_unfunded_transfer_stays_pending_and_returns_with_its_funding(restart):
    chain = NodeWithChain()
    chain.defer_spending()
    assert chain.drop_events() == []
    if restart:
        chain.restart(restart)
    assert chain.queries.pending.next_sequence(HOT.key) == 1
    assert txid(SPENDING) in chain.queries.pending
    chain.submit(SPENDING)
    assert chain.pending(HOT) == [SPENDING]
    listener = chain.harness.connect_peer()
    chain.mine(FUNDING)
    chain.harness.wait(30)
    assert chain.mempool() == [SPENDING]
    assert listener.all("inv") == [[TRANSACTION, [txid(SPENDING)]]]


@restarts
def test_transfers_beyond_the_account_limit_return_block_by_block(restart):
    chain, raws = NodeWithChain(), [pay(COLD, sequence) for sequence in range(150)]
    for start in range(0, 150, 50):
        chain.submit(*raws[start : start + 50])
        chain.mine(*raws[start : start + 50])
    if restart:
        chain.restart(restart)
    chain.reorganise(3)
    assert chain.pending(COLD) == raws
    assert chain.queries.pending.next_sequence(COLD.key) == 150
    # The mempool holds at most 64 transfers of one account.
    for start in (0, 64, 128):
        assert chain.mempool() == raws[start : start + 64]
        chain.mine(*chain.mempool())
    assert (chain.pending(COLD), chain.drop_events()) == ([], [])


@pytest.mark.parametrize(("depth", "is_kept"), [(100, True), (101, False)])
def test_mined_transfer_is_kept_for_100_blocks(depth, is_kept):
    chain = NodeWithChain()
    chain.mine(FUNDING)
    chain.submit(SPENDING)
    chain.mine(SPENDING)
    for _ in range(depth - 1):
        chain.mine()
    chain.restart("stop")
    chain.reorganise(depth + 1)
    assert chain.pending(HOT) == [SPENDING] * is_kept


@pytest.mark.parametrize("when", ["in the reorganisation", "in a later block", "in the mempool"])
def test_funding_conflict_drops_a_transfer_and_its_dependents(when):
    chain, from_shop, second = (
        NodeWithChain(),
        pay(SHOP, sequence=0, recipient=OTHER, amount=50_000),
        pay(HOT, 1, OTHER),
    )
    for raws in ([FUNDING], [SPENDING], [from_shop, second]):
        chain.submit(*raws)
        chain.mine(*raws)
    double_spend = pay(COLD, sequence=0, recipient=OTHER, amount=500_000, fee=5000)
    if when == "in the reorganisation":
        chain.reorganise(3, double_spend)
    else:
        chain.reorganise(3)
        assert chain.drop_events() == []
        chain.mine(double_spend) if when == "in a later block" else chain.submit(double_spend)
    expected = {FUNDING: "replaced" if when == "in the mempool" else "conflict"}
    expected |= dict.fromkeys((SPENDING, second, from_shop), "bad-tx-balance")
    assert sorted(chain.drop_events()) == sorted(expected.items())
    chain.restart()
    assert {raw: chain.drop_reason(raw) for raw in expected} == expected
    chain.mine(pay(OTHER, sequence=0, recipient=HOT, amount=500_000))
    assert (chain.pending(HOT), chain.queries.pending.next_sequence(HOT.key)) == ([], 0)


def test_fee_bump_of_the_funding_drops_nothing_else():
    chain, bumped = NodeWithChain(), pay(COLD, sequence=0, recipient=HOT, amount=500_000, fee=5000)
    chain.defer_spending()
    chain.submit(bumped)
    chain.mine(bumped)
    assert (chain.mempool(), chain.drop_events()) == ([SPENDING], [(FUNDING, "replaced")])


@restarts
@pytest.mark.parametrize(("amount", "recipient"), [(1, HOT), (1, SHOP), (900_000, SHOP)])
def test_third_party_cannot_get_an_unfunded_transfer_dropped(restart, amount, recipient):
    """A third party pays the unfunded account, and then replaces its own payment."""
    chain = NodeWithChain()
    chain.defer_spending()
    chain.harness.request(DropTransfer(txid(FUNDING)))
    if restart:
        chain.restart(restart)
    chain.submit(pay(OTHER, 0, HOT, amount), pay(OTHER, 0, recipient, amount, fee=5000))
    chain.mine(FUNDING)
    assert SPENDING in chain.mempool()


def test_third_party_payment_does_not_mask_missing_funding():
    chain = NodeWithChain()
    chain.defer_spending()
    chain.submit(pay(OTHER, sequence=0, recipient=HOT, amount=900_000))
    chain.harness.request(DropTransfer(txid(FUNDING)))
    chain.submit(pay(OTHER, 0, SHOP, fee=5000))
    assert chain.pending(HOT) == [SPENDING]


@pytest.mark.parametrize("source", ["a peer", "the saved mempool"])
def test_conflict_with_reorganised_funding_drops_a_transfer(source):
    chain = NodeWithChain()
    chain.mine(FUNDING)
    chain.submit(SPENDING)
    chain.reorganise(1)
    if source == "a peer":
        chain.harness.request(DropTransfer(txid(FUNDING)))
        chain.harness.connect_peer().say("txs", [FUNDING])
    else:
        chain.restart("stop")
    chain.mine(pay(COLD, 0, OTHER))
    assert chain.drop_reason(SPENDING) == "bad-tx-balance"


@pytest.mark.parametrize("count", [3, 150])
def test_deferred_transfers_all_report_the_reason_of_the_first_one(count):
    chain, raws = NodeWithChain(max_pending_per_account=200), [pay(HOT, sequence) for sequence in range(count)]
    chain.mine(FUNDING)
    chain.submit(*raws)
    chain.reorganise(1)
    assert {chain.queries.pending.obstacle(txid(raw)) for raw in raws} == {"bad-tx-balance"}


def test_replacement_of_a_deferred_transfer_releases_the_later_ones():
    chain, cheaper = NodeWithChain(), pay(HOT, 0, fee=2000)
    chain.mine(FUNDING)
    chain.submit(SPENDING, pay(HOT, 1))
    chain.reorganise(1, pay(OTHER, sequence=0, recipient=HOT, amount=10_000))
    chain.submit(cheaper)
    assert chain.mempool() == [FUNDING, cheaper, pay(HOT, 1)]


def test_deferred_transfer_is_not_offered_before_the_tip_is_durable():
    chain = NodeWithChain()
    chain.defer_spending()
    chain.harness.held_back = (Commit,)
    chain.mine(FUNDING)
    assert chain.mempool() == []
    chain.harness.release()
    assert chain.mempool() == [SPENDING]


def test_deferred_transfer_is_replaced_only_by_a_higher_fee():
    chain = NodeWithChain()
    chain.defer_spending()
    chain.mine(pay(OTHER, sequence=0, recipient=HOT, amount=10_000))
    assert chain.harness.request(SubmitTransfer(pay(HOT, 0))).code == "insufficient-fee"
    refused = chain.harness.request(SubmitTransfer(pay(HOT, 1)))
    assert refused.code == "bad-tx-sequence-gap"
    assert "keeps sequence 0" in refused.text
    chain.submit(pay(HOT, 0, fee=2000))
    assert (chain.pending(HOT), chain.drop_reason(SPENDING)) == ([pay(HOT, 0, fee=2000)], "replaced")


def test_disconnected_transfer_of_a_peer_returns_with_its_funding():
    chain = NodeWithChain()
    chain.mine(FUNDING)
    chain.mine(SPENDING)
    chain.reorganise(2)
    chain.restart("stop")
    assert chain.pending(HOT) == []
    chain.mine(FUNDING)
    assert chain.mempool() == [SPENDING]


# --- expiry and drops


@restarts
def test_deferred_transfer_expires_after_72_hours(restart):
    chain = NodeWithChain()
    chain.defer_spending()
    chain.harness.move_clock(chain.harness.wall_s + 71 * HOUR_S)
    if restart:
        chain.restart(restart)
    assert chain.pending(HOT) == [SPENDING]
    chain.harness.connect_chain_peer(chain.blocks[1:])
    chain.harness.move_clock(chain.harness.wall_s + 2 * HOUR_S)
    assert [chain.drop_reason(raw) for raw in (FUNDING, SPENDING)] == ["expired"] * 2
    assert chain.pending(HOT) == chain.mempool() == []


def restarted_after_four_days(*raws):
    """Returns a node whose transfers had become too old when it was stopped, without a turn to expire them."""
    chain = NodeWithChain()
    chain.submit(*raws)
    chain.harness.wall_s += 96 * HOUR_S
    chain.harness.mono_ns += 96 * HOUR_S * NS
    chain.restart("stop")
    return chain


@restarts
@pytest.mark.parametrize("offset_s", [-96 * HOUR_S, 96 * HOUR_S])
def test_wrong_clock_neither_expires_a_transfer_nor_keeps_it_longer(restart, offset_s):
    chain, relayed = NodeWithChain(), pay(OTHER, 0)
    chain.submit(FUNDING)
    chain.harness.connect_peer().say("txs", [relayed])
    chain.harness.wait(SAVE_WAIT_S)
    chain.harness.wall_s += offset_s
    for hours, pending in ((1, [FUNDING, relayed]), (70, [FUNDING, relayed]), (2, [relayed] if restart else [])):
        if restart:  # this begins the time of a peer's transfer anew
            chain.restart(restart)
        chain.harness.move_clock(chain.harness.wall_s + hours * HOUR_S)
        chain.harness.wait(1_000)
        assert sorted(chain.mempool()) == sorted(pending)
    assert chain.drop_reason(FUNDING) == "expired"


def test_expiry_after_a_start_waits_ten_minutes_for_a_peer():
    chain = restarted_after_four_days(FUNDING)
    chain.harness.wait(599)
    assert chain.mempool() == [FUNDING]
    chain.harness.wait(2)
    assert chain.drop_reason(FUNDING) == "expired"


@pytest.mark.parametrize("seconds_per_block", [0, 50])
def test_expiry_after_a_start_waits_for_the_end_of_the_sync(seconds_per_block):
    never_mined = pay(OTHER, 0)
    chain, blocks = restarted_after_four_days(FUNDING, never_mined), forge_chain(NETWORK, ROOT, 15)
    peer = chain.harness.connect_chain_peer([*blocks, forge(NETWORK, "last", blocks[-1], [FUNDING])], ready=False)
    peer.silent = {"want"}
    peer.greet()
    for block in peer.chain[1:]:
        chain.harness.wait(seconds_per_block)
        peer.serve(block.hash)
    chain.harness.wait(1)
    assert chain.drop_events() == [(never_mined, "expired")]


def woken_after_four_days(is_monotonic_clock_stopped, *raws):
    """Returns a node that has slept, and whose only peer has stopped answering in the meantime."""
    chain = NodeWithChain()
    chain.harness.connect_chain_peer().silent = {"get_headers"}
    chain.harness.wait(61)
    chain.submit(*raws)
    if is_monotonic_clock_stopped:
        chain.harness.wall_s += 96 * HOUR_S
    else:
        chain.harness.move_clock(chain.harness.wall_s + 96 * HOUR_S)
    chain.harness.wait(61)
    return chain


@pytest.mark.parametrize("is_monotonic_clock_stopped", [False, True])
def test_expiry_after_a_sleep_waits_until_the_node_has_caught_up(is_monotonic_clock_stopped):
    never_mined = pay(OTHER, 0)
    chain = woken_after_four_days(is_monotonic_clock_stopped, FUNDING, never_mined)
    assert chain.queries.peer_outage() is not None
    chain.harness.connect_chain_peer([forge(NETWORK, "mined meanwhile", ROOT, [FUNDING])])
    chain.harness.wait(6)
    assert chain.drop_events() == ([] if is_monotonic_clock_stopped else [(never_mined, "expired")])
    assert chain.queries.peer_outage() is None


def test_expiry_after_a_sleep_waits_ten_minutes_for_a_peer():
    chain = woken_after_four_days(False, FUNDING)
    # The helper has waited 61 s already, so the ten minutes end between these two checks.
    chain.harness.wait(530)
    assert chain.mempool() == [FUNDING]
    chain.harness.wait(10)
    assert chain.drop_reason(FUNDING) == "expired"


@pytest.mark.parametrize("origin", ["the API", "a peer"])
def test_dropped_transfer_does_not_return_from_the_saved_mempool(origin):
    chain, raws = NodeWithChain(), [pay(COLD, sequence) for sequence in range(3)]
    chain.submit(*raws) if origin == "the API" else chain.harness.connect_peer().say("txs", raws)
    chain.harness.wait(SAVE_WAIT_S)
    assert chain.harness.request(DropTransfer(txid(raws[1]))) is None
    chain.restart()
    chain.mine()
    assert chain.mempool() == raws[:1]
    assert [chain.drop_reason(raw) for raw in raws] == [None, "dropped", "dropped"]
    chain.submit(raws[1])
    assert (chain.mempool(), chain.drop_reason(raws[1])) == (raws[:2], None)


def test_saved_mempool_does_not_replace_a_newer_local_transfer():
    chain, evicted, local = NodeWithChain(max_bytes=TRANSFER_BYTES), pay(COLD, 0, fee=2000), pay(COLD, 0)
    chain.harness.connect_peer().say("txs", [evicted])
    chain.harness.wait(SAVE_WAIT_S)
    chain.submit(pay(OTHER, 0, fee=3000))
    chain.mine(*chain.mempool())
    chain.submit(local)
    chain.restart()
    assert chain.mempool() == [local]


@restarts
def test_dropped_transfer_is_relayed_for_a_peer_and_then_stays_pending(restart):
    chain = NodeWithChain()
    chain.submit(FUNDING)
    chain.harness.request(DropTransfer(txid(FUNDING)))
    if restart:
        chain.restart(restart)
    source, listener = chain.harness.connect_peer(), chain.harness.connect_peer()
    source.say("inv", TRANSACTION, [txid(FUNDING)])
    chain.harness.wait(5)
    assert source.wanted(TRANSACTION) == [txid(FUNDING)]
    source.say("txs", [FUNDING])
    chain.harness.wait(30)
    assert listener.all("inv") == [[TRANSACTION, [txid(FUNDING)]]]
    chain.restart()
    assert (chain.mempool(), chain.drop_reason(FUNDING)) == ([FUNDING], None)


def test_dropped_transfer_does_not_return_as_an_orphan():
    chain = NodeWithChain()
    chain.mine(FUNDING)
    chain.mine(SPENDING)
    chain.reorganise(2)
    chain.harness.held_back = (Commit,)  # so that the orphan is not retried before it is submitted
    chain.mine(FUNDING)
    chain.submit(SPENDING)
    chain.harness.request(DropTransfer(txid(SPENDING)))
    chain.harness.release()
    assert (chain.mempool(), chain.drop_reason(SPENDING)) == ([], "dropped")


@pytest.mark.parametrize("request_", [DropTransfer(txid(FUNDING)), DropTransfers(10)], ids=["drop", "revert"])
def test_discarded_transfer_stays_discarded_despite_a_stale_checkpoint(request_):
    chain = NodeWithChain()
    chain.submit(FUNDING)
    chain.mine(FUNDING)
    chain.restart("stop")
    chain.reorganise(1)
    chain.harness.request(request_)
    reason = chain.drop_reason(FUNDING)
    for _ in range(2):
        chain.restart()
        assert (chain.pending(COLD), chain.drop_reason(FUNDING)) == ([], reason)


def test_drop_also_removes_the_later_deferred_transfers():
    chain, later = NodeWithChain(), [pay(HOT, sequence) for sequence in (1, 2)]
    chain.mine(FUNDING)
    chain.submit(SPENDING, *later)
    chain.reorganise(1)
    # The totals are the number of transfers, and the sum of their amounts and fees.
    assert chain.queries.pending.totals(HOT.key) == (3, 103_002)
    chain.harness.request(DropTransfer(txid(later[0])))
    assert [chain.drop_reason(raw) for raw in (SPENDING, *later)] == [None, "dropped", "dropped"]
    assert chain.queries.pending.totals(HOT.key) == (1, 101_000)


@pytest.mark.parametrize("crashes", [False, True])
def test_replaced_transfer_that_was_mined_after_all_is_kept(crashes):
    chain, first, second = NodeWithChain(), pay(COLD, 0), pay(COLD, 1)
    chain.submit(first, second, pay(COLD, 0, fee=5000))
    chain.mine(first)
    if crashes:
        chain.restart()
    assert chain.drop_reason(first) is None
    chain.reorganise(1)
    assert sorted(chain.mempool()) == sorted([first, second])
    assert chain.pending(COLD) == [first, second]


def test_operator_drops_a_deferred_transfer():
    chain = NodeWithChain()
    chain.defer_spending()
    assert chain.harness.request(DropTransfer(txid(SPENDING))) is None
    chain.mine(FUNDING)
    assert (chain.mempool(), chain.drop_events()) == ([], [(SPENDING, "dropped")])


def test_dropping_all_transfers_forgets_local_ones_even_after_a_crash():
    chain = NodeWithChain()
    chain.defer_spending()
    chain.harness.request(DropTransfers(10))
    chain.restart()
    assert chain.pending(HOT) == chain.mempool() == []
    chain.harness.connect_peer().say("txs", [FUNDING])
    assert chain.mempool() == [FUNDING]


def test_evicted_transfer_has_its_reason_and_does_not_return():
    chain, cheap = NodeWithChain(max_bytes=TRANSFER_BYTES), pay(COLD, 0)
    chain.submit(cheap, pay(OTHER, 0, fee=2000))
    chain.mine(*chain.mempool())
    assert (chain.mempool(), chain.drop_reason(cheap)) == ([], "mempool-full")


def test_deferred_transfers_count_against_the_limit():
    chain = NodeWithChain(max_bytes=3 * TRANSFER_BYTES)
    chain.defer_spending()
    chain.submit(pay(COLD, 1))
    refused = chain.harness.request(SubmitTransfer(pay(COLD, 2)))
    assert refused.code == "mempool-full"
    assert "max_mempool_bytes" in refused.text
    chain.submit(pay(COLD, 1, fee=2000))


# --- repeated submissions


@pytest.mark.parametrize("first", ["the API", "a peer", "a peer, behind a forgery"])
def test_submission_during_the_signature_check_waits_for_it(first):
    chain = NodeWithChain()
    chain.harness.held_back = (VerifyTransfers,)
    if "forgery" in first:
        chain.harness.connect_peer().say("txs", [with_bad_signature(pay(COLD, 0, fee=200))])
    if first != "the API":
        chain.harness.connect_peer().say("txs", [FUNDING])
    requests = [chain.harness.start_request(SubmitTransfer(FUNDING)) for _ in range(20)]
    assert not chain.harness.answers
    chain.harness.release()
    assert {chain.harness.answers[request] for request in requests} == {txid(FUNDING)}
    chain.restart()
    assert chain.mempool() == [FUNDING]


def with_bad_signature(raw):
    return raw[:-40] + bytes([raw[-40] ^ 1]) + raw[-39:]


@pytest.mark.parametrize("code", ["bad-tx-signature", "stopping"])
def test_repeated_submissions_get_the_same_refusal(code):
    chain = NodeWithChain()
    chain.harness.held_back = (VerifyTransfers,)
    requests = [chain.harness.start_request(SubmitTransfer(with_bad_signature(FUNDING))) for _ in range(3)]
    chain.harness.feed(Stop()) if code == "stopping" else chain.harness.release()
    assert [chain.harness.answers[request].code for request in requests] == [code] * 3


# --- crashes


def test_transfer_whose_block_was_lost_in_a_crash_is_pending():
    chain = NodeWithChain()
    chain.submit(FUNDING)
    chain.harness.held_back = (Commit,)
    chain.harness.start_request(SubmitBlock(forge(NETWORK, "lost", ROOT, [FUNDING]).raw))
    chain.harness.wait(SAVE_WAIT_S)
    assert chain.mempool() == []
    chain.restart()
    assert (chain.queries.tip.height, chain.mempool()) == (0, [FUNDING])


def test_relayed_transfer_becomes_local_when_it_is_submitted():
    chain = NodeWithChain()
    chain.harness.connect_peer().say("txs", [FUNDING, pay(OTHER, 0)])
    chain.submit(FUNDING)
    chain.restart()
    assert chain.mempool() == [FUNDING]


def test_transfers_accepted_together_share_one_log_write(monkeypatch):
    chain, writes = NodeWithChain(), []
    monkeypatch.setattr(chain.harness.store.transfer_log, "append", lambda segment, data: writes.append(data))
    chain.harness.held_back = (VerifyTransfers,)
    for sequence in range(30):
        chain.harness.start_request(SubmitTransfer(pay(COLD, sequence)))
    chain.harness.release()
    assert len(chain.harness.answers) == 30
    assert len(writes) == 2, "the first signature is checked at once, and the others together"


def test_transfer_that_cannot_be_written_is_refused_and_not_announced(monkeypatch):
    def fail(segment, data):
        raise StoreError("the disk is full")

    chain = NodeWithChain()
    peer = chain.harness.connect_peer(inbound=False)
    monkeypatch.setattr(chain.harness.store.transfer_log, "append", fail)
    assert isinstance(chain.harness.request(SubmitTransfer(FUNDING)), Refused)
    assert (chain.harness.stopped.fault, peer.all("inv")) == ("the disk is full", [])


@pytest.mark.parametrize("cut", [1, 100, 185])
def test_truncated_log_keeps_its_complete_records(cut):
    chain, raws = NodeWithChain(), [pay(COLD, sequence) for sequence in range(3)]
    chain.submit(*raws[:2])
    log = chain.harness.store.transfer_log
    ((number, data),) = log.segments().items()
    log.discard(number + 1)
    log.append(number, data[:-cut])
    chain.restart()
    assert chain.mempool() == raws[:1]
    assert not [each for each in chain.harness.events if isinstance(each, Notice) and each.level == "warning"]
    chain.submit(*raws[1:])
    chain.restart()
    assert chain.mempool() == raws


def test_damaged_log_is_reported():
    chain = NodeWithChain()
    chain.submit(FUNDING)
    chain.harness.store.transfer_log.append(0, (5).to_bytes(4, "big") + b"noise")
    chain.restart()
    assert chain.mempool() == [FUNDING]
    assert any(isinstance(each, Notice) and "log of local transfers" in each.text for each in chain.harness.events)


def test_flipped_bit_in_the_log_loses_at_most_one_entry_and_is_reported():
    raws, rng = [pay(COLD, sequence) for sequence in range(3)], random.Random(1)
    for flip in range(24):
        chain = NodeWithChain()
        for raw in raws:
            chain.submit(raw)
        log = chain.harness.store.transfer_log
        ((number, data),) = log.segments().items()
        # The first flips hit each byte of each entry's length.
        lengths = [found.start() - back for found in re.finditer(b"pychain own log", data) for back in (1, 2, 3, 4)]
        damaged = bytearray(data)
        damaged[lengths[flip] if flip < len(lengths) else rng.randrange(len(data))] ^= 1 << rng.randrange(8)
        log.discard(number + 1)
        log.append(number, bytes(damaged))
        chain.restart()
        kept = [each.transfer.raw for each in chain.harness.node._parts.ledger.transfers.local.unmined.values()]
        is_reported = any(isinstance(each, Notice) and "log of local" in each.text for each in chain.harness.events)
        assert set(kept) <= set(raws)
        assert len(kept) == len(raws) - is_reported, flip


def test_checkpoints_keep_the_log_short_and_a_stop_empties_it(monkeypatch):
    monkeypatch.setattr(local_table, "MIN_LOG_BYTES", 2000)
    chain, raws = NodeWithChain(), [pay(COLD, sequence) for sequence in range(60)]
    for raw in raws:
        chain.submit(raw)
        chain.mine(raw)
        assert sum(map(len, chain.harness.store.transfer_log.segments().values())) < 2500
    chain.restart()
    chain.reorganise(60)
    assert len(chain.harness.node._parts.ledger.transfers.local.unmined) == 60
    chain.harness.feed(Stop())
    assert chain.harness.store.transfer_log.segments() == {}


def test_log_stays_until_its_checkpoint_is_durable():
    chain = NodeWithChain()
    chain.harness.held_back = (Commit,)
    chain.harness.start_request(SubmitBlock(forge_chain(NETWORK, ROOT, 1)[0].raw))
    chain.submit(FUNDING)
    chain.harness.wait(SAVE_WAIT_S)
    chain.harness.execute_oldest_held()  # commits the block, so that only the checkpoint's commit is unfinished
    chain.restart()
    assert chain.mempool() == [FUNDING]


def test_reorganisation_missing_from_the_log_is_detected_at_startup():
    chain = NodeWithChain()
    chain.mine(FUNDING)
    chain.submit(SPENDING)
    chain.mine(SPENDING)
    chain.restart("stop")
    chain.reorganise(2)
    # Discard every segment of the log.
    chain.harness.store.transfer_log.discard(2**32)
    chain.restart()
    chain.harness.wait(1)
    assert chain.pending(HOT) == [SPENDING]


def test_version_1_table_identifies_the_local_transfers():
    chain = NodeWithChain()
    tables = {
        "own": saved.dump(b"pychain own transfers 1\n", [txid(FUNDING)]),
        "mempool": saved.dump(b"pychain mempool 1\n", [FUNDING, pay(OTHER, 0)]),
    }
    chain.harness.store.commit(Batch(tables=tables))
    chain.restart()
    assert chain.mempool() == [FUNDING, pay(OTHER, 0)]
    assert list(chain.harness.node._parts.ledger.transfers.local.unmined) == [txid(FUNDING)]


@pytest.mark.parametrize("content", [[b"short"], 7, [0, [[b"no transfer", 0]], []], [0, [], [[b"hash", 1, []]]]])
@pytest.mark.parametrize("version", [1, 2])
def test_malformed_table_raises_decode_error(version, content):
    with pytest.raises(DecodeError):
        NodeWithChain().harness.node._parts.tables.local.load(
            saved.dump(b"pychain own transfers %d\n" % version, content)
        )


# --- random histories


class RandomHistory:
    """Pays, replaces, drops, mines and reorganises at random, with three accounts of which each funds the next."""

    def __init__(self, seed):
        self.random, self.chain = Random(seed), NodeWithChain(max_pending_per_account=4)
        self.accepted = []

    def statuses(self):
        queries = self.chain.queries
        return [queries.transaction(key) or key in queries.pending or queries.dropped(key) for key in self.accepted]

    def obstacles(self):
        return [self.chain.queries.pending.obstacle(key) for key in self.accepted]

    def sign(self, *, is_mined_next=False):
        """Returns a random transfer, and whether its sender's balance covers it."""
        sender, recipient = self.random.choice([(COLD, HOT), (HOT, SHOP), (SHOP, OTHER)])
        account = self.chain.queries.account(sender.key)
        last = account.sequence if is_mined_next else self.chain.queries.pending.next_sequence(sender.key)
        sequence = self.random.choice([last, last, self.random.randint(account.sequence, last)])
        amount, fee = 1 + account.balance // self.random.randint(2, 20), self.random.randint(200, 5000)
        raw = pay(sender, sequence, self.random.choice([recipient, recipient, OTHER]), amount, fee)
        return raw, amount + fee <= account.balance

    def step(self):
        chain, action = self.chain, self.random.choice(["pay"] * 4 + ["mine", "conflict", "undo", "drop", "save"])
        if action == "pay":
            raw, _ = self.sign()
            if not isinstance(chain.harness.request(SubmitTransfer(raw)), Refused):
                self.accepted.append(txid(raw))
        elif action == "mine":
            chain.mine(
                *[each.transfer.raw for one in (COLD, HOT, SHOP) for each in chain.queries.mempool.queue(one.key)]
            )
        elif action == "conflict":
            raw, is_funded = self.sign(is_mined_next=True)
            chain.mine(*[raw] * is_funded)
        elif action == "undo" and len(chain.blocks) > 1:
            chain.reorganise(self.random.randint(1, min(6, len(chain.blocks) - 1)))
        elif action == "drop" and self.accepted:
            chain.harness.request(DropTransfer(self.random.choice(self.accepted)))
        elif action == "save":
            chain.harness.wait(SAVE_WAIT_S)


@pytest.mark.parametrize("seed", range(4))
def test_statuses_are_the_same_after_a_restart(seed):
    history = RandomHistory(seed)
    for _ in range(12):
        for _ in range(6):
            history.step()
        statuses, obstacles = history.statuses(), history.obstacles()
        assert None not in statuses
        shutdown = history.random.choice(["crash", "crash", "stop"])
        history.chain.restart(shutdown)
        history.chain.harness.wait(1)
        assert history.statuses() == statuses
        # A crash may lose a transfer that is not local, and so leave a gap.
        assert shutdown == "crash" or history.obstacles() == obstacles
