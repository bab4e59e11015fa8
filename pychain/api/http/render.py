"""Responses as bytes."""

from __future__ import annotations

import time
from functools import lru_cache
from http import HTTPStatus

from pychain.api.http.message import Header, Response

CLOSE = b"connection: close\r\n"
KEEP_ALIVE = b"connection: keep-alive\r\n"
"""For clients that asked for it: those of HTTP/1.0 wait for the end of the connection otherwise."""
_CHUNKED = b"transfer-encoding: chunked\r\n"
LAST_CHUNK = b"0\r\n\r\n"
_DAYS = (b"Mon", b"Tue", b"Wed", b"Thu", b"Fri", b"Sat", b"Sun")
_MONTHS = (b"Jan", b"Feb", b"Mar", b"Apr", b"May", b"Jun", b"Jul", b"Aug", b"Sep", b"Oct", b"Nov", b"Dec")
_WITHOUT_LENGTH = (HTTPStatus.NO_CONTENT.value, HTTPStatus.NOT_MODIFIED.value)
"""Their heads end the response; a length in a 304 would have to be that of the 200 (RFC 9110, 8.6)."""


def render(response: Response, connection: bytes = b"", *, body: bool = True) -> bytes:
    """The bytes of a response; without its body for HEAD. `connection`: the header that says what follows, if any."""
    head = _head(response.status, response.headers, int(time.time()))
    if response.status in _WITHOUT_LENGTH:
        return b"%b%b\r\n" % (head, connection)
    return b"%bcontent-length: %d\r\n%b\r\n%b" % (head, len(response.body), connection, response.body if body else b"")


def render_stream_head(headers: tuple[Header, ...], *, chunked: bool) -> bytes:
    """The head of a response without a known length, which may last until the connection ends."""
    return b"%b%b%b\r\n" % (_head(HTTPStatus.OK.value, headers, int(time.time())), _CHUNKED if chunked else b"", CLOSE)


def render_chunk(data: bytes) -> bytes:
    """A part of such a response (RFC 9112, 7.1)."""
    return b"%x\r\n%b\r\n" % (len(data), data)


@lru_cache(maxsize=64)
def _head(status: int, headers: tuple[Header, ...], second: int) -> bytes:
    """Status line, date (RFC 9110, 6.6.1: required of a server with a clock) and headers."""
    lines = [b"HTTP/1.1 %d %b" % (status, HTTPStatus(status).phrase.encode())]
    lines += [b"%b: %b" % header for header in headers]
    return b"\r\n".join([*lines, b"date: " + http_date(second), b""])


def http_date(second: int) -> bytes:
    """A time as HTTP writes it (RFC 9110, 5.6.7): in English, whatever the locale is."""
    now = time.gmtime(second)
    day = b"%b, %02d %b %d" % (_DAYS[now.tm_wday], now.tm_mday, _MONTHS[now.tm_mon - 1], now.tm_year)
    return b"%b %02d:%02d:%02d GMT" % (day, now.tm_hour, now.tm_min, now.tm_sec)
