"""A command follows its node's restart while it waits for a call, but never while it pays."""

from contextlib import ExitStack
from pathlib import Path

import pytest

from pychain.client.client import LooplessClient
from tests.cli.payer import PAYEE, mine
from tests.cli.run import EXIT_UNREACHABLE, Shell
from tests.daemon.process import Daemon, DaemonApi
from tests.extras.apps.chain import FILES

CALL = "app call land visit name=ann --dev-key 0 --wait"
IMPORT = "app import land visit rows.csv --dev-key 0 --again --wait"


@pytest.fixture
def run_with_restart(tmp_path, monkeypatch, capsys):
    """Returns a function that runs a command. Its first request whose method begins with `prefix` finds the node
    stopped. The node then starts again, with a new port and cookie.
    """
    monkeypatch.chdir(tmp_path)
    Path("rows.csv").write_text("name\nann\nbob\n")
    datadir = tmp_path / "node"
    call = LooplessClient.call
    nodes = []

    def start():
        nodes.append(stack.enter_context(Daemon(datadir, network="dev", apps=[str(FILES / "land.py")])).wait_ready())

    def run(line, prefix):
        async def call_with_restart(client, method, *args, **options):
            if len(nodes) == 1 and method.startswith(prefix):
                nodes[0].stop()
                try:
                    return await call(client, method, *args, **options)
                finally:
                    start()
            if method.startswith("waitfor"):
                mine(nodes[-1])
            return await call(client, method, *args, **options)

        monkeypatch.setattr(LooplessClient, "call", call_with_restart)
        result = Shell(capsys, "--datadir", str(datadir))(*line.split())
        assert len(nodes) == 2
        return result

    with ExitStack() as stack:
        start()
        yield run


@pytest.mark.parametrize(
    ("line", "prefix"),
    [
        (CALL, "waitfor"),
        pytest.param(IMPORT, "waitfor", marks=pytest.mark.wide),
        pytest.param(IMPORT, "listappreceipts", marks=pytest.mark.wide),
    ],
)
def test_wait_survives_a_restart(run_with_restart, line, prefix):
    result = run_with_restart(line, prefix)

    assert (result.code, result.err) == (0, "")
    assert "done" in result.out


@pytest.mark.wide
def test_payment_does_not_follow_a_restart(run_with_restart, monkeypatch):
    """The directory may have been replaced, and its new node would pay a second time."""
    monkeypatch.setattr("pychain.cli.faucet.WAIT_S", 5)

    result = run_with_restart(f"faucet {PAYEE} 5", "sendnewtransaction")

    assert result.code == EXIT_UNREACHABLE
    api = DaemonApi(Path("node"))
    assert (api.height, api.rpc("getrawmempool")) == (0, [])
