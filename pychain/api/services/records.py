"""Past events that the API remembers: reorganisations, and transfers that left the mempool without being mined.

Both records are bounded, and begin with the process. The node itself stores why it dropped transfers that were
submitted to it.
"""

from __future__ import annotations

from collections import OrderedDict, deque
from collections.abc import Callable, Iterable
from functools import partial
from itertools import groupby
from typing import NamedTuple

from msgspec import Struct

from pychain.api.backend import Backend
from pychain.api.events.views import fork_of
from pychain.chain.block import transactions_at
from pychain.chain.transaction import Transaction, Transfer
from pychain.ledger.mempool import Policy
from pychain.ledger.store import TransactionPlace
from pychain.node.events import Event, NewTip, TransferAccepted, TransferDropped

MAX_REORGS = 100
MAX_DROPPED = 5_000
"""Transfers, a few megabytes."""
MAX_SUCCESSORS = 1_000
"""Steps from a transfer to the one that took its place in the end: a wallet may raise a fee again and again."""
HISTORY_PAGE = 100
"""Transactions of an account that are read at a time to find the one with a sequence."""


class Reorganisation(NamedTuple):
    """A change of branch, the wall time at which the node told of it, and the hash of the block where they part."""

    time: int
    change: NewTip
    fork: bytes


class Dropped(Struct):
    """A transfer that left the mempool: why (a code of `Policy`), when, and the txid that took its place if known."""

    transfer: Transfer
    reason: str
    time: int
    replaced_by: bytes | None = None


class Records:
    """One per node; it listens to the node's events."""

    def __init__(self, backend: Backend) -> None:
        self._backend = backend
        self.reorganisations: deque[Reorganisation] = deque(maxlen=MAX_REORGS)
        """Oldest first."""
        self.dropped: OrderedDict[bytes, Dropped] = OrderedDict()
        """By txid, oldest first."""
        backend.listen(self._note)

    def _note(self, event: Event) -> None:
        if isinstance(event, NewTip) and event.disconnected:
            fork = fork_of(event, self._backend.queries)
            self.reorganisations.append(Reorganisation(self._backend.clock.now().wall_s, event, fork))
        elif isinstance(event, TransferDropped):
            self._drop(event.transfer, event.reason)
        elif isinstance(event, TransferAccepted):
            self.dropped.pop(event.transfer.txid, None)

    def restore(self, reorganisations: Iterable[Reorganisation], dropped: Iterable[Dropped]) -> None:
        """Replace both records with those of a snapshot."""
        self.reorganisations = deque(reorganisations, maxlen=MAX_REORGS)
        self.dropped = OrderedDict((each.transfer.txid, each) for each in dropped)

    def find_dropped(self, txid: bytes) -> Dropped | None:
        """The record of a dropped transfer. One that was submitted here is also found after a restart."""
        own = self._backend.queries.dropped(txid)
        return self.dropped.get(txid) or (None if own is None else Dropped(own.transfer, own.reason, own.time))

    def _drop(self, transfer: Transfer, reason: str) -> None:
        dropped = Dropped(transfer, reason, self._backend.clock.now().wall_s)
        if reason == Policy.REPLACED.value:
            dropped.replaced_by = self._pending_at(transfer.sender, transfer.sequence)
        self.dropped[transfer.txid] = dropped
        if len(self.dropped) > MAX_DROPPED:
            self.dropped.popitem(last=False)

    def _pending_at(self, sender: bytes, sequence: int) -> bytes | None:
        """The pending transfer of an account with a sequence."""
        for pending in self._backend.queries.pending.queue(sender):
            if pending.transfer.sequence == sequence:
                return pending.transfer.txid
        return None

    async def successor(self, txid: bytes) -> bytes | None:
        """The transfer with the same sender and sequence that is pending or mined in place of a dropped one."""
        dropped = self.find_dropped(txid)
        if dropped is None:
            return None
        for _ in range(MAX_SUCCESSORS):
            following = None if dropped.replaced_by is None else self.dropped.get(dropped.replaced_by)
            if following is None:
                break
            dropped = following
        if dropped.replaced_by is None:
            dropped.replaced_by = await self._successor_of(dropped.transfer)
        return dropped.replaced_by

    async def _successor_of(self, transfer: Transfer) -> bytes | None:
        sender, sequence = transfer.sender, transfer.sequence
        queries, read = self._backend.queries, self._backend.read_body
        if sequence >= queries.account(sender).sequence:
            return self._pending_at(sender, sequence)
        before: bytes | None = None
        # Anybody can lengthen an account's history by paying it, so one page is not enough.
        while places := queries.history(sender, HISTORY_PAGE, before):
            page = await self._backend.aside(partial(_transactions_at, read, places))
            for mined in page:
                if isinstance(mined, Transfer) and mined.sender == sender and mined.sequence <= sequence:
                    return mined.txid if mined.sequence == sequence else None
            if len(page) < HISTORY_PAGE:
                break
            before = page[-1].txid
        return None


def _transactions_at(read: Callable[[bytes], bytes | None], places: list[TransactionPlace]) -> list[Transaction]:
    """Read transactions from their blocks, up to the first block that is pruned. It runs on a thread."""
    transactions: list[Transaction] = []
    for block_hash, in_block in groupby(places, lambda place: place.block_hash):
        raw = read(block_hash)
        if raw is None:
            break
        transactions += transactions_at(raw, [place.position for place in in_block])
    return transactions
