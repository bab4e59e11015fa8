"""Remembers recent reorganisations, and transfers that left the mempool without being mined.

Both records are bounded and are lost at a restart. For transfers that were submitted to this node, the node itself also
stores why it dropped them.
"""

from __future__ import annotations

from collections import OrderedDict, deque
from collections.abc import Callable, Collection, Iterable
from functools import partial
from itertools import groupby
from math import inf
from typing import NamedTuple

from pychain.api.backend import Backend
from pychain.api.events.views import fork_of
from pychain.base.rolling import drop_oldest
from pychain.chain.block import transactions_at
from pychain.chain.transaction import Transaction, Transfer
from pychain.ledger.mempool import Policy
from pychain.ledger.mempool.local import DroppedTransfer
from pychain.ledger.store import TransactionPlace
from pychain.node.events import NewTip, TransferAccepted, TransferDropped

MAX_REORGS = 100
MAX_DROPPED = 5_000
"""The maximum number of remembered dropped transfers, a few megabytes."""
HISTORY_PAGE = 100
"""The page size for searching an account's history for the transfer with a given sequence."""


class Reorganisation(NamedTuple):
    """A past reorganisation, with its Unix time and the hash of its fork point."""

    time: int
    change: NewTip
    fork: bytes


class Records:
    """Records the recent reorganisations and dropped transfers of one node from its events."""

    def __init__(self, backend: Backend) -> None:
        self._backend = backend
        self.reorganisations: deque[Reorganisation] = deque(maxlen=MAX_REORGS)
        """The recent reorganisations, oldest first."""
        self.dropped: OrderedDict[bytes, DroppedTransfer] = OrderedDict()
        """The recently dropped transfers by txid, oldest first."""
        self._conflicts: dict[tuple[bytes, int], Transfer] = {}
        """Replacements and the results of searches, by sender and sequence. One that is mined saves a search."""
        backend.listen(self._on_tip, NewTip)
        backend.listen(self._on_accepted, TransferAccepted)
        backend.listen(self._on_dropped, TransferDropped)

    def _on_tip(self, event: NewTip) -> None:
        """Record a new tip if it is a reorganisation."""
        if event.disconnected:
            fork = fork_of(event, self._backend.queries)
            self.reorganisations.append(Reorganisation(self._backend.clock.now().wall_s, event, fork))

    def _on_accepted(self, event: TransferAccepted) -> None:
        """Forget that a transfer was dropped, because it has returned to the mempool."""
        self.dropped.pop(event.transfer.txid, None)

    def restore(self, reorganisations: Iterable[Reorganisation], dropped: Iterable[DroppedTransfer]) -> None:
        """Replace both records with those of a snapshot."""
        self.reorganisations = deque(reorganisations, maxlen=MAX_REORGS)
        self.dropped = OrderedDict((each.transfer.txid, each) for each in dropped)

    def find_dropped(self, txid: bytes) -> DroppedTransfer | None:
        """Returns the record of a dropped transfer, or None.

        Transfers submitted here are found even after a restart.
        """
        return self.dropped.get(txid) or self._backend.queries.dropped(txid)

    def find_given_up(self, txid: bytes) -> DroppedTransfer | None:
        """Returns the record of a transfer that this node will not offer to its mempool again, or None.

        A relayed transfer that left the mempool for a temporary reason is an orphan, which may still return.
        """
        local = self._backend.queries.dropped(txid)
        if local is not None:
            return local
        dropped = self.dropped.get(txid)
        return None if dropped is None or Policy(dropped.reason).is_temporary else dropped

    def _on_dropped(self, event: TransferDropped) -> None:
        """Record a dropped transfer, and evict the oldest record if there are too many."""
        transfer = event.transfer
        self.dropped[transfer.txid] = DroppedTransfer(transfer, event.reason, self._backend.clock.now().wall_s)
        if len(self.dropped) > MAX_DROPPED:
            self.dropped.popitem(last=False)
        if event.reason == Policy.REPLACED.value:
            replacement = self._backend.queries.pending.at(transfer.sender, transfer.sequence)
            if replacement is not None:
                self._remember_conflict(replacement)

    def _remember_conflict(self, conflict: Transfer) -> None:
        self._conflicts[conflict.sender, conflict.sequence] = conflict
        drop_oldest(self._conflicts, keep=MAX_DROPPED)

    async def find_conflict(self, transfer: Transfer) -> Transfer | None:
        """Returns the mined, or else the pending, transfer with the same sender and sequence.

        Returns None if there is none, or if it could only be found in a pruned block.
        """
        queries = self._backend.queries
        # If the chain has not used this sequence yet, the other transfer can only be pending.
        if transfer.sequence >= queries.account(transfer.sender).sequence:
            sent = [each.transfer for each in queries.unconfirmed_from(transfer.sender)]
            return next((each for each in sent if each.sequence == transfer.sequence), None)
        return (await self.find_mined(transfer.sender, [transfer.sequence])).get(transfer.sequence)

    async def find_mined(self, sender: bytes, sequences: Collection[int], depth: float = inf) -> dict[int, Transfer]:
        """Returns the sender's mined transfers with these sequences. Those in pruned blocks may be missing.

        depth: the number of history entries after which no further page is searched.
        """
        found: dict[int, Transfer] = {}
        for sequence in sequences:
            mined = self._conflicts.get((sender, sequence))
            # It may never have been mined, or a reorganisation may have undone it.
            if mined is not None and self._backend.queries.transaction(mined.txid) is not None:
                found[sequence] = mined
        if missing := set(sequences).difference(found):
            for mined in await self._search_history(sender, missing, depth):
                found[mined.sequence] = mined
                self._remember_conflict(mined)
        return found

    async def _search_history(self, sender: bytes, sequences: set[int], depth: float) -> list[Transfer]:
        """Read the sender's history back to the lowest of `sequences`. Returns the transfers that have them."""
        found: list[Transfer] = []
        lowest = min(sequences)
        before: bytes | None = None
        # Anybody can lengthen an account's history by paying it, so one page is not enough.
        while depth > 0:
            locations = self._backend.queries.history(sender, HISTORY_PAGE, before)
            page = await self._backend.run_in_thread(partial(_transactions_at, self._backend.read_body, locations))
            sent = [each for each in page if isinstance(each, Transfer) and each.sender == sender]
            found += [each for each in sent if each.sequence in sequences]
            if len(page) < HISTORY_PAGE or any(each.sequence <= lowest for each in sent):
                break
            before = page[-1].txid
            depth -= len(page)
        return found


def _transactions_at(read: Callable[[bytes], bytes | None], locations: list[TransactionPlace]) -> list[Transaction]:
    """Read transactions from their blocks, stopping at the first pruned block. Runs on a worker thread."""
    transactions: list[Transaction] = []
    for block_hash, in_block in groupby(locations, lambda location: location.block_hash):
        raw = read(block_hash)
        if raw is None:
            break
        transactions += transactions_at(raw, [location.position for location in in_block])
    return transactions
