"""Orphan transfers, which the mempool cannot accept yet, and early blocks, whose time is ahead of our clock.

Both pools are bounded. A peer whose transfer is evicted is asked to announce it again (`p2p.transfer_recovery`).
"""

from __future__ import annotations

from typing import NamedTuple

from msgspec import Struct

from pychain.chain.header import Header
from pychain.chain.transaction import Transfer
from pychain.ledger.mempool.pool import MAX_PENDING_PER_ACCOUNT
from pychain.ledger.policy import Policy

MAX_WAITING_TRANSFERS = 2_000
"""The limit for all accounts together. It is under 2 MB with the longest memos, and 6 MB with multisig conditions."""
MAX_WAITING_PER_PEER = 256
"""The limit for one peer, which equals the number of transfers that can be requested from it at once."""
MAX_WAITING_PER_SEQUENCE = 4
"""The limit for one account and sequence. Each of these transfers must come from a different peer."""
MAX_EARLY_BLOCKS = 64
"""The limit for blocks whose time is ahead of our clock. See "Time and difficulty" in docs/consensus.md."""


class Waiting(NamedTuple):
    """A transfer that later blocks or transfers may make acceptable.

    peer: the peer that sent it. None if it came from our disk, our mempool or a disconnected block.
    reason: why the mempool refused it.
    since: the wall second at which it began to wait.
    """

    transfer: Transfer
    peer: int | None
    reason: Policy
    since: int


class WaitingTransfers:
    """Transfers that wait for a predecessor, for funding, for a timelock or an upgrade, or for room in their queue.

    Their signatures are not checked yet, so anyone can forge them. Each peer may therefore have one per sequence and a
    bounded number in all, or one peer could fill the pool.
    """

    def __init__(self, max_pending_per_account: int = MAX_PENDING_PER_ACCOUNT) -> None:
        # Both limits grow with long queues, so that one whole queue can arrive in any order.
        extra = max(0, max_pending_per_account - MAX_WAITING_PER_PEER)
        self._max_per_peer = MAX_WAITING_PER_PEER + extra
        self._max_waiting = MAX_WAITING_TRANSFERS + extra
        self._by_sender: dict[bytes, dict[int, list[Waiting]]] = {}
        """The waiting transfers, by sender key and then by sequence."""
        self._by_peer: dict[int | None, dict[bytes, Waiting]] = {}
        """The waiting transfers, by the id of the peer that sent them and then by txid."""
        self.by_txid: dict[bytes, Waiting] = {}
        """All waiting transfers. Do not modify it."""

    def __len__(self) -> int:
        return len(self.by_txid)

    def senders(self) -> list[bytes]:
        """The accounts that have transfers waiting."""
        return list(self._by_sender)

    def of_sender(self, sender: bytes) -> list[Waiting]:
        """The waiting transfers of an account, in no particular order."""
        return [waiting for competing in self._by_sender.get(sender, {}).values() for waiting in competing]

    def has(self, sender: bytes, sequence: int) -> bool:
        """Whether a transfer with this sender and sequence is waiting."""
        return sequence in self._by_sender.get(sender, ())

    def has_gap(self, peer: int) -> bool:
        """Whether a transfer from this peer waits for an earlier transfer of its account."""
        return any(waiting.reason is Policy.SEQUENCE_GAP for waiting in self._by_peer.get(peer, {}).values())

    def add(self, waiting: Waiting) -> Waiting | None:
        """Add a transfer. Returns the transfer that was left out for lack of room (this or an older one), or None."""
        transfer, peer = waiting.transfer, waiting.peer
        if transfer.txid in self.by_txid:
            return None
        competing = self._by_sender.get(transfer.sender, {}).get(transfer.sequence, ())
        if len(competing) >= MAX_WAITING_PER_SEQUENCE or any(other.peer == peer for other in competing):
            return waiting
        self._by_sender.setdefault(transfer.sender, {}).setdefault(transfer.sequence, []).append(waiting)
        crowded = self._by_peer.setdefault(peer, {})
        crowded[transfer.txid] = self.by_txid[transfer.txid] = waiting
        # A peer over its own limit loses its oldest transfer. Transfers without a peer have only the overall limit.
        if peer is None or len(crowded) <= self._max_per_peer:
            if len(self.by_txid) <= self._max_waiting:
                return None
            # The source with the most transfers makes room, so a crowd of forgers cannot evict an honest peer's few.
            crowded = max(self._by_peer.values(), key=len)
        oldest = next(iter(crowded.values()))
        self.remove(oldest)
        return oldest

    def pop(self, sender: bytes, sequence: int) -> list[Waiting]:
        """Remove and return the sender's transfers with this sequence, in the order in which they came."""
        ready = list(self._by_sender.get(sender, {}).get(sequence, ()))
        for waiting in ready:
            self.remove(waiting)
        return ready

    def sequences_up_to(self, sender: bytes, last: int) -> list[int]:
        """Returns the sequences of the sender's waiting transfers up to `last`, the lowest first."""
        return sorted([sequence for sequence in self._by_sender.get(sender, {}) if sequence <= last])

    def expire(self, before_s: int) -> None:
        """Forget the transfers that began to wait before this wall second."""
        for waiting in [each for each in self.by_txid.values() if each.since < before_s]:
            self.remove(waiting)

    def remove(self, waiting: Waiting) -> None:
        """Remove a waiting transfer from all indexes. Raises KeyError if it is not in the pool."""
        transfer, peer = waiting.transfer, waiting.peer
        del self.by_txid[transfer.txid]
        del self._by_peer[peer][transfer.txid]
        if not self._by_peer[peer]:
            del self._by_peer[peer]
        mine = self._by_sender[transfer.sender]
        mine[transfer.sequence].remove(waiting)
        if not mine[transfer.sequence]:
            del mine[transfer.sequence]
        if not mine:
            del self._by_sender[transfer.sender]


class EarlyBlock(Struct, frozen=True):
    """A header that is valid except that its time is too far ahead of our clock.

    peer: the peer that sent it, or None if it was submitted here.
    raw: the whole block, if it is kept as well.
    """

    header: Header
    peer: int | None
    raw: bytes | None


class EarlyBlocks:
    """Blocks too far ahead of our clock: kept and tried again later, never marked invalid."""

    def __init__(self, max_future_s: int) -> None:
        self._max_future_s = max_future_s
        self._blocks: dict[bytes, EarlyBlock] = {}
        """The blocks that are too far ahead of our clock, by hash."""

    def __len__(self) -> int:
        return len(self._blocks)

    def set_aside(self, early: EarlyBlock, wall_s: int) -> bool:
        """Keep a block for a retry. Returns False if it is over twice `max_future_s` ahead, or the pool is full."""
        if early.header.time > wall_s + 2 * self._max_future_s:
            return False
        if early.header.hash not in self._blocks and len(self._blocks) >= MAX_EARLY_BLOCKS:
            return False
        known = self._blocks.get(early.header.hash)
        # A header that arrives again must not replace an entry that also has the block's body.
        if known is None or known.raw is None:
            self._blocks[early.header.hash] = early
        return True

    def due(self, wall_s: int) -> list[EarlyBlock]:
        """Remove and return the blocks whose time has come, earliest first."""
        ready = [early for early in self._blocks.values() if early.header.time <= wall_s + self._max_future_s]
        for early in ready:
            del self._blocks[early.header.hash]
        return sorted(ready, key=lambda early: early.header.time)

    def next_wall_s(self) -> int | None:
        """Returns the wall-clock second at which the first block becomes acceptable, or None if there is no block."""
        return min((early.header.time - self._max_future_s for early in self._blocks.values()), default=None)
