"""Port mapping by PCP and NAT-PMP at a scripted router: retries, renewal, refusal and release."""

from __future__ import annotations

import asyncio
from pathlib import Path
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from pychain.base.errors import DecodeError
from pychain.daemon.discovery import forwarding as forwarding_module
from pychain.daemon.discovery import natpmp, pcp
from pychain.daemon.discovery.forwarding import Forwarding
from pychain.daemon.discovery.mapping import Mapping, MappingError
from pychain.daemon.discovery.router import Router, default_router
from tests.conftest import Run
from tests.daemon.discovery.gateway import HOST, Gateway

OWN = 30700


@pytest.mark.parametrize("old", [False, True])
def test_port_is_mapped_renewed_and_released(run: Run[None], old: bool) -> None:
    async def scenario() -> None:
        gateway = Gateway(old=old, deaf=1, shift=5)
        router = Router(OWN, "127.0.0.1", await gateway.start())
        assert await router.map(OWN, 7200) == Mapping(HOST, OWN + 5, 7200)
        assert gateway.mapped == {OWN + 5: OWN}
        assert (await router.map(OWN + 5, 7200)).port == OWN + 5, "renewed"
        await router.map(OWN + 5, 0)
        assert gateway.mapped == {}
        gateway.transport.close()

    run(scenario())


@pytest.mark.parametrize("old", [False, True])
def test_router_refusal_raises_a_mapping_error(run: Run[None], old: bool) -> None:
    async def scenario() -> None:
        gateway = Gateway(old=old, result=2)
        with pytest.raises(MappingError, match="not authorised"):
            await Router(OWN, "127.0.0.1", await gateway.start()).map(OWN, 7200)
        gateway.transport.close()

    run(scenario())


def test_router_without_the_service_raises_a_mapping_error(run: Run[None]) -> None:
    async def scenario() -> None:
        gateway = Gateway()
        port = await gateway.start()
        gateway.transport.close()
        await asyncio.sleep(0)
        with pytest.raises(MappingError, match="PCP or NAT-PMP"):
            await Router(OWN, "127.0.0.1", port).map(OWN, 7200)

    run(scenario())


class Unreachable:
    """A mapping protocol that always fails."""

    def __init__(self) -> None:
        self.asked = asyncio.Event()

    async def map(self, external_port: int, lifetime_s: int) -> Mapping:
        self.asked.set()
        raise MappingError("there is no such router")


def test_mapping_is_renewed_until_the_node_stops(run: Run[None], monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(forwarding_module, "RENEWAL_S", 0.0)

    async def scenario() -> None:
        gateway, reported = Gateway(lifetime=0, shift=1), []
        protocols = (Unreachable(), Router(OWN, "127.0.0.1", await gateway.start()))
        forwarding = Forwarding(OWN, protocols, lambda host, port: reported.append((host, port)))
        forwarding.start()
        while len(gateway.requests) < 4:
            gateway.changed.clear()
            await gateway.changed.wait()
        assert gateway.mapped == {OWN + 1: OWN}
        await forwarding.close()
        assert gateway.mapped == {}
        assert reported == [(HOST, OWN + 1)], "only changes are reported"
        gateway.transport.close()

    run(scenario())


def test_router_restart_is_detected(run: Run[None], monkeypatch: pytest.MonkeyPatch) -> None:
    """The router is silent for a while, and then has lost the mapping and has another address."""
    monkeypatch.setattr(forwarding_module, "RENEWAL_S", 0.0)

    class ScriptedRouter:
        """A router that gives the listed answers and then fails."""

        def __init__(self) -> None:
            self.answers: list[str | None] = ["5.1.1.1", "5.1.1.1", None, "5.1.1.1", None, None, None, "5.2.2.2"]
            self.over = asyncio.Event()

        async def map(self, external_port: int, lifetime_s: int) -> Mapping:
            await asyncio.sleep(0)
            if not self.answers:
                self.over.set()
                raise MappingError("the test is over")
            host = self.answers.pop(0)
            if host is None:
                raise MappingError("the router does not answer")
            return Mapping(host, external_port, lifetime_s)

    async def scenario() -> None:
        line, reported = ScriptedRouter(), []
        forwarding = Forwarding(OWN, (line,), lambda host, port: reported.append((host, port)))
        forwarding.start()
        await line.over.wait()
        assert reported == [("5.1.1.1", OWN), ("", OWN), ("5.2.2.2", OWN)]
        await forwarding.close()

    run(scenario())


def test_missing_router_is_reported_in_the_log(run: Run[None], caplog: pytest.LogCaptureFixture) -> None:
    async def scenario() -> None:
        last = Unreachable()
        forwarding = Forwarding(OWN, (Unreachable(), last), lambda host, port: None)
        forwarding.start()
        await last.asked.wait()
        await forwarding.close()
        reason = "there is no such router"
        assert [record.getMessage() for record in caplog.records] == [
            f"port {OWN} is not forwarded: {reason}; {reason}"
        ]

    run(scenario())


@given(st.binary(max_size=80))
def test_arbitrary_response_raises_only_documented_errors(data: bytes) -> None:
    reads: list[Any] = [
        lambda: pcp.decode_map_response(data, bytes(12), OWN),
        lambda: natpmp.decode_map_response(data, OWN),
        lambda: natpmp.decode_address_response(data),
    ]
    for read in reads:
        try:
            read()
        except (DecodeError, MappingError):
            continue


def test_default_router_is_read_from_the_routing_table(tmp_path: Path) -> None:
    routes = tmp_path / "route"
    routes.write_text(
        "Iface\tDestination\tGateway \tFlags\tRefCnt\tUse\tMetric\tMask\t\tMTU\tWindow\tIRTT\n"
        "eth0\t0001A8C0\t00000000\t0001\t0\t0\t100\t00FFFFFF\t0\t0\t0\n"
        "eth0\t00000000\t0101A8C0\t0003\t0\t0\t100\t00000000\t0\t0\t0\n"
    )
    assert default_router(routes) == "192.168.1.1"
    with pytest.raises(MappingError, match="no default route"):
        default_router(tmp_path / "missing")
