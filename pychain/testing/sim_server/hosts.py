"""The HTTP server of a simulated node: real connections in front of the same routes that a daemon serves."""

from __future__ import annotations

import asyncio
import socket
from http import HTTPStatus

import msgspec

from pychain.api.dev.faults import CutError
from pychain.api.endpoint import ROOT
from pychain.api.events.stream import EventStream
from pychain.api.http.guard import BasicAuth, HostGuard, credential
from pychain.api.http.limiter import RateLimiter
from pychain.api.http.message import Outcome, Request, Response, RouteDef, Sink, line
from pychain.api.http.router import Router
from pychain.api.http.server import HttpServer
from pychain.api.jsonrpc import OPERATOR
from pychain.sim.api import HostDownError, Pending
from pychain.sim.host import Host
from pychain.sim.server import Server
from pychain.testing.sim_server.turns import Turns

MAX_BODY_BYTES = 130_000_000
"""The largest block that any chain spec allows, in hex."""
EVENTS = f"{ROOT}/events"
USER = "__cookie__"
WAITING = {"waitfornewblock", "waitforblock", "waitforblockheight"}
"""Calls that stay open until the world is told to go on."""


class _Call(msgspec.Struct):
    method: str = ""


class HostSite:
    """One node's site. As with a daemon, everyone on this machine may read, and calls need the login."""

    def __init__(self, host: Host, turns: Turns, password: str) -> None:
        self._host = host
        self._turns = turns
        self.login = f"{USER}:{password}"
        self._router = Router(HostGuard(), BasicAuth({USER: credential(password)}), RateLimiter(0), open_reads=True)
        self._router.mount(
            [
                RouteDef("GET", EVENTS, self._listen),
                RouteDef("GET", "/", self._serve, below=True),
                RouteDef("POST", "/", self._serve, locked=True, body_limit=MAX_BODY_BYTES, below=True),
            ]
        )
        self._server: HttpServer | None = None
        self.port = 0

    async def start(self, port: int = 0) -> None:
        """Serve on a port of loopback, by default on any free one."""
        listener = socket.create_server(("127.0.0.1", port))
        self.port = listener.getsockname()[1]
        self._server = HttpServer(self._router)
        await self._server.start(listener)

    async def close(self) -> None:
        if self._server is not None:
            await self._server.close()

    async def _serve(self, request: Request) -> Outcome:
        loop = asyncio.get_running_loop()
        answer: asyncio.Future[Response] = loop.create_future()

        def answered(pending: Pending[Response]) -> None:
            loop.call_soon_threadsafe(_settle, answer, pending)

        waits = _method(request) in WAITING
        request.caller.waits(waits)
        try:
            pending = await asyncio.to_thread(self._turns.serve, self._host, request, answered, waits=waits)
        except HostDownError as error:
            return line(HTTPStatus.SERVICE_UNAVAILABLE, str(error))
        try:
            return await answer
        except CutError as cut:
            return cut.answer
        except asyncio.CancelledError:
            await asyncio.to_thread(self._turns.cancel, pending)
            raise

    async def _listen(self, request: Request) -> Outcome:
        request.headers[OPERATOR] = b"1"  # streams are served whole here
        try:
            server, outcome = await asyncio.to_thread(self._turns.take, lambda: self._host.api.stream(request))
        except HostDownError as error:
            return line(HTTPStatus.SERVICE_UNAVAILABLE, str(error))
        return outcome if isinstance(outcome, Response) else _Stream(server, outcome, self._turns)


class _Stream:
    """A node's events on a real connection."""

    def __init__(self, server: Server, stream: EventStream, turns: Turns) -> None:
        self._server = server
        self._stream = stream
        self._turns = turns
        self._across: _Across | None = None
        self.headers = stream.headers

    def opened(self, sink: Sink) -> None:
        """As in `Stream`."""
        across = self._across = _Across(asyncio.get_running_loop(), sink)
        self._turns.take(lambda: self._server.connect(self._stream, across))

    def paused(self, paused: bool) -> None:
        """As in `Stream`."""
        self._turns.take(lambda: self._stream.paused(paused))

    def gone(self) -> None:
        """As in `Stream`."""
        across = self._across
        if across is not None:
            self._turns.take(lambda: self._server.disconnect(across))


class _Across:
    """A sink that the world's thread writes to."""

    def __init__(self, loop: asyncio.AbstractEventLoop, sink: Sink) -> None:
        self._loop = loop
        self._sink = sink

    def write(self, data: bytes) -> None:
        self._loop.call_soon_threadsafe(self._sink.write, data)

    def close(self) -> None:
        self._loop.call_soon_threadsafe(self._sink.close)

    def abort(self) -> None:
        self._loop.call_soon_threadsafe(self._sink.abort)


def _settle(answer: asyncio.Future[Response], pending: Pending[Response]) -> None:
    if answer.done():
        return
    try:
        answer.set_result(pending.result)
    except Exception as error:
        answer.set_exception(error)


def _method(request: Request) -> str:
    """The method of a JSON-RPC call, empty for anything else."""
    try:
        return msgspec.json.decode(request.body, type=_Call).method if request.body else ""
    except msgspec.MsgspecError:
        return ""
