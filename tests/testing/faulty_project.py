"""A user's project with the programs of `faulty/`, in which tests run pytest with faults."""

import shutil
from pathlib import Path

import pytest

from tests.support.ports import reserve_port
from tests.testing.runtimes import run_pytest

PROGRAMS = Path(__file__).with_name("faulty")


@pytest.fixture
def project(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    monkeypatch.setenv("RESERVED_PORT", str(reserve_port()))  # another test could take it while its server is down
    folder = shutil.copytree(PROGRAMS, tmp_path / "project", ignore=shutil.ignore_patterns("__pycache__"))
    (folder / "fixtures.py").rename(folder / "conftest.py")
    return folder


def pytest_output(folder: Path, *arguments: str) -> str:
    done = run_pytest(folder, "-q", "-W", "ignore::pytest.PytestUnknownMarkWarning", *arguments, timeout_s=280)
    return done.stdout + done.stderr


def run_tests(folder: Path, tests: str, *arguments: str) -> str:
    (folder / "test_it.py").write_text(f"import pytest\nfrom json_rpc import *\nfrom shapes import Ledger\n{tests}")
    return pytest_output(folder, "test_it.py", *arguments)
