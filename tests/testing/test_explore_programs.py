"""Exploring the test of a program: it delays the program's calls, keeps to its margin, and says what it left out."""

from __future__ import annotations

import re
import urllib.request
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor

import pytest

from pychain.client import BlockingClient, Call
from pychain.testing.explore import program
from pychain.testing.explore.program import SIDES, Hold
from pychain.testing.explore.search import MARGIN, REPEATABLE, Run, Verdict, search
from pychain.testing.explore.timing import TOTAL_MS, Spot, Timing
from tests.support.waiting import wait_until
from tests.testing.test_explore import exploring

HANG_S = 60
DISK, PAUSE = Spot("disk", "node0"), Spot("pause", "test_it.py:1", call=1)


@pytest.mark.wide
@pytest.mark.parametrize(("side", "heights"), [("answer", [0, 1]), ("request", [1, 1])])
def test_change_waits_for_the_held_message(side: str, heights: list[int], monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(program, "HOLD_S", 1.5)  # enough to mine on a busy machine
    monkeypatch.setattr(Timing, "wait_limit_s", lambda *_: HANG_S)
    timing = Timing({}, Timing({}), Hold(side, "getblockcount on node 0", 1, is_awaited=True))

    def read_heights(client: BlockingClient) -> list[int]:
        wait_until(lambda: timing.program.changes)
        client.chain_info()
        return [client.call("getblockcount") for _ in range(2)]

    with (
        exploring(timing) as net,
        BlockingClient.connect(url=net[0].url, login=net[0].login) as client,
        ThreadPoolExecutor(1) as pool,
    ):
        read = pool.submit(read_heights, client)
        net[0].wallet(0).balance()  # is no change
        net[0].mine()
        assert read.result() == heights
    assert re.search(r"getblockcount .* meanwhile the test ran \S+ \(generatetoaddress\)", timing.describe())


def test_late_event_is_not_overtaken() -> None:
    timing = Timing({}, Timing({}), Hold("answer", "GET /api/v1/events on node 0", 1))
    with (
        exploring(timing) as net,
        BlockingClient.connect(url=net[0].url, login=net[0].login) as client,
        client.events("tip") as events,
    ):
        net[0].mine()
        net[0].mine()
        assert [next(events).data["height"] for _ in range(2)] == [1, 2]
    assert timing.program.held_until_s


def test_calls_are_named_without_their_arguments() -> None:
    with exploring(timing := Timing({})) as net, BlockingClient.connect(url=net[1].url, login=net[1].login) as client:
        client.batch([Call("getblockhash", [0]), Call("getblockcount", []), Call("getblockhash", [0])])
        for route in ("block/0", f"block/{net[1].tip.hash}", f"account/{net[1].wallet(0).address}/history?limit=1"):
            urllib.request.urlopen(f"{net[1].url}/api/v1/{route}", timeout=HANG_S).close()
    assert [*timing.program.intervals_s] == [
        "a batch (getblockcount, getblockhash) on node 1",
        "GET /api/v1/block/* on node 1",
        "GET /api/v1/account/*/history on node 1",
    ]


def test_hold_delays_only_one_message() -> None:
    record = program.Program(Hold("answer", "poll", 1, skipped=1))
    assert not any(record.delay_s("answer", "poll") for _ in range(3))
    record.changes = 1
    assert [bool(record.delay_s("answer", "poll")) for _ in range(3)] == [False, True, False]


def test_nodes_are_slow_for_a_program_before_the_first_step() -> None:
    with exploring(timing := Timing({DISK: 4})) as net:
        with BlockingClient.connect(url=net[0].url, login=net[0].login) as client:
            client.call("generatetoaddress", 1, net[0].wallet(0).address)
        wait_until(lambda: timing.spent_ns)


def test_limited_delays_begin_at_their_change_and_end_at_the_total() -> None:
    timing = Timing({Spot("link", "node0", "node1"): 250}, Timing({}), limited_from=2)
    with exploring(timing) as net:
        assert net[0].url
        spent_ms = []
        for _ in range(4):
            net[0].mine()
            net.wait_converged()
            spent_ms.append(timing.spent_ns / 1e6)
    assert (spent_ms[0], spent_ms[-1]) == (0, TOTAL_MS)


# --- the search


def search_with(count: int, fails: Callable[[Timing], object] = lambda timing: False, polls: int = 1) -> Verdict:
    """Search in a model of a test with two changes, whose program polls with two calls."""
    timings = search(count, lambda: 1, str)
    timing = next(timings)
    try:
        while True:
            timing.is_served = True
            timing.delay_ns(DISK)
            for timing.program.changes in range(3):
                for call in ("history", "height") * polls:
                    timing.program.intervals_s[call] = 0
                    timing.program.messages.update(Hold(side, call, timing.program.changes) for side in SIDES)
            timing = timings.send(Run(timing, "here" if fails(timing) else None))
    except StopIteration as end:
        verdict: Verdict = end.value
        return verdict


def test_advised_count_tries_all_pairs_however_often_the_program_polls() -> None:
    assert re.findall(r"\d+", search_with(3).notes[0]) == ["17", "20", "20"]

    holds: set[Hold | None] = set()
    verdict = search_with(20, lambda timing: holds.add(timing.program.hold), polls=9)
    assert len([hold for hold in holds if hold and not hold.skipped]) == 20
    assert re.match(r"all pairs .* in 20 of them", verdict.notes[0]), "the model never holds a message"


def test_holds_take_no_timing_from_the_nodes() -> None:
    holds: list[Hold | None] = []
    search_with(6, lambda timing: holds.append(timing.program.hold))
    assert [hold is None for hold in holds[1:]] == [False] * 6 + [True] * 6


def test_race_of_nodes_at_the_end_of_a_long_test_is_found_within_the_margin() -> None:
    def fails(timing: Timing) -> object:
        if timing.delays:
            timing.spent_ns, timing.program.changes = 10**9, 10_000
        return timing.delays and timing.limited_from in (None, 10_000)

    assert search_with(60, fails).outcome == REPEATABLE


def test_pass_says_if_nothing_ran_concurrently() -> None:
    assert "concurrently" in search_with(3).notes[-1]
    assert "concurrently" not in search_with(3, lambda timing: timing.program.meanwhile.update(block=None)).notes[-1]


def test_call_is_blamed_before_a_disk_and_after_an_accident() -> None:
    accidents, racy = [True], Hold("request", "height", 2, skipped=2)

    def fails(timing: Timing) -> object:
        return timing.delays or timing.program.hold == racy or (timing.program.hold and accidents and accidents.pop())

    verdict = search_with(100, fails, polls=3)
    assert (verdict.outcome, verdict.run.timing.program.hold) == (REPEATABLE, racy)
    assert verdict.lines[-2:] == (MARGIN, "repeat it: 100")


@pytest.mark.parametrize("is_race", [False, True])
def test_slow_node_fails_a_program_only_within_the_margin(is_race: bool) -> None:
    def fails(timing: Timing) -> object:
        timing.spent_ns = 10**9
        return timing.delays and (timing.limited_from is None or (is_race and timing.limited_from == 2))

    verdict = search_with(60, fails)
    assert (verdict.run.failure is not None) == is_race
    assert is_race or f"more than {TOTAL_MS} ms" in verdict.notes[-1]


@pytest.mark.parametrize("is_race", [False, True])
def test_timeout_that_the_wait_for_a_call_used_up_is_no_race(is_race: bool) -> None:
    def fails(timing: Timing) -> object:
        if timing.program.hold and timing.program.hold.is_awaited:
            timing.waited = PAUSE, 1000
        return timing.waited or (PAUSE in timing.delays and not is_race)

    assert (search_with(6, fails).run.failure is not None) == is_race
