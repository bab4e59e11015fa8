"""Routes requests and enforces access control.

A request may have three kinds of credentials, and gets whatever one of them allows:

| credentials | allow |
|---|---|
| none | reads (GET), like Bitcoin Core's REST interface, if the node has open reads |
| an API user's password | everything, or only reads if the user is read-only |
| the cookie of a browser's login | the routes for `Audience.ACCOUNTS` |

A request is *secure* if it is local (see `locality.is_local`), came by TLS, or came from a trusted proxy. The values of
forwarding headers are never read, because any client can send them.
"""

from collections.abc import Callable, Collection, Mapping
from functools import partial
from http import HTTPStatus
from typing import Protocol

from pychain.api.errors import Code
from pychain.api.http.guard import BasicAuth, Credential, HostGuard
from pychain.api.http.limiter import RateLimiter
from pychain.api.http.locality import MAX_HOST_BYTES, has_host, is_local
from pychain.api.http.message import (
    FAILED_LOGIN_DELAY_S,
    JSON,
    Audience,
    Request,
    Response,
    Route,
    problem_response,
    text_response,
)
from pychain.api.http.routes import NOT_JSON, Endpoint, Routes, has_acceptable_content_type
from pychain.system.sleeping import sleep

MAX_CACHED_ROUTES = 64
"""The size of the cache of accepted request heads. Few local programs call often."""

type _Head = tuple[str | bytes | None, ...]


class Cookies(Protocol):
    """Checks the cookies that browsers get when they log in."""

    def is_present(self, request: Request) -> bool:
        """Returns True if the request has this node's cookie, valid or not."""
        ...

    def verify(self, request: Request) -> Callable[[], bool] | None:
        """Returns None unless the request has a valid cookie, and else a function that says if it is still valid."""
        ...


class Router(Routes):
    """Checks the Host, rate limit, credentials and content type of each request before it is routed."""

    def __init__(
        self,
        hosts: HostGuard,
        auth: BasicAuth,
        limiter: RateLimiter,
        *,
        open_reads: bool,
        hides_peers: bool = False,
        trusted_proxies: Collection[str] = (),
        cookies: Cookies | None = None,
        https_host: str | None = None,
        websocket: Route | None = None,
    ) -> None:
        """Create a router without routes.

        hides_peers: show the names and addresses of peers only to local requests and API users.
        trusted_proxies: the IP addresses of TLS proxies, in their canonical form.
        cookies: None if browsers cannot log in.
        https_host: the host of an https URL at which a proxy serves this node.
        websocket: the route for WebSocket handshakes on any path, which need no password.
        """
        super().__init__()
        self._hosts = hosts
        self._auth = auth
        self._limiter = limiter
        self._open_reads = open_reads
        self._hides_peers = hides_peers
        self._trusted_proxies = trusted_proxies
        self._cookies = cookies
        self._https_host = https_host
        self._websocket = websocket
        self._cached_routes: dict[_Head, Route] = {}
        """Caches the routes of accepted local calls, keyed by all checked parts of the head.

        It has only locked routes, because a password stays valid and a cookie does not. As in `BasicAuth`, lookup times
        leak nothing about a password.
        """

    def replace_passwords(self, users: Mapping[str, Credential]) -> None:
        """Give these users new passwords, and forget the calls that were accepted with their old ones."""
        self._auth.replace_passwords(users)
        self._cached_routes.clear()

    def route(self, request: Request) -> Route:
        """Returns the route for a request. A rejected request gets a route that sends the error and accepts no body."""
        # Remote requests bypass the cache, because each of them must count against the rate limit.
        if request.remote or request.method != b"POST":
            return self._check(request, None)
        header = request.headers.get
        content_type = header(b"content-type")
        head = (request.local, request.target, header(b"host"), header(b"authorization"), content_type)
        # Other content types depend on more headers.
        return self._cached_routes.get(head) or self._check(request, head if content_type == JSON[1] else None)

    def _check(self, request: Request, cache_key: _Head | None) -> Route:
        """Run all access checks on a request. Returns its route, or a route that sends the first error."""
        host = request.headers.get(b"host", b"")
        if not self._hosts.allows(host, request.local):
            return _fixed_route(_host_not_allowed(host) if host else _NO_HOST)
        if request.remote and not self._limiter.allows(request.remote):
            return _fixed_route(_TOO_MANY)
        if (
            self._websocket
            and request.method == b"GET"
            and request.headers.get(b"upgrade", b"").lower() == b"websocket"
        ):
            return self._websocket
        endpoint = self.find(request)
        if isinstance(endpoint, Response):
            return _fixed_route(endpoint)
        request.is_proxied = self._is_proxied(request)
        if endpoint.secure:
            if not self._is_secure(request):
                return _fixed_route(_NEEDS_HTTPS)
            request.is_plain_loopback = not request.is_tls and is_local(request)
        route = self._authorise_call(request, endpoint) if endpoint.locked else self._authorise(request, endpoint)
        if not has_acceptable_content_type(request, route):
            return _fixed_route(NOT_JSON)
        if cache_key is not None and endpoint.locked and route.body_limit is not None:
            if len(self._cached_routes) >= MAX_CACHED_ROUTES:
                self._cached_routes.clear()
            self._cached_routes[cache_key] = route
        return route

    def _authorise_call(self, request: Request, endpoint: Endpoint) -> Route:
        """Returns a locked endpoint's route for the request's user, or a refusal."""
        authorization = request.headers.get(b"authorization")
        if not self._auth.allows(authorization):
            return self._ask_for_login(request)
        if self._auth.is_read_only(authorization):
            return endpoint.read_only_route or _fixed_route(_READ_ONLY)
        return endpoint.route

    def _authorise(self, request: Request, endpoint: Endpoint) -> Route:
        """Returns the endpoint's route if the request is in its audience, or a refusal. Records what it may see."""
        audience, authorization = endpoint.audience, request.headers.get(b"authorization")
        is_user = self._auth.allows(authorization)
        if is_user and not (request.method == b"POST" and self._auth.is_read_only(authorization)):
            return endpoint.route
        is_open = self._open_reads
        request.sees_peers = is_open and (not self._hides_peers or is_local(request))
        if audience is Audience.PUBLIC:
            return endpoint.route
        if is_open:
            is_hidden = audience is Audience.PEERS and not request.sees_peers
            if not is_hidden and (audience is not Audience.OPERATOR or is_local(request)):
                return endpoint.route
            # Only a wrong password gets a 401, which would make a browser interrupt an open page with its dialog.
            return self._ask_for_login(request) if _has_password(request) else _fixed_route(_HIDDEN)
        if self._cookies is not None and audience is not Audience.READERS and self._is_secure(request):
            request.is_logged_in = self._cookies.verify(request)
            if request.is_logged_in is not None:
                return endpoint.route if audience is Audience.ACCOUNTS else _fixed_route(_HIDDEN)
        return _fixed_route(_READ_ONLY) if is_user else self._ask_for_login(request)

    def _ask_for_login(self, request: Request) -> Route:
        """Returns a route that sends 401. A page that logs in by itself gets a challenge that opens no dialog."""
        if self._cookies is not None and (
            request.headers.get(b"authorization", b"").strip().lower() == b"pychain"
            or (self._is_secure(request) and self._cookies.is_present(request))
        ):
            return _REFUSE_PAGE
        return _REFUSE_PASSWORD

    def _is_proxied(self, request: Request) -> bool:
        """Returns True for a request of a trusted proxy. A tunnel may arrive by loopback, with no sign of a proxy."""
        if request.source in self._trusted_proxies:
            return True
        return self._https_host is not None and (not request.remote or has_host(request, self._https_host))

    def _is_secure(self, request: Request) -> bool:
        return request.is_tls or request.is_proxied or is_local(request)


def _has_password(request: Request) -> bool:
    return request.headers.get(b"authorization", b"").lower().startswith(b"basic ")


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
_NEEDS_HTTPS = problem_response(
    HTTPStatus.FORBIDDEN,
    Code.VERIFY_REJECTED,
    "needs-https: this route needs a secure connection. Use the node's https address, which `pychain explorer` shows. "
    "Behind a TLS proxy, the operator adds the proxy's address with --api-trusted-proxy",
)
_HIDDEN = problem_response(
    HTTPStatus.FORBIDDEN,
    Code.MISC_ERROR,
    "this node shows its members and peers only on its own machine, and to API users with a password",
)
_READ_ONLY = problem_response(HTTPStatus.FORBIDDEN, Code.MISC_ERROR, "this API user can only read")


async def _answer_late(response: Response, request: Request) -> Response:
    """Returns `response` after a delay that slows down password guessing."""
    await sleep(FAILED_LOGIN_DELAY_S)
    return response


def _unauthorised_route(text: str, challenge: bytes) -> Route:
    return Route(partial(_answer_late, text_response(HTTPStatus.UNAUTHORIZED, text, (b"www-authenticate", challenge))))


_REFUSE_PASSWORD = _unauthorised_route(
    "user and password are missing or wrong. Programs on the node's machine use the file .cookie in its data "
    "directory. By default, `pychain explorer` prints a login for a closed network's explorer. For anyone else, the "
    "operator creates a user with `pychain rpc-auth NAME --read-only`",
    b'Basic realm="pychain"',
)
_REFUSE_PAGE = _unauthorised_route("this needs a login with a named account's key, or an API password", b"Pychain")


def _fixed_route(response: Response) -> Route:
    """Returns a route that always sends `response`."""
    return Route(partial(_answer, response))


def _answer(response: Response, request: Request) -> Response:
    return response
