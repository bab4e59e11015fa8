"""One listener of GET /api/v1/events, and the request handler that accepts it."""

from __future__ import annotations

from http import HTTPStatus

from pychain.api.endpoint import fields_of, problem
from pychain.api.errors import RpcError, out_of_range
from pychain.api.events.broadcast import STALL_S, Broadcaster
from pychain.api.events.views import KINDS, Kind
from pychain.api.http.message import SNIFF_NOT, Header, Request, Response, Sink, line
from pychain.base.time import seconds

_HEADERS: tuple[Header, ...] = (
    (b"content-type", b"text/event-stream"),
    (b"cache-control", b"no-store"),
    (b"x-accel-buffering", b"no"),  # proxies that buffer responses would delay the events
    SNIFF_NOT,
)
_RETRY = b"retry: 2000\n"
"""How soon a browser reconnects after a broken connection, in milliseconds."""
NEEDS_DATA = b"node"
"""The user agent of Node.js. npm's eventsource forgets an id without data."""
_HEARTBEAT = b":\n\n"


class EventStream:
    """A listener: its position in the ring, and its connection. It begins after the event with `last_event_id`; if that
    is impossible, with a reset."""

    def __init__(
        self,
        broadcaster: Broadcaster,
        kinds: tuple[Kind, ...],
        last_event_id: str | None,
        *,
        needs_data: bool = False,
    ) -> None:
        """`needs_data`: see `greeting`."""
        self._needs_data = needs_data
        self._broadcaster = broadcaster
        self._kinds = kinds
        ring = broadcaster.ring
        number = ring.last if last_event_id is None else ring.parse(last_event_id)
        self._has_gap = number is None or not ring.covers(number, kinds)
        self._told = ring.last if number is None or self._has_gap else number
        self._sink: Sink | None = None
        self._paused_since_ns: int | None = None

    @property
    def headers(self) -> tuple[Header, ...]:
        """Those of the response. The id is that of the greeting, for clients whose library shows only events."""
        return _HEADERS if self._has_gap else (*_HEADERS, (b"last-event-id", self._position.encode()))

    @property
    def _position(self) -> str:
        return self._broadcaster.ring.id_of(self._told)

    # --- the connection's side

    def opened(self, sink: Sink) -> None:
        self._sink = sink
        # A listener with a gap keeps its old id until it has the reset: it would not hear of the gap otherwise.
        sink.write(_RETRY + b"\n" + self._reset() if self._has_gap else greeting(self._position, self._needs_data))
        self._broadcaster.join(self)
        self.tell()

    def paused(self, paused: bool) -> None:
        self._paused_since_ns = self._broadcaster.clock.mono_ns() if paused else None
        if not paused:
            self.tell()

    def gone(self) -> None:
        self._sink = None
        self._broadcaster.leave(self)

    # --- the broadcaster's side

    def tell(self) -> None:
        ring = self._broadcaster.ring
        while self._sink is not None and self._told < ring.last:
            covered = ring.covers(self._told, self._kinds)
            if self._paused_since_ns is not None:
                if not covered:
                    self._sink.abort()
                return
            if not covered:  # more happened at once than the ring holds
                self._told = ring.last
                self._sink.write(self._reset())
                return
            chunk = ring.chunk(self._told, self._kinds)
            self._told = chunk.last
            if chunk.data:
                self._sink.write(chunk.data)

    def beat(self, now_ns: int) -> None:
        if self._sink is None:
            return
        if self._paused_since_ns is None:
            self._sink.write(_HEARTBEAT)
        elif self._paused_since_ns < now_ns - seconds(STALL_S):
            self._sink.abort()

    def _reset(self) -> bytes:
        ring = self._broadcaster.ring
        return ring.reset(ring.last, "the events since then are no longer kept: read the state again")


def greeting(event_id: str, needs_data: bool) -> bytes:
    """The first bytes of a stream. They are no event, but they have an id: a client whose connection breaks before its
    first event resumes from here. `needs_data`: as an event for nobody."""
    return b"id: %b\n%b%b\n" % (event_id.encode(), _RETRY, b"event: greeting\ndata:\n" if needs_data else b"")


class Events:
    """The request handler: `?types=` selects kinds, and Last-Event-ID (or `?last_event_id=`) resumes after an event."""

    def __init__(self, broadcaster: Broadcaster) -> None:
        self._broadcaster = broadcaster

    def serve(self, request: Request) -> EventStream | Response:
        try:
            kinds, last_event_id = _parse(request)
        except RpcError as error:
            return problem(error)
        if self._broadcaster.is_full:
            return line(HTTPStatus.SERVICE_UNAVAILABLE, "too many listeners", (b"retry-after", b"10"))
        header = request.headers.get(b"last-event-id")
        return EventStream(
            self._broadcaster,
            kinds,
            header.decode("ascii", "replace") if header is not None else last_event_id,
            needs_data=request.headers.get(b"user-agent") == NEEDS_DATA,
        )


def _parse(request: Request) -> tuple[tuple[Kind, ...], str | None]:
    _, _, query = request.target.decode("ascii", "replace").partition("?")
    fields = fields_of(query)
    wanted = [name.strip() for name in fields.pop("types", ",".join(KINDS)).split(",")]
    last_event_id = fields.pop("last_event_id", None)
    for name in fields:
        raise out_of_range(f"there is no parameter '{name[:64]}': types, last_event_id")
    for name in wanted:
        if name not in KINDS:
            raise out_of_range(f"there are no events '{name[:64]}': {', '.join(KINDS)}")
    return tuple(kind for kind in KINDS if kind in wanted), last_event_id
