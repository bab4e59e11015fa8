"""A sub-protocol from outside the package needs one class, one message and one line of registration. It runs on
simulated and on real nodes.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Mapping
from contextlib import AsyncExitStack
from pathlib import Path
from typing import ClassVar

import pytest

from pychain.api.meters import Meters
from pychain.base.errors import ConfigError
from pychain.base.time import Now
from pychain.chain.spec import packaged_spec
from pychain.consensus.rulebook import Rulebook
from pychain.daemon.engine.engine import DiskLimits, Engine
from pychain.daemon.interpreter import DAEMON_TUNING
from pychain.daemon.net.listeners import bind_listeners
from pychain.daemon.net.transport import Transport
from pychain.node.config import NodeConfig
from pychain.node.effects import Dial, Effect, HangUp, Send
from pychain.node.inputs import Input, Start, Stop
from pychain.p2p.connections.peer import Peer
from pychain.p2p.endpoint import Endpoint
from pychain.p2p.manager import Handler, Manager, Surroundings
from pychain.p2p.messages import FIRST_PRIVATE_TYPE, Fields, Ping
from pychain.p2p.netaddress import NetAddress
from pychain.sim.world import World
from tests.conftest import Run

RULEBOOK = Rulebook(packaged_spec("dev"))
LOOPBACK = "127.0.0.1"


class Greeting(Fields, frozen=True):
    """The one message."""

    text: str


class Greeter(Manager):
    """Sends each peer "hello there" once, and keeps the greetings that it receives."""

    messages: ClassVar[Mapping[int, type[Fields]]] = {FIRST_PRIVATE_TYPE: Greeting}

    def __init__(self, surroundings: Surroundings) -> None:
        self._wire = surroundings.wire
        self.greetings: list[str] = []
        self.on_received: Callable[[], None] = lambda: None

    def handlers(self) -> Mapping[type[Fields], Handler]:
        return {Greeting: self._on_greeting}

    def peer_ready(self, peer: Peer, now: Now) -> None:
        self._wire.send(peer.peer_id, Greeting("hello there"))

    def _on_greeting(self, peer: Peer, greeting: Greeting, now: Now) -> None:
        self.greetings.append(greeting.text)
        self.on_received()


class GreeterFactory:
    """Makes one greeter per node, and keeps them for the test to inspect."""

    def __init__(self) -> None:
        self.greeters: list[Greeter] = []

    def __call__(self, surroundings: Surroundings) -> Greeter:
        self.greeters.append(Greeter(surroundings))
        return self.greeters[-1]


def test_subprotocol_runs_between_two_simulated_nodes() -> None:
    factory = GreeterFactory()
    world = World(RULEBOOK, seed=1)
    config = NodeConfig(RULEBOOK, managers=(factory,))
    world.add("a", config=config)
    world.add("b", ["a"], config=config)

    world.start()
    world.run_for(5)  # enough to connect and to greet
    assert [greeter.greetings for greeter in factory.greeters] == [["hello there"], ["hello there"]]


def test_node_without_the_subprotocol_ignores_its_messages() -> None:
    factory = GreeterFactory()
    world = World(RULEBOOK, seed=1)
    world.add("a", config=NodeConfig(RULEBOOK, managers=(factory,)))
    plain_node = world.add("b", ["a"])

    world.start()
    world.run_for(5)  # enough to connect and to greet
    assert factory.greeters[0].greetings == []
    (peer,) = plain_node.node.queries.peers()
    assert peer.is_open
    assert peer.unknown_messages == 1


class RealNode:
    """A node with a disk and sockets: a daemon without its API."""

    def __init__(self, directory: Path, config: NodeConfig, stack: AsyncExitStack) -> None:
        limits = DiskLimits(1 << 20, 0)
        self.transport = Transport(self._feed, 10)
        self.engine = Engine(directory, config, 1, limits, stack, Meters(), self._execute_effect, DAEMON_TUNING)
        stack.push_async_callback(self.engine.workers.close)
        stack.push_async_callback(self._stop)

    def _feed(self, event: Input) -> None:
        self.engine.driver.feed(event)

    def _execute_effect(self, effect: Effect) -> None:
        match effect:
            case Send(peer, data):
                self.transport.send(peer, data)
            case HangUp(peer, reason):
                self.transport.hang_up(peer, reason)
            case Dial(endpoint):
                self.transport.dial(endpoint)

    async def _stop(self) -> None:
        self.engine.driver.feed(Stop())
        await self.engine.driver.ended
        await self.transport.close("the test is over")


def test_subprotocol_runs_between_two_real_nodes(run: Run[None], tmp_path: Path) -> None:
    factory = GreeterFactory()
    (tmp_path / "a").mkdir()
    (tmp_path / "b").mkdir()

    async def scenario() -> None:
        async with AsyncExitStack() as stack:
            (listener,) = bind_listeners((LOOPBACK,), 0)
            endpoint_of_a = Endpoint(NetAddress(LOOPBACK, listener.getsockname()[1]))
            a = RealNode(tmp_path / "a", NodeConfig(RULEBOOK, managers=(factory,)), stack)
            b = RealNode(tmp_path / "b", NodeConfig(RULEBOOK, connect=(endpoint_of_a,), managers=(factory,)), stack)
            greeted: asyncio.Queue[None] = asyncio.Queue()
            for greeter in factory.greeters:
                greeter.on_received = lambda: greeted.put_nowait(None)

            # Node b dials node a, and each greets the other.
            await a.transport.serve([listener])
            a.engine.driver.feed(Start())
            b.engine.driver.feed(Start())
            await greeted.get()
            await greeted.get()

    run(scenario())
    assert [greeter.greetings for greeter in factory.greeters] == [["hello there"], ["hello there"]]


@pytest.mark.parametrize("number", [0, FIRST_PRIVATE_TYPE - 1, 256])
def test_type_number_outside_the_private_range_is_refused(number: int) -> None:
    class Clash(Greeter):
        messages: ClassVar[Mapping[int, type[Fields]]] = {number: Greeting}

    world = World(RULEBOOK, seed=1)
    world.add("a", config=NodeConfig(RULEBOOK, managers=(Clash,)))

    with pytest.raises(ConfigError, match=f"message type {number} of Greeting is not in 128 to 255"):
        world.start()


def test_second_handler_for_a_message_is_refused() -> None:
    class Pinger(Greeter):
        messages: ClassVar[Mapping[int, type[Fields]]] = {}

        def handlers(self) -> Mapping[type[Fields], Handler]:
            return {Ping: self._on_greeting}

    world = World(RULEBOOK, seed=1)
    world.add("a", config=NodeConfig(RULEBOOK, managers=(Pinger,)))

    # The node has a handler for pings already.
    with pytest.raises(ConfigError, match="Ping has two handlers"):
        world.start()
