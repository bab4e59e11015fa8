"""Tests of the pool miner on real sockets, against a node and against a Bitcoin pool that checks each share itself."""

import asyncio
import json
import signal
import subprocess
import sys
import threading
from collections.abc import Callable, Coroutine
from contextlib import suppress
from pathlib import Path
from typing import Any
from unittest.mock import Mock

import pytest
from rich.console import Console

from pychain import native
from pychain.base.errors import DecodeError
from pychain.extras.stratum.miner import pool as pool_module
from pychain.extras.stratum.miner.pool import (
    MAX_REASONS,
    MAX_UNANSWERED,
    Fields,
    PoolMiner,
    RefusedUserError,
    Server,
    Tally,
    UnreachableServerError,
)
from pychain.extras.stratum.miner.report import LineReporter, LiveReporter, summary, summary_line
from pychain.mining.function_thread import SearchFunction
from pychain.system.networks import locate
from pychain.system.proxy import Proxy, ProxyClient
from pychain.system.terminal.layout import fit_sections
from pychain.wallet.keys import dev_key
from tests.api.node import ApiNode, address
from tests.cli.run import EXIT_FAILURE, EXIT_UNREACHABLE, EXIT_USAGE, Shell
from tests.daemon.process import TIMEOUT_S
from tests.support.ports import reserve_port
from tests.support.socks import SocksServer
from tests.support.stratum_pool import Pool
from tests.support.waiting import async_wait_until

MINER = address(dev_key(5))


@pytest.fixture(autouse=True)
def _short_pauses(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(pool_module, "FIRST_PAUSE_S", 0.1)
    monkeypatch.setattr(pool_module, "SOLVED_WAIT_S", 0.2)


class EventRecorder:
    """Records a miner's events, and lets a test wait for them."""

    def __init__(self) -> None:
        self.recorded: list[tuple[str, str, Fields]] = []
        self._changed = asyncio.Event()

    def record(self, event: str, text: str, fields: Fields) -> None:
        self.recorded.append((event, text, fields))
        self._changed.set()

    async def wait(self, event: str, count: int = 1) -> list[Fields]:
        """Waits for `count` events of a kind, and returns the fields of all such events."""
        async with asyncio.timeout(TIMEOUT_S):
            while len(received := [fields for kind, _, fields in self.recorded if kind == event]) < count:
                self._changed.clear()
                await self._changed.wait()
        return received


def run_with_miner(
    pool: Pool,
    check: Callable[[PoolMiner, EventRecorder], Coroutine[Any, Any, None]],
    searcher: int | SearchFunction = 1,
    user: str = "rig",
) -> None:
    """Run a check while a miner works for a pool."""

    async def run() -> None:
        async with asyncio.timeout(TIMEOUT_S), pool:
            events = EventRecorder()
            miner = PoolMiner(Server("127.0.0.1", pool.port, user), searcher, events.record)
            task = asyncio.create_task(miner.run(patient=False))
            try:
                await check(miner, events)
            finally:
                task.cancel()
                with suppress(asyncio.CancelledError):
                    await task

    asyncio.run(run())


@pytest.mark.parametrize("mask", [0x1FFFE000, 0x00002000, None], ids=["rolling", "one bit", "no configure"])
def test_shares_of_bitcoin_jobs_pass_an_independent_check(mask: int | None) -> None:
    pool = Pool(mask=mask)

    async def check(miner: PoolMiner, events: EventRecorder) -> None:
        await events.wait("share", 40)
        assert pool.refused == []
        assert miner.tally.accepted >= 40
        assert miner.tally.rejected == 0
        versions = {(await pool.shares.get())[1] for _ in range(40)}
        assert (len(versions) > 1) == bool(mask), "versions must be rolled only if the pool agreed"
        assert miner.hash_rate() > 0
        assert summary(miner, 5.0)["connected"] is True

    run_with_miner(pool, check, searcher=2)


def test_miner_switches_to_a_new_job_and_drops_old_shares() -> None:
    pool = Pool()

    async def check(miner: PoolMiner, events: EventRecorder) -> None:
        await events.wait("share", 3)
        pool.difficulty = 2.0**-18
        pool.notify(b"\x22" * 32)
        sent = len(await events.wait("share"))
        shares = await events.wait("share", sent + 40)
        assert shares[-1]["difficulty"] == 2.0**-18
        assert pool.refused == []
        assert miner.tally.jobs == 2

    run_with_miner(pool, check)


class GatedFunction:
    """A search function whose calls return only when the test allows it."""

    name = "gated.py:search"
    call_nonces = 2**20

    def __init__(self) -> None:
        self.tips: list[bytes] = []
        """The previous hash of each call that has begun."""
        self.gate = threading.Semaphore(0)

    def search(self, header: bytes, target: int, start: int, abandon: native.StopFlag) -> tuple[int | None, int]:
        self.tips.append(header[4:36])
        while not self.gate.acquire(timeout=0.01):
            if abandon.is_set():
                return None, 0
        return native.search(header, target, start, self.call_nonces)


@pytest.mark.parametrize(
    ("tip", "is_clean", "is_submitted"),
    [(bytes(range(32)), False, True), (bytes(range(32)), True, False), (b"\x22" * 32, False, False)],
    ids=["refresh", "clean job", "new tip"],
)
def test_share_of_a_call_that_outlasts_its_job_counts_only_after_a_refresh(tip, is_clean, is_submitted) -> None:
    pool, function = Pool(), GatedFunction()

    async def check(miner: PoolMiner, events: EventRecorder) -> None:
        await async_wait_until(lambda: function.tips)
        pool.difficulty /= 2
        pool.notify(tip, clean=is_clean)
        await async_wait_until(lambda: miner.tally.jobs == 2)
        function.gate.release(2)

        first = (await events.wait("share"))[0]
        await async_wait_until(lambda: len(function.tips) > 1)

        assert (first["difficulty"] > pool.difficulty) == is_submitted
        assert function.tips[1] == tip
        assert pool.refused == []

    run_with_miner(pool, check, function)


def test_live_view_names_the_function_instead_of_threads(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("pychain.system.terminal.screen.Screen.draw", lambda screen: None)

    async def check(miner: PoolMiner, events: EventRecorder) -> None:
        reporter = LiveReporter()
        display_task = asyncio.create_task(reporter.display(miner))
        await async_wait_until(lambda: miner.tally.jobs)
        display_task.cancel()
        assert "H/s with gated.py:search" in "".join(fit_sections(Console(width=120), reporter.sections(120, 24), 24))

    run_with_miner(Pool(), check, GatedFunction())


def test_unresponsive_server_is_not_flooded() -> None:
    """The pool stops answering shares, so the miner must stop sending them after `MAX_UNANSWERED`."""
    pool = Pool(difficulty=2.0**-30)

    async def check(miner: PoolMiner, events: EventRecorder) -> None:
        await events.wait("connected")
        pool.responds = False
        await pool.shares.get()
        received = 0
        with suppress(TimeoutError):
            while True:
                await asyncio.wait_for(pool.shares.get(), 0.5)
                received += 1
        assert received < 2 * MAX_UNANSWERED + len(await events.wait("connected"))

    run_with_miner(pool, check, searcher=2)


def test_miner_waits_briefly_for_a_new_job_after_a_block() -> None:
    """Every second hash is a block. After a block, the miner resumes on a new job or after `SOLVED_WAIT_S`."""
    pool = Pool(difficulty=2.0**-31, bits=0x207FFFFF)

    async def check(miner: PoolMiner, events: EventRecorder) -> None:
        first = await events.wait("share")
        assert first[0]["block"] is True
        for number in range(5):
            before = len(await events.wait("share"))
            pool.notify(bytes([number]) * 32)
            await events.wait("share", before + 1)
        before = len(await events.wait("share"))
        await events.wait("share", before + 1)  # without a new job
        assert miner.tally.blocks == miner.tally.accepted >= 7

    run_with_miner(pool, check)


def test_miner_reconnects_after_a_lost_connection() -> None:
    pool = Pool()

    async def check(miner: PoolMiner, events: EventRecorder) -> None:
        await events.wait("share", 2)
        pool.hang_up()
        await events.wait("disconnected")
        assert not miner.tally.connected
        await events.wait("connected", 2)
        await events.wait("share", len(await events.wait("share")) + 5)
        pool.broadcast("client.show_message", "see you")
        await events.wait("message")
        pool.broadcast("client.reconnect")
        await events.wait("connected", 3)
        assert pool.refused == []

    run_with_miner(pool, check)


def test_miner_reconnects_after_a_server_restart() -> None:
    async def run() -> None:
        events = EventRecorder()
        async with Pool() as pool:
            miner = PoolMiner(Server("127.0.0.1", pool.port, "rig"), 1, events.record)
            task = asyncio.create_task(miner.run(patient=False))
            await events.wait("share")
        await events.wait("disconnected", 2)
        pool = Pool()
        pool.port = miner.server.port
        async with pool:
            await events.wait("connected", 2)
            await events.wait("share", len(await events.wait("share")) + 1)
            task.cancel()
            with suppress(asyncio.CancelledError):
                await task

    asyncio.run(run())


def test_refused_user_stops_the_miner() -> None:
    async def run() -> None:
        async with Pool(users={"somebody"}) as pool:
            with pytest.raises(RefusedUserError, match="who is that"):
                await PoolMiner(Server("127.0.0.1", pool.port, "nobody"), 1, EventRecorder().record).run(patient=True)

    asyncio.run(run())


def test_unreachable_server_fails_or_is_retried_if_patient() -> None:
    async def run() -> None:
        async with Pool() as pool:
            closed_port = pool.port
        events = EventRecorder()
        with pytest.raises(UnreachableServerError, match="refused"):
            await PoolMiner(Server("127.0.0.1", closed_port), 1, events.record).run(patient=False)
        task = asyncio.create_task(PoolMiner(Server("127.0.0.1", closed_port), 1, events.record).run(patient=True))
        await events.wait("disconnected")
        task.cancel()
        with suppress(asyncio.CancelledError):
            await task

    asyncio.run(run())


def test_exception_on_a_search_thread_is_raised(monkeypatch: pytest.MonkeyPatch) -> None:
    def broken(self: object) -> None:
        raise ZeroDivisionError

    monkeypatch.setattr("pychain.extras.stratum.miner.job.PoolJob.work", broken)

    async def run() -> None:
        async with Pool() as pool:
            with pytest.raises(ZeroDivisionError):
                await PoolMiner(Server("127.0.0.1", pool.port, "rig"), 1, EventRecorder().record).run(patient=False)

    asyncio.run(run())


def test_distinct_rejection_reasons_are_limited() -> None:
    tally = Tally()
    for number in range(3 * MAX_REASONS):
        tally.reject(str(number))
    assert tally.rejected == 3 * MAX_REASONS
    # One more entry counts all further reasons together.
    assert len(tally.refusals) == MAX_REASONS + 1


def test_live_view_shows_the_server_rejections_and_escaped_events(monkeypatch: pytest.MonkeyPatch) -> None:
    pool = Pool()
    monkeypatch.setattr("pychain.system.terminal.screen.Screen.draw", lambda screen: None)

    async def check(miner: PoolMiner, events: EventRecorder) -> None:
        reporter = LiveReporter()
        assert reporter.sections(80, 24) == []
        reporter.report("share", "share \x1b[2Jaccepted", {})
        display_task = asyncio.create_task(reporter.display(miner))
        await events.wait("share", 3)
        pool.refusal_reason = "closed on Fridays"
        shares = len(await events.wait("share"))
        await events.wait("share", shares + MAX_UNANSWERED)  # shares already in flight were still accepted
        display_task.cancel()
        shown = "\n".join(fit_sections(Console(width=120), reporter.sections(120, 24), 24))
        assert miner.server.host_port in shown
        assert "closed on Fridays (code 20))" in shown
        assert "on average" in shown, "the view must show the expected time per block"
        assert "\\x1b[2Jaccepted" in shown

    run_with_miner(pool, check)


def test_miner_shows_that_it_waits_for_work_instead_of_a_hash_rate(monkeypatch: pytest.MonkeyPatch) -> None:
    pool = Pool(difficulty=2.0**-31, bits=0x207FFFFF)  # every second hash is a block
    monkeypatch.setattr(pool_module, "SOLVED_WAIT_S", TIMEOUT_S)
    monkeypatch.setattr(pool_module, "FIRST_PAUSE_S", TIMEOUT_S)
    monkeypatch.setattr("pychain.extras.stratum.miner.report.RATE_PERIOD_S", 0.01)
    monkeypatch.setattr("pychain.system.terminal.screen.Screen.draw", lambda screen: None)

    async def assert_shown(miner: PoolMiner, *, is_waiting: bool) -> None:
        live, log = LiveReporter(), EventRecorder()
        tasks = [asyncio.create_task(each.display(miner)) for each in (live, LineReporter(log.record))]
        await log.wait("rate")
        for task in tasks:
            task.cancel()
        for text in (log.recorded[0][1], "".join(fit_sections(Console(width=120), live.sections(120, 24), 24))):
            assert ("waiting for work" in text, "H/s" in text) == (is_waiting, not is_waiting)

    async def check(miner: PoolMiner, events: EventRecorder) -> None:
        assert "waiting for work 100% of the time" in summary_line(miner, 0)

        await async_wait_until(lambda: miner.tally.blocks)
        await assert_shown(miner, is_waiting=True)

        pool.difficulty, pool.bits = 2.0**20, 0x1800FFFF
        pool.notify(b"\x22" * 32)
        await async_wait_until(lambda: miner.tally.jobs == 2)
        before = miner.waiting_fraction()
        await assert_shown(miner, is_waiting=False)
        assert miner.waiting_fraction() < before

        pool.hang_up()
        await events.wait("disconnected")
        before = miner.waiting_fraction()
        await assert_shown(miner, is_waiting=True)
        assert miner.waiting_fraction() > before

    run_with_miner(pool, check)


@pytest.mark.parametrize(
    ("url", "expected"),
    [
        ("127.0.0.1:3333", Server("127.0.0.1", 3333)),
        ("stratum+tcp://pool.example:3333", Server("pool.example", 3333)),
        ("stratum+tcp://a.b%40c:p%3Aq@[::1]:5", Server("::1", 5, "a.b@c", "p:q")),
    ],
)
def test_server_urls_are_parsed(url: str, expected: Server) -> None:
    assert Server.parse(url) == expected
    assert Server.parse(expected.host_port).host == expected.host
    assert "p:q" not in repr(expected)


@pytest.mark.parametrize("url", ["", "pool.example", "http://pool.example:80", "stratum+tcp://:5", "a:99999", "[::1:5"])
def test_invalid_server_urls_are_refused(url: str) -> None:
    with pytest.raises(DecodeError):
        Server.parse(url)


def test_server_url_error_says_how_to_escape_a_password() -> None:
    with pytest.raises(DecodeError, match="%2F"):
        Server.parse("stratum+tcp://zoe:se/cret@127.0.0.1:5")


# --- the `miner` command


def test_miner_command_mines_at_a_node_and_exits_cleanly(tmp_path: Path) -> None:
    with ApiNode(tmp_path / "node", stratum_port=0, mine_interval_s=0) as node:
        assert node.process.ready is not None
        pool = node.process.ready["stratum"]
        command = [sys.executable, "-m", "pychain", "miner", f"stratum+tcp://{pool}", "--user", f"{MINER}.rig"]
        with subprocess.Popen([*command, "--threads", "2", "--json"], stdout=subprocess.PIPE, text=True) as process:
            node.call("waitforblockheight", 10)
            process.send_signal(signal.SIGINT)
            out, _ = process.communicate(timeout=TIMEOUT_S)
        assert process.returncode == 0
        events = [json.loads(line) for line in out.splitlines()]
        assert (events[0]["event"], events[0]["user"]) == ("connected", f"{MINER}.rig")
        assert events[-1]["event"] == "end"
        assert events[-1]["blocks"] >= 9  # the last answer may be in flight when the signal arrives
        assert node.call("getaccount", MINER)["balance"] > 0
        [worker] = node.call("getstratuminfo")["workers"]
        assert worker["shares"]["blocks"] >= 9

        command[4] = f"--datadir={node.process.datadir}"  # the miner finds the URL in the node's data directory
        with subprocess.Popen(
            [*command, "--network", "dev", "--no-live"], stderr=subprocess.PIPE, text=True
        ) as process:
            node.call("waitforblockheight", node.call("getblockcount") + 3)
            process.send_signal(signal.SIGTERM)
            _, err = process.communicate(timeout=TIMEOUT_S)
        assert process.returncode == 0
        assert "block candidate" in err
        assert "block accepted" not in err
        assert "ended; on average" in err.splitlines()[-1]


def test_miner_command_reports_each_failure_in_one_line(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    """The first argument of `fails` is the expected exit code."""
    shell = Shell(capsys)
    error = shell.fails(EXIT_UNREACHABLE, "miner", "127.0.0.1:1", "--user", "x")
    assert error == "pychain: cannot reach 127.0.0.1:1: connection refused\n"
    assert "--user" in shell.fails(EXIT_USAGE, "miner", "127.0.0.1:1")
    assert shell("miner", "http://127.0.0.1:1", "--user", "x").code == 2
    assert "no node runs" in shell.fails(
        EXIT_UNREACHABLE, "miner", "--user", "x", "--datadir", str(tmp_path / "nowhere")
    )
    with ApiNode(tmp_path / "no miners") as node:
        options = ("--user", "x", "--network", "dev", "--datadir", str(node.process.datadir))
        assert "serves no miners" in shell.fails(EXIT_UNREACHABLE, "miner", *options)
    with ApiNode(tmp_path / "node", stratum_port=0) as node:
        assert node.process.ready is not None
        assert "ADDRESS" in shell.fails(EXIT_FAILURE, "miner", node.process.ready["stratum"], "--user", "nobody")


def test_pool_is_reached_through_a_proxy() -> None:
    """The proxy resolves the pool's host name."""
    pool = Pool()

    async def run() -> None:
        async with asyncio.timeout(TIMEOUT_S), pool:
            with SocksServer({("pool.invalid", 7): ("127.0.0.1", pool.port)}) as socks:
                events = EventRecorder()
                proxy = ProxyClient(Proxy.parse(socks.url))
                task = asyncio.create_task(
                    PoolMiner(Server("pool.invalid", 7, "rig"), 1, events.record, proxy).run(patient=False)
                )
                await events.wait("share")
                task.cancel()
                with suppress(asyncio.CancelledError):
                    await task
                assert socks.requests == [("pool.invalid", 7)]
                assert socks.faults == []

    asyncio.run(run())


def test_error_names_an_unreachable_proxy(capsys: pytest.CaptureFixture[str]) -> None:
    result = Shell(capsys)("miner", "stratum+tcp://x@192.0.2.1:1", "--proxy", "socks5://127.0.0.1:1")
    assert result.code == 3
    assert "192.0.2.1:1: no connection to the proxy 127.0.0.1:1: connection refused\n" in result.err


@pytest.mark.parametrize("source", ["variable", "data directory", "default directory"])
def test_miner_obeys_the_configured_proxy(
    capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch, tmp_path: Path, source: str
) -> None:
    monkeypatch.setenv("HOME", str(tmp_path))
    options = ["--datadir", str(tmp_path)] if source == "data directory" else []
    with SocksServer({}) as socks:
        if source == "variable":
            monkeypatch.setenv("PYCHAIN_PROXY", socks.url)
        else:
            datadir = tmp_path if options else locate().datadir
            datadir.mkdir(parents=True, exist_ok=True)
            (datadir / "pychain.toml").write_text(f'proxy = "{socks.url}"')

        result = Shell(capsys)("miner", "stratum+tcp://x@pool.invalid:7", *options)

    assert socks.requests == [("pool.invalid", 7)]
    assert "no effect" not in result.err


def test_miner_needs_no_home_directory(capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("platformdirs.user_data_path", Mock(side_effect=RuntimeError))
    with SocksServer({}) as socks:
        monkeypatch.setenv("PYCHAIN_PROXY", socks.url)

        Shell(capsys)("miner", "stratum+tcp://x@pool.invalid:7")

    assert socks.requests == [("pool.invalid", 7)]


def test_pool_on_loopback_is_dialled_directly(
    capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    with SocksServer({}) as socks:
        monkeypatch.setenv("PYCHAIN_PROXY", socks.url)

        result = Shell(capsys)("miner", f"stratum+tcp://x@127.0.0.1:{reserve_port()}")

    assert (result.code, socks.requests) == (3, [])
