"""`pytest --pychain-faults` in a user's project: it finds bugs, fails no twin, and says what it has not done."""

import re
import shlex
import shutil
import subprocess
import sys
from importlib.util import find_spec
from pathlib import Path

import pytest

from pychain.testing.explore.faults.kinds import ALL, KINDS, Fault, parse_selection
from tests.testing.faulty_project import project as project
from tests.testing.faulty_project import pytest_output, run_tests
from tests.testing.runtimes import TIMEOUT_S, environment

ASYNCIO = ("-p", "pytest_asyncio.plugin") if find_spec("pytest_asyncio") else ()
"""Only wide cases need this plugin, which the extra `test-basic` lacks."""
wide = pytest.mark.wide


@pytest.mark.parametrize(
    ("test", "kind", "cause"),
    [
        ("send_screen.py", "lost-answer", r"call of sendrawtransaction on node 0 with \[.* but its answer is lost"),
        ("shapes.py::test_called_directly", "undone-block", r"block at height 1, from shapes.py:\d+ \(mine\)"),
        ("services.py::test_indexer", "program-down", r"the program `.*` is killed before services.py:\d+ \(mine\)"),
        pytest.param(
            "services.py::test_payout_beside_a_watcher",
            "crash-after-call",
            "call of sendrawtransaction .* is carried out, but `.*pay_out.*` is killed",
            marks=wide,
        ),
        pytest.param("services.py::test_server", "crash-before-call", "getblockcount .* is not carried", marks=wide),
        pytest.param("pollers.py::test_order_waits_for_its_payment", "missed-block", "none of the pending", marks=wide),
        pytest.param("pollers.py::test_balance_belongs_to_its_height", "lagging-call", "getaccount", marks=wide),
        pytest.param("address_index.py", "other-txid", "other txids for the same payments", marks=wide),
        pytest.param("confirming_job.py", "failed-call", "getrawtransaction .* gets an error", marks=wide),
        pytest.param("block_watcher.py", "cut-stream", "event stream from node 0 is cut", marks=wide),
        pytest.param("block_watcher.py", "restart", "node 0 restarts", marks=wide),
        pytest.param("halting_indexer.py", "undone-block", "automatic block at height 1", marks=wide),
        pytest.param("payers.py::test_sender_repeats_a_dropped_transfer", "dropped-transfer", "drop", marks=wide),
        pytest.param("payers.py::test_wallet_forgets_a_replaced_transfer", "fee-bump", "lower fee", marks=wide),
        pytest.param("payers.py::test_wallet_forgets_a_replaced_transfer", "fee-bump-later", "higher fee", marks=wide),
        pytest.param("halting_indexer.py", "other-txid", "other txids", marks=wide),
        pytest.param("shapes.py::test_crash_inside_a_with_block", "undone-block", "height 1", marks=wide),
        pytest.param("shapes.py::test_called_in_a_wait", "undone-block", "height 1", marks=wide),
        pytest.param("shapes.py::test_called_in_an_asynchronous_wait", "undone-block", "height 1", marks=wide),
        pytest.param("shapes.py::test_with_sleep", "undone-block", "height 1", marks=wide),
        pytest.param("shapes.py::test_called_once_for_each_block", "undone-block-later", "height 1", marks=wide),
        pytest.param("shapes.py::test_with_a_slow_poller", "undone-block", "height 1", marks=wide),
        pytest.param("pollers.py::test_height_in_a_task_group", "restart", "node 0 restarts", marks=wide),
        pytest.param("pollers.py::test_deposits_in_a_queue", "failed-call", "getblock.* gets an error", marks=wide),
    ],
)
def test_fault_fails_the_buggy_program_and_not_its_twin(project: Path, test: str, kind: str, cause: str) -> None:
    output = pytest_output(project, *ASYNCIO, test, f"--pychain-faults={kind}")
    assert "pychain explore: 1 failed with a fault, 1 passed with faults\n" in output, output
    assert re.search(rf"^The test fails if .*{cause}.*\. Without that fault, it passes\.$", output, re.M), output
    assert re.search(rf"\[twin\]: survived \d+ {kind}", output), output
    assert re.search(r"^FAILED .*\[buggy\]", output, re.M), output


@wide
@pytest.mark.parametrize(
    "test",
    [
        "test_called_directly",
        "test_called_in_an_asynchronous_wait",
        "test_automatic_blocks and transaction",
        "test_automatic_blocks and interval",
        "test_automatic_blocks and miner",
        "test_closed_network_that_restarts_a_node",
        "test_snapshot",
    ],
)
def test_all_faults_find_the_bug_and_spare_the_twin(project: Path, test: str) -> None:
    output = pytest_output(project, *ASYNCIO, "shapes.py", "-k", test, "--pychain-faults=all")
    assert "pychain explore: 1 failed with a fault, 1 passed with faults\n" in output, output
    # A bare call that hides an error needs a further turn, which the test as written does not give it.
    calls = r"\d+ after which the test did not call" if test == "test_called_directly" else r"\d+ failed-call"
    assert re.search(rf"twin\S*: survived \d+ undone-block, .*{calls}", output), output
    assert "no crash of the program was tried" in output
    assert not re.search(r"restart(?! of the node)\b", output.partition("pychain explore: 1")[2]), output


PAYMENT = """
def test_payment(node, rpc):
    ledger = Ledger(rpc, node.wallet("shop").address, buggy=True)
    node.wallet(0).send(ledger.address, 500)
    node.mine()
    ledger.poll()
    assert ledger.total == 500
"""


@wide
def test_each_advice_of_the_report_works(project: Path) -> None:
    output = run_tests(project, PAYMENT, "--pychain-faults=undone-block,failed-call")
    (command,) = re.findall(r"^repeat it: pytest (.*)$", output, re.M)
    keep, leave_out = re.findall(r"@pytest\.mark\.pychain\(.*\)$", output, re.M)

    assert "1 failed with a fault" in pytest_output(project, *shlex.split(command))
    assert "1 failed with a fault" in run_tests(project, keep + PAYMENT)
    assert "1 passed in" in run_tests(project, leave_out + PAYMENT, "--pychain-faults=undone-block,failed-call")
    assert "pychain explore" not in run_tests(project, leave_out + PAYMENT)


@wide
def test_report_names_the_line_of_the_test_beside_that_of_its_helper(project: Path) -> None:
    helper = "\n\ndef confirm(node):\n    node.mine()\n"
    output = run_tests(
        project, PAYMENT.replace("node.mine()", "confirm(node)") + helper, "--pychain-faults=undone-block"
    )

    lines = ["", *(project / "test_it.py").read_text().splitlines()]
    in_test, in_helper = lines.index("    confirm(node)"), lines.index("    node.mine()")
    assert f"from test_it.py:{in_test} via test_it.py:{in_helper} (mine)" in output, output


@wide
def test_single_fault_is_left_out_by_the_name_in_its_report(project: Path) -> None:
    test = """
def test_needs_its_first_call(node, rpc):
    try:
        is_up = rpc("getblockhash", 0)
    except FAILURES:
        is_up = False
    assert is_up
    node.mine()
    node.wait(lambda: rpc("getblockcount"))
"""
    report = run_tests(project, test, "--pychain-faults=failed-call")
    (option,) = re.findall(r"^if the test need not survive it, leave it out: (.*)$", report, re.M)

    output = run_tests(project, test, *shlex.split(option))

    assert "pychain explore: 1 passed with faults\n" in output, output
    assert re.search(r"survived [^;]*1 failed-call.*; left out: failed-call@0\.1\.getblockhash;", output), output


def test_marker_needs_no_option_and_leaves_other_tests_alone(project: Path) -> None:
    unmarked = """
runs = []

def test_unmarked(pychain_node):
    runs.append(pychain_node.network.world)
    assert runs == ["real"]
"""
    output = run_tests(project, f'@pytest.mark.pychain(faults="undone-block"){PAYMENT}{unmarked}')
    assert "pychain explore: 1 failed with a fault\n" in output, output
    assert "1 failed, 1 passed" in output


@wide
@pytest.mark.parametrize("option", [[], ["--pychain-faults=undone-block"]])
def test_xdist_shows_the_report_and_the_summary(project: Path, option: list[str]) -> None:
    marker = "" if option else '@pytest.mark.pychain(faults="undone-block")'
    output = run_tests(project, marker + PAYMENT, "-p", "xdist.plugin", "-n", "1", *option)
    assert "pychain explore: 1 failed with a fault\n" in output, output
    assert "--pychain-faults=undone-block@2.1" in output


@wide
@pytest.mark.parametrize("workers", ["0", "1"])
def test_terminal_shows_how_many_faults_are_done(project: Path, workers: str) -> None:
    (project / "test_it.py").write_text('def test_it(node, rpc):\n    node.mine(2)\n    rpc("getblockcount")\n')
    plugins = ["-p", "pychain.testing.plugin", "-p", "xdist.plugin", "-n", workers]
    pytest_command = [
        sys.executable,
        "-m",
        "pytest",
        *plugins,
        "--pychain-faults=undone-block,failed-call",
        "test_it.py",
    ]

    output = subprocess.check_output(
        [sys.executable, "-c", "import pty, sys; pty.spawn(sys.argv[1:])", *pytest_command],
        cwd=project,
        env={**environment(), "TERM": "xterm"},
        stdin=subprocess.DEVNULL,
        text=True,
        timeout=TIMEOUT_S,
    )

    assert "exploring: fault 1 of 2 in test_it" in output, output
    assert "exploring: fault 2 of 2 in test_it" in output


@wide
def test_timings_and_faults_are_both_tried(project: Path) -> None:
    output = run_tests(project, PAYMENT, "--pychain-explore=1", "--pychain-faults=undone-block")
    assert "pychain explore: 1 failed with a fault\n" in output, output


@wide
def test_summary_claims_no_fault_that_was_not_injected(project: Path) -> None:
    tests = """
def test_without_a_program(node):
    node.mine()

def test_without_nodes():
    pass

@pytest.mark.pychain(world="real")
def test_real(node, rpc):
    rpc("getblockcount")

def test_error_reaches_the_test(rpc):
    assert rpc("getblockcount") == 0

runs = []

def test_with_state(rpc):
    runs.append(rpc("getblockcount"))
    assert len(runs) == 1

def test_partition(pychain_network):
    net = pychain_network(2)
    ledger = Ledger(JsonRpc(net[0].url, net[0].login), "", buggy=True)
    net.partition([0], [1])
    net[0].mine()
    ledger.poll_quietly()

@pytest.mark.pychain(faults="-all")
def test_left_out():
    pass
"""
    output = run_tests(project, tests, "--pychain-faults=all")
    (summary,) = re.findall(r"^pychain explore: (.*)$", output, re.M)
    assert re.findall(r"1 not explored \((.*?)\)", summary) == [
        "left out by its marker, or no test function",
        "no fault could be judged",
        "no network",
        "no program called node.url",
        "pauses or a second run fail it",
        "real nodes",
    ], output
    assert "test_error_reaches_the_test: not judged: 1 whose error reached the test" in output
    assert re.search(r"test_partition: survived \d+ failed-call; no place for undone-block, .* at 1 step, ", output)
    assert "7 passed" in output


@wide
def test_statement_that_cannot_be_repeated_is_not_blamed_on_the_fault(project: Path) -> None:
    test = """
def test_counts_its_polls(node, rpc):
    heights = []
    node.mine()
    heights.append(rpc("getblockcount"))
    assert heights == [1]
"""
    output = run_tests(project, test, "--pychain-faults=undone-block")
    assert "not judged: 1 whose pauses or repeated statements alone fail the test" in output, output
    assert "1 passed in" in output


@wide
def test_program_without_a_further_turn_is_not_blamed_for_a_failed_call(project: Path) -> None:
    test = """
def confirm(node, ledger):
    node.mine()
    ledger.poll_quietly()

def test_helper(node, rpc):
    ledger = Ledger(rpc, node.wallet("shop").address, buggy=False)
    node.wallet(0).send(ledger.address, 500)
    confirm(node, ledger)
    assert ledger.total == 500
"""
    output = run_tests(project, test, "--pychain-faults=failed-call@2.1.getbestblockhash")
    assert "not judged: 1 after which the test did not call the program again" in output, output
    assert "1 passed in" in output


@wide
def test_program_that_has_seen_only_the_undone_block_has_not_survived_it(project: Path) -> None:
    test = """
def test_stops_at_the_first_block(node, rpc, in_background):
    heights = [0]
    in_background(lambda: heights[-1] or heights.append(rpc("getblockcount")))
    node.mine()
    node.wait(lambda: heights[-1])

@pytest.mark.pychain(faults="-undone-block,undone-block-later")
def test_is_not_called_after_the_last_block(node, rpc):
    node.mine()
    rpc("getblockcount")
    node.mine()
"""
    output = run_tests(project, test, "--pychain-faults=undone-block")
    assert output.count("not judged: 1 that the program did not meet") == 2, output


@wide
def test_program_that_blocks_until_the_final_block_does_not_hang(project: Path) -> None:
    test = """
def test_waits_for_its_block(node, rpc):
    def wait_for(block):
        while rpc("getbestblockhash") != block:
            pass

    (mined,) = node.mine()
    wait_for(mined)
    assert node.tip.hash == mined
"""
    assert "1 passed in" in run_tests(project, test, "--pychain-faults=undone-block")


@pytest.mark.parametrize(
    ("option", "marker"),
    [(["--pychain-faults=undone-blocks"], ""), pytest.param([], "undone-blocks", marks=wide)],
)
def test_unknown_kind_gets_one_message_with_the_kinds(project: Path, option: list[str], marker: str) -> None:
    decorator = f"@pytest.mark.pychain(faults={marker!r})\n" if marker else ""
    output = run_tests(project, f"{decorator}def test_it(): pass", *option)
    assert "there is no kind of fault 'undone-blocks' (did you mean 'undone-block'?)" in output
    assert ", ".join(KINDS) in output
    assert "passed" not in output


def test_selection_combines_kinds_single_faults_and_exceptions() -> None:
    single = Fault("failed-call", 3, 2, "GET_/api/v1/block/*")
    selection = parse_selection(f"all, -restart,{single}", "fee-bump-later,lagging-call,-cut-stream")
    assert selection.wanted_kinds == [kind for kind in KINDS if kind not in ("restart", "cut-stream")]
    assert selection.wanted_faults == [single]
    assert parse_selection("all").wanted_kinds == [*ALL]
    assert parse_selection(f"{single},fee-bump-later", "-all").is_empty
    assert parse_selection(f"{single}", f"-{single}").is_empty
    assert parse_selection(f"failed-call,-{single}").wanted_kinds == ["failed-call"]


@pytest.mark.parametrize(
    "text", ["", "all,", "restart@", "restart@1", "all@1.1", "-all@1.1", "-restart@1", True, ["all"]]
)
def test_invalid_selection_is_refused(text: object) -> None:
    with pytest.raises(ValueError, match=r"no kind of fault|not a single fault|write a text"):
        parse_selection(text)


@wide
def test_payment_inside_a_wait_is_not_repeated_by_pychain(project: Path) -> None:
    test = """
from send_screen import send

def test_pays_in_a_wait(node, rpc, buggy):
    friend = node.wallet("friend")
    node.wait(lambda: send(rpc, node.wallet(1), friend.address, 500, buggy))
    node.mine()
    assert friend.balance() == 500
"""
    output = run_tests(project, test, "--pychain-faults=lost-answer")
    assert "pychain explore: 1 failed with a fault, 1 passed with faults\n" in output, output


@wide
@pytest.mark.parametrize("check", ["node.wait(lambda: {}, timeout=1)", "assert {}"])
def test_dropped_transfer_returns_if_the_test_looks_for_it(project: Path, check: str) -> None:
    test = f"""
def test_sends_once(node, rpc, in_background):
    raw, txids = node.wallet(1).sign(node.wallet("ann"), 500), []
    in_background(lambda: rpc("getblockcount") if txids else txids.append(rpc("sendrawtransaction", raw)))
    node.wait(lambda: txids)
    {check.format('txids == node.call("getrawmempool")')}
    node.mine()
    assert node.wallet("ann").balance() == 500
"""
    output = run_tests(project, test, "--pychain-faults=dropped-transfer")
    assert re.search(r"test_sends_once: not judged: \d whose transfer the program did not send again", output), output
    assert "1 passed in" in output


@wide
def test_program_that_retries_late_gets_the_whole_timeout(project: Path) -> None:
    test = """
import time

def test_backs_off(node, rpc, in_background):
    heights = []

    def poll():
        try:
            heights.append(rpc("getblockcount"))
        except FAILURES:
            time.sleep(4)

    in_background(poll)
    node.wait(lambda: heights)
"""
    output = run_tests(project, test, "--pychain-faults=failed-call")
    assert "pychain explore: 1 passed with faults\n" in output, output


@wide
def test_wait_that_must_time_out_gets_the_whole_timeout(project: Path) -> None:
    test = """
import time

def test_raises_no_alarm(node, rpc, in_background):
    heights, alarms = [], []

    def poll():
        try:
            heights.append(rpc("getblockcount"))
        except FAILURES:
            alarms.append(time.monotonic() + 4)

    in_background(poll)
    node.wait(lambda: heights)
    with pytest.raises(AssertionError):
        node.wait(lambda: alarms and time.monotonic() > alarms[0], timeout=5)
"""
    output = run_tests(project, test, "--pychain-faults=failed-call")
    assert "pychain explore: 1 failed with a fault\n" in output, output


@wide
def test_block_that_only_an_earlier_statement_has_seen_is_not_survived(project: Path) -> None:
    output = run_tests(
        project,
        PAYMENT.replace("ledger.poll()", 'rpc("getblockcount")\n    ledger.poll()'),
        "--pychain-faults=undone-block",
    )
    assert "test_payment: not judged: 1 that the program did not meet" in output, output


HIDDEN_ERROR = """
def height(rpc):
    try:
        return rpc("getblockcount")
    except FAILURES:
        return -1

def check_height(rpc):
    assert height(rpc) == 1
    return True

def test_it(node, rpc):
    node.mine()
    STATEMENTS
"""


@pytest.mark.parametrize(
    ("statements", "summary"),
    [
        ("found = height(rpc); assert found == 1", "1 failed with a fault"),
        pytest.param("assert height(rpc) == 1", "1 failed with a fault", marks=wide),
        pytest.param("(found := height(rpc)); assert found == 1", "1 failed with a fault", marks=wide),
        pytest.param("check_height(rpc)", "1 failed with a fault", marks=wide),
        pytest.param("node.wait(lambda: check_height(rpc))", "1 failed with a fault", marks=wide),
        pytest.param("last = {}; last.update(at=height(rpc)); assert last['at'] == 1", "not judged", marks=wide),
        pytest.param("node.wait(lambda: height(rpc) == 1)", "survived 1 failed-call", marks=wide),
    ],
)
def test_wrong_result_after_a_hidden_error_is_never_survived(project: Path, statements: str, summary: str) -> None:
    test = HIDDEN_ERROR.replace("STATEMENTS", statements.replace("; ", "\n    "))
    output = run_tests(project, test, "--pychain-faults=failed-call")
    assert summary in output, output
    assert ("survived" in output) is ("survived" in summary)


@wide
def test_assignment_is_not_repeated_after_an_undone_block(project: Path) -> None:
    test = """
def test_it(node, rpc):
    (mined,) = node.mine()
    tip = rpc("getbestblockhash")
    assert tip == mined
"""
    assert "not judged: 1 that the program did not meet" in run_tests(project, test, "--pychain-faults=undone-block")


@wide
def test_program_that_exits_after_a_fault_fails_the_test(project: Path) -> None:
    test = """
import sys

def test_it(node):
    source = f"import json_rpc; json_rpc.JsonRpc({node.url!r}, {node.login!r})('uptime')"
    node.start_program([sys.executable, "-c", source]).wait()
"""
    output = run_tests(project, test, "--pychain-faults=failed-call")
    assert "pychain explore: 1 failed with a fault\n" in output, output
    assert "json_rpc.NodeError" in output


@wide
def test_lagging_node_has_the_settings_and_plugins_or_no_place(project: Path) -> None:
    test = """
@pytest.mark.parametrize("closed", [False, True])
def test_it(pychain_network, closed):
    settings = {"min_relay_fee": 7, "plugins": ["chat.py"]}
    node = pychain_network(1, closed=closed, settings=settings)[0]
    rpc = JsonRpc(node.url, node.login)
    node.mine()
    assert rpc("getmempoolinfo")["minrelaytxfee"] == node.call("getmempoolinfo")["minrelaytxfee"]
    assert rpc("getblockchaininfo")["chain"] == node.call("getblockchaininfo")["chain"]
"""
    shutil.copy(Path(__file__).parents[2] / "examples" / "chat.py", project / "chat.py")
    output = run_tests(project, test, "--pychain-faults=lagging-call")
    assert "test_it[False]: survived 2 lagging-call" in output, output
    assert "test_it[True]: no place for lagging-call" in output


ONLY_ONCE = """
import socket, sys
from urllib.request import urlopen
from services import command, serve_height

def test_it(node, tmp_path):
    with socket.create_server(("127.0.0.1", 0)) as free:
        port = free.getsockname()[1]
    script = 'mkdir "$0" || exit CODE; exec "$@"'
    server = command(serve_height, tmp_path / "busy", False, port)
    node.start_program(["sh", "-c", script, tmp_path / "lock", *server], port=port)
    urlopen(f"http://127.0.0.1:{port}").close()
    node.mine()
    LAST
"""


@wide
@pytest.mark.parametrize(
    ("code", "last", "summary"),
    [("1", 'urlopen(f"http://127.0.0.1:{port}")', "1 failed with a fault"), ("0", "pass", "not judged: 1 that the")],
)
def test_program_that_does_not_come_back_has_not_survived(project: Path, code: str, last: str, summary: str) -> None:
    output = run_tests(project, ONLY_ONCE.replace("CODE", code).replace("LAST", last), "--pychain-faults=program-down")
    assert summary in output, output
