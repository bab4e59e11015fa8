"""Warnings of what parts this node from others: a chain that needs a newer version, peers that run an older one, and
mining without any peer.

Peers of versions before 0.2 have no secure channel. Whichever side dialled, they get a goodbye in their own form, so
that their operators read the reason too.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Final

from msgspec import Struct

from pychain.base.time import Now, earliest, seconds
from pychain.chain.hashes import hash_hex
from pychain.ledger.events import Notice
from pychain.ledger.ledger import Ledger
from pychain.ledger.tree import Entry
from pychain.p2p.addresses import AddressManager
from pychain.p2p.manager import Manager
from pychain.p2p.messages import GoodbyeCode, Hello, printable
from pychain.p2p.netaddress import NetAddress
from pychain.p2p.peer import Peer
from pychain.p2p.peers import Peers
from pychain.p2p.slots import SlotManager
from pychain.p2p.states import Role
from pychain.p2p.timers import Timers
from pychain.p2p.upgrade_signalling import Adoption

MAX_OLDER: Final = 16
"""Hosts with older versions that are remembered: enough to see that there are some, whoever makes them up."""
SHOWN_AGENT: Final = 40
"""Characters of what a peer calls itself."""
OLDER_NS: Final = seconds(3600)
"""They are forgotten when nothing has been heard of them for this long. They dial again twice a minute."""
ALONE_NS: Final = seconds(60)
"""A node without peers waits so long before it complains: after a start the first ones take seconds."""


MINES_ALONE: Final = (
    "this node mines without peers, though it has known some: when they are back, its blocks may be lost. See "
    "`pychain peers`, and add one with `pychain peers add HOST:PORT`"
)


def _needs_newer(first: Entry) -> str:
    """`first`: the first block that does."""
    return (
        f"the chain with most work needs a newer pychain, from block {first.height} ({hash_hex(first.hash)}) on: "
        "update this node, and the network's chain spec. Until then it stays on the chain that it can check"
    )


class _Older(Struct, frozen=True):
    """A peer of an older version: where it is, and what it calls itself."""

    where: str
    agent: str


class Isolation(Manager):
    """Keeps the warnings, publishes each once, and dials older peers again to say goodbye."""

    def __init__(
        self,
        ledger: Ledger,
        peers: Peers,
        slots: SlotManager,
        addresses: AddressManager,
        adoption: Adoption,
        mines: Callable[[Now], bool],
        *,
        has_seeds: bool,
    ) -> None:
        """mines: whether blocks are mined on this node's chain, here or elsewhere."""
        self._tree = ledger.tree
        self._outbox = ledger.outbox
        self._peers = peers
        self._slots = slots
        self._addresses = addresses
        self._adoption = adoption
        self._mines = mines
        self._has_known = has_seeds
        """Whether there are others, for all that this node has heard."""
        self._told: Entry | None = None
        """The first block that needs a newer version on the chain that the operator was last told of."""
        self._older: dict[str, _Older] = {}
        """By host."""
        self._forgotten: Timers[str] = Timers()
        self._farewells: dict[NetAddress, None] = {}
        """Addresses that are being dialled only to say goodbye."""
        self._alone_ns: int | None = None
        """When to look whether this node mines alone; None while it has peers."""
        self._is_alone = False

    def warnings(self) -> list[str]:
        """A line for each thing that parts this node from others now."""
        lines = [] if self._tree.beyond is None else [_needs_newer(self._tree.beyond)]
        if self._older:
            lines.append(self._name_older())
        lines += self._adoption.warnings()
        return [*lines, MINES_ALONE] if self._is_alone else lines

    # --- the chain

    def watch(self) -> None:
        """The tree has changed."""
        beyond = self._tree.beyond
        if beyond is not None and beyond is not self._told:
            self._told = beyond
            self._outbox.publish(Notice("warning", _needs_newer(beyond)))

    # --- older peers

    def refused(self, peer: Peer, hello: Hello, now: Now) -> None:
        """A peer's hello was refused: perhaps since it runs an older version."""
        if not _is_older(peer):
            return
        host = peer.address.host
        if host not in self._older:
            if len(self._older) >= MAX_OLDER:
                self._forget(next(iter(self._older)))
            where = host if peer.inbound else peer.address.host_port
            self._older[host] = _Older(where, printable(hello.agent, SHOWN_AGENT))
            self._outbox.publish(Notice("warning", self._name_older()))
        self._forgotten.set(host, now.mono_ns + OLDER_NS)
        self.wake(now.mono_ns + OLDER_NS)

    def _name_older(self) -> str:
        named = ", ".join([f"{older.where} ({older.agent})" for older in self._older.values()])
        return f"peers run an older version, which cannot connect to this one: {named}. Update them"

    def is_farewell(self, address: NetAddress) -> bool:
        """Whether a dial of this address, which has just ended one way or the other, was only for a goodbye."""
        return self._farewells.pop(address, address) is None

    def _forget(self, host: str) -> None:
        self._older.pop(host, None)
        self._forgotten.cancel(host)

    # --- peers

    def start(self, now: Now) -> None:
        """The node has no peers yet."""
        self._look_later(now)

    def peer_ready(self, peer: Peer, now: Now) -> None:
        self._forget(peer.address.host)  # it has been updated
        self._has_known = True
        self._alone_ns, self._is_alone = None, False

    def peer_closed(self, peer: Peer, now: Now) -> None:
        if peer.is_outdated and _is_older(peer) and not peer.inbound and peer.role is not Role.GUEST:
            # It could not read what we began with: connect once more, only for the goodbye.
            self._farewells[peer.address] = None
            self._peers.dial(peer.endpoint)
        if self._alone_ns is None and not any(other.hello is not None for other in self._peers.all()):
            self._look_later(now)

    def _look_later(self, now: Now) -> None:
        self._alone_ns = now.mono_ns + ALONE_NS
        self.wake(self._alone_ns)

    def poll(self, now: Now) -> None:
        """Forget older peers that are gone, and look whether this node mines alone."""
        for host in self._forgotten.due(now.mono_ns):
            del self._older[host]
        if self._alone_ns is not None and now.mono_ns >= self._alone_ns:
            self._look_later(now)
            has_known = self._has_known or len(self._addresses) > 0 or bool(self._slots.manual)
            was_alone, self._is_alone = self._is_alone, has_known and self._mines(now)
            if self._is_alone and not was_alone:
                self._outbox.publish(Notice("warning", MINES_ALONE))

    def deadline(self) -> int | None:
        return earliest(self._forgotten.deadline(), self._alone_ns)


def _is_older(peer: Peer) -> bool:
    """Whether a peer of this network was refused only for its version."""
    return peer.goodbye_sent is not None and peer.goodbye_sent.code == GoodbyeCode.OLD_PROTOCOL
