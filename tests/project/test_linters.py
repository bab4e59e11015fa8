"""The linters are tests: ruff and strict mypy over the whole project."""

from __future__ import annotations

import fcntl
import subprocess
import sys
from pathlib import Path

import platformdirs
import pytest

ROOT = Path(__file__).parents[2]

CACHE = platformdirs.user_cache_path("pychain-tests", appauthor=False) / "mypy"
"""All clones of a user share mypy's cache, which saves half a minute of CPU time."""
COMMANDS = {
    "ruff check": ["ruff", "check", "."],
    "ruff format": ["ruff", "format", "--check", "."],
    "mypy": ["mypy", "--cache-dir", str(CACHE)],
}


@pytest.mark.parametrize("name", COMMANDS)
def test_linter_reports_no_problem(name: str) -> None:
    CACHE.mkdir(parents=True, exist_ok=True)
    with (CACHE / "lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)  # another clone's tests may write the cache
        result = subprocess.run(
            [sys.executable, "-m", *COMMANDS[name]], cwd=ROOT, capture_output=True, text=True, timeout=280, check=False
        )
    assert result.returncode == 0, result.stdout + result.stderr
