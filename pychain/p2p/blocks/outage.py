"""Outages: the periods in which a node cannot know whether its chain and its mempool are current.

An outage begins at the start of the node, and again when its last peer leaves or it wakes from a sleep. It ends when
the node has caught up, which takes two steps:

1. The node has a peer, and no peer claims a heavier chain than the durable one. A false claim only delays that, because
   sync lowers a claim that the peer cannot prove, and stops waiting for blocks that are withheld.
2. The node has one peer's pending transfers (`transfers.mempool_download`). They count for an account's next sequence.

`Ledger.is_behind` cannot serve instead, because it is false until the first headers arrive.
"""

from __future__ import annotations

from collections.abc import Callable, Collection

from pychain.base.time import Now
from pychain.ledger.ledger import Ledger
from pychain.p2p.blocks.sources import Source
from pychain.p2p.transfers.mempool_download import MempoolDownload


class PeerOutage:
    """Tracks whether this node has caught up with its peers since it last had none."""

    def __init__(self, ledger: Ledger, sources: Collection[Source]) -> None:
        """`sources` is a live view of the peers that sync knows."""
        self._ledger = ledger
        self._sources = sources
        self.expects_peers: Callable[[], bool] = lambda: False
        """Returns whether this node has an address to dial. The node's assembly sets it."""
        self.download: MempoolDownload | None = None
        """The second step. The node's assembly sets it."""
        self.on_first_catch_up: Callable[[], None] | None = None
        """Called once, when all blocks of a peer are on the disk. The node's assembly sets it for a restored node."""
        self._has_had_peer = False
        self._count = 0
        """The number of outages since the start."""
        self._name: str | None = None

    @property
    def name(self) -> str | None:
        """A text that is different for each outage. It is None outside an outage, and on a node that runs alone."""
        is_restored = self.on_first_catch_up is not None
        return self._name if self._has_had_peer or is_restored or self.expects_peers() else None

    def forget_peers(self) -> None:
        """Count as a node that never had a peer. A revert calls this, because it discards their blocks."""
        self._has_had_peer = False

    def update(self, now: Now) -> None:
        """Begin or end an outage. Call this after any change of the peers, their claims or the durable tip."""
        if not any(map(_has_chain, self._sources)):
            if self._name is None:
                self._count += 1
                self._name = f"{now.wall_s}-{self._count}"
            self._reset_download()
            return
        self._has_had_peer = True
        if self.on_first_catch_up is not None and self._has_all_blocks_of_a_peer():
            self.on_first_catch_up()
            self.on_first_catch_up = None
        if self._name is None:
            return
        if self._ledger.is_behind():
            self._reset_download()  # transfers are ignored during a sync
        elif self._has_current_chain():
            self._ledger.transfers.expiry.on_caught_up()
            if self._download_mempool(now):
                self._name = None

    def _download_mempool(self, now: Now) -> bool:
        """Request the mempools of the peers that have a chain. Returns True if the wait for one of them is over."""
        if self.download is None:
            return True
        self.download.request([source.peer.peer_id for source in self._sources if _has_chain(source)], now)
        return self.download.is_done

    def _reset_download(self) -> None:
        if self.download is not None:
            self.download.reset()

    def _has_current_chain(self) -> bool:
        tree = self._ledger.tree
        weight = tree.best_weight if self._ledger.is_withheld else tree.weight(self._ledger.commits.durable)
        return all(source.claimed_weight <= weight for source in self._sources)

    def _has_all_blocks_of_a_peer(self) -> bool:
        """Like `_has_current_chain`, but blocks or headers that a peer is slow to deliver still count as missing."""
        ledger = self._ledger
        weight = ledger.tree.weight(ledger.commits.durable)
        if weight < ledger.tree.best_weight or not self._has_current_chain():
            return False
        # Sync lowers a claim that is not proved in time, so the claim is read from the peer's hello.
        return any(
            ledger.claimed_weight(int.from_bytes(hello.tip_work, "big"), hello.tip_height) <= weight
            for source in self._sources
            if _has_chain(source) and (hello := source.peer.hello) is not None
        )


def _has_chain(source: Source) -> bool:
    """Whether a peer can be compared with. A feeler is closed at once, and `pychain network join` has no chain."""
    hello = source.peer.hello
    return source.peer.is_open and not source.is_outdated and hello is not None and any(hello.tip_work)
