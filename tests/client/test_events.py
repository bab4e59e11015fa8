"""`Client.events` across broken connections and restarts of the node."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import asynccontextmanager
from pathlib import Path

import pytest

from pychain.client import BlockingClient, Client, Endpoint, Event, UnauthorizedError, UnreachableError
from pychain.client import client as client_module
from pychain.wallet import dev_key
from tests.daemon.process import TIMEOUT_S, Daemon

HEAD = b"HTTP/1.1 200 OK\r\nContent-Type: text/event-stream\r\n\r\n"


@asynccontextmanager
async def serve_streams(*streams: bytes, stays_open: bool = False) -> AsyncIterator[tuple[Client, list[bytes]]]:
    """Sends one stream on each connection, and repeats the last. Yields a client, and the targets of its requests."""
    targets: list[bytes] = []

    async def serve(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        targets.append((await reader.readuntil(b"\r\n\r\n")).split()[1])
        writer.write(streams[min(len(targets), len(streams)) - 1])
        if stays_open:
            await reader.read()
        writer.close()

    async with await asyncio.start_server(serve, "127.0.0.1", 0) as server, asyncio.timeout(TIMEOUT_S):
        yield Client(Endpoint.parse(f"http://127.0.0.1:{server.sockets[0].getsockname()[1]}/chain/")), targets


def test_event_stream_resumes_after_the_last_complete_event() -> None:
    """The first stream breaks off inside its second event, and the first reconnection gets a 502."""
    first = HEAD + b"id: a-1\nevent: tip\ndata: 1\n\nid: a-2\nevent: tip\nda"
    bad_gateway = b"HTTP/1.1 502 Bad Gateway\r\nContent-Length: 0\r\n\r\n"

    async def run() -> None:
        async with serve_streams(first, bad_gateway, HEAD + b"id: a-2\nevent: tip\ndata: 2\n\n") as (client, targets):
            events = client.events("tip")
            assert [await anext(events), await anext(events)] == [Event("tip", 1), Event("tip", 2)]
            await events.aclose()
        assert targets[-1] == b"/chain/api/v1/events?types=tip&last_event_id=a-1"

    asyncio.run(run())


def test_event_stream_raises_if_every_connection_is_closed_at_once() -> None:
    async def run() -> None:
        async with serve_streams(HEAD + b"id: a-1\n\n") as (client, _):
            with pytest.raises(UnreachableError, match="closed the connection"):
                await anext(client.events(reconnect_s=0.1))

    asyncio.run(run())


def test_event_stream_raises_on_a_silent_connection(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(client_module, "SILENCE_S", 0.05)

    async def run() -> None:
        async with serve_streams(HEAD + b"id: a-1\n\n", stays_open=True) as (client, _):
            with pytest.raises(UnreachableError, match="sent nothing"):
                await anext(client.events())

    asyncio.run(run())


@pytest.mark.wide
def test_events_survive_a_restart_that_changes_the_cookie(tmp_path: Path) -> None:
    with ThreadPoolExecutor(1) as pool:
        with Daemon(tmp_path / "node", network="dev", api_open_reads=False).wait_ready() as first:
            client = BlockingClient.connect(datadir=first.datadir)
            events = client.events("tip", reconnect_s=TIMEOUT_S)
            waiting = pool.submit(next, events)
            while not waiting.done():
                client.call("generatetoaddress", 1, client.address(dev_key(0)))
            with pytest.raises(UnauthorizedError):
                next(BlockingClient.connect(datadir=first.datadir, login="nobody:wrong").events())
        with Daemon(first.datadir, network="dev", api_open_reads=False, api_port=client.endpoint.port).wait_ready():
            assert next(event.kind for event in events if event.kind != "tip") == "reset"
            [mined] = client.call("generatetoaddress", 1, client.address(dev_key(0)))
            assert next(events).data["hash"] == mined
            events.close()
            client.close()
