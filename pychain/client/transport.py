"""How a client's bytes reach a node: through asyncio, or by a blocking socket.

A command asks one thing after the other, and would spend more time on loading asyncio than on all its calls. So that
is imported where it is used.
"""

from __future__ import annotations

import socket
import time
from collections.abc import AsyncIterator, Coroutine
from contextlib import AbstractAsyncContextManager, asynccontextmanager, closing, suppress
from typing import TYPE_CHECKING, Any, Protocol, TypeVar

from pychain.client.endpoint import Endpoint

if TYPE_CHECKING:
    import asyncio

T = TypeVar("T")
_READ_BYTES = 64 * 1024


class Line(Protocol):
    """One connection's bytes. Failures are OSErrors."""

    @property
    def is_open(self) -> bool: ...

    async def write(self, data: bytes) -> None: ...

    async def read(self) -> bytes: ...

    async def close(self) -> None: ...


class Lines:
    """Opens lines on the running event loop."""

    def within(self, timeout_s: float | None) -> AbstractAsyncContextManager[object]:
        """TimeoutError if these lines take longer meanwhile."""
        import asyncio

        return asyncio.timeout(timeout_s)

    async def open(self, endpoint: Endpoint) -> Line:
        import asyncio

        return _Streams(*await asyncio.open_connection(endpoint.host, endpoint.port, ssl=endpoint.tls or None))


class _Streams:
    def __init__(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self._reader, self._writer = reader, writer

    @property
    def is_open(self) -> bool:
        return not self._reader.at_eof() and not self._writer.is_closing()

    async def write(self, data: bytes) -> None:
        self._writer.write(data)
        await self._writer.drain()

    async def read(self) -> bytes:
        return await self._reader.read(_READ_BYTES)

    async def close(self) -> None:
        self._writer.close()
        with suppress(OSError):  # already closed
            await self._writer.wait_closed()


class BlockingLines(Lines):
    """Opens lines without TLS that never suspend their caller: `finish` runs a coroutine that awaits nothing else."""

    def __init__(self) -> None:
        self._deadlines: list[float] = []

    @asynccontextmanager
    async def within(self, timeout_s: float | None) -> AsyncIterator[None]:
        before = self._deadlines
        self._deadlines = before if timeout_s is None else [*before, time.monotonic() + timeout_s]
        try:
            yield
        finally:
            self._deadlines = before

    def left_s(self) -> float | None:
        left_s = min(self._deadlines) - time.monotonic() if self._deadlines else None
        if left_s is not None and left_s <= 0:
            raise TimeoutError
        return left_s

    async def open(self, endpoint: Endpoint) -> Line:
        if endpoint.tls:
            raise ConnectionError("a node's own API has no TLS")
        return _Socket(socket.create_connection((endpoint.host, endpoint.port), self.left_s()), self)


class _Socket:
    def __init__(self, connected: socket.socket, lines: BlockingLines) -> None:
        with suppress(OSError):  # macOS refuses options after a reset, which the first read then reports
            connected.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self._socket, self._lines = connected, lines

    @property
    def is_open(self) -> bool:
        """Between answers there is nothing to read but the end: a node closes what is idle while a person types."""
        try:
            self._socket.setblocking(False)
            self._socket.recv(1, socket.MSG_PEEK)
        except OSError as error:
            return isinstance(error, BlockingIOError)
        return False

    async def write(self, data: bytes) -> None:
        self._socket.settimeout(self._lines.left_s())
        self._socket.sendall(data)

    async def read(self) -> bytes:
        self._socket.settimeout(self._lines.left_s())
        return self._socket.recv(_READ_BYTES)

    async def close(self) -> None:
        self._socket.close()


def finish(calls: Coroutine[Any, Any, T]) -> T:
    """The result of calls over `BlockingLines`."""
    with closing(calls):
        try:
            calls.send(None)
        except StopIteration as ended:
            result: T = ended.value
            return result
    raise AssertionError("a call waits for an event loop, and there is none")
