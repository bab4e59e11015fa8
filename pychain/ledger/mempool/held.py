"""Held transfers: those that have left the mempool or cannot enter it yet, and that later blocks can make valid.

A transfer that later blocks can make valid is held outside the mempool. A local transfer is deferred (`local`), which
loses nothing. Any other transfer waits in a small pool (`orphans`), since the node that it was submitted to retries
it. All other transfers are dropped and reported.

A held transfer is given up at once if it can no longer be funded. A reorganisation alone does not show that, because
the funding transfer usually returns to the mempool. But when a transfer is replaced or conflicts with the chain, its
sender and its recipient may be short of coins permanently, so their held transfers are checked.
"""

from __future__ import annotations

from collections import defaultdict
from itertools import takewhile
from typing import Final

from pychain.chain.transaction import Transfer
from pychain.consensus.state import AccountReader
from pychain.ledger.events import TransferDropped
from pychain.ledger.mempool.local import LocalTransfers, PendingReader
from pychain.ledger.mempool.orphans import Orphan, OrphanPool
from pychain.ledger.mempool.pool import Mempool
from pychain.ledger.outbox import Outbox
from pychain.ledger.outcomes import Outcomes
from pychain.ledger.policy import Policy, PolicyError

DROPPED_A_TURN: Final = 1_000
"""Local transfers that expire or are dropped in one turn: a few milliseconds, including their events."""
_SEQUENCE_STAYS_TAKEN: Final = (Policy.REPLACED, Policy.CONFLICT)
"""Reasons after which the later transfers of an account can still be mined."""


class HeldTransfers:
    """Holds transfers outside the mempool, and decides when to drop them."""

    def __init__(self, mempool: Mempool, accounts: AccountReader, outbox: Outbox, outcomes: Outcomes) -> None:
        """`accounts` is the state after the working tip."""
        self._mempool = mempool
        self._accounts = accounts
        self._outbox = outbox
        self._outcomes = outcomes
        self.local = LocalTransfers()
        self.pending = PendingReader(mempool, self.local)
        self.orphans = OrphanPool(self._mempool.limits.max_pending_per_account)
        self._funding_to_check: dict[bytes, None] = {}
        """Accounts whose funding `drop_unfundable` has yet to check."""

    def __bool__(self) -> bool:
        return bool(self.local.unmined or self.orphans.by_txid)

    def add_orphan(self, orphan: Orphan) -> None:
        """Add a transfer to the orphan pool. If a peer's transfer is evicted for lack of room, record that peer."""
        evicted = self.orphans.add(orphan)
        if evicted is not None and evicted.peer is not None:
            self._outcomes.missed.append(evicted.peer)

    def check_submission(self, transfer: Transfer) -> None:
        """Check a submitted transfer against the deferred ones.

        Raises PolicyError if they leave no room for it, or if it pays too little to replace the one with its sequence.
        """
        if not self.local.deferred or transfer.txid in self.local.unmined:
            return
        if deferred := self.local.deferred_at(transfer.sender, transfer.sequence):
            self._mempool.check_replacement(deferred[0], transfer)
            return
        # Without deferred transfers the mempool itself keeps the local ones within this limit.
        limit = self._mempool.limits.max_bytes
        is_replacement = transfer.sequence < self._mempool.next_sequence(transfer.sender)
        if not is_replacement and self.local.unmined_bytes + len(transfer.raw) > limit:
            text = f"unmined transfers that were submitted to this node fill its limit of {limit} bytes"
            raise PolicyError(Policy.FULL, f"{text}. Wait for a block, or raise max_mempool_bytes")

    def on_entered(self, transfer: Transfer, wall_s: int) -> None:
        """Record that a transfer has entered the mempool, and drop any other deferred transfer with its sequence."""
        self.local.undefer(transfer)
        for replaced in self.local.deferred_at(transfer.sender, transfer.sequence):
            self.drop(replaced, Policy.REPLACED, wall_s)

    def on_removed(self, transfer: Transfer, why: Policy, wall_s: int) -> None:
        """Handle a transfer that has left the mempool unmined, or could not return to it after a reorganisation.

        If the reason `why` is permanent, the transfer is dropped. Otherwise a transfer that was submitted to this node
        is deferred, and any other transfer is reported as dropped but kept in the orphan pool.
        """
        if not why.is_temporary:
            self.drop(transfer, why, wall_s)
        elif transfer.txid in self.local.unmined:
            self.local.defer(transfer)
            self.local.obstacles.setdefault(transfer.sender, why)
        else:
            self._outbox.publish(TransferDropped(transfer, why.value))
            self.add_orphan(Orphan(transfer, None, why, wall_s))

    def drop(self, transfer: Transfer, why: Policy, wall_s: int) -> None:
        """Permanently drop a transfer that is not in the mempool, and the deferred transfers that depend on it."""
        dropped = [transfer]
        # After a replacement or conflict another transfer has this sequence, so the later transfers remain valid if
        # they are still funded. After any other reason they would be stuck behind a gap.
        if why in _SEQUENCE_STAYS_TAKEN:
            self.schedule_funding_check(transfer.sender)
        elif transfer.sender in self.local.deferred:
            dropped += self.local.deferred_after(transfer.sender, transfer.sequence)
        for each in dropped:
            if each.txid in self.local.unmined:
                self.local.drop(each, why.value, wall_s)
            # The recipient's own held transfers may have counted on these coins.
            if why in _SEQUENCE_STAYS_TAKEN or why is Policy.UNFUNDED:
                self.schedule_funding_check(each.recipient)
            self._outbox.publish(TransferDropped(each, why.value))

    def withdraw(self, txid: bytes, why: Policy, wall_s: int) -> bool:
        """Drop a pending transfer and the later ones of its account. Returns False if it is not pending."""
        if self._mempool.withdraw(txid, why):
            return True
        pending = self.local.unmined.get(txid)
        if pending is not None:
            self.drop(pending.transfer, why, wall_s)
        return pending is not None

    def expire(self, wall_s: int) -> bool:
        """Drop a bounded number of expired transfers. Returns True if no expired transfers remain."""
        before_s = wall_s - self._mempool.limits.expiry_s
        self.orphans.expire(before_s)
        # The mempool's own expiry is not enough, because it starts again when a transfer returns or the node restarts.
        expired = takewhile(lambda pending: pending.since < before_s, self.local.unmined.values())
        oldest = [pending.transfer for pending, _ in zip(expired, range(DROPPED_A_TURN), strict=False)]
        # Withdrawing a transfer also drops the later ones of its account, so each account's lowest one is enough.
        lowest = {each.sender: each for each in sorted(oldest, key=lambda each: each.sequence, reverse=True)}
        budget = DROPPED_A_TURN
        for transfer in lowest.values():
            last = self.pending.last_from(transfer, budget)
            self.withdraw(last[0].txid, Policy.EXPIRED, wall_s)
            budget -= len(last)
            if budget <= 0:
                return False
        return len(oldest) < DROPPED_A_TURN

    def forget(self) -> None:
        """Drop all held transfers, and forget which transfers were local ones."""
        for deferred in self.local.deferred.values():
            for transfer in deferred:
                self._outbox.publish(TransferDropped(transfer, Policy.DROPPED.value))
        self.local.forget_unmined()
        self.orphans = OrphanPool(self._mempool.limits.max_pending_per_account)

    # --- funding

    def schedule_funding_check(self, account: bytes) -> None:
        """Schedule an account for `drop_unfundable`, because it may have lost coins that its held transfers need."""
        self._funding_to_check[account] = None

    def drop_unfundable(self, wall_s: int) -> None:
        """Drop the held transfers that a replacement or a conflict has left without funding.

        Call this only when the mempool matches the tip. Before that, funding may be on its way back from a disconnected
        block, where it cannot be seen.
        """
        incoming: dict[bytes, dict[bytes, int]] | None = None
        while self._funding_to_check:
            account, _ = self._funding_to_check.popitem()
            held = self._held_of(account)
            if not held:
                continue
            if incoming is None:
                incoming = self._held_by_recipient()
            # This is an upper bound, which assumes that every pending and held payment to the account is mined.
            left = self._possible_balance(account) + sum(incoming[account].values())
            for transfer in held:
                left -= transfer.amount + transfer.fee
                if left < 0:
                    # The recipient can no longer count on this payment when its own funding is checked.
                    incoming[transfer.recipient].pop(transfer.txid, None)
                    self._drop_unfunded(transfer, wall_s)

    def _drop_unfunded(self, transfer: Transfer, wall_s: int) -> None:
        """Drop a held transfer that can no longer be funded, and schedule a check of its recipient."""
        if transfer.txid in self.local.unmined:
            self.drop(transfer, Policy.UNFUNDED, wall_s)
        if (orphan := self.orphans.by_txid.get(transfer.txid)) is not None:
            self.orphans.remove(orphan)  # it was reported when it left the mempool
            self.schedule_funding_check(transfer.recipient)

    def _held_of(self, sender: bytes) -> list[Transfer]:
        """Returns an account's deferred transfers, and its orphans that no peer sent, ordered by sequence.

        A deferred transfer wins over an orphan with the same sequence.
        """
        # Orphans from peers are left out. Their signatures are unchecked, so they may be forged.
        held = [orphan.transfer for orphan in self.orphans.of_sender(sender) if orphan.peer is None]
        by_sequence = {transfer.sequence: transfer for transfer in held + self.local.deferred.get(sender, [])}
        return [by_sequence[sequence] for sequence in sorted(by_sequence)]

    def _held_by_recipient(self) -> dict[bytes, dict[bytes, int]]:
        """Returns the amounts of all held transfers, except payments to oneself, by recipient and txid."""
        held = [transfer for deferred in self.local.deferred.values() for transfer in deferred]
        amounts: dict[bytes, dict[bytes, int]] = defaultdict(dict)
        for transfer in held + [orphan.transfer for orphan in self.orphans.by_txid.values()]:
            if transfer.recipient != transfer.sender:
                amounts[transfer.recipient][transfer.txid] = transfer.amount
        return amounts

    def _possible_balance(self, account: bytes) -> int:
        """Returns the balance that an account would have if the whole mempool were mined."""
        incoming = [pending.transfer.amount for pending in self._mempool.paying(account, len(self._mempool))]
        _, outgoing = self._mempool.totals(account)
        return self._accounts.account(account).balance + sum(incoming) - outgoing
