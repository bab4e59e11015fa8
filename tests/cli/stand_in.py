"""Servers on loopback for the tests of --node-url: a relay that alters a node's answers, and any other server."""

import json
import threading
from base64 import b64encode
from collections.abc import Callable, Iterator
from contextlib import closing, contextmanager
from http.client import HTTPConnection
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import Any, NamedTuple

from tests.daemon.process import TIMEOUT_S, Daemon

type Call = dict[str, Any]
type Respond = Callable[[BaseHTTPRequestHandler, bytes], tuple[int, dict[str, str], bytes]]
"""Returns the status, the headers and the body of the response to a request and its body."""


def url_of(node: Daemon) -> str:
    assert node.ready is not None
    url: str = node.ready["api"]
    return url


def login_of(node: Daemon) -> str:
    return (node.datadir / ".cookie").read_text().strip()


@contextmanager
def serve(respond: Respond) -> Iterator[str]:
    """Yields the URL of an HTTP server."""

    class Handler(BaseHTTPRequestHandler):
        protocol_version = "HTTP/1.1"
        disable_nagle_algorithm = True

        def do_POST(self) -> None:
            status, headers, body = respond(self, self.rfile.read(int(self.headers.get("Content-Length", 0))))
            self.send_response(status)
            for name, value in (headers | {"Content-Length": str(len(body))}).items():
                self.send_header(name, value)
            self.end_headers()
            self.wfile.write(body)

        def do_GET(self) -> None:
            self.do_POST()

        def log_message(self, *_: object) -> None:
            pass

    with ThreadingHTTPServer(("127.0.0.1", 0), Handler) as server:
        thread = threading.Thread(target=server.serve_forever, args=(0.01,))
        thread.start()
        try:
            yield f"http://127.0.0.1:{server.server_port}"
        finally:
            server.shutdown()
            thread.join()


class Relay(NamedTuple):
    """A relay's URL, and the calls that it has received. The method of a GET request is its path."""

    url: str
    calls: list[Call]

    @property
    def methods(self) -> set[str]:
        return {call["method"] for call in self.calls}

    @property
    def transfers(self) -> list[str]:
        """The signed transfers that it has received, in hex."""
        sent = [call["params"][0] for call in self.calls if call["method"].startswith("send")]
        return [raw for each in sent for raw in (each if isinstance(each, list) else [each])]


class RefusalError(Exception):
    """Makes a relay answer with a JSON-RPC error, which has this exception's text."""


@contextmanager
def relay(node: Daemon, *, accepts_any_login: bool = False, **lies: Callable[[Any], Any]) -> Iterator[Relay]:
    """Yields a relay to a node. Each further keyword is a method, and its function alters that method's results.

    A transfer is not passed on if its method has a lie, whose function then gets None.
    """
    calls: list[Call] = []

    def forward(request: BaseHTTPRequestHandler, body: bytes | None) -> tuple[int, bytes]:
        own_login = f"Basic {b64encode(login_of(node).encode()).decode()}"
        authorization = own_login if accepts_any_login else request.headers["Authorization"]
        with closing(HTTPConnection(url_of(node).removeprefix("http://"), timeout=TIMEOUT_S)) as link:
            link.request(request.command, request.path, body, {"Authorization": authorization})
            response = link.getresponse()
            return response.status, response.read()

    def answer(request: BaseHTTPRequestHandler, call: Call) -> Any:
        calls.append(call)
        lie = lies.get(call["method"])
        is_withheld = lie is not None and call["method"].startswith("send")
        honest = {"id": call["id"]} if is_withheld else json.loads(forward(request, json.dumps(call).encode())[1])
        try:
            return honest if lie is None else {"id": call["id"], "result": lie(honest.get("result"))}
        except RefusalError as refusal:
            return {"id": call["id"], "error": {"code": -26, "message": str(refusal)}}

    def respond(request: BaseHTTPRequestHandler, body: bytes) -> tuple[int, dict[str, str], bytes]:
        if not body:
            calls.append({"method": request.path})
            status, content = forward(request, None)
            return status, {}, content
        given = json.loads(body)
        answers = [answer(request, call) for call in given] if isinstance(given, list) else answer(request, given)
        return 200, {}, json.dumps(answers).encode()

    with serve(respond) as url:
        yield Relay(url, calls)
