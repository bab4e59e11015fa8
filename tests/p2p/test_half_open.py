"""Half-open connections: bounded in number, and a crowd from one network competes with itself."""

from __future__ import annotations

from pychain.p2p.peer import Peer
from pychain.p2p.slots import HalfOpen
from tests.p2p.recording import RecordingWire, at, make_peer


class Door:
    def __init__(self, most: int) -> None:
        self.wire = RecordingWire()
        self.half_open = HalfOpen(self.wire, most)
        self.count = 0

    def open(self, host: str, *, inbound: bool = True) -> Peer:
        self.count += 1
        peer = make_peer(self.count, host, 50_000 + self.count, inbound=inbound, wire=self.wire)
        self.half_open.peer_opened(peer)
        for dropped in self.wire.dropped:
            if dropped in self.wire.peers:
                self.half_open.peer_closed(self.wire.peers.pop(dropped), at(0))
        return peer


def test_the_oldest_of_the_largest_group_goes() -> None:
    door = Door(10)
    honest = [door.open(f"20.{number}.0.1") for number in range(4)]
    crowd = [door.open(f"30.1.{number}.1") for number in range(100)]
    assert door.wire.dropped == [peer.peer_id for peer in crowd[:94]]
    assert all(peer.is_open for peer in honest)


def test_who_says_hello_does_not_count_any_more() -> None:
    door = Door(2)
    for number in range(100):
        door.half_open.peer_ready(door.open(f"20.{number}.0.1"), at(0))
    assert door.wire.dropped == []
    peers = [door.open("30.1.0.1") for _ in range(3)]
    assert door.wire.dropped == [peers[0].peer_id]


def test_our_own_dials_do_not_count() -> None:
    door = Door(1)
    for number in range(10):
        door.open(f"20.{number}.0.1", inbound=False)
    assert door.wire.dropped == []


def test_local_hosts_are_told_apart() -> None:
    door = Door(4)
    peers = [door.open("127.0.0.1") for _ in range(3)]
    other = door.open("127.0.0.2")
    door.open("127.0.0.1")
    assert door.wire.dropped == [peers[0].peer_id]
    assert other.is_open


def test_a_burst_drops_a_different_connection_each_time() -> None:
    wire = RecordingWire()
    half_open = HalfOpen(wire, 2)
    for number in range(1, 6):
        half_open.peer_opened(make_peer(number, "30.1.0.1", 50_000 + number, inbound=True, wire=wire))
    assert wire.dropped == [1, 2, 3]
