"""Circuit relay v2 between programs of ours, and every bound of the relay."""

from __future__ import annotations

import pytest

from pychain.libp2p import limits
from pychain.libp2p.connection import Connected, Identified, PingAnswered
from pychain.libp2p.dcutr import HolePuncher, Punch
from pychain.libp2p.protobuf import add_length_prefix
from pychain.libp2p.relay_client import Parted, Refused, Relayed, Reserved
from pychain.libp2p.relay_messages import HOP, HopKind, HopMessage, Limit, Reservation, Status, StopKind, StopMessage
from pychain.libp2p.yamux import Received
from tests.libp2p.pair import ADDRESS, identity
from tests.libp2p.relayed import RELAY, WALL_S, Program, Relay, ends


def joined(relay: Relay) -> tuple[Program, Program]:
    """A caller and whom it has reached."""
    caller, target = relay.add(1), relay.add(3)
    target.client.reserve()
    relay.carry()
    caller.client.connect(identity(3).peer_id)
    relay.carry()
    return caller, target


def refusals(program: Program) -> list[str]:
    return [each.reason for each in program.told_of(Refused)]


def test_messages_keep_their_fields() -> None:
    peer, reservation = identity(1).peer_id, Reservation(7, (ADDRESS,), b"voucher")
    hop = HopMessage(HopKind.STATUS, Status.OK, peer, reservation, Limit(1, 2))
    assert HopMessage.decode(hop.encode()) == hop
    stop = StopMessage(StopKind.CONNECT, Status.CONNECTION_FAILED, peer, Limit(1, 2))
    assert StopMessage.decode(stop.encode()) == stop


def test_a_peer_with_a_reservation_is_reached_through_the_relay() -> None:
    relay = Relay()
    caller, target = joined(relay)
    (reserved,) = target.told_of(Reserved)
    assert reserved.reservation.expires_s == WALL_S + limits.RESERVATION_S
    assert reserved.reservation.addresses == (ADDRESS.with_peer(identity(RELAY).peer_id),)
    for program, other in ((caller, target), (target, caller)):
        events = [event for each in program.told_of(Relayed) for event in each.events]
        assert Connected(identity(other.number).peer_id) in events
        assert any(isinstance(event, Identified) for event in events)
        (end,) = ends(program)
        end.ping()
        program.client.flush()
        relay.carry()
        assert PingAnswered() in program.told_of(Relayed)[-1].events
    relay.leave(caller)
    assert len(target.told_of(Parted)) == 1
    assert relay.server.circuits == 0


def test_a_peer_is_reached_on_its_newest_connection_as_long_as_it_has_one() -> None:
    relay = Relay()
    caller, *connections = relay.add(1), relay.add(3), relay.add(3), relay.add(3)
    for program in connections:
        program.client.reserve()
    relay.carry()
    assert [len(program.told_of(Reserved)) for program in connections] == [1, 1, 1]
    assert relay.server.reservations(relay.now) == 1
    while connections:
        caller.client.connect(identity(3).peer_id)
        relay.carry()
        *older, newest = connections
        assert (len(ends(newest)), list(map(ends, older))) == (1, [[]] * len(older))
        relay.leave(connections.pop())
        assert relay.server.circuits == 0
    assert relay.server.reservations(relay.now) == 0


def test_both_ends_agree_when_to_dial_each_other() -> None:
    relay = Relay()
    caller, target = joined(relay)
    sides = {program: HolePuncher(ends(program)[0], (ADDRESS,)) for program in (caller, target)}
    for attempt in range(2):
        begun_ns = attempt * 1000
        sides[target].begin(begun_ns)
        punches: dict[Program, list[Punch]] = {caller: [], target: []}
        for program in sides:
            program.told.clear()
        for now_ns in range(begun_ns + 100, begun_ns + 800, 100):  # each leg takes 100 ns
            for program, puncher in sides.items():
                told, program.told = program.told_of(Relayed), []
                for event in [event for each in told for event in each.events]:
                    punch = puncher.take(event, now_ns)
                    punches[program] += [] if punch is None else [punch]
                program.client.flush()
            relay.carry()
        ((addresses, first_ns),), ((_, second_ns),) = punches.values()
        assert addresses == (ADDRESS,)
        assert abs(first_ns - second_ns) <= 100


def test_without_a_reservation_nobody_is_reached() -> None:
    relay = Relay()
    caller, target = relay.add(1), relay.add(3)
    caller.client.connect(identity(3).peer_id)
    relay.carry()
    target.client.reserve()
    relay.carry()
    relay.wait(limits.RESERVATION_S)
    caller.client.connect(identity(3).peer_id)
    relay.carry()
    assert refusals(caller) == ["the relay refused: no reservation"] * 2


def test_a_relay_cannot_show_another_peer() -> None:
    """It connects the caller with somebody else than asked for."""
    relay = Relay()
    caller, target = relay.add(1), relay.add(3)
    target.client.reserve()
    relay.carry()
    target.shown = 5
    caller.client.connect(identity(3).peer_id)
    relay.carry()
    assert not any(isinstance(event, Identified) for each in caller.told_of(Relayed) for event in each.events)
    assert not caller.client.circuits


def test_a_circuit_ends_after_its_time_and_after_its_bytes() -> None:
    relay = Relay()
    _, target = joined(relay)
    relay.wait(limits.CIRCUIT_S - 1)
    assert relay.server.circuits == 1
    relay.wait(1)
    assert (relay.server.circuits, len(target.told_of(Parted))) == (0, 1)

    caller, target = joined(relay := Relay())
    (end,) = ends(caller)
    for _ in range(limits.CIRCUIT_BYTES // limits.PING_BYTES):
        if not ends(caller):
            break
        for _ in range(64):
            end.ping()
        caller.client.flush()
        relay.carry()
    assert (relay.server.circuits, len(target.told_of(Parted))) == (0, 1)


def test_reservations_and_circuits_are_bounded() -> None:
    relay = Relay()
    crowd = [relay.add(10 + number, network="one") for number in range(limits.MAX_RESERVATIONS_OF_NETWORK + 1)]
    for program in crowd:
        program.client.reserve()
    relay.carry()
    assert refusals(crowd[-1]) == ["the relay refused: reservation refused"]
    assert relay.server.reservations(relay.now) == limits.MAX_RESERVATIONS_OF_NETWORK
    crowd[0].client.reserve()  # it has one, which is renewed
    relay.carry()
    assert len(crowd[0].told_of(Reserved)) == 2
    caller = relay.add(1)
    for program in crowd:
        caller.client.connect(identity(program.number).peer_id)
        relay.carry()
    assert relay.server.circuits == limits.MAX_CIRCUITS_OF_PEER
    relay.leave(crowd[0])
    assert relay.server.reservations(relay.now) == limits.MAX_RESERVATIONS_OF_NETWORK - 1


def test_all_reservations_and_all_circuits_are_bounded(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "MAX_RESERVATIONS", 2)
    monkeypatch.setattr(limits, "MAX_CIRCUITS", 1)
    relay = Relay()
    programs = [relay.add(number) for number in (1, 3, 5)]
    for program in programs:
        program.client.reserve()
        relay.carry()
    assert [len(program.told_of(Reserved)) for program in programs] == [1, 1, 0]
    for _ in range(2):
        programs[2].client.connect(identity(1).peer_id)
        relay.carry()
    assert relay.server.circuits == 1
    assert refusals(programs[2])[-1] == "the relay refused: resource limit exceeded"


@pytest.mark.parametrize(
    "sent",
    [b"\xff" * 16, add_length_prefix(b"\x08\x09"), add_length_prefix(b"\x08\x02"), add_length_prefix(bytes(5000))],
)
def test_what_is_no_request_is_refused(sent: bytes) -> None:
    relay = Relay()
    program = relay.add(1)
    stream = program.pair.one.open(HOP) or 0
    program.pair.one.send(stream, sent)
    relay.carry()
    (came,) = [event.data for event in program.pair.told[0] if isinstance(event, Received) and event.stream == stream]
    assert HopMessage.decode(came[1:]).status in (Status.MALFORMED_MESSAGE, Status.UNEXPECTED_MESSAGE)


def test_a_flood_of_requests_is_refused() -> None:
    relay = Relay()
    program = relay.add(1)
    for _ in range(limits.RELAY_RATE.burst + 1):
        program.client.reserve()
        relay.carry()
    assert refusals(program) == ["the relay refused: resource limit exceeded"]


def test_a_peer_that_did_not_reserve_is_not_reached_through_a_relay() -> None:
    relay = Relay()
    caller, target = relay.add(1), relay.add(3)
    target.client.reserve()
    relay.carry()
    target.client.has_reserved = False
    caller.client.connect(identity(3).peer_id)
    relay.carry()
    assert refusals(caller) == ["the relay refused: connection failed"]
    assert not target.client.circuits
