"""The runtime with simulated nodes. They run in this process, and waiting advances virtual time instead of sleeping."""

from __future__ import annotations

import gc
import os
import secrets
import time
from collections import deque
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import replace
from functools import partial
from itertools import permutations
from typing import TYPE_CHECKING, Any

from pychain.api.errors import RpcError as ApiError
from pychain.base.time import NS
from pychain.chain.hashes import hash_hex
from pychain.chain.spec import ChainSpec
from pychain.client import Event
from pychain.consensus.rulebook import Rulebook
from pychain.daemon.reporting.log import describe
from pychain.devnet.keys import node_key
from pychain.devnet.links import Quality, check_quality, complete_groups
from pychain.devnet.topology import Links
from pychain.ledger.mempool import network_limits
from pychain.node.config import NodeConfig
from pychain.node.events import Event as NodeEvent
from pychain.node.requests import SetNetworking
from pychain.sim.api import HostDownError
from pychain.sim.api import UnansweredError as SimulatedSilence
from pychain.sim.driven import DrivenHost
from pychain.sim.host import Host
from pychain.sim.network import LinkModel
from pychain.sim.participants import Participant
from pychain.sim.world import World
from pychain.testing.errors import RpcError, UnansweredError
from pychain.testing.loop import LoopThread
from pychain.testing.runtime import CALL_TIMEOUT_S, Runtime, Tip
from pychain.testing.sim_server.hosts import HostSite
from pychain.testing.sim_server.world_lock import WorldLock
from pychain.wallet.keys import DEV_KEY_COUNT

if TYPE_CHECKING:
    from pychain.testing.closed import Administrator
    from pychain.testing.peer_connections import Hear, Line

LATENCY_NS = 1_000_000
"""The latency of a link, roughly that between two processes on one machine."""
HASH_RATE = 1e6
"""The hash rate of a node.

Its value hardly matters, because at a fixed difficulty a mining node finds one block a second.
"""
POLL_S = 0.005
"""The virtual time between two checks of a condition.

If nodes are served on real ports, the same real time passes too, so that the programs that use them can react.
"""
PING_S = 300.0
"""A long ping interval.

A simulated connection always ends with an event, and frequent pings would be most of the work in a long test.
"""
CONNECT_S = 60.0
PASSWORD_BYTES = 32
LOG_EVENTS = 200
"""The number of events kept for each node's log."""


@contextmanager
def _gc_disabled() -> Iterator[None]:
    """Disable the garbage collector temporarily.

    Building a network creates no garbage, and collections would double its time.
    """
    was_enabled = gc.isenabled()
    gc.disable()
    try:
        yield
    finally:
        if was_enabled:
            gc.enable()


class VirtualNetwork(Runtime):
    """The `Runtime` of a simulated network.

    Calls that run the simulation hold a lock, because its HTTP servers use other threads.
    """

    world = "virtual"

    def __init__(
        self, simulation: World, hosts: Sequence[Host] = (), move: Callable[[float], None] | None = None
    ) -> None:
        """Wrap a simulation.

        hosts: the nodes of the network. The default is all hosts of the simulation.
        move: advances time by a number of seconds. The default is the simulation's `run_for`.
        """
        self.spec = simulation.rulebook.spec
        self.seed = simulation.seed
        self.simulation: World = simulation
        self._hosts = [*(hosts or simulation.hosts.values())]
        self.count = len(self._hosts)
        self._move = move or simulation.run_for
        self._logs: dict[str, deque[tuple[int, NodeEvent]]] = {
            host.name: deque(maxlen=LOG_EVENTS) for host in self._hosts
        }
        """The recent (time in ns, event) pairs of each node, by host name."""
        self.password = secrets.token_hex(PASSWORD_BYTES)
        """The API password for programs that use the nodes over real connections."""
        self._lock = WorldLock()
        self._loop: LoopThread | None = None
        self._sites: dict[int, HostSite] = {}
        """The HTTP servers of the nodes that are served on real ports, by node index."""
        simulation.watchers.append(self)

    @classmethod
    @_gc_disabled()
    def create(
        cls,
        spec: ChainSpec,
        count: int,
        links: Links,
        seed: int,
        participants: Mapping[int, Participant] | None = None,
        admin: Administrator | None = None,
        apps: Sequence[str] = (),
    ) -> VirtualNetwork:
        """Create a simulation of `count` nodes and run it until all `links` are connected.

        participants: the strategies of some nodes, by index. These nodes always have a block template, but find a block
            only when `find` is called.
        apps: the paths of the applications that every node runs.
        admin: the administrator that makes the nodes members of a closed network, or None for an open network.
        """
        rulebook = Rulebook(spec)
        simulation = World(rulebook, seed, LinkModel(latency_ns=LATENCY_NS))
        config = NodeConfig(
            rulebook, ping_interval_s=PING_S, runs_apps=bool(apps), mempool=network_limits(spec, runs_apps=bool(apps))
        )
        driven = participants or {}
        for index in range(count):
            own = config if admin is None else admin.configure(config, index)
            simulation.add(
                _name(index),
                connect=[_name(one) for one, other in links if other == index],
                hash_rate=HASH_RATE if spec.dev and index not in driven else 0,
                config=replace(own, mine_interval_s=0) if index in driven else own,
                mine_to=node_key(DEV_KEY_COUNT + index).public_key if index in driven else None,
                participant=driven.get(index),
            )
        if apps:
            _install_apps(simulation, apps)
        network = cls(simulation)
        degrees = [sum(index in link for link in links) for index in range(count)]
        simulation.start()
        simulation.run_until(lambda: all(map(_is_connected, network._hosts, degrees)), CONNECT_S)
        return network

    # --- calls

    def call(self, node: int, method: str, params: Sequence[Any] | dict[str, Any], timeout_s: float) -> Any:
        """Call a JSON-RPC method, running the simulation until the node answers.

        Errors are converted to those that real nodes raise.
        """
        api = self._hosts[node].api

        def ask() -> Any:
            api.limit_s = timeout_s
            return api.call(method, **params) if isinstance(params, dict) else api.call(method, *params)

        try:
            return self._lock.run(ask)
        except ApiError as error:
            raise RpcError(error.code, error.message) from None
        except (HostDownError, SimulatedSilence) as error:
            raise UnansweredError(str(error)) from None

    def find(self, node: int, address: str) -> list[str]:
        """Make a node find one block now. Returns a list with its hash, or an empty list if its miner is idle.

        A node with a strategy chooses the parent itself. Any other node mines on its tip and pays `address`.
        """
        host = self._hosts[node]
        if not isinstance(host, DrivenHost):
            return [*self.call(node, "generatetoaddress", [1, address], CALL_TIMEOUT_S)]
        found = self._lock.run(host.find_block)
        return [] if found is None else [hash_hex(found.hash)]

    def tip(self, node: int) -> Tip:
        self.check_awake(node)
        tip = self._hosts[node].node.queries.tip
        return Tip(tip.height, hash_hex(tip.hash))

    def url(self, node: int) -> str:
        """Returns the base URL of a node's API. The first call starts its HTTP server on a real port."""
        return f"http://127.0.0.1:{self._site(node).port}"

    def login(self, node: int) -> str:
        return self._site(node).login

    def serve(self, node: int, port: int) -> None:
        """Serve a node's API on `port`. It has no effect if the node is already served, for example after `url`."""
        self._site(node, port)

    @property
    def digest(self) -> str:
        """A hash of the simulation's history. The same seed and the same calls give the same digest."""
        return self._lock.run(self.simulation.trace.hexdigest)

    def _site(self, node: int, port: int = 0) -> HostSite:
        """Returns a node's HTTP server, starting it on `port` if it is not running yet."""
        if self._loop is None:
            self._loop = LoopThread()
        site = self._sites.get(node)
        if site is None:
            site = self._sites[node] = HostSite(self._hosts[node], self._lock, self.password)
            self._loop.run(site.start(port))
        return site

    @contextmanager
    def events(self, node: int, kinds: Sequence[str], timeout_s: float) -> Iterator[Iterator[Event]]:
        """Subscribe to a node's events.

        Reading from the iterator runs the simulation until the next event or the timeout.
        """
        self.check_awake(node)
        api = self._hosts[node].api
        try:
            listening = self._lock.run(lambda: api.events(*kinds, timeout_s=timeout_s))
        except ApiError as error:
            raise RpcError(error.code, error.message) from None
        with listening as source:
            # Each event is fetched under the lock, because waiting for it runs the simulation. None ends the iteration.
            events_seen = iter(partial(self._lock.run, lambda: next(source, None)), None)
            yield (Event(event.kind, event.data) for event in events_seen)

    def dial(self, node: int, hear: Hear) -> Line:
        from pychain.testing.peer_connections import SimulatedConnection

        if not self._hosts[node].is_running:
            raise UnansweredError(f"node {node} does not run")
        return SimulatedConnection(self.simulation, self._lock, self._hosts[node], hear)

    def log(self, node: int, lines: int) -> list[str]:
        """Returns the node's last published events as log lines, each with its virtual time."""
        events_seen = list(self._logs[self._hosts[node].name])[-lines:]
        return [f"{now_ns / NS:10.3f} s  {describe(event)[1]}" for now_ns, event in events_seen]

    def is_awake(self, node: int) -> bool:
        host = self._hosts[node]
        return host.is_running and not host.is_paused

    # --- time

    def wait(self, condition: Callable[[], bool], timeout_s: float) -> bool:
        """Advance virtual time in small steps until `condition()` is true. Returns False on timeout."""
        until_ns = self.simulation.heap.now_ns + int(timeout_s * NS)
        while not condition():
            if self.simulation.heap.now_ns >= until_ns:
                return False
            self._run_for(POLL_S)
            # Programs that use the nodes over real ports need real time to react.
            if self._sites:
                time.sleep(POLL_S)
        return True

    def now_s(self) -> float:
        return self.simulation.heap.now_ns / NS

    def sleep(self, seconds: float) -> None:
        self._run_for(seconds)

    def _run_for(self, seconds: float) -> None:
        """Advance virtual time by `seconds` while holding the simulation's lock."""
        self._lock.run(lambda: self._move(seconds))

    def advance(self, seconds: int) -> None:
        self._run_for(seconds)

    # --- faults

    def partition(self, groups: Iterable[Iterable[int]]) -> None:
        named = [[self._hosts[index].name for index in group] for group in complete_groups(groups, self.count)]
        self._lock.run(lambda: self.simulation.network.partition(named))

    def heal(self) -> None:
        self._lock.run(self._heal)

    def _heal(self) -> None:
        self.simulation.heal()
        self.simulation.network.reset_links()
        self._dial_now()

    def _dial_now(self) -> None:
        """Make the nodes redial their peers immediately, instead of waiting for their backoff to end."""
        for host in self._hosts:
            if host.is_running and host.node.queries.networking:
                host.ask(SetNetworking(True))

    def shape(self, quality: Quality, pairs: Sequence[tuple[int, int]] | None) -> None:
        """Set the lag, loss and bandwidth for each (sender, receiver) in `pairs`, or for all links if `pairs` is
        None.
        """
        check_quality(quality)
        usual = self.simulation.network.link
        model = replace(
            usual,
            bytes_per_s=quality.bandwidth or usual.bytes_per_s,
            lag_ns=quality.lag_ns,
            jitter_ns=quality.jitter_ns,
            loss=quality.loss,
        )
        for source, target in permutations(range(self.count), 2) if pairs is None else pairs:
            ends = self._hosts[source].name, self._hosts[target].name
            self._lock.run(partial(self.simulation.network.set_one_way_link, *ends, model))

    def kill(self, node: int) -> None:
        self._lock.run(self._hosts[node].crash)

    def restart(self, node: int) -> None:
        self._lock.run(lambda: self._start_again(self._hosts[node]))

    def _start_again(self, host: Host) -> None:
        """Start a host, after resuming it and stopping it cleanly if it is still running."""
        if host.is_running:
            host.resume()
            host.stop()
            self.simulation.run_until(lambda: not host.is_running, CONNECT_S)
        host.start()
        self._dial_now()

    def pause(self, node: int) -> None:
        self._lock.run(self._hosts[node].pause)

    def resume(self, node: int) -> None:
        self._lock.run(self._hosts[node].resume)

    def close(self) -> None:
        """Stop the nodes' HTTP servers, if any were started."""
        if self._loop is not None and self._loop.owner_pid == os.getpid():
            for site in self._sites.values():
                self._loop.run(site.close())
            self._loop.close()

    # --- the world's watcher

    def published(self, host: Host, event: NodeEvent) -> None:
        """Keep an event that a node published, for `log`."""
        if (events_seen := self._logs.get(host.name)) is not None:
            events_seen.append((self.simulation.heap.now_ns, event))

    def found(self, host: Host, block: object) -> None:
        """Ignore a mined block. The watcher interface requires this method."""


def _install_apps(simulation: World, paths: Sequence[str]) -> None:
    """Make every host load these applications at each start."""
    from pychain.apps.version_loader import load_files  # imported late, because most tests run no application
    from pychain.sim.apps import HostApps

    for host in simulation.hosts.values():
        host.api.apps = HostApps(partial(load_files, paths, simulation.rulebook.spec.hrp))


def _name(index: int) -> str:
    return f"node{index}"


def _is_connected(host: Host, degree: int) -> bool:
    """Returns True if the host has received `hello` from at least `degree` peers."""
    return sum(peer.hello is not None for peer in host.node.queries.peers()) >= degree
