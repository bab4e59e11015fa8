"""The HTTP server. It accepts connections on one socket, enforces timeouts and shuts down cleanly."""

from __future__ import annotations

import asyncio
import socket

from pychain.api.http.connection import Connection
from pychain.api.http.message import App

MAX_CONNECTIONS = 10_000
"""The limit for calls and event streams together. Each connection uses about 10 KB."""
HOST_QUOTA_DIVISOR = 8
"""One remote host may use at most an eighth of the slots, so that it cannot lock out all others."""
REQUEST_TIMEOUT_S = 30
"""The time allowed from a connection's opening, or a request's first byte, to the request's last byte."""
KEEP_ALIVE_S = 75
"""How long an idle connection stays open, as in most servers: reconnecting costs the client more than it costs us."""
SWEEP_S = 5.0
GRACE_S = 2.0
"""How long running requests may continue when the node stops."""
BACKLOG = 1024
"""The listen backlog: thousands of listeners may connect at once."""


class HttpServer:
    """Serves an application on one listening socket.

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
        self._server: asyncio.Server | None = None
        self._sweeper: asyncio.TimerHandle | None = None

    async def start(self, listener: socket.socket) -> None:
        """Accept connections on a bound socket, which the server then owns."""
        loop = asyncio.get_running_loop()
        self._server = await loop.create_server(lambda: Connection(self), sock=listener, backlog=BACKLOG)
        self._sweeper = loop.call_later(SWEEP_S, self._sweep)

    def acquire_slot(self, connection: Connection) -> bool:
        """Give a new connection a slot. Returns False if the server is full or the client's host has used its quota."""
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
        if self._server is None or self._sweeper is None:
            return
        self._sweeper.cancel()
        self._server.close()
        tasks = [task for connection in list(self.connections) if (task := connection.finish()) is not None]
        if tasks:
            _, late = await asyncio.wait(tasks, timeout=GRACE_S)
            for task in late:
                task.cancel()
        for connection in list(self.connections):
            connection.abort()
        await asyncio.sleep(0)  # Let the loop run `connection_lost` for the aborted connections.
        self._server = None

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
