"""The mempool: valid transfers that wait to be mined, in one queue per account.

Invariants of every queue that is not stale:

- Its sequences are consecutive, and begin at the account's next sequence at the working tip.
- The account's confirmed balance covers all its amounts and fees. Incoming pending transfers do not count.
- It has at most `max_pending_per_account` transfers, all with verified signatures.

So queues do not depend on each other: any prefix of any queue can be mined, in any order among accounts, and there are
no ancestor packages to track. It also follows that only the last transfer of a queue can be evicted.

A new tip can affect every queue. `rebase` only marks the affected queues as stale, and `rebuild_stale` rebuilds a
bounded number per turn. `check` and `withdraw` first rebuild the queue that they need.

Every transfer that leaves without being mined is reported through `pop_changes`. All rules here are policy, not
consensus. Their codes are in `Policy`.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping
from enum import Enum
from itertools import islice
from types import MappingProxyType
from typing import Any, NamedTuple, Protocol

from msgspec import Struct

from pychain.base.errors import PychainError
from pychain.chain.spec import ChainSpec
from pychain.chain.transaction import SHARED_TYPE, TRANSFER_BYTES, SharedTransfer, Transfer
from pychain.consensus.state import Account, AccountReader
from pychain.ledger.eviction import QueueEnds, Victim
from pychain.ledger.mempool_indexes import PackedTxids, Recipients
from pychain.ledger.pending import Pending, Queue, cost_of, fee_rate

MAX_PENDING_PER_ACCOUNT = 64
"""The default of `max_pending_per_account`. It bounds how much of the pool one funded key can fill cheaply."""
MAX_PENDING_WITH_APPS = 10_000
"""The default on a development node with an application, where one account often sends all calls."""
DEFAULT_MAX_BYTES = 64 * 1024 * 1024
"""About 400,000 transfers without a memo."""
DEFAULT_RELAY_FEE = 1_000
"""Base units per kilobyte (1,000 bytes): the price of every node's bandwidth."""
DEFAULT_EXPIRY_S = 72 * 3600
"""A transfer that was not mined in three days is dropped."""
LARGEST_TRANSFER_BYTES = 4096
"""No transfer is longer, not even a multisig transfer with the longest condition and memo."""
UNINDEXED = 500
"""Up to this many transfers, the eviction and recipient indexes are built only on demand, which takes a millisecond."""


class Policy(Enum):
    """Why the mempool rejects a transfer that no consensus rule forbids, or drops one. The value is the code."""

    KNOWN = "txn-already-in-mempool"
    SEQUENCE_USED = "bad-tx-sequence-used"
    SEQUENCE_GAP = "bad-tx-sequence-gap"
    SEQUENCE_PENDING = "sequence-pending"
    TOO_MANY_PENDING = "too-many-pending"
    UNFUNDED = "bad-tx-balance"
    SIGNATURE = "bad-tx-signature"
    LOCKED = "non-final"
    INACTIVE = "needs-newer-version"
    RELAY_FEE = "min-relay-fee-not-met"
    REPLACEMENT_FEE = "insufficient-fee"
    FULL = "mempool-full"
    EXPIRED = "expired"
    REPLACED = "replaced"
    CONFLICT = "conflict"
    DROPPED = "dropped"
    INVALID = "invalid-in-block"

    @property
    def is_temporary(self) -> bool:
        """Whether later blocks can make the transfer acceptable, so that it is worth keeping."""
        return self in _TEMPORARY


_TEMPORARY = (Policy.SEQUENCE_GAP, Policy.TOO_MANY_PENDING, Policy.UNFUNDED, Policy.LOCKED, Policy.INACTIVE)


class PolicyError(PychainError):
    """The mempool has rejected a transfer. `policy` is the reason."""

    def __init__(self, policy: Policy, detail: str) -> None:
        super().__init__(f"{policy.value}: {detail}")
        self.policy = policy
        self.detail = detail


class MempoolLimits(Struct, frozen=True):
    """Bounds of one mempool. Bytes count transfers as they are serialised; fees are base units per 1,000 bytes."""

    max_bytes: int = DEFAULT_MAX_BYTES
    relay_fee: int = DEFAULT_RELAY_FEE
    expiry_s: int = DEFAULT_EXPIRY_S
    max_pending_per_account: int = MAX_PENDING_PER_ACCOUNT
    free_transfers: bool = False
    """Whether an account without coins may send transfers that cost nothing."""


def network_limits(spec: ChainSpec, *, is_closed: bool = False, runs_apps: bool = False) -> MempoolLimits:
    """Returns the default mempool limits of a node on this network. A value in the spec wins over the other arguments.

    is_closed: whether the network admits only its members.
    runs_apps: whether the node runs an application.
    """
    develops_apps = spec.dev and runs_apps
    wants_free = develops_apps if spec.free_transfers is None else spec.free_transfers
    # On an open network anyone could fill the mempool at no cost.
    is_free = wants_free and (spec.dev or is_closed)
    default_pending = MAX_PENDING_WITH_APPS if develops_apps else MAX_PENDING_PER_ACCOUNT
    return MempoolLimits(
        relay_fee=0 if spec.dev or is_free else DEFAULT_RELAY_FEE,
        max_pending_per_account=spec.max_pending_per_account or default_pending,
        free_transfers=is_free,
    )


class Change(NamedTuple):
    """A transfer that left the mempool unmined, and why. If `why` is None, it returned from a disconnected block."""

    transfer: Transfer
    why: Policy | None


_NOTHING: Mapping[int, Transfer] = MappingProxyType({})


def relay_cost(limits: MempoolLimits, size: int) -> int:
    """Returns the minimum relay fee for `size` bytes, rounded up."""
    return -(-limits.relay_fee * size // 1000)


class MempoolReader(Protocol):
    """The read-only view of a mempool."""

    @property
    def limits(self) -> MempoolLimits: ...

    @property
    def bytes(self) -> int:
        """Serialised size of all transfers."""
        ...

    @property
    def fees(self) -> int:
        """Fees of all transfers, in base units."""
        ...

    @property
    def revision(self) -> int:
        """A counter that increases whenever a transfer enters or leaves."""
        ...

    def __len__(self) -> int: ...

    def __contains__(self, txid: Any, /) -> bool: ...

    def get(self, txid: Any, /) -> Pending | None:
        """Returns the pending transfer with this txid, or None."""
        ...

    def entries(self) -> Iterable[Pending]:
        """All pending transfers, in the order of arrival."""
        ...

    def queue(self, sender: Any, /) -> Queue:
        """An account's pending transfers; empty if there are none."""
        ...

    def paying(self, recipient: Any, limit: Any, /) -> list[Pending]:
        """Returns up to `limit` pending transfers to an account, newest first."""
        ...

    def next_sequence(self, sender: Any, /) -> int:
        """The sequence that an account's next transfer must have."""
        ...

    def entry_rate(self) -> int:
        """Returns the lowest fee rate, in base units per 1,000 bytes, at which a smallest transfer is accepted."""
        ...

    def sufficient_rate(self) -> int:
        """Returns a fee rate at which a transfer of any size and from any account is accepted."""
        ...


class Mempool:
    """The pending transfers, in one queue per account.

    The mempool does not verify signatures. Call `add` only after `check` has passed and the signature is verified.
    """

    def __init__(
        self,
        limits: MempoolLimits,
        accounts: AccountReader,
        next_block_refusal: Callable[[SharedTransfer], PolicyError | None] = lambda transfer: None,
    ) -> None:
        """Create an empty mempool.

        accounts: the state after the tip. Call `rebase` when it has changed.
        next_block_refusal: returns why the next block may not include a multisig transfer (a timelock, or an upgrade
            that is not active), or None. Both `check` and `rebuild_stale` call it.
        """
        self.limits = limits
        self._next_block_refusal = next_block_refusal
        self.bytes = 0
        self.fees = 0
        self.revision = 0
        """A counter that increases whenever a transfer enters or leaves."""
        self.losses = 0
        """Counts the events that can invalidate a result of `check`: tip changes, and transfers that leave."""
        self._accounts = accounts
        self._queues: dict[bytes, Queue] = {}
        self._by_txid: dict[bytes, Pending] = {}
        self._ends = QueueEnds(self._queues)
        self._recipients = Recipients(self._by_txid)
        self._is_indexed = False
        """Whether `_ends` and `_recipients` are being maintained."""
        self._packed = PackedTxids(self._by_txid)
        self.shared: dict[bytes, None] = {}
        """The txids of pending multisig transfers, whose timelocks a reorganisation can put back in force."""
        self._changes: list[Change] = []
        self._stale: dict[bytes, dict[int, Pending]] = {}
        """Accounts to rebuild since the tip moved, with their transfers from disconnected blocks, by sequence."""
        self._mined: dict[bytes, None] = {}
        """Txids mined since the queues became stale. These transfers leave without being reported as dropped."""
        self._expiry_backlog: list[bytes] = []
        """The accounts that the current round of `expire` has not checked yet."""

    def __len__(self) -> int:
        return len(self._by_txid)

    def __contains__(self, txid: bytes) -> bool:
        return txid in self._by_txid

    def get(self, txid: bytes) -> Pending | None:
        return self._by_txid.get(txid)

    @property
    def by_txid(self) -> Mapping[bytes, Pending]:
        """All pending transfers by their ids, in the order of arrival."""
        return self._by_txid

    def entries(self) -> Iterable[Pending]:
        """All pending transfers, in the order of arrival."""
        return self._by_txid.values()

    @property
    def packed_txids(self) -> bytearray:
        """The concatenated txids of all pending transfers, and of some that have left. Do not modify it."""
        return self._packed.buffer

    def queues(self) -> list[Queue]:
        """Returns a snapshot of all queues."""
        return list(self._queues.values())

    def queue(self, sender: bytes) -> Queue:
        """An account's pending transfers; empty if there are none."""
        return self._queues.get(sender, ())

    def paying(self, recipient: bytes, limit: int) -> list[Pending]:
        """Returns up to `limit` pending transfers to an account, newest first."""
        self._build_indexes()
        return self._recipients.paying(recipient, limit)

    def next_sequence(self, sender: bytes) -> int:
        """Returns the sequence for an account's next transfer, after all its pending ones.

        For a stale queue, this is the value that will hold once the queue is rebuilt.
        """
        account = self._accounts.account(sender)
        returning = self._stale.get(sender)
        if returning is None:
            return account.sequence + len(self.queue(sender))
        queue, _ = self._longest_valid_queue(account, self._queue_candidates(sender, returning))
        return account.sequence + len(queue)

    def entry_rate(self) -> int:
        """Returns the lowest fee rate, in base units per 1,000 bytes, at which a smallest transfer is accepted.

        This is the relay fee or, while the mempool is full, just above the rate of the transfers it would evict.
        """
        return self._rate_above(self._cheapest(self.bytes + TRANSFER_BYTES - self.limits.max_bytes))

    def sufficient_rate(self) -> int:
        """Returns a fee rate at which a transfer of any size and from any account is accepted."""
        excess = self.bytes + LARGEST_TRANSFER_BYTES - self.limits.max_bytes
        victims = self._cheapest(excess)
        # A transfer never evicts those of its own account, so the accounts of the victims have to beat others.
        for sender in {victim.pending.transfer.sender: None for victim in victims}:
            victims += self._cheapest(excess, exempt=sender)
        return self._rate_above(victims)

    def _rate_above(self, victims: Iterable[Victim]) -> int:
        """Returns the lowest fee rate that beats all the victims and is at least the relay fee."""
        return max(self.limits.relay_fee, 1 + max((victim.rate for victim in victims), default=-1))

    def pop_changes(self) -> list[Change]:
        """Remove and return the records of transfers that left or returned since the last call, in order."""
        changes, self._changes = self._changes, []
        return changes

    # --- admission

    def check(self, transfer: Transfer, coming: Mapping[int, Transfer] = _NOTHING) -> int:
        """Run all admission checks except structure and signature, cheapest first. Raises PolicyError if one fails.

        coming: the sender's transfers whose signatures are being verified, by sequence. They count as pending.

        Returns the index that the transfer would have in its account's queue.
        """
        if self._stale:
            self._rebuild_if_stale(transfer.sender)
        if transfer.txid in self._by_txid:
            raise PolicyError(Policy.KNOWN, "it is in the mempool")
        if isinstance(transfer, SharedTransfer) and (refusal := self._next_block_refusal(transfer)):
            raise refusal
        size = len(transfer.raw)
        due = relay_cost(self.limits, size)
        if transfer.fee < due:
            raise PolicyError(Policy.RELAY_FEE, f"fee {transfer.fee}, at least {due} for {size} bytes")
        account, queue = self._accounts.account(transfer.sender), self._queues.get(transfer.sender, ())
        index = transfer.sequence - account.sequence
        if index < 0:
            raise PolicyError(
                Policy.SEQUENCE_USED, f"sequence {transfer.sequence}, the account's next is {account.sequence}"
            )
        if index >= (most := self.limits.max_pending_per_account):
            raise PolicyError(Policy.TOO_MANY_PENDING, f"an account may have {most} pending transfers")
        self._check_funds(transfer, account, queue, coming)
        growth = size
        # The queue has a transfer with this sequence, so the new one must replace it by fee.
        if index < len(queue):
            growth -= len(queue[index].transfer.raw)
            self.check_replacement(queue[index].transfer, transfer)
        if self.bytes + growth > self.limits.max_bytes:
            self._check_room(transfer, self.bytes + growth - self.limits.max_bytes)
        return index

    def is_check_current(self, transfer: Transfer, index: int, losses: int) -> bool:
        """Whether an earlier result of `check` certainly still holds, so that the check need not be repeated.

        index: what `check` returned, when called without `coming`.
        losses: the value of `self.losses` at that time.
        """
        return (
            losses == self.losses
            and index == len(self.queue(transfer.sender))
            and self.bytes + len(transfer.raw) <= self.limits.max_bytes
        )

    def _check_funds(self, transfer: Transfer, account: Account, queue: Queue, coming: Mapping[int, Transfer]) -> None:
        """Raise PolicyError if the transfer leaves a sequence gap, or the balance does not cover all pending costs."""
        cost = transfer.amount + transfer.fee
        if not coming and transfer.sequence == account.sequence + len(queue):
            total = cost + cost_of(queue)
        else:
            # Costs are keyed by sequence, so that a replacement counts instead of the transfer that it replaces.
            costs = {account.sequence + index: pending.cost for index, pending in enumerate(queue)}
            for sequence, other in coming.items():
                if sequence >= account.sequence:
                    costs[sequence] = other.amount + other.fee
            following = account.sequence + len(queue)
            while following in costs:
                following += 1
            if transfer.sequence > following:
                raise PolicyError(Policy.SEQUENCE_GAP, f"sequence {transfer.sequence}, the next is {following}")
            costs[transfer.sequence] = cost
            total = sum(costs.values())
        # With a relay fee of 0 a transfer can cost nothing, and keys without coins could then fill the mempool.
        if account.balance == 0 and not self.limits.free_transfers:
            raise PolicyError(Policy.UNFUNDED, "the account's confirmed balance is 0")
        if total > account.balance:
            raise PolicyError(Policy.UNFUNDED, f"all that is pending costs {total}, the account has {account.balance}")

    def check_replacement(self, old: Transfer, new: Transfer) -> None:
        """Raise PolicyError unless `new` pays enough to replace `old`, which has the same sender and sequence."""
        # As in BIP 125, a replacement pays for its own relay on top of the old fee.
        due = old.fee + relay_cost(self.limits, len(new.raw))
        if new.fee < due:
            raise PolicyError(Policy.REPLACEMENT_FEE, f"fee {new.fee}, replacing sequence {old.sequence} needs {due}")
        # With a relay fee of 0, two transfers with equal fees could otherwise replace each other for ever.
        if new.fee <= old.fee:
            raise PolicyError(
                Policy.REPLACEMENT_FEE, f"fee {new.fee} is not above {old.fee}, the fee of the one it replaces"
            )

    def _check_room(self, transfer: Transfer, excess: int) -> None:
        """Raise PolicyError unless `excess` bytes can be freed by evicting only transfers with a lower fee rate."""
        # The sender's own queue is exempt, because evicting from it could leave a gap before the new transfer.
        victims = self._cheapest(excess, exempt=transfer.sender)
        rate = fee_rate(transfer)
        freed = sum(len(victim.pending.transfer.raw) for victim in victims)
        if freed < excess or any(victim.rate >= rate for victim in victims):
            raise PolicyError(Policy.FULL, f"the mempool is full, and a fee rate of {rate} is too low")

    def add(self, transfer: Transfer, wall_s: int) -> None:
        """Add a transfer that passed `check` and has a valid signature. This may replace or evict other transfers."""
        queue = self._queues.get(transfer.sender, ())
        index = transfer.sequence - queue[0].transfer.sequence if queue else 0
        pending = Pending(transfer, wall_s)
        if index < len(queue):
            self._unregister(queue[index], Policy.REPLACED)
            queue = (*queue[:index], pending, *queue[index + 1 :])
        else:
            queue += (pending,)
        self._register(pending)
        self._set_queue(transfer.sender, queue)
        if self.bytes > self.limits.max_bytes:
            self._evict(exempt=transfer.sender)

    # --- leaving

    def expire(self, wall_s: int, budget: int) -> bool:
        """Drop expired transfers from the ends of up to `budget` queues.

        The next call continues with the remaining queues. Returns True once all queues have been checked.
        """
        if not self._expiry_backlog:
            self._expiry_backlog = list(self._queues)
        for _ in range(min(budget, len(self._expiry_backlog))):
            sender = self._expiry_backlog.pop()
            while (queue := self.queue(sender)) and queue[-1].since + self.limits.expiry_s < wall_s:
                self._drop_last(queue[-1], Policy.EXPIRED)
        return not self._expiry_backlog

    def drop(self, accounts: int) -> None:
        """Drop all pending transfers of up to `accounts` accounts, and all that came from disconnected blocks."""
        self._stale = {sender: {} for sender in self._stale}
        for sender in list(islice(self._queues, accounts)):
            while queue := self.queue(sender):
                self._drop_last(queue[-1], Policy.DROPPED)

    def withdraw(self, txid: bytes, why: Policy = Policy.DROPPED) -> bool:
        """Drop a pending transfer and the later ones of its account. Returns False if it is not pending."""
        if (pending := self._by_txid.get(txid)) is not None:
            self._rebuild_if_stale(pending.transfer.sender)
        # Rebuilding the queue may have removed the transfer, for example because it was mined.
        if pending is None or txid not in self._by_txid:
            return False
        while txid in self._by_txid:
            self._drop_last(self.queue(pending.transfer.sender)[-1], why)
        return True

    # --- following the chain

    def rebase(
        self, touched: Iterable[bytes], returned: Iterable[Transfer], mined: Iterable[bytes], wall_s: int
    ) -> None:
        """Mark the queues that a change of the tip affects as stale.

        touched: the accounts that may have changed.
        returned: the transfers of disconnected blocks, lowest block first.
        mined: the txids of connected blocks.
        """
        self.losses += 1
        # With an empty mempool there is no need to iterate over `touched`, which is large during a sync.
        for sender in touched if self._queues else ():
            if sender in self._queues:
                self._stale.setdefault(sender, {})
        for transfer in returned:
            # The transfer's block has left the chain, so the transfer no longer counts as mined.
            self._mined.pop(transfer.txid, None)
            returning = self._stale.setdefault(transfer.sender, {})
            if transfer.txid not in self._by_txid:
                returning[transfer.sequence] = Pending(transfer, wall_s)
        self._mined.update(dict.fromkeys(mined))

    def recheck_shared(self) -> None:
        """Mark the queues of multisig accounts as stale. Call this when blocks were disconnected, because the height
        and the median time may be lower now."""
        for txid in self.shared:
            self._stale.setdefault(self._by_txid[txid].transfer.sender, {})

    @property
    def is_up_to_date(self) -> bool:
        """Whether every queue matches the tip."""
        return not self._stale

    def rebuild_stale(self, budget: int) -> None:
        """Rebuild stale queues against the new tip, processing about `budget` transfers at most."""
        while self._stale and budget > 0:
            sender, returning = self._stale.popitem()
            budget -= 1 + len(self.queue(sender)) + len(returning)
            self._rebuild_queue(sender, returning)
        if not self._stale:
            self._mined.clear()
        # Transfers that returned from disconnected blocks may have pushed the mempool over its limit.
        self._evict()

    def _rebuild_if_stale(self, sender: bytes) -> None:
        """Rebuild one account's queue now, if it is stale."""
        returning = self._stale.pop(sender, None)
        if returning is not None:
            self._rebuild_queue(sender, returning)
            self._evict()

    def _rebuild_queue(self, sender: bytes, returning: dict[int, Pending]) -> None:
        """Rebuild an account's queue from its pending transfers and those in `returning` from disconnected blocks.

        Transfers that no longer fit are removed, and reported unless they were mined.
        """
        account, before = self._accounts.account(sender), self.queue(sender)
        # The fast path is for the usual case, in which the first transfers were mined and the rest is still funded.
        # Multisig queues are excluded, because their timelocks must be checked again.
        is_plain = before and not returning and not isinstance(before[0].transfer, SharedTransfer)
        if is_plain and (used := account.sequence - before[0].transfer.sequence) >= 0:
            rest = before[used:]
            if cost_of(rest) <= account.balance:
                # Their sequences are used. `_unregister` reports a conflict only for those that were not mined
                # themselves.
                for pending in before[:used]:
                    self._unregister(pending, Policy.CONFLICT)
                self._set_queue(sender, rest)
                return
        queue, obstacle = self._longest_valid_queue(account, self._queue_candidates(sender, returning))
        stays = {pending.transfer.txid for pending in queue}
        for pending in before:
            if pending.transfer.txid not in stays:
                self._unregister(
                    pending,
                    _exclusion_reason(pending.transfer.sequence - account.sequence, len(queue), obstacle, self.limits),
                )
        for pending in returning.values():
            if pending.transfer.txid in stays:
                self._register(pending)
                self._changes.append(Change(pending.transfer, None))
            elif pending.transfer.txid not in self._mined:
                why = _exclusion_reason(pending.transfer.sequence - account.sequence, len(queue), obstacle, self.limits)
                self._changes.append(Change(pending.transfer, why))
        self._set_queue(sender, tuple(queue))

    def _queue_candidates(self, sender: bytes, returning: dict[int, Pending]) -> dict[int, Pending]:
        """Returns an account's pending transfers merged with `returning`, by sequence.

        returning: the account's transfers from disconnected blocks. Each replaces a pending transfer with its sequence.
        """
        return {pending.transfer.sequence: pending for pending in self.queue(sender)} | returning

    def _longest_valid_queue(self, account: Account, offered: Mapping[int, Pending]) -> tuple[list[Pending], Policy]:
        """Returns the longest valid queue that can be built from `offered`, and the reason why it ends there."""
        queue: list[Pending] = []
        left = account.balance
        while len(queue) < self.limits.max_pending_per_account:
            pending = offered.get(account.sequence + len(queue))
            if pending is None:
                return queue, Policy.SEQUENCE_GAP
            transfer = pending.transfer
            if isinstance(transfer, SharedTransfer) and (refusal := self._next_block_refusal(transfer)):
                return queue, refusal.policy
            if pending.cost > left:
                return queue, Policy.UNFUNDED
            left -= pending.cost
            queue.append(pending)
        return queue, Policy.TOO_MANY_PENDING

    # --- the queues and their ends

    def _register(self, pending: Pending) -> None:
        """Add a transfer to the totals and indexes. The caller updates its queue."""
        transfer = pending.transfer
        self.revision += 1
        self.bytes += len(transfer.raw)
        self.fees += transfer.fee
        self._by_txid[transfer.txid] = pending
        if transfer.raw[0] == SHARED_TYPE:
            self.shared[transfer.txid] = None
        self._packed.add(transfer.txid)
        if self._is_indexed:
            self._recipients.add(pending)
        # The mempool has become too large to build the indexes within one turn later, so start maintaining them now.
        elif len(self._by_txid) > UNINDEXED:
            self._build_indexes()

    def _build_indexes(self) -> None:
        """Build the eviction and recipient indexes, unless they exist. They are maintained from then on."""
        if not self._is_indexed:
            self._is_indexed = True
            for sender in self._queues:
                self._ends.mark_changed(sender)
            for pending in self._by_txid.values():
                self._recipients.add(pending)

    def _cheapest(self, excess: int, exempt: bytes | None = None) -> list[Victim]:
        """Returns the cheapest transfers whose eviction frees `excess` bytes, except those of the account `exempt`."""
        if excess > 0:
            self._build_indexes()
        return self._ends.cheapest(excess, exempt)

    def _unregister(self, pending: Pending, why: Policy) -> None:
        """Remove a transfer from the totals and indexes, and report it unless it was mined.

        The caller updates its queue.
        """
        self.revision += 1
        self.losses += 1
        self.bytes -= len(pending.transfer.raw)
        self.fees -= pending.transfer.fee
        del self._by_txid[pending.transfer.txid]
        self.shared.pop(pending.transfer.txid, None)
        if self._is_indexed:
            self._recipients.sweep()
        if pending.transfer.txid not in self._mined:
            self._changes.append(Change(pending.transfer, why))

    def _set_queue(self, sender: bytes, queue: Queue) -> None:
        """Store an account's new queue and update the eviction index. An empty queue removes the account."""
        if not queue:
            self._queues.pop(sender, None)
            return
        self._queues[sender] = queue
        if self._is_indexed:
            self._ends.mark_changed(sender)

    def _drop_last(self, pending: Pending, why: Policy) -> None:
        """Remove a transfer that is the last of its queue."""
        sender = pending.transfer.sender
        self._unregister(pending, why)
        self._set_queue(sender, self._queues[sender][:-1])

    def _evict(self, exempt: bytes | None = None) -> None:
        """Evict the cheapest transfers, except those of the account `exempt`, until the mempool is within its limit."""
        if self.bytes > self.limits.max_bytes:
            for victim in self._cheapest(self.bytes - self.limits.max_bytes, exempt):
                self._drop_last(victim.pending, Policy.FULL)


def _exclusion_reason(index: int, length: int, obstacle: Policy, limits: MempoolLimits) -> Policy:
    """Returns the reason why a transfer is not in its account's rebuilt queue.

    index: the transfer's sequence minus the account's next sequence.
    length: the length of the rebuilt queue.
    obstacle: the reason why the queue ends there.
    """
    # The chain or the rebuilt queue has another transfer with this sequence.
    if index < length:
        return Policy.CONFLICT
    if index >= limits.max_pending_per_account:
        return Policy.TOO_MANY_PENDING
    # Only the first transfer after the queue's end hit the obstacle. The later ones lack their predecessor.
    return obstacle if index == length else Policy.SEQUENCE_GAP
