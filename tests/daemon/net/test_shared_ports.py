"""A node shares no port with another program, although macOS allows that for a wildcard and a single address."""

import asyncio
import errno
import socket
import sys
from functools import partial
from pathlib import Path
from unittest.mock import Mock

import pytest

from pychain.cli.doctor.machine import check_ports
from pychain.daemon.net.listeners import Flags, bind_listeners
from pychain.daemon.settings import load_settings
from pychain.netview.recording import Recording
from pychain.netview.site import ViewSite
from pychain.testing.sim_server.hosts import HostSite
from tests.support.connections import need_ipv6
from tests.support.ports import reserve_port


@pytest.fixture
def as_on_macos(monkeypatch: pytest.MonkeyPatch) -> None:
    """Lets Linux share the ports of listeners too."""
    if sys.platform == "linux":
        monkeypatch.setattr(sys, "platform", "darwin")
        monkeypatch.setattr(socket, "create_server", partial(socket.create_server, reuse_port=True))


def listen_on(host: str) -> socket.socket:
    """Returns the listener of another program."""
    if ":" in host:
        need_ipv6()
    return socket.create_server((host, 0), family=socket.AF_INET6 if ":" in host else socket.AF_INET)


def assert_refused(hosts: list[str], other: socket.socket) -> None:
    with pytest.raises(OSError, match="--p2p-port") as caught:
        bind_listeners(hosts, other.getsockname()[1], Flags("--listen", "--p2p-port"))
    assert caught.value.errno == errno.EADDRINUSE


@pytest.mark.usefixtures("as_on_macos")
@pytest.mark.parametrize(
    ("theirs", "ours"),
    [("0.0.0.0", "127.0.0.1"), ("127.0.0.1", "0.0.0.0"), ("::", "::1"), ("::1", "::"), ("::1", "0.0.0.0 ::")],
)
def test_port_is_refused_if_another_program_has_it_on_an_overlapping_address(theirs: str, ours: str) -> None:
    with listen_on(theirs) as other:
        assert_refused(ours.split(), other)


@pytest.mark.linux("the address 127.0.0.2")
@pytest.mark.usefixtures("as_on_macos")
def test_wildcard_is_refused_if_another_program_has_the_port_on_an_interface(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("pychain.daemon.net.listeners._interface_hosts", lambda: ["127.0.0.2"])
    with listen_on("127.0.0.2") as other:
        assert_refused(["0.0.0.0"], other)


@pytest.mark.usefixtures("as_on_macos")
@pytest.mark.parametrize("hosts", ["0.0.0.0 127.0.0.1", "127.0.0.1 0.0.0.0"])
def test_own_listeners_may_overlap_on_macos(hosts: str) -> None:
    port = reserve_port("0.0.0.0")
    first, second = bind_listeners(hosts.split(), port)
    with first, second:
        assert [first.getsockname(), second.getsockname()] == [(host, port) for host in hosts.split()]


@pytest.mark.linux("the address 127.0.0.2")
def test_two_addresses_share_a_port_on_linux() -> None:
    port = reserve_port("0.0.0.0")
    with socket.create_server(("127.0.0.2", port)):
        (ours,) = bind_listeners(["127.0.0.1"], port)
        ours.close()


@pytest.mark.usefixtures("as_on_macos")
def test_doctor_reports_a_port_that_another_program_has_on_the_wildcard(tmp_path: Path) -> None:
    with listen_on("0.0.0.0") as other:
        flags = {"network": "dev", "datadir": str(tmp_path), "p2p_port": 0, "api_port": other.getsockname()[1]}
        (finding,) = check_ports(load_settings(flags, {}))
    assert "address already in use" in str(finding)


@pytest.mark.usefixtures("as_on_macos")
@pytest.mark.parametrize("server", ["control", "node"])
def test_served_simulation_refuses_a_port_that_another_program_has_on_the_wildcard(server: str) -> None:
    site = ViewSite(Recording("title")) if server == "control" else HostSite(Mock(), Mock(), "password")

    async def start_and_close(port: int) -> None:
        await site.start(port)
        await site.close()

    with listen_on("0.0.0.0") as other:
        port = other.getsockname()[1]
        with pytest.raises(OSError, match=f"127.0.0.1:{port}: address already in use"):
            asyncio.run(start_and_close(port))
