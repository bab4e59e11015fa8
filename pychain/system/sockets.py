"""Options of connected sockets."""

from __future__ import annotations

import socket
from contextlib import suppress


def set_option(connected: socket.socket, level: int, option: int, value: int | bytes) -> None:
    """Set an option of a connection that the other side may have reset already.

    macOS refuses every option of such a socket with EINVAL. The error is ignored, because the next read reports the
    reset in the usual way.
    """
    with suppress(OSError):
        connected.setsockopt(level, option, value)


def disable_delay(connected: socket.socket) -> None:
    """Send small writes at once (TCP_NODELAY)."""
    set_option(connected, socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
