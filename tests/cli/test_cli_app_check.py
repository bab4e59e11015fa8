"""`pychain app new` and `pychain app check`."""

from __future__ import annotations

import json
import subprocess
import sys
from pathlib import Path
from typing import Any

import pytest

from pychain.apps.loader import load_application, read_application
from pychain.chain.address import encode_address
from tests.apps.chain import FILES, HRP, marked_line, sample
from tests.cli.run import Shell

TOP = "CALLS = []\nCACHE = {}\n"
HELPERS = """
rows: Table[tuple[str, str], str]
def remember(self, key, seen=[]):
    seen.append(key)
    return len(seen)
@functools.cache
def first_value(self, key):
    return self.rows.get(("lru_cache", key), "")
"""
PLANTED = {
    "counter": "CALLS.append(key) or len(CALLS)",
    "cache": "CACHE.setdefault(key, tx.sender)",
    "lru_cache": "self.first_value(key) + 'x'",
    "mutable_default": "self.remember(key)",
    "set_order": "list({key, 'other'})",
    "hashed": "hash(key)",
    "clock": "time.time()",
    "random_number": "random.randrange(1)",
    "environment": "os.environ.get('HOME')",
}
"""The name of an action, and the value that it writes."""


def planted(*names: str) -> str:
    write = "@action\ndef {0}(self, tx, key: str):\n    self.rows['{0}', key] = str({1})\n"
    return HELPERS + "".join(write.format(name, (PLANTED | {"innocent": "len(self.rows)"})[name]) for name in names)


def check(shell: Shell, body: str, top: str = TOP, *options: str) -> dict[str, Any]:
    Path("sample.py").write_bytes(sample(body, top).content)
    result = shell("app", "check", "sample.py", "--json", *options)
    report: dict[str, Any] = json.loads(result.out)
    assert (result.code, result.err) == (0 if report["ok"] else 1, "")
    return report


def kinds(report: dict[str, Any]) -> set[tuple[str, str | None]]:
    return {(problem["kind"], problem["action"]) for problem in report["problems"]}


def test_each_planted_mistake_is_blamed_on_its_action(offline: Shell) -> None:
    names = "counter", "set_order", "environment"
    report = check(offline, planted(*names, "innocent"))
    assert kinds(report) == {("nondeterministic", name) for name in names}
    assert not report["ok"]
    assert all(problem["message"].startswith("sample.py:") for problem in report["problems"])


@pytest.mark.wide
@pytest.mark.parametrize("name", PLANTED)
def test_each_planted_mistake_is_found_alone(offline: Shell, name: str) -> None:
    assert kinds(check(offline, planted(name), TOP, "--seed", "7")) == {("nondeterministic", name)}


@pytest.mark.parametrize("name", ["ballot", pytest.param("shop", marks=pytest.mark.wide)])
def test_nothing_is_found_in_a_correct_application(offline: Shell, name: str) -> None:
    report = json.loads(offline.ok("app", "check", str(FILES / f"{name}.py"), "--json").out)
    assert (report["ok"], report["problems"]) == (True, [])
    assert list(report["actions"]) == {"ballot": ["open", "admit", "vote"], "shop": []}[name]
    assert all(counts["done"] and counts["refused"] and not counts["failed"] for counts in report["actions"].values())


@pytest.mark.wide
def test_exceptions_are_listed_but_pass(offline: Shell) -> None:
    """The exception is behind constants of the file, and the address has another network's prefix."""
    body = f"""
    @on_payment
    def paid(self, tx):
        print("noise")
        if tx.recipient == "{encode_address("town", bytes(32))}" and tx.text:
            1 / 0
    @action
    def never(self, tx):
        require(False, "not at all")
    """
    report = check(offline, body)
    assert (report["ok"], kinds(report), len(report["problems"])) == (True, {("exception", "paid")}, 1)
    assert "No generated call of never succeeded" in offline.ok("app", "check", "sample.py").out


@pytest.mark.wide
@pytest.mark.parametrize(
    ("statement", "kind"),
    [
        ("while True: pass", "timeout"),
        ("2 ** 10**10", "timeout"),
        ("os._exit(0)", "nondeterministic"),
        ("with contextlib.suppress(Exception): open('')", "nondeterministic"),
        ("with contextlib.suppress(Exception): time.time()", "nondeterministic"),
    ],
)
def test_code_that_would_stall_a_node(offline: Shell, statement: str, kind: str) -> None:
    report = check(offline, f"@action\ndef act(self, tx):\n    {statement}")
    assert (report["ok"], kinds(report)) == (False, {(kind, "act")})


def test_a_file_that_needs_the_environment_to_load(offline: Shell) -> None:
    assert kinds(check(offline, "", "HOME = os.environ['HOME']")) == {("nondeterministic", None)}


@pytest.mark.parametrize(
    "line", ["rows: Table[str, list[int]]", "def f(:", pytest.param("while True: os.getpid()", marks=pytest.mark.wide)]
)
def test_a_file_that_does_not_load(offline: Shell, line: str) -> None:
    file = sample(f"{line}  # here")
    Path("sample.py").write_bytes(file.content)
    assert f" sample.py:{marked_line(file)}: " in offline.fails(2, "app", "check", "sample.py")
    assert "missing.py" in offline.fails(2, "app", "check", "missing.py")


def test_new_writes_three_files_and_overwrites_nothing(offline: Shell) -> None:
    files = ["table/table.py", "table/test_table.py", "table/README.md"]
    assert json.loads(offline.ok("app", "new", "table", "--json").out) == {"directory": "table", "files": files}
    definition = load_application(read_application(files[0]), HRP)
    assert (definition.name, *map(len, definition.schemas().values())) == ("table", 1, 1, 1)
    Path(files[0]).write_text("mine")
    assert "table exists" in offline.fails(1, "app", "new", "table")
    assert Path(files[0]).read_text() == "mine"


@pytest.mark.parametrize("name", ["Shop", "my-app", "../up", "", "a" * 33, "json", "test", "pychain", "pytest"])
def test_new_refuses_a_name(offline: Shell, name: str, tmp_path: Path) -> None:
    assert f"'{name}'" in offline.fails(2, "app", "new", name)
    assert not list(tmp_path.iterdir())


@pytest.mark.wide
def test_the_new_application_passes_the_check_and_its_tests(offline: Shell) -> None:
    offline.ok("app", "new", "my_registry")
    assert json.loads(offline.ok("app", "check", "my_registry/my_registry.py", "--json").out)["problems"] == []
    for world in ("real", "virtual"):
        command = [sys.executable, "-m", "pytest", "--pychain-world", world]
        done = subprocess.run(command, cwd="my_registry", capture_output=True, text=True, check=False)
        assert (done.returncode, "3 passed" in done.stdout) == (0, True), done.stdout


@pytest.mark.wide
def test_mypy_checks_an_application(offline: Shell, tmp_path: Path) -> None:
    offline.ok("app", "new", "fresh")
    wrong = {
        "self.counts[poll, option] =": "self.counts[poll] =",
        "Poll(owner=tx.sender,": "Poll(owner=poll,",
        "self.may_vote[poll, tx.sender] = False": "self.polls[poll].options = ()",
    }
    text = (FILES / "ballot.py").read_text()
    for right, mistake in wrong.items():
        text = text.replace(right, mistake)
    Path("wrong.py").write_text(text)
    files = [*FILES.glob("*.py"), tmp_path / "fresh" / "fresh.py", tmp_path / "wrong.py"]
    command = [sys.executable, "-m", "mypy", "--strict", "--cache-dir", tmp_path / "cache", *files]
    done = subprocess.run(command, cwd=FILES.parents[2], capture_output=True, text=True, check=False)
    errors = [line for line in done.stdout.splitlines() if ": error: " in line]
    assert len(errors) == sum("wrong.py" in line for line in errors) == len(wrong), done.stdout
