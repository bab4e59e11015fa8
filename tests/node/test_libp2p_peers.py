"""Whole nodes with libp2p peers: syncing over libp2p, floods from third-party peers, and how a peer learns why it is
disconnected.
"""

from __future__ import annotations

from typing import Any

import pytest

from pychain.libp2p.connection import Connection, Event, PingAnswered, StreamReady
from pychain.libp2p.identify import About
from pychain.libp2p.limits import OVERHEAD_RATE
from pychain.libp2p.multiaddr import Multiaddr
from pychain.libp2p.yamux import Ended, GoAway, Received, Reset
from pychain.node.config import NodeConfig
from pychain.node.inputs import BlockMined, BytesDrained
from pychain.node.requests import AddPeer
from pychain.p2p.endpoint import Endpoint
from pychain.p2p.framing import FrameReader
from pychain.p2p.libp2p_channel import PROTOCOL
from pychain.p2p.limits import CHANNEL_TIMEOUT_NS, UNSENT_PAUSE
from pychain.p2p.messages import STANDARD, Goodbye, Hello
from pychain.p2p.netaddress import NetAddress
from pychain.p2p.secure_channel import channels, libp2p_channels
from pychain.p2p.states import PeerState
from pychain.sim.entropy import SeededEntropy
from pychain.sim.world import World
from pychain.testing.chainspec.forge import genesis
from pychain.testing.chainspec.network import Network
from pychain.wallet.keys import dev_key
from tests.libp2p.pair import identity
from tests.node.test_custom_channel import RULEBOOK
from tests.support.puppet import BLOCK, PeerHarness, Puppet, forge_chain, hello, message

NETWORK = Network()


def config(number: int, *, dials_libp2p: bool = False) -> NodeConfig:
    libp2p_channel = libp2p_channels(identity(number), About(agent=f"test/{number}", protocols=(PROTOCOL,)))
    native = channels(identity(number), libp2p=libp2p_channel)
    return NodeConfig(RULEBOOK, channel=libp2p_channel if dials_libp2p else native, other_channel=libp2p_channel)


def test_nodes_sync_over_libp2p() -> None:
    world = World(RULEBOOK, seed=3)
    miner = {"mine_to": dev_key(0).public_key, "hash_rate": 1}
    a = world.add("a", **miner, config=config(1))  # type: ignore[arg-type]
    b = world.add("b", config=config(2, dials_libp2p=True))
    world.start()
    b.ask(AddPeer(Endpoint(a.address, identity(1).peer_id)))
    world.run_until(lambda: b.node.queries.tip.height >= 30, 6000)
    (peer,) = a.node.queries.peers()
    assert (peer.state, peer.identity, peer.channel.transport) == (PeerState.READY, identity(2).peer_id, "libp2p")
    assert PROTOCOL in peer.channel.protocols


def test_libp2p_only_node_is_redialled_with_libp2p() -> None:
    world = World(RULEBOOK, seed=3)
    a = world.add("a", config=config(1, dials_libp2p=True))  # its listener's channel is libp2p's too
    b = world.add("b", config=config(2))
    world.start()
    b.ask(AddPeer(Endpoint(a.address)))
    world.run_until(lambda: any(peer.hello for peer in b.node.queries.peers()), 30)
    (peer,) = b.node.queries.peers()
    assert peer.channel.transport == "libp2p"


class RawPuppet(Puppet):
    """A connection that buffers the raw bytes that the node sends."""

    def __init__(self, harness: PeerHarness, peer: int, address: NetAddress, inbound: bool) -> None:
        super().__init__(harness, peer, address, inbound)
        self.raw = b""

    def receive(self, data: bytes) -> None:
        self.harness.deliver(BytesDrained(self.peer, len(data)))
        self.raw += data


class Libp2pClient:
    """A third-party libp2p peer that is connected to a real node."""

    def __init__(self, harness: PeerHarness, number: int = 3, about: About | None = None) -> None:
        self.harness = harness
        self.wire = harness.connect(RawPuppet, ready=False)
        about = about or About(agent="stranger")
        self.connection = Connection(identity(number), True, SeededEntropy(number, "stranger"), about)
        self.events: list[Event] = []
        self.exchange()

    def exchange(self) -> None:
        """Exchange bytes until neither side has any to send."""
        while (sent := self.connection.output()) or self.wire.raw:
            self.wire.send(sent)
            received, self.wire.raw = self.wire.raw, b""
            for event in self.connection.receive(received):
                self.on_event(event)

    def on_event(self, event: Event) -> None:
        """Handle an event of the connection."""
        self.events.append(event)

    def open_peer_stream(self, **fields: Any) -> int:
        """Open the stream of the peer protocol and send hello on it."""
        stream = self.connection.open(PROTOCOL)
        assert stream is not None
        self.connection.send(stream, hello(NETWORK.genesis_hash, nonce=77, **fields))
        self.exchange()
        return stream


def libp2p_node() -> PeerHarness:
    return PeerHarness(NETWORK, config=lambda rulebook: NodeConfig(rulebook, channel=config(1).channel))


def test_third_party_libp2p_client_becomes_a_full_peer() -> None:
    harness = libp2p_node()
    client = Libp2pClient(harness)
    stream = client.open_peer_stream()
    assert StreamReady(stream, PROTOCOL, False) in client.events
    received = b"".join([event.data for event in client.events if isinstance(event, Received)])
    first = next(FrameReader(4096).feed(received))
    assert isinstance(STANDARD.decode(first), Hello)
    (peer,) = harness.node.queries.peers()
    assert (peer.state, peer.identity) == (PeerState.READY, identity(3).peer_id)
    assert client.connection.about.observed == Multiaddr.parse(str(client.wire.address))


def test_second_peer_protocol_stream_is_reset() -> None:
    client = Libp2pClient(libp2p_node())
    client.open_peer_stream()
    second = client.open_peer_stream()
    assert client.events[-1] == Reset(second)
    assert client.wire.closed is None


def test_connection_without_the_peer_protocol_times_out() -> None:
    harness = libp2p_node()
    client = Libp2pClient(harness)
    client.connection.ping()
    client.exchange()
    assert PingAnswered() in client.events
    harness.wait(CHANNEL_TIMEOUT_NS / 1e9 + 1)
    assert client.wire.closed is not None
    assert "10 s" in client.wire.closed


def test_disconnected_libp2p_peer_receives_the_reason() -> None:
    """The reason is sent as yamux's Go Away, which every libp2p implementation understands."""
    harness = libp2p_node()
    idle, faulty = Libp2pClient(harness), Libp2pClient(harness, 4)
    stream = faulty.open_peer_stream()
    faulty.events.clear()
    faulty.connection.send(stream, bytes(8))
    faulty.exchange()
    harness.wait(CHANNEL_TIMEOUT_NS / 1e9 + 1)
    idle.exchange()
    assert (idle.connection.farewell, faulty.connection.farewell) == (GoAway.NORMAL, GoAway.PROTOCOL_ERROR)
    received = b"".join([event.data for event in faulty.events if isinstance(event, Received)])
    assert isinstance(STANDARD.decode(next(FrameReader(4096).feed(received))), Goodbye), "a goodbye comes first"
    assert faulty.events[-1] == Ended(stream)


def test_closing_the_stream_disconnects_the_peer() -> None:
    client = Libp2pClient(libp2p_node())
    client.connection.close(client.open_peer_stream())
    client.exchange()
    assert client.wire.closed is not None
    assert "the stream was closed" in client.wire.closed


@pytest.mark.parametrize("flood", ["streams", "pings"])
def test_flood_of_small_frames_disconnects_the_peer(flood: str) -> None:
    harness = libp2p_node()
    client = Libp2pClient(harness)
    client.open_peer_stream()
    for _ in range(100 + OVERHEAD_RATE.burst // 20):
        for _ in range(20):
            if flood == "pings":
                client.connection.ping()
            elif (stream := client.connection.open("/nothing/1")) is not None:
                client.connection.reset(stream)
        client.exchange()
    assert client.wire.closed is not None
    assert "more messages than allowed" in client.wire.closed


def test_serving_pauses_when_the_peers_window_is_full() -> None:
    """The peer requests blocks, but never extends yamux's initial window."""
    harness = libp2p_node()
    blocks = forge_chain(NETWORK, genesis(NETWORK), 40)
    for block in blocks:
        harness.deliver(BlockMined(block.raw))
    client = Libp2pClient(harness)
    stream = client.open_peer_stream()
    want = message("want", BLOCK, [block.hash for block in blocks])
    (peer,) = harness.node.queries.peers()
    max_buffered = 0
    for _ in range(200):
        client.connection.send(stream, want)
        client.exchange()
        max_buffered = max(max_buffered, peer.channel.held)
    assert 0 < max_buffered < UNSENT_PAUSE + harness.frame_limit
    assert client.wire.closed is None
