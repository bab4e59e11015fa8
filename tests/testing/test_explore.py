"""`pytest --pychain-explore` in a user's project: it finds races, raises no false alarm, and leaves pytest intact."""

import re
import shlex
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from pychain import testing
from pychain.testing.explore.search import search
from pychain.testing.explore.timing import GRACE_S, Delays, Spot, Timing
from pychain.testing.explore.verdicts import Run, Verdict
from pychain.testing.virtual import VirtualNetwork
from tests.testing.runtimes import run_pytest

RACE = """
def test_race(pychain_network):
    net = pychain_network(3)
    net[0].mine(3)
    net.wait_converged(nodes=[0, 1])
    net.sleep(0.02)
    assert net[2].tip.height == 3
"""
CORRECT = """
def test_correct(pychain_network):
    net = pychain_network(2)
    net[0].mine()
    net.wait_converged(timeout=0.05)
"""


def explore(folder: Path, tests: str, *options: str, count: int = 10) -> str:
    (folder / "test_it.py").write_text(f"import pytest\nfrom pychain import testing\n{tests}")
    done = run_pytest(folder, "-q", f"--pychain-explore={count}", *options)
    return done.stdout + done.stderr


def cause_in(output: str) -> str:
    (cause,) = re.findall(r"^Timing \d+ of \d+ fails: (.*)\. Without", output, re.MULTILINE)
    return str(cause)


@contextmanager
def exploring(timing: Timing) -> Iterator[testing.Network]:
    Timing.current = timing
    try:
        with testing.network(2, world="virtual") as net:
            yield net
    finally:
        Timing.current = None


def test_race_is_found_and_its_repair_passes(tmp_path: Path) -> None:
    output = explore(tmp_path, RACE + CORRECT, count=5)
    assert "node 2" in cause_in(output)
    assert re.findall(r"repeat it: (.*)=\d$", output, re.M) == ["pytest test_it.py::test_race --pychain-explore"]
    assert "pychain explore: 1 failed with another timing, 1 passed with 5 timings\n" in output
    assert "1 failed, 1 passed" in output


@pytest.mark.wide
def test_printed_command_and_xdist_give_the_same_failure(tmp_path: Path) -> None:
    output = explore(tmp_path, RACE + CORRECT, "--pychain-seed=7", "-p", "xdist", "-n", "1", count=6)
    assert "1 failed with another timing, 1 passed with 6 timings" in output
    (command,) = re.findall(r"repeat it: pytest (.* --pychain-seed=7)", output)
    again = run_pytest(tmp_path, *shlex.split(command)).stdout
    assert cause_in(again) == cause_in(output)
    assert re.findall(r"node \d: height.*", again) == re.findall(r"node \d: height.*", output) != []


@pytest.mark.wide
def test_printed_command_works_outside_the_root_directory(tmp_path: Path) -> None:
    tests, elsewhere = tmp_path / "project" / "tests", tmp_path / "elsewhere"
    tests.mkdir(parents=True)
    elsewhere.mkdir()
    marker = """import pytest\n@pytest.mark.parametrize("_", ["it's"])"""
    (tests / "test_it.py").write_text(marker + RACE.replace("(pychain_network)", "(pychain_network, _)"))
    output = run_pytest(elsewhere, "--pychain-explore=50", f"--rootdir={tests.parent}", str(tests)).stdout
    (command,) = re.findall(r"repeat it: pytest (.*)", output)
    again = run_pytest(elsewhere, *shlex.split(command)).stdout
    assert cause_in(again) == cause_in(output)
    assert re.findall(r"seed \d+", again) == re.findall(r"seed \d+", output) != []


USE = """
def use(net):
    for _ in range(5):
        net.add_node().mine()
"""
"""Gives a test so much that can be slow that each of its timings has a delay."""
FIXTURES = """
import time, unittest, warnings
EVENTS = []

@pytest.fixture(scope="module")
def wide():
    EVENTS.append("wide")
    yield
    raise OSError("the end of the module")

@pytest.fixture
def narrow():
    EVENTS.append("narrow")

class TestClass:
    @pytest.fixture(autouse=True)
    def prepare(self):
        self.is_prepared = True

    @pytest.mark.timeout(20)
    @pytest.mark.pychain(seed=5)
    def test_each_run_is_new(self, pychain_node, wide, narrow, request, record_property):
        import signal
        assert vars(self) == {"is_prepared": True} and not request.node.user_properties
        use(pychain_node.network)
        assert pychain_node.network.seed == 5 and signal.alarm(1000) <= 20
        self.is_used = True
        record_property("name", "value")
        print("printed")
        warnings.warn("warned")

class TestUnit(unittest.TestCase):
    def test_unit(self):
        with testing.network(1) as net:
            use(net)
            assert not hasattr(self, "is_used")
            self.is_used = True

def test_counts(pychain_node):
    use(pychain_node.network)
    assert EVENTS == ["wide", *["narrow"] * 4]
"""


@pytest.mark.wide
def test_runs_share_only_wider_fixtures_and_count_as_one(tmp_path: Path) -> None:
    output = explore(tmp_path, USE + FIXTURES, "-rP", "-p", "pytest_timeout", "-W", "always::UserWarning", count=3)
    assert "pychain explore: 3 passed with 3 timings" in output
    assert "3 passed, 1 warning, 1 error" in output
    assert "OSError: the end of the module" in output
    assert output.count("printed\n") == 1


LEFT_OUT = """
RUNS, KEPT = [], []

@pytest.fixture(scope="module")
def shared(pychain_shared_network):
    return pychain_shared_network(1)

@pytest.fixture(scope="module")
def own():
    with testing.network(1) as net:
        yield net

def test_shared(shared, pychain_node): RUNS.append("shared")
def test_own(own): RUNS.append("own")
def test_requested(request, pychain_node): request.getfixturevalue("shared")
def test_kept(pychain_network): KEPT or KEPT.append(pychain_network(1)[0].mine())
def test_idle(pychain_node): RUNS.append("idle")
def test_skips(pychain_node): pytest.skip()
def test_fails(pychain_node): assert RUNS.append("fails")

@pytest.mark.pychain(world="real")
def test_real(pychain_node): RUNS.append("real")

def test_once(pychain_node):
    RUNS.append("once")
    pychain_node.mine()
    assert RUNS.count("once") == 1

def test_plain():
    assert sorted(set(RUNS) - {"once"}) == sorted(run for run in RUNS if run != "once")
"""


@pytest.mark.wide
def test_summary_names_what_was_left_out(tmp_path: Path) -> None:
    output = explore(tmp_path, LEFT_OUT)
    assert re.findall(r"(\d) not explored \((.*?)\)", output) == [
        ("1", "a second run fails without delays"),
        ("4", "a shared network"),
        ("1", "failed with the usual timing"),
        ("1", "no network"),
        ("1", "no timing had a delay"),
        ("1", "real nodes"),
        ("1", "skipped"),
    ]
    assert "1 failed, 8 passed, 1 skipped" in output
    assert re.search(r"::test_once: Timing \d+ of 10 failed with `\w*:? ?assert 2 == 1`: .* ms ", output)
    assert re.findall(r"to renew (.*) for each run.*::(\w+)", output) == [
        ("pychain_shared_network, shared", "test_shared"),
        ("own", "test_own"),
        ("pychain_shared_network, shared", "test_requested"),
    ]


RACE_WITH_WIDER_FIXTURES = """
@pytest.fixture(scope="session")
def heights():
    return set()

@pytest.fixture(scope="SCOPE")
def net(pychain_shared_network):
    with pychain_shared_network(2) as net:
        yield net

def test_race(net, heights, tmp_path):
    net[0].mine()
    net.sleep(0.02)
    heights.add(net[1].tip.height)
    assert 1 in heights

def test_other(tmp_path, pychain_node):
    pychain_node.mine()
"""


@pytest.mark.wide
@pytest.mark.parametrize("network", ["shared", "own"])
def test_advised_command_renews_wider_fixtures(tmp_path: Path, network: str) -> None:
    tests = RACE_WITH_WIDER_FIXTURES.replace("SCOPE", "module" if network == "shared" else "function")
    output = explore(tmp_path, tests if network == "shared" else tests.replace("_shared_", "_"))
    assert "2 passed in" in output
    (command,) = re.findall(r"to renew heights.* alone: pytest (.*)", output)
    assert "node 1" in cause_in(run_pytest(tmp_path, *shlex.split(command)).stdout)


@pytest.mark.wide
@pytest.mark.parametrize("is_terminal", [False, True])
def test_progress_is_shown_only_on_a_terminal(tmp_path: Path, is_terminal: bool, monkeypatch) -> None:
    monkeypatch.setenv("TERM", "xterm")
    pretend = f"import os, sys\nsys.__stdout__.isatty = lambda: {is_terminal}\n"
    assert ("exploring: run 2 of" in explore(tmp_path, pretend + CORRECT)) == is_terminal


RACE_IN_TEARDOWN = """
@pytest.fixture
def net(pychain_network):
    net = pychain_network(2)
    yield net
    net.sleep(0.02)
    assert net[1].tip.height == 1

def test_race(net):
    net[0].mine()
"""
ASYNC_RACE = """
@pytest.fixture
def anyio_backend():
    return "asyncio"

class TestAsync:
    @pytest.mark.anyio
    async def test_race(self):
        async with testing.network(2) as net:
            await net[0].mine()
            assert (await net[1].tip).height == 0
"""


@pytest.mark.wide
def test_race_in_a_teardown_is_found(tmp_path: Path) -> None:
    output = explore(tmp_path, RACE_IN_TEARDOWN)
    assert "node 1" in cause_in(output)
    assert "1 passed, 1 error" in output


@pytest.mark.wide
def test_pause_in_an_async_test_names_its_line(tmp_path: Path) -> None:
    pytest.importorskip("anyio")
    output = explore(tmp_path, ASYNC_RACE, "-p", "anyio.pytest_plugin")
    assert re.fullmatch(r"the test was held up for \d+ ms before test_it.py:13", cause_in(output))


@pytest.mark.wide
def test_exit_at_first_failure_tears_wider_fixtures_down(tmp_path: Path) -> None:
    fixture = "@pytest.fixture(scope='session', autouse=True)\ndef wide():\n    yield\n    raise OSError('ended')\n"
    output = explore(tmp_path, fixture + RACE + CORRECT, "-x")
    assert "pychain explore: 1 failed with another timing\n" in output
    assert "1 failed, 1 error" in output


@pytest.mark.wide
@pytest.mark.parametrize("option", ["--pychain-world=real", "--pychain-explore=0"])
def test_impossible_options_are_usage_errors(tmp_path: Path, option: str) -> None:
    assert explore(tmp_path, CORRECT, option).startswith("ERROR: --pychain-explore needs")


# --- the delays


def test_run_without_delays_has_the_usual_digest() -> None:
    def digest(net: testing.Network) -> str:
        net[0].wallet(0).send(net[0].wallet(1), 500)
        net[1].restart()
        net[0].mine()
        net.wait_converged()
        assert isinstance(net._runtime, VirtualNetwork)
        return net._runtime.digest

    with testing.network(2, world="virtual") as plain:
        usual = digest(plain)
    with exploring(Timing({})) as net:
        assert digest(net) == usual


@pytest.mark.parametrize(
    "spot", [Spot("link", "node0", "node1"), Spot("node", "node1"), Spot("disk", "node1"), Spot("verify", "node1")]
)
def test_delay_survives_a_change_of_links_and_gets_more_time(spot: Spot) -> None:
    with exploring(Timing({spot: 200}, Timing({}))) as net:
        net.lag(1)
        net.heal()
        with net[1].events("tip", timeout_s=0.05) as events:
            net[0].mine()
            began_s = net.now_s
            next(events)
        assert 0.19 < net.now_s - began_s < GRACE_S


def test_timeouts_that_are_meant_get_no_more_time() -> None:
    def time_out(timing: Timing) -> float:
        with exploring(timing) as net:
            began_s = net.now_s
            with pytest.raises(testing.WaitError):
                net.wait(lambda: False, timeout=0.1)
            assert [*net[0].events("tip", timeout_s=0.1)] == []
            return net.now_s - began_s

    time_out(usual := Timing({}))
    assert time_out(Timing({Spot("disk", "node1"): 200}, usual)) < 0.3


# --- the search


def search_with(failure_of: Callable[[Delays], object]) -> Verdict:
    """Search in a model of a test with eight disks."""
    timings = search(100, lambda: 1, str)
    timing = next(timings)
    for index in range(8):
        timing.delay_ns(Spot("disk", f"node{index}"))
    try:
        while True:
            timing = timings.send(Run(timing, failure_of(timing.delays)))
    except StopIteration as end:
        verdict: Verdict = end.value
        return verdict


def test_shrinking_halves_delays_that_only_matter_together() -> None:
    one, other = Spot("disk", "node1"), Spot("disk", "node2")

    def failure_of(delays: Delays) -> object:
        return "here" if one in delays and other in delays and 0.7 < delays[one] / delays[other] < 1.4 else None

    delays = search_with(failure_of).run.timing.delays
    assert set(delays) == {one, other}
    assert min(delays.values()) < 8


def test_shrinking_keeps_the_place_of_the_failure() -> None:
    places: list[str] = []

    def failure_of(delays: Delays) -> object:
        if max(delays.values(), default=0) > 100:
            places.append("first")
            return "first"
        return "second" if places and delays else None

    run = search_with(failure_of).run
    assert (run.failure, len(run.timing.delays)) == ("first", 1)


def test_failure_that_does_not_repeat_is_reported_as_that() -> None:
    failures = ["once"]
    verdict = search_with(lambda delays: failures.pop() if delays and failures else None)
    assert (verdict.heading, verdict.run.failure) == ("failed, but not repeatably", "once")


EXTRA_HOST = """
def test_host(pychain_node):
    net = pychain_node.network
    host = net.simulation.add("extra", connect=["node0"])
    host.start()
    pychain_node.mine()
    net.wait(lambda: any(type(event).__name__ == "NewTip" for event in host.events))
"""


@pytest.mark.wide
def test_host_that_a_test_adds_to_the_simulation_is_explored(tmp_path: Path) -> None:
    assert "1 passed with 3 timings" in explore(tmp_path, EXTRA_HOST, count=3)


def test_pass_has_run_as_many_timings_as_it_claims() -> None:
    timings = search(40, lambda: 1, str)
    runs = [next(timings)]
    runs[0].delay_ns(Spot("disk", "node0"))
    with pytest.raises(StopIteration) as end:  # noqa: PT012
        while True:
            runs.append(timings.send(Run(runs[-1])))
    assert end.value.value.heading == "passed with 40 timings"
    assert [bool(run.delays) for run in runs[1:]] == [True] * 40


STARTS_ONCE = """
STARTS = []

@pytest.fixture(scope="session", autouse=True)
def workers():
    STARTS.append(None)
    if len(STARTS) > 1:
        raise RuntimeError("started twice")
    yield
"""


@pytest.mark.wide
def test_race_is_repeated_although_a_wider_fixture_starts_only_once(tmp_path: Path) -> None:
    output = explore(tmp_path, STARTS_ONCE + RACE + "def test_other(): pass")
    (command,) = re.findall(r"repeat it: pytest (.*)", output)
    assert cause_in(run_pytest(tmp_path, *shlex.split(command)).stdout) == cause_in(output)


@pytest.mark.wide
def test_wider_fixture_that_starts_only_once_is_noted_and_fails_nothing(tmp_path: Path) -> None:
    output = explore(tmp_path, STARTS_ONCE + CORRECT, count=3)
    assert all(part in output for part in ("1 passed with 3 timings", "started twice", "1 passed in"))


@pytest.mark.wide
def test_error_in_a_wider_teardown_is_reported_for_a_single_test(tmp_path: Path) -> None:
    output = explore(tmp_path, STARTS_ONCE + "    raise OSError('cannot stop')" + CORRECT, count=3)
    assert all(part in output for part in ("OSError: cannot stop", "1 passed, 1 error in"))


RETRYING_PLUGIN = """
import pytest

@pytest.hookimpl(wrapper=True, tryfirst=True)
def pytest_runtest_makereport(item, call):
    report = yield
    if call.when == "call" and report.failed and pytest.CallInfo.from_call(item.runtest, "call").excinfo is None:
        report.outcome, report.longrepr = "passed", None
    return report
"""
"""Repeats a failed test while its report is made, as pytest-retry does."""
RACE_THAT_A_FIXTURE_HIDES = """
@pytest.fixture(scope="session")
def heights():
    return set()

def test_race(pychain_network, heights):
    net = pychain_network(2)
    net[0].mine()
    net.sleep(0.02)
    heights.add(net[1].tip.height)
    assert 1 in heights
"""


@pytest.mark.wide
@pytest.mark.parametrize("race", [RACE, RACE_THAT_A_FIXTURE_HIDES], ids=["first search", "renewed fixtures"])
def test_race_fails_the_test_although_a_retry_passes(tmp_path: Path, race: str) -> None:
    (tmp_path / "conftest.py").write_text(RETRYING_PLUGIN)

    output = explore(tmp_path, race, "--junitxml=report.xml")

    assert "pychain explore: 1 failed with another timing\n" in output
    assert "1 failed in " in output
    junit = (tmp_path / "report.xml").read_text()
    assert re.search(r"<failure .*assert .*node 0: height.*Timing \d+ of 10 fails.*repeat it: ", junit, re.DOTALL)


FAILS_ONCE = """
RUNS = []

def test_it(pychain_node):
    RUNS.append(pychain_node.mine())
    assert len(RUNS) != {run}
"""


@pytest.mark.wide
@pytest.mark.parametrize("run", [1, 2], ids=["without delays", "with delays"])
def test_retry_still_excuses_a_failure_that_does_not_repeat(tmp_path: Path, run: int) -> None:
    (tmp_path / "conftest.py").write_text(RETRYING_PLUGIN)

    output = explore(tmp_path, FAILS_ONCE.format(run=run), count=2)

    assert "pychain explore: 1 not explored (a run passed only in a retry)\n" in output
    assert "1 passed in " in output
    assert ("::test_it: Timing 1 of 2 failed with" in output) == (run == 2)


EXPECTING_PLUGIN = """
import pytest

@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport(call):
    report = yield
    if call.excinfo is not None and call.excinfo.type is KeyError:
        report.outcome, report.longrepr = "passed", None
    return report
"""


@pytest.mark.wide
@pytest.mark.parametrize(
    ("test", "outcome"), [(CORRECT, "passed with 10"), (RACE, "failed with another")], ids=["correct", "race"]
)
def test_exception_that_a_plugin_expects_does_not_prevent_exploring(tmp_path: Path, test: str, outcome: str) -> None:
    (tmp_path / "conftest.py").write_text(EXPECTING_PLUGIN)
    assert f"pychain explore: 1 {outcome} timing" in explore(tmp_path, test + "    raise KeyError")


FIXTURE_FOR_ALL = """
@pytest.fixture(scope="session", autouse=True)
def unused(): ...

@pytest.fixture(scope="session")
def database(): ...

@pytest.mark.parametrize("number", range(8))
def test_many(pychain_node, number): pychain_node.mine()

def test_last(pychain_node, database): pychain_node.mine()
"""


@pytest.mark.wide
@pytest.mark.parametrize("options", [[], ["-p", "xdist", "-n", "1"]])
def test_fixture_of_all_tests_neither_floods_the_summary_nor_hides_another(tmp_path: Path, options: list[str]) -> None:
    output = explore(tmp_path, FIXTURE_FOR_ALL, *options, count=1)
    assert re.findall(r"to renew (.*) for each run", output) == [*["unused"] * 3, "database, unused"]
    assert "5 more tests would renew unused only" in output


OBSERVING_PLUGIN = """
import pytest

calls = []

class Ide:
    running = None

    def pytest_runtest_protocol(self, item):
        self.running = item
        calls.append("plain")

    def pytest_assertrepr_compare(self, left, right):
        self.running.compared = left, right

class Wrapper:
    @pytest.hookimpl(hookwrapper=True)
    def pytest_runtest_protocol(self, item):
        calls.append("wrapper")
        yield

class Runner:
    def pytest_runtest_protocol(self, item, nextitem):
        calls.append("runner")

def pytest_configure(config):
    for plugin in (Ide(), Wrapper(), Runner()):
        config.pluginmanager.register(plugin)

def pytest_unconfigure():
    print("calls:", *calls)
"""


def test_plugin_that_observes_the_protocol_is_called_once_for_a_test(tmp_path: Path) -> None:
    """The plugin of PyCharm and TeamCity has the hooks of `Ide`."""
    (tmp_path / "conftest.py").write_text(OBSERVING_PLUGIN)

    output = explore(tmp_path, RACE, count=5)

    assert "node 2" in cause_in(output)
    assert "AttributeError" not in output
    assert "calls: wrapper plain\n" in output


def test_summary_after_ctrl_c_does_not_deny_that_a_test_has_run(tmp_path: Path) -> None:
    output = explore(tmp_path, "def test_it(): raise KeyboardInterrupt")
    assert "pychain explore: no test has finished\n" in output
