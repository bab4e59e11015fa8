"""The buttons of the explorer on development networks: calls without a password, for its own page alone.

The page asks for a key. Browsers say which page a request comes from, and let no other page read the answer. It is for
browsers on the node's machine: everybody else has the password.
"""

from __future__ import annotations

import hmac
import re
from collections.abc import Awaitable, Iterator
from http import HTTPStatus

import msgspec

from pychain.api.context import Context
from pychain.api.http.message import JSON, SNIFF_NOT, Outcome, Request, Response, RouteDef, line
from pychain.api.jsonrpc import JsonRpc
from pychain.api.method import table
from pychain.api.methods.control import GROUPS

CALLS = ("generatetoaddress", "dev_automine", "dev_droptransaction", "dev_fund", "dev_shiftclock")
HEADER = b"x-pychain-page"
MAX_BODY_BYTES = 4096
"""One call of these."""
KEY_BYTES = 16
HERE = re.compile(rb"(localhost|127\.0\.0\.1|\[::1\])(:\d+)?", re.IGNORECASE)
"""Behind a proxy on the same machine, browsers of others use another name."""


class Buttons:
    """One per node."""

    def __init__(self, context: Context) -> None:
        methods = table(GROUPS, dev=True)
        self._rpc = JsonRpc({name: methods[name] for name in CALLS}, context, context.calls, context.clock)
        self._entropy = context.backend.entropy
        self._key = ""

    def routes(self) -> Iterator[RouteDef]:
        """Where the page asks for the key, and where it calls."""
        yield RouteDef("GET", "/dev/key", self._tell)
        yield RouteDef("POST", "/dev/rpc", self._serve, body_limit=MAX_BODY_BYTES)

    def _tell(self, request: Request) -> Response:
        is_here = not request.remote and HERE.fullmatch(request.headers.get(b"host", b""))
        if not is_here or request.headers.get(b"sec-fetch-site") != b"same-origin":
            return line(HTTPStatus.FORBIDDEN, "the key is for the explorer in a browser on the node's machine")
        self._key = self._key or self._entropy.bytes(KEY_BYTES).hex()
        return Response(HTTPStatus.OK, msgspec.json.encode({"key": self._key}), (JSON, SNIFF_NOT))

    def _serve(self, request: Request) -> Outcome | Awaitable[Outcome]:
        given = request.headers.get(HEADER, b"")
        if not self._key or not hmac.compare_digest(given, self._key.encode()):
            return line(HTTPStatus.FORBIDDEN, "this needs the key of the explorer's own page")
        return self._rpc.serve(request)
