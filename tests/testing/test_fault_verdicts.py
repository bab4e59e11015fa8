"""`survived` means that this program has met the fault, and has coped by itself."""

import re
from pathlib import Path

import pytest

from tests.testing.faulty_project import project as project
from tests.testing.faulty_project import run_tests

pytestmark = pytest.mark.wide

IMPORTS = """
import os, sys, time
from services import command, load, read_once, serve_broken, store, watch
"""


def summary_of(project: Path, test: str, faults: str) -> str:
    """Returns the end of pytest's output, from the summary of exploring on."""
    output = run_tests(project, IMPORTS + test, f"--pychain-faults={faults}")
    _, heading, summary = output.rpartition("pychain explore: ")
    assert heading, output
    return summary


# --- dropped transfers


@pytest.mark.parametrize(
    ("in_program", "in_test", "is_survived"),
    [
        ('rpc("getblockcount")', "pass", False),
        ('rpc("sendrawtransaction", raws[0])', "pass", False),
        ('[rpc("sendrawtransaction", raw) for raw in raws]', "pass", True),
        ('rpc("getblockcount")', '[node.call("sendrawtransaction", raw) for raw in raws]', False),
    ],
    ids=["never", "only-the-first", "both", "by-the-test"],
)
def test_drop_is_survived_only_if_the_program_sends_all_again(
    project: Path, in_program: str, in_test: str, is_survived: bool
) -> None:
    test = f"""
def test_it(node, rpc, in_background):
    raws, txids = [node.wallet(1).sign(node.wallet("ann"), 500, sequence=n) for n in (0, 1)], []
    in_background(lambda: {in_program} if txids else txids.extend(rpc("sendrawtransaction", raw) for raw in raws))
    node.wait(lambda: len(txids) == 2)
    {in_test}
    node.mine()
    assert node.wallet("ann").balance() == 1000
"""
    summary = summary_of(project, test, "dropped-transfer")

    assert ("survived 1 dropped-transfer" in summary) is is_survived, summary
    assert ("not judged: 1 whose transfer the program did not send again" in summary) is not is_survived, summary


# --- callers

CALLS_ONCE = """
ONCE = "import json_rpc, os, time; json_rpc.JsonRpc(os.environ['PYCHAIN_NODE_URL'], os.environ['PYCHAIN_NODE_LOGIN'])"

def start_sleeper(node):
    node.start_program([sys.executable, "-c", f"{ONCE}('uptime'); open('up', 'w'); time.sleep(600)"])
    node.wait(lambda: os.path.exists("up"))
    os.unlink("up")
"""


@pytest.mark.parametrize(
    "other",
    ['in_background(lambda: rpc("getblockcount"))', 'node.start_program(command(watch, tmp_path / "starts", False))'],
    ids=["thread", "program"],
)
def test_requests_of_another_caller_do_not_stand_for_those_of_a_sleeping_program(project: Path, other: str) -> None:
    test = f"""{CALLS_ONCE}
def test_it(node, rpc, in_background, tmp_path):
    {other}
    start_sleeper(node)
    node.wallet(0).send(node.wallet("ann"), 500)
    node.mine()
    node.mine()
"""
    summary = summary_of(project, test, "undone-block@2.1,undone-block-later@2.1,fee-bump@1.1,restart@2.0")

    assert "not judged: 4 that the program did not meet" in summary, summary


def test_fault_of_the_tests_own_call_is_not_survived_by_its_program(project: Path) -> None:
    test = """
def test_it(node, rpc, tmp_path):
    node.start_program(command(watch, tmp_path / "starts", False))
    node.wait(lambda: rpc("getblockcount") == 0)
    node.mine()
    node.wait(lambda: rpc("getblockcount") == 1)
"""
    summary = summary_of(project, test, "failed-call@0.1.getblockcount,failed-call@0.1.getblockcount.test")

    assert "survived 1 failed-call; not judged: 1 that no program of start_program met" in summary, summary


def test_program_that_never_calls_survives_nothing(project: Path) -> None:
    test = """
def test_it(node, rpc, in_background):
    node.start_program(["sleep", "600"])
    in_background(lambda: rpc("getblockcount"))
    node.mine()
"""
    summary = summary_of(project, test, "undone-block,failed-call")

    assert re.search(r"test_it: not judged: \d+ that no program of start_program met", summary), summary


def test_slow_poller_meets_a_fault_beside_a_fast_one(project: Path) -> None:
    test = """
SLOW = '''
import os, time
from json_rpc import JsonRpc
rpc = JsonRpc(os.environ["PYCHAIN_NODE_URL"], os.environ["PYCHAIN_NODE_LOGIN"])
while not rpc("getblockcount"):
    time.sleep(0.8)
print(rpc("getblockhash", 1), file=open("seen", "w"), flush=True)
time.sleep(600)
'''

def test_it(node, tmp_path):
    seen = tmp_path / "seen"
    node.start_program(command(watch, tmp_path / "starts", False))
    node.start_program([sys.executable, "-c", SLOW], cwd=tmp_path, env={"PYTHONPATH": os.getcwd()})
    time.sleep(2)
    (mined,) = node.mine()
    node.wait(lambda: seen.exists() and seen.read_text())
    assert seen.read_text().strip() == mined
"""
    assert summary_of(project, test, "undone-block").startswith("1 failed with a fault")


# --- slow starts

LATE_INDEXER = """
def test_it(node, rpc, tmp_path):
    shop, file = node.wallet("shop"), tmp_path / "state"
    store(file, {"height": 0, "total": 0, "is_up": False})
    node.wallet(0).send(shop, 500)
    indexer = command(read_once, file, True, shop.address)
    program = node.start_program(["sh", "-c", 'sleep SECONDS; exec "$@"', "sh", *indexer])
    FIRST
    node.mine()
    node.wait(lambda: load(file)["height"] == 1)
    assert load(file)["total"] == 500
"""


@pytest.mark.parametrize(
    ("seconds", "first"),
    [("9", "pass"), ("4", 'rpc("getblockcount")'), ("6", 'node.wait(lambda: load(file)["is_up"]); program.restart()')],
    ids=["long", "beside-the-tests-call", "restarted-by-the-test"],
)
def test_slow_start_hides_no_bug(project: Path, seconds: str, first: str) -> None:
    test = LATE_INDEXER.replace("SECONDS", seconds).replace("FIRST", first)

    assert summary_of(project, test, "missed-block").startswith("1 failed with a fault")


# --- errors that reach the test

SERVER = """
from urllib.request import urlopen

def test_it(node, tmp_path, buggy):
    port = int(os.environ["RESERVED_PORT"])
    node.start_program(command(serve_broken, tmp_path / "busy", buggy, port, "SYMPTOM"), port=port)

    def get(path):
        with urlopen(f"http://127.0.0.1:{port}/{path}") as answer:
            return int(answer.read())

    node.mine()
    STATEMENT
"""


@pytest.mark.parametrize(
    ("kind", "symptom", "statement"),
    [
        ("failed-call", "500", 'assert get("height") == 1'),
        ("crash-before-call", "close", 'height = get("height")\n    assert height == 1'),
        ("crash-before-call", "500", 'while get("height") != 1:\n        time.sleep(0.05)'),
    ],
    ids=["last-statement", "assignment", "loop"],
)
def test_error_of_a_service_is_excused_only_if_the_service_recovers(
    project: Path, kind: str, symptom: str, statement: str
) -> None:
    summary = summary_of(project, SERVER.replace("SYMPTOM", symptom).replace("STATEMENT", statement), kind)

    assert "FAILED test_it.py::test_it[buggy]" in summary, summary
    assert "1 failed with a fault" in summary
    assert "test_it[twin]: not judged: 1 whose error reached the test" in summary


def test_service_that_refuses_any_second_request_is_not_taken_to_be_broken(project: Path) -> None:
    test = SERVER.replace("SYMPTOM", "500").replace("STATEMENT", 'assert get("once") == 1')

    summary = summary_of(project, test, "failed-call")

    assert "test_it[twin]: not judged: 1 whose error reached the test" in summary, summary
    assert "2 passed" in summary


def test_error_of_a_thread_is_excused_only_if_the_thread_recovers(project: Path) -> None:
    test = """
def test_it(node, rpc, in_background, buggy):
    errors, heights = [], [0]

    def poll():
        try:
            heights.append(rpc("getblockcount"))
        except FAILURES as error:
            errors.append(error)
        else:
            errors[:] = errors if buggy else []

    def await_first_poll():
        while not errors and len(heights) == 1:
            time.sleep(0.001)
        if errors:
            raise RuntimeError("the last poll has failed")

    in_background(poll)
    await_first_poll()
    node.mine()
"""
    summary = summary_of(project, test, "failed-call@0.1.getblockcount")

    assert "FAILED test_it.py::test_it[buggy]" in summary, summary
    assert "1 failed, 1 passed" in summary


# --- exits

LIMITED_STARTS = """
SCRIPT = 'echo >> starts; test $(wc -l < starts) -le MOST || { echo the lock is stale; exit CODE; }; exec "$@"'

def test_it(node, tmp_path):
    store(tmp_path / "state", {"height": 0, "total": 0, "is_up": False})
    node.start_program(["sh", "-c", SCRIPT, "sh", *command(read_once, tmp_path / "state", True, "")])
    node.wait(lambda: load(tmp_path / "state")["is_up"])
    node.mine()
"""


@pytest.mark.parametrize(
    ("option", "most_starts", "code", "reason"),
    [
        ("--pychain-faults=program-down", "1", "1", "pauses or a second run fail it"),
        ("--pychain-faults=program-down", "2", "1", "1 that the program did not meet"),
        ("--pychain-faults=program-down", "3", "0", "1 that the program did not meet"),
        ("--pychain-explore=2", "1", "1", "a second run fails without delays"),
    ],
    ids=["second-run", "third-run", "after-the-crash", "timings"],
)
def test_run_that_is_not_judged_shows_the_output_of_a_program_that_has_exited(
    project: Path, option: str, most_starts: str, code: str, reason: str
) -> None:
    output = run_tests(project, IMPORTS + LIMITED_STARTS.replace("MOST", most_starts).replace("CODE", code), option)

    assert reason in output, output
    assert output.count("    the lock is stale\n") == 1, output
    assert "1 passed in" in output


@pytest.mark.wide
def test_program_that_quits_at_the_fault_has_not_survived_it(project: Path) -> None:
    test = """
QUITS = '''
import json_rpc, os, time
rpc = json_rpc.JsonRpc(os.environ["PYCHAIN_NODE_URL"], os.environ["PYCHAIN_NODE_LOGIN"])
try:
    while True:
        print("height", rpc("getblockcount"))
        time.sleep(0.05)
except Exception:
    print("height unknown")
'''

def test_it(node):
    node.start_program([sys.executable, "-c", QUITS]).wait_output("height")
    node.network.sleep(0.5)
"""
    summary = summary_of(project, test, "failed-call")

    assert "survived" not in summary
    assert "at which a program exited" in summary
