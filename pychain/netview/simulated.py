"""Records a simulation for the network view.

It decodes the bytes between hosts to find which message first brought a block to each node.
"""

from collections import deque
from collections.abc import Mapping, Sequence
from types import MappingProxyType
from typing import Any

from pychain.base.errors import DecodeError
from pychain.base.time import NS
from pychain.chain.block import Block
from pychain.chain.hashes import hash_hex, parse_hash_hex
from pychain.chain.header import HEADER_BYTES, Header, decode_header
from pychain.netview.recording import (
    LinkState,
    NodeAdded,
    NodeState,
    Recording,
    TipChanged,
    Traffic,
    round_time,
)
from pychain.node.events import Event, NewTip
from pychain.p2p import messages
from pychain.p2p.connections.framing import FrameReader
from pychain.p2p.limits import frame_limit
from pychain.p2p.messages import MessageType
from pychain.sim.host import Host
from pychain.sim.play import Report, Value, play
from pychain.sim.scenario import Scenario
from pychain.sim.world import NO_END, World

SAMPLE_NS = NS // 4
"""The shortest interval between two samples of the traffic and of the hosts' states, which have no events."""
CARRIERS = frozenset({MessageType.HEADERS, MessageType.COMPACT_BLOCK, MessageType.BLOCK, MessageType.TXS})


def record(
    scenario: Scenario[Any], seed: int, given: Mapping[str, Value] = MappingProxyType({})
) -> tuple[Report, Recording]:
    """Run a scenario and record it for the network view. Returns the scenario's report and the recording.

    given: values for the scenario's parameters, by name.
    """
    recording = Recording(scenario.name)
    played = play(scenario, seed, given, watch=lambda world: SimulationRecorder(world, recording).start())
    return played.report, recording


class _InFlight:
    """Tracks the bytes in flight towards one end of a connection, to find out when each message was sent."""

    def __init__(self, limit: int) -> None:
        self.reader = FrameReader(limit)
        self.sent: deque[tuple[int, int]] = deque()
        """For each write, the stream offset at its end and its time in nanoseconds."""
        self.sent_bytes = 0
        self.read_bytes = 0


class SimulationRecorder:
    """Records a simulation, from the call of `start` on. Times are those of the simulation's clock."""

    def __init__(self, world: World, recording: Recording, urls: Mapping[str, str] = MappingProxyType({})) -> None:
        """`urls` maps the names of served hosts to the URLs of their explorers."""
        self._world = world
        self._urls = urls
        self._recording = recording
        self._limit = frame_limit(world.rulebook.spec.largest_block_bytes)
        self._nodes: dict[str, int] = {}
        """The index of each node, by host name."""
        self._names: list[str] = []
        self._ends: dict[tuple[int, int], int] = {}
        """The number of open connection ends between each pair of nodes."""
        self._in_flight: dict[tuple[str, int], _InFlight] = {}
        """The data in flight on each connection, by (receiving host's name, its end of the connection)."""
        self._received: dict[tuple[bytes, int], None] = {}
        """The (block hash, node number) pairs for which the node has already received or mined the block."""
        self._bytes = 0
        self._sampled_ns = -SAMPLE_NS

    def start(self) -> None:
        """Record the current tips and connections, and subscribe to the simulation's events and traffic."""
        world = self._world
        self._sample()
        for host in world.hosts.values():
            if host.is_running:
                tip = host.node.queries.tip
                for side in host.node.queries.other_tips():
                    if side.status == "valid-fork":
                        self._recording.gaps.add_stale_tip(hash_hex(side.entry.hash), side.entry.height)
                self._record_tip(host, tip.header, tip.height, left=0)
        for host, other in world.connected():
            self._add_ends(host, other, ends=1)
        world.watchers.append(self)
        world.tap = self
        world.network.changed = self._update_links

    @property
    def _now_s(self) -> float:
        return round_time(self._world.heap.now_ns / NS)

    # --- the world's watcher

    def published(self, host: Host, event: Event) -> None:
        """Record a node's new tip if `event` is one, and sample the hosts' states if that is due."""
        self._sample()
        self._update_state(host)
        if isinstance(event, NewTip):
            self._record_connected(host, event.connected)
            self._record_tip(host, event.header, event.height, len(event.disconnected))

    def found(self, host: Host, block: Block) -> None:
        """Record a block that a host has mined."""
        finder = self._node_number(host)
        self._received[block.hash, finder] = None
        self._record_block(block.header, host, finder)

    # --- its tap

    def opened(self, one: Host, other: Host) -> None:
        """Record a new connection between two hosts."""
        self._add_ends(one, other, ends=2)

    def closed(self, one: Host, other: Host) -> None:
        """Record that one end of a connection has closed."""
        self._add_ends(one, other, ends=-1)
        # A host that has gone down publishes nothing, and the next sample may be far away.
        self._update_state(one)
        self._update_state(other)

    def sent(self, target: Host, end: int, size: int) -> None:
        """Count `size` bytes sent towards connection end `end` of `target`, and remember when they were sent."""
        self._bytes += size
        if end == NO_END:
            return
        stream = self._in_flight.get((target.name, end))
        if stream is None:
            stream = self._in_flight[target.name, end] = _InFlight(self._limit)
        stream.sent_bytes += size
        stream.sent.append((stream.sent_bytes, self._world.heap.now_ns))

    def delivered(self, source: Host, target: Host, end: int, data: bytes) -> None:
        """Decode the messages that `data` completes, and record a hop for those that contain blocks or transfers."""
        stream = self._in_flight.get((target.name, end))
        if stream is None:  # it was sent before the recording began
            return
        stream.read_bytes += len(data)
        try:
            # The first byte of a payload is its message type.
            payloads = [payload for payload in stream.reader.feed(data) if payload[0] in CARRIERS]
        except DecodeError:  # the recording began in the middle of a message
            del self._in_flight[target.name, end]
            return
        # Drop the writes that have been read past. The first remaining write contains the last byte of `data`, and
        # gives the send time.
        while len(stream.sent) > 1 and stream.sent[0][0] < stream.read_bytes:
            stream.sent.popleft()
        for payload in payloads:
            self._record_hops(payload, stream.sent[0][1], source, target)

    # --- recording

    def _record_hops(self, payload: bytes, sent_ns: int, source: Host, target: Host) -> None:
        """Record a hop for a message with transfers, or for each block in the message that is new to `target`."""
        at_s, sent_s = self._now_s, round_time(sent_ns / NS)
        ends = self._node_number(source), self._node_number(target)
        if payload[0] == MessageType.TXS:
            self._recording.add_hop(at_s, sent_s, *ends, None)
            return
        for header in _headers(payload):
            if (header.hash, ends[1]) not in self._received and source.is_running:
                self._received[header.hash, ends[1]] = None
                if (number := self._record_block(header, source)) is not None:
                    self._recording.add_hop(at_s, sent_s, *ends, number)

    def _record_connected(self, host: Host, hashes: Sequence[bytes]) -> None:
        """Record the blocks that have joined a host's chain. Neither a miner nor a message shows a submitted block."""
        node = self._node_number(host)
        for block_hash in hashes:
            if (block_hash, node) not in self._received and (entry := host.node.queries.entry(block_hash)) is not None:
                self._received[block_hash, node] = None
                self._record_block(entry.header, host, node)

    def _record_tip(self, host: Host, header: Header, height: int, left: int) -> None:
        """Record that `host` has a new tip, for which it disconnected `left` blocks."""
        number = self._recording.block(self._now_s, hash_hex(header.hash), height, hash_hex(header.prev_hash))
        self._recording.add(TipChanged(self._now_s, self._node_number(host), number, left))
        self._fill_gaps()

    def _fill_gaps(self) -> None:
        """Record the earlier blocks that join all branches, as far as a running host has them."""
        while (wanted := self._recording.gaps.find_wanted()) is not None:
            running = (host for host in self._world.hosts.values() if host.is_running)
            entry = next(filter(None, (host.node.queries.entry(parse_hash_hex(wanted)) for host in running)), None)
            if entry is None:
                return
            self._recording.block(self._now_s, wanted, entry.height, hash_hex(entry.header.prev_hash))

    def _record_block(self, header: Header, host: Host, finder: int | None = None) -> int | None:
        """Returns a block's number in the recording, adding the block if it is new.

        Its height comes from its parent in `host`'s block tree. Returns None without that parent, as for the headers
        that an attacker invents.
        """
        if (parent := host.node.queries.entry(header.prev_hash)) is None:
            return None
        block_hash, parent_hash = hash_hex(header.hash), hash_hex(header.prev_hash)
        number = self._recording.block(self._now_s, block_hash, parent.height + 1, parent_hash, finder)
        self._fill_gaps()
        return number

    def _node_number(self, host: Host) -> int:
        """Returns a host's number in the recording.

        New hosts are recorded in the order in which they were added to the world.
        """
        if host.name not in self._nodes:
            for name in self._world.hosts:
                if name not in self._nodes:
                    self._nodes[name] = len(self._names)
                    self._names.append(name)
                    self._recording.add(NodeAdded(self._now_s, name, self._urls.get(name, "")))
        return self._nodes[host.name]

    def _add_ends(self, one: Host, other: Host, ends: int) -> None:
        """Add `ends` to the number of open connection ends between two hosts, and update their link's state."""
        first, second = sorted((self._node_number(one), self._node_number(other)))
        self._ends[first, second] = self._ends.get((first, second), 0) + ends
        self._update_link((first, second))

    # --- state that has no events and must be polled

    def _update_links(self) -> None:
        for pair in self._ends:
            self._update_link(pair)

    def _update_link(self, pair: tuple[int, int]) -> None:
        """Record whether the link between a pair of nodes is cut, open or closed, if that has changed."""
        is_cut = self._world.network.is_cut(self._names[pair[0]], self._names[pair[1]])
        state: LinkState = "cut" if is_cut else "open" if self._ends[pair] > 0 else "closed"
        self._recording.update_link(self._now_s, pair, state)

    def _sample(self) -> None:
        """Record the total traffic and any host that was started, paused or stopped.

        Does nothing if the last sample is recent.
        """
        now_ns = self._world.heap.now_ns
        if now_ns - self._sampled_ns < SAMPLE_NS:
            return
        self._sampled_ns = now_ns
        for host in self._world.hosts.values():
            self._update_state(host)
        self._recording.add(Traffic(self._now_s, self._bytes))

    def _update_state(self, host: Host) -> None:
        """Record whether a host is running, paused or down, if that has changed."""
        state: NodeState = "down" if not host.is_running else "paused" if host.is_paused else "running"
        self._recording.update_node(self._now_s, self._node_number(host), state)


def _headers(payload: bytes) -> list[Header]:
    """Returns the block headers in a `headers`, `compact_block` or `block` message, and an empty list for any other
    message.
    """
    match messages.decode(payload):
        case messages.Headers(headers):
            return [decode_header(raw) for raw in headers]
        case messages.CompactBlock(header):
            return [decode_header(header)]
        case messages.Block(raw):
            return [decode_header(raw[:HEADER_BYTES])]
    return []
