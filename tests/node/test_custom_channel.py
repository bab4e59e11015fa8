"""Whole nodes with a custom channel: a toy channel that has a handshake, an identity and a cipher."""

from __future__ import annotations

from collections.abc import Callable

import pytest

from pychain.base.entropy import Entropy
from pychain.chain.spec import packaged_spec
from pychain.consensus.rulebook import Rulebook
from pychain.libp2p.keys import PeerId
from pychain.node.config import NodeConfig
from pychain.node.effects import Dial
from pychain.node.events import PeerDown
from pychain.node.requests import AddPeer
from pychain.p2p.channel import Channel, ChannelBase, ChannelError
from pychain.p2p.endpoint import Endpoint
from pychain.p2p.limits import CHANNEL_TIMEOUT_NS, MAX_CHANNEL_HANDSHAKE
from pychain.p2p.states import PeerState
from pychain.sim.host import Host
from pychain.sim.world import World
from pychain.testing.chainspec.network import Network
from pychain.wallet.keys import dev_key
from tests.support.puppet import PeerHarness

RULEBOOK = Rulebook(packaged_spec("dev"))
DNS_ENDPOINT_WITH_PEER_ID = Endpoint.parse(
    "/dns4/node.example/tcp/30700/p2p/12D3KooWPjceQrSwdWXPyLLeABRXmuqt69Rg3sBYbU1Nft9HyQ6X"
)


class ToyChannel(ChannelBase):
    """Each side sends its name and a zero byte, the dialler first. All later bytes are XORed with a constant."""

    def __init__(self, name: str, dialled: bool) -> None:
        self._greeting = name.encode() + b"\0"
        self._output = self._greeting if dialled else b""
        self._dialled = dialled
        self._received = bytearray()
        self.remote: PeerId | None = None

    @property
    def established(self) -> bool:
        return self.remote is not None

    def receive(self, data: bytes) -> bytes:
        if self.remote is not None:
            return _xor(data)
        self._received += data
        name, end, rest = bytes(self._received).partition(b"\0")
        if not end:
            return b""
        if not name.isalpha():
            raise ChannelError("a name is letters")
        self.remote = PeerId(name.decode())
        if not self._dialled:
            self._output = self._greeting
        return _xor(rest)

    def seal(self, plaintext: bytes) -> bytes:
        return _xor(plaintext)

    def output(self) -> bytes:
        output, self._output = self._output, b""
        return output


def _xor(data: bytes) -> bytes:
    return bytes(byte ^ 0x55 for byte in data)


def toy_channel_of(name: str) -> Callable[[bool, Entropy], Channel]:
    return lambda dialled, entropy: ToyChannel(name, dialled)


def start_pair(expected: str | None = None) -> tuple[World, Host, Host]:
    """Returns a world and two hosts with toy channels. `b` dials `a`, and expects the identity `expected` there."""
    world = World(RULEBOOK, seed=3)
    a = world.add(
        "a", mine_to=dev_key(0).public_key, hash_rate=1, config=NodeConfig(RULEBOOK, channel=toy_channel_of("alice"))
    )
    b = world.add("b", config=NodeConfig(RULEBOOK, channel=toy_channel_of("bob")))
    world.start()
    b.ask(AddPeer(Endpoint(a.address, None if expected is None else PeerId(expected))))
    return world, a, b


def test_nodes_sync_over_a_custom_channel_and_learn_identities() -> None:
    world, a, b = start_pair("alice")
    world.run_until(lambda: b.node.queries.tip.height >= 3, 600)
    (peer,) = b.node.queries.peers()
    assert peer.identity == "alice"
    (peer,) = a.node.queries.peers()
    assert peer.identity == "bob"
    assert peer.state is PeerState.READY


def test_unexpected_identity_is_refused_and_redialled() -> None:
    world, a, b = start_pair("carol")
    world.run_for(30)
    assert not list(a.node.queries.peers())
    reasons = [event.reason for event in b.events if isinstance(event, PeerDown)]
    assert len(reasons) > 1
    assert set(reasons) == {"wrong_identity: alice answered, carol was expected"}


def test_node_without_the_channel_does_not_become_a_peer() -> None:
    world = World(RULEBOOK, seed=3)
    a = world.add("a", config=NodeConfig(RULEBOOK, channel=toy_channel_of("alice")))
    b = world.add("b", ["a"])
    world.start()
    world.run_for(60)
    for host in (a, b):
        assert not [peer for peer in host.node.queries.peers() if peer.hello is not None]


NETWORK = Network()


def secured_harness() -> PeerHarness:
    return PeerHarness(NETWORK, config=lambda rulebook: NodeConfig(rulebook, channel=toy_channel_of("alice")))


def test_channel_handshake_has_a_time_limit() -> None:
    harness = secured_harness()
    silent = harness.connect_peer(ready=False)
    harness.wait(CHANNEL_TIMEOUT_NS / 1e9 - 0.1)
    assert silent.closed is None
    harness.wait(0.2)
    assert silent.closed is not None
    assert "no secure channel within 10 s" in silent.closed


def test_channel_handshake_has_a_size_limit() -> None:
    harness = secured_harness()
    endless = harness.connect_peer(ready=False)
    endless.send(b"x" * MAX_CHANNEL_HANDSHAKE)
    assert endless.closed is None
    endless.send(b"x")
    assert endless.closed is not None


@pytest.mark.parametrize("data", [b"\x00\x20", b"GET / HTTP/1.1\r\n\0"])
def test_invalid_channel_handshake_closes_the_connection(data: bytes) -> None:
    harness = secured_harness()
    other = harness.connect_peer(ready=False)
    other.send(data)
    assert other.closed is not None


def test_dial_keeps_all_parts_of_the_endpoint() -> None:
    harness = PeerHarness(NETWORK, config=lambda rulebook: NodeConfig(rulebook, connect=(DNS_ENDPOINT_WITH_PEER_ID,)))
    assert Dial(DNS_ENDPOINT_WITH_PEER_ID) in harness.effects
    (kept,) = harness.node.queries.manual_peers()
    assert str(kept) == str(DNS_ENDPOINT_WITH_PEER_ID)
