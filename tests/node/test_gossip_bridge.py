"""The gossipsub bridge: a peer that supports only gossipsub receives blocks, and publishes blocks and transactions."""

from __future__ import annotations

import pytest

from pychain.base.entropy import Random
from pychain.base.time import seconds
from pychain.chain.block import decode_block
from pychain.chain.header import decode_header
from pychain.libp2p.connection import Event
from pychain.libp2p.gossip_link import GossipLink
from pychain.libp2p.gossipsub import PROTOCOLS, Arrived, Gossipsub, Verdict
from pychain.libp2p.identify import About
from pychain.node.config import Libp2pConfig, NodeConfig
from pychain.node.inputs import BlockMined
from pychain.node.libp2p.gossip_bridge import block_message, message_id, topics
from pychain.p2p.buckets import Buckets
from pychain.p2p.libp2p_channel import PROTOCOL
from pychain.p2p.libp2p_peers import MAX_CONNECTIONS_PER_GUEST, MAX_GUESTS
from pychain.p2p.limits import CHANNEL_TIMEOUT_NS
from pychain.p2p.messages import STANDARD, CompactBlock, Prefilled
from pychain.p2p.secure_channel import channels, libp2p_channels
from pychain.testing.chainspec.forge import Forged, genesis
from tests.libp2p.pair import identity
from tests.node.test_libp2p_peers import NETWORK, Libp2pClient
from tests.support.puppet import PeerHarness, forge_chain

BLOCKS_TOPIC, TXS_TOPIC = topics(NETWORK.genesis_hash)


def bridge_node() -> PeerHarness:
    libp2p_channel = libp2p_channels(identity(1), About(agent="test/1", protocols=(PROTOCOL, *PROTOCOLS)))
    return PeerHarness(
        NETWORK,
        config=lambda rulebook: NodeConfig(
            rulebook, channel=channels(identity(1), libp2p=libp2p_channel), libp2p=Libp2pConfig(identity(1))
        ),
    )


class GossipGuest(Libp2pClient):
    """A libp2p peer that supports gossipsub but not the peer protocol."""

    def __init__(self, harness: PeerHarness, number: int = 3, settling_s: int = 3) -> None:
        self.router = Gossipsub(identity(number), Random(number), message_id)
        self.link: GossipLink | None = None
        self.arrived: list[Arrived] = []
        super().__init__(harness, number, About(agent="guest", protocols=PROTOCOLS))
        for topic in (BLOCKS_TOPIC, TXS_TOPIC):
            self.router.subscribe(topic, harness.mono_ns)
        self.wait(settling_s)

    def on_event(self, event: Event) -> None:
        if self.link is None:
            self.link = GossipLink(self.connection, self.router, "host", outbound=True)
        for result in self.link.take(event, self.harness.mono_ns) or ():
            if isinstance(result, Arrived):
                self.arrived.append(result)
                self.router.judge(result.identifier, Verdict.ACCEPT)

    def wait(self, duration_s: int) -> None:
        """Let time pass for the node and for the guest."""
        for _ in range(duration_s):
            self.router.poll(self.harness.mono_ns)
            self.exchange()
            self.harness.wait(1)
        self.exchange()

    def exchange(self) -> None:
        super().exchange()
        while output := self.router.output():
            for _, data in output:
                assert self.link is not None
                self.link.send(data)
            super().exchange()

    def publish(self, topic: str, data: bytes) -> None:
        self.router.publish(topic, data, self.harness.mono_ns)
        self.exchange()


def gossip_message(block: Forged) -> bytes:
    return block_message(decode_block(block.raw))


def test_guest_stays_connected_and_receives_new_blocks() -> None:
    harness = bridge_node()
    guest = GossipGuest(harness)
    guest.wait(CHANNEL_TIMEOUT_NS // seconds(1) + 5)
    assert guest.wire.closed is None
    (block,) = forge_chain(NETWORK, genesis(NETWORK), 1)
    harness.deliver(BlockMined(block.raw))
    guest.wait(2)
    assert [(each.topic, each.data) for each in guest.arrived] == [(BLOCKS_TOPIC, gossip_message(block))]
    assert decode_header(guest.arrived[0].data[:80]).hash == block.hash


def test_reconnected_guest_receives_blocks_whichever_connection_dies() -> None:
    """The guest's link dies without a close, and it reconnects as a new process with the same identity. The node cannot
    know which connection is dead until that connection times out.
    """
    harness = bridge_node()
    blocks = iter(forge_chain(NETWORK, genesis(NETWORK), 3))

    def receives_next_block(guest: GossipGuest) -> bool:
        guest.arrived.clear()
        harness.deliver(BlockMined(next(blocks).raw))
        guest.wait(2)
        return len(guest.arrived) == 1

    silent, reconnected = GossipGuest(harness), GossipGuest(harness)
    assert silent.wire.closed is None
    assert receives_next_block(reconnected)
    harness.closed(silent.wire, "nobody answers")
    assert receives_next_block(reconnected)
    third = GossipGuest(harness)
    harness.closed(third.wire, "it leaves")
    assert receives_next_block(reconnected), "the node falls back to the older connection"


def test_published_block_is_connected_and_forwarded_once() -> None:
    harness = bridge_node()
    publisher, other = GossipGuest(harness, 3), GossipGuest(harness, 4)
    (block,) = forge_chain(NETWORK, genesis(NETWORK), 1)
    publisher.publish(BLOCKS_TOPIC, gossip_message(block))
    assert harness.node.queries.tip.hash == block.hash
    for _ in range(3):
        publisher.wait(1)
        other.wait(1)
    assert [each.data for each in other.arrived] == [gossip_message(block)]
    assert publisher.arrived == [], "the block is not sent back to its publisher"


@pytest.mark.parametrize("invalid_part", ["header", "compact block", "garbage"])
def test_invalid_message_is_not_forwarded_and_lowers_the_score(invalid_part: str) -> None:
    harness = bridge_node()
    publisher, other = GossipGuest(harness, 3), GossipGuest(harness, 4)
    (block,) = forge_chain(NETWORK, genesis(NETWORK), 1)
    valid = gossip_message(block)
    publisher.publish(
        BLOCKS_TOPIC, {"header": valid[:68] + bytes(12), "compact block": valid[:-9], "garbage": b"x"}[invalid_part]
    )
    other.wait(2)
    assert other.arrived == []
    bridge = harness.node._parts.bridge
    assert bridge is not None
    assert bridge._router.scores.score(identity(3).peer_id) < 0


@pytest.mark.parametrize("lie", ["wrong body", "no body"])
def test_wrong_or_missing_body_does_not_hide_the_right_one(lie: str) -> None:
    harness = bridge_node()
    liar, honest = GossipGuest(harness, 3), GossipGuest(harness, 4)
    (block,) = forge_chain(NETWORK, genesis(NETWORK), 1)
    wrong = STANDARD.encode(CompactBlock(block.header, 0, b"", (Prefilled(0, b"wrong"),)))
    liar.publish(BLOCKS_TOPIC, block.header + (wrong if lie == "wrong body" else b""))
    honest.publish(BLOCKS_TOPIC, gossip_message(block))
    assert harness.node.queries.tip.hash == block.hash
    assert block.header + wrong not in [each.data for each in honest.arrived]


def test_rate_limited_message_is_still_accepted_from_another_guest(monkeypatch: pytest.MonkeyPatch) -> None:
    harness = bridge_node()
    flooder, honest = GossipGuest(harness, 3), GossipGuest(harness, 4)
    (block,) = forge_chain(NETWORK, genesis(NETWORK), 1)
    with monkeypatch.context() as patch:
        patch.setattr(Buckets, "allow", lambda *_: False)
        flooder.publish(BLOCKS_TOPIC, gossip_message(block))
    assert harness.node.queries.tip.height == 0
    honest.publish(BLOCKS_TOPIC, gossip_message(block))
    assert harness.node.queries.tip.hash == block.hash


def test_reconnecting_guest_cannot_use_up_the_guest_slots() -> None:
    """All connections have the same identity, so only the newest ones stay open."""
    harness = bridge_node()
    guests = [GossipGuest(harness, settling_s=0) for _ in range(MAX_GUESTS + 1)]
    assert [guest.wire.closed is None for guest in guests] == [
        guest in guests[-MAX_CONNECTIONS_PER_GUEST:] for guest in guests
    ]
    assert GossipGuest(harness, 4).wire.closed is None


def test_number_of_guests_is_limited() -> None:
    harness = bridge_node()
    guests = [GossipGuest(harness, 10 + number, settling_s=0) for number in range(MAX_GUESTS + 1)]
    assert [guest.wire.closed is None for guest in guests] == [True] * MAX_GUESTS + [False]
