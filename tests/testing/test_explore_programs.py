"""Exploring the test of a program: it delays the program's calls, keeps to its margin, and says what it left out."""

import re
import urllib.request
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor

import pytest

from pychain.client import BlockingClient, Call
from pychain.testing.explore import program
from pychain.testing.explore.program import SIDES, Hold
from pychain.testing.explore.search import ALL_PAIRS, MARGIN, search
from pychain.testing.explore.timing import TOTAL_MS, Spot, Timing
from pychain.testing.explore.verdicts import Outcome, Run, Verdict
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


def test_block_with_chosen_transfers_is_one_change() -> None:
    with exploring(timing := Timing({})) as net:
        assert net[0].url
        net[0].mine(txs=[])
    assert timing.program.changes == 1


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


def test_message_that_comes_after_its_change_is_not_held() -> None:
    usual, call = Timing({}), "getblockcount on node 0"
    timing = Timing({}, usual, Hold("answer", call, 1, is_awaited=True))
    with exploring(timing) as net, BlockingClient.connect(url=net[0].url, login=net[0].login) as client:
        net[0].mine()
        client.call("getblockcount")
    assert not timing.program.held_until_s
    usual.program.intervals_s[call] = 30
    assert timing.wait_limit_s(call) > 30


def test_calls_around_a_block_from_another_node_are_named() -> None:
    with (
        exploring(timing := Timing({})) as net,
        BlockingClient.connect(url=net[1].url, login=net[1].login) as client,
        client.events("tip") as events,
    ):
        client.call("getblockcount")
        net[0].mine()
        next(events)
        client.call("getbestblockhash")
    (sentence,) = timing.program.describe_tips()
    assert re.search(r"tip of node 1 .* getblockcount on node 1 and getbestblockhash on node 1", sentence)


def test_tips_outside_the_hold_are_told_from_the_tip_in_it(monkeypatch: pytest.MonkeyPatch) -> None:
    now_s = 1.0
    monkeypatch.setattr(program, "steady_s", lambda: now_s)
    record = program.Program(Hold("answer", "height", 0))
    for call in ("status", "height", "hash", "status"):
        for side in ("request", "answer"):
            record.delay_s(side, call)
        record.record_tip("node 0")
        now_s += 1
    assert record.describe_tips() == [
        "Before the delay, the tip of node 0 changed between the program's calls of status and height.",
        "The tip of node 0 changed between the program's calls of height and hash.",
        "After the delay, the tip of node 0 changed between the program's calls of hash and status.",
    ]


def test_hold_is_also_tried_with_a_late_block_within_the_margin() -> None:
    usual, node = Timing({}), Spot("node", "node1")
    usual.delay_ns(node)
    assert len([*usual.vary(Hold("answer", "height on node 0", 1))]) == 1
    _, late = usual.vary(Hold("answer", "height on node 1", 1))
    assert late.delays[node] + program.HOLD_S * 1000 == TOTAL_MS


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
    assert verdict.notes[0].startswith("in 20 of 20 pairs"), "the model never holds a message"


@pytest.mark.parametrize("gap", [None, "unmet", "new call", "no overlap"])
def test_all_pairs_are_claimed_only_if_each_was_held(gap: str | None) -> None:
    def run(timing: Timing) -> None:
        hold = timing.program.hold
        timing.program.held_until_s = float(gap != "unmet" or hold != Hold("answer", "height", 1))
        if gap != "no overlap":
            timing.program.meanwhile.update(block=None)
        if hold and gap == "new call":
            timing.program.intervals_s["retry"] = 0

    assert (ALL_PAIRS in search_with(20, run).notes) == (gap is None)


def test_holds_take_no_timing_from_the_nodes_and_each_timing_has_a_delay() -> None:
    timings: list[Timing] = []
    search_with(20, timings.append)
    assert all(timing.program.hold for timing in timings[1:21])
    assert [[*timing.delays] for timing in timings[21:]] == [[DISK]] * len(timings[21:]) != []


def test_race_of_nodes_at_the_end_of_a_long_test_is_found_within_the_margin() -> None:
    def fails(timing: Timing) -> object:
        if timing.delays:
            timing.spent_ns, timing.program.changes = 10**9, 10_000
        return timing.delays and timing.limited_from in (None, 10_000)

    assert search_with(60, fails).outcome == Outcome.FAILED_WITH_TIMING


def test_pass_says_if_nothing_ran_concurrently() -> None:
    assert "concurrently" in search_with(3).notes[-1]
    assert "concurrently" not in search_with(3, lambda timing: timing.program.meanwhile.update(block=None)).notes[-1]


def test_call_is_blamed_before_a_disk_and_after_an_accident() -> None:
    accidents, racy = [True], Hold("request", "height", 2, skipped=2)

    def fails(timing: Timing) -> object:
        return timing.delays or timing.program.hold == racy or (timing.program.hold and accidents and accidents.pop())

    verdict = search_with(100, fails, polls=3)
    assert (verdict.outcome, verdict.run.timing.program.hold) == (Outcome.FAILED_WITH_TIMING, racy)
    assert verdict.lines[-2:] == (MARGIN, "repeat it: 100")


@pytest.mark.parametrize("is_race", [False, True])
def test_slow_node_fails_a_program_only_within_the_margin(is_race: bool) -> None:
    def fails(timing: Timing) -> object:
        timing.spent_ns = 10**9
        return timing.delays and (timing.limited_from is None or (is_race and timing.limited_from == 2))

    verdict = search_with(60, fails)
    assert (verdict.run.failure is not None) == is_race
    assert is_race or f"more than {TOTAL_MS} ms" in verdict.excuses[-1]


@pytest.mark.parametrize("is_race", [False, True])
def test_timeout_that_the_wait_for_a_call_used_up_is_no_race(is_race: bool) -> None:
    def fails(timing: Timing) -> object:
        if timing.program.hold and timing.program.hold.is_awaited:
            timing.waited = PAUSE, 1000
        return timing.waited or (PAUSE in timing.delays and not is_race)

    assert (search_with(6, fails).run.failure is not None) == is_race


@pytest.mark.parametrize("cause", ["poll between the changes", "timeout from the start", "timeout between the changes"])
def test_slow_poll_between_two_changes_is_told_from_a_timeout(cause: str) -> None:
    pauses = {change: PAUSE._replace(call=change) for change in (1, 2)}

    def fails(timing: Timing) -> object:
        hold, before_ms = timing.program.hold, {change: timing.delays.get(pauses[change], 0) for change in pauses}
        if hold and hold.is_awaited:
            timing.waited = pauses[hold.change], 1000
            before_ms[hold.change] += 1000
        if cause == "timeout from the start":
            return sum(before_ms.values()) > 500
        is_polled = cause == "poll between the changes" and hold and hold.is_awaited and before_ms[2]
        return is_polled or before_ms[2] > 500

    verdict = search_with(20, fails)
    assert (verdict.outcome == Outcome.FAILED_WITH_TIMING) == (cause == "poll between the changes")
    assert verdict.lines or re.search(r"failed: the program's call of (history|height)", verdict.excuses[-1])
