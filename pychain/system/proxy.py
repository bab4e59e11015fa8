"""Outgoing connections through a SOCKS5 proxy (RFC 1928, RFC 1929), which also resolves the names."""

from __future__ import annotations

import logging
import os
import socket
from dataclasses import dataclass, field
from typing import Final
from urllib.parse import unquote, urlsplit

from pychain.base.errors import ConfigError

_log = logging.getLogger(__name__)

PROXY_TIMEOUT_S: Final = 20.0
"""For the whole dial: Tor may have to build a circuit first. Bitcoin Core waits as long."""
MAX_CREDENTIAL_BYTES: Final = 255
"""Of a user name or a password (RFC 1929): their length is one byte."""
_SCHEMES: Final = "socks5", "socks5h"
"""The second one says what both do here: the proxy resolves the names."""
ISOLATION_BYTES: Final = 16
"""Random bytes of the login of a connection, so that no two share one."""
_FORM: Final = "expected socks5://[user:password@]host:port"


@dataclass(frozen=True, slots=True)
class Proxy:
    """A SOCKS5 proxy. `username` and `password` are both set or both None."""

    host: str
    port: int
    username: str | None = field(default=None, repr=False)
    password: str | None = field(default=None, repr=False)

    @classmethod
    def parse(cls, url: str) -> Proxy:
        """Read `socks5://[user:password@]host:port`; user and password may have percent escapes. ConfigError, which
        never quotes the password."""
        try:
            parts = urlsplit(url)
            host, port = parts.hostname, parts.port
        except ValueError:
            raise ConfigError(_FORM) from None
        others = parts.path.strip("/") or parts.query or parts.fragment
        if parts.scheme not in _SCHEMES or not host or not port or others:
            raise ConfigError(_FORM)
        if "@" not in parts.netloc:
            return cls(host, port)
        username, password = unquote(parts.username or ""), unquote(parts.password or "")
        if not all(0 < len(text.encode()) <= MAX_CREDENTIAL_BYTES for text in (username, password)):
            raise ConfigError(f"{_FORM}, where user and password have 1 to {MAX_CREDENTIAL_BYTES} bytes")
        return cls(host, port, username, password)


class ProxyClient:
    """Connects through a proxy, and says in the log when the proxy itself cannot be reached."""

    def __init__(self, proxy: Proxy) -> None:
        self._proxy = proxy
        self.host_port = f"[{proxy.host}]:{proxy.port}" if ":" in proxy.host else f"{proxy.host}:{proxy.port}"
        self._is_lost = False

    async def connect(self, host: str, port: int) -> socket.socket:
        """A socket that the proxy has connected to a host, which may be a name: it is not looked up here. OSError with
        one line if the proxy cannot be reached, or refuses.

        Without a login of the operator each connection offers one of its own: proxies that want none do not read it,
        and Tor takes another circuit for each, so that no exit sees all peers (as Core's `-proxyrandomize`).
        """
        from python_socks import ProxyConnectionError, ProxyError, ProxyType  # few nodes have a proxy
        from python_socks.async_.asyncio import Proxy as Client

        proxy = self._proxy
        username = proxy.username or os.urandom(ISOLATION_BYTES).hex()
        client = Client(ProxyType.SOCKS5, proxy.host, proxy.port, username, proxy.password or username, rdns=True)
        try:
            stream = await client.connect(host, port, timeout=PROXY_TIMEOUT_S)
        except ProxyConnectionError as error:
            reason = f"no connection to the proxy {self.host_port}: {os.strerror(error.errno or 0).lower()}"
            if not self._is_lost:
                _log.warning("%s; nothing is dialled until it is back", reason)
            self._is_lost = True
            raise OSError(reason) from None
        except ProxyError as error:
            self._is_lost = False
            raise OSError(f"the proxy did not connect: {error}") from None
        self._is_lost = False
        return stream
