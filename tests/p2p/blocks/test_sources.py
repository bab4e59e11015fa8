"""A peer as a source of blocks: its quota, its stalls, its measured pace, and when it holds up a faster peer."""

from __future__ import annotations

import pytest

from pychain.base.time import seconds
from pychain.p2p import limits
from pychain.p2p.blocks.holdups import Holdups
from pychain.p2p.blocks.sources import MAX_FULL_ONLY, SENDING_BYTES, Ranking, Source
from pychain.p2p.messages import Kind, Want
from tests.p2p.recording import digest, make_hello, make_peer
from tests.support.puppet import BLOCK, message

TIMEOUT_NS = seconds(20)


def new_source(peer_id: int = 1) -> Source:
    source = Source(make_peer(peer_id, hello=make_hello()), claimed_weight=10)
    source.best = digest(0)
    return source


def request(source: Source, number: int, *, at_s: float = 0) -> None:
    source.record_requests([digest(number)], seconds(at_s), all_bytes=0)
    source.peer.frame(Want(Kind.BLOCK, (digest(number),)))


def answer(source: Source, number: int, *, at_s: float = 0, size: int = 0) -> None:
    """Let `size` bytes arrive, after which the peer no longer owes the block."""
    source.peer.received.bytes += size
    list(source.peer.receive(message("missing", BLOCK, [digest(number)])))
    source.end_request(digest(number))
    source.pace.update(seconds(at_s))


# --- quota and rank


def test_stalls_count_once_in_each_timeout_and_end_with_a_delivery() -> None:
    source = new_source()

    def stalls_and_quota_after_timeout(at_s: int) -> tuple[int, int]:
        source.record_timeout(seconds(at_s), TIMEOUT_NS, is_stall=True)
        return source.stalls, source.quota

    assert [stalls_and_quota_after_timeout(at_s) for at_s in (20, 39, 40)] == [(1, 8), (1, 8), (2, 4)]
    source.record_delivery(2)
    assert (source.stalls, source.quota, source.delivered) == (0, 6, 2)
    assert stalls_and_quota_after_timeout(41) == (1, 3)


@pytest.mark.parametrize("setback", ["stall", "lacks the block", "outpaced"])
def test_any_setback_puts_another_peer_first(setback: str) -> None:
    first, second = new_source(1), new_source(2)
    if setback == "stall":
        first.record_timeout(TIMEOUT_NS, TIMEOUT_NS, is_stall=True)
    elif setback == "outpaced":
        first.record_outpaced()
    else:
        first.mark_lacking(digest(1))

    assert (first.is_reliable, second.is_reliable) == (False, True)
    ranking = Ranking([(first, 2), (second, 2)])
    assert [ranking.pop_best(digest(height), height) for height in (1, 2)] == [second, first]


def test_source_remembers_a_bounded_number_of_failed_requests() -> None:
    source = new_source()
    for number in range(limits.SYNC_BLOCKS_MAX + 1):
        request(source, number)
        source.end_request(digest(number))
        source.mark_lacking(digest(number))
        source.mark_full_only(digest(number))

    assert len(source.late) == len(source.lacks) == limits.SYNC_BLOCKS_MAX
    assert len(source.full_only) == MAX_FULL_ONLY
    assert not source.peer.owes(digest(0))


def test_only_bytes_since_the_last_request_or_check_count_as_sending() -> None:
    source = new_source()
    source.peer.received.bytes += SENDING_BYTES
    request(source, 1)
    assert not source.is_sending()

    source.peer.received.bytes += SENDING_BYTES
    assert [source.is_sending(), source.is_sending()] == [True, False]


# --- pace


def test_short_response_only_raises_the_rate_and_a_long_one_sets_it_for_30_seconds() -> None:
    source = new_source()
    for at_s, took_s, rate in ((0, 0.125, 8_000), (1, 0.25, 8_000), (2, 1, 1_000)):
        assert source.needs_sample(seconds(at_s))
        request(source, 1, at_s=at_s)
        source.pace.update(seconds(at_s))
        assert not source.needs_sample(seconds(at_s))
        answer(source, 1, at_s=at_s + took_s, size=1_000)
        assert source.pace.bytes_per_s == rate

    assert [source.needs_sample(seconds(at_s)) for at_s in (32, 33)] == [False, True]


@pytest.mark.parametrize(("rate", "is_busy", "outpaces"), [(201, False, True), (200, False, False), (201, True, False)])
def test_only_an_idle_peer_of_over_twice_the_rate_outpaces_another(rate: int, is_busy: bool, outpaces: bool) -> None:
    slow, fast = new_source(1), new_source(2)
    slow.pace.set_rate(100, 0)
    fast.pace.set_rate(rate, 0)
    if is_busy:
        request(fast, 1)
    assert fast.outpaces(slow) == outpaces


def test_peer_that_gave_way_rests_until_its_time_is_over_and_its_backlog_is_sent() -> None:
    slow, fast = new_source(1), new_source(2)
    for number in (1, 2):
        request(slow, number)
        slow.end_request(digest(number))
    slow.give_way(fast, 0)
    assert slow.quota == 1

    answer(slow, 1)
    assert slow.is_resting(limits.SYNC_REST_NS)
    answer(slow, 2)
    assert slow.late == {}
    assert [slow.is_resting(limits.SYNC_REST_NS - 1), slow.is_resting(limits.SYNC_REST_NS)] == [True, False]

    # Two peers never wait for each other.
    fast.give_way(slow, 0)
    assert (slow.is_resting(0), slow.quota) == (False, limits.SYNC_BLOCKS_START)


# --- holdups


class UnequalPeers:
    """A slow peer that owes a block, a third peer, and an idle peer that has shown a megabyte a second."""

    def __init__(self) -> None:
        self.slow, self.fast, self.third = new_source(1), new_source(2), new_source(3)
        request(self.slow, 1)
        self.fast.record_delivery()
        self.fast.pace.set_rate(1_000_000, 0)
        self.holdups = Holdups({1: self.slow, 2: self.fast, 3: self.third}, Source.may_have)
        self.holdups.start(0)
        self.now_ns = 0

    def count_takeovers(
        self, checks: int, *, slow_rate: int = 10_000, third_rate: int = 0, is_awaited: bool = True
    ) -> int:
        """Let the peers send at these rates. Five checks are the time after which a holdup is judged."""
        takeovers = []
        for _ in range(checks):
            elapsed_ns, self.now_ns = self.holdups.due_ns - self.now_ns, self.holdups.due_ns
            self.slow.peer.received.bytes += slow_rate * elapsed_ns // seconds(1)
            self.third.peer.received.bytes += third_rate * elapsed_ns // seconds(1)
            takeovers += self.holdups.check([self.slow] if is_awaited else [], self.now_ns, is_all_requested=False)
        return takeovers.count((self.slow, self.fast))


def test_slow_peer_gives_way_after_each_whole_holdup() -> None:
    peers = UnequalPeers()
    assert [peers.count_takeovers(checks) for checks in (4, 1, 4, 1)] == [0, 1, 0, 1]
    assert peers.slow.pace.bytes_per_s == 10_000


@pytest.mark.parametrize("rates", [{"slow_rate": 680_000}, {"third_rate": 700_000}], ids=["similar peer", "full link"])
def test_peer_keeps_its_requests_only_while_a_takeover_gains_little(rates: dict[str, int]) -> None:
    peers = UnequalPeers()
    assert peers.count_takeovers(200, **rates) == 0
    assert peers.count_takeovers(5) == 1


@pytest.mark.parametrize("flaw", ["unproven", "failed", "busy"])
def test_only_an_idle_peer_with_a_good_record_takes_over(flaw: str) -> None:
    peers = UnequalPeers()
    peers.fast.has_delivered = flaw != "unproven"
    peers.fast.failures = int(flaw == "failed")
    if flaw == "busy":
        request(peers.fast, 2)
    assert peers.count_takeovers(10) == 0


@pytest.mark.parametrize("pause", ["no waits", "checks stopped"])
def test_waits_before_a_pause_are_forgotten(pause: str) -> None:
    peers = UnequalPeers()
    peers.count_takeovers(4, slow_rate=5_000_000)
    if pause == "no waits":
        peers.count_takeovers(100, is_awaited=False)
    else:
        peers.holdups.stop()
        peers.holdups.start(peers.now_ns)
    assert [peers.count_takeovers(checks) for checks in (4, 1)] == [0, 1]
