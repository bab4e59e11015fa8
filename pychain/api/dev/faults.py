"""An API that misbehaves on purpose, so that client programs can be tested: errors, delays, cut and stale answers.

Only on development networks. Requests with the header `X-Pychain-Operator` are served as ever: whoever drives a test
must be able to end it.
"""

from __future__ import annotations

import re
from collections import OrderedDict, deque
from collections.abc import Awaitable
from http import HTTPStatus
from typing import Annotated, Literal

import msgspec
from msgspec import Meta, Struct

from pychain.api.backend import Backend
from pychain.api.http.message import JSON, Handler, Header, Outcome, Request, Response, Sink, line
from pychain.api.jsonrpc import OPERATOR
from pychain.base.entropy import Random
from pychain.base.errors import ConfigError

SCALE = 1_000_000
"""Shares are compared in millionths."""
MAX_OLD = 256
"""Old answers that are kept to be given again."""
MAX_OLD_BYTES = 64 * 1024
MAX_LATENCY_MS = 600_000

MAX_PLANNED = 10_000
"""Requests whose fate can be said in advance."""

Share = Annotated[float, Meta(ge=0, le=1, description="a share of all requests, 0 to 1")]
Fate = Literal["ok", "error", "drop", "stale"]
Fates = Annotated[
    list[Fate], Meta(max_length=MAX_PLANNED, description="what happens to the next requests, one after the other")
]


class Misbehaviour(Struct, frozen=True, forbid_unknown_fields=True):
    """The faults of an API. rpc_errors: requests answered with an error; latency_ms: delay of each; drop_connections:
    answers that are cut in the middle, and event streams that end at once; stale: answers that were right earlier.
    next: the fate of the next requests, before the shares count. method: only calls of this JSON-RPC method are
    concerned. seed: the same requests in the same order meet the same chance."""

    rpc_errors: Share = 0.0
    latency_ms: Annotated[float, Meta(ge=0, le=MAX_LATENCY_MS)] = 0.0
    drop_connections: Share = 0.0
    stale: Share = 0.0
    next: Fates = []
    method: str | None = None
    seed: int | None = None


NONE = Misbehaviour()


def parse_misbehaviour(text: str) -> Misbehaviour:
    """The faults in a setting such as `rpc_errors=0.1,latency_ms=50`. ConfigError if it is none."""
    pairs = dict(re.findall(r"(?:^|,)\s*([a-z_]+)=([a-z0-9_.]+)\s*(?=,|$)", text))
    if len(pairs) != len([part for part in text.split(",") if part.strip()]):
        raise ConfigError(f"'{text}' is no list of faults such as rpc_errors=0.1,latency_ms=50")
    try:
        return msgspec.convert(pairs, Misbehaviour, strict=False)
    except msgspec.ValidationError as error:
        raise ConfigError(f"'{text}': {error}") from None


class CutError(Exception):
    """An answer that is to be cut, where none but whole ones are known."""

    def __init__(self, answer: CutAnswer) -> None:
        super().__init__("the answer was cut")
        self.answer = answer


class CutAnswer:
    """Half an answer; then the connection breaks."""

    def __init__(self, response: Response) -> None:
        self._body = response.body[: len(response.body) // 2]
        self.headers: tuple[Header, ...] = response.headers

    def opened(self, sink: Sink) -> None:
        """As in `Stream`."""
        sink.write(self._body)
        sink.abort()

    def paused(self, paused: bool) -> None:
        """Nothing follows that could wait."""

    def gone(self) -> None:
        """Nothing is left to end."""


class ApiFaults:
    """One per node."""

    def __init__(self, backend: Backend) -> None:
        self._clock = backend.clock
        self._random = Random(int.from_bytes(backend.entropy.bytes(8), "big"))
        self._old: OrderedDict[tuple[bytes, bytes], Response] = OrderedDict()
        self._chosen = NONE
        self._planned: deque[Fate] = deque()

    def choose(self, chosen: Misbehaviour) -> None:
        """From the next request on."""
        self._chosen, self._planned = chosen, deque(chosen.next)
        self._old.clear()
        if chosen.seed is not None:
            self._random = Random(chosen.seed)

    def over(self, handler: Handler) -> Handler:
        """A handler with the faults that are chosen at each request."""

        def serve(request: Request) -> Outcome | Awaitable[Outcome]:
            is_spared = self._chosen == NONE or OPERATOR in request.headers or not self._concerns(request)
            return handler(request) if is_spared else self._serve(handler, request)

        return serve

    async def _serve(self, handler: Handler, request: Request) -> Outcome:
        chosen = self._chosen
        fates = {self._planned.popleft()} if self._planned else self._drawn(chosen)
        if chosen.latency_ms:
            await self._clock.sleep(chosen.latency_ms / 1000)
        if "error" in fates:
            return _refusal(request)
        outcome = handler(request)
        answer = await outcome if isinstance(outcome, Awaitable) else outcome
        if not isinstance(answer, Response):
            return CutAnswer(line(HTTPStatus.OK, "")) if "drop" in fates else answer
        first = self._first(request, answer)
        answer = first if "stale" in fates else answer
        return CutAnswer(answer) if "drop" in fates else answer

    def _concerns(self, request: Request) -> bool:
        """Whether the request calls the chosen method, by itself or in a batch."""
        if self._chosen.method is None:
            return True
        try:
            calls = msgspec.json.decode(request.body, type=_Call | list[_Call])
        except msgspec.MsgspecError:
            return False
        return any(call.method == self._chosen.method for call in ([calls] if isinstance(calls, _Call) else calls))

    def _first(self, request: Request, answer: Response) -> Response:
        """The first answer that the same request got since the faults were chosen."""
        if len(answer.body) > MAX_OLD_BYTES:
            return answer
        first = self._old.setdefault((request.target, request.body), answer)
        if len(self._old) > MAX_OLD:
            self._old.popitem(last=False)
        return first

    def _drawn(self, chosen: Misbehaviour) -> set[Fate]:
        """Draw what happens to a request."""
        shares: dict[Fate, float] = {
            "error": chosen.rpc_errors,
            "drop": chosen.drop_connections,
            "stale": chosen.stale,
        }
        return {fate for fate, share in shares.items() if self._random.below(SCALE) < share * SCALE}


class _Call(Struct):
    """A JSON-RPC call, as far as it tells calls apart."""

    method: str


def _refusal(request: Request) -> Response:
    """An internal error, as a node that is out of order answers."""
    text = "internal error: the node misbehaves on purpose"
    if request.method != b"POST":
        return line(HTTPStatus.INTERNAL_SERVER_ERROR, text)
    body = msgspec.json.encode({"jsonrpc": "2.0", "error": {"code": -32603, "message": text}, "id": None})
    return Response(HTTPStatus.INTERNAL_SERVER_ERROR, body, (JSON,))
