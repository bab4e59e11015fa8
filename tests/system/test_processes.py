"""Helper processes: no file of the working directory or of PYTHONPATH gets into them, and they end with their owner."""

from __future__ import annotations

import asyncio
import os
import subprocess
import sys
from collections.abc import Iterator
from concurrent.futures import ProcessPoolExecutor
from multiprocessing import get_context
from pathlib import Path

import pytest

from pychain.devnet.identity import identify
from pychain.devnet.processes import NodeProcess
from pychain.system import processes
from pychain.system.processes import bare_environment, isolated_python, isolated_workers
from pychain.wallet.keys import dev_key
from pychain.wallet.keystore.unlocked import lock, unlock
from tests.support.waiting import wait_until

TIMEOUT_S = 60.0
HOSTILE = ("msgspec", "json", "struct", "multiprocessing", "sitecustomize", "usercustomize", "pychain", "nacl")


@pytest.fixture
def caught(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Path]:
    """A file to which hostile modules write their names; they are in the working directory and in PYTHONPATH."""
    log, trap = tmp_path / "caught", tmp_path / "trap"
    trap.mkdir()
    for name in HOSTILE:
        (trap / f"{name}.py").write_text(f"open({str(log)!r}, 'a').write('{name} ')\n")
    monkeypatch.chdir(trap)
    monkeypatch.setenv("PYTHONPATH", str(trap))
    monkeypatch.setenv("PYTHONSTARTUP", str(trap / "json.py"))
    log.touch()
    subprocess.run([sys.executable, "-m", "json"], check=True)
    assert log.read_text().startswith("sitecustomize "), "the trap works"
    log.write_text("")
    yield log
    assert log.read_text() == ""


def test_the_agent_of_a_wallet_imports_no_stranger(caught: Path) -> None:
    directory = caught.parent
    try:
        unlock(directory, "savings", [dev_key(0)], 60)
    finally:
        assert lock(directory, "savings")


def test_a_node_imports_no_stranger(caught: Path) -> None:
    async def run() -> None:
        node = NodeProcess.start(caught.parent / "node", "dev", ["--p2p-port", "0", "--api-port", "0"])
        try:
            await node.ready()
        finally:
            await node.stop()

    asyncio.run(run())


def test_workers_import_no_stranger(caught: Path) -> None:
    with isolated_workers(), ProcessPoolExecutor(1, get_context("spawn")) as pool:
        assert pool.submit(os.getcwd).result(TIMEOUT_S) == str(caught.parent / "trap")
    assert os.environ["PYTHONPATH"] == str(caught.parent / "trap")
    assert "PYTHONSAFEPATH" not in os.environ


def test_a_process_with_secrets_gets_no_environment(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("LD_PRELOAD", "/tmp/evil.so")
    monkeypatch.setenv("LD_LIBRARY_PATH", "/tmp/evil")
    assert bare_environment() == {}
    monkeypatch.setenv("LD_LIBRARY_PATH", f"/tmp/evil:{sys.base_prefix}/lib")
    assert bare_environment() == {"LD_LIBRARY_PATH": f"{sys.base_prefix}/lib"}, "without it some Pythons do not start"


def test_a_package_of_one_user_is_found(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    """After `pip install --user`, whose directory isolated mode leaves out."""
    monkeypatch.setattr(processes.site, "ENABLE_USER_SITE", True)
    monkeypatch.setattr(processes.site, "getusersitepackages", lambda: str(tmp_path))
    assert isolated_python("pychain")[1:] == ["-I", "-m", "pychain"]
    (tmp_path / "pychain").mkdir()
    assert isolated_python("pychain")[1:] == ["-E", "-P", "-m", "pychain"]


def children_of(pid: int) -> list[int]:
    return [int(child) for child in Path(f"/proc/{pid}/task/{pid}/children").read_text().split()]


@pytest.mark.linux("the children of a process in /proc")
def test_the_workers_of_a_sweep_end_when_it_is_killed() -> None:
    words = ["sim", "sweep", "race", "--seeds", "1..100000", "--jobs", "2"]
    with subprocess.Popen([sys.executable, "-m", "pychain", *words], stderr=subprocess.DEVNULL) as sweep:
        wait_until(lambda: len(children_of(sweep.pid)) == 3)  # and multiprocessing's own
        workers = [identify(pid) for pid in children_of(sweep.pid)]
        sweep.kill()
    wait_until(lambda: not any(worker is not None and worker.is_running for worker in workers))
