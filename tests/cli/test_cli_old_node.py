"""Current commands against a node of version 0.1 that has not been restarted since the upgrade."""

from __future__ import annotations

import asyncio
import json
from collections.abc import Iterator
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from threading import Thread

import pytest

from pychain.client import Client, endpoint_of
from pychain.daemon.datadir import DataDirectory, Ready
from pychain.devnet.observer import Observer
from tests.cli.run import EXIT_FAILURE, Shell

ADDRESS = "dpyc14lnfnq3sfzn9h8kxulzsy37mcfjnmu2y0s5z7g4nhqz2j499mcjs84tjsq"
GENESIS = "6c5749cddf3dc01ef62850d0c8259d7a6aa0f880d9faa741058098e22aeff13f"
ANSWERS = json.loads(Path(__file__).with_name("answers_0_1_0.json").read_text())
TOO_MANY_PARAMETERS = {
    "code": -32602,
    "message": "too many parameters: getaccounthistory address [count=100] [before=null]",
}


class OldNode(BaseHTTPRequestHandler):
    """Answers calls and batches with the recorded responses of version 0.1."""

    protocol_version = "HTTP/1.1"

    def do_POST(self) -> None:
        received = json.loads(self.rfile.read(int(self.headers["content-length"])))
        answers = [self._answer(each) for each in (received if isinstance(received, list) else [received])]
        body = json.dumps(answers if isinstance(received, list) else answers[0]).encode()
        self.send_response(200)
        self.send_header("content-length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def _answer(self, request: dict[str, object]) -> dict[str, object]:
        params = request["params"]
        assert isinstance(params, list)
        if request["method"] == "getaccounthistory" and len(params) > 3:
            return {"id": request["id"], "error": TOO_MANY_PARAMETERS}
        return {"id": request["id"], "result": ANSWERS[str(request["method"])]}

    def log_message(self, *_: object) -> None:
        """Suppresses the request log."""


@pytest.fixture
def datadir(tmp_path: Path) -> Iterator[Path]:
    directory = DataDirectory(tmp_path / "old")
    with ThreadingHTTPServer(("127.0.0.1", 0), OldNode) as server:
        Thread(target=server.serve_forever, daemon=True).start()
        api = f"http://127.0.0.1:{server.server_port}"
        directory.write_cookie("secret")
        directory.write_ready_file(Ready(1, "0.1.0", "dev", GENESIS, "12D3KooWCuXVw77S", "127.0.0.1:1", api))
        yield tmp_path / "old"
        server.shutdown()
    directory.close()


@pytest.fixture
def shell(capsys: pytest.CaptureFixture[str], datadir: Path) -> Shell:
    shell = Shell(capsys, "--network", "dev", "--datadir", str(datadir))
    shell.ok("wallet", "watch", "main", ADDRESS)
    return shell


def test_status_advises_restarting_the_old_node(shell: Shell) -> None:
    status = shell.ok("status", "--json").json
    assert status["peers"] == {"out": 2, "in": 1}
    assert "restart the node" in status["warnings"]
    assert "restart the node" in shell.ok("status").out


def test_doctor_reports_the_version_mismatch(shell: Shell) -> None:
    findings = {finding["check"]: finding["ok"] for finding in shell("doctor", "--json").json}
    assert (findings["node"], findings["version"]) == (True, False)


def test_history_and_balance_fail_rather_than_omit_pending_payments(shell: Shell) -> None:
    """A user who does not see a pending payment would pay again."""
    for command in ("history", "balance"):
        assert "restart the node" in shell.fails(EXIT_FAILURE, "wallet", command)


def test_devnet_observer_counts_the_peers_of_an_old_node(datadir: Path) -> None:
    async def run() -> None:
        async with Client(endpoint_of(datadir)) as client:
            (node,) = (await Observer(1, lambda index: client).poll()).nodes
            assert node is not None
            assert node.peers == 3

    asyncio.run(run())
