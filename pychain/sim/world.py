"""A simulation: hosts, the network between them, and virtual time. Everything follows from the seed.

world = World(rulebook, seed=7)
a, b = world.add("a"), world.add("b", connect=["a"])
world.start()
world.run_until(lambda: world.agree(), limit_s=60)
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from dataclasses import replace
from functools import partial
from typing import Protocol

from pychain.base.entropy import Random, spread
from pychain.base.time import seconds
from pychain.chain.block import Block
from pychain.consensus.rulebook import Rulebook
from pychain.node.config import AGENT, NodeConfig
from pychain.node.effects import Send
from pychain.node.events import Event
from pychain.node.inputs import BytesReceived, DialFailed, Input, NameResolved, PeerClosed, PeerOpened
from pychain.p2p.endpoint import Endpoint
from pychain.p2p.netaddress import NetAddress
from pychain.sim.block_padding import Bulk
from pychain.sim.directory import Directory
from pychain.sim.driven import DrivenHost
from pychain.sim.errors import NotReachedError
from pychain.sim.events import EventHeap, Trace
from pychain.sim.guest import Guest
from pychain.sim.host import Host
from pychain.sim.memory import tuned_memory
from pychain.sim.network import DIAL_TIMEOUT_NS, RESOLVE_NS, RESOLVE_TIMEOUT_NS, LinkModel, Network, Nowhere
from pychain.sim.participants.participant import Participant
from pychain.sim.send_acks import Drain
from pychain.sim.shared import SharedResults

PORT = 30700
SIMULATED_AGENT = "/pychain:simulated/"
"""What nodes call themselves here, unless their configuration says so: the same in each version, since the trace covers
it."""
FIRST_EPHEMERAL_PORT = 49152
NO_END = 0
"""In place of a connection's end, for bytes that nobody reads."""
NEVER_S = 1e9
"""Thirty years: longer than any run."""


class Watcher(Protocol):
    """Observes a simulation. It may plan actions; it must not feed a host while another carries out its effects."""

    def published(self, host: Host, event: Event) -> None:
        """A node published an event."""
        ...

    def found(self, host: Host, block: Block) -> None:
        """A host's miner found a block; its node is told next."""
        ...


class Tap(Protocol):
    """Sees the connections of a simulation and what they carry. A host's end of a connection has a number from 1."""

    def opened(self, one: Host, other: Host) -> None:
        """Two hosts are connected."""
        ...

    def closed(self, one: Host, other: Host) -> None:
        """The first host's end of a connection of theirs is closed."""
        ...

    def sent(self, target: Host, end: int, size: int) -> None:
        """A host has sent this many bytes to the end of another; to end 0 where nobody reads them (see `Bulk`)."""
        ...

    def delivered(self, source: Host, target: Host, end: int, data: bytes) -> None:
        """Bytes have arrived at an end, in the order in which they were sent."""
        ...


class _Connection(Drain):
    """One end of a connection, with the stream to the other end."""

    __slots__ = ("_world", "host", "open", "other", "other_peer", "stream")

    def __init__(self, world: World, host: Host, peer: int, other: Host, other_peer: int) -> None:
        super().__init__(peer)
        self._world = world
        self.host = host
        self.other = other
        self.other_peer = other_peer
        self.stream = world.network.new_stream(host.name, other.name)
        self.open = True
        """The host may send."""

    def arrived(self, data: bytes, counted: bool = True) -> None:
        """Bytes have come to the other end; `counted` if the node itself wrote them."""
        if counted:
            self.count += len(data)
            if self.count >= self.limit:
                self.host.drains.look(self)
        world, peer = self._world, self.other_peer
        if peer in world._connections:
            if world.tap is not None:
                world.tap.delivered(self.host, self.other, peer, data)
            self.other.feed(BytesReceived(peer, data))


class World:
    """A network of real nodes in virtual time."""

    def __init__(
        self, rulebook: Rulebook, seed: int, link: LinkModel | None = None, start_wall_s: int | None = None
    ) -> None:
        """`start_wall_s`: the wall clock at virtual time 0, by default a minute after the network's start time."""
        self.rulebook = rulebook
        self.seed = seed
        self.random = Random(seed)
        self.heap = EventHeap()
        self.step: Callable[[int], bool] | None = None
        """How `run_for` and `run_until` move the time where something holds it back, as whoever serves a scenario does.
        """
        self.trace = Trace()
        self.network = Network(self.heap, Random(seed ^ 0x6E6574), link or LinkModel())
        self.start_wall_s = rulebook.spec.start_time + 60 if start_wall_s is None else start_wall_s
        self.hosts: dict[str, Host] = {}
        self.watchers: list[Watcher] = []
        self.tap: Tap | None = None
        self.furnish: Callable[[Host], None] = lambda host: None
        """Called with each host that is added."""
        self.keeps_alive = True
        """Whether hosts ping silent peers. Without it they notice no link that dies in silence."""
        self.bulk: Bulk | None = None
        """What blocks weigh besides their real bytes."""
        self._directory = Directory(PORT)
        self._by_address: dict[NetAddress, Host] = {}
        self._connections: dict[int, _Connection] = {}
        """The ends of all connections by their numbers, which no two hosts share."""
        self._nowhere = Nowhere(self.network, "", "")
        self._next_peer = 1
        self.shared = SharedResults(rulebook.spec)

    # --- building

    def add(
        self,
        name: str,
        connect: Iterable[str] = (),
        *,
        discover: bool = False,
        seeds: Iterable[str] | None = None,
        mine_to: bytes | None = None,
        hash_rate: float = 0,
        config: NodeConfig | None = None,
        participant: Participant | None = None,
    ) -> Host:
        """A host that keeps connections to the named hosts, which may be added later, and makes no others: the caller
        decides the graph.

        With `discover` it also finds peers by itself, as a daemon does. It starts from `seeds`, which are hosts here,
        or from the seeds of the chain spec if none are given. A `participant` drives the machine.
        Blocks come as `hash_rate` finds them, unless `config` has an interval.
        """
        if name in self.hosts:
            raise ValueError(f"there is a host '{name}' already")
        address = self.address_of(name)
        base = config or NodeConfig(self.rulebook, mine_interval_s=0 if hash_rate else None)
        settings = replace(
            base,
            agent=SIMULATED_AGENT if base.agent == AGENT else base.agent,
            listen_port=PORT,
            connect=tuple(Endpoint(self.address_of(other)) for other in connect),
            connect_only=not discover,
            seeds=self._spec_seeds() if seeds is None else tuple(self.address_of(seed) for seed in seeds),
            mine_to=mine_to,
            ping_interval_s=base.ping_interval_s if self.keeps_alive else NEVER_S,
        )
        if participant is None:
            host = Host(self, name, address, settings, hash_rate)
        else:
            host = DrivenHost(self, name, address, settings, hash_rate, participant)
        self.hosts[name] = host
        self._by_address[address] = host
        self.furnish(host)
        return host

    def join(self, host: Host, hear: Callable[[Input], None]) -> Guest:
        """Connect a new machine to a host. It has no node: `hear` gets what comes, and `send` sends."""
        name = f"guest{len(self.hosts)}"
        guest = Guest(self, name, self.address_of(name), NodeConfig(self.rulebook), hear)
        self.hosts[name] = guest
        self._connect(guest, host, Endpoint(host.address))
        return guest

    def address_of(self, name: str) -> NetAddress:
        """The address of a host, whether it has been added or not."""
        return self._directory.address_of(name)

    def name(self, name: str, hosts: Iterable[str] | None) -> None:
        """Make a DNS name resolve to hosts from now on; with None lookups of it time out."""
        self._directory.name(name, hosts)

    def _spec_seeds(self) -> tuple[NetAddress, ...]:
        spec = self.rulebook.spec
        return tuple(NetAddress.parse(text, spec.p2p_port) for text in spec.seeds)

    @tuned_memory()
    def start(self) -> None:
        """Start all hosts that are not running."""
        for host in self.hosts.values():
            if not host.is_running:
                host.start()

    # --- time

    @tuned_memory()
    def run_for(self, duration_s: float) -> None:
        """Let virtual time pass."""
        until = self.heap.now_ns + seconds(duration_s)
        if self.step is None:
            self.heap.run(until)
            return
        while self.step(until):
            pass

    @tuned_memory()
    def run_until(self, condition: Callable[[], bool], limit_s: float) -> None:
        """Run until a condition holds. NotReachedError if it does not within `limit_s` of virtual time."""
        until, step = self.heap.now_ns + seconds(limit_s), self.step or self.heap.step
        while not condition():
            if not step(until):
                raise NotReachedError(f"seed {self.seed}: not reached within {limit_s} s of virtual time")

    # --- faults

    def cut(self, one: Iterable[Host], other: Iterable[Host]) -> None:
        """Partition two groups of hosts; bytes between them wait."""
        self.network.cut([host.name for host in one], [host.name for host in other])

    def heal(self) -> None:
        self.network.heal()

    # --- observing

    def tips(self) -> list[bytes]:
        """The durable tips of all running hosts."""
        return [host.node.queries.tip.hash for host in self.hosts.values() if host.is_running]

    def connected(self) -> list[tuple[Host, Host]]:
        """The hosts at both ends of each connection, each pair in both orders."""
        return [(connection.host, connection.other) for connection in self._connections.values()]

    def agree(self) -> bool:
        """All running hosts have one durable tip."""
        tips = self.tips()
        return all(tip == tips[0] for tip in tips)

    # --- what hosts ask of the world

    def published(self, host: Host, event: Event) -> None:
        """A node published an event."""
        for watcher in self.watchers:
            watcher.published(host, event)

    def found(self, host: Host, block: Block) -> None:
        """A host's miner found a block."""
        for watcher in self.watchers:
            watcher.found(host, block)

    def dial(self, host: Host, endpoint: Endpoint) -> None:
        """Connect two hosts after a round trip; fail after a timeout if the other end does not answer."""
        target = self._by_address.get(endpoint.address)
        link = self.network.link if target is None else self.network.link_between(host.name, target.name)

        def complete() -> None:
            if target is None or not target.is_running or not self.network.can_dial(host.name, target.name):
                host.later(DIAL_TIMEOUT_NS, lambda: host.feed(DialFailed(endpoint, "no answer")))
            else:
                self._connect(host, target, endpoint)

        host.later(2 * link.mean_ns, complete)

    def resolve(self, host: Host, name: str, port: int) -> None:
        """Look up a name; the host is told the addresses, or none when the lookup has timed out."""
        found = self._directory.resolve(name, port)
        delay_ns = RESOLVE_TIMEOUT_NS if found is None else spread(self.network.random, RESOLVE_NS)
        host.later(delay_ns, lambda: host.feed(NameResolved(name, found or ())))

    def send(self, peer: int, data: bytes, *, counted: bool = True) -> None:
        """Send bytes on an open connection; `counted` if the node itself wrote them."""
        connection = self._connections.get(peer)
        if connection is not None and connection.open:
            if self.bulk is not None:
                data = self._load(self.bulk, connection, data, counted=counted)
            if self.tap is not None:
                self.tap.sent(connection.other, connection.other_peer, len(data))
            if counted:
                connection.stream.send(data, connection.arrived)
            else:  # no effect of a node has brought them into the trace
                self.trace.note(self.heap.now_ns, connection.host.name, "Send", Send(peer, data))
                connection.stream.send(data, partial(connection.arrived, counted=False))

    def _load(self, bulk: Bulk, connection: _Connection, data: bytes, *, counted: bool) -> bytes:
        """Send what goes before these bytes, and return what goes in their place."""
        loaded, besides = bulk.load(data, connection.host, connection.other)
        if besides:
            connection.stream.fill(besides, partial(connection.other.came, connection.other_peer))
            if self.tap is not None:
                self.tap.sent(connection.other, NO_END, besides)
        if counted and len(loaded) < len(data):
            connection.count += len(data) - len(loaded)
            connection.host.drains.look(connection)
        return loaded

    def other_end(self, host: Host, peer: int) -> str:
        """The name of the host at the other end of an open connection."""
        return self._connections[peer].other.name

    def hang_up(self, host: Host, peer: int, reason: str) -> None:
        """Close a connection once the bytes sent on it have arrived."""
        connection = self._connections.get(peer)
        if connection is not None and connection.open:
            connection.open = False
            connection.stream.close(lambda: self._close_end(connection.other, connection.other_peer, "closed by peer"))
            self.heap.after(0, lambda: self._close_end(host, peer, reason))

    def silence(self, host: Host) -> None:
        """All connections of a host are dead, and no end is told: its line was lost for a moment."""
        for connection in self._connections.values():
            if host in (connection.host, connection.other):
                connection.stream = self._nowhere

    def move(self, host: Host) -> None:
        """Give a host another address, as providers do each night."""
        self.silence(host)
        del self._by_address[host.address]
        host.address = self._directory.move(host.name)
        self._by_address[host.address] = host

    def reset_connections(self, chosen: Callable[[], bool]) -> None:
        """Break each connection for which `chosen` says so; what is under way on it is lost."""
        dialled = [connection for connection in self._connections.values() if connection.peer < connection.other_peer]
        for connection in [each for each in dialled if chosen()]:
            self._close_end(connection.host, connection.peer, "connection reset")
            self._close_end(connection.other, connection.other_peer, "connection reset")

    def drop_connections(self, host: Host) -> None:
        """A host is down: its peers see their connections break, after the latency of the link."""
        for peer, connection in list(self._connections.items()):
            if connection.host is host:
                del self._connections[peer]
                if self.tap is not None:
                    self.tap.closed(host, connection.other)
                connection.stream.close(
                    lambda c=connection: self._close_end(c.other, c.other_peer, "connection reset")  # type: ignore[misc]
                )

    def _connect(self, dialler: Host, listener: Host, endpoint: Endpoint) -> None:
        near, far = self._next_peer, self._next_peer + 1
        self._next_peer += 2
        self._connections[near] = _Connection(self, dialler, near, listener, far)
        self._connections[far] = _Connection(self, listener, far, dialler, near)
        origin = Endpoint(NetAddress(dialler.address.host, _ephemeral_port(near)))
        if self.tap is not None:
            self.tap.opened(dialler, listener)
        listener.feed(PeerOpened(far, origin, inbound=True))
        dialler.feed(PeerOpened(near, endpoint, inbound=False))

    def _close_end(self, host: Host, peer: int, reason: str) -> None:
        connection = self._connections.pop(peer, None)
        if connection is not None:
            if self.tap is not None:
                self.tap.closed(host, connection.other)
            host.feed(PeerClosed(peer, reason))


def _ephemeral_port(connection: int) -> int:
    """The local port of a dialled connection, in the range that no host listens on (RFC 6335)."""
    return FIRST_EPHEMERAL_PORT + connection % (65536 - FIRST_EPHEMERAL_PORT)
