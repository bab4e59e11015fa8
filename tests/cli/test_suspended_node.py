"""Commands name the cause if a node is suspended, as by Ctrl-Z, and `stop` ends such a node."""

import io
import json
import signal
from contextlib import closing

import pytest

from pychain.cli.context import Context
from pychain.cli.suspended import find_suspended_node
from pychain.client import Client, ClientError
from pychain.daemon.datadir import DataDirectory
from pychain.system.identity import is_suspended
from tests.cli.run import EXIT_FAILURE, EXIT_USAGE, Shell
from tests.daemon.process import Daemon
from tests.support.waiting import wait_until


def suspend(node):
    node.process.send_signal(signal.SIGSTOP)
    wait_until(lambda: is_suspended(node.process.pid))


@pytest.fixture
def node(tmp_path):
    with Daemon(tmp_path / "node", network="dev") as daemon:
        suspend(daemon.wait_ready())
        yield daemon


def test_suspended_node_is_diagnosed_and_stopped(node, capsys):
    shell = Shell(capsys, "--datadir", str(node.datadir))
    advice = f"kill -CONT {node.process.pid}"

    assert advice in shell.fails(EXIT_FAILURE, "node")
    assert advice in shell("doctor").out
    assert advice in shell("miner").err
    shell.fails(EXIT_USAGE, "stop", "--network", "test")
    assert is_suspended(node.process.pid)

    shell.ok("stop")
    assert node.wait() == 0


def test_command_warns_before_it_waits_and_succeeds_once_the_node_is_resumed(node, capsys, monkeypatch):
    warn = Context.warn

    def follow_advice(context, text):
        warn(context, text)
        node.process.send_signal(signal.SIGCONT)

    monkeypatch.setattr(Context, "warn", follow_advice)
    monkeypatch.setattr("sys.stdin", io.StringIO())
    for line in ("status", "getblockcount --json", "mine", "console", "explorer --no-open"):
        suspend(node)
        result = Shell(capsys, "--datadir", str(node.datadir))(*line.split())
        assert (result.code, result.err.count("is suspended")) == (0, 1), line


def test_with_json_the_warning_precedes_an_endless_call_and_is_otherwise_in_the_error(node, capsys, monkeypatch):
    before_call = []

    async def give_up(*arguments):
        before_call.append(capsys.readouterr().err)
        raise ClientError("far enough")

    monkeypatch.setattr(Client, "_request_with_current_login", give_up)
    shell = Shell(capsys, "--datadir", str(node.datadir), "--json")

    for line in ("getblockcount", "mine", "chain verify", "console"):
        shell(*line.split())
        assert "is suspended" in before_call.pop(), line

    assert "is suspended" in json.loads(shell("status").err)["error"]["message"]


@pytest.mark.linux("/proc")
def test_process_that_only_has_the_id_of_a_containers_node_is_left_alone(node, tmp_path):
    with closing(DataDirectory(tmp_path / "volume")) as volume:
        (volume.path / ".lock").write_text(f"{node.process.pid}\n")

        assert find_suspended_node(volume.path) is None
