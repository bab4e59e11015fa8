"""A TCP proxy on loopback that delays, silences and cuts connections, like a phone's poor link to a node.

The proxy forwards bytes unchanged, or answers in the node's place. It reads only where each plain HTTP request ends, so
that a test can choose a fault for each request. A browser repeats a request by itself if a connection that it has used
before is cut.
"""

import re
import socket
import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from enum import Enum
from io import BufferedIOBase
from pathlib import Path
from socketserver import StreamRequestHandler, ThreadingTCPServer
from urllib.parse import urlsplit

_CONTENT_LENGTH = re.compile(rb"\r\ncontent-length: *(\d+)", re.IGNORECASE)
_SCRIPT = re.compile(rb"GET /((?:js|web)/[\w/]+\.js) ")


class Fault(Enum):
    CUT_REQUEST = "The connection is closed, and the node never gets the request."
    CUT_ANSWER = "The node executes the request, and the connection is closed in place of the answer."
    HOLD_REQUEST = "The connection is silent. The node gets the request at `release`, even if the browser has left."
    HOLD_ANSWER = "The node executes the request, and the connection is silent until `release`."
    HTML_404 = "The proxy answers with its own page, and the node never gets the request."
    PLAIN_404 = "The proxy answers in plain text, as those in Go do, and the node never gets the request."
    HTML_502 = "The node executes the request, and the proxy's page comes in place of the answer."


def _answer(status: str, kind: str, body: bytes) -> bytes:
    headers = f"content-type: {kind}\r\ncontent-length: {len(body)}\r\ncache-control: no-store\r\nconnection: close"
    return f"HTTP/1.1 {status}\r\n{headers}\r\n\r\n".encode() + body


_ERROR_PAGES = {
    Fault.HTML_404: _answer("404 Not Found", "text/html", b"<html><h1>404 Not Found</h1></html>"),
    Fault.PLAIN_404: _answer("404 Not Found", "text/plain; charset=utf-8", b"404 page not found\n"),
    Fault.HTML_502: _answer("502 Bad Gateway", "text/html", b"<html><h1>502 Bad Gateway</h1></html>"),
}
PROXY_ERRORS = list(_ERROR_PAGES)


class BadLink(ThreadingTCPServer):
    """The proxy.

    base: the URL at which a browser reaches the node through the proxy.
    choose_fault: gets the bytes of each request, and returns its fault or None.
    delay_s: the delay in each direction.
    requests: all requests so far.
    faulted: the requests that have had a fault.
    scripts: None, or another release's `explorer` directory, whose scripts the proxy serves in place of the node's.
    """

    request_queue_size = 64

    def __init__(self, node_base: str) -> None:
        super().__init__(("127.0.0.1", 0), _Connection)
        self.node_port = urlsplit(node_base).port
        self.base = f"http://127.0.0.1:{self.server_address[1]}"
        self.choose_fault: Callable[[bytes], Fault | None] = lambda _: None
        self.delay_s = 0.0
        self.requests: list[bytes] = []
        self.faulted: list[bytes] = []
        self.scripts: Path | None = None
        self.released = threading.Event()
        self.closing = threading.Event()
        self.sockets: set[socket.socket] = set()

    def fail(self, fault: Fault, containing: bytes = b"", times: int | None = None) -> None:
        """Give a fault to the next requests that contain these bytes. Without `times`, it lasts until `heal`."""
        before = len(self.faulted)

        def choose(request: bytes) -> Fault | None:
            is_used_up = times is not None and len(self.faulted) - before >= times
            return fault if containing in request and not is_used_up else None

        self.choose_fault = choose

    def release(self) -> None:
        """Deliver the requests and answers that are held now."""
        released, self.released = self.released, threading.Event()
        released.set()

    def heal(self) -> None:
        """End all faults and delays, and deliver what is held."""
        self.choose_fault = lambda _: None
        self.delay_s = 0.0
        self.release()

    def cut_all(self) -> None:
        """Close all open connections, including event streams."""
        for each in self.sockets.copy():
            _cut(each)


class _Connection(StreamRequestHandler):
    server: BadLink
    disable_nagle_algorithm = True

    def handle(self) -> None:
        link = self.server
        self._fault: Fault | None = None
        self._released = link.released
        self._answered = threading.Event()
        with suppress(OSError), socket.create_connection(("127.0.0.1", link.node_port)) as node:
            link.sockets |= {self.connection, node}
            answers = threading.Thread(target=self._forward_answers, args=(node,))
            answers.start()
            try:
                self._forward_requests(node)
            finally:
                _cut(node)
                answers.join()
                link.sockets -= {self.connection, node}

    def _forward_requests(self, node: socket.socket) -> None:
        link = self.server
        while not link.closing.is_set() and (request := _read_request(self.rfile)):
            if link.scripts is not None and (script := _SCRIPT.match(request)):
                folder = link.scripts / "static" if script[1].startswith(b"js/") else link.scripts
                self.wfile.write(_answer("200 OK", "text/javascript", (folder / script[1].decode()).read_bytes()))
                return
            self._released = link.released
            self._fault = link.choose_fault(request)
            link.requests.append(request)
            if self._fault is not None:
                link.faulted.append(request)
            if self._fault is Fault.CUT_REQUEST:
                return
            if self._fault is Fault.HTML_404 or self._fault is Fault.PLAIN_404:
                self.wfile.write(_ERROR_PAGES[self._fault])
                return
            if self._fault is Fault.HOLD_REQUEST:
                self._released.wait()
            link.closing.wait(link.delay_s)
            self._answered = threading.Event()
            node.sendall(request)
            if self._fault is not None:
                # The node may abandon a request whose connection is closed before it has answered.
                self._answered.wait()

    def _forward_answers(self, node: socket.socket) -> None:
        with suppress(OSError):
            while data := node.recv(1 << 20):
                self._answered.set()
                if self._fault is Fault.CUT_ANSWER:
                    break
                if self._fault is Fault.HTML_502:
                    self.connection.sendall(_ERROR_PAGES[self._fault])
                    break
                if self._fault is Fault.HOLD_ANSWER:
                    self._released.wait()
                self.server.closing.wait(self.server.delay_s)
                self.connection.sendall(data)
        self._answered.set()
        _cut(node)
        _cut(self.connection)


def _read_request(stream: BufferedIOBase) -> bytes | None:
    """Returns the head and the body of the next request, or None at the end of the connection."""
    head = b""
    while not head.endswith(b"\r\n\r\n"):
        if not (line := stream.readline()):
            return None
        head += line
    length = _CONTENT_LENGTH.search(head)
    return head + stream.read(int(length[1]) if length else 0)


def _cut(connection: socket.socket) -> None:
    with suppress(OSError):
        connection.shutdown(socket.SHUT_RDWR)


@contextmanager
def bad_link(node_base: str) -> Iterator[BadLink]:
    """Runs a proxy in front of the node at this URL on loopback. It has no faults at first."""
    with BadLink(node_base) as link:
        thread = threading.Thread(target=link.serve_forever, args=(0.01,))
        thread.start()
        try:
            yield link
        finally:
            link.shutdown()
            thread.join()
            link.closing.set()
            link.cut_all()
            link.heal()
