"""Heads of requests that need a change before the parser or the router can use them."""

from __future__ import annotations

import re

_UNRESERVED = re.compile(rb"%(2[DEde]|3[0-9]|[46][1-9A-Fa-f]|5[0-9AaFf]|7[0-9AaEe])")
_SCHEMES = (b"http://", b"https://")
_CR = 0x0D


def end_first_line(data: bytes) -> bytes:
    """The first bytes of a head, with a CRLF after the first line where there is a bare LF. The parser demands it only
    there; RFC 9112, 2.2 does not, and ckpool sends such heads."""
    end = data.find(b"\n")
    if end < 0 or (end and data[end - 1] == _CR):
        return data
    line, newline, rest = data.lstrip(b"\r\n").partition(b"\n")
    return line.removesuffix(b"\r") + b"\r\n" + rest if newline else line


def head_of_body(headers: dict[bytes, bytes]) -> bytes | None:
    """A head that only frames the body of a request with these headers; None if it has no body.

    A client may offer an upgrade along with its request (RFC 9110, 7.8), as Java's HttpClient and `curl --http2` do.
    The parser takes it for granted and stops after the head; with this head it reads the body all the same.
    """
    for name in (b"transfer-encoding", b"content-length"):
        if name in headers:
            return b"POST / HTTP/1.1\r\n%b: %b\r\n\r\n" % (name, headers[name])
    return None


def split_target(target: bytes) -> tuple[bytes | None, bytes]:
    """Host, and path with query, of a target that is a whole URL, as clients send it to a proxy (RFC 9112, 3.2.2); None
    and the target itself for others."""
    for scheme in _SCHEMES:
        if target[: len(scheme)].lower() == scheme:
            rest = target[len(scheme) :]
            end = min((at for mark in (b"/", b"?") if (at := rest.find(mark)) >= 0), default=len(rest))
            path = rest[end:]
            return rest[:end].rpartition(b"@")[2], path if path.startswith(b"/") else b"/" + path
    return None, target


def decoded_unreserved(target: bytes) -> bytes:
    """A target without needless percent-encoding: of letters, digits and `-._~`, which never changes its meaning (RFC
    3986, 6.2.2.2)."""
    return _UNRESERVED.sub(lambda found: bytes.fromhex(found[1].decode()), target)
