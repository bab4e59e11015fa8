"""Records a simulation: which message first told a node of a block is read from the bytes between the hosts."""

from __future__ import annotations

from collections import deque
from collections.abc import Mapping
from types import MappingProxyType
from typing import Any

from pychain.base.errors import DecodeError
from pychain.base.time import NS
from pychain.chain.block import Block
from pychain.chain.hashes import hash_hex
from pychain.chain.header import HEADER_BYTES, Header, decode_header
from pychain.node.events import Event, NewTip
from pychain.p2p import messages
from pychain.p2p.framing import FrameReader
from pychain.p2p.limits import frame_limit
from pychain.sim.host import Host
from pychain.sim.play import Report, Value, play
from pychain.sim.scenario import Scenario
from pychain.sim.world import NO_END, World
from pychain.testing.netview.recording import (
    Carried,
    LinkChanged,
    LinkState,
    NodeAdded,
    NodeChanged,
    NodeState,
    Recording,
    TipChanged,
    Traffic,
    rounded,
)

LOOK_NS = NS // 4
"""Between two looks at what no event tells: the traffic, and which hosts run."""
CARRIERS = frozenset(
    {
        messages.MessageType.HEADERS,
        messages.MessageType.COMPACT_BLOCK,
        messages.MessageType.BLOCK,
        messages.MessageType.TXS,
    }
)


def record(
    scenario: Scenario[Any], seed: int, given: Mapping[str, Value] = MappingProxyType({})
) -> tuple[Report, Recording]:
    """Play a scenario, and record what the view shows of it."""
    recording = Recording(scenario.name)

    def watch(world: World) -> None:
        SimulationRecorder(world, recording)

    return play(scenario, seed, given, watch=watch).report, recording


class _Line:
    """The bytes on their way to one end of a connection."""

    def __init__(self, limit: int) -> None:
        self.reader = FrameReader(limit)
        self.sent: deque[tuple[int, int]] = deque()
        """Bytes up to the end of each write, and when that was, in ns."""
        self.sent_bytes = 0
        self.read_bytes = 0


class SimulationRecorder:
    """Watches a world from now on; time 0 is that of the world."""

    def __init__(self, world: World, recording: Recording, urls: Mapping[str, str] = MappingProxyType({})) -> None:
        """urls: of the explorers of hosts that are served, by the hosts' names."""
        self._world = world
        self._urls = urls
        self._recording = recording
        self._limit = frame_limit(world.rulebook.spec.largest_block_bytes)
        self._nodes: dict[str, int] = {}
        self._names: list[str] = []
        self._states: dict[str, NodeState] = {}
        self._ends: dict[tuple[int, int], int] = {}
        """Open ends of connections between two nodes."""
        self._links: dict[tuple[int, int], LinkState] = {}
        self._lines: dict[tuple[str, int], _Line] = {}
        self._told: dict[tuple[bytes, int], None] = {}
        """Which node has heard of which block."""
        self._bytes = 0
        self._looked_ns = -LOOK_NS
        self._begin()

    def _begin(self) -> None:
        world = self._world
        self._look()
        for host in world.hosts.values():
            if host.is_running:
                tip = host.node.queries.tip
                self._tip(host, tip.header, tip.height, 0)
        for host, other in world.connected():
            self._count(host, other, 1)
        world.watchers.append(self)
        world.tap = self
        world.network.changed = self._look_at_links

    @property
    def _now_s(self) -> float:
        return rounded(self._world.heap.now_ns / NS)

    # --- the world's watcher

    def published(self, host: Host, event: Event) -> None:
        """A node published an event."""
        self._look()
        if isinstance(event, NewTip):
            self._tip(host, event.header, event.height, len(event.disconnected))

    def found(self, host: Host, block: Block) -> None:
        """A host's miner found a block."""
        finder = self._number(host)
        self._told[block.hash, finder] = None
        self._block(block.header, host, finder)

    # --- its tap

    def opened(self, one: Host, other: Host) -> None:
        """Two hosts are connected."""
        self._count(one, other, 2)

    def closed(self, one: Host, other: Host) -> None:
        """An end of a connection is closed."""
        self._count(one, other, -1)

    def sent(self, target: Host, end: int, size: int) -> None:
        """Remember when these bytes left."""
        self._bytes += size
        if end == NO_END:
            return
        line = self._lines.get((target.name, end))
        if line is None:
            line = self._lines[target.name, end] = _Line(self._limit)
        line.sent_bytes += size
        line.sent.append((line.sent_bytes, self._world.heap.now_ns))

    def delivered(self, source: Host, target: Host, end: int, data: bytes) -> None:
        """Read the messages that these bytes complete."""
        line = self._lines.get((target.name, end))
        if line is None:  # it was sent before the recording began
            return
        line.read_bytes += len(data)
        try:
            payloads = [payload for payload in line.reader.feed(data) if payload[0] in CARRIERS]
        except DecodeError:  # the recording began in the middle of a message
            del self._lines[target.name, end]
            return
        while len(line.sent) > 1 and line.sent[0][0] < line.read_bytes:
            line.sent.popleft()
        for payload in payloads:
            self._carried(payload, line.sent[0][1], source, target)

    # --- what it means

    def _carried(self, payload: bytes, sent_ns: int, source: Host, target: Host) -> None:
        """A message with blocks or transfers has arrived."""
        at_s, sent_s = self._now_s, rounded(sent_ns / NS)
        ends = self._number(source), self._number(target)
        if payload[0] == messages.MessageType.TXS:
            self._recording.add(Carried(at_s, sent_s, *ends, None))
            return
        for header in _headers(payload):
            if (header.hash, ends[1]) not in self._told and source.is_running:
                self._told[header.hash, ends[1]] = None
                number = self._block(header, source)
                self._recording.add(Carried(at_s, sent_s, *ends, number))

    def _tip(self, host: Host, header: Header, height: int, left: int) -> None:
        number = self._recording.block(self._now_s, hash_hex(header.hash), height, hash_hex(header.prev_hash))
        self._recording.add(TipChanged(self._now_s, self._number(host), number, left))

    def _block(self, header: Header, host: Host, finder: int | None = None) -> int:
        """The number of a block on a parent that a host knows."""
        parent = host.node.queries.entry(header.prev_hash)
        height = 0 if parent is None else parent.height + 1
        return self._recording.block(self._now_s, hash_hex(header.hash), height, hash_hex(header.prev_hash), finder)

    def _number(self, host: Host) -> int:
        """The number of a host; new ones are numbered in the order in which they were added to the world."""
        if host.name not in self._nodes:
            for name in self._world.hosts:
                if name not in self._nodes:
                    self._nodes[name] = len(self._names)
                    self._names.append(name)
                    self._recording.add(NodeAdded(self._now_s, name, self._urls.get(name, "")))
        return self._nodes[host.name]

    def _count(self, one: Host, other: Host, ends: int) -> None:
        first, second = sorted((self._number(one), self._number(other)))
        self._ends[first, second] = self._ends.get((first, second), 0) + ends
        self._look_at_link((first, second))

    # --- what no event tells

    def _look_at_links(self) -> None:
        for pair in self._ends:
            self._look_at_link(pair)

    def _look_at_link(self, pair: tuple[int, int]) -> None:
        is_cut = self._world.network.is_cut(self._names[pair[0]], self._names[pair[1]])
        state: LinkState = "cut" if is_cut else "open" if self._ends[pair] > 0 else "closed"
        if self._links.get(pair, "closed") != state:
            self._links[pair] = state
            self._recording.add(LinkChanged(self._now_s, *pair, state))

    def _look(self) -> None:
        now_ns = self._world.heap.now_ns
        if now_ns - self._looked_ns < LOOK_NS:
            return
        self._looked_ns = now_ns
        for host in self._world.hosts.values():
            number = self._number(host)
            state: NodeState = "down" if not host.is_running else "paused" if host.is_paused else "running"
            if self._states.get(host.name, "running") != state:
                self._states[host.name] = state
                self._recording.add(NodeChanged(self._now_s, number, state))
        self._recording.add(Traffic(self._now_s, self._bytes))


def _headers(payload: bytes) -> list[Header]:
    """The headers of the blocks in a message."""
    message = messages.decode(payload)
    match message:
        case messages.Headers(headers):
            return [decode_header(raw) for raw in headers]
        case messages.CompactBlock(header):
            return [decode_header(header)]
        case messages.Block(raw):
            return [decode_header(raw[:HEADER_BYTES])]
    return []
