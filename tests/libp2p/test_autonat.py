"""AutoNAT between two ends of ours, and a server of version 2 that is scripted."""

from __future__ import annotations

import pytest

from pychain.libp2p.autonat import PROTOCOL, AutonatLink, DialAsked, DialTried, Reachability, ReachabilityVotes, Status
from pychain.libp2p.autonat_v2 import BACK, NONCE_BYTES, REQUEST, AutonatV2Link, DialBacks
from pychain.libp2p.limits import MAX_DIAL_DATA
from pychain.libp2p.protobuf import Fields, add_length_prefix, blob, number, pop_prefixed, varint
from pychain.libp2p.yamux import Received
from tests.libp2p.pair import ADDRESS, Pair, identity

NONCE = b"\x07" * NONCE_BYTES
ACCEPTED, REFUSED = 200, 101
DIALLED, FAILED = 200, 100


@pytest.mark.parametrize(
    ("status", "reached"), [(Status.OK, True), (Status.DIAL_ERROR, False), (Status.DIAL_REFUSED, None)]
)
def test_a_question_is_answered(status: Status, reached: bool | None) -> None:
    pair = Pair.speaking(PROTOCOL)
    pair.carry()
    asker, server = AutonatLink(pair.one), AutonatLink(pair.other)
    asker.ask(identity(1).peer_id, (ADDRESS,))
    (asked,) = [told for event in pair.carry()[1] for told in server.take(event) or ()]
    assert isinstance(asked, DialAsked)
    assert asked.addresses == (ADDRESS,)
    server.answer(asked.stream, status, ADDRESS)
    assert [told for event in pair.carry()[0] for told in asker.take(event) or ()] == [DialTried(reached)]


def test_a_verdict_needs_several_answers_that_agree() -> None:
    witnesses = ReachabilityVotes()
    answers = (False, False, True, False, False, False, False, True, True, True)
    news = [witnesses.add("one", reached) for reached in answers]
    assert news == [False, False, False, False, False, True, False, False, False, True]
    assert witnesses.verdict is Reachability.PUBLIC


@pytest.mark.parametrize(("servers", "needed"), [(2, 2), (4, 4), (9, 4)])
def test_no_server_decides_alone_where_there_are_others(servers: int, needed: int) -> None:
    witnesses = ReachabilityVotes()
    for _ in range(9):
        assert not witnesses.add("0", False, servers)
    news = [witnesses.add(str(number), False, servers) for number in range(1, servers)]
    assert news.index(True) + 2 == needed


class Server:
    """The other end, which answers as it is told."""

    def __init__(self) -> None:
        self.pair = Pair.speaking(REQUEST, BACK)
        self.pair.carry()
        self.backs = DialBacks()
        self.link = AutonatV2Link(self.pair.one, self.backs)
        self.link.ask((ADDRESS,), NONCE)
        (asked,) = [event for event in self.pair.carry()[1] if isinstance(event, Received)]
        self.stream = asked.stream
        request = Fields(Fields(pop_prefixed(bytearray(asked.data), 4096) or b"").blob(1) or b"")
        assert (request.blob(1), request.blob(2)) == (ADDRESS.encode(), NONCE)

    def dial_back(self, nonce: bytes) -> None:
        """On the same connection, which is all the same to the program that asked."""
        stream = self.pair.other.open(BACK)
        assert stream is not None
        self.pair.other.send(stream, add_length_prefix(varint(1 << 3 | 1) + nonce))
        self.told()

    def answer(self, status: int, dialled: int) -> list[DialTried]:
        response = number(1, status) + number(3, dialled)
        self.pair.other.send(self.stream, add_length_prefix(blob(2, response)))
        return self.told()

    def want_data(self, count: int) -> int:
        """Ask for data; how many bytes came."""
        self.pair.other.send(self.stream, add_length_prefix(blob(3, number(2, count))))
        self.told()
        came = bytearray(b"".join([event.data for event in self.pair.carry()[1] if isinstance(event, Received)]))
        total = 0
        while (message := pop_prefixed(came, 8192)) is not None:
            total += len(Fields(Fields(message).blob(4) or b"").blob(1) or b"")
        return total

    def told(self) -> list[DialTried]:
        return [told for event in self.pair.carry()[0] for told in self.link.take(event) or ()]


def test_only_a_number_that_came_back_proves_a_dial() -> None:
    liar, server = Server(), Server()
    liar.dial_back(bytes(NONCE_BYTES))
    server.dial_back(NONCE)
    assert liar.answer(ACCEPTED, DIALLED) == [DialTried(None)]
    assert server.answer(ACCEPTED, DIALLED) == [DialTried(True)]
    assert Server().answer(ACCEPTED, FAILED) == [DialTried(False)]
    assert Server().answer(REFUSED, 0) == [DialTried(None)]


def test_a_server_gets_data_once_and_not_too_much() -> None:
    server = Server()
    assert server.want_data(30_000) >= 30_000
    assert server.want_data(1) == 0
    assert Server().want_data(MAX_DIAL_DATA + 1) == 0
