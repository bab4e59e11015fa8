"""With `api_hide_peers`, no response to another machine names a member, a miner or an address."""

from __future__ import annotations

import json
import socket
from pathlib import Path
from types import SimpleNamespace
from typing import Any, cast

import pytest

from pychain.api.privacy import without_peers
from pychain.api.route_table import RESOURCES
from pychain.wallet.keys import dev_key
from tests.api.node import address
from tests.api.visitor import BrowserClient, ClosedNetworkNode
from tests.daemon.process import TIMEOUT_S

QUERIES: Any = SimpleNamespace(member="ben", peers=lambda: [SimpleNamespace(peer_id=1)], member_of={1: "anna-2"}.get)


@pytest.mark.parametrize(
    "private",
    [
        "192.0.2.7",
        "192.0.2.7:4000",
        "[2001:db8::7]:4000",
        "fe80::1",
        "laptop.local:4000",
        "/ip4/192.0.2.7/tcp/1",
        "ben",
    ],
)
def test_addresses_and_member_names_are_redacted_from_warnings(private: str) -> None:
    assert without_peers([f"refused by anna-2, last {private}. Ask"], QUERIES) == [
        "refused by (hidden), last (hidden). Ask"
    ]


def test_redaction_keeps_other_words_and_numbers() -> None:
    line = "application bench: stalled at block 1,204 at 10:15:30, in ballot.py:12: update to 0.5.0"
    assert without_peers([line], cast(Any, QUERIES)) == [line]


@pytest.mark.wide
def test_resources_and_metrics_hide_peers_from_remote_clients(tmp_path: Path) -> None:
    flags = {"api_hide_peers": True, "api_allowed_hosts": ["node.test"], "stratum_host": "0.0.0.0", "stratum_port": 0}
    with (
        ClosedNetworkNode(tmp_path / "node", **flags) as node,
        ClosedNetworkNode(tmp_path / "peer", connect=[node.process.p2p]),
    ):
        assert node.process.ready is not None
        host, _, port = node.process.ready["stratum"].rpartition(":")
        with socket.create_connection((host, int(port)), TIMEOUT_S) as miner:
            calls = [("mining.subscribe", []), ("mining.authorize", [f"{address(dev_key(1))}.annas-laptop", ""])]
            for number, (method, params) in enumerate(calls):
                miner.sendall(json.dumps({"id": number, "method": method, "params": params}).encode() + b"\n")
            node.process.wait_until(
                lambda: bool(node.call("getstratuminfo")["workers"] and node.call("getconnectioncount"))
            )
            endpoints = [each for section in RESOURCES for each in section.endpoints if not each.path_parameters]
            targets = ["/metrics", *[each.prefix for each in endpoints]]
            local, remote = [
                b"".join(visitor.get(target).body for target in targets)
                for visitor in (BrowserClient(node.base), BrowserClient(node.base, host="node.test"))
            ]
    for private in (b'"admin"', b"127.0.0.1", b"0.0.0.0", b"annas-laptop"):
        assert private in local
        assert private not in remote
