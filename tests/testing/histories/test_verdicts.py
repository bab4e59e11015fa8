"""What a drawn history refuses, when it fails a program, and what pytest reports."""

import re
import shlex
import sys
import time
from contextlib import suppress

import pytest

from pychain.base.units import COIN
from pychain.testing import History, RpcError, network
from tests.testing.histories.shop import Shop, all_but
from tests.testing.runtimes import run_pytest


@pytest.fixture
def node():
    with network(1, world="virtual") as net:
        yield net[0]


@pytest.mark.parametrize(
    ("bounds", "error", "message"),
    [
        ({"watch": "dpyc1"}, TypeError, "`watch` must be a list"),
        ({"watch": {"dpyc1"}}, TypeError, "not a set"),
        ({"watch": ["dpyc1mistyped"]}, ValueError, "'dpyc1mistyped' is no address"),
        ({"drain": ["dpyc1"]}, TypeError, "wallets, whose keys sign"),
        ({"memos": ["m" * 513]}, ValueError, "513 bytes"),
        ({"confirmations": 0}, ValueError, "`confirmations` must be from 1"),
        ({"deepest_reorg": -1}, ValueError, "`deepest_reorg` must be from 0"),
        ({"without": ["reorgs"]}, ValueError, "did you mean.*reorg"),
    ],
)
def test_wrong_bounds_get_one_message(node, bounds, error, message):
    with pytest.raises(error, match=message):
        History(node, **bounds)


def test_history_without_statements_is_refused(node):
    history = History(node)
    history.action(lambda draw: None)

    with pytest.raises(ValueError, match="would check nothing"):
        history.run()


def test_function_that_cannot_judge_is_refused(node):
    async def never_awaited():
        assert False  # noqa: B011, PT015

    history = History(node)
    with pytest.raises(TypeError, match="`never_awaited` would never run"):
        history.eventually(never_awaited)
    with pytest.raises(TypeError, match=r"\(draw\)"):
        history.action(lambda: None)
    history.eventually(lambda: node.tip.height < 0)
    with pytest.raises(TypeError, match="has returned False: a statement must use `assert`"):
        history.run()


def test_history_that_is_never_run_fails_its_test():
    with pytest.raises(RuntimeWarning, match=r"History at .*test_verdicts\.py:\d+ was never called"):  # noqa: SIM117
        with network(1, world="virtual") as net:
            History(net[0]).always(lambda: None)


def test_automatic_mining_is_refused_because_it_would_deepen_reorganisations(node):
    history = History(node)
    history.always(lambda: None)
    node.call("dev_automine", "transaction")

    with pytest.raises(ValueError, match="automatic mining of node 0"):
        history.run()


def test_mistake_in_an_action_fails_before_any_fault(node):
    history = History(node)
    history.always(lambda: None)

    @history.action
    def withdraw(draw):
        raise KeyError("amount")

    with pytest.raises(KeyError) as raised:
        history.run()
    assert "before any fault at the action `withdraw`" in raised.value.__notes__[0]


def test_action_that_keeps_raising_after_its_round_fails(node):
    history, calls = History(node, without=all_but("bump")), []
    history.always(lambda: None)

    @history.action
    def withdraw(draw):
        calls.append(draw)
        if len(calls) > 2:  # the first two calls meet no fault
            raise ConnectionError

    with pytest.raises(ConnectionError) as raised:
        history.run(timeout=0.1)
    assert "round 1 of 10 at the action `withdraw`" in raised.value.__notes__[0]


def test_payment_that_no_payer_can_afford_is_not_skipped(node):
    history = History(node)
    history.always(lambda: None)
    history.action(lambda draw: history.pay(draw, node.wallet("shop"), 500 * COIN))

    with pytest.raises(RpcError, match="bad-tx-balance"):
        history.run()


@pytest.mark.wide
def test_refill_keeps_a_new_account_able_to_pay_a_backlog(node):
    hot, owed = node.wallet("hot"), [60 * COIN] * 12
    history = History(node, refill=[hot], without=all_but())
    history.action(lambda draw: hot.send(node.wallet("ann"), 1))

    @history.eventually
    def all_is_paid():
        with suppress(RpcError):
            while owed:
                hot.send(node.wallet("bob"), owed[-1])
                owed.pop()
        assert history.received(node.wallet("bob")) == 720 * COIN

    history.run(1, timeout=1)


@pytest.mark.wide
def test_chain_is_current_while_the_only_node_is_down(node):
    history, heights = History(node, without=all_but("outage")), []
    history.always(lambda: heights.append(node.tip.height))
    seen = []

    @history.action
    def look(draw):
        if not node.is_awake:
            seen.append((len([each for each in history.transfers(rewards=True) if not each.sender]), heights[-1]))

    history.run(2)

    assert seen
    assert all(blocks >= height for blocks, height in seen)


@pytest.mark.wide
@pytest.mark.linux("/proc")
def test_exit_is_not_excused_by_a_full_disk_that_met_no_write(node, tmp_path):
    program = node.start_program([sys.executable, "-c", "import time; time.sleep(600)"])
    history, calls = History(node, program, without=all_but("full_disk")), []
    history.always(lambda: None)

    @history.action
    def crash(draw):
        calls.append(draw)
        if len(calls) == 3:
            program._supervisor.list_processes()[0].terminate()

    with pytest.raises(AssertionError, match="was ended by signal 15"):
        history.run(1)


@pytest.mark.wide
def test_program_of_a_wider_fixture_runs_again_after_a_failure(node):
    program = node.start_program(["sleep", "600"])
    supervisor = program._supervisor
    supervisor.belongs_to_test = False
    history = History(node, program, without=all_but("kill"))

    @history.always
    def is_up():
        assert supervisor.is_running

    with pytest.raises(AssertionError):
        history.run()
    assert supervisor.is_running


@pytest.mark.wide
def test_exit_fails_the_test_unless_the_program_is_supervised(node, tmp_path):
    shop = Shop(node, tmp_path, bug="exits")
    with pytest.raises(AssertionError, match=r"(?s)has exited with code 3.*supervised=True.*met "):
        shop.make_history(without=all_but("outage")).run(1)


@pytest.mark.wide
def test_each_exit_of_a_supervised_program_is_counted(node, tmp_path):
    shop = Shop(node, tmp_path, bug="exits")

    counts = shop.make_history(without=all_but("bad_calls"), supervised=True).run(2)

    assert counts["exits of a program"] == shop.program.output.count("started") - 1 > 0


@pytest.mark.wide
def test_slow_program_passes_while_it_reads_new_blocks(node, tmp_path):
    shop = Shop(node, tmp_path, bug="slow")
    history = shop.make_history(without=all_but())
    node.mine(300)  # it needs 15 s for these, which no statement can see
    shop.program._supervisor.start_timeout_s = 0

    history.run(1, timeout=1)


@pytest.mark.wide
def test_slow_program_passes_while_its_statement_sees_progress(node):
    history, began_s = History(node, without=all_but()), time.monotonic()

    @history.eventually
    def work_is_done():
        assert int(5 * (time.monotonic() - began_s)) > 50

    history.run(1, timeout=0.5)


@pytest.mark.wide
def test_program_that_never_stops_sending_fails_in_the_end(node):
    history = History(node, without=all_but())

    @history.eventually
    def is_done():
        node.wallet(0).send(node.wallet(1), 1)
        assert not node.tip.height

    with pytest.raises(AssertionError) as raised:
        history.run(timeout=0.05)
    assert "still busy" in raised.value.__notes__[0]


TESTS = """
from pychain.testing import History

def make(node):
    return History(node, watch=[node.wallet("shop")], without=["flood", "outage"], confirmations=2)

def test_passes(pychain_node):
    history = make(pychain_node)

    @history.action
    def ask(draw):
        calls.append(draw)
        if len(calls) == 4:  # the first two calls meet no fault
            raise ConnectionError

    calls = []
    history.always(lambda: None)
    history.run()

def test_fails(pychain_node):
    history = make(pychain_node)

    @history.always
    def shop_never_mines():
        assert all(each.sender for each in history.transfers(to=pychain_node.wallet("shop"), rewards=True))

    history.run(rounds=1)
"""


@pytest.mark.wide
def test_pytest_prints_the_summary_and_a_command_that_repeats_the_failure_under_xdist(tmp_path):
    (tmp_path / "test_it.py").write_text(TESTS)

    output = run_pytest(
        tmp_path, "-q", "-p", "xdist.plugin", "-n", "2", "--pychain-rounds=3", "--pychain-seed=5"
    ).stdout

    assert re.search(r"pychain history: test_it.py::test_passes: passed 3 rounds of seed 5, with \d+ payments", output)
    assert re.search(r"did not happen: .*bad_calls", output)
    assert "flood, outage (in `without`)" in output
    assert "kill, pause, full_disk (no process)" in output
    assert re.search(r"excused during faults: \d+ ConnectionError in ask", output)
    assert "test_fails: passed" not in output
    steps = re.compile(r"(?s)Failed in round.*?\n-")
    command = shlex.split(re.search(r"repeat it: pytest (.*)", output)[1])
    assert steps.search(run_pytest(tmp_path, "-q", *command).stdout)[0] == steps.search(output)[0]


@pytest.mark.wide
def test_injected_faults_do_not_repeat_a_history(tmp_path):
    (tmp_path / "test_it.py").write_text(TESTS)

    output = run_pytest(tmp_path, "-q", "-k", "passes", "--pychain-rounds=1", "--pychain-faults=all").stdout

    assert "1 not explored (a drawn history)" in output
    assert "1 passed" in output
