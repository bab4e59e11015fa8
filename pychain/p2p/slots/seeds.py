"""Seeds: asking the network's seeds for addresses of nodes, while there is no peer."""

from __future__ import annotations

from pychain.base.deadlines import Deadlines
from pychain.base.time import NS, Now
from pychain.ledger.outbox import Outbox
from pychain.p2p.connections.peers import Peers
from pychain.p2p.connections.streams import Resolve
from pychain.p2p.discovery.addresses import AddressManager
from pychain.p2p.endpoint import Endpoint
from pychain.p2p.netaddress import NetAddress
from pychain.p2p.slots.manager import SlotManager

SEED_INTERVAL_NS = 60 * NS
"""A node without a peer asks again after this time: the machine may have been offline, and old saved addresses may be
dead. Core also waits this long for its address table before it asks the seeds."""


class Seeds:
    """Finds peers through the network's seeds: at startup if the address table is empty, and later while there is no
    peer.

    The seeds' names are resolved through the DNS. Behind a proxy the seeds are dialled instead, and asked for addresses
    like any outbound peer.
    """

    def __init__(
        self,
        seeds: tuple[NetAddress, ...],
        addresses: AddressManager,
        slots: SlotManager,
        peers: Peers,
        outbox: Outbox,
        deadlines: Deadlines,
        *,
        proxied: bool,
    ) -> None:
        self._seeds = seeds
        self._proxied = proxied
        self._addresses = addresses
        self._slots = slots
        self._peers = peers
        self._outbox = outbox
        self._next_ns: int | None = None
        self._wake = deadlines.add(self)

    def start(self, now: Now) -> None:
        """Schedule the first lookup. Call this after the address table is loaded."""
        if self._seeds:
            self._next_ns = now.mono_ns + (SEED_INTERVAL_NS if len(self._addresses) else 0)
            self._wake(self._next_ns)

    def poll(self, now: Now) -> None:
        """Ask the seeds if it is time and there is no peer."""
        if self._next_ns is None or now.mono_ns < self._next_ns:
            return
        self._next_ns = now.mono_ns + SEED_INTERVAL_NS
        if self._slots.is_active and not any(peer.hello is not None for peer in self._peers.all()):
            for seed in self._seeds:
                if self._proxied:
                    self._slots.dial_once(Endpoint(seed))
                else:
                    self._outbox.emit(Resolve(seed.host, seed.port))

    def deadline(self) -> int | None:
        return self._next_ns
