"""Nodes in the DHT: what libp2p peers learn from them, and how they find each other."""

from __future__ import annotations

import pytest

from pychain.base.entropy import Random
from pychain.chain.spec import packaged_spec
from pychain.consensus.rulebook import Rulebook
from pychain.libp2p.connection import Event
from pychain.libp2p.identify import About
from pychain.libp2p.kademlia import Kademlia, key_of
from pychain.libp2p.kademlia_link import KademliaLink
from pychain.libp2p.keys import PeerId
from pychain.libp2p.multiaddr import Multiaddr
from pychain.node.config import Libp2pConfig, NodeConfig
from pychain.node.libp2p.dht import PROTOCOL, DhtMember, network_name, provided_names
from pychain.p2p.endpoint import Endpoint
from pychain.p2p.handshake import LIBP2P_SERVICE
from pychain.p2p.libp2p_channel import PROTOCOL as PEERS
from pychain.p2p.secure_channel import channels, libp2p_channels
from pychain.p2p.states import Role
from pychain.sim.world import World
from tests.libp2p.pair import identity
from tests.node.libp2p_client import Libp2pClient
from tests.support.vocabulary import NETWORK, NodeWithChain

RULEBOOK = Rulebook(packaged_spec("dev"))
GENESIS = RULEBOOK.spec.genesis_hash
ADDRESS = Multiaddr.parse("/ip4/203.0.113.1/tcp/4001")


def start_world(*, names: tuple[str, ...], expected_identity: int = 1) -> World:
    """Returns a world with one libp2p host for each name. They have `identity(1)`, `identity(2)`, and so on.

    The first host is the bootstrap peer of the others, which expect `identity(expected_identity)` there.
    """
    world = World(RULEBOOK, seed=5)
    bootstrap_endpoint = Endpoint(world.address_of(names[0]), identity(expected_identity).peer_id)
    for number, name in enumerate(names, 1):
        addresses = (Multiaddr.parse(str(world.address_of(name))),)
        about = About(agent="test/1", version=network_name(GENESIS), protocols=(PROTOCOL,), addresses=addresses)
        libp2p_channel = libp2p_channels(identity(number), about)
        libp2p = Libp2pConfig(identity(number), addresses, bootstrap=() if name == names[0] else (bootstrap_endpoint,))
        config = NodeConfig(
            RULEBOOK,
            channel=channels(identity(number), libp2p=libp2p_channel),
            other_channel=libp2p_channel,
            libp2p=libp2p,
        )
        world.add(name, discover=True, seeds=(), config=config)
    world.start()
    return world


def peer_roles(world: World, name: str) -> dict[PeerId | None, Role]:
    """Returns the role of each peer that has sent this host a hello, by its identity."""
    return {peer.identity: peer.role for peer in world.hosts[name].node.queries.peers() if peer.hello is not None}


def test_nodes_with_the_same_bootstrap_peer_find_each_other() -> None:
    world = start_world(names=("bootstrap", "b", "c"))

    world.run_until(lambda: identity(3).peer_id in peer_roles(world, "b"), 60)
    assert identity(1).peer_id not in peer_roles(world, "b"), "a bootstrap peer need not be a peer"

    others = [peer for peer in world.hosts["b"].node.queries.peers() if peer.hello is None]
    assert Role.GUEST in [peer.role for peer in others]
    assert all(peer.is_guest for peer in others), "a connection without hello is a guest, whichever side dialled"


def test_bootstrap_peer_is_redialled_after_its_restart() -> None:
    world = start_world(names=("bootstrap", "b"))
    bootstrap, b = world.hosts.values()
    world.run_for(5)  # enough to dial the bootstrap peer
    assert len(b.node.queries.peers()) == 1

    bootstrap.crash()
    world.run_until(lambda: not b.node.queries.peers(), 200)
    bootstrap.start()
    world.run_until(lambda: len(b.node.queries.peers()) == 1, 60)


def test_bootstrap_peer_with_a_wrong_identity_is_refused() -> None:
    world = start_world(names=("bootstrap", "b"), expected_identity=9)

    # The bootstrap peer has identity 1.
    world.run_for(5)  # enough to dial the bootstrap peer
    assert not list(world.hosts["b"].node.queries.peers())


def test_peer_whose_dial_failed_is_dialled_again_for_a_later_query(monkeypatch: pytest.MonkeyPatch) -> None:
    world = start_world(names=("bootstrap", "b", "c"))
    _, b, c = world.hosts.values()
    b.crash()
    world.run_for(5)  # enough to dial the bootstrap peer
    c.crash()  # the bootstrap peer still names it

    # Node b learns of c from the bootstrap peer. Its first dial of c fails, and a second one must follow.
    dialled: list[PeerId] = []
    dial = DhtMember._dial
    monkeypatch.setattr(DhtMember, "_dial", lambda self, contact: dialled.append(contact.peer) or dial(self, contact))
    b.start()
    world.run_until(lambda: dialled.count(identity(3).peer_id) == 2, 600)


class DhtClient(Libp2pClient):
    """A libp2p peer that supports only the DHT."""

    def __init__(self, node: NodeWithChain, *, number: int, version: str = "") -> None:
        self.dht = Kademlia(identity(number).peer_id, Random(number), (ADDRESS,))
        self.link: KademliaLink | None = None
        super().__init__(node, number=number, about=About(version=version, protocols=(PROTOCOL,), addresses=(ADDRESS,)))

    def on_event(self, event: Event) -> None:
        if self.link is None:
            self.link = KademliaLink(self.connection, self.dht, PROTOCOL, "", 0)
        self.link.take(event, self.node.mono_ns)

    def run_search(self, search: int | None) -> list[PeerId]:
        """Query only the node. Returns the peers that a search finds."""
        while requests := self.dht.output(self.node.mono_ns):
            for request in requests:
                if request.receiver.peer == identity(1).peer_id and self.link is not None:
                    self.link.ask(request)
                else:
                    self.dht.failed(request.number)
            self.exchange()
        return [contact.peer for each in self.dht.results() if each.search == search for contact in each.contacts]


def dht_node() -> NodeWithChain:
    """Returns a node with `identity(1)` that serves the DHT."""
    about = About(version=network_name(NETWORK.genesis_hash), protocols=(PEERS, PROTOCOL), addresses=(ADDRESS,))
    channel = channels(identity(1), libp2p=libp2p_channels(identity(1), about))
    return NodeWithChain(channel=channel, libp2p=Libp2pConfig(identity(1)))


def test_dht_clients_find_nodes_and_each_other() -> None:
    node = dht_node()
    nodes_key, listeners_key, *_ = [key_of(name.encode()) for name in provided_names(NETWORK.genesis_hash)]
    peer = Libp2pClient(node, number=3)
    peer.open_peer_stream(services=LIBP2P_SERVICE, listen_port=4001)
    client, other = DhtClient(node, number=4), DhtClient(node, number=5)

    # The node names its full peer as a provider of the network, and knows the other client.
    assert client.run_search(client.dht.find_providers(nodes_key, 0)) == [identity(3).peer_id]
    assert client.run_search(client.dht.find_peer(identity(5).peer_id)) == [identity(5).peer_id]

    # The node stores provider records only for the keys of its own network.
    for key, providers in ((listeners_key, [identity(5).peer_id]), (key_of(b"something of another network"), [])):
        other.dht.provide(key)
        other.dht.poll(node.mono_ns)
        other.run_search(None)
        other.dht.withdraw(key)  # from now on, only the node has the record
        assert client.run_search(client.dht.find_providers(key, 0)) == providers

    # Other connections are closed if they do not open the peer protocol within ten seconds.
    node.wait(11)
    assert client.wire.closed is None, "a DHT client counts as a guest"


def test_dht_client_of_another_network_is_refused() -> None:
    node = dht_node()

    # A client that names no pychain network at all may stay.
    assert DhtClient(node, number=4, version=network_name(bytes(32))).wire.closed is not None
    assert DhtClient(node, number=5, version="ipfs/0.1.0").wire.closed is None
