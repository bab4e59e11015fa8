"""Announcing the transfers that were submitted to this node without showing that they began here.

A peer that hears of a transfer from us first can guess that it began here. So one outbound peer hears of it first, the
same one for some minutes (as in Dandelion++, arXiv:1805.11060). The others hear of it after a random time, or once one
of them has announced it itself. This hides its origin from peers that only listen. It does not hide it from that one
peer, or from an observer of all our traffic.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from typing import Final

from pychain.base.entropy import Random, exponential, spread
from pychain.base.time import NS, Now
from pychain.p2p.manager import Manager
from pychain.p2p.peers import Peers
from pychain.p2p.states import Role
from pychain.p2p.transfer_announcer import TransferAnnouncer

HEAD_START_NS: Final = 2 * NS
"""Mean time that the first peer has before the others."""
FIRST_PEER_NS: Final = 600 * NS
"""Mean time until another one is chosen: with a new one each time, a listener among our peers would soon be one of
them."""


class OwnAnnouncer(Manager):
    """Announces own transfers to one peer, and holds them back from the others."""

    polls_to_talk = True

    def __init__(self, peers: Peers, announcer: TransferAnnouncer, random: Random, *, hides_origins: bool) -> None:
        """`hides_origins`: whether one peer hears of them first. On development networks nobody has to hide."""
        self._hides_origins = hides_origins
        self._peers = peers
        self._announcer = announcer
        self._random = random
        self._first: int | None = None
        """The peer that hears of them first."""
        self._first_until_ns = 0
        self.held: dict[bytes, None] = {}
        """The transfers that only this peer knows of."""
        self._release_ns: int | None = None

    def announce(self, txids: Sequence[bytes], now: Now) -> None:
        """Announce own transfers that are in the mempool, also to peers that have heard of them before."""
        self._announcer.forget_holders(txids)
        self.held.update(dict.fromkeys(txids))
        first = self._first_peer(now) if self._hides_origins else None
        if first is None or not self._announcer.announce_first(first, txids, now):
            self._release(now)  # with those that are held, so that the transfers of an account stay in order
        elif self._release_ns is None:
            self._release_ns = now.mono_ns + exponential(self._random, HEAD_START_NS)
            self.wake(self._release_ns)

    def on_inv(self, peer_id: int, txids: Iterable[bytes], now: Now) -> None:
        """A peer has announced these transfers. If another peer than the first has one of ours, it is spreading."""
        if peer_id != self._first and any(txid in self.held for txid in txids):
            self._release(now)

    def _release(self, now: Now) -> None:
        held, self.held, self._release_ns = self.held, {}, None
        self._announcer.announce(list(held), now)

    def _first_peer(self, now: Now) -> int | None:
        """The outbound peer that hears of own transfers first, None if there is no outbound peer."""
        peer = None if self._first is None else self._peers.get(self._first)
        if peer is None or not peer.is_open or now.mono_ns >= self._first_until_ns:
            able = [peer.peer_id for peer in self._peers.all() if peer.role is Role.OUTBOUND and peer.hello is not None]
            able = [peer_id for peer_id in able if peer_id != self._first] or able
            self._first = able[self._random.below(len(able))] if able else None
            self._first_until_ns = now.mono_ns + spread(self._random, FIRST_PEER_NS)
        return self._first

    def poll(self, now: Now) -> None:
        if self._release_ns is not None and now.mono_ns >= self._release_ns:
            self._release(now)

    def deadline(self) -> int | None:
        return self._release_ns
