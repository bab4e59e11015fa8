"""Tests of gossipsub on one connection, with a peer that sends early or breaks the rules."""

from __future__ import annotations

from pychain.base.entropy import Random
from pychain.libp2p.connection import PingAnswered
from pychain.libp2p.gossip_link import GossipLink
from pychain.libp2p.gossipsub import PROTOCOLS, Gossipsub
from pychain.libp2p.limits import MAX_RPC
from pychain.libp2p.protobuf import add_length_prefix, varint
from pychain.libp2p.pubsub import Rpc
from pychain.libp2p.yamux import Reset
from tests.libp2p.pair import Pair, identity

TOPIC = "news"


class Listener:
    """Our router, at the listening end of a peer's connection."""

    def __init__(self) -> None:
        self.pair = Pair.supporting(*PROTOCOLS)
        self.router = Gossipsub(identity(2), Random(1))
        self.router.subscribe(TOPIC, 0)
        self.link = GossipLink(self.pair.other, self.router, "host", outbound=False)

    def deliver_all(self) -> None:
        while events := self.pair.deliver_all()[1]:
            for event in events:
                self.link.take(event, 0)

    def send_from_peer(self, data: bytes) -> int:
        """Makes the peer send these bytes on a new stream."""
        stream = self.pair.one.open(PROTOCOLS[0])
        assert stream is not None
        self.pair.one.send(stream, data)
        return stream


def test_peer_may_send_before_our_stream_is_open() -> None:
    listener = Listener()
    handshake_events = listener.pair.deliver_all()[1]
    listener.send_from_peer(add_length_prefix(Rpc(subscriptions=[(TOPIC, True)]).encode()))
    # The link gets the peer's subscription before the events of the handshake.
    for event in listener.pair.deliver_all()[1] + handshake_events:
        listener.link.take(event, 0)
    listener.deliver_all()
    assert listener.router.meshes.subscribers(TOPIC) == [identity(1).peer_id]


def test_oversized_rpc_resets_only_its_stream() -> None:
    listener = Listener()
    listener.deliver_all()
    # The peer sends a malformed RPC, and then the length prefix of an oversized one.
    stream = listener.send_from_peer(add_length_prefix(b"\xff") + varint(MAX_RPC + 1))
    listener.deliver_all()
    listener.pair.one.ping()
    listener.deliver_all()
    assert Reset(stream) in listener.pair.events[0]
    assert PingAnswered() in listener.pair.events[0]
    listener.send_from_peer(add_length_prefix(Rpc(subscriptions=[(TOPIC, True)]).encode()))
    listener.deliver_all()
    assert listener.router.meshes.subscribers(TOPIC) == [identity(1).peer_id]
