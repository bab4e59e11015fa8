"""Bytes that a libp2p program sends: negotiations, frames of yamux, protobufs, gossipsub.

As in `peer_decoders`, whatever a harness raises is a bug.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Iterator
from functools import cache
from typing import Final

from pychain.base.entropy import Random
from pychain.base.errors import DecodeError
from pychain.base.time import seconds
from pychain.libp2p import limits
from pychain.libp2p.dht_messages import Contact, DhtMessage, Kind
from pychain.libp2p.gossipsub import PROTOCOLS, Arrived, Gossipsub, Verdict
from pychain.libp2p.identify import About, decode_about, encode_about
from pychain.libp2p.keys import PublicKey
from pychain.libp2p.multiaddr import Multiaddr
from pychain.libp2p.multistream import Proposer, Responder, encode_line
from pychain.libp2p.pubsub import Prune, Rpc, decode_rpc, new_message
from pychain.libp2p.records import open_record, seal_record
from pychain.libp2p.yamux import Opened, Received, Reset, Yamux
from tests.fuzz.peer_decoders import pieces
from tests.libp2p import pair
from tests.libp2p.pair import ADDRESS

_DIALLER: Final = 0x80
"""This bit of the first byte says which end gets the rest."""
_NAMES: Final = ("/one/1.0.0", "/two/1.0.0")
_TOPIC: Final = "news"
identity = cache(pair.identity)


# --- multistream-select


def multistream(data: bytes) -> None:
    """A negotiation ends the same however its bytes are cut, and only in a protocol that both sides speak."""
    if not data:
        return
    whole = _negotiated(data[0] & _DIALLER, [data[1:]])
    assert _negotiated(data[0] & _DIALLER, pieces(data)) == whole
    assert whole[0] in (None, *_NAMES)


def _negotiated(dials: int, came: list[bytes]) -> tuple[str | None, bytes, bytes, bool]:
    """The protocol, what follows it, what is answered, and whether the other side broke the rules."""
    side: Proposer | Responder = Proposer(_NAMES) if dials else Responder(_NAMES)
    rest, answer = b"", side.output()
    try:
        for piece in came:
            rest += piece if side.chosen is not None else side.receive(piece)
            answer += side.output()
    except DecodeError:
        return side.chosen, rest, b"", True
    assert len(answer) <= limits.MAX_NEGOTIATION_BYTES
    return side.chosen, rest, answer, False


def multistream_examples() -> Iterator[bytes]:
    header = encode_line("/multistream/1.0.0")
    for first in (b"\x00", b"\x05", b"\x80", b"\x83"):
        yield first + header + encode_line("na") + encode_line(_NAMES[1]) + b"what follows"
        yield first + header + encode_line("/three/1.0.0") + encode_line(_NAMES[0])


# --- yamux


def yamux(data: bytes) -> None:
    """Frames cut anywhere bring the same bytes on the same streams, and no more than there is room for."""
    if not data:
        return
    dials = bool(data[0] & _DIALLER)
    assert _carried(dials, pieces(data)) == _carried(dials, [data[1:]])


def _carried(dials: bool, came: list[bytes]) -> tuple[dict[int, bytes], Counter[type], bool]:
    """The bytes of each stream, how often each other event came, and whether the other side broke the protocol."""
    session = Yamux(dials)
    for _ in range(2):
        session.send(session.open() or 0, b"ours")
    streams: dict[int, bytes] = {}
    others: Counter[type] = Counter()
    for piece in came:
        try:
            events = session.receive(piece)
        except DecodeError:
            return {}, Counter(), True  # what came before it in the same piece is lost
        for event in events:
            if isinstance(event, Received):
                streams[event.stream] = streams.get(event.stream, b"") + event.data
                continue
            others[type(event)] += 1
        session.output()
        assert session.unread <= limits.MAX_UNREAD
        assert others[Opened] - others[Reset] <= limits.MAX_STREAMS
    return streams, others, False


def yamux_examples() -> Iterator[bytes]:
    for first, dials in ((b"\x00", True), (b"\x09", True), (b"\x80", False)):
        other = Yamux(dials)
        number = other.open()
        assert number is not None
        other.send(number, b"some bytes")
        other.close(number)
        other.ping(7)
        other.reset(other.open() or 0)
        yield first + other.output()


# --- protobufs


def protobufs(data: bytes) -> None:
    """Each message that is understood is the same after it was encoded again."""
    if not data:
        return
    read = _READERS[data[0] % len(_READERS)]
    try:
        again = read(data[1:])
    except DecodeError:
        return
    assert read(again) == again


def _about(data: bytes) -> bytes:
    about = decode_about(data, identity(1).peer_id)
    return encode_about(about, identity(1).public_key, about.envelope)


def _record(data: bytes) -> bytes:
    return seal_record(identity(1), open_record(data).sequence, open_record(data).addresses)


_READERS: Final[tuple[Callable[[bytes], bytes], ...]] = (
    _about,
    _record,
    lambda data: DhtMessage.decode(data).encode(),
    lambda data: PublicKey.decode(data).encode(),
    lambda data: Multiaddr.decode(data).encode(),
    lambda data: decode_rpc(data).encode(),
)


def protobuf_examples() -> Iterator[bytes]:
    ours = identity(1)
    record = seal_record(ours, 7, (ADDRESS,))
    about = About("agent", "version", _NAMES, (ADDRESS,), ADDRESS)
    contact = Contact(ours.peer_id, (ADDRESS,))
    messages = (
        encode_about(about, ours.public_key, record),
        record,
        DhtMessage(Kind.GET_PROVIDERS, b"key", (contact,), (contact,)).encode(),
        ours.public_key.encode(),
        Multiaddr.parse(f"/dns4/a.example/tcp/443/wss/p2p/{ours.peer_id}/p2p-circuit").encode(),
        _rpc().encode(),
    )
    for number, message in enumerate(messages):
        yield bytes((number,)) + message


# --- gossipsub


def _rpc() -> Rpc:
    message = new_message(_TOPIC, b"data", identity(2), 1).raw
    ids = [bytes([number]) * 8 for number in range(3)]
    prune = Prune(_TOPIC, 60, ((b"peer", b"record"),))
    return Rpc([(_TOPIC, True)], [message], [(_TOPIC, ids)], ids, ids, [_TOPIC], [prune])


def gossipsub(data: bytes) -> None:
    """Whatever a peer sends, the router goes on, and asks and answers within its bounds."""
    router = Gossipsub(identity(1), Random(1))
    router.subscribe(_TOPIC, 0)
    names = [identity(number).peer_id for number in (2, 3)]
    for name in names:
        router.connected(name, "host", PROTOCOLS[0], outbound=True)
    for beat, name in enumerate(names):
        try:
            events = router.receive(name, data, seconds(beat))
        except DecodeError:
            events = []
        for event in events:
            if isinstance(event, Arrived):
                assert event.topic == _TOPIC
                router.judge(event.identifier, Verdict.ACCEPT)
        router.poll(seconds(beat))
        for receiver, sent in router.output():
            assert receiver in names
            assert len(sent) <= 4 * len(data) + 4096


def gossipsub_examples() -> Iterator[bytes]:
    yield _rpc().encode()
    yield Rpc([(_TOPIC, True)], graft=[_TOPIC]).encode()
    yield Rpc(messages=[new_message(_TOPIC, bytes(1100), identity(3), 2).raw] * 2).encode()
