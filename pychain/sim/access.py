"""Access links: the bandwidth of a host, which all its connections share, and what lost packets cost a connection.

A host's uplink serves the connections that have something to send in turn, piece by piece, so a large block does not
hold up a small message for another peer. Its downlink takes what comes in the order of arrival. With loss, a connection
stalls as TCP does: for a round trip where later packets show the gap, and for a growing time-out where nothing follows.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable
from math import sqrt
from typing import Any

from pychain.base.entropy import Random
from pychain.base.links import MIN_RESEND_NS, PACKET_BYTES
from pychain.base.time import NS
from pychain.sim.events import EventHeap
from pychain.sim.network import MAX_PIECE_BYTES, Network, Piece, Stream

Bandwidth = Callable[[str], tuple[int, int]]
"""The bytes a second that a host can send and receive."""
DUPLICATE_ACKS = 3
"""Packets behind a lost one that make TCP send it again at once (RFC 5681)."""
MAX_RETRIES = 15
"""As in Linux; the nodes' own time-outs end a connection long before."""
MATHIS = 1.22
"""The constant of Mathis, Semke, Mahdavi and Ott, "The Macroscopic Behavior of the TCP Congestion Avoidance Algorithm"
(1997): with the share p of packets lost, a connection carries at most 1.22 / sqrt(p) packets a round trip."""


class Uplink:
    """The way out of a host: its connections send in turn."""

    def __init__(self, heap: EventHeap, bytes_per_s: int) -> None:
        self._heap = heap
        self._bytes_per_s = bytes_per_s
        self._free_ns = 0
        self._ready: dict[SharedStream, None] = {}
        """Connections with something to send; the next one first."""
        self._is_planned = False

    def ready(self, stream: SharedStream) -> None:
        """A connection has something to send."""
        self._ready[stream] = None
        if not self._is_planned:
            self._serve()

    def _serve(self) -> None:
        self._is_planned = False
        while self._ready and self._free_ns <= self._heap.now_ns:
            stream = next(iter(self._ready))
            del self._ready[stream]
            size = stream.next_size()
            if size is not None:
                self._free_ns = self._heap.now_ns + size * NS // self._bytes_per_s
                if stream.depart(self._free_ns):
                    self._ready[stream] = None
        if self._ready:
            self._is_planned = True
            self._heap.at(self._free_ns, self._serve)


class Downlink:
    """The way into a host: in the order of arrival."""

    def __init__(self, heap: EventHeap, bytes_per_s: int) -> None:
        self._heap = heap
        self._bytes_per_s = bytes_per_s
        self._free_ns = -1

    def receive(self, piece: Piece) -> None:
        """The last byte of a piece has come to the link; those before it were taken in while they came."""
        arrived, argument, size = piece
        now_ns, was_free = self._heap.now_ns, self._free_ns < self._heap.now_ns
        self._free_ns = max(now_ns, self._free_ns + size * NS // self._bytes_per_s)
        if was_free and self._free_ns == now_ns:
            arrived(argument)
        else:
            self._heap.call_at(self._free_ns, arrived, argument)


class AccessLinks:
    """The access links of all hosts of a network. `install` makes new connections use them."""

    def __init__(self, network: Network, bandwidth: Bandwidth, loss: float = 0.0) -> None:
        """loss: the share of packets that are lost on each connection."""
        self.network = network
        self.loss = loss
        self._bandwidth = bandwidth
        self._links: dict[str, tuple[Uplink, Downlink]] = {}

    def install(self) -> None:
        self.network.new_stream = lambda source, target: SharedStream(self, source, target)

    def of(self, host: str) -> tuple[Uplink, Downlink]:
        """The uplink and the downlink of a host."""
        links = self._links.get(host)
        if links is None:
            up, down = self._bandwidth(host)
            heap = self.network.events
            links = self._links[host] = (Uplink(heap, up), Downlink(heap, down))
        return links


class SharedStream(Stream):
    """One direction of a connection that shares the access links of its hosts with their other connections."""

    def __init__(self, links: AccessLinks, source: str, target: str) -> None:
        super().__init__(links.network, source, target)
        self._loss = links.loss
        self._uplink, self._downlink = links.of(source)[0], links.of(target)[1]
        self._unsent: deque[Piece] = deque()
        self._last_ns = 0
        """When the last byte so far comes to the downlink."""

    def send(self, data: bytes, arrived: Callable[[bytes], None]) -> None:
        position = 0
        while position < len(data):
            piece = data[position : position + 1 + self._network.random.below(MAX_PIECE_BYTES)]
            position += len(piece)
            self._pass(arrived, piece, len(piece))

    def release(self) -> None:
        if self._unsent:
            self._uplink.ready(self)

    def next_size(self) -> int | None:
        """The bytes of the next piece; None while the hosts are cut off from each other, and then the piece waits."""
        if self._network.is_cut(*self._ends):
            self._network.hold(self)
            return None
        return self._unsent[0][2]

    def depart(self, departure_ns: int) -> bool:
        """The next piece has left the host at this moment. Returns whether there are more."""
        piece = self._unsent.popleft()
        link, random, size = self._network.link_between(*self._ends), self._network.random, piece[2]
        arrival_ns = departure_ns + link.delay_ns(random, size)
        bytes_per_s = link.bytes_per_s
        if self._loss:
            round_trip_ns = 2 * link.mean_ns
            arrival_ns += stall_ns(random, self._loss, size, round_trip_ns)
            bytes_per_s = min(bytes_per_s, lossy_bytes_per_s(self._loss, round_trip_ns))
        self._last_ns = max(self._last_ns, arrival_ns) + size * NS // bytes_per_s
        self._network.events.call_at(self._last_ns, self._downlink.receive, piece)
        return bool(self._unsent)

    def _pass(self, arrived: Callable[[Any], None], piece: object, size: int) -> None:
        self._unsent.append((arrived, piece, size))
        if len(self._unsent) == 1:
            self._uplink.ready(self)


def stall_ns(random: Random, loss: float, size: int, round_trip_ns: int) -> int:
    """How long the receiver waits for lost packets among these bytes."""
    packets = -(-size // PACKET_BYTES)
    if random.unit() < (1 - loss) ** packets:
        return 0
    timeout_ns = max(MIN_RESEND_NS, 2 * round_trip_ns)
    followers = random.below(packets)
    waited_ns = round_trip_ns if followers >= DUPLICATE_ACKS else timeout_ns
    for _ in range(MAX_RETRIES):
        if random.unit() >= loss:
            break
        waited_ns += timeout_ns
        timeout_ns *= 2
    return waited_ns


def lossy_bytes_per_s(loss: float, round_trip_ns: int) -> int:
    """The most that one connection carries where this share of packets is lost."""
    return max(1, int(PACKET_BYTES * MATHIS / sqrt(loss) * NS / max(1, round_trip_ns)))
