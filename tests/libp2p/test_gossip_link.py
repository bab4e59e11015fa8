"""A connection's part in gossipsub, at the hands of a program that is faster than we are, or breaks the rules."""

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
    """Our router at the other end of a program's connection."""

    def __init__(self) -> None:
        self.pair = Pair.speaking(*PROTOCOLS)
        self.router = Gossipsub(identity(2), Random(1))
        self.router.subscribe(TOPIC, 0)
        self.link = GossipLink(self.pair.other, self.router, "host", outbound=False)

    def settle(self) -> None:
        while events := self.pair.carry()[1]:
            for event in events:
                self.link.take(event, 0)

    def say(self, data: bytes) -> int:
        """The program sends this on a new stream."""
        stream = self.pair.one.open(PROTOCOLS[0])
        assert stream is not None
        self.pair.one.send(stream, data)
        return stream


def test_a_program_may_speak_before_our_stream_stands() -> None:
    listener = Listener()
    early = listener.pair.carry()[1]
    listener.say(add_length_prefix(Rpc(subscriptions=[(TOPIC, True)]).encode()))
    for event in listener.pair.carry()[1] + early:
        listener.link.take(event, 0)
    listener.settle()
    assert listener.router.meshes.subscribers(TOPIC) == [identity(1).peer_id]


def test_an_rpc_without_end_costs_its_stream_alone() -> None:
    listener = Listener()
    listener.settle()
    stream = listener.say(add_length_prefix(b"\xff") + varint(MAX_RPC + 1))
    listener.settle()
    listener.pair.one.ping()
    listener.settle()
    assert Reset(stream) in listener.pair.told[0]
    assert PingAnswered() in listener.pair.told[0]
    listener.say(add_length_prefix(Rpc(subscriptions=[(TOPIC, True)]).encode()))
    listener.settle()
    assert listener.router.meshes.subscribers(TOPIC) == [identity(1).peer_id]
