"""A failed lookup is described as such on macOS too, where the resolver's error numbers overlap the system's."""

import asyncio
import socket
from unittest.mock import Mock

import pytest

from pychain.daemon.net.connection import describe_network_error
from pychain.extras.stratum.miner.pool import _describe_error
from pychain.system.proxy import Proxy, ProxyClient

UNKNOWN_NAME = socket.gaierror(8, "nodename nor servname provided, or not known")
"""Its number is also that of ENOEXEC."""


@pytest.mark.parametrize("describe", [describe_network_error, _describe_error], ids=["node", "miner"])
def test_unknown_name_is_described_by_the_resolvers_text(describe):
    assert describe(UNKNOWN_NAME) == "nodename nor servname provided, or not known"


def test_unknown_name_of_a_proxy_is_reported_as_not_found(monkeypatch):
    monkeypatch.setattr(socket, "getaddrinfo", Mock(side_effect=UNKNOWN_NAME))
    client = ProxyClient(Proxy.parse("socks5://proxy.invalid:1080"))

    with pytest.raises(OSError, match="its name was not found"):
        asyncio.run(client.connect("peer.invalid", 30700))
