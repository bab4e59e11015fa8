"""A node gets the transfers that it has missed, and helps its peers to get theirs, within bounds."""

from __future__ import annotations

import pytest

from pychain.ledger.mempool import MempoolLimits
from pychain.node.config import NodeConfig
from pychain.node.requests import SubmitBlock
from pychain.p2p import limits
from pychain.testing.chainspec.forge import forge, genesis
from pychain.testing.chainspec.keys import signer
from pychain.testing.chainspec.network import Network
from pychain.testing.chainspec.wire import sha256d as txid
from tests.p2p.recording import digest
from tests.support.puppet import TRANSACTION, PeerHarness, Puppet, forge_chain

ALICE, BOB, UNFUNDED = signer("alice"), signer("bob"), signer("poor")
NETWORK = Network(allocations=((ALICE.key, 10_000_000), (BOB.key, 10_000_000)))
ROOT = genesis(NETWORK)


def pay(sender, sequence, recipient=BOB, amount=1):
    return sender.transfer(NETWORK.genesis_hash, sequence, recipient.key, amount=amount, fee=1000)


class MempoolPeer(Puppet):
    """A peer of this version that has some transfers, and announces them when it is asked."""

    raws = ()

    def on_message(self, received):
        if received.name == "get_mempool":
            self.say("inv", TRANSACTION, list(map(txid, self.raws)))
        elif received.name == "want" and received.fields[0] == TRANSACTION:
            self.say("txs", [raw for raw in self.raws if txid(raw) in received.fields[1]])


def connect_mempool_peer(harness, raws=()):
    peer = harness.connect(MempoolPeer, ready=False)
    peer.raws = raws
    peer.greet(named={"transfer_recovery": True})
    return peer


def mempool(harness):
    return [pending.transfer.raw for pending in harness.node.queries.mempool.entries()]


def announced_to(peer):
    return [each for fields in peer.all("inv") if fields[0] == TRANSACTION for each in fields[1]]


@pytest.fixture
def harness():
    return PeerHarness(NETWORK)


def test_hello_advertises_recovery_and_old_peers_get_no_recovery_messages(harness):
    old = harness.connect_peer()
    # Field 9 of `hello` has the named values.
    assert old.all("hello")[0][9]["transfer_recovery"] is True
    # With a current peer, the gap would cause a `get_mempool`, and the announcements an `inv_ack`.
    old.say("txs", [pay(ALICE, 1)])
    for start in range(0, 7000, 1000):
        old.say("inv", TRANSACTION, list(map(digest, range(start, start + 1000))))
    harness.wait(60)
    assert old.all("get_mempool") == old.all("inv_ack") == []


# --- repeated requests


def test_gap_triggers_a_mempool_request_to_its_sender_only(harness):
    raws = [pay(ALICE, sequence) for sequence in range(3)]
    peer, other = connect_mempool_peer(harness, raws), connect_mempool_peer(harness)
    peer.say("txs", raws[2:])
    harness.wait(60)
    assert mempool(harness) == raws
    assert (len(peer.all("get_mempool")), other.all("get_mempool")) == (1, [])


def test_gap_that_closes_quickly_triggers_no_request(harness):
    peer = connect_mempool_peer(harness)
    peer.say("txs", [pay(ALICE, 1)])
    harness.wait(1)
    peer.say("txs", [pay(ALICE, 0)])
    harness.wait(60)
    assert peer.all("get_mempool") == []


def test_announcements_during_a_sync_are_requested_after_it(harness):
    chain, raws = forge_chain(NETWORK, ROOT, 20), [pay(ALICE, 0)]
    stalling = harness.connect_chain_peer(chain, ready=False)
    stalling.silent = {"want"}
    stalling.greet()
    peer = connect_mempool_peer(harness, raws)
    peer.say("inv", TRANSACTION, [txid(raws[0])])
    harness.wait(5)
    assert peer.all("get_mempool") == []
    for block in chain:
        stalling.serve(block.hash)
    harness.wait(5)
    assert mempool(harness) == raws


def test_timed_out_request_is_repeated(harness):
    peer = connect_mempool_peer(harness)
    peer.say("inv", TRANSACTION, [txid(pay(ALICE, 0))])
    peer.raws = [pay(ALICE, 0)]
    harness.wait(10)
    assert mempool(harness) == peer.raws


def test_evicted_orphan_is_requested_again(harness):
    raws = [pay(UNFUNDED, 0)]
    peer = connect_mempool_peer(harness, raws)
    # The node holds 256 orphans, so the others evict the first transfer.
    peer.say("txs", raws + [pay(signer(f"unfunded {number}"), 0) for number in range(256)])
    harness.request(
        SubmitBlock(forge(NETWORK, "funding", ROOT, [pay(ALICE, sequence=0, recipient=UNFUNDED, amount=5000)]).raw)
    )
    assert mempool(harness) == []
    harness.wait(10)
    assert mempool(harness) == raws


def test_mempool_requests_are_limited_to_one_in_ten_seconds(harness):
    peer = connect_mempool_peer(harness)
    for sequence in range(1, 61):
        peer.say("txs", [pay(ALICE, sequence)])
        harness.wait(1)
    assert len(peer.all("get_mempool")) == 6


# --- transfers that become valid later


def test_transfer_arriving_before_its_funding_is_accepted_with_it(harness):
    harness.connect_peer().say("txs", [pay(UNFUNDED, 0), pay(UNFUNDED, 1)])
    harness.request(
        SubmitBlock(forge(NETWORK, "funding", ROOT, [pay(ALICE, sequence=0, recipient=UNFUNDED, amount=5000)]).raw)
    )
    assert mempool(harness) == [pay(UNFUNDED, 0), pay(UNFUNDED, 1)]


def test_transfer_beyond_a_full_queue_is_accepted_after_a_block(harness):
    raws = [pay(ALICE, sequence) for sequence in range(70)]
    harness.connect_peer().say("txs", raws)
    assert mempool(harness) == raws[:64]
    harness.request(SubmitBlock(forge(NETWORK, "some", ROOT, raws[:10]).raw))
    assert mempool(harness) == raws[10:]


# --- acknowledgements


def test_announcements_are_acknowledged_once_they_are_resolved(harness):
    """The node sends `inv_ack` when at least 1,000 announcements have been delivered or reported as missing."""
    peer, txids = connect_mempool_peer(harness), list(map(digest, range(2000)))
    for start in (0, 1000):
        peer.say("inv", TRANSACTION, txids[start : start + 1000])
    assert peer.all("inv_ack") == []
    peer.say("missing", TRANSACTION, txids[:999])
    assert peer.all("inv_ack") == []
    peer.say("missing", TRANSACTION, txids[999:1100])
    assert peer.all("inv_ack") == [[1100]]


def test_known_transfers_are_acknowledged_at_once(harness):
    peer = connect_mempool_peer(harness)
    peer.say("txs", [pay(ALICE, 0)])
    peer.say("inv", TRANSACTION, [txid(pay(ALICE, 0))] * 1000)
    assert peer.all("inv_ack") == [[1000]]


def test_liar_cannot_make_the_node_flood_an_honest_peer(harness):
    """The liar answers `missing` for one transfer at a time, each of which is then requested from the honest peer."""
    liar, honest = harness.connect_peer(), harness.connect(AlwaysMissingPeer)
    for start in range(0, 1500, 250):
        txids = list(map(digest, range(start, start + 250)))
        for peer in (liar, honest):
            peer.say("inv", TRANSACTION, txids)
        for each in txids:
            liar.say("missing", TRANSACTION, [each])
    assert len(honest.all("want")) <= limits.WANT_SEND_RATE.burst
    harness.wait(1)
    assert len(honest.wanted(TRANSACTION)) == 1500


class AlwaysMissingPeer(Puppet):
    """A peer that answers each `want` at once with `missing`."""

    def on_message(self, received):
        if received.name == "want":
            self.say("missing", *received.fields)


# --- transfers that a block has left out


@pytest.mark.parametrize(("age_s", "has_room", "announcements"), [(30, True, 2), (10, True, 1), (30, False, 1)])
def test_old_transfer_left_out_of_a_block_is_announced_again(age_s, has_room, announcements):
    """If a block has room for a transfer that is older than 20 s, its miner probably lacks the transfer."""
    network = Network(allocations=NETWORK.allocations, max_block_bytes=2000)
    harness = PeerHarness(network)
    raw = ALICE.transfer(network.genesis_hash, 0, BOB.key, amount=1, fee=1000)
    others = [BOB.transfer(network.genesis_hash, sequence, BOB.key, amount=1, fee=1000) for sequence in range(11)]
    listener = harness.connect_peer()
    harness.connect_peer().say("txs", [raw])
    harness.wait(age_s)
    assert (
        harness.request(SubmitBlock(forge(network, "block", genesis(network), [] if has_room else others).raw)) is None
    )
    harness.wait(60)
    assert announced_to(listener) == [txid(raw)] * announcements


def test_transfer_from_a_time_of_a_wrong_clock_is_announced_again(harness):
    listener, raw = harness.connect_peer(), pay(ALICE, 0)
    harness.wall_s += 86_400
    harness.connect_peer().say("txs", [raw])
    harness.wall_s -= 86_400
    harness.wait(30)
    harness.request(SubmitBlock(forge(NETWORK, "block", ROOT).raw))
    harness.wait(60)
    assert announced_to(listener) == [txid(raw)] * 2


def test_mined_transfer_causes_no_replay(harness):
    listener, raws = harness.connect_peer(), [pay(ALICE, 0), pay(BOB, 0)]
    for raw, wait_s in zip(raws, (30, 5), strict=True):
        harness.connect_peer().say("txs", [raw])
        harness.wait(wait_s)
    harness.request(SubmitBlock(forge(NETWORK, "block", ROOT, raws[:1]).raw))
    harness.wait(60)
    assert announced_to(listener) == list(map(txid, raws))


def test_empty_blocks_cause_at_most_one_replay_in_twenty_seconds(harness):
    listener = harness.connect_peer()
    harness.connect_peer().say("txs", [pay(ALICE, 0)])
    for block in forge_chain(NETWORK, ROOT, 100):
        harness.request(SubmitBlock(block.raw))
        harness.wait(1)
    # The first announcement is followed by four replays in 100 s.
    assert len(announced_to(listener)) == 1 + 4


def test_evicted_transfer_is_announced_again_when_it_returns():
    # The mempool has room for one transfer.
    harness = PeerHarness(NETWORK, config=lambda rulebook: NodeConfig(rulebook, mempool=MempoolLimits(max_bytes=155)))
    listener, peer, cheap = harness.connect_peer(), harness.connect_peer(), pay(ALICE, 0)
    expensive = BOB.transfer(NETWORK.genesis_hash, 0, BOB.key, amount=1, fee=5000)
    for raw in (cheap, expensive):
        peer.say("txs", [raw])
        harness.wait(5)
    harness.request(SubmitBlock(forge(NETWORK, "block", ROOT, [expensive]).raw))
    peer.say("txs", [cheap])
    harness.wait(5)
    assert announced_to(listener) == [txid(cheap), txid(expensive), txid(cheap)]


def test_transfer_refused_to_a_slow_reader_is_announced_again(harness):
    raw, slow = pay(ALICE, 0), harness.connect_peer()
    harness.connect_peer().say("txs", [raw])
    harness.wait(5)
    (peer,) = [each for each in harness.node.queries.peers() if each.peer_id == slow.peer]
    # Make the peer's send queue appear full for one request.
    peer.sent.bytes += limits.UNSENT_PAUSE
    slow.say("want", TRANSACTION, [txid(raw)])
    peer.sent.bytes -= limits.UNSENT_PAUSE
    harness.wait(5)
    assert (slow.all("missing"), announced_to(slow)) == ([[TRANSACTION, [txid(raw)]]], [txid(raw)] * 2)
