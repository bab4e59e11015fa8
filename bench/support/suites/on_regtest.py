"""The tests of `on_pychain.py` on regtest nodes that each test starts. `bench/testkit.py` runs a copy of this file.

The nodes get off lightly: they have no wallet, the payment is signed already, and they are killed instead of stopped.
"""

import json
import os
import shutil
import socket
import subprocess
import time
from base64 import b64encode
from collections.abc import Callable, Iterator
from contextlib import ExitStack, closing, suppress
from http.client import HTTPConnection
from pathlib import Path
from typing import Any

import pytest

ADDRESS = "bcrt1qw508d6qejxtdg4y5r3zarvary0c5xw7kygt080"
DISCOVERY = ("dnsseed", "fixedseeds", "discover", "natpmp", "listenonion")
SELF_CHECKS = ("checkblockindex", "checkmempool", "checkaddrman")
POLL_S = 0.01
TIMEOUT_S = 60


class Regtest:
    """A running `bitcoind`, which `stack` kills."""

    def __init__(self, datadir: Path, stack: ExitStack) -> None:
        shutil.copytree(os.environ["SUITE_TEMPLATE"], datadir)
        stack.callback(shutil.rmtree, datadir)
        self.p2p, self._api = f"127.0.0.1:{reserve_port(stack)}", reserve_port(stack)
        command = [
            *(os.environ["SUITE_BITCOIND"], "-regtest", f"-datadir={datadir}", "-disablewallet", "-fastprune"),
            *[f"-{name}=0" for name in (*DISCOVERY, *SELF_CHECKS, "connect", "printtoconsole")],
            *("-listen=1", f"-bind={self.p2p}", f"-rpcport={self._api}", "-rpcuser=test", "-rpcpassword=test"),
            *("-rpcbind=127.0.0.1", "-rpcallowip=127.0.0.1"),
        ]
        stack.callback(stack.enter_context(subprocess.Popen(command)).kill)

    def call(self, method: str, *params: object) -> Any:
        """Returns a call's result, or None while the node is starting or if it refuses the call."""
        headers = {"Authorization": f"Basic {b64encode(b'test:test').decode()}"}
        with suppress(ConnectionError), closing(HTTPConnection("127.0.0.1", self._api, TIMEOUT_S)) as connection:
            connection.request("POST", "/", json.dumps({"id": 1, "method": method, "params": params}), headers)
            return json.load(connection.getresponse())["result"]
        return None


def reserve_port(stack: ExitStack) -> int:
    """Returns a free port. Linux gives it to no other socket until `stack` closes, but lets the node listen on it."""
    holder = stack.enter_context(socket.socket())
    holder.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
    holder.bind(("127.0.0.1", 0))
    return int(holder.getsockname()[1])


def wait_for_all(nodes: list[Regtest], condition: Callable[[Regtest], object]) -> None:
    give_up = time.monotonic() + TIMEOUT_S
    for node in nodes:
        while not condition(node):
            assert time.monotonic() < give_up
            time.sleep(POLL_S)


@pytest.fixture
def nodes(tmp_path: Path) -> Iterator[list[Regtest]]:
    """Regtest nodes in a mesh."""
    with ExitStack() as stack:
        started = [Regtest(tmp_path / str(index), stack) for index in range(int(os.environ["SUITE_NODES"]))]
        wait_for_all(started, lambda node: node.call("getblockcount"))
        for index, node in enumerate(started):
            for other in started[:index]:
                node.call("addnode", other.p2p, "onetry")
        wait_for_all(started, lambda node: node.call("getconnectioncount") == len(started) - 1)
        yield started


@pytest.mark.parametrize("_number", range(int(os.environ["SUITE_TESTS"])))
def test_payment_is_mined(nodes: list[Regtest], _number: int) -> None:
    txid = nodes[0].call("sendrawtransaction", os.environ["SUITE_PAYMENT"])
    (block_hash,) = nodes[0].call("generatetoaddress", 1, ADDRESS)
    wait_for_all(nodes, lambda node: node.call("getbestblockhash") == block_hash)

    assert txid in nodes[-1].call("getblock", block_hash)["tx"]
