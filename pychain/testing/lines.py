"""Connections to the nodes of both runtimes for `puppet`: bytes in both directions, decrypted."""

from __future__ import annotations

import os
import socket
import time
from collections.abc import Callable
from typing import Protocol

from nacl.signing import SigningKey

from pychain.libp2p.identity import Identity
from pychain.node.inputs import BytesReceived, Input, PeerClosed, PeerOpened
from pychain.p2p.secure_channel import SecureChannel
from pychain.sim.host import Host
from pychain.sim.world import World
from pychain.system.entropy import SystemEntropy
from pychain.system.sockets import disable_delay
from pychain.testing.sim_server.turns import Turns

HANDSHAKE_S = 30.0
LOOK_S = 0.05
"""Between two looks at a condition that holds without any bytes."""
READ_BYTES = 1 << 20
MOST_BYTES = 60_000
"""Plaintext that is sealed at once: a Noise message has less than 64 KiB."""

Hear = Callable[[bytes | None], None]
"""Gets the node's bytes, and None at the end of the connection."""


class Line(Protocol):
    """One connection."""

    def send(self, data: bytes) -> None:
        """Send bytes; none arrive once the connection is closed."""
        ...

    def wait(self, condition: Callable[[], bool], timeout_s: float) -> bool:
        """Hear the node until a condition holds; False if it does not in time."""
        ...

    def close(self) -> None:
        """End the connection."""
        ...


class RealLine:
    """A connection over a socket, encrypted as between nodes."""

    def __init__(self, address: str, hear: Hear) -> None:
        """address: `host:port`. OSError if the node does not accept it."""
        host, _, port = address.rpartition(":")
        self._hear = hear
        self._is_open = True
        identity = Identity(SigningKey.generate(), os.urandom(32))
        self._channel = SecureChannel(identity, True, SystemEntropy())
        self._socket = socket.create_connection((host, int(port)), HANDSHAKE_S)
        disable_delay(self._socket)
        self._socket.sendall(self._channel.output())
        if not self.wait(lambda: self._channel.established, HANDSHAKE_S):
            raise OSError(f"{address} does not answer the handshake")

    def send(self, data: bytes) -> None:
        try:
            for start in range(0, len(data), MOST_BYTES):
                self._socket.sendall(self._channel.seal(data[start : start + MOST_BYTES]))
        except OSError:
            self._ended()

    def wait(self, condition: Callable[[], bool], timeout_s: float) -> bool:
        give_up = time.monotonic() + timeout_s
        while not condition():
            if time.monotonic() > give_up or not self._is_open:
                return False
            self._socket.settimeout(LOOK_S)
            try:
                data = self._socket.recv(READ_BYTES)
            except TimeoutError:
                continue
            except OSError:
                data = b""
            self._socket.settimeout(HANDSHAKE_S)
            if not data:
                self._ended()
                continue
            plaintext = self._channel.receive(data)
            if answer := self._channel.output():
                self._socket.sendall(answer)
            if plaintext:
                self._hear(plaintext)
        return True

    def _ended(self) -> None:
        self._is_open = False
        self._hear(None)

    def close(self) -> None:
        self._is_open = False
        self._socket.close()


class VirtualLine:
    """A connection in a simulation, where the node's bytes come as time passes."""

    def __init__(self, simulation: World, turns: Turns, host: Host, hear: Hear) -> None:
        self._simulation = simulation
        self._turns = turns
        self._hear = hear
        self._peer = 0
        self._guest = turns.take(lambda: simulation.join(host, self._feed))

    def _feed(self, incoming: Input) -> None:
        match incoming:
            case PeerOpened():
                self._peer = incoming.peer
            case BytesReceived():
                self._hear(incoming.data)
            case PeerClosed():
                self._hear(None)

    def send(self, data: bytes) -> None:
        self._turns.take(lambda: self._simulation.send(self._peer, data, counted=False))

    def wait(self, condition: Callable[[], bool], timeout_s: float) -> bool:
        simulation = self._simulation
        until_ns = simulation.heap.now_ns + round(timeout_s * 1e9)

        def run() -> bool:
            while not condition():
                if not simulation.heap.step(until_ns):
                    return False
            return True

        return self._turns.take(run)

    def close(self) -> None:
        self._turns.take(lambda: self._simulation.drop_connections(self._guest))
