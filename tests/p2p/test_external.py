"""The external address: told to each other, and believed from several peers that we chose."""

from __future__ import annotations

from pychain.p2p.external import ExternalAddress
from pychain.p2p.handshake import LocalHello
from pychain.p2p.messages import Addrs, Observed
from pychain.p2p.netaddress import NetAddress
from pychain.p2p.peer import Peer
from tests.p2p.recording import RecordingWire, at, make_hello, make_peer
from tests.p2p.slot_node import public

HOME = "203.0.113.77"


class Home:
    """A node behind a NAT, which listens on port 30700."""

    def __init__(self, port: int = 30700, named: tuple[NetAddress, ...] = (), *, learns: bool = True) -> None:
        self.wire = RecordingWire()
        self.ours = LocalHello(bytes(32), "", port)
        self.external = ExternalAddress(self.wire, self.ours, named, learns=learns)
        self._told = self.external.handlers()[Observed]

    def hears(self, peer: Peer, host: str = HOME) -> None:
        port = 30700 if peer.inbound else 50_000 + peer.peer_id
        self._told(peer, Observed(f"/ip4/{host}/tcp/{port}"), at(0))

    def heard(self, peer: Peer) -> list[str]:
        """The addresses of ours that a peer was told."""
        return [entry.multiaddr for each in self.wire.sent_to(peer.peer_id, Addrs) for entry in each.entries]


def peer(number: int, *, inbound: bool = False) -> Peer:
    return make_peer(number, public(number).host, inbound=inbound, hello=make_hello())


def test_three_network_groups_are_believed() -> None:
    home = Home()
    peers = [peer(number) for number in range(3)]
    for each in peers:
        assert home.external.addresses == ()
        home.hears(each)
    assert home.external.addresses == (NetAddress(HOME, 30700),)
    for each in peers:
        home.external.peer_closed(each, at(1))
    assert home.external.addresses == (NetAddress(HOME, 30700),), "the line is lost, and may come back"


def test_after_the_line_has_changed_the_old_address_is_told_no_more() -> None:
    home = Home()
    changes: list[tuple[NetAddress, ...]] = []
    home.external.on_change = lambda now: changes.append(home.external.addresses)
    before = [peer(number) for number in range(3)]
    for each in before:
        home.hears(each)
    for each in before:
        home.external.peer_closed(each, at(1))
    for number in range(3, 6):
        home.hears(peer(number), "203.0.113.88")
    assert changes == [(NetAddress(HOME, 30700),), (), (NetAddress("203.0.113.88", 30700),)]


def test_a_forwarded_port_is_told_to_those_who_cannot_know_it() -> None:
    home = Home()
    dialled, caller, other = peer(1), peer(2, inbound=True), peer(3)
    for each in (dialled, caller, other):
        home.external.peer_ready(each, at(0))
        home.hears(each)
    assert not home.heard(dialled)
    home.external.on_port_mapped(NetAddress(HOME, 30701), 30701, at(1))
    assert home.external.addresses == (NetAddress(HOME, 30701),)
    assert home.heard(dialled) == home.heard(caller) == [f"/ip4/{HOME}/tcp/30701"]
    late = peer(4)
    home.external.peer_ready(late, at(2))
    home.hears(late)
    assert not home.heard(late), "hello has told it the port"


def test_a_router_behind_another_one_makes_no_address_public() -> None:
    home = Home()
    home.external.on_port_mapped(NetAddress("100.64.0.9", 30700), 30700, at(0))
    assert home.external.addresses == ()


def test_what_nobody_can_dial_is_not_told() -> None:
    home = Home()
    for number in range(3):
        home.hears(peer(number))
    home.external.set_reachable(False, at(1))
    assert home.external.addresses == ()
    home.external.set_reachable(True, at(2))
    assert home.external.addresses == (NetAddress(HOME, 30700),)


def test_a_new_line_is_tried_again() -> None:
    home = Home()
    lines: list[float] = []
    home.external.on_reachability_reset = lambda now: lines.append(now.wall_s)
    for number in range(3):
        home.hears(peer(number))
    home.external.set_reachable(False, at(1))
    assert lines == []
    for number in range(3):
        home.hears(peer(number), "203.0.113.88")
    assert len(lines) == 1
    assert home.external.addresses == (NetAddress("203.0.113.88", 30700),)


def test_the_operator_s_word_is_final() -> None:
    named = NetAddress("203.0.113.99", 4000)
    home = Home(named=(named,))
    peers = [peer(number) for number in range(4)]
    for each in peers:
        home.external.peer_ready(each, at(0))
        home.hears(each)
    home.external.on_port_mapped(NetAddress(HOME, 30701), 30701, at(1))
    assert home.external.addresses == (named,)
    assert [home.heard(each) for each in peers] == [[str(named)]] * 4, "they see another one"


def test_behind_a_proxy_only_the_operator_s_word_is_told() -> None:
    """What peers see is the proxy, and the port in hello would be joined with its address."""
    named = (NetAddress("203.0.113.99", 4000),)
    for names in ((), named):
        home = Home(port=0, named=names, learns=False)
        for number in range(4):
            home.hears(peer(number))
        assert home.external.addresses == names
        assert home.ours.port_towards(public(1)) == 0


def test_who_dialled_us_is_not_believed() -> None:
    home = Home()
    for number in range(10):
        home.hears(peer(number, inbound=True))
    assert home.external.addresses == ()


def test_one_network_is_one_witness() -> None:
    home = Home()
    for number in range(10):
        home.hears(make_peer(number, f"20.1.0.{number + 1}", hello=make_hello()))
    assert home.external.addresses == ()


def test_nonsense_and_private_addresses_are_ignored() -> None:
    home = Home()
    for number, host in enumerate(("10.0.0.1", "127.0.0.1", "0.0.0.0", "x")):
        home.hears(peer(number), host)
    assert home.external.addresses == ()


def test_who_does_not_listen_has_none() -> None:
    home = Home(port=0)
    for number in range(5):
        home.hears(peer(number))
    assert home.external.addresses == ()


def test_peers_are_told_where_we_see_them_except_local_ones() -> None:
    home = Home()
    home.external.peer_ready(peer(1), at(0))
    home.external.peer_ready(make_peer(2, "127.0.0.1", hello=make_hello()), at(0))
    assert home.wire.sent == [(1, Observed(str(public(1))))]
