"""The daemon's HTTP server: the API, its access control, and the explorer's static files."""

from __future__ import annotations

import socket
from importlib.util import find_spec
from ipaddress import ip_address
from pathlib import Path

from pychain.api.context import Context
from pychain.api.dev.faults import parse_misbehaviour
from pychain.api.http.assets import load_files
from pychain.api.http.guard import BasicAuth, HostGuard, credential
from pychain.api.http.limiter import RateLimiter
from pychain.api.http.message import App
from pychain.api.http.router import Router
from pychain.api.http.server import MAX_CONNECTIONS, HttpServer
from pychain.api.site import FILES, routes
from pychain.daemon.listeners import reachable_host
from pychain.daemon.settings import COOKIE_USER, Settings
from pychain.p2p.netaddress import NetAddress


class ApiServer:
    """Serves one node's API."""

    def __init__(self, settings: Settings, context: Context, cookie: str, room: int) -> None:
        """Set up the routes and access control.

        cookie: the password of the cookie user.
        room: the most connections that the file descriptor limit allows.
        """
        options = settings.options
        router = Router(
            HostGuard(options.api_allowed_hosts),
            BasicAuth({COOKIE_USER: credential(cookie), **settings.api_users}),
            RateLimiter(options.api_rate_limit),
            open_reads=options.api_open_reads,
        )
        self._context = context
        if options.api_faults:
            context.faults.configure(parse_misbehaviour(options.api_faults))
        app: App = router
        if options.api_allowed_origins:
            from pychain.api.http.origins import Origins  # few nodes have any

            app = Origins(router, options.api_allowed_origins)
        self._server = HttpServer(app, min(MAX_CONNECTIONS, room))
        router.mount(routes(context, self._server))
        router.mount(load_files(FILES, _package_directory))

    async def start(self, listener: socket.socket) -> None:
        """Serve on a bound socket."""
        self._context.start()
        await self._server.start(listener)

    async def close(self) -> None:
        self._context.close()
        await self._server.close()


def remote_url(listener: socket.socket) -> str | None:
    """Return the API's URL for other machines, or None if it listens on loopback or this machine has no address."""
    bound, port = listener.getsockname()[:2]
    host = reachable_host(bound) if ip_address(bound).is_unspecified else bound
    if host is None or ip_address(host).is_loopback:
        return None
    return f"http://{NetAddress.observed(host, port).host_port}/"


def _package_directory(package: str) -> Path:
    """Return the directory of an installed package. This avoids `importlib.resources`, which costs half a megabyte."""
    spec = find_spec(package)
    assert spec is not None
    assert spec.submodule_search_locations
    return Path(spec.submodule_search_locations[0])
