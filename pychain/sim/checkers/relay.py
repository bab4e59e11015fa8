"""Checks that blocks and transfers reach the peers of a node in time."""

from __future__ import annotations

from collections import deque

from msgspec import Struct

from pychain.base.time import NS
from pychain.node.events import Event, NewTip, TransferAccepted
from pychain.sim.checkers.chains import ChainChecker
from pychain.sim.checkers.links import Link, Links
from pychain.sim.checkers.oracle import JudgedBlock, short_hash
from pychain.sim.checkers.transfers import TransferChecker
from pychain.sim.checkers.violation import CheckContext, is_honest
from pychain.sim.host import Host
from pychain.sim.network import Stream

BLOCK_NS = 4 * NS
"""The time allowed for relaying a block, excluding link delays.

A block is pushed at once, and a peer that lacks part of it asks another peer after two seconds (`COMPACT_TIMEOUT_NS`).
"""
TRANSFER_NS = 35 * NS
"""The time allowed for relaying a transfer.

Announcements have a random delay (half a second on average to inbound peers, and up to 15 s on a slow link), and a peer
gets two seconds to deliver before the next one is asked.
"""
DELAYS = 20
"""The extra time allowed, in mean link delays. It covers a few round trips of up to three mean delays each."""
LINKS_PER_TRANSFER = 256
"""The approximate number of links to check per transfer. In larger networks only a sample of transfers is checked."""


class _PendingRelay(Struct):
    """A block or transfer that a host has had since `since_ns`, and that its peers should receive."""

    host: Host
    since_ns: int
    block: JudgedBlock | None = None
    txid: bytes = b""
    slow_links: tuple[Link, ...] = ()
    """The links that were slow or lossy when the host got the block. They may be repaired before the deadline."""


class RelayChecker:
    """Checks that each block and transfer is relayed over each undisturbed link before a deadline."""

    def __init__(self, case: CheckContext, links: Links, chains: ChainChecker, transfers: TransferChecker) -> None:
        self._case = case
        self._links = links
        self._chains = chains
        self._transfers = transfers
        self._blocks: deque[_PendingRelay] = deque()
        self._pending_transfers: deque[_PendingRelay] = deque()

    def published(self, host: Host, event: Event) -> None:
        """Start the deadline for an honest node's new tip, or for a sampled transfer that it has accepted."""
        if not is_honest(host):
            return
        if isinstance(event, NewTip):
            slow_links = tuple(filter(self._is_slow, self._links.links_of(host)))
            self._blocks.append(_PendingRelay(host, self._case.now_ns, self._chains.tip(host), slow_links=slow_links))
        elif isinstance(event, TransferAccepted):
            # To bound the cost in a large network, about one in `strides` transfers is checked. The txid selects them,
            # so all hosts check the same transfers.
            strides = 1 + 8 * len(self._case.scene.hosts) // LINKS_PER_TRANSFER
            if event.transfer.txid[0] % strides == 0:
                self._pending_transfers.append(_PendingRelay(host, self._case.now_ns, txid=event.transfer.txid))

    def check(self) -> None:
        """Check the blocks and transfers whose relay deadline has passed."""
        network, hosts = self._case.scene.network, self._case.scene.hosts.values()
        # Access links, regions, block padding and CPU queues make delays unbounded, so no deadline applies. Only the
        # convergence check at the end of the run then finds a node that missed a block.
        is_shared = getattr(network.new_stream, "func", None) is not Stream or network.usual_link is not None
        if is_shared or self._case.scene.bulk is not None or any(host.processor is not None for host in hosts):
            self._blocks.clear()
            self._pending_transfers.clear()
            return
        link = self._case.scene.network.link
        slack_ns = DELAYS * (link.latency_ns + link.lag_ns + link.jitter_ns)
        while self._blocks and self._blocks[0].since_ns + BLOCK_NS + slack_ns <= self._case.now_ns:
            self._check_block(self._blocks.popleft())
        while (
            self._pending_transfers
            and self._pending_transfers[0].since_ns + TRANSFER_NS + slack_ns <= self._case.now_ns
        ):
            self._check_transfer(self._pending_transfers.popleft())

    def _check_block(self, pending: _PendingRelay) -> None:
        """Report each peer of `pending.host` whose tip is still lighter than the block that it should have received.

        A peer is excused if its link was slow or disturbed, or if the block's timestamp was in its future.
        """
        block = pending.block
        if block is None or block.fault is not None or not pending.host.is_running:
            return
        for link in self._links.links_of(pending.host):
            lacks = self._chains.tip(link.other).weight < block.weight
            if (
                lacks
                and link not in pending.slow_links
                and self._should_have_received(link, pending.since_ns)
                and not self._chains.was_in_future(link.other, block, pending.since_ns)
            ):
                late_s = (self._case.now_ns - pending.since_ns) / NS
                text = f"it still lacks a block that its peer {pending.host.name} has had for {late_s:.1f} s"
                self._case.report_violation("block-relay", link.other, text, block)

    def _check_transfer(self, pending: _PendingRelay) -> None:
        """Report each peer of `pending.host` that still lacks the transfer that it should have received.

        A peer is excused if it was syncing, or if its link was slow, disturbed or for blocks only.
        """
        # Transfers that return from disconnected blocks are not announced again.
        is_back = self._links.was_behind(pending.host, pending.since_ns - NS)
        if is_back or not pending.host.is_running or not self._transfers.is_minable(pending.host, pending.txid):
            return
        for link in self._links.links_of(pending.host):
            other = link.other
            if self._links.was_behind(other, pending.since_ns) or not self._transfers.lacks(other, pending.txid):
                continue
            if self._should_have_received(link, pending.since_ns) and _relays_transfers(link):
                late_s = (self._case.now_ns - pending.since_ns) / NS
                text = f"it still lacks transfer {short_hash(pending.txid)}, which its peer {pending.host.name} has had"
                self._case.report_violation("transfer-relay", other, f"{text} for {late_s:.1f} s")

    def _should_have_received(self, link: Link, since_ns: int) -> bool:
        """Returns True if the peer is honest, and the link is fast, lossless and undisturbed since `since_ns`."""
        return is_honest(link.other) and not self._is_slow(link) and self._links.is_undisturbed(link, since_ns)

    def _is_slow(self, link: Link) -> bool:
        """Returns True if a link now loses packets, or has more than the usual delay."""
        network, ends = self._case.scene.network, (link.host.name, link.other.name)
        usual_ns = network.link.latency_ns + network.link.lag_ns
        directions = (network.link_between(*ends), network.link_between(*reversed(ends)))  # announcements and requests
        return any(each.latency_ns + each.lag_ns > usual_ns or each.loss > 0 for each in directions)


def _relays_transfers(link: Link) -> bool:
    """Returns True if a link relays transfers, and False for a blocks-only connection."""
    return all(peer.role.relays for peer in link.host.node.queries.peers() if peer.peer_id == link.peer)
