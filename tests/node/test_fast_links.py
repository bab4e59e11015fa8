"""Fast and slow links: which are chosen, what is sent on each, and what a hostile peer can do with them."""

from __future__ import annotations

from collections import Counter

import pytest

from pychain.base.time import NS
from pychain.node.config import NodeConfig
from pychain.node.requests import SubmitTransfer
from pychain.p2p import limits
from pychain.p2p.transfers.local_announcer import FIRST_PEER_NS
from pychain.testing.chainspec.forge import forge, genesis
from pychain.testing.chainspec.keys import signer
from pychain.testing.chainspec.network import Network
from pychain.testing.chainspec.wire import sha256d
from tests.support.puppet import TRANSACTION, PeerHarness, Puppet

ALICE = signer("alice")
NETWORK = Network(allocations=((ALICE.key, 10_000_000),))
SHORTEST_SLOW_S = limits.SLOW_LINK_NS / NS / 2
LONGEST_SLOW_S = 3 * limits.SLOW_LINK_NS / NS
"""The bounds of the delay before a transfer is announced on a slow link."""


@pytest.fixture
def harness() -> PeerHarness:
    return PeerHarness(NETWORK)


def connect_fast_link_peer(harness: PeerHarness, *, inbound: bool = False) -> Puppet:
    """Connect a peer that offers fast links."""
    peer = harness.connect_peer(inbound=inbound, ready=False)
    peer.greet(named={"fast_links": True, "transfer_recovery": True})
    return peer


def connect_fast_and_slow(harness: PeerHarness) -> tuple[Puppet, Puppet]:
    """Connect three outbound peers. Returns one whose link is fast, and the one whose link is slow."""
    fast, _, slow = [connect_fast_link_peer(harness) for _ in range(3)]
    return fast, slow


def pay(sequence: int, memo: bytes = b"") -> bytes:
    return ALICE.transfer(NETWORK.genesis_hash, sequence, ALICE.key, amount=1, fee=1000, memo=memo)


def pushed_to(peer: Puppet) -> list[bytes]:
    return [raw for (raws,) in peer.all("txs") for raw in raws]


def announced_to(peer: Puppet) -> list[bytes]:
    return [txid for kind, txids in peer.all("inv") if kind == TRANSACTION for txid in txids]


def fast_link_requests(*peers: Puppet) -> list[int]:
    """Returns how many `fast_link` messages the node has sent to each peer."""
    return [len(peer.all("fast_link")) for peer in peers]


# --- which links are fast


def test_two_oldest_outbound_links_are_fast_and_a_lost_one_is_replaced(harness: PeerHarness) -> None:
    outbound = [connect_fast_link_peer(harness) for _ in range(4)]
    inbound = connect_fast_link_peer(harness, inbound=True)
    assert fast_link_requests(*outbound, inbound) == [1, 1, 0, 0, 0]
    outbound[0].leave()
    assert fast_link_requests(*outbound, inbound) == [1, 1, 1, 0, 0]


def test_node_without_outbound_peers_makes_inbound_links_fast(harness: PeerHarness) -> None:
    assert fast_link_requests(*[connect_fast_link_peer(harness, inbound=True) for _ in range(3)]) == [1, 1, 0]


def test_peers_that_ask_for_fast_links_do_not_take_those_of_outbound_peers(harness: PeerHarness) -> None:
    for _ in range(5):
        connect_fast_link_peer(harness, inbound=True).say("fast_link")
    assert fast_link_requests(connect_fast_link_peer(harness), connect_fast_link_peer(harness)) == [1, 1]


def test_slow_link_that_announces_a_transfer_first_becomes_fast(harness: PeerHarness) -> None:
    """The link becomes fast even if a fast peer pushes the transfer before the slow peer delivers it."""
    fast, slow = connect_fast_and_slow(harness)
    fast.say("txs", [pay(0)])
    slow.say("inv", TRANSACTION, [sha256d(pay(0))])
    assert fast_link_requests(slow) == [0]
    slow.say("inv", TRANSACTION, [sha256d(pay(1))])
    fast.say("txs", [pay(1)])
    slow.say("txs", [pay(1)])
    fast.say("txs", [pay(2)])
    assert fast_link_requests(slow) == [1]
    assert pushed_to(slow) == [pay(2)]


def test_slow_link_that_announces_a_mined_transfer_stays_slow(harness: PeerHarness) -> None:
    fast, slow = connect_fast_and_slow(harness)
    fast.say("txs", [pay(0)])
    harness.connect_chain_peer([forge(NETWORK, "mined", genesis(NETWORK), [pay(0)])])
    assert harness.node.queries.tip.height == 1
    slow.say("inv", TRANSACTION, [sha256d(pay(0))])
    slow.say("txs", [pay(0)])
    assert fast_link_requests(slow) == [0]


def test_peer_that_does_not_offer_fast_links_gets_announcements_with_the_short_delay(harness: PeerHarness) -> None:
    fast, _ = connect_fast_and_slow(harness)
    old = harness.connect_peer(inbound=False)
    old.say("fast_link")
    fast.say("txs", [pay(0)])
    harness.wait(0.99 * SHORTEST_SLOW_S)
    assert (fast_link_requests(old), pushed_to(old), announced_to(old)) == ([0], [], [sha256d(pay(0))])


def test_node_with_longer_delays_offers_no_fast_links() -> None:
    peer = connect_fast_link_peer(PeerHarness(NETWORK, config=lambda rulebook: NodeConfig(rulebook, trickle=10)))
    assert "fast_links" not in peer.all("hello")[0][-1]
    assert fast_link_requests(peer) == [0]


# --- what is sent


def test_transfer_is_pushed_on_fast_links_and_announced_later_on_slow_ones(harness: PeerHarness) -> None:
    fast, slow = connect_fast_and_slow(harness)
    sender = connect_fast_link_peer(harness, inbound=True)
    sender.say("txs", [pay(0)])
    assert pushed_to(fast) == [pay(0)]
    harness.wait(LONGEST_SLOW_S)
    assert (pushed_to(slow), announced_to(slow)) == ([], [sha256d(pay(0))])
    assert announced_to(fast) == announced_to(sender) == pushed_to(sender) == []


def test_slow_link_announces_each_transfer_of_a_stream_within_its_bounds(harness: PeerHarness) -> None:
    fast, slow = connect_fast_and_slow(harness)
    txids = []
    for sequence in range(60):
        fast.say("txs", [pay(sequence)])
        txids.append(sha256d(pay(sequence)))
        harness.wait(1)
        assert len(txids) - LONGEST_SLOW_S <= len(announced_to(slow)) <= max(0, len(txids) - SHORTEST_SLOW_S + 1)
    harness.wait(LONGEST_SLOW_S)
    assert announced_to(slow) == txids


@pytest.mark.parametrize("raws", [[pay(n) for n in range(9)], [pay(n, bytes(512)) for n in range(3)]], ids=len)
def test_batch_over_one_packet_is_announced_on_a_fast_link(harness: PeerHarness, raws: list[bytes]) -> None:
    fast, _ = connect_fast_and_slow(harness)
    harness.connect_peer().say("txs", raws)
    assert (pushed_to(fast), announced_to(fast)) == ([], [sha256d(raw) for raw in raws])


def test_push_does_not_overtake_a_large_announcement(harness: PeerHarness) -> None:
    fast, _ = connect_fast_and_slow(harness)
    sender = harness.connect_peer()
    sender.say("txs", [pay(sequence) for sequence in range(20)])
    sender.say("txs", [pay(20)])
    harness.wait(limits.TX_TIMEOUT_NS / NS)
    sender.say("txs", [pay(21)])
    assert pushed_to(fast) == [pay(21)]


def test_push_respects_the_fee_filter(harness: PeerHarness) -> None:
    fast, _ = connect_fast_and_slow(harness)
    fast.say("fee_filter", 10**9)
    harness.connect_peer().say("txs", [pay(0)])
    assert pushed_to(fast) == []


def test_steady_stream_is_pushed_in_batches_and_in_order(harness: PeerHarness) -> None:
    fast, _ = connect_fast_and_slow(harness)
    sender, raws = harness.connect_peer(), [pay(sequence) for sequence in range(50)]
    for raw in raws:
        sender.say("txs", [raw])
        harness.wait(0.04)
    harness.wait(1)
    assert pushed_to(fast) == raws
    # The stream lasts 2 s. After the burst, the node sends five batches a second, and a last one.
    assert len(fast.all("txs")) <= limits.PUSH_AT_ONCE_RATE.burst + 2 * 5 + 1


def test_peer_that_pushes_a_known_transfer_does_not_get_it_back(harness: PeerHarness) -> None:
    fast, slow = connect_fast_and_slow(harness)
    fast.say("txs", [pay(0)])
    slow.say("txs", [pay(0)])
    harness.wait(LONGEST_SLOW_S)
    assert announced_to(slow) == []


# --- hiding the origin of a transfer


def test_inbound_peer_gets_a_transfer_no_sooner_on_a_fast_link(harness: PeerHarness) -> None:
    """A spy that requests a fast link must not learn of transfers earlier than an ordinary inbound peer."""
    sender, _ = connect_fast_and_slow(harness)
    spy, old = connect_fast_link_peer(harness, inbound=True), harness.connect_peer()
    spy.say("fast_link")
    for sequence in range(20):
        sender.say("txs", [pay(sequence)])
        for _ in range(20):
            assert len(pushed_to(spy)) <= len(announced_to(old))
            harness.wait(0.05)
    assert pushed_to(spy)


def test_submitted_transfer_never_goes_first_to_a_slow_or_self_chosen_fast_link(harness: PeerHarness) -> None:
    """A submitted transfer goes to one "first peer" before all others.

    That peer is one of the two fast links that the node chose, or the old peer that has no fast links. A peer that
    requests a fast link does not become a candidate.
    """
    chosen, others = (
        [connect_fast_link_peer(harness) for _ in range(2)],
        [connect_fast_link_peer(harness) for _ in range(5)],
    )
    old = harness.connect_peer(inbound=False)
    others[0].say("fast_link")
    peers, times_first = [*chosen, *others, old], Counter[Puppet]()
    for sequence in range(60):
        raw = pay(sequence)
        harness.request(SubmitTransfer(raw))
        times_first.update([peer for peer in peers if raw in pushed_to(peer) or sha256d(raw) in announced_to(peer)])
        harness.wait(1.5 * FIRST_PEER_NS / NS)
    assert times_first.total() == 60
    assert set(times_first) == {*chosen, old}
    assert times_first[old] < 20


def test_push_of_our_transfer_by_another_peer_ends_its_head_start(
    harness: PeerHarness, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Only the first peer gets our transfer until another peer sends it back, which shows that it has spread."""
    monkeypatch.setattr("pychain.p2p.transfers.local_announcer.HEAD_START_NS", 10**15)
    outbound, echo = [connect_fast_link_peer(harness) for _ in range(2)], connect_fast_link_peer(harness, inbound=True)
    harness.request(SubmitTransfer(pay(0)))
    assert sorted([len(pushed_to(peer)) for peer in outbound]) == [0, 1]
    echo.say("txs", [pay(0)])
    assert [pushed_to(peer) for peer in outbound] == [[pay(0)], [pay(0)]]
