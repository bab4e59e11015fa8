"""Opens a blocking TCP connection within a deadline.

`socket.create_connection` does not limit the lookup of a name, and grants its whole timeout to each address.
"""

from __future__ import annotations

import socket
import threading
from collections.abc import Callable, Sequence
from contextlib import suppress
from typing import Any

_AddressInfo = tuple[int, int, int, str, Any]
"""An item of the result of `socket.getaddrinfo`."""


def connect(host: str, port: int, left_s: Callable[[], float | None]) -> socket.socket:
    """Connect to the first address of `host` that answers. Raises OSError if none does.

    left_s: returns the time that is left, or None for no limit. It raises TimeoutError when the time is over.
    """
    *others, last = _resolve(host, port, left_s())
    for address in others:
        timeout_s = left_s()
        with suppress(OSError):  # a silent address leaves half of the time to the following ones
            return _connect_to(address, None if timeout_s is None else timeout_s / 2)
    return _connect_to(last, left_s())


def _connect_to(info: _AddressInfo, timeout_s: float | None) -> socket.socket:
    family, kind, protocol, _, address = info
    opened = socket.socket(family, kind, protocol)
    try:
        opened.settimeout(timeout_s)
        opened.connect(address)
    except BaseException:
        opened.close()
        raise
    return opened


def _resolve(host: str, port: int, timeout_s: float | None) -> Sequence[_AddressInfo]:
    """Returns the addresses of a host. A thread looks up a name, because nothing can interrupt the resolver."""
    for family in (socket.AF_INET, socket.AF_INET6):
        with suppress(OSError):
            socket.inet_pton(family, host)
            return [(family, socket.SOCK_STREAM, 0, "", (host, port))]
    results: list[Sequence[_AddressInfo] | Exception] = []

    def look_up() -> None:
        try:
            results.append(socket.getaddrinfo(host, port, 0, socket.SOCK_STREAM))
        except Exception as error:
            results.append(error)

    thread = threading.Thread(target=look_up, name="pychain-resolver", daemon=True)
    try:
        thread.start()
    except RuntimeError:  # the interpreter is shutting down, or the process may have no more threads
        look_up()
    else:
        thread.join(timeout_s)
    if not results:
        raise TimeoutError
    if isinstance(results[0], Exception):
        raise results[0]
    return results[0]
