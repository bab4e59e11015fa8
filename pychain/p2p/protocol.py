"""The peer protocol: the life of connections, and dispatching each message to the manager that handles it.

The sub-protocols are a list of managers. This module itself does admission: the channel, the hello and the slots decide
whether a connection becomes a peer, and only then the managers are told.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from types import NoneType
from typing import Final

from pychain.base.entropy import Entropy
from pychain.base.errors import ConfigError, DecodeError
from pychain.base.time import Now
from pychain.p2p.channel import ChannelError, ChannelFactory, outdated_channel
from pychain.p2p.endpoint import Endpoint
from pychain.p2p.handshake import Handshake
from pychain.p2p.libp2p_channel import Libp2pChannel
from pychain.p2p.libp2p_peers import Guests
from pychain.p2p.manager import Handler, Manager
from pychain.p2p.messages import Fields, Goodbye, GoodbyeCode, Hello, printable
from pychain.p2p.misbehaviour import Misbehaviour, Offence
from pychain.p2p.netaddress import NetAddress
from pychain.p2p.network_warnings import Isolation
from pychain.p2p.peer import Peer
from pychain.p2p.peers import Peers
from pychain.p2p.slots import SlotManager
from pychain.p2p.states import Role
from pychain.p2p.streams import PeerDown, PeerUp


class PeerProtocol:
    """Manages every connection, and dispatches its messages."""

    def __init__(
        self,
        dialects: Dialects,
        peers: Peers,
        misbehaviour: Misbehaviour,
        guests: Guests,
        handshake: Handshake,
        slots: SlotManager,
        isolation: Isolation,
        managers: Sequence[Manager],
    ) -> None:
        """`managers`: all of them, in the order in which they are told of a peer. Raises `ConfigError` where two handle
        one message."""
        self._dialects = dialects
        self._peers = peers
        self._by_id = peers.by_id
        self._misbehaviour = misbehaviour
        self._guests = guests
        self._handshake = handshake
        self._slots = slots
        self._isolation = isolation
        self._managers = managers
        self._listening = [each for each in managers if type(each).channel_spoke is not Manager.channel_spoke]
        """They hear of all bytes of libp2p programs, and may want a turn after any."""
        self._handlers: dict[type, Handler] = {
            **dict.fromkeys((NoneType, *peers.codec.types), _ignore),
            Hello: self._on_hello,
            Goodbye: lambda peer, message, now: self._peers.goodbye_came(peer),
            **_joined(manager.handlers() for manager in managers),
        }
        self._talk = frozenset[type]((NoneType,)).union(*[manager.talks for manager in managers])

    # --- connections

    def opened(self, peer_id: int, endpoint: Endpoint, inbound: bool, now: Now, *, called_back: bool = False) -> None:
        """A stream is open. It gets a channel, and becomes a peer once that is established and hello is accepted.
        called_back: an inbound peer that we had to dial, since it could not dial us."""
        make = self._dialects.first if inbound else self._dialects.channel_for(endpoint.address)
        is_farewell = not inbound and self._isolation.is_farewell(endpoint.address)
        if is_farewell:
            make = outdated_channel
        elif called_back or (not inbound and self._guests.is_dialling(endpoint.address)):
            make = self._dialects.second or make
        channel = make(called_back or not inbound, self._dialects.entropy)
        if called_back and isinstance(channel, Libp2pChannel):
            channel.calls_back = True
        channel.opened(endpoint)
        peer = self._peers.opened(peer_id, endpoint, inbound, channel, now)
        if is_farewell:
            peer.role = Role.GUEST
        self._guests.peer_opened(peer, now)
        self._slots.half_open.peer_opened(peer)
        self._handshake.peer_opened(peer, now)
        self._advance_channel(peer, now)

    def received(self, peer_id: int, data: bytes, now: Now) -> bool:
        """Bytes of the stream, cut anywhere. Returns whether the node's stages may have something to do now."""
        peer = self._by_id.get(peer_id)
        if peer is None or not peer.is_open:
            return False
        needs_turn = False
        peer.last_received_ns = mono_ns = now.mono_ns
        try:
            if peer.is_bare:
                peer.received.bytes += len(data)
            else:
                data = peer.unseal(data)
                if not peer.can_be_sent_to:
                    self._advance_channel(peer, now)
            for message in peer.receive(data):
                if peer.buckets.allow(message, mono_ns):
                    self._handlers[type(message)](peer, message, now)
                    if type(message) not in self._talk:
                        needs_turn = True
                else:
                    name = "messages of unknown types" if message is None else type(message).__name__.lower()
                    self._misbehaviour.offend(peer, Offence.FLOODING, name, now)
            if peer.is_bare:
                return needs_turn
            self._settle_channel(peer, now)
            return needs_turn or bool(self._listening)
        except ChannelError as error:  # whoever is to blame, it need not be the peer that was to be reached
            self._peers.hang_up(peer_id, GoodbyeCode.PROTOCOL_ERROR, str(error))
        except DecodeError as error:
            self._misbehaviour.offend(peer, Offence.PROTOCOL_ERROR, str(error), now)
        return True

    def closed(self, peer_id: int, reason: str, now: Now) -> None:
        """The stream is gone, whichever side ended it."""
        peer = self._peers.closed(peer_id)
        if peer is None:
            return
        if not (peer.inbound or peer.channel.established or peer.role is Role.GUEST):
            self._dialects.failed(peer.address)
        for manager in self._managers:
            manager.peer_closed(peer, now)
        if peer.hello or peer.farewell or not peer.inbound:  # the others never were peers
            self._peers.outbox.publish(PeerDown(peer_id, str(peer.multiaddr), peer.farewell or printable(reason)))

    def _advance_channel(self, peer: Peer, now: Now) -> None:
        """Send the pending handshake bytes of the channel; once it is established, send hello."""
        self._peers.send_channel_output(peer)
        if not peer.is_open or not peer.channel.established:
            return
        peer.secured()
        if peer.is_impostor:
            text = f"{peer.identity} answered, {peer.endpoint.peer_id} was expected"
            self._peers.hang_up(peer.peer_id, GoodbyeCode.WRONG_IDENTITY, text)
        elif (peer.is_outdated and not peer.inbound) or self._slots.peer_opened(peer, now):
            self._handshake.peer_secured(peer, now)

    def _settle_channel(self, peer: Peer, now: Now) -> None:
        """Charge and answer what came for the channel itself."""
        overhead = peer.channel.take_overhead()
        if overhead and not peer.buckets.allow_overhead(overhead, now.mono_ns):
            self._misbehaviour.offend(peer, Offence.FLOODING, "streams, pings or other small frames", now)
        channel = peer.channel
        if peer.is_open and isinstance(channel, Libp2pChannel):
            events = channel.take_events()
            for manager in self._listening:
                if peer.is_open:
                    manager.channel_spoke(peer, channel, events, now)
        if peer.is_open:
            self._peers.send_channel_output(peer)

    def _on_hello(self, peer: Peer, hello: Hello, now: Now) -> None:
        if not self._handshake.on_hello(peer, hello):
            self._isolation.refused(peer, hello, now)
            return
        if not self._slots.admits(peer, now):
            return
        for manager in self._managers:
            manager.peer_ready(peer, now)
        self._peers.outbox.publish(PeerUp(peer.peer_id, str(peer.multiaddr), peer.inbound, printable(hello.agent)))


def _ignore(peer: Peer, message: Fields | None, now: Now) -> None:
    """Handles messages of unknown types, and those that no manager wants."""


def _joined(tables: Iterable[Mapping[type[Fields], Handler]]) -> dict[type[Fields], Handler]:
    """Join several tables; each message must have one handler."""
    joined: dict[type[Fields], Handler] = {}
    for table in tables:
        for message, handler in table.items():
            if message in joined:
                raise ConfigError(f"{message.__name__} has two handlers, and a message has one")
            joined[message] = handler
    return joined


# Which channel to dial an address with, where nodes speak two kinds.

MAX_REMEMBERED: Final = 256
"""Addresses for which the second kind is tried next: several times the connections that a node makes."""


class Dialects:
    """The first kind, and after a handshake that failed the other one at the next dial, in turn."""

    def __init__(self, first: ChannelFactory, second: ChannelFactory | None, entropy: Entropy) -> None:
        self.first = first
        self.second = second
        self.entropy = entropy
        self._failed: dict[NetAddress, None] = {}
        """Addresses where the first kind was not understood."""

    def channel_for(self, address: NetAddress) -> ChannelFactory:
        """How to speak to a listener that was just dialled."""
        return self.second if self.second is not None and address in self._failed else self.first

    def failed(self, address: NetAddress) -> None:
        """The listener ended the connection before a channel was established, or never answered."""
        if address in self._failed:
            del self._failed[address]
            return
        if len(self._failed) >= MAX_REMEMBERED:
            del self._failed[next(iter(self._failed))]
        self._failed[address] = None
