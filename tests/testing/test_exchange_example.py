"""Runs the tests of the exchange example as a user would."""

import os
import re
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from tests.testing.runtimes import TIMEOUT_S, run_pytest

PROJECT = Path(__file__).parents[2] / "examples" / "exchange"


@pytest.mark.parametrize(
    ("world", "selection", "passed"),
    [
        pytest.param("virtual", "not seed1 and not seed2 and not pending_limit", 20, marks=pytest.mark.wide),
        pytest.param("virtual", "", 23, marks=pytest.mark.long),
        pytest.param("real", "", 23, marks=pytest.mark.long),
    ],
)
def test_exchange_example_passes_its_tests(world: str, selection: str, passed: int, tmp_path: Path) -> None:
    project = shutil.copytree(PROJECT, tmp_path / "exchange", ignore=shutil.ignore_patterns("__pycache__"))
    result = run_pytest(project, f"--pychain-world={world}", "-k", selection)
    assert result.returncode == 0, result.stdout
    assert f"{passed} passed" in result.stdout


@pytest.mark.parametrize(
    ("selection", "count", "kinds"),
    [
        pytest.param("after_three_confirmations", 1, "undone-block other-txid failed-call", marks=pytest.mark.wide),
        pytest.param("test_service", 1, "crash-after-call program-down crash-before-call", marks=pytest.mark.wide),
        pytest.param("not test_history", 22, "undone-block failed-call lost-answer restart", marks=pytest.mark.long),
    ],
)
def test_exchange_example_survives_all_faults(selection: str, count: int, kinds: str, tmp_path: Path) -> None:
    project = shutil.copytree(PROJECT, tmp_path / "exchange", ignore=shutil.ignore_patterns("__pycache__"))
    result = run_pytest(project, "--pychain-faults=all", "-k", selection, timeout_s=3600)
    assert f"pychain explore: {count} passed with faults\n" in result.stdout, result.stdout
    for kind in kinds.split():
        assert re.search(rf": survived [^;]*\d+ {kind}( of the node)?[,;\n]", result.stdout), kind


@pytest.mark.foreign
@pytest.mark.needs("node")
def test_exchange_example_passes_its_node_js_test(tmp_path: Path) -> None:
    for name, options in (("pychain", "-m pychain"), ("python3", "")):
        (tmp_path / name).write_text(f'#!/bin/sh\nexec "{sys.executable}" {options} "$@"\n')
        (tmp_path / name).chmod(0o755)
    environment = {**os.environ, "PATH": f"{tmp_path}:{os.environ['PATH']}", "TMPDIR": str(tmp_path)}
    command = ["node", "--test", "--test-reporter=tap", str(PROJECT / "exchange.test.mjs")]
    result = subprocess.run(command, env=environment, capture_output=True, text=True, check=False, timeout=TIMEOUT_S)
    assert result.returncode == 0, result.stdout + result.stderr
    assert "# pass 1" in result.stdout
