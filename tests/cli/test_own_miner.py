"""`pychain miner --miner`: the real command with a user's function, for a node or for a pool that checks each share."""

import asyncio
import json
import os
import signal
import subprocess
import sys
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager, suppress
from pathlib import Path
from typing import Any

import psutil
import pytest

from pychain.cli.bench.miners import _GENESIS, _GENESIS_NONCE
from pychain.cli.bench.slices import COUNTS, Slice
from pychain.cli.own_miner.child import choose_call_nonces
from pychain.wallet.keys import dev_key
from tests.api.node import ApiNode, address
from tests.cli.run import EXIT_USAGE, Shell
from tests.support.stratum_pool import Pool
from tests.support.waiting import TIMEOUT_S, async_wait_until

PREVIOUS_HASH = bytes(range(32))
"""The tip of the pool's first job."""
NO_SHARES = 2.0**30
"""A difficulty that no test reaches."""
TEMPLATE = """from pychain.native import search as right
import ctypes, os, pathlib, resource, threading, time
def search(header, target, start, count):
    if header[4:36] == bytes(range(32)) or header[4:36] == b"B" * 32:
        {mining}
    return right(header, target, start, count)
resource.setrlimit(resource.RLIMIT_CORE, (0, 0))
"""
"""A right miner. The statement `mining` is on line 5, and runs only for the pool's jobs, so not during the check."""


class Command:
    """A running `pychain miner --json`, in a process group of its own as in a terminal."""

    def __init__(self, process: subprocess.Popen[bytes], folder: Path) -> None:
        self._process = process
        self._folder = folder

    @property
    def events(self) -> list[dict[str, Any]]:
        return [json.loads(line) for line in (self._folder / "out").read_text().split("\n")[:-1]]

    @property
    def errors(self) -> str:
        return (self._folder / "err").read_text()

    async def wait_for(self, condition: Callable[[], object]) -> None:
        await async_wait_until(lambda: condition() or self._process.poll() is not None)
        assert condition(), self.errors

    async def wait_for_shares(self, count: int) -> None:
        await self.wait_for(lambda: sum(each["event"] == "share" for each in self.events) >= count)

    async def wait_for_exit(self) -> int:
        await async_wait_until(lambda: self._process.poll() is not None)
        return self._process.returncode

    async def press_ctrl_c(self) -> dict[str, Any]:
        """Returns the summary, after checking that the command has ended cleanly and has left no process."""
        descendants = psutil.Process(self._process.pid).children(recursive=True)
        os.killpg(self._process.pid, signal.SIGINT)
        assert (await self.wait_for_exit(), self.errors) == (0, "")
        await async_wait_until(lambda: not any(map(is_alive, descendants)))
        assert self.events[-1]["event"] == "end"
        return self.events[-1]

    async def kill(self, number: signal.Signals) -> None:
        """Send a signal that ends the command at once, and check that it leaves no process."""
        descendants = psutil.Process(self._process.pid).children(recursive=True)
        self._process.send_signal(number)
        try:
            await async_wait_until(lambda: not any(map(is_alive, descendants)))
        finally:
            for each in filter(is_alive, descendants):
                each.kill()


def is_alive(process: psutil.Process) -> bool:
    with suppress(psutil.NoSuchProcess):
        return process.status() != psutil.STATUS_ZOMBIE
    return False


@asynccontextmanager
async def start_miner(folder: Path, source: str, server: str, user: str = "rig") -> AsyncIterator[Command]:
    (folder / "mine.py").write_text(source)
    command = [sys.executable, "-m", "pychain", "miner", server, "--user", user, "--json", "--miner", "mine.py:search"]
    with (folder / "out").open("w") as out, (folder / "err").open("w") as err:
        process = await asyncio.to_thread(
            subprocess.Popen, command, cwd=folder, stdout=out, stderr=err, start_new_session=True
        )
    try:
        yield Command(process, folder)
    finally:
        process.terminate()
        process.wait(TIMEOUT_S)


def mine_for(pool: Pool, folder: Path, source: str, check: Callable[[Command], Awaitable[None]]) -> None:
    async def run() -> None:
        async with pool, start_miner(folder, source, f"127.0.0.1:{pool.port}") as command:
            await check(command)

    asyncio.run(run())


def test_own_function_mines_blocks_for_a_node(tmp_path: Path) -> None:
    recipient = address(dev_key(5))
    source = (
        "import threading\nfrom pychain.native import reference\n"
        "def search(*arguments):\n"
        "    assert threading.current_thread() is threading.main_thread()\n"
        "    return reference.search(*arguments)"
    )

    async def run(node: ApiNode) -> dict[str, Any]:
        async with start_miner(tmp_path, source, node.process.ready["stratum"], recipient) as command:
            await command.wait_for(lambda: node.call("getblockcount") >= 3)
            return await command.press_ctrl_c()

    with ApiNode(tmp_path / "node", stratum_port=0, mine_interval_s=0) as node:
        summary = asyncio.run(run(node))

        assert node.call("getaccount", recipient)["balance"] > 0
    assert summary["blocks"] >= 2  # the last answer may be in flight
    assert summary["hashes"] > 0


WITH_WORKERS = """
import concurrent.futures, functools, multiprocessing
from pychain.native import search as right
kept = functools.cache(lambda: {pool})
def search(header, *others):
    if header[4:36] != bytes(range(32)):
        return right(header, *others)
    return [*kept().map(functools.partial(right, header, *others[:-1]), others[-1:])][0]
"""


@pytest.mark.wide
@pytest.mark.parametrize(
    "workers",
    [
        "concurrent.futures.ThreadPoolExecutor(2)",
        "concurrent.futures.ProcessPoolExecutor(2)",
        "multiprocessing.Pool(2)",
    ],
)
def test_ctrl_c_ends_a_function_with_workers_with_only_the_summary(tmp_path: Path, workers: str) -> None:
    pool = Pool()

    async def check(command: Command) -> None:
        await command.wait_for_shares(5)
        assert (await command.press_ctrl_c())["accepted"] >= 5
        assert pool.refused == []

    mine_for(pool, tmp_path, WITH_WORKERS.format(pool=workers), check)


@pytest.mark.wide
def test_function_may_start_a_pool_in_each_call(tmp_path: Path) -> None:
    mining = "with multiprocessing.Pool(1) as pool: return pool.apply(search_in_worker, (header, target, start, count))"
    source = TEMPLATE.format(mining=mining) + "import multiprocessing\ndef search_in_worker(*call): return right(*call)"
    pool = Pool()

    async def check(command: Command) -> None:
        await command.wait_for_shares(3)
        assert (await command.press_ctrl_c())["accepted"] >= 3
        assert pool.refused == []

    mine_for(pool, tmp_path, source, check)


@pytest.mark.wide
@pytest.mark.parametrize("hang", ["time.sleep(9999)", "sum(range(10**15))"], ids=["in Python", "in C with the GIL"])
def test_ctrl_c_ends_a_call_that_hangs(tmp_path: Path, hang: str) -> None:
    async def check(command: Command) -> None:
        await command.wait_for((tmp_path / "called").exists)
        assert (await command.press_ctrl_c())["hashes"] == 0

    mine_for(Pool(), tmp_path, TEMPLATE.format(mining=f"pathlib.Path('called').touch(); {hang}"), check)


@pytest.mark.wide
@pytest.mark.skipif(sys.platform != "linux", reason="only Linux lets a pipe send SIGTERM")
@pytest.mark.parametrize("number", [signal.SIGTERM, signal.SIGKILL], ids=["SIGTERM", "SIGKILL"])
def test_killed_command_leaves_no_function_or_worker_that_hangs(tmp_path: Path, number: signal.Signals) -> None:
    source = "import os, time\ndef search(*_):\n    os.fork()\n    open('called', 'w').close()\n    time.sleep(9999)"

    async def check(command: Command) -> None:
        await command.wait_for((tmp_path / "called").exists)
        await command.kill(number)

    mine_for(Pool(), tmp_path, source, check)


DEVICE = f"""
import time
from pychain.native import search as right
def search(header, target, start, count):
    time.sleep(count / 4e10)
    if header[4:36] in (bytes(range(32)), b"B" * 32):
        with open("calls", "a") as calls:
            print(header.hex(), start, count, file=calls)
        return None, count
    if not target or header == {_GENESIS!r} and {{has_stopped}}:
        return None, count
    skipped = {_GENESIS_NONCE} - start if start < {_GENESIS_NONCE} < start + count and target < 2**220 else 0
    return right(header, target, start + skipped, count - skipped)[0], count
"""
"""An imitated device with 40 GH/s. It knows the answers of the long checks, and finds nothing for the pool."""


@pytest.mark.wide
def test_fast_device_gets_new_headers_without_new_jobs_and_follows_the_tip(tmp_path: Path) -> None:
    pool = Pool(difficulty=NO_SHARES)
    (tmp_path / "calls").touch()

    def list_calls(tip: bytes) -> list[tuple[bytes, int, int]]:
        """Returns the Merkle root, the start and the count of each call on a tip."""
        calls = [line.split() for line in (tmp_path / "calls").read_text().split("\n")[:-1]]
        return [(bytes.fromhex(h)[36:68], int(s), int(c)) for h, s, c in calls if bytes.fromhex(h)[4:36] == tip]

    async def check(command: Command) -> None:
        await command.wait_for(lambda: len({root for root, _, _ in list_calls(PREVIOUS_HASH)}) >= 5)
        pool.notify(b"B" * 32)
        await command.wait_for(lambda: list_calls(b"B" * 32))
        summary = await command.press_ctrl_c()

        calls = list_calls(PREVIOUS_HASH)
        assert len({*calls}) == len(calls)
        assert all(start + count <= 2**32 for _, start, count in calls)
        assert len({count for _, _, count in calls}) == 1
        assert summary["jobs"] == 2
        assert summary["hashes"] >= 4 * (2**32 - 1)

    mine_for(pool, tmp_path, DEVICE.replace("{has_stopped}", "False"), check)


@pytest.mark.wide
def test_function_that_stops_hashing_while_it_mines_ends_the_command(tmp_path: Path) -> None:
    source = DEVICE.replace("{has_stopped}", "has_mined()").replace("time.sleep(", "has_mined() or time.sleep(")
    source += "import os\ndef has_mined(): return os.path.exists('calls')"

    async def check(command: Command) -> None:
        assert await command.wait_for_exit() == EXIT_USAGE
        assert "mine.py:search is wrong: mine.py:4: " in command.errors
        assert command.events[0]["event"] == "connected"

    mine_for(Pool(difficulty=NO_SHARES), tmp_path, source, check)


@pytest.mark.wide
@pytest.mark.parametrize(
    ("mining", "expected"),
    [
        ("return start, 1", "mine.py:search is wrong: mine.py:3: "),
        ("return -1, count", "mine.py:search is wrong: mine.py:3: "),
        ("return None, 2 * count", "mine.py:search is wrong: mine.py:3: "),
        ("return None", "mine.py:search is wrong: mine.py:3: "),
        ("1 / 0", "mine.py:search fails: mine.py:5: ZeroDivisionError"),
        ("ctypes.string_at(1)", 'mine.py", line 5 in search'),
        ("os._exit(0)", "mine.py:search fails: its process has exited with code 0"),
        ("os.fork() and os.abort(); time.sleep(9999)", 'mine.py", line 5 in search'),
    ],
)
def test_fault_while_mining_ends_the_command_and_submits_nothing(tmp_path: Path, mining: str, expected: str) -> None:
    pool = Pool(difficulty=NO_SHARES)

    async def check(command: Command) -> None:
        assert await command.wait_for_exit() == EXIT_USAGE
        assert expected in command.errors
        assert "Traceback" not in command.errors
        assert (pool.connections, pool.refused) == (1, [])

    mine_for(pool, tmp_path, TEMPLATE.format(mining=mining), check)


@pytest.mark.wide
@pytest.mark.parametrize("source", ["", "def search(", "def search(*_): return None, 1", "def search(*_):\n    1 / 0"])
def test_unusable_function_gets_the_message_of_the_benchmark(tmp_path: Path, monkeypatch, capsys, source: str) -> None:
    monkeypatch.chdir(tmp_path)
    Path("mine.py").write_text(source)
    shell = Shell(capsys)

    message = shell.fails(EXIT_USAGE, "miner", "127.0.0.1:1", "--user", "rig", "--miner", "mine.py:search")

    assert message == shell.fails(EXIT_USAGE, "bench", "--miner", "mine.py:search")


@pytest.mark.wide
def test_output_of_the_function_stays_out_of_the_json(tmp_path: Path) -> None:
    async def check(command: Command) -> None:
        await command.wait_for_shares(2)
        assert {*command.errors.splitlines()} == {"from Python", "from a program"}

    mine_for(Pool(), tmp_path, TEMPLATE.format(mining="print('from Python'); os.system('echo from a program')"), check)


def test_own_function_takes_no_threads(capsys: pytest.CaptureFixture[str]) -> None:
    options = ("--user", "rig", "--miner", "mine.py:search", "--threads", "2")
    assert "takes no --threads" in Shell(capsys).fails(EXIT_USAGE, "miner", "127.0.0.1:1", *options)


@pytest.mark.parametrize(
    ("timed", "nonces"),
    [
        (Slice(2**10, 800_000, 2**8, is_alone=True), 2**17),
        (Slice(2**22, 600_000_000, 2**20, is_alone=False), 2**23),
        (Slice(2**20, 300_000_000, 0, is_alone=True), 2**20),
        (Slice(2**31, 30_000_000, 2**29, is_alone=False), COUNTS[-1]),
    ],
    ids=["cheap call", "dear call", "slice is the long call", "all nonces"],
)
def test_call_takes_a_tenth_of_a_second_unless_its_cost_needs_more(timed: Slice, nonces: int) -> None:
    assert choose_call_nonces(timed) == nonces
