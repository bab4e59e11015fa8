"""A blocking client for a node's stream of server-sent events (docs/http.md)."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from contextlib import AbstractContextManager, contextmanager
from http import HTTPStatus
from http.client import HTTPConnection, HTTPResponse, IncompleteRead
from urllib.parse import urlsplit

import msgspec

from pychain.client import Event
from pychain.testing.errors import RpcError

INVALID_PARAMETER = -8


class Listener:
    """An iterator over a node's events, subscribed from the moment it is created.

    It disconnects when its `with` block ends, when the events end, or when it is garbage collected.
    """

    def __init__(self, source: AbstractContextManager[Iterator[Event]]) -> None:
        self._source = source
        self._events = source.__enter__()
        self._is_open = True

    def __iter__(self) -> Listener:
        return self

    def __next__(self) -> Event:
        try:
            return next(self._events)
        except StopIteration:
            self.close()
            raise

    def close(self) -> None:
        """Disconnect from the event stream. Calling it again does nothing."""
        if self._is_open:
            self._is_open = False
            self._source.__exit__(None, None, None)

    def __enter__(self) -> Listener:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()


@contextmanager
def listen(url: str, kinds: Sequence[str], timeout_s: float) -> Iterator[Iterator[Event]]:
    """Subscribe to the events of the node at `url`, and yield an iterator over them.

    kinds: the event types to receive, or empty for all.
    timeout_s: the iterator ends if nothing arrives for this long.

    Raises RpcError if the node refuses the subscription, for example because a kind is unknown.
    """
    parts = urlsplit(url)
    connection = HTTPConnection(parts.hostname or "", parts.port, timeout=timeout_s)
    try:
        connection.request("GET", "/api/v1/events" + (f"?types={','.join(kinds)}" if kinds else ""))
        response = connection.getresponse()
        if response.status != HTTPStatus.OK:
            from pychain.api.endpoint import extract_error_message  # imported late to speed up test start

            raise RpcError(INVALID_PARAMETER, extract_error_message(response.read()))
        yield _events(response)
    finally:
        connection.close()


def _events(response: HTTPResponse) -> Iterator[Event]:
    """Parse server-sent events from `response` until the stream ends or times out."""
    kind = ""
    while True:
        try:
            line = response.readline()
        except (TimeoutError, IncompleteRead):  # the stream is idle, or the node was killed
            return
        if not line:
            return
        name, _, value = line.rstrip(b"\n").partition(b": ")
        if name == b"event":
            kind = value.decode()
        elif name == b"data":
            yield Event(kind, msgspec.json.decode(value))
