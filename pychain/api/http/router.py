"""Routes requests and enforces access control.

Reads (GET) are open to anyone who reaches the port with an allowed Host, like Bitcoin Core's REST interface, unless the
operator requires a password for them. JSON-RPC calls (POST) need a password.
"""

from __future__ import annotations

import asyncio
from functools import partial
from http import HTTPStatus

from pychain.api.http.guard import MAX_HOST_BYTES, BasicAuth, HostGuard
from pychain.api.http.limiter import RateLimiter
from pychain.api.http.message import JSON, Request, Response, Route, text_response
from pychain.api.http.routes import NOT_JSON, Routes, has_acceptable_content_type

FAILED_LOGIN_DELAY_S = 0.25
"""The delay after a wrong password, which slows down guessing. Bitcoin Core uses the same value."""
MAX_CACHED_ROUTES = 64
"""The size of the cache of accepted request heads. Few local programs call often."""


class Router(Routes):
    """Checks the Host, rate limit, password and content type of each request before it is routed."""

    def __init__(self, hosts: HostGuard, auth: BasicAuth, limiter: RateLimiter, *, open_reads: bool) -> None:
        super().__init__()
        self._hosts = hosts
        self._auth = auth
        self._limiter = limiter
        self._open_reads = open_reads
        self._cached_routes: dict[tuple[str | bytes | None, ...], Route] = {}
        """Caches the routes of accepted local calls, keyed by all checked parts of the head.

        As in `BasicAuth`, lookup times leak nothing about a password.
        """

    def route(self, request: Request) -> Route:
        """Returns the route for a request. A rejected request gets a route that sends the error and accepts no body."""
        # Remote requests bypass the cache, because each of them must count against the rate limit.
        if request.remote or request.method != b"POST":
            return self._check(request)
        header = request.headers.get
        content_type = header(b"content-type")
        head = (request.local, request.target, header(b"host"), header(b"authorization"), content_type)
        route = self._cached_routes.get(head)
        if route is None:
            route = self._check(request)
            if route.body_limit is not None and content_type == JSON[1]:  # Other content types depend on more headers.
                if len(self._cached_routes) >= MAX_CACHED_ROUTES:
                    self._cached_routes.clear()
                self._cached_routes[head] = route
        return route

    def _check(self, request: Request) -> Route:
        """Run all access checks on a request. Returns its route, or a route that sends the first error."""
        headers = request.headers
        host = headers.get(b"host", b"")
        if not self._hosts.allows(host, request.local):
            return _fixed_route(_host_not_allowed(host) if host else _NO_HOST)
        if request.remote and not self._limiter.allows(request.remote):
            return _fixed_route(_TOO_MANY)
        endpoint = self.find(request)
        if isinstance(endpoint, Response):
            return _fixed_route(endpoint)
        if (endpoint.locked or not self._open_reads) and not self._auth.allows(headers.get(b"authorization")):
            return _REFUSE_LOGIN
        return endpoint.route if has_acceptable_content_type(request, endpoint.route) else _fixed_route(NOT_JSON)


def _host_not_allowed(host: bytes) -> Response:
    """Build the 403 response for a Host that is not allowed. The untrusted value is shortened and escaped."""
    shown = ascii(host[:MAX_HOST_BYTES].decode("latin-1"))
    return text_response(
        HTTPStatus.FORBIDDEN,
        f"Host {shown} is not allowed. Start the node with --api-allowed-host and this name, "
        "or add the name to api_allowed_hosts in pychain.toml.",
    )


_NO_HOST = text_response(HTTPStatus.BAD_REQUEST, "a request needs one Host header")
_TOO_MANY = text_response(
    HTTPStatus.TOO_MANY_REQUESTS, "too many requests; api_rate_limit sets the limit", (b"retry-after", b"1")
)
_LOGIN = text_response(
    HTTPStatus.UNAUTHORIZED,
    "user and password are missing or wrong. Use those in the file .cookie in the node's data directory",
    (b"www-authenticate", b'Basic realm="pychain"'),
)


async def _refuse_login(request: Request) -> Response:
    """Return 401 after a delay that slows down password guessing."""
    await asyncio.sleep(FAILED_LOGIN_DELAY_S)
    return _LOGIN


_REFUSE_LOGIN = Route(_refuse_login)


def _fixed_route(response: Response) -> Route:
    """Returns a route that always sends `response`."""
    return Route(partial(_answer, response))


def _answer(response: Response, request: Request) -> Response:
    return response
