"""Tells libp2p programs where this node is reached: those that are connected, and others through the DHT."""

from __future__ import annotations

from collections.abc import Callable

from pychain.base.time import Now
from pychain.libp2p.connection import Event, Identified
from pychain.libp2p.identify import PUSH
from pychain.libp2p.multiaddr import Multiaddr
from pychain.p2p.advertised_addresses import Whereabouts
from pychain.p2p.external import ExternalAddress
from pychain.p2p.libp2p_channel import Libp2pChannel
from pychain.p2p.manager import Manager
from pychain.p2p.netaddress import NetAddress
from pychain.p2p.peer import Peer
from pychain.p2p.peers import Peers


class Announcer(Manager):
    """Joins what is known of this node's addresses, and speaks when they change."""

    def __init__(self, whereabouts: Whereabouts, external: ExternalAddress, peers: Peers) -> None:
        """`whereabouts` begins with the addresses of this machine."""
        self.whereabouts = whereabouts
        self._external = external
        self._peers = peers
        self._own = whereabouts.direct
        whereabouts.direct = self._direct()
        self.listeners: list[Callable[[tuple[Multiaddr, ...]], None]] = []
        """Called with all addresses when they change."""

    def set_own(self, addresses: tuple[NetAddress, ...], now: Now) -> None:
        """The machine has other addresses now."""
        self._own = _multiaddrs(addresses)
        self.refresh(now)

    def set_relayed(self, addresses: tuple[Multiaddr, ...], now: Now) -> None:
        """Other addresses lead through relays now."""
        self._change(self.whereabouts.direct, addresses, now)

    def refresh(self, now: Now) -> None:
        """The public address may be another one."""
        self._change(self._direct(), self.whereabouts.relayed, now)

    def _direct(self) -> tuple[Multiaddr, ...]:
        return tuple(dict.fromkeys([*_multiaddrs(self._external.addresses), *self._own]))

    def _change(self, direct: tuple[Multiaddr, ...], relayed: tuple[Multiaddr, ...], now: Now) -> None:
        if not self.whereabouts.change(direct, relayed, now.wall_s):
            return
        for listener in self.listeners:
            listener(self.whereabouts.all)
        for peer in self._peers.all():
            if peer.is_open and isinstance(peer.channel, Libp2pChannel):
                self._inform(peer, peer.channel)
                self._peers.send_channel_output(peer)

    def channel_spoke(self, peer: Peer, channel: Libp2pChannel, events: list[Event], now: Now) -> None:
        if any(isinstance(event, Identified) for event in events):
            self._inform(peer, channel)

    def seen_by(self, peer: Peer, channel: Libp2pChannel) -> tuple[Multiaddr, ...]:
        """Where a program sees us, if we know no address of ours that it can use. This one is fit for it alone."""
        seen = None if self.whereabouts.towards(peer.address) else self._external.seen_by(peer, channel)
        return () if seen is None else _multiaddrs((seen,))

    def _inform(self, peer: Peer, channel: Libp2pChannel) -> None:
        """Tell a peer what it has not heard, as soon as it is known whether it wants to. A record is signed only for
        addresses that we believe ourselves: the peer may show it to others."""
        if PUSH not in channel.protocols:
            return
        addresses = self.whereabouts.towards(peer.address)
        record = self.whereabouts.record(addresses)
        if seen := self.seen_by(peer, channel):
            addresses = *seen, *self.whereabouts.concerning(peer.address)
        if addresses != channel.told:
            channel.tell(addresses, record)


def _multiaddrs(addresses: tuple[NetAddress, ...]) -> tuple[Multiaddr, ...]:
    return tuple([Multiaddr.parse(str(address)) for address in addresses])
