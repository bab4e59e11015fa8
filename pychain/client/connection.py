"""The client's HTTP/1.1 connection, built on h11."""

from __future__ import annotations

from collections.abc import AsyncIterator
from http import HTTPStatus
from typing import NamedTuple

import h11

from pychain import __version__
from pychain.client.endpoint import Endpoint
from pychain.client.errors import ClientError, NotConnectedError, UnauthorizedError, UnreachableError
from pychain.client.transport import Connector, Transport

CONNECT_TIMEOUT_S = 10.0
MAX_ANSWER_BYTES = 1 << 30
"""Stops an endless response from filling memory. It is ten times a verbose mempool of 400,000 transfers."""


class Response(NamedTuple):
    """A complete HTTP response."""

    status: int
    body: bytes


class Connection:
    """An HTTP connection to a node, which carries one request at a time."""

    def __init__(self, endpoint: Endpoint, transport: Transport) -> None:
        self._endpoint = endpoint
        self._transport = transport
        self._http = h11.Connection(h11.CLIENT)

    @classmethod
    async def open(cls, endpoint: Endpoint, connector: Connector) -> Connection:
        """Connect to a node. Raises NotConnectedError if the connection fails or times out."""
        try:
            async with connector.timeout(CONNECT_TIMEOUT_S):
                return cls(endpoint, await connector.open(endpoint))
        except TimeoutError:
            raise NotConnectedError(f"the node at {endpoint.host_port} does not answer") from None
        except OSError as error:
            why = error.strerror or str(error)
            raise NotConnectedError(f"cannot connect to the node at {endpoint.host_port}: {why}") from None

    @property
    def is_reusable(self) -> bool:
        """True if the last response was read completely and neither side has closed the connection."""
        return self._http.our_state is h11.IDLE and self._transport.is_open

    @property
    def _headers(self) -> list[tuple[str, str]]:
        endpoint = self._endpoint
        operator = [("X-Pychain-Operator", __version__)] if endpoint.operator else []
        return [("Host", endpoint.host_port), ("Authorization", endpoint.authorization), *operator]

    async def post(self, path: str, body: bytes) -> Response:
        """POST a JSON body and return the response. Raises UnreachableError if the connection breaks."""
        headers = [*self._headers, ("Content-Type", "application/json"), ("Content-Length", str(len(body)))]
        return await self._send_request(h11.Request(method="POST", target=path, headers=headers), body)

    async def get(self, path: str) -> Response:
        """GET a resource and return the response. Raises UnreachableError if the connection breaks."""
        return await self._send_request(h11.Request(method="GET", target=path, headers=self._headers))

    async def _send_request(self, request: h11.Request, body: bytes = b"") -> Response:
        """Send a request, read the whole response, and prepare the connection for reuse if possible."""
        try:
            parts = (request, h11.Data(data=body), h11.EndOfMessage())
            await self._transport.write(b"".join(self._http.send(part) or b"" for part in parts))
            response = await self._read_response()
        except (OSError, h11.RemoteProtocolError) as error:
            if isinstance(error, TimeoutError) and error.errno is None:  # The caller's timeout, not ETIMEDOUT.
                raise
            raise UnreachableError(f"the node at {self._endpoint.host_port} closed the connection: {error}") from None
        if self._http.our_state is h11.DONE and self._http.their_state is h11.DONE:
            self._http.start_next_cycle()
        self._check_login(response.status)
        return response

    def _check_login(self, status: int) -> None:
        """Raise UnauthorizedError for status 401. Other errors are left to the caller, who can read their bodies."""
        if status == HTTPStatus.UNAUTHORIZED:
            raise UnauthorizedError(f"the node at {self._endpoint.host_port} refuses this user and password")

    async def lines(self, path: str) -> AsyncIterator[bytes]:
        """GET an endless response and yield its lines.

        Raises ClientError if the status is not 200, and UnreachableError when the connection ends.
        """
        request = h11.Request(method="GET", target=path, headers=self._headers)
        partial_line = b""
        try:
            await self._transport.write(
                (self._http.send(request) or b"") + (self._http.send(h11.EndOfMessage()) or b"")
            )
            while True:
                event = self._http.next_event()
                if event is h11.NEED_DATA:
                    self._http.receive_data(await self._transport.read())
                elif isinstance(event, h11.Response) and event.status_code != HTTPStatus.OK:
                    raise ClientError(f"the node refuses {path}: {event.status_code}")
                elif isinstance(event, h11.Data):
                    *whole, partial_line = (partial_line + event.data).split(b"\n")
                    for line in whole:
                        yield line
                elif isinstance(event, (h11.EndOfMessage, h11.ConnectionClosed)):
                    raise ConnectionResetError("the answer ended")
        except (OSError, h11.RemoteProtocolError) as error:
            raise UnreachableError(f"the node at {self._endpoint.host_port} closed the connection: {error}") from None

    async def _read_response(self) -> Response:
        """Read one complete response. Raises ClientError if it exceeds `MAX_ANSWER_BYTES`."""
        status = 0
        body = bytearray()
        while True:
            event = self._http.next_event()
            if event is h11.NEED_DATA:
                self._http.receive_data(await self._transport.read())
            elif isinstance(event, h11.Response):
                status = event.status_code
            elif isinstance(event, h11.Data):
                body += event.data
                if len(body) > MAX_ANSWER_BYTES:
                    raise ClientError(f"the answer has more than {MAX_ANSWER_BYTES} bytes")
            elif isinstance(event, h11.EndOfMessage):
                return Response(status, bytes(body))
            elif isinstance(event, h11.ConnectionClosed):
                raise ConnectionResetError("the answer ended early")

    async def close(self) -> None:
        """Close the connection."""
        await self._transport.close()
