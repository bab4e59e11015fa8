"""Whichever disk operation fails or is interrupted, a node either starts or reports why not. It can then start
again.
"""

from __future__ import annotations

import errno
import json
import os
import subprocess
import sys
from pathlib import Path
from signal import SIGINT

import pytest

ROOT = Path(__file__).parents[2]


@pytest.mark.parametrize(
    "faults", [(errno.EINVAL, SIGINT), pytest.param((errno.EIO, errno.ENOSPC), marks=pytest.mark.wide)]
)
def test_disk_fault_during_startup_is_reported_and_recoverable(tmp_path: Path, faults: tuple[int, ...]) -> None:
    words = [sys.executable, "-m", "tests.daemon.starts", str(tmp_path), *(str(int(fault)) for fault in faults)]
    done = subprocess.run(words, cwd=ROOT, capture_output=True, text=True, timeout=240, check=False)
    assert done.returncode == 0, done.stderr
    starts = [json.loads(line) for line in done.stdout.splitlines()]
    assert len(starts) > 20 * len(faults)
    for start in starts:
        fault, last = start["fault"], start["said"].splitlines()[-1]
        if start["code"] == 0:
            assert start["served"] == [True] or last.endswith("stopped while it was starting"), start
            assert fault == SIGINT or start["step"] == "sync the directory", start
        elif fault == SIGINT:
            assert last == "pychain: interrupted", start
        else:
            assert last.startswith("pychain: "), start
            assert str(tmp_path) in last, start
            assert os.strerror(fault) in last, start
        assert not [name for name in start["left"] if name in ("ready.json", ".cookie") or name.endswith(".part")]
        if again := start["again"]:
            assert (again["code"], again["served"]) == (0, [True]), start
    if errno.EINVAL in faults:
        refused = [start for start in starts if start["fault"] == errno.EINVAL and start["code"]]
        assert all(start["step"] != "sync the directory" for start in refused), "not every file system can do that"
