"""A paused node answers nothing, on any path and in both runtimes."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from http.client import HTTPConnection
from select import select

import pytest

from pychain.sim.api import HostDownError
from pychain.testing import Network, network
from pychain.testing.errors import UnansweredError
from tests.testing.runtimes import in_virtual_and_wide_real

SILENCE_S = 0.1


@in_virtual_and_wide_real
@pytest.mark.usefixtures("_world")
@pytest.mark.parametrize("path", ["/api/v1/status", "/api/v1/events"])
def test_paused_node_answers_after_resume(pychain_network: Callable[..., Network], path: str) -> None:
    node = pychain_network(1)[0]
    connection = HTTPConnection(node.url.removeprefix("http://"), timeout=60)
    node.pause()

    with pytest.raises(UnansweredError, match="is paused"):
        node.call("getblockcount")
    connection.request("GET", path)
    assert select([connection.sock], [], [], SILENCE_S)[0] == []

    node.resume()
    with connection.getresponse() as response:
        assert (response.status, node.call("getblockcount")) == (200, 0)
    connection.close()


def test_paused_host_holds_back_its_answers_until_it_resumes_or_crashes() -> None:
    with network(2, world="virtual") as net:
        assert net.simulation is not None
        resumed, crashed = net.simulation.hosts.values()
        long_poll = resumed.api.begin("waitfornewblock", 500)
        for node in net:
            node.pause()
        read, lost = resumed.api.begin("getblockcount"), crashed.api.begin("getblockcount")

        net.sleep(1)
        assert not any(call.done for call in (long_poll, read, lost))

        resumed.resume()
        crashed.crash()
        assert (long_poll.wait()["height"], read.wait()) == (0, 0)
        with pytest.raises(HostDownError):
            lost.wait()


@pytest.mark.wide
@pytest.mark.pychain(world="real")
def test_pause_from_outside_is_looked_for_only_after_a_call_has_waited(
    pychain_network: Callable[..., Network], monkeypatch: pytest.MonkeyPatch
) -> None:
    net = pychain_network(1)
    process = net._runtime._devnet.nodes[0].process  # type: ignore[attr-defined]
    with monkeypatch.context() as patch:
        patch.setattr("pychain.devnet.node.PAUSE_CHECK_S", 60)
        patch.delattr("pychain.devnet.identity._read_state")
        net[0].mine()
        net.wait_converged()

    asyncio.run(process.pause())
    with pytest.raises(UnansweredError, match="is paused"):
        net[0].call("getblockcount", timeout_s=3600)
    assert not net[0].is_awake

    process.resume()
    assert net[0].tip.height == 1
