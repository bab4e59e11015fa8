"""Two ends of a connection in one process, with bytes passed between them in memory."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass, field

from nacl.signing import SigningKey

from pychain.libp2p.connection import Connection, Event
from pychain.libp2p.identify import About
from pychain.libp2p.identity import Identity
from pychain.libp2p.multiaddr import Multiaddr
from pychain.sim.entropy import SeededEntropy

ADDRESS = Multiaddr.parse("/ip4/127.0.0.1/tcp/9")
"""The listen address that our test ends advertise. Nothing listens there, so peers use the existing connection."""


def identity(number: int) -> Identity:
    return Identity(SigningKey(bytes([number]) * 32), bytes([number + 1]) * 32)


def connection(
    number: int, dialled: bool, *protocols: str, window: int = 256 * 1024, address: Multiaddr = ADDRESS
) -> Connection:
    about = About(agent=f"test/{number}", version="test/1", protocols=protocols, addresses=(address,))
    return Connection(identity(number), dialled, SeededEntropy(number, "libp2p"), about, window=window)


@dataclass
class Pair:
    """A connection that `one` dialled to `other`.

    `cut` splits the bytes into chunks, and `events` records all events.
    """

    one: Connection
    other: Connection
    cut: Callable[[bytes], list[bytes]] = lambda data: [data]
    events: tuple[list[Event], list[Event]] = field(default_factory=lambda: ([], []))

    @classmethod
    def supporting(cls, *protocols: str, window: int = 256 * 1024) -> Pair:
        return cls(connection(1, True, *protocols, window=window), connection(2, False, *protocols, window=window))

    def carry(self) -> tuple[list[Event], list[Event]]:
        """Passes bytes both ways until neither end has output. Returns the new events of each end."""
        new: tuple[list[Event], list[Event]] = ([], [])
        while (first := self.one.output()) or (second := self.other.output()):
            receiver, events, data = (self.other, new[1], first) if first else (self.one, new[0], second)
            for piece in self.cut(data):
                events += receiver.receive(piece)
        self.events[0].extend(new[0])
        self.events[1].extend(new[1])
        return new
