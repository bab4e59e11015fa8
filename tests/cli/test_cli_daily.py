"""The commands of every day, on a running development node and without one."""

from __future__ import annotations

import json
import os
import socket
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

from pychain.chain.address import encode_address
from pychain.chain.spec import packaged_spec
from pychain.cli import explorer
from pychain.wallet.keys import dev_key
from tests.cli.run import Shell
from tests.cli.terminal import Terminal
from tests.daemon.process import Daemon

SPEC = packaged_spec("dev")
ALICE = encode_address(SPEC.hrp, bytes.fromhex("d75a980182b10ab7d54bfed3c964073a0ee172f3daa62325af021a68f707511a"))
"""RFC 8032's first key."""


@pytest.fixture(scope="module")
def node(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Daemon]:
    with Daemon(tmp_path_factory.mktemp("daily") / "node", network="dev").wait_ready() as daemon:
        yield daemon


@pytest.fixture
def shell(capsys: pytest.CaptureFixture[str], node: Daemon) -> Shell:
    """The data directory alone says which network it is."""
    return Shell(capsys, "--datadir", str(node.datadir))


def test_a_node_at_a_glance(shell: Shell, node: Daemon) -> None:
    shown = shell.ok("status").out
    for word in ("dev", "height", "peers", "mining", "mempool", "warnings", "http://127.0.0.1:"):
        assert word in shown
    told = shell.ok("status", "--json").json
    assert (told["network"], told["tip"], told["peers"]) == ("dev", node.tip, {"out": 0, "in": 0})


def test_blocks_on_demand(shell: Shell, node: Daemon) -> None:
    height = node.height
    assert f"height {height + 1}" in shell.ok("mine").out
    told = shell.ok("mine", "3", "--to", ALICE, "--json").json
    assert told["height"] == height + 4
    assert node.rpc("getblockhash", height + 4) == told["blocks"][-1]
    assert node.rpc("getaccount", ALICE)["immature"] + node.rpc("getaccount", ALICE)["balance"] > 0
    assert "address" in shell.fails(2, "mine", "--to", "nobody")


def test_coins_on_demand(shell: Shell, node: Daemon) -> None:
    bob = encode_address(SPEC.hrp, dev_key(3).public_key)
    before = node.rpc("getaccount", bob)["balance"]
    assert "sent 2.5 coins" in shell.ok("faucet", bob, "2.5").out
    assert node.rpc("getaccount", bob)["balance"] == before + 250_000_000, "it is confirmed"
    told = shell.ok("faucet", bob, "--json").json
    assert (told["amount"], told["mined"]) == (10_000_000_000, True)
    node.rpc("dev_automine", "transaction")
    assert "the next block" in shell.ok("faucet", bob, "1").out
    node.rpc("dev_automine", "off")
    assert "ADDRESS" in shell.fails(2, "faucet", "tpyc1nobody")


def test_methods_of_the_api_are_commands(shell: Shell, node: Daemon) -> None:
    assert shell.ok("getblockhash", "0").out == shell.ok("rpc", "getblockhash", "0").out
    assert "did you mean 'getblockhash'" in shell.fails(1, "rpc", "getblockhsh")


def test_an_error_of_the_node_keeps_its_code(shell: Shell) -> None:
    result = shell("getblockhash", "999999", "--json")
    assert result.code == 1
    assert json.loads(result.err) == {"error": {"code": -8, "message": "Block height out of range"}}


def test_the_network_of_a_directory_is_not_taken_for_another(shell: Shell) -> None:
    assert "is on 'dev', not on 'race'" in shell.fails(2, "status", "--network", "race")


def test_the_log_and_its_end(shell: Shell, node: Daemon) -> None:
    node.until(lambda: "explorer and API" in shell.ok("logs", "-n", "1000").out and node.height >= 0)  # it has greeted
    first = shell.ok("logs", "-n", "1000").out.splitlines()
    assert any("explorer and API: http://" in line for line in first)
    assert shell.ok("logs", "-n", "2").out.splitlines() == first[-2:]
    assert json.loads(shell.ok("logs", "-n", "1", "--json").out) == {"line": first[-1]}
    with Terminal("logs", "-f", "--datadir", str(node.datadir)) as terminal:
        terminal.wait_for(first[-1])
        node.rpc("generatetoaddress", 1, ALICE)
        terminal.wait_for(node.tip)
        terminal.press("\x03")
        assert terminal.end() == 0


def test_the_explorer_s_address(shell: Shell, node: Daemon, monkeypatch: pytest.MonkeyPatch) -> None:
    opened: list[str] = []
    monkeypatch.setattr("webbrowser.open", opened.append)
    assert node.ready is not None
    url = f"{node.ready['api']}/"
    assert shell.ok("explorer").out == f"{url}\n"
    assert opened == [], "in a pipe it is only printed"
    assert shell.ok("explorer", "--open", "--json").json == {"explorer": url, "remote": None}
    assert opened == [url]
    monkeypatch.setenv("DISPLAY", ":0")
    assert explorer.is_desktop()


def test_a_python_prompt_for_people(node: Daemon) -> None:
    with Terminal("console", "--datadir", str(node.datadir)) as terminal:
        terminal.wait_for(">>> ")
        terminal.press("node.getblockco\t")
        terminal.wait_for("node.getblockcount(")
        terminal.type(")")
        terminal.wait_for(f"{node.height}\n")
        terminal.type("node.getblockhash(-5)")
        terminal.wait_for(">>> ")
        assert "Traceback" not in terminal.wait_for(">>> ")
        terminal.type("node.getblock_count()")
        assert "did you mean 'getblockcount'?" in terminal.wait_for(">>> ")
        terminal.press("\x04")
        assert terminal.end() == 0


def test_a_python_prompt_for_programs(shell: Shell, node: Daemon, monkeypatch: pytest.MonkeyPatch) -> None:
    read, write = socket.socketpair()
    with read, write:
        write.sendall(b"tip = node.getbestblockhash()\nnode.getblock(tip, verbosity=1)['hash']\n")
        write.shutdown(socket.SHUT_WR)
        with read.makefile() as lines:
            monkeypatch.setattr(sys, "stdin", lines)
            assert shell("console", "--json").json == node.tip


def test_a_healthy_node(shell: Shell) -> None:
    assert "it runs at height" in shell.ok("doctor").out
    assert all(finding["ok"] for finding in shell.ok("doctor", "--json").json)


def test_what_is_wrong_without_a_node(capsys: pytest.CaptureFixture[str], tmp_path: Path) -> None:
    datadir = tmp_path / "node"
    (datadir / "wallets").mkdir(parents=True)
    (datadir / "wallets" / "default.json").write_text("{}")
    (datadir / "wallets" / "default.json").chmod(0o644)
    (datadir / "ready.json").write_text("{}")
    datadir.chmod(0o777)
    with socket.create_server(("127.0.0.1", 0)) as taken:
        port = taken.getsockname()[1]
        (datadir / "pychain.toml").write_text(f"api_port = {port}\np2p_port = 0\n")
        shell = Shell(capsys, "--network", "dev", "--datadir", str(datadir))
        result = shell("doctor", "--json")
        assert result.code == 1
        found = {each["check"]: each for each in result.json if not each["ok"]}
    assert found.keys() == {"data", "wallets", "last run", f"port {port}"}
    assert all(each["advice"] for each in found.values())
    assert f"by pid {os.getpid()}" in found[f"port {port}"]["message"]


def test_a_node_is_stopped(capsys: pytest.CaptureFixture[str], tmp_path: Path) -> None:
    with Daemon(tmp_path / "node", network="dev").wait_ready() as daemon:
        shell = Shell(capsys, "--datadir", str(daemon.datadir))
        assert shell.ok("stop").out == "stopped\n"
        assert daemon.wait() == 0
        assert "no node runs" in shell.fails(3, "stop")
        assert "stopping" in shell.ok("logs", "-n", "1").out, "the log remains"
