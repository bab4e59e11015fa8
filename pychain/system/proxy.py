"""Outgoing connections through a SOCKS5 proxy (RFC 1928, RFC 1929) or an HTTP proxy (CONNECT).

The proxy also resolves the names.
"""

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
"""The timeout of a whole dial, as in Bitcoin Core. Tor may have to build a circuit first."""
MAX_CREDENTIAL_BYTES: Final = 255
"""The longest user name or password. RFC 1929 stores each length in one byte."""
_SCHEMES: Final = "socks5", "socks5h", "http"
"""The accepted URL schemes. With each, the proxy resolves host names."""
ISOLATION_BYTES: Final = 16
"""The number of random bytes in the per-connection credentials that give Tor stream isolation."""
_FORM: Final = "expected socks5://[user:password@]host:port, or the same with http://"
_HTTP_ADVICE: Final = {
    403: "; its rules forbid this host or port",
    407: "; give the right login as http://user:password@host:port",
}
"""The likely cause of each refusal of an HTTP proxy."""
_MAX_ANSWER: Final = 80
"""The most characters of a proxy's refusal that are quoted."""


@dataclass(frozen=True, slots=True)
class Proxy:
    """A SOCKS5 or HTTP proxy. `username` and `password` are both set or both None."""

    host: str
    port: int
    username: str | None = field(default=None, repr=False)
    password: str | None = field(default=None, repr=False)
    is_http: bool = False

    @classmethod
    def parse(cls, url: str) -> Proxy:
        """Parse `socks5://[user:password@]host:port` or `http://...`, with optional percent escapes in the credentials.

        Raises ConfigError if it is invalid. The message never contains the password.
        """
        try:
            parts = urlsplit(url)
            host, port = parts.hostname, parts.port
        except ValueError:
            raise ConfigError(_FORM) from None
        others = parts.path.strip("/") or parts.query or parts.fragment
        if parts.scheme not in _SCHEMES or not host or not port or others:
            raise ConfigError(_FORM)
        is_http = parts.scheme == "http"
        if "@" not in parts.netloc:
            return cls(host, port, is_http=is_http)
        username, password = unquote(parts.username or ""), unquote(parts.password or "")
        if not all(0 < len(text.encode()) <= MAX_CREDENTIAL_BYTES for text in (username, password)):
            raise ConfigError(f"{_FORM}, where user and password have 1 to {MAX_CREDENTIAL_BYTES} bytes")
        return cls(host, port, username, password, is_http)


class ProxyClient:
    """Opens connections through a proxy, and logs one warning when the proxy becomes unreachable."""

    def __init__(self, proxy: Proxy) -> None:
        self._proxy = proxy
        self.host_port = f"[{proxy.host}]:{proxy.port}" if ":" in proxy.host else f"{proxy.host}:{proxy.port}"
        self._is_unreachable = False

    async def connect(self, host: str, port: int) -> socket.socket:
        """Returns a socket that is connected to `host` through the proxy. The proxy resolves host names.

        Raises OSError if the proxy is unreachable or refuses.
        """
        from python_socks import (
            ProxyConnectionError,
            ProxyError,
            ProxyTimeoutError,
            ProxyType,
        )  # few nodes have a proxy
        from python_socks.async_.asyncio import Proxy as Client

        proxy = self._proxy
        if proxy.is_http:
            client = Client(ProxyType.HTTP, proxy.host, proxy.port, proxy.username, proxy.password)
        else:
            # Without configured credentials, each connection offers random ones, like Bitcoin Core's -proxyrandomize.
            # Tor then uses a separate circuit for each, so that no exit node sees all our peers.
            username = proxy.username or os.urandom(ISOLATION_BYTES).hex()
            client = Client(ProxyType.SOCKS5, proxy.host, proxy.port, username, proxy.password or username, rdns=True)
        try:
            stream = await client.connect(host, port, timeout=PROXY_TIMEOUT_S)
        except ProxyConnectionError as error:
            # The errors of a name lookup have negative numbers, which `os.strerror` does not know.
            why = os.strerror(error.errno).lower() if error.errno and error.errno > 0 else "its name was not found"
            reason = f"no connection to the proxy {self.host_port}: {why}"
            if not self._is_unreachable:
                _log.warning("%s; nothing is dialled until it is back", reason)
            self._is_unreachable = True
            raise OSError(reason) from None
        except ProxyTimeoutError:
            raise OSError(f"the proxy {self.host_port} did not connect within {PROXY_TIMEOUT_S:.0f} s") from None
        except ProxyError as error:
            self._is_unreachable = False
            answer = "".join([each if " " <= each <= "~" else "?" for each in str(error)[:_MAX_ANSWER]])
            advice = _HTTP_ADVICE.get(error.error_code or 0, "") if proxy.is_http else ""
            raise OSError(f"the proxy did not connect: {answer}{advice}") from None
        self._is_unreachable = False
        return stream
