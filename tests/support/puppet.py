"""A node on a stage with scripted peers (`pychain.testing.puppet`), which send any bytes.

The stage carries the bytes between them, keeps virtual time, and can hold back results for the node: verified blocks,
finished commits, bodies from the disk.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from itertools import count
from typing import TypeVar

from pychain.base.time import NS, Now
from pychain.consensus.rulebook import Rulebook
from pychain.ledger.memory_store import MemoryStore
from pychain.node.config import NodeConfig
from pychain.node.effects import Effect, HangUp, Send
from pychain.node.inputs import Asked, BytesDrained, BytesReceived, Input, PeerClosed, PeerOpened, Tick
from pychain.node.requests import Request
from pychain.p2p.endpoint import Endpoint
from pychain.p2p.netaddress import NetAddress
from pychain.testing import puppet as plain
from pychain.testing.chainspec.forge import Forged, forge, genesis
from pychain.testing.chainspec.network import Network
from pychain.testing.puppet import BLOCK as BLOCK
from pychain.testing.puppet import COMPACT_BLOCK as COMPACT_BLOCK
from pychain.testing.puppet import NAMES as NAMES
from pychain.testing.puppet import TRANSACTION as TRANSACTION
from pychain.testing.puppet import TYPES as TYPES
from pychain.testing.puppet import ReceivedMessage as ReceivedMessage
from pychain.testing.puppet import chain_work as chain_work
from pychain.testing.puppet import frame as frame
from pychain.testing.puppet import hello as hello
from pychain.testing.puppet import message as message
from tests.support.builder import spec_of
from tests.support.node_driver import LoneNode

NO_STOP = bytes(32)
MOST_WORK = 2**256 - 1


def grow(network: Network, parent: Forged, count: int, name: str = "main") -> list[Forged]:
    """A chain of `count` empty blocks; the name makes the branch unique."""
    blocks: list[Forged] = []
    for number in range(count):
        blocks.append(forge(network, f"{name} {number}", blocks[-1] if blocks else parent))
    return blocks


_P = TypeVar("_P", bound="Puppet")


class Puppet(plain.Puppet):
    """One scripted peer on a stage."""

    def __init__(self, stage: Stage, peer: int, address: NetAddress, inbound: bool) -> None:
        super().__init__(genesis(stage.network), stage.frame_limit, 1000 + peer)
        self.stage = stage
        self.peer = peer
        self.address = address
        self.inbound = inbound
        self.reads = True
        """Whether it takes the node's bytes off the wire; what it does not take stays in `unread`."""
        self.unread = 0

    def send(self, data: bytes) -> None:
        if self.closed is None:
            self.stage.deliver(BytesReceived(self.peer, data))

    def leave(self) -> None:
        """Break the connection."""
        self.stage.closed(self, "reset by peer")

    def read(self) -> None:
        """Take what waits off the wire, and go on reading."""
        self.reads = True
        self.drain(self.unread)

    def drain(self, count: int) -> None:
        """Take so many bytes off the wire."""
        self.unread -= count
        if count and self.closed is None:
            self.stage.deliver(BytesDrained(self.peer, count))

    def receive(self, data: bytes) -> None:
        if self.reads:
            self.stage.deliver(BytesDrained(self.peer, len(data)))
        else:
            self.unread += len(data)
        super().receive(data)


class ChainPuppet(plain.ChainPuppet, Puppet):
    """One that serves a chain."""


class Stage(LoneNode):
    """A lone node with puppets around it.

    held_back: kinds of effects that are not carried out but kept in `held`, until `release`. asked: ids of the requests
    that were put by `ask_later`.
    """

    def __init__(
        self,
        network: Network,
        *,
        wall_s: int | None = None,
        store: MemoryStore | None = None,
        config: Callable[[Rulebook], NodeConfig] = NodeConfig,
        held_back: tuple[type[Effect], ...] = (),
    ) -> None:
        """The clock stands a million seconds after the network's genesis unless `wall_s` says otherwise."""
        self.network = network
        self.frame_limit = max(network.max_block_bytes, 262_144) + 65_536
        self.puppets: dict[int, Puppet] = {}
        self.held_back = held_back
        self.held: list[Effect] = []
        self.asked: list[int] = []
        self._ids = count(1)
        self._running = False
        rulebook = Rulebook(spec_of(network))
        start_s = network.genesis_time + 1_000_000 if wall_s is None else wall_s
        super().__init__(rulebook, start_s, store, config(rulebook))

    @property
    def now(self) -> Now:
        return Now(self.mono_ns, self.wall_s)

    # --- peers

    def puppet(self, host: str | None = None, *, inbound: bool = True, ready: bool = True) -> Puppet:
        """A new connection with a scripted peer; `ready`: the handshake is complete."""
        return self.connect(Puppet, host, inbound=inbound, ready=ready)

    def chain_puppet(
        self, blocks: Sequence[Forged] = (), host: str | None = None, *, inbound: bool = True, ready: bool = True
    ) -> ChainPuppet:
        """A new connection with a peer that serves this chain."""
        puppet = self.connect(ChainPuppet, host, inbound=inbound, ready=False)
        puppet.follow(blocks)
        if ready:
            puppet.greet()
        return puppet

    def connect(self, kind: type[_P], host: str | None = None, *, inbound: bool = True, ready: bool = True) -> _P:
        """A new connection with a peer of some kind."""
        peer = next(self._ids)
        address = NetAddress(host or f"203.0.{peer // 256}.{peer % 256}", 40000 + peer % 20000 if inbound else 30700)
        puppet = kind(self, peer, address, inbound)
        self.puppets[peer] = puppet
        self.deliver(PeerOpened(peer, Endpoint(address), inbound))
        if ready:
            puppet.greet()
        return puppet

    def closed(self, puppet: Puppet, reason: str) -> None:
        """A connection is gone."""
        if puppet.closed is None:
            puppet.closed = reason
            self.deliver(PeerClosed(puppet.peer, reason))

    # --- the loop

    def deliver(self, incoming: Input) -> None:
        """An input for the node: at once, or after what it is just doing."""
        self._inbox.append(incoming)
        if not self._running:
            self.run()

    def feed(self, incoming: Input) -> None:
        self.deliver(incoming)

    def run(self) -> None:
        self._running = True
        try:
            super().run()
        finally:
            self._running = False

    @contextmanager
    def together(self) -> Iterator[None]:
        """What puppets say in this context arrives at the same time."""
        self._running = True
        yield
        self.run()

    def ask_later(self, request: Request) -> int:
        """Make a request; its answer is put into `answers` under the returned id."""
        self._requests += 1
        self.asked.append(self._requests)
        self.deliver(Asked(self._requests, request))
        return self._requests

    def watch(self, after_each: Callable[[], None]) -> None:
        """Look at the node after each input that it handled from now on."""
        handle = self.node.handle

        def watched(incoming: Input, now: Now) -> list[Effect]:
            effects = handle(incoming, now)
            after_each()
            return effects

        self.node.handle = watched  # type: ignore[method-assign]

    def wait(self, seconds: float) -> None:
        """Let time pass, from deadline to deadline."""
        until = self.mono_ns + round(seconds * NS)
        while (deadline := self.node.deadline()) is not None and deadline <= until:
            self._set_clock(max(deadline, self.mono_ns))
            self.deliver(Tick())
        self._set_clock(until)
        self.deliver(Tick())

    def _set_clock(self, mono_ns: int) -> None:
        self.wall_s += mono_ns // NS - self.mono_ns // NS
        self.mono_ns = mono_ns

    def release(self, *kinds: type[Effect], newest_first: bool = False) -> None:
        """Carry out what was held back of these kinds (of all, for none), and hold them back no more."""
        kinds = kinds or self.held_back
        self.held_back = tuple(kind for kind in self.held_back if kind not in kinds)
        ready = [effect for effect in self.held if isinstance(effect, kinds)]
        self.held = [effect for effect in self.held if not isinstance(effect, kinds)]
        for effect in reversed(ready) if newest_first else ready:
            self._carry(effect)
        self.run()

    def step(self) -> None:
        """Carry out the oldest effect that was held back; those that follow from it are held back again."""
        oldest = self.held.pop(0)
        super()._carry(oldest)
        self.run()

    def _carry(self, effect: Effect) -> None:
        if isinstance(effect, self.held_back):
            self.held.append(effect)
            return
        match effect:
            case Send():
                puppet = self.puppets[effect.peer]
                if puppet.closed is None:
                    puppet.receive(effect.data)
            case HangUp():
                self.closed(self.puppets[effect.peer], effect.reason)
            case _:
                super()._carry(effect)
