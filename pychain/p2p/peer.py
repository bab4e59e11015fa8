"""One connection: its state, its stream of messages, and its statistics."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from dataclasses import dataclass, field
from typing import Final

from msgspec import Struct

from pychain import native
from pychain.base.time import Now
from pychain.chain.header import HEADER_BYTES
from pychain.libp2p.keys import PeerId
from pychain.p2p import limits
from pychain.p2p.buckets import Buckets
from pychain.p2p.channel import Channel, ChannelError, PlainChannel
from pychain.p2p.endpoint import Endpoint
from pychain.p2p.framing import FrameReader
from pychain.p2p.limits import FRAME_LIMIT_BEFORE_HELLO, LENGTH_BYTES, MAX_GOODBYE_TEXT, UNASKED_FRAME
from pychain.p2p.messages import (
    FIRST_PRIVATE_TYPE,
    STANDARD,
    Block,
    BlockTxs,
    Codec,
    CompactBlock,
    Fields,
    GetBlockTxs,
    Goodbye,
    GoodbyeCode,
    Hello,
    Kind,
    MessageError,
    Missing,
    Want,
    printable,
    type_name,
)
from pychain.p2p.netaddress import NetAddress
from pychain.p2p.states import MAY_COME, PeerEvent, PeerState, Role, next_state

FAULTS = (GoodbyeCode.PROTOCOL_ERROR, GoodbyeCode.MISBEHAVIOUR)
"""Reasons for which the peer is to blame."""


@dataclass(slots=True)
class Traffic:
    """Bytes of the stream, and messages by type byte, of one direction."""

    bytes: int = 0
    messages: dict[int, int] = field(default_factory=dict)

    def count(self, kind: int) -> None:
        self.messages[kind] = self.messages.get(kind, 0) + 1

    def add(self, other: Traffic) -> None:
        """Add another's counts."""
        self.bytes += other.bytes
        for kind, count in other.messages.items():
            self.messages[kind] = self.messages.get(kind, 0) + count


class RoundTrip(Struct):
    """Measured ping times in nanoseconds, None before the first pong."""

    last_ns: int | None = None
    least_ns: int | None = None
    smoothed_ns: int | None = None

    def measured(self, rtt_ns: int) -> None:
        """Add a measurement; smoothing by one eighth, as TCP does (RFC 6298)."""
        self.last_ns = rtt_ns
        self.least_ns = rtt_ns if self.least_ns is None else min(self.least_ns, rtt_ns)
        self.smoothed_ns = rtt_ns if self.smoothed_ns is None else (7 * self.smoothed_ns + rtt_ns) // 8


class Peer:
    """A connection as the node sees it, from the open stream to its end.

    `peer_id` numbers the connection and is never reused; it comes from the runtime. `endpoint` is the remote end; for
    an outbound peer, what we dialled. `manual`: the operator asked for this connection.
    """

    __slots__ = (
        "_codec",
        "_frame_limit",
        "_handshake_bytes",
        "_large_answers",
        "_may_come",
        "_reader",
        "address",
        "buckets",
        "can_be_sent_to",
        "channel",
        "drained_bytes",
        "endpoint",
        "goodbye_received",
        "goodbye_sent",
        "header_gap",
        "hello",
        "inbound",
        "is_bare",
        "is_guest",
        "is_open",
        "last_block_ns",
        "last_received_ns",
        "last_sent_ns",
        "last_transaction_ns",
        "listen_address",
        "manual",
        "opened_at",
        "peer_id",
        "received",
        "role",
        "round_trip",
        "sent",
        "state",
        "told_work",
        "unknown_messages",
    )

    def __init__(
        self,
        peer_id: int,
        endpoint: Endpoint,
        now: Now,
        *,
        inbound: bool,
        frame_limit: int,
        manual: bool = False,
        channel: Channel | None = None,
        codec: Codec = STANDARD,
    ) -> None:
        """`frame_limit`: the largest payload, for blocks (`limits.frame_limit`). `channel`: None for plain."""
        self.peer_id = peer_id
        self.endpoint = endpoint
        self.address = endpoint.address
        self.inbound = inbound
        self.manual = manual
        self.channel: Channel = channel or PlainChannel()
        self.is_bare = False
        """Whether bytes need not go through the channel: it is established, and carries frames and nothing else."""
        self.role = Role.INBOUND if inbound else Role.OUTBOUND
        self.state = PeerState.SECURING
        self._may_come = MAY_COME[self.state]
        self.is_open = True
        """Neither side has ended the connection."""
        self.can_be_sent_to = False
        """Whether messages can be sent: the channel is established, and neither side has ended the connection."""
        self.opened_at = now
        self.is_guest = False
        """It does not speak the peer protocol (yet), and is welcome on its libp2p connection all the same."""
        self.listen_address = None if inbound else self.address
        """Where the peer can be dialled: what we dialled, or its host with the port of its hello; None if unknown."""
        self.header_gap = 0
        """The height of a tip that we announced by its hash only, until the peer is known to have its header."""
        self.told_work = 0
        """Work of our chain by the hello that we sent."""
        self.hello: Hello | None = None
        """The peer's hello, once accepted."""
        self.goodbye_sent: Goodbye | None = None
        self.goodbye_received: Goodbye | None = None
        self.last_block_ns: int | None = None
        """When it last gave us a new valid block (set by the node)."""
        self.last_transaction_ns: int | None = None
        """When it last gave us a transaction that our mempool accepted (set by the node)."""
        self.last_received_ns: int | None = None
        self.last_sent_ns: int | None = None
        """When bytes last came from the network, or left for it."""
        self.received = Traffic()
        self.sent = Traffic()
        self.buckets = Buckets()
        self.unknown_messages = 0
        """Well-framed messages of unknown types."""
        self.round_trip = RoundTrip()
        self._codec = codec
        self._frame_limit = frame_limit
        self._handshake_bytes = 0
        self._large_answers = LargeAnswers()
        self.drained_bytes = 0
        """Those of the bytes sent that the runtime has passed on to the network."""
        self._reader = FrameReader(FRAME_LIMIT_BEFORE_HELLO)

    def has_header_at(self, height: int) -> None:
        """The peer has shown, or was sent, the headers of our chain up to a height."""
        if height >= self.header_gap:
            self.header_gap = 0

    @property
    def identity(self) -> PeerId | None:
        """The identity that the peer has proved; None where the channel proves nothing."""
        return self.channel.remote

    @property
    def is_outdated(self) -> bool:
        """Whether it speaks without a secure channel, and is only to be told why we part."""
        return self.channel.is_outdated

    @property
    def multiaddr(self) -> Endpoint:
        """The remote end, with the identity that it has proved."""
        return Endpoint(self.address, self.identity or self.endpoint.peer_id)

    def unsent(self) -> int:
        """Bytes that wait for the network, or for the peer to have room for them."""
        in_runtime = self.sent.bytes - self.drained_bytes
        return in_runtime if self.is_bare else in_runtime + self.channel.held

    # --- the channel

    def unseal(self, data: bytes) -> bytes:
        """The plaintext that bytes of the stream complete. Raises `ChannelError`."""
        self.received.bytes += len(data)
        plaintext = self.channel.receive(data)
        if self.state is PeerState.SECURING:
            self.channel = self.channel.settled()
            self._handshake_bytes += len(data)
            limit = self.channel.handshake_limit
            # The read that completes the handshake may hold any number of bytes after it.
            if self._handshake_bytes > limit and not (self.channel.established or self.is_guest):
                raise ChannelError(f"over {limit} bytes came before the channel was established")
        return plaintext

    def channel_output(self) -> bytes:
        """Take the channel's own bytes to send now, counted as sent."""
        return self._counted(self.channel.output())

    def _counted(self, data: bytes) -> bytes:
        self.sent.bytes += len(data)
        return data

    def secured(self) -> None:
        """The channel is established: hello may come."""
        self.is_bare = self.channel.is_bare
        self._advance(PeerEvent.SECURED)

    @property
    def is_impostor(self) -> bool:
        """Whether the peer has proved another peer id than the one that was dialled."""
        expected, proved = self.endpoint.peer_id, self.identity
        return expected is not None and proved is not None and proved != expected

    # --- messages

    def receive(self, plaintext: bytes) -> Iterable[Fields | None]:
        """The messages that some plaintext completes, in order, None for a message of unknown type. Exhaust it before
        the next call.

        Lazy on purpose: what the owner does about one message (accept the hello, hang up) applies to the next one in
        the same read. Raises `DecodeError` (`FrameError` or `MessageError`) at a protocol error, after all messages
        before it.
        """
        reader = self._reader
        if reader.is_between and self.is_open and len(plaintext) <= reader.limit:
            message = self._codec.unframe(plaintext)
            if message is not None:
                kind, counts = plaintext[LENGTH_BYTES], self.received.messages
                if kind in counts and kind in self._may_come and not self._large_answers.due:
                    counts[kind] += 1  # as nearly always, there is no more to it than the last time
                else:
                    self._came(message, kind)
                return (message,)
        return self._messages(plaintext)

    def _messages(self, plaintext: bytes) -> Iterator[Fields | None]:
        for payload in self._reader.feed(plaintext):
            if not self.is_open:
                return
            message = self._codec.decode(payload)
            if message is not None:
                self._came(message, payload[0])
            elif self.state is PeerState.READY:
                self.unknown_messages += 1
            else:
                raise MessageError(f"message type {payload[0]} came before hello")
            yield message

    def _came(self, message: Fields, kind: int) -> None:
        if kind not in self._may_come and not (kind >= FIRST_PRIVATE_TYPE and self.state is PeerState.READY):
            raise MessageError(f"{type_name(kind)} may not come while {self.state.value}")
        self.received.count(kind)
        if self._large_answers.due:
            self._large_answers.came(message)
            self._limit_frames()
        if type(message) is Goodbye:
            self.goodbye_received = message

    def accept_hello(self, hello: Hello) -> None:
        """The handshake is complete: larger frames are accepted from now on."""
        self._advance(PeerEvent.HELLO_ACCEPTED)
        self.hello = hello
        if self.inbound and hello.listen_port != 0:
            self.listen_address = NetAddress(self.address.host, hello.listen_port)
        self._limit_frames()

    def _limit_frames(self) -> None:
        self._reader.limit = self._frame_limit if self._large_answers.due else min(UNASKED_FRAME, self._frame_limit)

    def pack(self, message: Fields) -> bytes:
        """`message` as bytes for the stream, counted as sent and unsent."""
        if type(message) in REQUESTS and self._large_answers.asked(message):
            self._limit_frames()
        data = self._codec.framers[type(message)](message)
        try:
            self.sent.messages[data[LENGTH_BYTES]] += 1
        except KeyError:
            self.sent.count(data[LENGTH_BYTES])
        if not self.is_bare:
            data = self.channel.seal(data)
        self.sent.bytes += len(data)
        return data

    def drained(self, count: int) -> None:
        """The runtime reports that `count` bytes have gone to the network."""
        assert 0 <= count <= self.sent.bytes - self.drained_bytes, "more bytes drained than were sent"
        self.drained_bytes += count

    def hang_up(self, code: GoodbyeCode, text: str) -> bytes:
        """Begin to close a peer that `is_open`. Returns what to send last: the packed goodbye once the channel is
        established, and the channel's own end if it has one."""
        can_be_told = self.can_be_sent_to
        self._advance(PeerEvent.HANG_UP)
        self.goodbye_sent = Goodbye(code.value, printable(text, MAX_GOODBYE_TEXT - len("...")))
        goodbye = self.pack(self.goodbye_sent) if can_be_told else b""
        return goodbye + self._counted(self.channel.leave(is_fault=code in FAULTS))

    def goodbye_came(self) -> None:
        """The peer sent goodbye: nothing more is sent."""
        self._advance(PeerEvent.HANG_UP)

    def closed(self) -> None:
        """The runtime reports that the stream is gone."""
        self._advance(PeerEvent.CLOSED)

    def _advance(self, event: PeerEvent) -> None:
        self.state = next_state(self.state, event)
        self._may_come = MAY_COME[self.state]
        self.is_open = self.state not in (PeerState.CLOSING, PeerState.CLOSED)
        self.can_be_sent_to = self.is_open and self.state is not PeerState.SECURING

    @property
    def farewell(self) -> str | None:
        """Why the connection ends, in one line for a log; None when no side said."""
        if self.goodbye_sent is not None:
            return f"{self.goodbye_sent.code}: {self.goodbye_sent.text}"
        if self.goodbye_received is not None:
            return f"peer said {printable(self.goodbye_received.code)}: {printable(self.goodbye_received.text)}"
        return None


# Large answers: a peer may send a frame as large as a block only when it was asked for one.
#
# So a crowd of strangers that begin large frames cannot take a block's memory each.

REQUESTS = frozenset((Want, GetBlockTxs))
"""The messages that large answers may follow."""
_TRANSACTION: Final = Kind.TRANSACTION


class LargeAnswers:
    """The answers of one peer that may be large and have not come yet. Late ones stay welcome."""

    def __init__(self) -> None:
        self.due: dict[bytes, Kind] = {}
        """By block hash, and what was asked for: its transactions count as a whole block."""

    def asked(self, message: Fields) -> bool:
        """One of `REQUESTS` goes to the peer. Returns whether its answer may be large."""
        if isinstance(message, Want):
            if message.kind is _TRANSACTION:
                return False
            self.due.update(dict.fromkeys(message.hashes, message.kind))
        elif isinstance(message, GetBlockTxs):
            self.due[message.block] = Kind.BLOCK
        while len(self.due) > limits.SYNC_BLOCKS_MAX:
            del self.due[next(iter(self.due))]
        return True

    def came(self, message: Fields) -> None:
        """This came from the peer."""
        match message:
            case Block(raw):
                self.due.pop(native.sha256d(raw[:HEADER_BYTES]), None)
            case BlockTxs(block):
                self.due.pop(block, None)
            case Missing(Kind.BLOCK, hashes):
                for block_hash in hashes:
                    self.due.pop(block_hash, None)
            case CompactBlock(header):
                # It may have been pushed, with the whole block still on its way.
                block_hash = native.sha256d(header)
                if self.due.get(block_hash) is Kind.COMPACT_BLOCK:
                    del self.due[block_hash]
