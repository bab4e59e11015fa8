"""An index of all transfers of a run for the payment checker. It is built from the oracle and from events only."""

from __future__ import annotations

from collections.abc import Iterator
from itertools import islice

from pychain.consensus.specification.transactions import Payment
from pychain.sim.checkers.oracle import JudgedBlock, Oracle

Slot = tuple[bytes, int]
"""An account and a sequence. A chain has at most one transfer in each slot."""


def slot_of(transfer: Payment) -> Slot:
    return transfer.sender, transfer.sequence


class History:
    """All valid transfers of a run: those that were submitted, accepted by a node, or put into a valid block."""

    def __init__(self, oracle: Oracle) -> None:
        self._oracle = oracle
        self._indexed_blocks = 0
        self._by_txid: dict[bytes, Payment] = {}
        """The payments, by txid."""
        self._by_slot: dict[Slot, list[Payment]] = {}
        self._by_recipient: dict[bytes, list[Payment]] = {}
        """The payments to each account, by recipient key."""
        self._blocks: dict[bytes, list[JudgedBlock]] = {}
        """The blocks that contain each payment, by txid."""
        self._contested: dict[bytes, int] = {}
        """By account, the lowest sequence for which it has signed several transfers."""
        self.bytes = 0
        """The size of all transfers together."""

    def get(self, txid: bytes) -> Payment | None:
        return self._by_txid.get(txid)

    def add(self, transfer: Payment) -> None:
        """Index a transfer, unless it is already known."""
        if transfer.txid in self._by_txid:
            return
        self._by_txid[transfer.txid] = transfer
        self._by_recipient.setdefault(transfer.recipient, []).append(transfer)
        self.bytes += len(transfer.raw)
        in_slot = self._by_slot.setdefault(slot_of(transfer), [])
        in_slot.append(transfer)
        if len(in_slot) > 1:
            lowest = self._contested.get(transfer.sender, transfer.sequence)
            self._contested[transfer.sender] = min(lowest, transfer.sequence)

    def index_new_blocks(self) -> None:
        """Add the transfers of the valid blocks that the oracle has judged since the last call."""
        blocks = self._oracle.blocks
        # The oracle only appends to `blocks`, so the new blocks are the last ones.
        for judged in islice(reversed(blocks.values()), len(blocks) - self._indexed_blocks):
            if judged.fault is None and judged.block is not None:
                for transfer in judged.block.transfers:
                    self.add(transfer)
                    self._blocks.setdefault(transfer.txid, []).append(judged)
        self._indexed_blocks = len(blocks)

    def blocks_with(self, transfer: Payment) -> list[JudgedBlock]:
        """Returns the valid blocks, on any branch, that contain a transfer."""
        return self._blocks.get(transfer.txid, [])

    def up_to(self, transfer: Payment) -> list[Payment]:
        """Returns a transfer and all known transfers of its sender with lower sequences."""
        slots = [self._by_slot.get((transfer.sender, sequence), []) for sequence in range(transfer.sequence)]
        return [transfer, *[each for in_slot in slots for each in in_slot]]

    def conflicting_transfers(self, transfer: Payment) -> list[Payment]:
        """Returns the transfers that conflict with this one, because they have the same sender and sequence."""
        return [each for each in self._by_slot[slot_of(transfer)] if each.txid != transfer.txid]

    def funding(self, transfer: Payment) -> list[Payment]:
        """Returns the transfers that a transfer may depend on for its funds.

        These are all payments to its sender, or none if the genesis allocation covers this and all earlier transfers.
        """
        allocated = self._oracle.state(self._oracle.genesis).account(transfer.sender).balance
        slots = [self._by_slot.get((transfer.sender, sequence), []) for sequence in range(transfer.sequence + 1)]
        # Only one transfer per sequence can be mined, so the most expensive one gives an upper bound.
        spent = sum([max([each.amount + each.fee for each in in_slot], default=0) for in_slot in slots])
        return self._by_recipient.get(transfer.sender, []) if spent > allocated else []

    def ancestry(self, transfer: Payment) -> Iterator[Payment]:
        """Yields a transfer and, recursively, all transfers that fund it."""
        waiting, seen = [transfer], {transfer.txid: None}
        while waiting:
            yield (each := waiting.pop())
            new = [source for source in self.funding(each) if source.txid not in seen]
            seen.update({source.txid: None for source in new})
            waiting += new

    def is_contested(self, transfer: Payment) -> bool:
        """Returns True if a transfer, or an earlier one of its sender, has a conflicting transfer."""
        # The default for a sender without conflicts is a sequence after this transfer's, which gives False.
        return self._contested.get(transfer.sender, transfer.sequence + 1) <= transfer.sequence


class ChainView:
    """The transfers in one node's active chain, indexed by sender and sequence."""

    def __init__(self, genesis: JudgedBlock) -> None:
        self.tip = genesis
        self.mined: dict[Slot, bytes] = {}

    def move_to(self, tip: JudgedBlock) -> list[tuple[Payment, int]]:
        """Switch to a new valid tip.

        Returns each transfer of a disconnected block, with its former confirmation count.
        """
        old, new, connected, disconnected = self.tip, tip, [], []
        # Walk both branches back to their common ancestor, always stepping down on the higher one.
        while old is not new:
            if old.height >= new.height:
                disconnected += [(each, self.tip.height - old.height + 1) for each in _transfers(old)]
                old = old.ancestor_by(1)
            else:
                connected += _transfers(new)
                new = new.ancestor_by(1)
        # Removals come first, because the new branch may use the same sender and sequence again.
        for transfer, _ in disconnected:
            del self.mined[slot_of(transfer)]
        self.mined.update({slot_of(transfer): transfer.txid for transfer in connected})
        self.tip = tip
        return disconnected

    def has(self, transfer: Payment) -> bool:
        return self.mined.get(slot_of(transfer)) == transfer.txid

    def conflicts_with(self, transfer: Payment) -> bool:
        """Returns True if the chain has a different transfer with the same sender and sequence."""
        return self.mined.get(slot_of(transfer), transfer.txid) != transfer.txid


def _transfers(judged: JudgedBlock) -> list[Payment]:
    return [] if judged.block is None else list(judged.block.transfers)
