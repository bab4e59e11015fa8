"""Nodes behind circuit relays in a simulated network, and third-party peers that ask a node to dial back or to
relay.
"""

from __future__ import annotations

import pytest

from pychain.base.time import NS
from pychain.libp2p.autonat import PROTOCOL as AUTONAT
from pychain.libp2p.autonat import AutonatLink, DialTried
from pychain.libp2p.autonat_v2 import BACK as DIAL_BACK
from pychain.libp2p.connection import SERVICES, Event
from pychain.libp2p.dcutr import PROTOCOL as DCUTR
from pychain.libp2p.dcutr import HolePuncher
from pychain.libp2p.dht_messages import DhtMessage
from pychain.libp2p.dht_messages import Kind as DhtKind
from pychain.libp2p.gossipsub import PROTOCOLS as GOSSIPSUB
from pychain.libp2p.identify import About
from pychain.libp2p.keys import PeerId, peer_id_bytes
from pychain.libp2p.limits import CIRCUIT_S, DIAL_BACK_RATE, MAX_DIALLED_BACK, MAX_PUNCHED_ADDRESSES, RESERVATION_S
from pychain.libp2p.multiaddr import Multiaddr
from pychain.libp2p.protobuf import add_length_prefix
from pychain.libp2p.relay_client import Relayed
from pychain.libp2p.relay_messages import HOP, STOP, HopKind, HopMessage
from pychain.libp2p.yamux import Received, Reset
from pychain.node.config import Libp2pConfig, NodeConfig
from pychain.node.effects import Dial
from pychain.node.events import Notice
from pychain.node.inputs import DialFailed, Moved, PortMapped
from pychain.node.libp2p.dht import PROTOCOL as DHT
from pychain.node.libp2p.relays import MAX_CIRCUITS_OF_RELAYS, PUNCH_RATE
from pychain.node.requests import ReachPeer, Refused
from pychain.p2p.endpoint import Endpoint, RelayedEndpoint
from pychain.p2p.libp2p_channel import PROTOCOL as PEERS
from pychain.p2p.netaddress import NetAddress
from pychain.p2p.secure_channel import channels, libp2p_channels
from pychain.sim.world import World
from tests.libp2p import relayed as relayed_world
from tests.libp2p.pair import connection, identity
from tests.node.test_custom_channel import RULEBOOK
from tests.node.test_libp2p_peers import NETWORK, Libp2pClient, Wire
from tests.support.puppet import Stage, hello

RELAY, TARGET, CALLER = 1, 2, 3
PROTOCOLS = (PEERS, DHT, STOP, AUTONAT)


def a_world(*, relay: bool = True) -> World:
    """Returns a world with a relay, a target that is reachable through it, and a caller."""
    world = World(RULEBOOK, seed=5)
    first = Endpoint(world.address_of("relay"), identity(RELAY).peer_id)
    for number, name in enumerate(("relay", "target", "caller"), 1):
        where = (Multiaddr.parse(str(world.address_of(name))),)
        about = About(agent="test/1", protocols=(*PROTOCOLS, HOP) if number == RELAY else PROTOCOLS, addresses=where)
        foreign = libp2p_channels(identity(number), about)
        relays = (first,) if number == TARGET and relay else ()
        libp2p = Libp2pConfig(identity(number), where, (), relays, serves_relay=number == RELAY)
        channel = channels(identity(number), libp2p=foreign)
        world.add(name, config=NodeConfig(RULEBOOK, channel=channel, other_channel=foreign, libp2p=libp2p))
    world.start()
    return world


def relayed(world: World) -> RelayedEndpoint:
    """Returns the target's endpoint through the relay."""
    relay = Endpoint(world.address_of("relay"), identity(RELAY).peer_id)
    return RelayedEndpoint(relay, identity(TARGET).peer_id)


def peers(world: World, name: str) -> set[PeerId | None]:
    return {peer.identity for peer in world.hosts[name].node.queries.peers() if peer.hello is not None}


def test_relayed_connection_is_upgraded_to_a_direct_one() -> None:
    world = a_world()
    caller, target = world.hosts["caller"], world.hosts["target"]
    world.run_until(lambda: bool(target.node.queries.relayed_addresses()), 10)
    assert [str(each) for each in target.node.queries.relayed_addresses()] == [str(relayed(world))]
    caller.ask(ReachPeer(relayed(world), wanted=True))
    world.run_until(lambda: identity(TARGET).peer_id in peers(world, "caller"), 60)
    assert identity(RELAY).peer_id not in peers(world, "caller"), "the relay is a guest"
    assert [peer.manual for peer in caller.node.queries.peers() if peer.hello is not None] == [True]
    target.crash()
    target.start()
    world.run_until(lambda: identity(TARGET).peer_id not in peers(world, "caller"), 60)
    world.run_until(lambda: identity(TARGET).peer_id in peers(world, "caller"), 200)


def test_reservation_is_renewed_and_ends_with_the_relay() -> None:
    world = a_world()
    queries = world.hosts["target"].node.queries
    world.run_for(RESERVATION_S * 2)
    assert queries.relayed_addresses()
    world.hosts["relay"].crash()
    world.run_until(lambda: not queries.relayed_addresses(), 60)
    world.hosts["relay"].start()
    world.run_until(lambda: bool(queries.relayed_addresses()), 120)


def test_mutual_relays_do_not_exchange_address_updates_forever() -> None:
    """Each node is the other's relay, so each address update of one node could cause an update of the other."""
    world = World(RULEBOOK, seed=5)
    endpoints = {
        number: Endpoint(world.address_of(name), identity(number).peer_id) for number, name in ((1, "a"), (2, "b"))
    }
    for number, name in ((1, "a"), (2, "b")):
        about = About(protocols=(*PROTOCOLS, HOP))
        foreign = libp2p_channels(identity(number), about)
        libp2p = Libp2pConfig(identity(number), relays=(endpoints[3 - number],), serves_relay=True)
        channel = channels(identity(number), libp2p=foreign)
        world.add(name, config=NodeConfig(RULEBOOK, channel=channel, other_channel=foreign, libp2p=libp2p))
    world.start()
    world.run_for(5)
    a, b = [host.node.queries for host in world.hosts.values()]
    assert a.relayed_addresses()
    assert b.relayed_addresses()
    before = a.received().bytes
    world.run_for(5)
    assert a.received().bytes == before


def test_reach_peer_requests_are_answered() -> None:
    world = a_world(relay=False)
    caller, wanted = world.hosts["caller"], relayed(world)
    answers = []
    for is_wanted in (False, True, True, False):
        number = caller.ask(ReachPeer(wanted, is_wanted))
        world.run_for(1)
        answer = caller.answers[number]
        answers.append(answer.code if isinstance(answer, Refused) else answer)
    assert answers == ["not-found", None, "already-added", None]
    notices = [event.text for event in caller.events if isinstance(event, Notice)]
    assert any("no reservation" in text for text in notices)


class AutonatClient(Libp2pClient):
    """A libp2p peer that asks the node whether it can be dialled."""

    def __init__(self, stage: Stage, number: int = 3) -> None:
        self.link: AutonatLink | None = None
        self.answers: list[bool | None] = []
        super().__init__(stage, number, About(protocols=(AUTONAT,)))

    def on_event(self, event: Event) -> None:
        if self.link is None:
            self.link = AutonatLink(self.connection)
        self.answers += [told.reached for told in self.link.take(event) or () if isinstance(told, DialTried)]

    def ask(self, *addresses: str) -> list[Dial]:
        """Request a dial-back. Returns the dials that the node makes for it."""
        assert self.link is not None
        before = len(self.stage.effects)
        self.link.ask(self.connection.remote or PeerId(""), map(Multiaddr.parse, addresses))
        self.exchange()
        return [effect for effect in self.stage.effects[before:] if isinstance(effect, Dial)]


def a_stage() -> Stage:
    about = About(protocols=(PEERS, AUTONAT))
    channel = channels(identity(1), libp2p=libp2p_channels(identity(1), about))
    libp2p = Libp2pConfig(identity(1))
    return Stage(NETWORK, config=lambda rulebook: NodeConfig(rulebook, channel=channel, libp2p=libp2p))


def test_dial_back_goes_only_to_the_requesting_host() -> None:
    client = AutonatClient(a_stage())
    own = f"/ip4/{client.wire.address.host}/tcp"
    assert not client.ask("/ip4/198.51.100.1/tcp/4001", "/dns4/victim.example/tcp/4001", f"{own}/22")
    assert client.answers == [None]
    dials = client.ask("/ip4/198.51.100.1/tcp/4001", *[f"{own}/{4001 + number}" for number in range(20)])
    assert {dial.endpoint.address.host for dial in dials} == {client.wire.address.host}
    assert len(dials) == MAX_DIALLED_BACK
    for dial in dials:
        assert not dial.from_listener, "that could get through a router by accident"
        client.stage.deliver(DialFailed(dial.endpoint, "refused"))
    client.exchange()
    assert client.answers == [None, False]


def test_dial_back_requests_are_rate_limited() -> None:
    client = AutonatClient(a_stage())
    dialled = 0
    for number in range(DIAL_BACK_RATE.burst + 5):
        dials = client.ask(f"/ip4/{client.wire.address.host}/tcp/{4001 + number}")
        dialled += len(dials)
        for dial in dials:
            client.stage.deliver(DialFailed(dial.endpoint, "refused"))
    assert dialled == DIAL_BACK_RATE.burst
    client.stage.wait(DIAL_BACK_RATE.period_ns / NS + 1)


@pytest.mark.parametrize("reached", [True, False])
def test_unreachable_node_reserves_a_relay(reached: bool) -> None:
    """The relay is a bootstrap peer that also tries to dial the node."""
    world = World(RULEBOOK, seed=5)
    first = Endpoint(world.address_of("relay"), identity(RELAY).peer_id)
    for number, name in enumerate(("relay", "target"), 1):
        where = (Multiaddr.parse(str(world.address_of(name))),)
        about = About(protocols=(*PROTOCOLS, HOP), addresses=where)
        foreign = libp2p_channels(identity(number), about)
        libp2p = Libp2pConfig(identity(number), where, (first,) if number == TARGET else (), (), number == RELAY)
        channel = channels(identity(number), libp2p=foreign)
        config = NodeConfig(RULEBOOK, channel=channel, other_channel=foreign, libp2p=libp2p)
        world.add(name, config=config)
    world.start()
    if not reached:
        world.hosts["target"].feed(PortMapped(9999))  # nothing listens on this port
    world.run_for(300)
    target = world.hosts["target"]
    assert bool(target.node.queries.relayed_addresses()) is not reached
    target.feed(PortMapped(target.address.port))
    target.feed(Moved((target.address,)))
    world.run_until(lambda: not target.node.queries.relayed_addresses(), 200)  # not after 15 minutes


def test_every_stream_is_served_or_reset_on_each_connection() -> None:
    protocols = (*PROTOCOLS, *GOSSIPSUB, HOP, DIAL_BACK)
    channel = channels(identity(1), libp2p=libp2p_channels(identity(1), About(protocols=protocols)))
    libp2p = Libp2pConfig(identity(1), serves_relay=True)
    stage = Stage(NETWORK, config=lambda rulebook: NodeConfig(rulebook, channel=channel, libp2p=libp2p))
    asked = {
        PEERS: hello(NETWORK.genesis_hash, nonce=77),
        HOP: add_length_prefix(HopMessage(HopKind.RESERVE).encode()),
        DHT: add_length_prefix(DhtMessage(DhtKind.FIND_NODE, peer_id_bytes(identity(3).peer_id)).encode()),
        STOP: b"",
        AUTONAT: add_length_prefix(b""),
        DIAL_BACK: add_length_prefix(b""),
    }
    programs = [Libp2pClient(stage) for _ in range(3)]
    for program in programs:
        for protocol, message in asked.items():
            stream = program.connection.open(protocol)
            assert stream is not None
            program.connection.send(stream, message)
            program.exchange()
            answers = [event for event in program.events if isinstance(event, Received | Reset)]
            assert stream in [event.stream for event in answers], protocol


class Rendezvous:
    """A relay at which a node has a reservation, and a third-party peer that uses the relay."""

    def __init__(self) -> None:
        host = Endpoint(NetAddress("203.0.0.1", 30700), identity(relayed_world.RELAY).peer_id)
        foreign = libp2p_channels(identity(TARGET), About(protocols=PROTOCOLS))
        libp2p = Libp2pConfig(identity(TARGET), relays=(host,))
        self.stage = Stage(
            NETWORK, config=lambda rulebook: NodeConfig(rulebook, other_channel=foreign, libp2p=libp2p, listen_port=1)
        )
        self.relay = relayed_world.Relay()
        self.caller = self.relay.add(7)
        self.wire = self.stage.connect(Wire, inbound=False, ready=False)
        assert self.wire.address == host.address
        self.end = connection(relayed_world.RELAY, False, HOP)
        """The relay's end of its connection with the node."""
        self.carry()

    def carry(self) -> None:
        """Exchange bytes until no side has any to send."""
        self.relay.carry()
        while (sent := self.end.output()) or self.wire.raw:
            self.wire.send(sent)
            received, self.wire.raw = self.wire.raw, b""
            for event in self.end.receive(received):
                self.relay.server.take(self.end, "", event, self.relay.now)
            self.relay.carry()

    def reach(self) -> None:
        self.caller.client.connect(identity(TARGET).peer_id)
        self.carry()


def test_relayed_connection_carries_no_other_protocols() -> None:
    rendezvous = Rendezvous()
    rendezvous.reach()
    ((end),) = relayed_world.ends(rendezvous.caller)
    assert end.about.protocols == (*SERVICES, DCUTR)
    refused = [end.open(protocol) for protocol in (PEERS, GOSSIPSUB[0], DHT, HOP, STOP, AUTONAT)]
    rendezvous.caller.client.flush()
    rendezvous.carry()
    events = [event for each in rendezvous.caller.events_of(Relayed) for event in each.events]
    assert [event.stream for event in events if isinstance(event, Reset)] == refused


def test_relayed_connections_are_limited_in_number_and_time() -> None:
    rendezvous = Rendezvous()
    for _ in range(MAX_CIRCUITS_OF_RELAYS + 2):
        rendezvous.reach()
    assert len(rendezvous.caller.client.circuits) == MAX_CIRCUITS_OF_RELAYS
    for _ in range(CIRCUIT_S // 10 + 1):
        rendezvous.stage.wait(10)
        rendezvous.carry()
    assert not rendezvous.caller.client.circuits, "the node ends them after their time, whatever the relay does"


def test_hole_punching_dials_are_rate_limited() -> None:
    """Each relayed peer names a public address, which may belong to a third party."""
    rendezvous = Rendezvous()
    for number in range(PUNCH_RATE.burst + 2):
        rendezvous.caller.listens = Multiaddr.parse(f"/ip4/198.51.100.1/tcp/{4001 + number}")
        rendezvous.reach()
        (circuit,) = rendezvous.caller.client.circuits.values()
        rendezvous.caller.client.part(circuit)
        rendezvous.carry()
    dials = [effect.endpoint.address.port for effect in rendezvous.stage.effects if isinstance(effect, Dial)]
    assert [port for port in dials if port < 30700] == list(range(4001, 4001 + PUNCH_RATE.burst))


def test_hole_punching_dials_few_addresses_per_peer() -> None:
    rendezvous = Rendezvous()
    rendezvous.reach()
    (end,) = relayed_world.ends(rendezvous.caller)
    puncher = HolePuncher(end, [Multiaddr.parse(f"/ip4/198.51.100.1/tcp/{port}") for port in (22, *range(4001, 4100))])
    for event in [event for each in rendezvous.caller.events_of(Relayed) for event in each.events]:
        puncher.take(event, 0)
    for _ in range(4):
        rendezvous.caller.events.clear()
        rendezvous.caller.client.flush()
        rendezvous.carry()
        for event in [event for each in rendezvous.caller.events_of(Relayed) for event in each.events]:
            puncher.take(event, 0)
    rendezvous.stage.wait(1)
    dials = [effect for effect in rendezvous.stage.effects if isinstance(effect, Dial) and effect.as_listener]
    assert [dial.endpoint.address.port for dial in dials] == list(range(4001, 4001 + MAX_PUNCHED_ADDRESSES))
