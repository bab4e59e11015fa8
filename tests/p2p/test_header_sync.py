"""Header sync: the table of states, and which peers are asked for which headers."""

from __future__ import annotations

from collections.abc import Sequence

import pytest
from hypothesis import given
from hypothesis import strategies as st

from pychain.base.time import NS, Now
from pychain.p2p import limits
from pychain.p2p.header_states import TRANSITIONS, HeaderEvent, HeaderState, next_state
from pychain.p2p.header_sync import HeaderCheck, HeaderSync
from pychain.p2p.messages import GetHeaders
from pychain.p2p.sources import Source
from tests.p2p.recording import START_S, RecordingWire, at, digest, make_hello, make_peer

BEST = digest(100)
"""Our best header."""
TIMEOUT_S = limits.HEADERS_TIMEOUT_NS / NS
NOTHING = HeaderCheck(answered=True)


class View:
    """A chain view that stores only the work of each header."""

    def __init__(self, best_work: int) -> None:
        self.best_work = best_work
        self.works: dict[bytes, int] = {}

    def best_header_weight(self) -> int:
        return self.best_work

    def locator(self, block_hash: bytes | None) -> Sequence[bytes]:
        return (block_hash or BEST, digest(0))

    def weight(self, block_hash: bytes) -> int:
        return self.works.get(block_hash, 0)


class Sync:
    """A `HeaderSync` with a recording wire, a chain view and its peers."""

    def __init__(self, *claims: int, best_work: int = 10) -> None:
        """Connect outbound peers 1, 2, ... that claim the given amounts of work."""
        self.wire = RecordingWire()
        self.view = View(best_work)
        self.sources: dict[int, Source] = {}
        self.busy: dict[int, Source] = {}
        self.headers = HeaderSync(self.wire, self.view, self.sources, self.busy)
        for claim in claims:
            self.join(claim)

    def join(self, claim: int, *, inbound: bool = False) -> Source:
        peer_id = len(self.sources) + 1
        peer = make_peer(peer_id, inbound=inbound, hello=make_hello(), wire=self.wire)
        source = self.sources[peer_id] = Source(peer, claim)
        self.headers.reconsider()
        return source

    def header(self, number: int, work: int) -> bytes:
        """Returns a known header of a chain with this much work."""
        self.view.works[digest(number)] = work
        return digest(number)

    def asked(self) -> list[tuple[int, tuple[bytes, ...]]]:
        """Returns the peers asked since the last call, with the locators."""
        got = []
        for peer_id, message in self.wire.take_sent():
            assert isinstance(message, GetHeaders)
            assert message.stop == bytes(32)
            got.append((peer_id, message.locator))
        return got

    def asks_best(self, moment: float = 0) -> list[int]:
        self.headers.ask_best(at(moment))
        return [peer_id for peer_id, _ in self.asked()]


OURS = (BEST, digest(0))
"""The locator from our best chain."""


# --- the transition table


def test_transition_table_has_a_row_for_every_state() -> None:
    assert list(TRANSITIONS) == list(HeaderState)


def test_transition_table_uses_every_state_and_event() -> None:
    reached = [HeaderState.IDLE]
    for state in reached:  # the list grows during the loop
        reached += [following for following in TRANSITIONS[state].values() if following not in reached]
    assert set(reached) == set(HeaderState)
    assert {event for row in TRANSITIONS.values() for event in row} == set(HeaderEvent)


def test_ask_event_is_allowed_in_every_state() -> None:
    assert all(HeaderEvent.ASK in row for row in TRANSITIONS.values())


@pytest.mark.parametrize("state", HeaderState)
@pytest.mark.parametrize("event", HeaderEvent)
def test_impossible_event_raises_an_assertion_error(state: HeaderState, event: HeaderEvent) -> None:
    if event in TRANSITIONS[state]:
        assert next_state(state, event) is TRANSITIONS[state][event]
    else:
        with pytest.raises(AssertionError, match=f"{event.value} cannot happen"):
            next_state(state, event)


# --- each transition


def state(source: Source) -> HeaderState:
    """Returns the source's present state, hidden from the type checker's narrowing."""
    return source.headers


def test_header_request_starts_a_timeout() -> None:
    sync = Sync(0)
    source = sync.sources[1]
    sync.headers.ask(source, at(3))
    assert source.headers is HeaderState.ASKED
    assert source.headers_due_ns == at(3 + TIMEOUT_S).mono_ns
    assert sync.busy == {1: source}
    assert sync.asked() == [(1, OURS)]


def test_peer_with_a_pending_request_is_not_asked_again() -> None:
    sync = Sync(0)
    source = sync.sources[1]
    for moment in range(3):
        sync.headers.ask(source, at(moment))
    assert source.headers is HeaderState.ASKED
    assert source.headers_due_ns == at(TIMEOUT_S).mono_ns, "the timeout is not extended"
    assert len(sync.asked()) == 1


def test_only_the_first_headers_message_counts_as_the_answer() -> None:
    sync = Sync(0)
    source = sync.sources[1]
    assert not sync.headers.on_response(source)
    assert state(source) is HeaderState.IDLE
    sync.headers.ask(source, at(0))
    assert sync.headers.on_response(source)
    assert state(source) is HeaderState.CHECKING
    assert source.headers_due_ns is None
    assert not sync.headers.on_response(source)
    assert state(source) is HeaderState.CHECKING


def test_checked_answer_returns_the_peer_to_idle() -> None:
    sync = Sync(0)
    source = sync.sources[1]
    sync.headers.ask(source, at(0))
    sync.headers.on_response(source)
    sync.asked()
    sync.headers.on_checked(source, NOTHING, at(1))
    assert source.headers is HeaderState.IDLE
    assert sync.asked() == []


@pytest.mark.parametrize("times", [1, 3])
def test_request_during_a_check_is_sent_once_afterwards(times: int) -> None:
    sync = Sync(0)
    source = sync.sources[1]
    sync.headers.ask(source, at(0))
    sync.headers.on_response(source)
    sync.asked()
    for _ in range(times):
        sync.headers.ask(source, at(1))
        assert source.headers is HeaderState.CHECKING_ASK_AGAIN
    assert not sync.headers.on_response(source), "nothing was asked yet"
    assert sync.asked() == []
    sync.headers.on_checked(source, NOTHING, at(2))
    assert source.headers is HeaderState.ASKED
    assert source.headers_due_ns == at(2 + TIMEOUT_S).mono_ns
    assert sync.asked() == [(1, OURS)]


@pytest.mark.parametrize("how", ["full", "resume"])
def test_deferred_request_is_merged_with_the_follow_up_request(how: str) -> None:
    sync = Sync(0)
    source = sync.sources[1]
    last = sync.header(1, 50)
    sync.headers.ask(source, at(0))
    sync.headers.on_response(source)
    sync.headers.ask(source, at(0))
    sync.asked()
    full = HeaderCheck(answered=True, last=last, count=limits.MAX_HEADERS)
    sync.headers.on_checked(
        source, full if how == "full" else HeaderCheck(answered=True, resume=(last, digest(2))), at(1)
    )
    ((_, locator),) = sync.asked()
    assert locator == ((last, digest(0)) if how == "full" else (digest(2), last, digest(0)))
    assert source.headers is HeaderState.ASKED


def test_timeout_ends_the_request_and_resets_the_claimed_work() -> None:
    sync = Sync(90, 80)
    first, second = sync.sources.values()
    assert sync.asks_best() == [1]
    sync.headers.expire_request(first, at(TIMEOUT_S - 0.001))
    sync.headers.expire_request(second, at(1000))
    assert state(first) is HeaderState.ASKED
    sync.headers.expire_request(first, at(TIMEOUT_S))
    assert state(first) is HeaderState.IDLE
    assert first.headers_due_ns is None
    assert first.claimed_weight == 0
    assert not sync.headers.on_response(first), "what comes too late is an announcement"
    assert sync.asks_best(TIMEOUT_S) == [2]


def test_timeout_is_suspended_while_an_answer_is_checked() -> None:
    sync = Sync(0)
    source = sync.sources[1]
    sync.headers.ask(source, at(0))
    sync.headers.on_response(source)
    sync.headers.expire_request(source, at(1000))
    assert source.headers is HeaderState.CHECKING


@pytest.mark.parametrize("state", [HeaderState.IDLE, HeaderState.ASKED, HeaderState.CHECKING_ASK_AGAIN])
def test_checked_announcement_does_not_change_the_state(state: HeaderState) -> None:
    sync = Sync(0)
    source = sync.sources[1]
    source.headers = state
    sync.headers.on_checked(source, HeaderCheck(answered=False, last=sync.header(1, 30), count=1), at(0))
    assert source.headers is state
    assert (source.best, source.claimed_weight) == (digest(1), 30), "the announced header still counts"
    assert sync.asked() == []


def test_unrequested_answer_raises_an_assertion_error() -> None:
    sync = Sync(0)
    with pytest.raises(AssertionError, match="checked cannot happen"):
        sync.headers.on_checked(sync.sources[1], NOTHING, at(0))


# --- results


def answer(sync: Sync, peer_id: int, result: HeaderCheck) -> None:
    """Deliver and check the answer of a peer that was asked."""
    assert sync.headers.on_response(sync.sources[peer_id])
    sync.asked()
    sync.headers.on_checked(sync.sources[peer_id], result, at(1))


def test_full_answer_continues_from_its_last_header() -> None:
    sync = Sync(90)
    sync.asks_best()
    last = sync.header(1, 50)
    answer(sync, 1, HeaderCheck(answered=True, last=last, count=limits.MAX_HEADERS))
    assert sync.asked() == [(1, (last, digest(0)))]


def test_unstored_chain_is_resumed_from_its_last_checked_header() -> None:
    sync = Sync(90)
    sync.asks_best()
    answer(sync, 1, HeaderCheck(answered=True, resume=(digest(5), digest(7))))
    assert sync.asked() == [(1, (digest(7), digest(5), digest(0)))]


def test_final_answer_lowers_the_claim_to_the_shown_work() -> None:
    sync = Sync(90)
    sync.asks_best()
    answer(sync, 1, HeaderCheck(answered=True, last=sync.header(1, 50), count=3, ended=True))
    assert sync.sources[1].claimed_weight == 50


def test_peer_with_more_headers_keeps_its_claim_and_is_asked_again() -> None:
    sync = Sync(90)
    sync.asks_best()
    answer(sync, 1, HeaderCheck(answered=True, last=sync.header(1, 50), count=3))
    assert sync.sources[1].claimed_weight == 90
    assert sync.asks_best(2) == [1]


def test_best_header_of_a_peer_is_the_heaviest_shown() -> None:
    sync = Sync(0)
    source = sync.sources[1]
    for number, work in enumerate((20, 60, 40)):
        sync.headers.on_checked(source, HeaderCheck(answered=False, last=sync.header(number, work), count=1), at(0))
    assert (source.best, source.claimed_weight) == (digest(1), 60)


# --- choosing a peer


def test_only_the_peer_with_the_greatest_claim_is_asked_first() -> None:
    sync = Sync(50, 90, 70)
    assert sync.asks_best() == [2]
    assert sync.asks_best() == []


def test_number_of_asked_peers_doubles_each_second_without_answers() -> None:
    sync = Sync(*range(100, 120))
    asked = [len(sync.asks_best(second)) for second in range(7)]
    assert asked == [1, 1, 2, 4, 8, 4, 0]
    assert sync.headers.deadline() is None


def test_fruitless_answers_delay_other_peers_only_for_a_while() -> None:
    """A peer that answers in time but shows no better chain is the only one asked for at most half a minute."""
    sync = Sync(90, 80)
    assert sync.asks_best() == [1]
    moment = 0.0
    while not (others := [peer_id for peer_id in sync.asks_best(moment) if peer_id == 2]):
        moment += 0.5
        assert sync.headers.on_response(sync.sources[1])
        more = HeaderCheck(answered=True, resume=(digest(5), digest(7)))
        sync.headers.on_checked(sync.sources[1], more, at(moment))
    assert others
    assert moment == 30


def test_full_response_with_a_heavier_chain_begins_a_new_round() -> None:
    sync = Sync(*range(100, 120))
    for second in range(4):
        sync.asks_best(second)
    sync.view.best_work = 50
    assert sync.headers.on_response(sync.sources[20])
    full = HeaderCheck(answered=True, last=sync.header(1, 50), count=limits.MAX_HEADERS)
    sync.headers.on_checked(sync.sources[20], full, at(4))
    assert sync.asks_best(4) == [20]
    assert len(sync.asks_best(5)) == 1


def test_single_headers_do_not_block_requests_to_other_peers() -> None:
    sync = Sync(100, 10**9)
    assert sync.asks_best(0) == [2]
    sync.view.best_work = 11
    sync.headers.on_checked(sync.sources[2], HeaderCheck(answered=False, last=sync.header(1, 11), count=1), at(0.9))
    assert sync.asks_best(0.9) == []
    assert sync.asks_best(1) == [1]


def test_repeated_known_headers_do_not_block_requests_to_other_peers() -> None:
    sync = Sync(100, 10**9)
    assert sync.asks_best(0) == [2]
    assert sync.headers.on_response(sync.sources[2])
    known = HeaderCheck(answered=True, last=sync.header(1, 5), count=limits.MAX_HEADERS)
    sync.headers.on_checked(sync.sources[2], known, at(0.9))
    assert sync.asks_best(1) == [2, 1]


def test_liars_that_replace_each_other_do_not_restart_the_round() -> None:
    sync = Sync(100, 10**9)
    assert sync.asks_best(0) == [2]
    sync.join(10**9)
    del sync.sources[2]
    assert sync.asks_best(0.9) == [3]
    assert sync.asks_best(1) == [1]


def test_pending_request_does_not_block_asking_a_peer_with_equal_work() -> None:
    sync = Sync(10, 10**9)
    assert sync.asks_best(0) == [2]
    assert sync.asks_best(1) == [1]


def test_outbound_peers_are_asked_before_inbound_ones() -> None:
    sync = Sync()
    sync.join(10**9, inbound=True)
    sync.join(50)
    assert sync.asks_best() == [2]


def test_inbound_peer_is_asked_if_it_alone_claims_more_work() -> None:
    sync = Sync(10)
    sync.join(11, inbound=True)
    assert sync.asks_best() == [2]


def test_peers_without_more_work_are_asked_for_their_best_header() -> None:
    """All peers that have shown nothing are asked at once; a claim of no work needs no proof."""
    sync = Sync(10, 3, 0, 9)
    sync.sources[2].best = sync.header(2, 3)
    assert sync.asks_best() == [1, 4]


def test_closed_peer_is_not_asked() -> None:
    sync = Sync(90, 50)
    sync.sources[1].peer.on_closed()
    assert sync.asks_best() == [2]


def test_claim_through_an_invalid_block_is_ignored() -> None:
    sync = Sync(90, 50)
    sync.sources[1].best = sync.header(1, 0)
    assert sync.asks_best() == [2]


@pytest.mark.parametrize("change", ["our work", "a claim"])
def test_peers_are_rescanned_only_after_a_change(change: str) -> None:
    sync = Sync(10)
    source = sync.sources[1]
    source.best = sync.header(1, 10)
    assert sync.asks_best() == []
    source.claimed_weight = 90
    assert sync.asks_best() == [], "no rescan was triggered"
    if change == "our work":
        sync.view.best_work = 11
    else:
        sync.headers.reconsider()
    assert sync.asks_best() == [1]


steps = st.lists(
    st.tuples(
        st.sampled_from(("ask", "answer", "announce", "judge", "wait", "poll")),
        st.integers(1, 3),
        st.sampled_from((0, 1, limits.MAX_HEADERS)),
    ),
    max_size=40,
)


@given(steps)
def test_peer_never_has_two_pending_requests(taken: list[tuple[str, int, int]]) -> None:
    """Any order of events follows the transition table."""
    sync = Sync(30, 20, 0)
    owed = dict.fromkeys(sync.sources, 0)
    now = Now(0, START_S)
    for action, number, count in taken:
        source = sync.sources[number]
        before = source.headers
        match action:
            case "ask":
                sync.headers.ask(source, now)
            case "answer":
                owed[number] -= sync.headers.on_response(source)
            case "announce":
                sync.headers.on_checked(
                    source, HeaderCheck(answered=False, last=sync.header(number, count), count=1), now
                )
            case "judge" if before in (HeaderState.CHECKING, HeaderState.CHECKING_ASK_AGAIN):
                last = sync.header(number, count) if count else None
                sync.headers.on_checked(
                    source, HeaderCheck(answered=True, last=last, count=count, ended=count == 1), now
                )
                if before is HeaderState.CHECKING_ASK_AGAIN:
                    assert source.headers is HeaderState.ASKED
            case "wait":
                now = Now(now.mono_ns + 4 * NS, now.wall_s)
                for peer_id, each in sync.sources.items():
                    was_asked = each.headers is HeaderState.ASKED
                    sync.headers.expire_request(each, now)
                    owed[peer_id] -= was_asked and each.headers is HeaderState.IDLE
            case _:
                sync.headers.ask_best(now)
        for peer_id, _ in sync.asked():
            owed[peer_id] += 1
        for peer_id, each in sync.sources.items():
            assert owed[peer_id] == (each.headers is HeaderState.ASKED)
            assert (each.headers_due_ns is not None) == (each.headers is HeaderState.ASKED)
