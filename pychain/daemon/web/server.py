"""The daemon's HTTP server: the API, its access control, the explorer's static files, and the routes for browsers."""

import socket
from collections.abc import Callable, Iterator, Mapping
from importlib.util import find_spec
from pathlib import Path
from typing import TYPE_CHECKING
from urllib.parse import quote

from pychain.api.context import Context
from pychain.api.dev.faults import parse_misbehaviour
from pychain.api.endpoint import ROOT
from pychain.api.http.assets import INDEX, Asset, load_files
from pychain.api.http.guard import BasicAuth, HostGuard, credential
from pychain.api.http.limiter import RateLimiter
from pychain.api.http.message import App, Audience, Files, Route, RouteDef
from pychain.api.http.router import Router
from pychain.api.http.server import MAX_CONNECTIONS, HttpServer
from pychain.api.route_table import EXPLORER, FILES, routes
from pychain.base.log import get_logger
from pychain.daemon.net.connection import Connection
from pychain.daemon.settings import COOKIE_USER, Settings
from pychain.daemon.settings.parsers import READER_USER
from pychain.daemon.web.api_ports import ApiPorts
from pychain.daemon.web_settings import WebSettings

if TYPE_CHECKING:
    from pychain.api.web.login import Logins

_log = get_logger(__name__)

CLIENT = Files(EXPLORER.package, "web", "/web/")
"""The JavaScript client."""


class ApiServer:
    """Serves one node's API."""

    def __init__(
        self,
        settings: Settings,
        context: Context,
        ports: ApiPorts,
        cookie: str,
        reader: str | None,
        room: int,
        new_peer: Callable[[], Connection],
    ) -> None:
        """Set up the routes and access control.

        cookie: the password of the cookie user.
        reader: the password of the explorer's read-only user, or None if the node has no such user.
        room: the most connections that the file descriptor limit allows.
        new_peer: makes the connection for a peer that arrives by WebSocket.
        """
        options, web = settings.options, settings.web
        self._context = context
        self.ports = ports
        context.serves_web, context.serves_site = web.is_on, web.site is not None
        logins = _create_logins(settings, context)
        readers = dict(settings.api_readers)
        if reader is not None:
            readers[READER_USER] = credential(reader)
        users = {COOKIE_USER: credential(cookie), **settings.api_users, **readers}
        public_hosts = [] if web.public is None else [web.public.host]
        router = self._router = Router(
            HostGuard(options.api_allowed_hosts + public_hosts),
            BasicAuth(users, read_only=readers),
            RateLimiter(options.api_rate_limit),
            open_reads=_has_open_reads(settings, context),
            hides_peers=options.api_hide_peers,
            trusted_proxies=web.trusted_proxies,
            cookies=logins,
            https_host=web.public.host if web.public is not None and web.public.scheme == "wss" else None,
            websocket=_websocket_route(web, new_peer),
        )
        if options.api_faults:
            context.faults.configure(parse_misbehaviour(options.api_faults))
        app: App = router
        if options.api_allowed_origins:
            from pychain.api.http.origins import Origins  # few nodes have any

            app = Origins(router, options.api_allowed_origins)
        self._server = HttpServer(app, min(MAX_CONNECTIONS, room))
        api = list(routes(context, self._server))
        router.mount(api)
        if logins is None:
            router.mount(load_files(FILES, _package_directory))
        else:
            router.mount(logins.routes())
            router.mount(_browser_routes(settings, context, ports))
            router.mount(_public_views(web, context, api))

    async def start(self) -> None:
        """Serve on the bound sockets."""
        self._context.start()
        for listener in self.ports.plain:
            await self._server.start(listener)
        if (certificate := self.ports.certificate) is not None:
            for listener in self.ports.tls:
                self._server.start_tls(listener, lambda: certificate.current.context)

    def mount(self, route: RouteDef) -> None:
        self._router.mount([route])

    async def move(self, listener: socket.socket, passwords: Mapping[str, str]) -> None:
        """Serve only on this socket, and replace the passwords of these users. Call it from a request's handler.

        All connections except that of the request are aborted.
        """
        await self._server.shut_out_others()
        self._router.replace_passwords({user: credential(password) for user, password in passwords.items()})
        self.ports.replace_plain(listener)
        await self._server.start(listener)

    async def close(self) -> None:
        self._context.close()
        await self._server.close()


def check_web_files(web: WebSettings) -> None:
    """Raises ConfigError if the operator's certificate, its key or the site's directory cannot be used."""
    if web.tls_files is not None:
        from pychain.daemon.web.tls import load_certificate  # slow to import, and few nodes have TLS

        load_certificate(*web.tls_files)
    if web.site is not None:
        from pychain.daemon.web.site_files import check_site

        check_site(web.site)


def _websocket_route(web: WebSettings, new_peer: Callable[[], Connection]) -> Route | None:
    """Returns the route for peers, or None if the node has no public URL."""
    if web.public is None:
        return None
    from pychain.daemon.web.peers import peer_route  # few nodes need its library

    return peer_route(web.websocket_origins, new_peer)


def _has_open_reads(settings: Settings, context: Context) -> bool:
    """Returns True if reading needs no login.

    A closed network makes no exception for loopback, because other users and the clients of a proxy arrive there too.
    """
    chosen = settings.options.api_open_reads
    return context.queries.member is None if chosen is None else chosen


def _create_logins(settings: Settings, context: Context) -> Logins | None:
    """Returns the logins of browsers, or None if the node does not serve browsers."""
    if not settings.web.is_on:
        return None
    from pychain.api.web.login import Logins  # imported late, so that other nodes start faster

    if _needs_password(settings, context):
        _log.warning(
            "browsers need an API password, because reads are not open and an open network has no named accounts"
        )
    return Logins(context, open_reads=_has_open_reads(settings, context))


def _needs_password(settings: Settings, context: Context) -> bool:
    """Returns True if no key allows reading. Anyone can make a key, so only a named one may replace the password."""
    return not _has_open_reads(settings, context) and context.queries.member is None


def _browser_routes(settings: Settings, context: Context, ports: ApiPorts) -> Iterator[RouteDef]:
    """Yields the route for calls, and all static files. The files are public, because a browser logs in from them."""
    from pychain.api.web.calls import calls_route
    from pychain.daemon.web.site_files import SiteFiles

    yield calls_route(context)
    for route in load_files((*FILES, CLIENT), _package_directory):
        yield route._replace(audience=Audience.PUBLIC)
    # The attribute makes the explorer load the client, and gives it the port for a link to its secure address.
    port = ports.tls[0].getsockname()[1] if ports.tls else ""
    page = (_package_directory(EXPLORER.package) / EXPLORER.folder / INDEX).read_bytes()
    marks = f'data-web="{port}"' + (" data-needs-password" if _needs_password(settings, context) else "")
    index = Asset(INDEX, page.replace(b'<html lang="en"', f'<html lang="en" {marks}'.encode(), 1))
    words = Asset("words.txt", (_package_directory("mnemonic") / "wordlist" / "english.txt").read_bytes())
    for path, asset in (("/", index), (f"/{INDEX}", index), (f"{CLIENT.at}words.txt", words)):
        yield RouteDef("GET", path, asset.serve, audience=Audience.PUBLIC)
    if settings.web.site is not None:
        yield from SiteFiles(settings.web.site).routes()


def _public_views(web: WebSettings, context: Context, api: list[RouteDef]) -> Iterator[RouteDef]:
    """Yields a public route for the exact path of each view in `web_views`."""
    (apps,) = [route for route in api if route.path == f"{ROOT}/apps/"]
    for app, view in web.views:
        # The node starts anyway, because a closed network can publish the application later.
        if app not in [each.name for each in context.apps]:
            _log.warning("web_views: this node does not run the application '%s'", app)
        yield RouteDef("GET", f"{apps.path}{app}/views/{quote(view)}", apps.handler, audience=Audience.PUBLIC)


def _package_directory(package: str) -> Path:
    """Returns the directory of an installed package. This avoids `importlib.resources`, which costs half a megabyte."""
    spec = find_spec(package)
    assert spec is not None
    assert spec.submodule_search_locations
    return Path(spec.submodule_search_locations[0])
