"""Transfer relay: one announcer is asked at a time, cheap checks come first, and new transfers are announced once."""

from __future__ import annotations

from collections.abc import Sequence
from hashlib import sha256

import pytest

from pychain.ledger.mempool import MempoolLimits
from pychain.node.config import NodeConfig
from pychain.node.effects import VerifyTransfers
from pychain.node.events import TransferAccepted, TransferDropped
from pychain.node.inputs import Stop
from pychain.node.requests import Refused, SubmitTransfer
from pychain.testing.chainspec import wire
from pychain.testing.chainspec.forge import forge, genesis
from pychain.testing.chainspec.keys import Signer, signer
from pychain.testing.chainspec.network import Network
from tests.support.puppet import TRANSACTION, PeerHarness, Puppet, ReceivedMessage, forge_chain, message

ALICE, BOB, CAROL = signer("alice"), signer("bob"), signer("carol")
UNFUNDED = signer("poor")
NETWORK = Network(allocations=((ALICE.key, 10_000_000), (BOB.key, 10_000_000), (CAROL.key, 10_000_000)))
ROOT = genesis(NETWORK)
REQUEST_TIMEOUT_S = 2
"""The time that one announcer has to deliver a transaction."""


def pay(sender: Signer, sequence: int, fee: int = 1000, amount: int = 1) -> bytes:
    return sender.transfer(NETWORK.genesis_hash, sequence, BOB.key, amount, fee)


def with_bad_signature(raw: bytes) -> bytes:
    """Returns the same transfer with an invalid signature."""
    return raw[:-64] + bytes(64)


def txid(raw: bytes) -> bytes:
    return wire.sha256d(raw)


@pytest.fixture
def harness() -> PeerHarness:
    return PeerHarness(NETWORK)


def mempool(harness: PeerHarness) -> list[bytes]:
    """Returns the raw transfers in the mempool, in the order of their arrival."""
    return [pending.transfer.raw for pending in harness.node.queries.mempool.entries()]


def misbehaviour_score(harness: PeerHarness, peer: Puppet) -> int:
    return harness.node.queries.misbehaviour_points(peer.peer, harness.now)


def announced_to(peer: Puppet) -> list[bytes]:
    """Returns the txids that the node announced to this peer, in order."""
    return [announced for fields in peer.all("inv") if fields[0] == TRANSACTION for announced in fields[1]]


class TransferSource(Puppet):
    """Announces transfers and delivers them on request."""

    raws: dict[bytes, bytes]

    def on_message(self, received: ReceivedMessage) -> None:
        if received.name == "want" and received.fields[0] == TRANSACTION:
            self.say("txs", [self.raws[wanted] for wanted in received.fields[1] if wanted in self.raws])

    def announce_transfers(self, raws: Sequence[bytes]) -> None:
        self.raws = {txid(raw): raw for raw in raws}
        self.say("inv", TRANSACTION, list(self.raws))


def connect_source(harness: PeerHarness, *, inbound: bool = True) -> TransferSource:
    return harness.connect(TransferSource, inbound=inbound)


# --- requests


def test_announced_transfer_is_requested_accepted_and_relayed(harness: PeerHarness) -> None:
    source, others = connect_source(harness), [harness.connect_peer() for _ in range(5)]
    raws = [pay(ALICE, sequence) for sequence in range(20)]
    source.announce_transfers(raws)
    assert mempool(harness) == raws
    harness.wait(20)
    for peer in others:
        assert announced_to(peer) == [txid(raw) for raw in raws], "each transfer is announced once, in sequence order"
    assert announced_to(source) == []


def test_transfer_refused_for_a_gap_is_requested_when_announced_later(harness: PeerHarness) -> None:
    first, second = pay(ALICE, 0), pay(ALICE, 1)
    assert isinstance(harness.request(SubmitTransfer(second)), Refused)
    source = connect_source(harness)
    source.announce_transfers([first])
    source.announce_transfers([second])
    assert mempool(harness) == [first, second]


def test_announcers_are_asked_one_at_a_time_until_one_delivers(harness: PeerHarness) -> None:
    silent = [harness.connect_peer() for _ in range(3)]
    raw = pay(ALICE, 0)
    for peer in silent:
        peer.say("inv", TRANSACTION, [txid(raw)])
    honest = connect_source(harness)
    honest.announce_transfers([raw])
    asked = [peer for peer in silent if peer.wanted(TRANSACTION)]
    assert asked == silent[:1]
    while not mempool(harness):
        harness.wait(REQUEST_TIMEOUT_S)
        now_asked = [peer for peer in silent if peer.wanted(TRANSACTION)]
        assert len(now_asked) == len(asked) + (not mempool(harness))
        asked = now_asked
    assert mempool(harness) == [raw]
    harness.wait(60)
    assert [peer for peer in silent if peer.wanted(TRANSACTION)] == asked


def test_next_announcer_is_asked_at_once_after_missing_or_close(harness: PeerHarness) -> None:
    first, second = harness.connect_peer(), harness.connect_peer()
    raw = pay(ALICE, 0)
    for peer in (first, second):
        peer.say("inv", TRANSACTION, [txid(raw)])
    honest = connect_source(harness)
    honest.announce_transfers([raw])
    first.say("missing", TRANSACTION, [txid(raw)])
    assert bool(second.wanted(TRANSACTION)) != bool(mempool(harness)), (
        "exactly one of the other two announcers is asked"
    )
    second.leave()
    assert mempool(harness) == [raw]


def test_outbound_announcer_is_asked_before_inbound_ones(harness: PeerHarness) -> None:
    """Of two announcers that could be next, the outbound peer is asked before the inbound one."""
    first, inbound, outbound = harness.connect_peer(), harness.connect_peer(), harness.connect_peer(inbound=False)
    for peer in (first, inbound, outbound):
        peer.say("inv", TRANSACTION, [txid(b"x")])
    harness.wait(REQUEST_TIMEOUT_S)
    assert outbound.wanted(TRANSACTION)
    assert not inbound.wanted(TRANSACTION)


def test_unrelated_transfer_does_not_satisfy_a_request(harness: PeerHarness) -> None:
    liar = harness.connect_peer()
    wanted, other = pay(ALICE, 0), pay(CAROL, 0)
    liar.say("inv", TRANSACTION, [txid(wanted)])
    honest = connect_source(harness)
    honest.announce_transfers([wanted])
    liar.say("txs", [other])
    assert mempool(harness) == [other]
    harness.wait(REQUEST_TIMEOUT_S)
    assert mempool(harness) == [other, wanted]


def test_burst_is_handled_in_turns_and_its_excess_is_dropped(harness: PeerHarness) -> None:
    """Two thousand unrequested transfers arrive in one read. The node queues 1,000 and handles 256 in each turn."""
    peer = harness.connect_peer()
    raws = [UNFUNDED.transfer(NETWORK.genesis_hash, number, BOB.key, amount=1, fee=1000) for number in range(50)] * 40
    queued = []
    harness.after_each_input(lambda: queued.append(harness.node._parts.ledger.transfers._arrived.count(peer.peer)))
    peer.send(message("txs", raws[:1000]) + message("txs", raws[1000:]))
    assert queued[0] == 1000 - 256
    assert queued[-1] == 0
    assert len(queued) < 8
    assert peer.closed is None


# --- checking


def verifications(harness: PeerHarness) -> list[bytes]:
    """Returns the txids of the transfers whose signature checks are held back."""
    return [t.txid for effect in harness.held if isinstance(effect, VerifyTransfers) for t in effect.transfers]


def test_unfunded_transfer_costs_no_signature_check(harness: PeerHarness) -> None:
    harness.held_back = (VerifyTransfers,)
    peer = harness.connect_peer()
    for number in range(100):
        unfunded = Signer(sha256(str(number).encode()).digest())
        peer.say("txs", [unfunded.transfer(NETWORK.genesis_hash, 0, BOB.key, amount=0, fee=1000)])
    assert verifications(harness) == []
    assert misbehaviour_score(harness, peer) == 0


@pytest.mark.parametrize(
    ("raw", "reason"),
    [
        (pay(ALICE, 0, fee=154), "below the relay fee"),
        (pay(ALICE, 0, amount=10**7), "not covered"),
        (pay(ALICE, 64), "too far ahead"),
        (pay(ALICE, 1), "waits for its predecessor"),
    ],
)
def test_unminable_transfer_costs_no_signature_check(harness: PeerHarness, raw: bytes, reason: str) -> None:
    harness.held_back = (VerifyTransfers,)
    peer = harness.connect_peer()
    peer.say("txs", [with_bad_signature(raw)])
    assert verifications(harness) == [], reason
    assert misbehaviour_score(harness, peer) == 0


def test_balance_must_cover_pending_transfers_before_a_signature_check(harness: PeerHarness) -> None:
    harness.held_back = (VerifyTransfers,)
    peer = harness.connect_peer()
    raws = [pay(ALICE, sequence, amount=4_000_000) for sequence in range(3)]
    peer.say("txs", raws)
    assert verifications(harness) == [txid(raw) for raw in raws[:2]]


@pytest.mark.parametrize("raw", [b"\x01", b"\x01" * 700, wire.coinbase(1, bytes(32), 5), pay(ALICE, 2**64 - 1)])
def test_malformed_transfer_disconnects_its_sender(harness: PeerHarness, raw: bytes) -> None:
    peer = harness.connect_peer()
    peer.say("txs", [raw])
    assert peer.farewell is not None
    assert peer.farewell[0] == "misbehaviour"
    assert mempool(harness) == []


def test_forged_signature_disconnects_its_sender_without_blocking_the_txid(harness: PeerHarness) -> None:
    peer = harness.connect_peer()
    raw = pay(ALICE, 0)
    peer.say("txs", [with_bad_signature(raw)])
    assert peer.farewell is not None
    assert "bad-tx-signature" in peer.farewell[1]
    harness.connect_peer().say("txs", [raw])
    assert mempool(harness) == [raw]


@pytest.mark.parametrize("origin", ["peer", "request"])
def test_forgery_being_verified_does_not_hide_the_real_transfer(harness: PeerHarness, origin: str) -> None:
    harness.held_back = (VerifyTransfers,)
    raw = pay(ALICE, 0)
    harness.connect_peer().say("txs", [with_bad_signature(raw)])
    request_id = 0
    if origin == "peer":
        harness.connect_peer().say("txs", [raw])
    else:
        request_id = harness.start_request(SubmitTransfer(raw))
    assert harness.answers == {}
    harness.release()
    assert mempool(harness) == [raw]
    if origin == "request":
        assert harness.answers.pop(request_id) == txid(raw)


def test_conflicting_submissions_are_bounded_and_all_answered(harness: PeerHarness) -> None:
    """Twelve transfers have the same sequence. One is verified, eight wait for its result, and three find no room."""
    harness.held_back = (VerifyTransfers,)
    raws = [pay(ALICE, 0, fee=1000 + number) for number in range(12)]
    request_ids = [harness.start_request(SubmitTransfer(raw)) for raw in raws]
    harness.release()
    answers = [harness.answers.pop(request) for request in request_ids]
    assert answers[0] == txid(raws[0])
    assert [answer.code for answer in answers if isinstance(answer, Refused)].count("conflict") == 3
    assert [answer.code for answer in answers if isinstance(answer, Refused)].count("insufficient-fee") == 8
    assert harness.answers == {}


def test_orphan_transfer_is_accepted_when_its_gap_is_filled(harness: PeerHarness) -> None:
    peer = harness.connect_peer()
    raws = [pay(ALICE, sequence) for sequence in range(5)]
    for raw in reversed(raws[1:]):
        peer.say("txs", [raw])
    assert mempool(harness) == []
    assert misbehaviour_score(harness, peer) == 0
    harness.connect_peer().say("txs", [raws[0]])
    assert mempool(harness) == raws


def test_block_can_fill_a_sequence_gap(harness: PeerHarness) -> None:
    raws = [pay(ALICE, sequence) for sequence in range(2)]
    harness.connect_peer().say("txs", [raws[1]])
    harness.connect_peer().say("block", forge(NETWORK, "filler", ROOT, [raws[0]]).raw)
    assert harness.node.queries.tip.height == 1
    assert mempool(harness) == [raws[1]]


def test_orphan_transfer_is_not_requested_again(harness: PeerHarness) -> None:
    harness.connect_peer().say("txs", [pay(ALICE, 1)])
    other = harness.connect_peer()
    other.say("inv", TRANSACTION, [txid(pay(ALICE, 1))])
    assert other.wanted(TRANSACTION) == []


def test_forged_orphans_do_not_displace_real_ones(harness: PeerHarness) -> None:
    raws = [pay(ALICE, sequence) for sequence in range(3)]
    forger = harness.connect_peer()
    for number in range(300):
        forger.say("txs", [with_bad_signature(pay(ALICE, 1 + number % 63, fee=2000 + number))])
    honest = harness.connect_peer()
    for raw in reversed(raws):
        honest.say("txs", [raw])
    assert mempool(harness) == raws
    assert forger.closed
    assert len(harness.node._parts.ledger.transfers._held._orphans) <= 256
    assert honest.closed is None


def test_peer_cannot_evict_the_orphans_of_another_peer(harness: PeerHarness) -> None:
    raws = [pay(ALICE, sequence) for sequence in range(2)]
    honest = harness.connect_peer()
    honest.say("txs", [raws[1]])
    flooder = harness.connect_peer()
    for sender in (BOB, CAROL):
        for sequence in range(1, 64):
            flooder.say("txs", [with_bad_signature(pay(sender, sequence, fee=3000 + extra)) for extra in range(20)])
    honest.say("txs", [raws[0]])
    assert mempool(harness) == raws


def test_sender_of_a_forged_orphan_is_penalised_later(harness: PeerHarness) -> None:
    """The signature is checked when the gap is filled, and the node still knows the sender then."""
    forger = harness.connect_peer()
    forger.say("txs", [with_bad_signature(pay(ALICE, 1))])
    assert forger.closed is None
    harness.connect_peer().say("txs", [pay(ALICE, 0)])
    assert forger.farewell is not None
    assert "bad-tx-signature" in forger.farewell[1]


def test_refused_transfer_is_not_requested_until_the_next_tip(harness: PeerHarness) -> None:
    raw = pay(ALICE, 0, fee=1)
    harness.connect_peer().say("txs", [raw])
    announcing_peer = harness.connect_peer()
    announcing_peer.say("inv", TRANSACTION, [txid(raw)])
    assert announcing_peer.wanted(TRANSACTION) == []
    harness.connect_peer().say("block", forge(NETWORK, "next", ROOT).raw)
    announcing_peer.say("inv", TRANSACTION, [txid(raw)])
    assert announcing_peer.wanted(TRANSACTION) == [txid(raw)]


def test_set_of_refused_transfers_is_bounded(harness: PeerHarness, monkeypatch: pytest.MonkeyPatch) -> None:
    """The set keeps at least `RECENT_REJECTS` txids, and at most twice as many."""
    monkeypatch.setattr("pychain.ledger.mempool.intake.RECENT_REJECTS", 100)
    harness.connect_peer().say("txs", [pay(UNFUNDED, sequence, fee=1) for sequence in range(500)])
    assert 100 <= len(harness.node._parts.ledger.transfers._rejected) <= 200
    assert mempool(harness) == []


# --- announcing


def test_transfer_is_not_announced_to_its_sender(harness: PeerHarness) -> None:
    raw = pay(ALICE, 0)
    source, announcer, listener = connect_source(harness), harness.connect_peer(), harness.connect_peer()
    announcer.say("inv", TRANSACTION, [txid(raw)])
    source.announce_transfers([raw])
    harness.wait(REQUEST_TIMEOUT_S)
    harness.wait(20)
    assert announced_to(listener) == [txid(raw)]
    assert announced_to(announcer) == []
    assert announced_to(source) == []


def test_mempool_is_announced_to_a_new_peer(harness: PeerHarness) -> None:
    connect_source(harness).announce_transfers([pay(ALICE, 0)])
    harness.wait(20)
    late = harness.connect_peer()
    harness.wait(20)
    assert announced_to(late) == [txid(pay(ALICE, 0))]


def test_replacement_is_announced_and_the_replaced_transfer_not_served(harness: PeerHarness) -> None:
    old, new = pay(ALICE, 0), pay(ALICE, 0, fee=2000)
    listener = harness.connect_peer()
    connect_source(harness).announce_transfers([old])
    harness.wait(20)
    connect_source(harness).announce_transfers([new])
    harness.wait(20)
    assert mempool(harness) == [new]
    assert announced_to(listener) == [txid(old), txid(new)]
    listener.say("want", TRANSACTION, [txid(old), txid(new)])
    assert listener.all("txs") == [[[new]]]
    assert listener.all("missing") == [[TRANSACTION, [txid(old)]]]


def test_transfer_replaced_before_its_announcement_is_never_announced(harness: PeerHarness) -> None:
    old, new = pay(ALICE, 0), pay(ALICE, 0, fee=2000)
    listener = harness.connect_peer()
    harness.connect_peer().say("txs", [old, new])
    harness.connect_peer().say("txs", [new])
    harness.wait(20)
    assert announced_to(listener) == [txid(new)]


def test_transfer_below_a_peers_fee_filter_is_not_announced(harness: PeerHarness) -> None:
    filtering, unfiltered = harness.connect_peer(), harness.connect_peer()
    filtering.say("fee_filter", 10_000)
    cheap, expensive = pay(ALICE, 0), pay(CAROL, 0, fee=10_000)
    connect_source(harness).announce_transfers([cheap, expensive])
    harness.wait(20)
    assert announced_to(filtering) == [txid(expensive)]
    assert sorted(announced_to(unfiltered)) == sorted([txid(cheap), txid(expensive)])


def test_fee_filter_sent_to_peers_is_the_relay_fee() -> None:
    harness = PeerHarness(NETWORK, config=lambda rulebook: NodeConfig(rulebook, mempool=MempoolLimits(relay_fee=7_000)))
    assert harness.connect_peer().all("fee_filter") == [[7_000]]


def test_reorganisation_restores_transfers_and_announces_them(harness: PeerHarness) -> None:
    kept, conflicted, mined_again = pay(ALICE, 0), pay(CAROL, 0), pay(BOB, 0)
    first = forge(NETWORK, "first", ROOT, [kept, conflicted, mined_again])
    harness.connect_peer().say("block", first.raw)
    assert harness.node.queries.tip.hash == first.hash
    listener = harness.connect_peer()
    conflicting = CAROL.transfer(NETWORK.genesis_hash, 0, ALICE.key, amount=9, fee=1000)
    fork = forge(NETWORK, "fork", ROOT, [conflicting, mined_again])
    harness.connect_chain_peer([fork, *forge_chain(NETWORK, fork, 1)])
    assert harness.node.queries.tip.height == 2
    assert mempool(harness) == [kept]
    harness.wait(20)
    assert announced_to(listener) == [txid(kept)]
    dropped = [event.transfer.txid for event in harness.events if isinstance(event, TransferDropped)]
    assert dropped == [txid(conflicted)]
    listener.say("want", TRANSACTION, [txid(kept)])
    assert listener.all("txs") == [[[kept]]]


def test_disconnected_transfers_return_ahead_of_their_pending_successors(harness: PeerHarness) -> None:
    """Three were mined and three more are pending; the block of the first three is disconnected."""
    peer = harness.connect_peer()
    raws = [pay(ALICE, sequence) for sequence in range(6)]
    peer.say("block", forge(NETWORK, "first", ROOT, raws[:3]).raw)
    for raw in raws[3:]:
        peer.say("txs", [raw])
    assert mempool(harness) == raws[3:]
    harness.connect_chain_peer(forge_chain(NETWORK, ROOT, 2))
    assert harness.node.queries.tip.height == 2
    assert mempool(harness) == raws


def test_mined_transfer_is_neither_announced_nor_accepted_again(harness: PeerHarness) -> None:
    raw = pay(ALICE, 0)
    listener = harness.connect_peer()
    connect_source(harness).announce_transfers([raw])
    harness.connect_peer().say("block", forge(NETWORK, "miner", ROOT, [raw]).raw)
    assert mempool(harness) == []
    harness.wait(20)
    assert announced_to(listener) == []
    assert not any(isinstance(event, TransferDropped) for event in harness.events)
    harness.connect_peer().say("txs", [raw])
    assert mempool(harness) == []


def test_transfers_are_not_requested_during_a_sync(harness: PeerHarness) -> None:
    chain = forge_chain(NETWORK, ROOT, 20)
    stalling = harness.connect_chain_peer(chain, ready=False)
    stalling.silent = {"want"}
    stalling.greet()
    source = connect_source(harness)
    source.announce_transfers([pay(ALICE, 0)])
    assert source.wanted(TRANSACTION) == []
    source.say("txs", [pay(ALICE, 0)])
    assert mempool(harness) == []
    for block in chain:
        stalling.serve(block.hash)
    source.announce_transfers([pay(ALICE, 0)])
    assert mempool(harness) == [pay(ALICE, 0)]


# --- across a restart


def test_transfers_awaiting_signature_checks_survive_a_stop(harness: PeerHarness) -> None:
    """A clean stop loses neither pending transfers nor those on the way into the mempool."""
    harness.connect_peer().say("txs", [pay(ALICE, 0)])
    harness.held_back = (VerifyTransfers,)
    harness.connect_peer().say("txs", [pay(ALICE, 1), pay(CAROL, 0)])
    harness.feed(Stop())
    assert harness.stopped is not None
    restarted = PeerHarness(NETWORK, store=harness.store)
    assert mempool(restarted) == [pay(ALICE, 0), pay(ALICE, 1), pay(CAROL, 0)]


def test_saved_mempool_is_restored_completely() -> None:
    harness = PeerHarness(NETWORK)
    senders = [ALICE, CAROL, BOB]
    raws = [pay(sender, sequence) for sequence in range(64) for sender in senders]
    harness.connect_peer().say("txs", raws)
    assert len(mempool(harness)) == 192
    # The node saves its mempool once a minute.
    harness.wait(61)
    restarted = PeerHarness(NETWORK, store=harness.store)
    assert sorted(mempool(restarted)) == sorted(raws)
    assert sum(isinstance(event, TransferAccepted) for event in restarted.events) == len(raws)


def test_transfer_is_announced_again_after_its_block_is_disconnected(harness: PeerHarness) -> None:
    """The peer may have mined blocks in the meantime, and lost the transfer with them."""
    raw = pay(ALICE, 0)
    listener = harness.connect_peer()
    connect_source(harness).announce_transfers([raw])
    harness.wait(20)
    assert announced_to(listener) == [txid(raw)]
    harness.connect_peer().say("block", forge(NETWORK, "first", ROOT, [raw]).raw)
    assert mempool(harness) == []
    harness.connect_chain_peer(forge_chain(NETWORK, ROOT, 2))
    assert mempool(harness) == [raw]
    harness.wait(20)
    assert announced_to(listener) == [txid(raw)] * 2


def test_want_from_a_peer_opens_its_announcement_window(monkeypatch: pytest.MonkeyPatch) -> None:
    """Only one announcement may be unacknowledged here. A `want` from an old peer counts as an acknowledgement."""
    monkeypatch.setattr("pychain.p2p.limits.MAX_UNACKNOWLEDGED", 1)
    monkeypatch.setattr("pychain.p2p.limits.UNREQUESTED_NS", 3600 * 10**9)
    harness = PeerHarness(NETWORK)
    source, peer, raws = harness.connect_peer(), harness.connect_peer(inbound=False), [pay(ALICE, 0), pay(ALICE, 1)]
    for raw in raws:
        source.say("txs", [raw])
        harness.wait(3)
    assert announced_to(peer) == [txid(raws[0])]
    peer.say("want", TRANSACTION, announced_to(peer))
    assert announced_to(peer) == list(map(txid, raws))
