"""The network model: streams of bytes between hosts that arrive late, cut at random places, and not at all across a
partition.

A partition acts as on TCP: bytes wait on its edge and go on when it heals, unless an end gives the connection up
before.
"""

from __future__ import annotations

from collections.abc import Callable, Container, Iterable
from dataclasses import dataclass
from functools import partial
from itertools import combinations
from operator import call
from typing import Any

from pychain.base.entropy import Random
from pychain.base.links import slowed_ns
from pychain.base.time import NS
from pychain.sim.events import EventHeap

DIAL_TIMEOUT_NS = 5 * NS
RESOLVE_NS = 40_000_000
"""Mean time of a DNS lookup: a round trip to a name server as far away as other hosts."""
RESOLVE_TIMEOUT_NS = 10 * NS
"""Time after which an unanswered lookup has failed, as in the daemon."""
MAX_PIECE_BYTES = 16 * 1024
"""Writes are delivered in pieces of 1 to this many bytes, so that no decoder can rely on where they end."""
_CUT_MASK = 2**32 - 1
_CUT_SHIFT = 18
"""Of the 32 bits of a cut's random number the first 14 count: up to `MAX_PIECE_BYTES`."""


@dataclass(frozen=True, slots=True)
class LinkModel:
    """A link in one direction: its mean latency (each is drawn from half to one and a half of it), and its bytes per
    second. lag_ns: a fixed delay besides; jitter_ns: the most random extra delay; loss: the share of packets that TCP
    sends again."""

    latency_ns: int = 20_000_000
    bytes_per_s: int = 10_000_000
    lag_ns: int = 0
    jitter_ns: int = 0
    loss: float = 0.0

    @property
    def mean_ns(self) -> int:
        """The mean delay of a packet that is not lost."""
        return self.latency_ns + self.lag_ns + self.jitter_ns // 2

    def delay_ns(self, random: Random, size: int) -> int:
        """How long some bytes take, besides the bandwidth."""
        # As `base.entropy.spread`, to within 2^-64, which costs half as much.
        delay_ns = (self.latency_ns >> 1) + (random.u64() * (self.latency_ns + 1) >> 64)
        if self.lag_ns or self.jitter_ns or self.loss:
            delay_ns += slowed_ns(size, self.lag_ns, self.jitter_ns, self.loss, random.below)
        return delay_ns


Piece = tuple[Callable[[Any], None], object, int]
"""What is called when something has arrived, its argument, and how many bytes it is."""


class Stream:
    """One direction of a connection."""

    __slots__ = ("_cuts", "_ends", "_free_ns", "_held", "_network")

    def __init__(self, network: Network, source: str, target: str) -> None:
        self._network = network
        self._ends = (source, target)
        self._free_ns = 0
        self._held: list[Piece] = []
        self._cuts = network.random.below(_CUT_MASK)
        """State of the generator of the pieces' lengths. They vary so that decoders are tested, which needs no better
        one than the cheapest, that of "Numerical Recipes"."""

    def send(self, data: bytes, arrived: Callable[[bytes], None]) -> None:
        """Send bytes; `arrived` is called with each piece of them at the far end."""
        start, left = 0, len(data)
        while left:
            self._cuts = cuts = (1_664_525 * self._cuts + 1_013_904_223) & _CUT_MASK
            size = 1 + (cuts >> _CUT_SHIFT)
            if left <= size:
                self._pass(arrived, data[start:] if start else data, left)
                return
            self._pass(arrived, data[start : start + size], size)
            start, left = start + size, left - size

    def fill(self, size: int, arrived: Callable[[int], None]) -> None:
        """Keep the connection busy with bytes that nobody reads; `arrived` is called with how many have come."""
        for start in range(0, size, MAX_PIECE_BYTES):
            piece = min(MAX_PIECE_BYTES, size - start)
            self._pass(arrived, piece, piece)

    def close(self, action: Callable[[], None]) -> None:
        """Run `action` at the far end once everything sent before has arrived."""
        self._pass(call, action, 0)

    def _pass(self, arrived: Callable[[Any], None], piece: object, size: int) -> None:
        network = self._network
        if network.has_cuts and network.is_cut(*self._ends):
            self._held.append((arrived, piece, size))
            network.hold(self)
            return
        link = network.link_between(*self._ends) if network.links or network.usual_link else network.link
        arrival_ns = network.events.now_ns + link.delay_ns(network.random, size)
        if arrival_ns < self._free_ns:
            arrival_ns = self._free_ns
        self._free_ns = arrival_ns = arrival_ns + size * NS // link.bytes_per_s
        network.events.call_at(arrival_ns, arrived, piece)

    def release(self) -> None:
        """The partition has healed: send the bytes that waited."""
        held, self._held = self._held, []
        for piece in held:
            self._pass(*piece)


class Nowhere(Stream):
    """A direction in which nothing arrives any more. What is sent waits at the sender for ever."""

    def _pass(self, arrived: Callable[[Any], None], piece: object, size: int) -> None:
        pass


class Network:
    """Which hosts can reach which, and the streams between them."""

    def __init__(self, events: EventHeap, random: Random, link: LinkModel) -> None:
        self.events = events
        self.random = random
        self.link = link
        self.links: dict[tuple[str, str], LinkModel] = {}
        """Links that differ from the default, by sender and receiver."""
        self._cuts: dict[frozenset[str], None] = {}
        self.has_cuts = False
        """Whether any link is cut."""
        self._holding: dict[Stream, None] = {}
        self.changed: Callable[[], None] = lambda: None
        """Called when links were cut or healed."""
        self.usual_link: Callable[[str, str], LinkModel] | None = None
        """The link of two hosts for which none was set, where that depends on the hosts."""
        self.hidden: Container[str] = ()
        """Hosts that nobody can dial, such as those behind a NAT; they dial others."""
        self.new_stream: Callable[[str, str], Stream] = partial(Stream, self)

    def link_between(self, source: str, target: str) -> LinkModel:
        if self.links and (source, target) in self.links:
            return self.links[source, target]
        return self.link if self.usual_link is None else self.usual_link(source, target)

    def set_link(self, one: str, other: str, link: LinkModel) -> None:
        """Set the link of two hosts in both directions, for what they send from now on."""
        self.links[one, other] = self.links[other, one] = link

    def set_way(self, source: str, target: str, link: LinkModel) -> None:
        """The same for what one of them sends to the other."""
        self.links[source, target] = link

    def forget_links(self) -> None:
        """All links are as the default again."""
        self.links.clear()

    def can_dial(self, source: str, target: str) -> bool:
        """Whether a connection from one host to another can be made now."""
        return target not in self.hidden and not self.is_cut(source, target)

    def is_cut(self, one: str, other: str) -> bool:
        return self.has_cuts and frozenset((one, other)) in self._cuts

    def hold(self, stream: Stream) -> None:
        self._holding[stream] = None

    def cut(self, one: Iterable[str], other: Iterable[str]) -> None:
        """No bytes pass between the two groups until `heal`."""
        others = list(other)
        for a in one:
            for b in others:
                self._cuts[frozenset((a, b))] = None
        self.has_cuts = bool(self._cuts)
        self.changed()

    def partition(self, groups: Iterable[Iterable[str]]) -> None:
        """Let bytes pass only within each of these groups; all other links work again."""
        self._forget_cuts()
        for one, other in combinations([list(group) for group in groups], 2):
            self.cut(one, other)
        self._release()

    def heal(self) -> None:
        """All links work again."""
        self._forget_cuts()
        self._release()

    def _forget_cuts(self) -> None:
        self._cuts.clear()
        self.has_cuts = False

    def _release(self) -> None:
        self.changed()
        holding, self._holding = self._holding, {}
        for stream in holding:
            stream.release()
