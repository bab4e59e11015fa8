"""Warnings that this node is cut off from others: the best chain needs a newer pychain version, peers run an older
version, or the node mines without peers.

Versions before 0.2 have no secure channel. Whichever side dialled, they get a goodbye in plaintext, so that their
operators see the reason too.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Final

from msgspec import Struct

from pychain.base.time import Now, earliest, seconds
from pychain.chain.hashes import hash_hex
from pychain.ledger.events import Notice
from pychain.ledger.ledger import Ledger
from pychain.ledger.outcomes import Outcomes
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
from pychain.p2p.upgrade_signalling import UpgradeSignalling

MAX_OLDER: Final = 16
"""The most hosts with old versions that are remembered. A few suffice for a warning, and anyone can fake more."""
SHOWN_AGENT: Final = 40
"""The most characters of a peer's user agent that a warning shows."""
OLDER_NS: Final = seconds(3600)
"""A host with an old version is forgotten after this long without contact. Such nodes redial twice a minute."""
ALONE_NS: Final = seconds(60)
"""How long a node is without peers before it warns. After a start, the first peers take seconds to connect."""


MINES_ALONE: Final = (
    "this node mines without peers, though it has known some: when they are back, its blocks may be lost. See "
    "`pychain peers`, and add one with `pychain peers add HOST:PORT`"
)


def _needs_update_warning(first: Entry) -> str:
    """Returns the warning that the best chain needs a newer pychain version, starting at block `first`."""
    return (
        f"the chain with most work needs a newer pychain, from block {first.height} ({hash_hex(first.hash)}) on: "
        "update this node, and the network's chain spec. Until then it stays on the chain that it can check"
    )


class _OldPeer(Struct, frozen=True):
    """The address and user agent of a peer with an old version."""

    where: str
    agent: str


class NetworkWarnings(Manager):
    """Keeps the warnings and logs each one once. Also redials peers with old versions to send them a goodbye."""

    def __init__(
        self,
        ledger: Ledger,
        peers: Peers,
        slots: SlotManager,
        addresses: AddressManager,
        adoption: UpgradeSignalling,
        mines: Callable[[Now], bool],
        *,
        has_seeds: bool,
    ) -> None:
        """Create the manager. `mines` returns whether this node or an external miner is mining on this node's chain."""
        self._tree = ledger.tree
        self._outbox = ledger.outbox
        self._peers = peers
        self._slots = slots
        self._addresses = addresses
        self._upgrade_signalling = adoption
        self._mines = mines
        self._knows_other_nodes = has_seeds
        """Whether this node has seeds or has had a peer, which shows that other nodes exist."""
        self._warned_block: Entry | None = None
        """The first block that needs a newer pychain version, as of the last such warning."""
        self._older: dict[str, _OldPeer] = {}
        """The peers with old versions, by host."""
        self._expiry: Timers[str] = Timers()
        self._goodbye_dials: dict[NetAddress, None] = {}
        """The addresses that are being dialled only to deliver a goodbye."""
        self._alone_ns: int | None = None
        """When to check whether this node mines without peers, or None while it has peers."""
        self._is_alone = False

    def warnings(self) -> list[str]:
        """Returns one line for each current warning, including those about upgrades."""
        lines = (
            [] if self._tree.first_needing_newer is None else [_needs_update_warning(self._tree.first_needing_newer)]
        )
        if self._older:
            lines.append(self._old_peers_warning())
        lines += self._upgrade_signalling.warnings()
        return [*lines, MINES_ALONE] if self._is_alone else lines

    # --- the chain

    def on_outcomes(self, outcomes: Outcomes, now: Now) -> None:
        """Log a warning if the chain with the most work now needs a newer pychain version.

        Each such block is reported once.
        """
        if not (outcomes.headers or outcomes.invalid or outcomes.tips):
            return
        beyond = self._tree.first_needing_newer
        if beyond is not None and beyond is not self._warned_block:
            self._warned_block = beyond
            self._outbox.publish(Notice("warning", _needs_update_warning(beyond)))

    # --- older peers

    def on_hello_refused(self, peer: Peer, hello: Hello, now: Now) -> None:
        """Remember and warn about a peer whose hello was refused, if the reason was its old version."""
        if not _is_older(peer):
            return
        host = peer.address.host
        if host not in self._older:
            if len(self._older) >= MAX_OLDER:
                self._forget(next(iter(self._older)))
            where = host if peer.inbound else peer.address.host_port
            self._older[host] = _OldPeer(where, printable(hello.agent, SHOWN_AGENT))
            self._outbox.publish(Notice("warning", self._old_peers_warning()))
        self._expiry.set(host, now.mono_ns + OLDER_NS)
        self.wake(now.mono_ns + OLDER_NS)

    def _old_peers_warning(self) -> str:
        """Returns the warning that lists the peers with old versions."""
        named = ", ".join([f"{older.where} ({older.agent})" for older in self._older.values()])
        return f"peers run an older version, which cannot connect to this one: {named}. Update them"

    def pop_goodbye_dial(self, address: NetAddress) -> bool:
        """Returns True if `address` was dialled only to deliver a goodbye, and forgets that dial."""
        # The values are None, so the result is None only if the address was in the table.
        return self._goodbye_dials.pop(address, address) is None

    def _forget(self, host: str) -> None:
        self._older.pop(host, None)
        self._expiry.cancel(host)

    # --- peers

    def start(self, now: Now) -> None:
        """Schedule the first check for mining without peers."""
        self._schedule_check(now)

    def peer_ready(self, peer: Peer, now: Now) -> None:
        self._forget(peer.address.host)  # the host has upgraded
        self._knows_other_nodes = True
        self._alone_ns, self._is_alone = None, False

    def peer_closed(self, peer: Peer, now: Now) -> None:
        """Redial an outbound peer with an old version to deliver a goodbye.

        If no peer is left, start the timer for the warning about mining without peers.
        """
        if peer.is_outdated and _is_older(peer) and not peer.inbound and peer.role is not Role.GUEST:
            # It could not read our encrypted handshake, so connect once more in plaintext.
            self._goodbye_dials[peer.address] = None
            self._peers.dial(peer.endpoint)
        if self._alone_ns is None and not any(other.hello is not None for other in self._peers.all()):
            self._schedule_check(now)

    def _schedule_check(self, now: Now) -> None:
        self._alone_ns = now.mono_ns + ALONE_NS
        self.wake(self._alone_ns)

    def poll(self, now: Now) -> None:
        """Forget old-version peers that have not returned, and warn if this node is mining without peers."""
        for host in self._expiry.due(now.mono_ns):
            del self._older[host]
        if self._alone_ns is not None and now.mono_ns >= self._alone_ns:
            self._schedule_check(now)
            # A node that knows of no other node may be the whole network, so mining without peers is expected.
            has_known = self._knows_other_nodes or len(self._addresses) > 0 or bool(self._slots.manual)
            was_alone, self._is_alone = self._is_alone, has_known and self._mines(now)
            if self._is_alone and not was_alone:
                self._outbox.publish(Notice("warning", MINES_ALONE))

    def deadline(self) -> int | None:
        return earliest(self._expiry.deadline(), self._alone_ns)


def _is_older(peer: Peer) -> bool:
    """Whether a peer of this network was refused only for its version."""
    return peer.goodbye_sent is not None and peer.goodbye_sent.code == GoodbyeCode.OLD_PROTOCOL
