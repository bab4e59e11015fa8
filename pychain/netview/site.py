"""Serves the network view: its static files, the events since the page last polled, and a download as one HTML file."""

import asyncio
from collections.abc import Iterator, Mapping
from http import HTTPStatus
from importlib.resources import files
from urllib.parse import parse_qs

from pychain.api.http.assets import load_files
from pychain.api.http.guard import BasicAuth, Credential, HostGuard
from pychain.api.http.limiter import RateLimiter
from pychain.api.http.message import JSON, NO_SNIFF, Files, Request, Response, RouteDef
from pychain.api.http.router import Router
from pychain.api.http.server import HttpServer
from pychain.daemon.net.listeners import bind_listeners
from pychain.netview.document import STATIC_FOLDERS, document
from pychain.netview.recording import Recording

FILE = "network.html"


def _routes(recording: Recording) -> Iterator[RouteDef]:
    """Yields the routes that serve the network view of `recording` at the root of a site."""

    def news(request: Request) -> Response:
        """Respond with the events that follow the first `after` (a query parameter). An invalid value counts as 0."""
        after = parse_qs(request.target.partition(b"?")[2].decode("ascii", "replace")).get("after", ["0"])[0]
        count = int(after) if after.isascii() and after.isdecimal() and len(after) < 16 else 0
        return Response(HTTPStatus.OK, recording.since(count), (JSON, NO_SNIFF))

    async def save(request: Request) -> Response:
        """Respond with the whole recording as one HTML file to download."""
        body = await asyncio.to_thread(document, recording.since(0))
        headers = (
            (b"content-type", b"text/html; charset=utf-8"),
            (b"content-disposition", f'attachment; filename="{FILE}"'.encode()),
            NO_SNIFF,
        )
        return Response(HTTPStatus.OK, body, headers)

    places = [Files(package, folder, f"/{start}") for start, (package, folder) in STATIC_FOLDERS.items()]
    yield from load_files(places, files)
    yield RouteDef("GET", "/recording", news)
    yield RouteDef("GET", f"/{FILE}", save)


class ViewSite:
    """An HTTP server on loopback for the network view. Anybody may read it."""

    def __init__(self, recording: Recording, users: Mapping[str, Credential] | None = None) -> None:
        """`users` has the credential of each user of the locked routes, which a subclass may mount."""
        self._router = Router(HostGuard(), BasicAuth(users or {}), RateLimiter(0), open_reads=True)
        self._router.mount(_routes(recording))
        self._server = HttpServer(self._router)
        self.url = ""

    async def start(self, port: int = 0) -> None:
        """Listen on a loopback port and set `url`. Port 0 chooses a free port."""
        (listener,) = bind_listeners(["127.0.0.1"], port)
        self.url = f"http://127.0.0.1:{listener.getsockname()[1]}/"
        await self._server.start(listener)

    async def close(self) -> None:
        """Stop the server."""
        await self._server.close()
