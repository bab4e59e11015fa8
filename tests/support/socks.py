"""A strict SOCKS5 server, written from RFC 1928 and RFC 1929.

It records requests, and resolves names only from a table.
"""

import socket
import threading
from collections.abc import Callable, Mapping
from contextlib import suppress
from dataclasses import dataclass, field
from ipaddress import ip_address
from typing import Final

TIMEOUT_S = 60.0
_IPV4, _NAME, _IPV6 = 1, 3, 4
_NO_LOGIN, _LOGIN, _NO_METHOD = 0, 2, 0xFF
_HOST_UNREACHABLE: Final = 4


@dataclass
class SocksServer:
    """Listens on a free loopback port inside a `with` block.

    destinations: maps each requested host and port to the address to connect to.
    login: the user and password that it requires.
    isolates: whether it accepts any login, as Tor does.
    is_login_optional: whether it also serves a client that offers no login, as Dante can.
    """

    destinations: Mapping[tuple[str, int], tuple[str, int]]
    login: tuple[str, str] | None = None
    isolates: bool = False
    is_login_optional: bool = False
    logins: list[tuple[str, str]] = field(default_factory=list)
    requests: list[tuple[str, int]] = field(default_factory=list)
    """The requested names and addresses, in order. An address is in brackets."""
    faults: list[str] = field(default_factory=list)
    """The protocol violations and wrong logins of clients."""

    def __enter__(self) -> SocksServer:
        self._listener = socket.create_server(("127.0.0.1", 0))
        self.port: int = self._listener.getsockname()[1]
        self._streams: list[socket.socket] = []
        self._start(self._accept)
        return self

    def __exit__(self, *_: object) -> None:
        for stream in (self._listener, *self._streams):
            with suppress(OSError):
                stream.shutdown(socket.SHUT_RDWR)
            stream.close()

    @property
    def url(self) -> str:
        login = "" if self.login is None else f"{self.login[0]}:{self.login[1]}@"
        return f"socks5://{login}127.0.0.1:{self.port}"

    def _start(self, run: Callable[..., None], *arguments: object) -> threading.Thread:
        thread = threading.Thread(target=run, args=arguments, daemon=True)
        thread.start()
        return thread

    def _accept(self) -> None:
        with suppress(OSError):
            while True:
                client, _ = self._listener.accept()
                self._streams.append(client)
                self._start(self._serve, client)

    def _serve(self, client: socket.socket) -> None:
        with suppress(OSError):
            try:
                self._negotiate_method(client)
                destination = self.destinations.get(self._read_request(client))
            except ValueError as fault:
                self.faults.append(str(fault))
                client.close()
                return
            reply = 0 if destination is not None else _HOST_UNREACHABLE
            client.sendall(bytes((5, reply, 0, _IPV4)) + bytes(6))
            if destination is None:
                client.close()
                return
            # This thread closes the socket too, because the server may exit before the socket is in its list.
            with socket.create_connection(destination, timeout=TIMEOUT_S) as upstream:
                upstream.settimeout(None)
                self._streams.append(upstream)
                forwarding = self._start(_pump, client, upstream)
                _pump(upstream, client)
                forwarding.join()

    def _negotiate_method(self, client: socket.socket) -> None:
        version, count = _read(client, 2)
        methods = _read(client, count)
        wanted = _NO_LOGIN if self.login is None and not self.isolates else _LOGIN
        if self.is_login_optional and _LOGIN not in methods:
            wanted = _NO_LOGIN
        if version != 5 or wanted not in methods:
            client.sendall(bytes((5, _NO_METHOD)))
            raise ValueError(f"version {version} with methods {list(methods)}")
        client.sendall(bytes((5, wanted)))
        if wanted == _LOGIN:
            version, size = _read(client, 2)
            user = _read(client, size).decode()
            password = _read(client, *_read(client, 1)).decode()
            self.logins.append((user, password))
            is_valid = version == 1 and self.login in (None, (user, password))
            client.sendall(bytes((1, not is_valid)))
            if not is_valid:
                raise ValueError(f"login {version} as {user}")

    def _read_request(self, client: socket.socket) -> tuple[str, int]:
        version, command, reserved, kind = _read(client, 4)
        if (version, command, reserved) != (5, 1, 0) or kind not in (_IPV4, _NAME, _IPV6):
            raise ValueError(f"request {version} {command} {reserved} {kind}")
        if kind == _NAME:
            host = _read(client, *_read(client, 1)).decode("ascii")
        else:
            host = f"[{ip_address(_read(client, 4 if kind == _IPV4 else 16))}]"
        self.requests.append((host, int.from_bytes(_read(client, 2), "big")))
        return self.requests[-1]


def _read(stream: socket.socket, size: int) -> bytes:
    data = b""
    while len(data) < size:
        piece = stream.recv(size - len(data))
        if not piece:
            raise ValueError(f"the connection ended after {data!r}")
        data += piece
    return data


def _pump(source: socket.socket, target: socket.socket) -> None:
    with suppress(OSError):
        while data := source.recv(65536):
            target.sendall(data)
        target.shutdown(socket.SHUT_WR)
