"""Where a node says that it is reached: what libp2p programs hear of a node behind a router, and when it changes."""

from __future__ import annotations

import pytest

from pychain.libp2p.dht_messages import DhtMessage, Kind
from pychain.libp2p.identify import About
from pychain.libp2p.multiaddr import Multiaddr
from pychain.libp2p.protobuf import add_length_prefix, pop_prefixed
from pychain.libp2p.yamux import Received
from pychain.node.config import Libp2pConfig, NodeConfig
from pychain.node.inputs import Moved, PortMapped
from pychain.node.libp2p.dht import PROTOCOL, network_name
from pychain.p2p.advertised_addresses import AdvertisedAddresses
from pychain.p2p.netaddress import NetAddress
from pychain.p2p.secure_channel import channels, libp2p_channels
from tests.libp2p.pair import identity
from tests.node.test_libp2p_peers import NETWORK, Foreigner
from tests.support.puppet import Stage

INNER = Multiaddr.parse("/ip4/10.0.1.2/tcp/30700")
OUTER = Multiaddr.parse("/ip4/5.10.0.9/tcp/30700")
GENESIS = NETWORK.genesis_hash


def a_node(*, external: tuple[NetAddress, ...] = ()) -> Stage:
    """A node that knows only its address behind the router."""
    whereabouts = AdvertisedAddresses(identity(1), (INNER,), 5)
    about = About(version=network_name(GENESIS), protocols=(PROTOCOL,))
    channel = channels(identity(1), libp2p=libp2p_channels(identity(1), about, whereabouts))
    bootstrap = Libp2pConfig(identity(1), (INNER,), whereabouts=whereabouts)
    return Stage(
        NETWORK,
        config=lambda rulebook: NodeConfig(
            rulebook, listen_port=30700, channel=channel, libp2p=bootstrap, external=external
        ),
    )


class Caller(Foreigner):
    """A public program that has dialled the node at its router's address."""

    def talk(self) -> None:
        self.connection.observed = OUTER
        super().talk()

    def told(self) -> tuple[tuple[Multiaddr, ...], tuple[Multiaddr, ...] | None]:
        """The addresses in identify, and those in the signed record."""
        self.talk()
        about = self.connection.about
        return about.addresses, None if about.record is None else about.record.addresses


def test_a_caller_hears_the_address_that_it_dialled() -> None:
    """It is not signed: the caller could have made it up, and show it to others."""
    assert Caller(a_node()).told() == ((OUTER,), None)


def test_a_forwarded_port_is_signed_and_told_at_once() -> None:
    stage = a_node()
    caller = Caller(stage)
    stage.feed(PortMapped(30701, "5.10.0.9"))
    forwarded = (Multiaddr.parse("/ip4/5.10.0.9/tcp/30701"),)
    assert caller.told() == (forwarded, forwarded)
    assert Caller(stage, 4).told() == (forwarded, forwarded)


@pytest.mark.parametrize("host", ["203.0.113.5", "node.example", "pychain" * 8 + ".onion"])
def test_the_operator_s_address_is_there_from_the_start(host: str) -> None:
    address = NetAddress(host, 9000)
    stage = a_node(external=(address,))
    named = (Multiaddr.parse(str(address)),)
    assert Caller(stage).told() == (named, named)


def test_who_speaks_ipv4_is_not_left_with_an_ipv6_address() -> None:
    """Many homes have both, and only the first behind a router that translates."""
    stage = a_node()
    public = NetAddress("2001:db8::7", 30700)
    stage.feed(Moved((NetAddress("10.0.1.2", 30700), public)))
    assert Caller(stage).told() == ((OUTER, Multiaddr.parse(str(public))), None)


def test_another_line_has_other_addresses() -> None:
    stage = a_node()
    caller = Caller(stage)
    public = NetAddress("203.0.113.8", 30700)
    stage.feed(Moved((NetAddress("192.168.0.5", 30700), public)))
    assert caller.told() == ((Multiaddr.parse(str(public)),),) * 2


def test_the_dht_tells_a_program_the_address_that_it_sees() -> None:
    caller = Caller(a_node())
    stream = caller.connection.open(PROTOCOL)
    assert stream is not None
    question = DhtMessage(Kind.FIND_NODE, identity(1).public_key.multihash)
    caller.connection.send(stream, add_length_prefix(question.encode()))
    caller.talk()
    (answer,) = [event.data for event in caller.events if isinstance(event, Received) and event.stream == stream]
    encoded = pop_prefixed(bytearray(answer), 65536)
    assert encoded is not None
    (ours,) = DhtMessage.decode(encoded).closer
    assert (ours.peer, ours.addresses) == (identity(1).peer_id, (OUTER,))
