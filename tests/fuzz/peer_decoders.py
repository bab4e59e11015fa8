"""Bytes that a peer sends: the secure channel, frames, messages, compact blocks.

A harness takes any input and returns; whatever it raises is a bug. Errors that a decoder promises are caught here.
"""

from __future__ import annotations

from collections.abc import Iterator
from functools import cache
from itertools import pairwise

from nacl.signing import SigningKey

from pychain import native
from pychain.base.errors import DecodeError
from pychain.chain.block import Block, new_block
from pychain.chain.header import new_header
from pychain.chain.transaction import new_coinbase
from pychain.libp2p.identity import Identity
from pychain.p2p import messages
from pychain.p2p.channel import Channel, ChannelError
from pychain.p2p.compact import PartialBlock, compact_block
from pychain.p2p.framing import FrameError, FrameReader, frame
from pychain.p2p.messages import Addrs, CompactBlock, MessageError, MessageType
from pychain.p2p.netaddress import AddressError, NetAddress
from pychain.p2p.secure_channel import channels
from pychain.sim.entropy import SeededEntropy
from tests.p2p.wire_examples import EXAMPLES
from tests.support.blocks import unsigned

_DIALLER = 0x80
"""This bit of a channel's first byte says which end gets the rest."""
_PLAINTEXT = b"the first frame" * 20
_FRAME_LIMIT = 300


def pieces(data: bytes) -> list[bytes]:
    """The bytes after the first one: three pieces of the size that it says, and the rest; 0 leaves them whole."""
    size = data[0] & 0x7F
    ends = (1, 1 + size, 1 + 2 * size, 1 + 3 * size, len(data))
    return [data[start:end] for start, end in pairwise(ends) if data[start:end]]


# --- the secure channel


@cache
def _identity(number: int) -> Identity:
    return Identity(SigningKey(bytes([number]) * 32), bytes([number + 1]) * 32)


def _end(dialled: bool) -> Channel:
    """One end, whose keys are always the same: so a recorded conversation is valid."""
    return channels(_identity(dialled))(dialled, SeededEntropy(dialled, "fuzz"))


def channel(data: bytes) -> None:
    """Either end gets bytes. Without keys, nothing but parts of the recorded conversation may come out of them, unless
    they begin the plain form, which is only heard."""
    if not data:
        return
    dialled = bool(data[0] & _DIALLER)
    end, came = _end(dialled), b""
    try:
        for piece in pieces(data):
            came += end.receive(piece)
            end.output()
    except ChannelError:
        pass
    is_plain = end.resolve().is_outdated
    assert came == data[1:] if is_plain else _PLAINTEXT.startswith(came)
    assert end.remote in (None, _identity(not dialled).peer_id)


def channel_examples() -> Iterator[bytes]:
    """The bytes that each end gets in a whole conversation, in one piece and in small ones."""
    dialler, other = _end(True), _end(False)
    first = dialler.output()
    other.receive(first)
    second = other.output()
    dialler.receive(second)
    third = dialler.output()
    other.receive(third)
    for size in (0, 50):
        yield bytes((size,)) + first + third + _sealed(dialler)
        yield bytes((size | _DIALLER,)) + second + _sealed(other)
        yield bytes((size | _DIALLER,)) + frame(messages.encode(EXAMPLES["hello"]))
        dialler, other = _after_handshake()


def _sealed(end: Channel) -> bytes:
    return end.seal(_PLAINTEXT[:40]) + end.seal(_PLAINTEXT[40:])


def _after_handshake() -> tuple[Channel, Channel]:
    dialler, other = _end(True), _end(False)
    other.receive(dialler.output())
    dialler.receive(other.output())
    other.receive(dialler.output())
    return dialler, other


# --- frames


def frames(data: bytes) -> None:
    """A stream cut anywhere gives the same frames, up to the first bad length."""
    if not data:
        return
    reader, came, failed = FrameReader(_FRAME_LIMIT), [], False
    for piece in pieces(data):
        try:
            came += reader.feed(piece)
        except FrameError:
            failed = True
        assert reader.pending <= _FRAME_LIMIT + 4
    assert (came, failed) == _frames_of(data[1:])


def _frames_of(stream: bytes) -> tuple[list[bytes], bool]:
    found = []
    while len(stream) >= 4:
        length = int.from_bytes(stream[:4], "big")
        if not 0 < length <= _FRAME_LIMIT:
            return found, True
        if len(stream) < 4 + length:
            break
        found.append(stream[4 : 4 + length])
        stream = stream[4 + length :]
    return found, False


def frame_examples() -> Iterator[bytes]:
    stream = b"".join(frame(messages.encode(message)) for message in EXAMPLES.values())
    yield b"\x00" + stream
    yield b"\x07" + stream[:300]
    yield b"\x07" + frame(b"\x02") + (_FRAME_LIMIT + 1).to_bytes(4, "big")


# --- messages


def any_message(data: bytes) -> None:
    """A message that is understood is the same after it was encoded again."""
    try:
        message = messages.decode(data)
    except MessageError:
        return
    if message is None:
        return
    assert messages.decode(messages.encode(message)) == message
    if isinstance(message, Addrs):
        for entry in message.entries:
            _address(entry.multiaddr)


def _address(text: str) -> None:
    try:
        address = NetAddress.parse(text)
    except AddressError:
        return
    assert NetAddress.parse(str(address)) == address
    assert address.netgroup


def message_examples() -> Iterator[bytes]:
    for message in EXAMPLES.values():
        yield messages.encode(message)
    texts = ("[2001:db8::1]:80", "/dns4/a.example/tcp/1", "/ip6/::1/tcp/1/p2p/12D3KooW", "::ffff:10.0.0.1")
    yield messages.encode(Addrs(tuple(messages.AddressEntry(text, 1, 0) for text in texts)))


# --- compact blocks


@cache
def _block() -> Block:
    transfers = [unsigned(bytes([number]) * 32, bytes(32), number) for number in range(1, 7)]
    transactions = (new_coinbase(1, bytes(32), 5, bytes(32)), *transfers)
    root = native.merkle_root(b"".join(transaction.txid for transaction in transactions))
    return new_block(new_header(1, bytes(32), root, 5, 0x207FFFFF, 0), transactions)


def compact(data: bytes) -> None:
    """Whatever a compact block says, and however the rest is sent, a block comes out only with a body that fits."""
    known = _block()
    try:
        message = messages.decode(bytes((MessageType.COMPACT_BLOCK,)) + data[1:])
        assert isinstance(message, CompactBlock)
        partial = PartialBlock(message)
    except DecodeError:
        return
    at_hand = dict(zip(known.txid_list(), (transaction.raw for transaction in known.transactions), strict=True))
    for txid in known.txid_list()[: data[0] & 7]:
        del at_hand[txid]
    partial.fill(b"".join(at_hand), at_hand.get)
    missing = partial.missing
    partial.complete([known.transactions[position % known.count].raw for position in missing])
    assert not partial.missing
    made = partial.block()
    if made is not None:
        assert made.header.raw == message.header
        assert native.merkle_root_checked(made.txids) == (made.header.merkle_root, False)


def compact_examples() -> Iterator[bytes]:
    for at_hand, unknown in ((0, ()), (3, ()), (1, (2, 5))):
        yield bytes((at_hand,)) + messages.encode(compact_block(_block(), 7, unknown))[1:]
