"""Runs the tests of the atomic swap example."""

from __future__ import annotations

import shutil
from pathlib import Path

import pytest

from tests.testing.runtimes import run_pytest

PROJECT = Path(__file__).parents[2] / "examples" / "swap"
DISTRUST = "(flood and alice) or refused or continues"


@pytest.mark.parametrize(
    ("chosen", "passed", "world"),
    [
        (f"agreed or (cheats and None) or (loses_nothing and None and 0 and not 5000) or {DISTRUST}", 29, "virtual"),
        pytest.param("", 122, "virtual", marks=pytest.mark.long),
        pytest.param("cheats and None or agreed and None", 5, "real", marks=pytest.mark.long),
    ],
)
def test_swap_example_passes_its_tests(chosen: str, passed: int, world: str, tmp_path: Path) -> None:
    here = shutil.copytree(PROJECT, tmp_path / "swap", ignore=shutil.ignore_patterns("__pycache__"))
    done = run_pytest(here, f"--pychain-world={world}", "-k", chosen)
    assert done.returncode == 0, done.stdout
    assert f"{passed} passed" in done.stdout
