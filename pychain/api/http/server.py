"""The HTTP server. It accepts connections on its sockets, enforces timeouts and shuts down cleanly."""

from __future__ import annotations

import asyncio
import socket
from collections.abc import Callable, Coroutine
from typing import TYPE_CHECKING, Any

from pychain.api.http.connection import Connection
from pychain.api.http.message import App

if TYPE_CHECKING:
    from ssl import SSLContext

MAX_CONNECTIONS = 10_000
"""The limit for calls and event streams together. Each connection uses about 10 KB, or 50 KB with TLS."""
HOST_QUOTA_DIVISOR = 8
"""One remote host may use at most an eighth of the slots, so that it cannot lock out all others."""
REQUEST_TIMEOUT_S = 30
"""The time allowed from a connection's opening, or a request's first byte, to the request's last byte."""
KEEP_ALIVE_S = 75
"""How long an idle connection stays open, as in most servers: reconnecting costs the client more than it costs us."""
HANDSHAKE_TIMEOUT_S = 10.0
"""The time allowed for a TLS handshake."""
ACCEPT_RETRY_S = 0.1
"""The pause after a failed accept, for example because the process is out of file descriptors."""
SWEEP_S = 5.0
GRACE_S = 2.0
"""How long running requests may continue when the node stops."""
BACKLOG = 1024
"""The listen backlog: thousands of listeners may connect at once."""


class HttpServer:
    """Serves an application on listening sockets, which share one limit on connections.

    tick: the number of timeout sweeps so far.
    responses: the number of responses by HTTP status.
    """

    def __init__(self, app: App, max_connections: int = MAX_CONNECTIONS) -> None:
        self.app = app
        self.tick = 0
        self.connections: dict[Connection, str] = {}
        """Maps each open connection to its client's host, which is empty for loopback."""
        self.responses: dict[int, int] = {}
        """The number of responses, by HTTP status."""
        self._hosts: dict[str, int] = {}
        """Number of connections of each host."""
        self._max_connections = max_connections
        self._servers: list[asyncio.Server] = []
        self._tls_tasks: dict[asyncio.Task[None], None] = {}
        """The tasks that accept TLS connections, and those that wait for a handshake."""
        self._sweeper: asyncio.TimerHandle | None = None

    async def start(self, listener: socket.socket) -> None:
        """Accept connections on a bound socket, which the server then owns."""
        loop = asyncio.get_running_loop()
        self._servers.append(await loop.create_server(lambda: Connection(self), sock=listener, backlog=BACKLOG))
        self._sweeper = self._sweeper or loop.call_later(SWEEP_S, self._sweep)

    def start_tls(self, listener: socket.socket, get_context: Callable[[], SSLContext]) -> None:
        """Also accept TLS connections, on a socket that the caller closes after the server. Call `start` first.

        get_context: is called for each connection, so that the certificate can change.
        """
        listener.listen(BACKLOG)
        self._spawn_tls_task(self._accept_tls(listener, get_context))

    async def _accept_tls(self, listener: socket.socket, get_context: Callable[[], SSLContext]) -> None:
        """Accept sockets, and give each a slot before its handshake.

        The event loop's own TLS server reports only finished handshakes, so silent clients would escape the limits.
        """
        loop = asyncio.get_running_loop()
        while True:
            try:
                client, address = await loop.sock_accept(listener)
            except OSError:
                await asyncio.sleep(ACCEPT_RETRY_S)
                continue
            connection = Connection(self, is_tls=True)
            connection.set_source(address[0])
            if self.acquire_slot(connection):
                self._spawn_tls_task(self._shake_hands(connection, client, get_context()))
            else:
                client.close()  # A 503 would need a handshake.
            await asyncio.sleep(0)  # `sock_accept` does not yield while more clients are waiting.

    async def _shake_hands(self, connection: Connection, client: socket.socket, context: SSLContext) -> None:
        """Hand a socket over to its connection after the handshake, or free its slot."""
        try:
            await asyncio.get_running_loop().connect_accepted_socket(
                lambda: connection, client, ssl=context, ssl_handshake_timeout=HANDSHAKE_TIMEOUT_S
            )
        except OSError:
            # This is not logged, because every browser that warns about the certificate breaks off a handshake.
            self.release_slot(connection)

    def _spawn_tls_task(self, work: Coroutine[Any, Any, None]) -> None:
        task = asyncio.get_running_loop().create_task(work)
        self._tls_tasks[task] = None
        task.add_done_callback(self._tls_tasks.pop)

    def acquire_slot(self, connection: Connection) -> bool:
        """Give a new connection a slot. Returns False if the server is full or the client's host has used its quota."""
        if connection in self.connections:  # A TLS connection has had its slot since it was accepted.
            return True
        # Loopback clients have an empty host and no quota, because all local programs share that address.
        host = connection.host
        has_share = not host or self._hosts.get(host, 0) < max(1, self._max_connections // HOST_QUOTA_DIVISOR)
        if len(self.connections) >= self._max_connections or not has_share:
            return False
        self.connections[connection] = host
        self._hosts[host] = self._hosts.get(host, 0) + 1
        return True

    def release_slot(self, connection: Connection) -> None:
        """Free the slot of a closed connection."""
        host = self.connections.pop(connection, None)
        if host is not None:
            self._hosts[host] -= 1
            if not self._hosts[host]:
                del self._hosts[host]

    async def close(self) -> None:
        """Stop accepting requests, give running ones `GRACE_S` to finish, and cancel the rest."""
        if self._sweeper is None:
            return
        self._sweeper.cancel()
        for server in self._servers:
            server.close()
        await self._cancel_handshakes()
        tasks = [task for connection in list(self.connections) if (task := connection.finish()) is not None]
        if tasks:
            _, late = await asyncio.wait(tasks, timeout=GRACE_S)
            for task in late:
                task.cancel()
        for connection in list(self.connections):
            connection.abort()
        await asyncio.sleep(0)  # Let the loop run `connection_lost` for the aborted connections.
        self._sweeper = None

    async def _cancel_handshakes(self) -> None:
        """Stop accepting TLS connections, and forget those whose handshake has not finished."""
        for task in self._tls_tasks:
            task.cancel()
        await asyncio.gather(*self._tls_tasks, return_exceptions=True)
        for connection in [each for each in self.connections if not each.is_made]:
            self.release_slot(connection)

    def _sweep(self) -> None:
        """Close connections that have timed out, probe half-closed clients, and schedule the next sweep.

        A connection times out if it has been idle, or in the middle of a request, for too long.
        """
        self.tick += 1
        overdue = self.tick - REQUEST_TIMEOUT_S / SWEEP_S
        idle = self.tick - KEEP_ALIVE_S / SWEEP_S
        for connection in list(self.connections):
            if connection.is_half_closed:
                connection.probe()
            if connection.incomplete_since is not None and connection.incomplete_since < overdue:
                connection.abort()
            elif connection.idle_since is not None and connection.idle_since < idle:
                connection.close()
        self._sweeper = asyncio.get_running_loop().call_later(SWEEP_S, self._sweep)
