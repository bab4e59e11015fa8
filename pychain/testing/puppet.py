"""A scripted peer: a test decides what it tells a node, byte by byte if it wants to.

    with puppet(net[0]) as peer:
        peer.follow(forge(net[0], "tip - a1 - a2").values())
        peer.announce()
        net.wait(lambda: net[0].tip.height == 2)

It works alike with real and simulated nodes. Frames and messages are encoded and decoded here from docs/wire.md with
only a MessagePack library, so a node and its puppets agree only on what the document says.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from hashlib import sha256
from itertools import pairwise
from typing import Any, NamedTuple, Protocol

import msgspec

from pychain.testing.errors import WaitError
from pychain.testing.node import Node

TYPES = {
    "hello": 1,
    "ping": 2,
    "pong": 3,
    "get_addrs": 4,
    "addrs": 5,
    "inv": 6,
    "want": 7,
    "missing": 8,
    "txs": 9,
    "block": 10,
    "get_headers": 11,
    "headers": 12,
    "compact_block": 13,
    "get_block_txs": 14,
    "block_txs": 15,
    "fee_filter": 16,
    "goodbye": 17,
    "push_blocks": 18,
    "observed": 19,
    "get_mempool": 22,
    "inv_ack": 23,
}
NAMES = {number: name for name, number in TYPES.items()}
TRANSACTION, BLOCK, COMPACT_BLOCK = 1, 2, 3
MAX_HEADERS = 2000
HEADER_BYTES = 80
PREVIOUS = slice(4, 36)
"""Where a header names its parent."""
FRAME_HEAD_BYTES = 4
PATIENCE_S = 30.0
"""Default time for a message to come: on an idle machine it takes milliseconds."""


class Raw(Protocol):
    """A block, whoever has made it."""

    @property
    def raw(self) -> bytes: ...


def frame(payload: bytes) -> bytes:
    """A payload as it goes on the stream."""
    return len(payload).to_bytes(FRAME_HEAD_BYTES, "big") + payload


def message(name: str, *fields: object) -> bytes:
    """A message as it goes on the stream."""
    return frame(bytes([TYPES[name]]) + msgspec.msgpack.encode(fields))


def hello(
    genesis_hash: bytes,
    *,
    work: int = 0,
    height: int = 0,
    nonce: int = 1,
    protocol: int = 1,
    listen_port: int = 0,
    time: int = 0,
    services: int = 0,
    named: Mapping[str, object] | None = None,
) -> bytes:
    """A hello frame; without `named` as version 0.2 sends it."""
    tip_work = work.to_bytes(32, "big")
    fields = [protocol, "/puppet/", genesis_hash, time, height, tip_work, listen_port, services, nonce]
    return message("hello", *fields, *([] if named is None else [named]))


def chain_work(blocks: Iterable[Raw]) -> int:
    """Work of these blocks together."""
    bits = [int.from_bytes(block.raw[72:76], "little") for block in blocks]
    return sum(2**256 // (((each & 0x7FFFFF) << 8 * ((each >> 24) - 3)) + 1) for each in bits)


def _hash(block: Raw) -> bytes:
    return sha256(sha256(block.raw[:HEADER_BYTES]).digest()).digest()


class Said(NamedTuple):
    """A message from the node."""

    name: str
    fields: list[Any]


class Puppet:
    """One scripted peer, whatever carries its bytes. It says only what it is told to, but answers pings while it is
    `polite`.

    said: everything that the node has said, oldest first. farewell: code and text of its goodbye. closed: why the
    connection is gone, None while it stands.
    """

    def __init__(self, genesis: Raw, frame_limit: int, nonce: int) -> None:
        """genesis: the block. frame_limit: the most bytes that a frame of the node may have. nonce: no other peer has
        it."""
        self.genesis = genesis
        self.said: list[Said] = []
        self.farewell: tuple[str, str] | None = None
        self.closed: str | None = None
        self.polite = True
        self._frame_limit = frame_limit
        self._nonce = nonce
        self._stream = b""
        self._taken: dict[str, int] = {}

    # --- to the node

    def send(self, data: bytes) -> None:
        """Put bytes on the stream, whatever they are."""
        raise NotImplementedError

    def say(self, name: str, *fields: object) -> None:
        """Send a message; docs/wire.md has their fields."""
        self.send(message(name, *fields))

    def greet(self, **fields: Any) -> None:
        """Say hello; the keywords are those of `hello`."""
        self.send(hello(_hash(self.genesis), **{"nonce": self._nonce, **fields}))

    def announce(self, *blocks: Raw) -> None:
        """Tell of new blocks by their headers."""
        self.say("headers", [block.raw[:HEADER_BYTES] for block in blocks])

    # --- from the node

    def receive(self, data: bytes) -> None:
        """The node's bytes; each of its messages must be one that the document allows."""
        self._stream += data
        while len(self._stream) >= FRAME_HEAD_BYTES:
            end = FRAME_HEAD_BYTES + int.from_bytes(self._stream[:FRAME_HEAD_BYTES], "big")
            if not FRAME_HEAD_BYTES < end <= FRAME_HEAD_BYTES + self._frame_limit:
                raise AssertionError(f"the node sent a frame of {end - FRAME_HEAD_BYTES:,} bytes")
            if len(self._stream) < end:
                return
            payload, self._stream = self._stream[FRAME_HEAD_BYTES:end], self._stream[end:]
            said = Said(NAMES[payload[0]], msgspec.msgpack.decode(payload[1:]))
            self.said.append(said)
            self._hear(said)

    def _hear(self, said: Said) -> None:
        if said.name == "goodbye":
            self.farewell = (said.fields[0], said.fields[1])
        elif said.name == "ping" and self.polite:
            self.say("pong", *said.fields)
        else:
            self.on_message(said)

    def on_message(self, said: Said) -> None:
        """A puppet with a mind of its own does something about a message."""

    def take(self, name: str) -> list[list[Any]]:
        """The fields of each message of this kind since the last call for it."""
        everything = self.all(name)
        start, self._taken[name] = self._taken.get(name, 0), len(everything)
        return everything[start:]

    def all(self, name: str) -> list[list[Any]]:
        """The fields of each message of this kind that ever came."""
        return [said.fields for said in self.said if said.name == name]

    def wanted(self, kind: int) -> list[bytes]:
        """Everything that the node ever asked for, of this kind, in order."""
        return [wanted for fields in self.all("want") if fields[0] == kind for wanted in fields[1]]


class ChainPuppet(Puppet):
    """A peer that serves a chain.

    silent: the kinds of messages that it does not answer. lacks: blocks that it says are missing. swaps: bodies that it
    sends for a block instead of the right one. served: hashes of the blocks that it has delivered, in order.
    """

    def __init__(self, *arguments: Any) -> None:
        super().__init__(*arguments)
        self.chain: list[Any] = []
        self._heights: dict[bytes, int] = {}
        self.follow(())
        self.silent: set[str] = set()
        self.lacks: set[bytes] = set()
        self.swaps: dict[bytes, bytes] = {}
        self.served: list[bytes] = []

    @property
    def work(self) -> int:
        """Work of its chain."""
        return chain_work(self.chain)

    def follow(self, blocks: Iterable[Raw]) -> None:
        """Take the chain that consists of these blocks on genesis. ValueError where one is not on the one before."""
        self.chain = [self.genesis, *blocks]
        for height, (parent, block) in enumerate(pairwise(self.chain), 1):
            if block.raw[PREVIOUS] != _hash(parent):
                raise ValueError(f"a peer follows one chain: the block for height {height} is not on the one before it")
        self._heights = {_hash(block): height for height, block in enumerate(self.chain)}

    def greet(self, **fields: Any) -> None:
        super().greet(**{"work": self.work, "height": len(self.chain) - 1, **fields})

    def on_message(self, said: Said) -> None:
        if said.name in self.silent:
            return
        if said.name == "get_headers":
            self.announce(*self._after(said.fields[0])[:MAX_HEADERS])
        elif said.name == "want" and said.fields[0] in (BLOCK, COMPACT_BLOCK):
            for block_hash in said.fields[1]:
                self.serve(block_hash)

    def _after(self, locator: Sequence[bytes]) -> list[Any]:
        fork = next((self._heights[block_hash] for block_hash in locator if block_hash in self._heights), 0)
        return self.chain[fork + 1 :]

    def serve(self, block_hash: bytes) -> None:
        """Answer a want for one block."""
        height = self._heights.get(block_hash)
        if height is None or block_hash in self.lacks:
            self.say("missing", BLOCK, [block_hash])
        else:
            self.served.append(block_hash)
            self.say("block", self.swaps.get(block_hash, self.chain[height].raw))


class ConnectedPuppet(ChainPuppet):
    """A puppet that is connected to a node of the kit. It hears and answers while the test waits: `until`, `wait`."""

    def __init__(self, node: Node, nonce: int) -> None:
        spec = node.spec
        super().__init__(spec.genesis, max(spec.max_block_bytes, 262_144) + 65_536, nonce)
        self._line = node.dial(self._heard)

    def _heard(self, data: bytes | None) -> None:
        if data is None:
            self.closed = self.closed or "closed by the node"
        else:
            self.receive(data)

    def send(self, data: bytes) -> None:
        if self.closed is None:
            self._line.send(data)

    def until(self, name: str, timeout: float = PATIENCE_S) -> list[Any]:
        """The fields of the next message of this kind; earlier ones count that were not taken yet."""
        taken = self._taken.get(name, 0)
        self.wait(lambda: len(self.all(name)) > taken, timeout, f"'{name}'")
        self._taken[name] = taken + 1
        return self.all(name)[taken]

    def wait(self, condition: Callable[[], bool], timeout: float = PATIENCE_S, what: str = "the condition") -> None:
        """Listen until a condition holds, such as `lambda: peer.closed`. WaitError if it does not in time."""
        if not self._line.wait(condition, timeout):
            heard = ", ".join(said.name for said in self.said) or "nothing"
            raise WaitError(f"{what} did not come within {timeout:g} s; the node has said {heard}")

    def leave(self) -> None:
        """Break the connection."""
        if self.closed is None:
            self.closed = "left"
        self._line.close()


@contextmanager
def puppet(node: Node, *, greets: bool = True, nonce: int = 1) -> Iterator[ConnectedPuppet]:
    """A scripted peer that dials a node. greets: it has said hello, and heard the node's. nonce: another one for each
    puppet of a node, which would take two with the same for one."""
    peer = ConnectedPuppet(node, nonce)
    try:
        if greets:
            peer.greet()
            peer.until("hello")
        yield peer
    finally:
        peer.leave()
