"""`open_node`: its settings, its failures, and what it leaves in the caller's process."""

import asyncio
import errno
import logging
import os
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from pathlib import Path
from typing import Any

import psutil
import pytest

from pychain import NodeError, RunningNode, open_node
from pychain.api.http.server import close_servers
from pychain.chain.address import encode_address
from pychain.cli.main import run as run_command
from pychain.daemon import notify
from pychain.daemon.keywords import to_settings
from pychain.daemon.store.lmdb_store import LmdbStore
from pychain.node import Subprotocol
from pychain.wallet import dev_key
from tests.conftest import LOOPS, Run
from tests.daemon.process import QUICK_NETWORK
from tests.support.waiting import async_wait_until

ROOT = Path(__file__).parents[2]


@pytest.fixture(autouse=True)
def no_temporary_file_remains(
    tmp_path_factory: pytest.TempPathFactory, monkeypatch: pytest.MonkeyPatch
) -> Iterator[None]:
    directory = tmp_path_factory.mktemp("temporary")
    monkeypatch.setattr(tempfile, "tempdir", str(directory))
    yield
    assert list(directory.iterdir()) == []


async def mine(node: RunningNode, blocks: int = 1) -> None:
    await node.client.call("generatetoaddress", blocks, await node.client.address(dev_key(0)))


async def network_of(**settings: Any) -> str:
    async with open_node(allow_slow=True, **settings) as node:
        return (await node.client.chain_info()).chain


def test_two_nodes_share_blocks_and_chat_and_only_log(
    run: Run[None], caplog: pytest.LogCaptureFixture, capfd: pytest.CaptureFixture[str]
) -> None:
    caplog.set_level(logging.INFO, "pychain")
    plugins = [ROOT / "examples" / "chat.py"]

    async def scenario() -> None:
        async with open_node(plugins=plugins) as a, open_node(plugins=plugins, connect=[a.p2p]) as b:
            await mine(a, 3)
            await a.client.call("chat.say", "hi")

            assert (await b.client.call("waitforblockheight", 3))["height"] == 3
            await async_wait_until(lambda: f'{b.p2p}: chat: "hi"' in caplog.messages)
            assert not (a.datadir / "node.log").exists()

    run(scenario())
    assert capfd.readouterr() == ("", "")


def test_keywords_precede_the_file_and_the_defaults(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("PYCHAIN_NETWORK", "main")
    monkeypatch.setenv("PYCHAIN_CONFIG", "missing.toml")
    for name in "ab":
        (tmp_path / name).mkdir()
        (tmp_path / name / "pychain.toml").write_text('network = "test"')
    (tmp_path / "quick.toml").write_text(QUICK_NETWORK.toml())

    assert asyncio.run(network_of(datadir=None)) == "dev"
    assert asyncio.run(network_of(datadir=tmp_path / "a")) == "test"
    assert asyncio.run(network_of(datadir=tmp_path / "b", network="dev")) == "dev"
    assert asyncio.run(network_of(datadir=tmp_path / "c", network=tmp_path / "quick.toml")) == "quick"
    assert asyncio.run(network_of(datadir=tmp_path / "c")) == "quick"


@pytest.mark.parametrize("name", ["conect", "live", "log_level", "log_format"])
def test_unknown_keyword_raises_type_error(name: str) -> None:
    with pytest.raises(TypeError, match=name):
        open_node(**{name: None})


class Broken(Subprotocol):
    name = "broken"

    def __init__(self) -> None:
        raise ValueError("two\nlines")


@pytest.mark.parametrize(
    ("settings", "text"),
    [
        ({"p2p_port": "many"}, "^p2p_port: "),
        ({"connect": "127.0.0.1:1"}, "^connect: .*square brackets"),
        ({"network": "nowhere"}, "nowhere"),
        ({"datadir": __file__}, "test_embedded.py"),
        ({"plugins": ["missing.py"]}, "missing.py"),
        ({"plugins": [Broken]}, r"test_embedded.py:\d+: ValueError"),
        ({"plugins": [Subprotocol()]}, "not an instance"),
        ({"apps": ["missing.py"]}, "missing.py"),
        ({"web_dir": "missing"}, "missing"),
    ],
)
def test_failed_start_raises_one_line(settings: dict[str, Any], text: str) -> None:
    with pytest.raises(NodeError, match=text) as raised:
        asyncio.run(network_of(**settings))
    assert "\n" not in str(raised.value)
    assert raised.value.__cause__ is None


def test_taken_port_or_directory_fails_only_the_second_node(run: Run[None]) -> None:
    async def scenario() -> None:
        async with open_node() as node:
            with pytest.raises(NodeError, match=node.p2p):
                await open_node(api_port=int(node.p2p.partition(":")[2]))
            with pytest.raises(NodeError, match=f"{node.datadir.name}.*node.close"):
                await open_node(datadir=node.datadir)
            await mine(node)

    run(scenario())


def test_watch_takes_a_set_of_keys() -> None:
    settings = to_settings({"datadir": "missing", "watch": {dev_key(1)}, "walletnotify": "true"})

    assert list(settings.options.watch) == [encode_address("dpyc", dev_key(1).public_key)]


def test_closed_network_needs_its_directory(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("XDG_DATA_HOME", str(tmp_path))
    assert run_command(["network", "create", "office"]) == 0

    with pytest.raises(NodeError, match=r"datadir='.*/pychain/office'"):
        asyncio.run(network_of(network="office"))
    assert asyncio.run(network_of(datadir=tmp_path / "pychain" / "office")) == "office"


def test_logs_command_explains_the_missing_file(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    asyncio.run(network_of(datadir=tmp_path))

    assert run_command(["logs", "--datadir", str(tmp_path)]) == 1
    assert "open_node" in capsys.readouterr().err


def test_advice_to_stop_the_other_node_names_its_directory(run: Run[Any], tmp_path: Path) -> None:
    async def open_twice() -> None:
        async with open_node(datadir=tmp_path):
            await open_node(datadir=tmp_path)

    with pytest.raises(NodeError) as caught:
        run(open_twice())
    assert f"`pychain stop --datadir {tmp_path}`" in str(caught.value)


def test_node_is_opened_and_closed_in_different_tasks(run: Run[Any]) -> None:
    node = open_node()
    with pytest.raises(NodeError, match="await open_node"):
        _ = node.client

    run(node)  # type: ignore[arg-type]
    run(node.client.call("stop"))
    run(node.wait_closed())
    run(node.close())
    run(node.close())

    with pytest.raises(NodeError, match="stopped"):
        run(mine(node))
    with pytest.raises(NodeError, match="closed"):
        run(node)  # type: ignore[arg-type]


def test_node_runs_in_another_thread() -> None:
    with ThreadPoolExecutor(1) as pool:
        assert pool.submit(asyncio.run, network_of()).result() == "dev"


def test_cancelled_wait_leaves_the_node_running(run: Run[None]) -> None:
    async def scenario() -> None:
        async with open_node() as node:
            with pytest.raises(TimeoutError):
                await asyncio.wait_for(node.wait_closed(), 0.001)
            await mine(node)

    run(scenario())


def fill_disk(monkeypatch: pytest.MonkeyPatch) -> None:
    def commit(*_: object) -> None:
        raise OSError(errno.ENOSPC, "the disk is full")

    monkeypatch.setattr(LmdbStore, "commit", commit)


def test_fault_reaches_everyone_who_waits(run: Run[None], monkeypatch: pytest.MonkeyPatch) -> None:
    async def scenario() -> None:
        async with open_node() as node:  # raises nothing, because `wait_closed` has
            client = node.client
            waits = [anext(client.follow()), anext(client.events("subprotocol")), client.call("waitforblockheight", 9)]
            waiting = asyncio.gather(*waits, node.wait_closed(), return_exceptions=True)
            await client.chain_info()

            fill_disk(monkeypatch)
            with pytest.raises(NodeError, match="disk is full"):
                await mine(node)

            assert [(type(each), "disk is full" in str(each)) for each in await waiting] == [(NodeError, True)] * 4

    run(scenario())


def test_leaving_the_block_raises_a_fault_once(run: Run[None], monkeypatch: pytest.MonkeyPatch) -> None:
    node = open_node()

    async def scenario() -> None:
        async with node:
            fill_disk(monkeypatch)
            await asyncio.gather(mine(node), return_exceptions=True)

    with pytest.raises(NodeError, match="disk is full"):
        run(scenario())
    run(node.close())


def test_notification_command_ends_with_the_node(
    run: Run[int], tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(notify, "GRACE_S", 0)
    file = tmp_path / "pid"

    async def scenario() -> int:
        async with open_node(blocknotify=f"echo $$ > {file}; exec sleep 60") as node:
            await mine(node)
            return int(await async_wait_until(lambda: file.exists() and file.read_text()))

    assert not psutil.pid_exists(run(scenario()))


@pytest.mark.linux("/proc")
@pytest.mark.timeout(900)
@pytest.mark.parametrize("loop", sorted(LOOPS))
@pytest.mark.parametrize("cycles", [4, pytest.param(200, marks=pytest.mark.wide)])
def test_interrupted_nodes_leave_the_process_as_it_was(loop: str, cycles: int, run_seed: int, tmp_path: Path) -> None:
    command = [sys.executable, "-m", "tests.daemon.embedded_cycles", loop, str(cycles), str(run_seed)]
    environment = {**os.environ, "TMPDIR": str(tmp_path)}

    done = subprocess.run(command, cwd=ROOT, env=environment, capture_output=True, text=True, check=False, timeout=800)

    assert (done.returncode, done.stderr) == (0, ""), done.stdout[-20:] + done.stderr


def test_stratum_port_closes_although_the_stop_is_cancelled_amid_closing_it(monkeypatch: pytest.MonkeyPatch) -> None:
    """The end of an event loop cancels the node's own task too, which then repeats the cleanup."""
    servers: list[asyncio.Server] = []

    async def cancel_once(closing: list[asyncio.Server]) -> None:
        if not servers:
            servers.extend(closing)
            asyncio.current_task().cancel()
        await close_servers(closing)

    async def scenario() -> None:
        with suppress(NodeError, asyncio.CancelledError):
            async with open_node(stratum_port=0):
                pass
        assert [server.is_serving() for server in servers] == [False]

    monkeypatch.setattr("pychain.daemon.stratum.server.close_servers", cancel_once)
    asyncio.run(scenario())
