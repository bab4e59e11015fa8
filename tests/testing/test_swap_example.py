"""Runs the tests of the atomic swap example."""

import re
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from tests.testing.runtimes import run_pytest

PROJECT = Path(__file__).parents[2] / "examples" / "swap"
HOSTILE_CASES = "(flood and alice) or refused or continues"
RESTART_CASES = "late_restart or parts or activation or peers or (bob-alice_claimed and chain_ and deadline)"


@pytest.mark.parametrize(
    ("selection", "passed", "world"),
    [
        ("agreed and None", 2, "virtual"),
        pytest.param(
            f"agreed or (cheats and None) or (loses_nothing and None and 0 and not 5000) or {HOSTILE_CASES}",
            29,
            "virtual",
            marks=pytest.mark.wide,
        ),
        pytest.param(RESTART_CASES, 7, "virtual", marks=pytest.mark.wide),
        pytest.param("", 278, "virtual", marks=pytest.mark.long),
        pytest.param("cheats and None or agreed and None", 5, "real", marks=pytest.mark.long),
    ],
)
def test_swap_example_passes_its_tests(selection: str, passed: int, world: str, tmp_path: Path) -> None:
    """`selection` is a `-k` expression over the example's tests, and `passed` is the number that it selects."""
    project = shutil.copytree(PROJECT, tmp_path / "swap", ignore=shutil.ignore_patterns("__pycache__"))
    result = run_pytest(project, f"--pychain-world={world}", "-k", selection, timeout_s=3600)
    assert result.returncode == 0, result.stdout
    assert f"{passed} passed" in result.stdout


@pytest.mark.long
def test_swap_example_survives_all_faults(tmp_path: Path) -> None:
    project = shutil.copytree(PROJECT, tmp_path / "swap", ignore=shutil.ignore_patterns("__pycache__"))
    result = run_pytest(project, "--pychain-faults=all", "-k", "through_the_api", timeout_s=3600)
    assert "pychain explore: 1 passed with faults\n" in result.stdout, result.stdout
    assert re.search(r": survived \d+ undone-block, .*\d+ failed-call", result.stdout)


@pytest.mark.parametrize("arguments", [["--help"], ["terms.json", "key.txt"]])
def test_wrong_arguments_print_the_usage(arguments: list[str]) -> None:
    command = [sys.executable, str(PROJECT / "swap.py"), *arguments]
    result = subprocess.run(command, capture_output=True, text=True, timeout=60, check=False)
    assert result.returncode == 1
    assert result.stderr.startswith("usage: ")
