"""Shuts the programs of a finished test out of a node, so that it can serve the next test. See `daemon.handover`."""

import socket
from contextlib import AsyncExitStack
from http import HTTPStatus
from typing import TYPE_CHECKING, Final

import msgspec

from pychain.api.http.message import JSON, Request, Response, RouteDef, text_response
from pychain.daemon.datadir import Ready
from pychain.daemon.handover import FORGET_FAILURES_PATH, HANDOVER_PATH, TEST_USER, Handover
from pychain.daemon.net.listeners import bind_listeners
from pychain.daemon.ready_file import describe_daemon
from pychain.daemon.service import Service
from pychain.daemon.settings import COOKIE_USER
from pychain.daemon.web.api_ports import local_host_port
from pychain.node.inputs import Moved
from pychain.node.requests import SetNetworking
from pychain.p2p.netaddress import NetAddress

if TYPE_CHECKING:
    from pychain.daemon.daemon import Daemon

MAX_BODY_BYTES: Final = 1024
_HOSTS: Final = ("127.0.0.1",)


class HandoverService(Service):
    """Serves the requests, on a node that listens only on loopback and has a Stratum port, as a test's node does."""

    async def load(self, daemon: Daemon) -> None:
        self._daemon = daemon

    async def serve(self, ready: Ready) -> Ready:
        for path, handler in ((HANDOVER_PATH, self._hand_over), (FORGET_FAILURES_PATH, self._forget_failures)):
            self._daemon.api.mount(RouteDef("POST", path, handler, locked=True, body_limit=MAX_BODY_BYTES))
        return ready

    async def _forget_failures(self, request: Request) -> Response:
        if (plugins := self._daemon.runtime.engine.node._parts.optional.subprotocols) is not None:
            plugins.forget_failures()
        return Response(HTTPStatus.NO_CONTENT, b"", ())

    async def _hand_over(self, request: Request) -> Response:
        """Move to the new ports and passwords. After a refusal, nothing has changed."""
        daemon = self._daemon
        if daemon.controls.stop_wanted.is_set():
            return text_response(HTTPStatus.SERVICE_UNAVAILABLE, "this node is stopping")
        async with AsyncExitStack() as unused:
            try:
                handover = msgspec.json.decode(request.body, type=Handover)
                p2p, api, stratum = [bind_listeners(_HOSTS, port, stack=unused)[0] for port in handover.ports]
            except (msgspec.MsgspecError, OSError) as error:
                return text_response(HTTPStatus.BAD_REQUEST, str(error))
            unused.pop_all()  # the servers own the sockets from now on
        # The API moves first, because a program could otherwise still ask it for the other new ports.
        await daemon.api.move(api, {TEST_USER: handover.password, COOKIE_USER: daemon.renew_cookie()})
        await self._move_peers(p2p)
        for service in daemon.services:
            await service.move_miners(stratum)
        ready = describe_daemon(self.settings, daemon.runtime, daemon.api.ports)
        ready = msgspec.structs.replace(ready, stratum=local_host_port(stratum))
        daemon.replace_ready_file(ready)
        return Response(HTTPStatus.OK, msgspec.json.encode(ready), (JSON,))

    async def _move_peers(self, listener: socket.socket) -> None:
        """Switch networking off, accept peers only on this socket, and advertise its address."""
        daemon, address = self._daemon, NetAddress.observed(*listener.getsockname()[:2])
        runtime = daemon.runtime
        await runtime.backend.ask(SetNetworking(False))
        await runtime.transport.move(listener)
        daemon.bound = runtime.backend.process.bound = (address,)
        runtime.engine.node._parts.handshake.ours.listen_port = address.port  # no other node ever changes its port
        runtime.feed(Moved(daemon.bound))
