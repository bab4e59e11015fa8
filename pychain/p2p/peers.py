"""The peers of a node, and the wire through which its managers send."""

from __future__ import annotations

from collections.abc import Callable, Iterable

from pychain.base.time import Now
from pychain.ledger.outbox import Outbox
from pychain.p2p import limits
from pychain.p2p.channel import Channel
from pychain.p2p.endpoint import Endpoint
from pychain.p2p.messages import STANDARD, Fields, GoodbyeCode
from pychain.p2p.peer import Peer, Traffic
from pychain.p2p.streams import Dial, HangUp, Send

GOODBYE_BEHIND = 64 * 1024
"""Unsent bytes from which on a connection is cut without waiting: the peer would not read the goodbye behind them, and
they would keep their memory."""


class Peers:
    """Every open connection. Implements `p2p.wire.Wire`."""

    def __init__(self, outbox: Outbox, max_block_bytes: int) -> None:
        self.outbox = outbox
        self.codec = STANDARD
        """The codec of new connections."""
        self._frame_limit = limits.frame_limit(max_block_bytes)
        self._unsent_limit = limits.unsent_limit(max_block_bytes)
        self.by_id: dict[int, Peer] = {}
        """Not to be changed."""
        self.get: Callable[[int], Peer | None] = self.by_id.get
        """The peer with a number, None if it is gone."""
        self._received = Traffic()
        self._sent = Traffic()
        """Traffic of connections that have ended."""

    def __len__(self) -> int:
        return len(self.by_id)

    def all(self) -> Iterable[Peer]:
        return self.by_id.values()

    @property
    def unsent(self) -> int:
        """Bytes that all peers together have not taken yet."""
        return sum([peer.unsent() for peer in self.by_id.values()])

    # --- life

    def opened(self, peer_id: int, endpoint: Endpoint, inbound: bool, channel: Channel, now: Now) -> Peer:
        limit = self._frame_limit
        peer = Peer(peer_id, endpoint, now, inbound=inbound, frame_limit=limit, channel=channel, codec=self.codec)
        self.by_id[peer_id] = peer
        return peer

    def send_channel_output(self, peer: Peer) -> None:
        """Send the channel's own bytes, if there are any."""
        output = peer.channel_output()
        if output:
            self.outbox.emit(Send(peer.peer_id, output))
            self._check_unsent(peer)

    def goodbye_came(self, peer: Peer) -> None:
        """The peer sent goodbye: nothing more is sent, and the stream is closed."""
        peer.goodbye_came()
        self.outbox.emit(HangUp(peer.peer_id, peer.farewell or "peer said goodbye"))

    def closed(self, peer_id: int) -> Peer | None:
        peer = self.by_id.pop(peer_id, None)
        if peer is not None:
            peer.closed()
            self._received.add(peer.received)
            self._sent.add(peer.sent)
        return peer

    def is_paused(self, peer: Peer) -> bool:
        """Whether so much waits to be read by the peer that nothing more is served to it."""
        return peer.unsent() >= limits.UNSENT_PAUSE

    def drained(self, peer_id: int, count: int, now: Now) -> None:
        """Bytes have left for the network."""
        peer = self.by_id.get(peer_id)
        if peer is not None:
            peer.drained(count)
            peer.last_sent_ns = now.mono_ns

    # --- traffic since the start, over all connections

    def received(self) -> Traffic:
        return _sum(self._received, (peer.received for peer in self.by_id.values()))

    def sent(self) -> Traffic:
        return _sum(self._sent, (peer.sent for peer in self.by_id.values()))

    # --- the wire

    def send(self, peer_id: int, message: Fields) -> None:
        peer = self.by_id.get(peer_id)
        if peer is None or not peer.can_be_sent_to:
            return
        data = peer.pack(message)
        if data:  # else the channel holds it
            self.outbox.effects.append(Send(peer_id, data))
        if not peer.is_bare or peer.sent.bytes - peer.drained_bytes > self._unsent_limit:
            self._check_unsent(peer)

    def _check_unsent(self, peer: Peer) -> None:
        if peer.unsent() > self._unsent_limit:
            self.hang_up(peer.peer_id, GoodbyeCode.TOO_SLOW, f"{peer.unsent()} bytes wait to be read")

    def hang_up(self, peer_id: int, code: GoodbyeCode, text: str) -> None:
        peer = self.by_id.get(peer_id)
        if peer is None or not peer.is_open:
            return
        is_behind = peer.unsent() > GOODBYE_BEHIND
        goodbye = peer.hang_up(code, text)
        if goodbye:
            self.outbox.emit(Send(peer_id, goodbye))
        self.outbox.emit(HangUp(peer_id, f"{code.value}: {text}", at_once=is_behind or not goodbye))

    def drop(self, peer_id: int, reason: str) -> None:
        peer = self.by_id.get(peer_id)
        if peer is not None and peer.is_open:
            peer.goodbye_came()
            self.outbox.emit(HangUp(peer_id, reason, at_once=True))

    def dial(self, endpoint: Endpoint, *, from_listener: bool = False, as_listener: bool = False) -> None:
        """The options are those of `Dial`."""
        self.outbox.emit(Dial(endpoint, from_listener, as_listener))


def _sum(before: Traffic, now: Iterable[Traffic]) -> Traffic:
    total = Traffic()
    total.add(before)
    for traffic in now:
        total.add(traffic)
    return total
