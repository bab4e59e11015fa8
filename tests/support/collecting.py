"""Speeds up the collection of thousands of tests.

pytest's rewriting of assertions takes longer than many tests do. So each test module is compiled once per run, and not
once by each worker.
"""

from __future__ import annotations

import gc
import os
import shutil
import sys
from importlib import import_module
from pathlib import Path

import pytest
from hypothesis.internal.entropy import deterministic_PRNG

TESTS = Path(__file__).resolve().parents[1]


def keep_bytecode(config: pytest.Config) -> None:
    """Write bytecode even if PYTHONDONTWRITEBYTECODE is set, and in that case delete it when the run ends.

    Otherwise each process that a test starts would compile the whole package again.
    """
    if sys.dont_write_bytecode:
        sys.dont_write_bytecode = False
        os.environ.pop("PYTHONDONTWRITEBYTECODE", None)
        if not hasattr(config, "workerinput"):
            config.add_cleanup(_delete_bytecode)


def begin() -> None:
    """Pause the garbage collector until `end`, because collecting tests creates almost no garbage."""
    # Hypothesis registers its generator at the first use, and checks with the garbage collector that something refers
    # to it. From Python 3.14 on that check fails after `gc.freeze`, so the first use is here.
    with deterministic_PRNG():
        pass
    gc.disable()


def end() -> None:
    """Resume the garbage collector, and exclude the collected tests from its scans."""
    gc.freeze()
    gc.enable()


def _delete_bytecode() -> None:
    for package in (TESTS, TESTS.parent / "pychain"):
        for folder in [*package.rglob("__pycache__")]:
            shutil.rmtree(folder, ignore_errors=True)


def share_work(config: pytest.Config) -> None:
    """Let the last worker compile the second half of the test modules, while the other workers compile the first."""
    worker = getattr(config, "workerinput", None)
    is_whole_suite = [Path(config.rootpath, argument) for argument in config.args] == [TESTS]
    if worker and is_whole_suite and worker["workerid"] == f"gw{worker['workercount'] - 1}" != "gw0":
        modules = sorted(TESTS.rglob("test_*.py"), reverse=True)
        for module in modules[: len(modules) // 2]:
            import_module(".".join(module.relative_to(TESTS.parent).with_suffix("").parts))
