"""A TCP proxy that can silently drop all traffic, like a dead link."""

from __future__ import annotations

import socket
import threading
from collections.abc import Callable
from contextlib import suppress


class BlackholeProxy:
    """Forwards one connection to a port on loopback. After `drop_traffic`, it discards data but closes nothing."""

    def __init__(self, port: int) -> None:
        self._target = port
        self._listener = socket.create_server(("127.0.0.1", 0))
        self.port: int = self._listener.getsockname()[1]
        self._ends: list[socket.socket] = []
        self._is_dead = False
        self._start(self._accept)

    def drop_traffic(self) -> None:
        self._is_dead = True

    def close(self) -> None:
        for end in (self._listener, *self._ends):
            with suppress(OSError):
                end.shutdown(socket.SHUT_RDWR)
            end.close()

    def _start(self, run: Callable[..., None], *ends: socket.socket) -> None:
        threading.Thread(target=run, args=ends, daemon=True).start()

    def _accept(self) -> None:
        with suppress(OSError):
            near, _ = self._listener.accept()
            far = socket.create_connection(("127.0.0.1", self._target))
            self._ends += near, far
            self._start(self._forward, near, far)
            self._start(self._forward, far, near)

    def _forward(self, one: socket.socket, other: socket.socket) -> None:
        with suppress(OSError):
            while data := one.recv(65536):
                if not self._is_dead:
                    other.sendall(data)
