"""One TCP connection of a miner: lines in, each served in its turn, and the session's lines out."""

from __future__ import annotations

import asyncio
import socket
from collections import deque
from typing import Protocol, cast

from pychain.base.errors import DecodeError
from pychain.base.hosts import subscriber
from pychain.base.time import Now
from pychain.mining.stratum.lines import LineFramer
from pychain.mining.stratum.server.limits import KEEPALIVE_S, MAX_LINE_BYTES, MAX_UNSENT_BYTES
from pychain.mining.stratum.server.session import Effect, End, Say, Session, Solved
from pychain.system.sockets import disable_delay, set_option

GRACE_S = 2.0
"""Time for the last bytes to leave."""
TLS_HANDSHAKE = 0x16
"""The first byte of a TLS greeting. Some miners try TLS first, and go on in the clear once the server hangs up."""


class Owner(Protocol):
    """A connection's interface to its server."""

    buffer: memoryview
    """The shared receive buffer, used by one connection at a time."""

    def admit(self, connection: MinerConnection, host: str, port: int) -> Session | None:
        """A session for a new connection, or None if there is no place."""
        ...

    def wait_turn(self, connection: MinerConnection) -> None:
        """Call `serve` when it is this connection's turn."""
        ...

    def solved(self, solved: Solved, connection: MinerConnection) -> None: ...

    def release(self, connection: MinerConnection, reason: str) -> None:
        """The connection is closed."""
        ...


class MinerConnection(asyncio.BufferedProtocol):
    """From `connection_made` to `connection_lost`."""

    def __init__(self, owner: Owner) -> None:
        self._owner = owner
        self._loop = asyncio.get_running_loop()
        self._transport: asyncio.Transport | None = None
        self._framer = LineFramer(MAX_LINE_BYTES)
        self._waiting: deque[bytes] = deque()
        self._timer: asyncio.TimerHandle | None = None
        self._reason: str | None = None
        self._has_spoken = False
        self.host = ""
        """Whose connection it is, as far as shares of the server are concerned."""
        self.session: Session | None = None

    # --- called by the loop

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        tcp = cast(asyncio.Transport, transport)
        name = tcp.get_extra_info("peername")
        if name is not None:  # else it is already gone
            self.host = subscriber(name[0])
            self.session = self._owner.admit(self, name[0], name[1])
        if self.session is None:
            tcp.abort()
            return
        self._transport = tcp
        _set_options(tcp.get_extra_info("socket"))

    def get_buffer(self, sizehint: int) -> memoryview:
        return self._owner.buffer

    def buffer_updated(self, nbytes: int) -> None:
        if self._reason is not None or self._transport is None:
            return
        data = bytes(self._owner.buffer[:nbytes])
        if not self._has_spoken and data[0] == TLS_HANDSHAKE:
            self.abort("it speaks TLS")
            return
        self._has_spoken = True
        is_waiting = bool(self._waiting)
        try:
            self._waiting.extend(self._framer.feed(data))
        except DecodeError as error:
            self.end(str(error))
            return
        if self._waiting and not is_waiting:
            self._transport.pause_reading()
            self._owner.wait_turn(self)

    def eof_received(self) -> bool:
        return False

    def connection_lost(self, exc: Exception | None) -> None:
        if self._timer is not None:
            self._timer.cancel()
        if self.session is not None:
            self._transport = None
            self._waiting.clear()
            self._owner.release(self, self._reason or "closed by the miner")

    # --- the server's side

    def serve(self, now: Now) -> bool:
        """Handle one line; True if more are waiting. Reading goes on when none is."""
        if self._waiting and self.session is not None:
            self.carry(self.session.receive(self._waiting.popleft(), now))
        if self._waiting:
            return True
        if self._transport is not None and self._reason is None:
            self._transport.resume_reading()
        return False

    def carry(self, effects: list[Effect]) -> None:
        """Carry out the session's effects."""
        lines = []
        for effect in effects:
            match effect:
                case Say(line):
                    lines.append(line)
                case Solved():
                    self._owner.solved(effect, self)
                case End(reason):
                    self.say(b"".join(lines))
                    self.end(reason)
                    return
        if lines:
            self.say(b"".join(lines))

    def say(self, data: bytes) -> None:
        """Send bytes, if the connection is still open."""
        if self._transport is None or self._transport.is_closing():
            return
        self._transport.write(data)
        if self._transport.get_write_buffer_size() > MAX_UNSENT_BYTES:
            self.abort("it does not read")

    def end(self, reason: str) -> None:
        """Close once everything is sent, or after a short grace."""
        if self._reason is None and self._transport is not None:
            self._reason = reason
            self._waiting.clear()
            self._transport.close()
            self._timer = self._loop.call_later(GRACE_S, self._transport.abort)

    def abort(self, reason: str) -> None:
        """Close now."""
        if self._transport is not None:
            self._reason = self._reason or reason
            self._transport.abort()


def _set_options(tcp: socket.socket) -> None:
    disable_delay(tcp)
    set_option(tcp, socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
    idle = getattr(socket, "TCP_KEEPIDLE", None) or getattr(socket, "TCP_KEEPALIVE", None)  # Linux; macOS
    if idle is not None:
        set_option(tcp, socket.IPPROTO_TCP, idle, KEEPALIVE_S)
