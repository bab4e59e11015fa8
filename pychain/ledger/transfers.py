"""Transfer intake: takes transfers from raw bytes into the mempool, and keeps the mempool in step with the tip.

    arrivals ──> parse ──> policy checks ──> signature job ──> policy checks again ──> mempool
                                 │ ^
                                 v │ at a new tip, or when the predecessor arrives
                                held

The cheap checks come first. Signatures come last, and are verified outside the event loop. They accumulate while
earlier jobs run, so a flood is verified in large batches and a single transfer at once. `sequence` is the account's
nonce: an account's transfers are numbered from 0 without gaps.

Invariants:

- No transfer enters the mempool without a verified signature.
- A transfer whose signature is being verified counts as pending, so a burst from one account is admitted together.
- Until then it may be a forgery, so it must not get another transfer of that account onto the list of rejects.
- At most one transfer per account and sequence is being verified. The others wait as contenders.
- Job results are applied in the order of the jobs, so an account's transfers are admitted in order.
- The chain has priority: arrivals wait until the tip is the best block, and all work per turn is bounded.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Container, Iterable, Iterator, Mapping, Sequence
from itertools import chain
from types import MappingProxyType

from pychain.base.deadlines import Deadlines
from pychain.base.rolling import RollingSet
from pychain.base.time import NS, Now
from pychain.chain.block import Block
from pychain.chain.transaction import SharedTransfer, Transfer
from pychain.consensus.rules import RuleError
from pychain.consensus.semantic import ReadTransfer
from pychain.consensus.state import BulkAccountReader
from pychain.consensus.structure import reject_if_inactive
from pychain.ledger.arrivals import Arrivals
from pychain.ledger.events import TransferAccepted
from pychain.ledger.holding import Holding
from pychain.ledger.jobs import VerifyTransfers
from pychain.ledger.mempool import Mempool, Policy, PolicyError
from pychain.ledger.orphans import Waiting
from pychain.ledger.outbox import Outbox
from pychain.ledger.outcomes import Arrival, Candidate, Outcomes, Refusal, TipChange
from pychain.ledger.returning import Returning
from pychain.ledger.store import Store
from pychain.ledger.tree import BlockTree

RECENT_REJECTS = 10_000
"""The number of rejected txids that are not requested again until the next tip (Bitcoin Core keeps 120,000).

Up to twice as many are kept, which is under 3 MB.
"""
ARRIVED_A_TURN = 250
"""Raw transfers processed in one turn, about 3 ms of Python."""
BATCH = 256
"""Signatures checked by one job: enough for the batch verifier to be nearly at full speed, few enough that processing
the results is a short turn."""
MAX_JOBS = 2
"""Concurrent jobs: one that is being checked, and one in the queue, so that no thread waits for the event loop. Later
signatures go into the next job."""
WORTH_A_SECOND_JOB = 64
"""A second job starts only with this many transfers, because the cost per signature falls up to about this batch size.
"""
MAX_UNCHECKED = 4 * BATCH
"""Arrivals are not processed while this many signatures are queued or being verified."""
MAX_CONTENDERS = 8
"""Transfers of one account and sequence that wait for the signature check of another one; a peer that sends a forged
transfer is disconnected."""
REBUILT_A_TURN = 1_000
"""Pending transfers processed in one turn after the tip moved, a few ms of Python including their events."""
REBUILT_WITH_TIP = 100
"""The smaller budget for the turn in which the best block becomes the tip, because its announcement and its commit wait
for that turn.
"""
EXPIRY_INTERVAL_NS = 60 * NS
EXPIRY_A_TURN = 5_000
"""The number of accounts that are checked for expired transfers in one turn."""

_NOTHING: Mapping[int, Transfer] = MappingProxyType({})


class TransferIntake:
    """Admits transfers to the mempool."""

    def __init__(
        self,
        tree: BlockTree,
        mempool: Mempool,
        accounts: BulkAccountReader,
        store: Store,
        outbox: Outbox,
        outcomes: Outcomes,
        deadlines: Deadlines,
        read: Callable[[Sequence[bytes]], Sequence[ReadTransfer]],
        verified: Container[bytes],
    ) -> None:
        """Create the intake.

        accounts: the state after the working tip.
        read: parses raw transfers.
        verified: txids whose signatures are known to be valid.
        """
        self._tree = tree
        self.mempool = mempool
        self._pending = mempool.by_txid
        self._accounts = accounts
        self._store = store
        self._read = read
        self._verified = verified
        self._outbox = outbox
        self._outcomes = outcomes
        self._wake = deadlines.add(self)
        self._arrived = Arrivals()
        self._holding = Holding(mempool, accounts, outbox, outcomes)
        self.own = self._holding.own
        self.adopted: Container[bytes] = ()
        """Txids that become own transfers when they are loaded from disk.

        Version 0.3 stored only the txids of own transfers.
        """
        self._to_offer_again: dict[bytes, None] = {}
        """Accounts whose held transfers the mempool may accept now, the next one last."""
        self._rejected: RollingSet[bytes] | None = None
        """Txids rejected since the last tip change. None if there are none, which is the usual case."""
        self._jobs: dict[int, list[Candidate]] = {}
        self._verdicts: dict[int, Sequence[bool]] = {}
        """Results of jobs that ended before an earlier job."""
        self._checking: dict[bytes, int] = {}
        """The number of signatures of each transfer that is queued for verification or being verified, by txid."""
        self._unchecked = 0
        """The sum of the values of `_checking`."""
        self._unverified_by_sender: dict[bytes, dict[int, Transfer]] = {}
        """Transfers whose signatures are being checked: account -> sequence -> transfer."""
        self._contenders: dict[tuple[bytes, int], list[Candidate]] = {}
        """Transfers that wait for the signature check of another one with their account and sequence."""
        self._batch: deque[Candidate] = deque()
        """Transfers for the next jobs."""
        self._returning = Returning()
        self._is_catching_up = False
        """Whether the mempool did not match the tip after the last turn."""
        self._is_busy = False
        """Whether there is new work since the last turn, or work left over from it."""
        self._is_at_best = self._is_durable = True
        """Whether the tip was the best block, and everything on disk, at the last turn."""
        self._next_expiry_ns = 0
        """When the mempool is next checked for expired transfers, unless it is empty."""

    def select_unknown_txids(self, txids: Iterable[bytes]) -> list[bytes]:
        """Returns the txids worth requesting: those that are not pending, held, being verified or recently rejected."""
        unknown = []
        for txid in txids:
            if txid in self._pending or txid in self._checking or txid in self._holding.waiting.by_txid:
                continue
            # The sender of a dropped own transfer may have paid in another way, so a peer must not bring it back.
            if txid in self.own.unmined or txid in self.own.dropped:
                continue
            if self._rejected is None or txid not in self._rejected:
                unknown.append(txid)
        return unknown

    def has_gap(self, peer: int) -> bool:
        """Whether a transfer from this peer waits for an earlier transfer of its account."""
        return self._holding.waiting.has_gap(peer)

    def forget_rejections(self) -> None:
        """Clear the recently rejected txids, so that they are requested again if peers announce them."""
        self._rejected = None

    def _remember_rejection(self, txid: bytes) -> None:
        """Remember a txid as rejected, so that it is not requested again before the next tip."""
        if self._rejected is None:
            self._rejected = RollingSet(RECENT_REJECTS)
        self._rejected.update((txid,))

    # --- offering

    def submit(self, raws: Sequence[bytes], peer: int | None) -> None:
        """Queue raw transfers for the next turns. `peer` is None if they are from our disk or from gossipsub."""
        self._is_busy = True
        if not self._arrived.put(raws, peer) and peer is not None:
            self._outcomes.missed.append(peer)

    def offer_held(self) -> None:
        """Offer all held transfers to the mempool again, in the next turns."""
        if self._holding:
            senders = [*self.own.deferred, *self._holding.waiting.senders()]
            self._to_offer_again.update(dict.fromkeys(reversed(senders)))
            self._is_busy = self._is_catching_up = True
            self._wake(self._next_expiry_ns)

    def forget_peer(self, peer: int) -> None:
        """Drop the queued transfers of a disconnected peer. They can be requested from other peers."""
        self._arrived.forget(peer)

    def raws_in_transit(self) -> list[bytes]:
        """Returns the raw transfers that are on their way into the mempool, so that they can be saved with it.

        They were loaded from disk, come from disconnected blocks, wait to return, or are being verified.
        """
        transfers = [candidate.transfer for candidate in self._unverified_candidates()]
        transfers += [waiting.transfer for waiting in self._holding.waiting.by_txid.values() if waiting.peer is None]
        return [*self._arrived.without_peer(), *self._returning.raws(), *(transfer.raw for transfer in transfers)]

    def requests(self) -> list[int]:
        """Returns the ids of the API requests whose transfers wait for signature verification."""
        return [candidate.request for candidate in self._unverified_candidates() if candidate.request is not None]

    def _unverified_candidates(self) -> Iterator[Candidate]:
        """Returns the candidates that are being verified, are queued for that, or wait as contenders."""
        return chain(*self._jobs.values(), self._batch, *self._contenders.values())

    def offer(self, raw: bytes, request: int, now: Now, *, is_new: bool = False) -> None:
        """Start admitting a transfer from the API at once.

        The result appears in the outcomes under the id `request`. See `Candidate` for `is_new`.
        """
        self._is_busy = True
        (read,) = self._read((raw,))
        self._process_parsed(read, None, request, now, is_new=is_new)

    def _process_parsed(
        self, read: ReadTransfer, peer: int | None, request: int | None, now: Now, *, is_new: bool = False
    ) -> None:
        """Refuse a transfer that failed to parse, or start admitting it. Its source is a peer, a request or neither."""
        txid, transfer = read
        if isinstance(transfer, RuleError):
            self._remember_rejection(txid)
            self._outcomes.refused.append(Refusal(txid, self._parse_error(transfer), peer, request))
        else:
            is_own = request is not None or (peer is None and txid in self.adopted)
            self._start_admission(Candidate(transfer, peer, request, is_own, is_new), now)

    def _parse_error(self, error: RuleError) -> RuleError:
        """Returns the error to report for a malformed transfer.

        Before multisig is active, a malformed multisig transfer only has an unknown type, which is not penalised.
        """
        known = reject_if_inactive(self._tree.rulebook.spec, self._tree.tip.height + 1, error)
        assert isinstance(known, RuleError)
        return known.with_traceback(None)

    def test(self, raw: bytes) -> Transfer:
        """Check whether a transfer would be accepted, except for its signature. Raises `RuleError` or `PolicyError`."""
        self._is_busy = True  # the check may rebuild a stale queue, whose changes must be processed
        ((_, transfer),) = self._read((raw,))
        if isinstance(transfer, RuleError):
            raise self._parse_error(transfer)
        if transfer.txid in self.own.deferred.get(transfer.sender, ()):
            raise PolicyError(Policy.KNOWN, "this node keeps it until the mempool can accept it")
        self._check(transfer, is_own=True)
        return transfer

    def _check(self, transfer: Transfer, is_own: bool) -> int:
        """Run all checks except the signature's. Returns the transfer's index in its queue, or raises PolicyError."""
        if transfer.txid in self._checking:
            raise PolicyError(Policy.KNOWN, "its signature is being checked")
        index = self.mempool.check(transfer, self._unverified_by_sender.get(transfer.sender, _NOTHING))
        if is_own:
            self._holding.check_submission(transfer)
        return index

    def _check_new(self, transfer: Transfer) -> None:
        """Raise PolicyError if this transfer, or another one with its sender and sequence, is pending."""
        sender, sequence = transfer.sender, transfer.sequence
        is_queued = self._accounts.account(sender).sequence <= sequence < self.mempool.next_sequence(sender)
        is_deferred = any(each.sequence == sequence for each in self.own.deferred_of(sender))
        if is_queued or is_deferred or transfer.txid in self._checking:
            raise PolicyError(Policy.SEQUENCE_PENDING, f"a transfer with sequence {sequence} is pending already")

    def _begin_check(self, transfer: Transfer) -> None:
        """Count a transfer's signatures as waiting for verification."""
        count = transfer.parts.signers.bit_count() if isinstance(transfer, SharedTransfer) else 1
        self._checking[transfer.txid] = count
        self._unchecked += count

    def _end_check(self, transfer: Transfer) -> None:
        """Stop counting a transfer's signatures as waiting for verification."""
        self._unchecked -= self._checking.pop(transfer.txid)

    def _start_admission(self, candidate: Candidate, now: Now) -> None:
        """Run the policy checks on a transfer, and then refuse it, admit it, or queue it for signature verification."""
        transfer = candidate.transfer
        coming = self._unverified_by_sender.get(transfer.sender)
        try:
            if candidate.is_new:
                self._check_new(transfer)
            candidate.queue_index = self._check(transfer, candidate.is_own)
        except PolicyError as error:
            self._refuse(candidate, error, now)
            return
        if coming is None:
            # Only a check that did not count on unverified transfers may be reused by `_admit`.
            candidate.losses = self.mempool.losses
            if transfer.txid in self._verified:
                self._add(candidate, now)
                return
            self._unverified_by_sender[transfer.sender] = {transfer.sequence: transfer}
        elif transfer.sequence in coming:
            # The transfer that is being verified may be a forgery, so this one waits for the result.
            self._queue_contender(candidate, now)
            return
        else:
            coming[transfer.sequence] = transfer
        self._begin_check(transfer)
        self._batch.append(candidate)
        # This transfer now counts as pending, which may close the gap before an orphan.
        self._retry_orphans(transfer.sender, transfer.sequence + 1, now)

    def _queue_contender(self, candidate: Candidate, now: Now) -> None:
        """Queue a transfer behind the unverified one with its sender and sequence, or refuse it if too many wait."""
        transfer = candidate.transfer
        contenders = self._contenders.setdefault((transfer.sender, transfer.sequence), [])
        if len(contenders) < MAX_CONTENDERS:
            self._begin_check(transfer)
            contenders.append(candidate)
        else:
            text = f"{MAX_CONTENDERS} others with its sequence wait for a signature check"
            self._refuse(
                candidate, PolicyError(Policy.SEQUENCE_PENDING if candidate.is_new else Policy.CONFLICT, text), now
            )
            if candidate.peer is not None:
                self._outcomes.missed.append(candidate.peer)

    def _retry_contenders(self, transfer: Transfer, now: Now) -> None:
        """Process the transfers that waited for the verification of `transfer`, which has their sender and sequence."""
        contenders = self._contenders.pop((transfer.sender, transfer.sequence), ())
        for candidate in contenders:
            self._end_check(candidate.transfer)
        for candidate in contenders:
            self._start_admission(candidate, now)

    def _retry_orphans(self, sender: bytes, sequence: int, now: Now) -> None:
        """Process the sender's orphans with this sequence, because their predecessor has arrived."""
        if self._holding.waiting.by_txid:
            self._retry_held(self._holding.waiting.pop(sender, sequence), now)

    def _retry_held(self, transfers: Iterable[Waiting], now: Now) -> None:
        """Run the admission again for transfers from the orphan pool, except own transfers that were dropped."""
        for waiting in transfers:
            if waiting.transfer.txid not in self.own.dropped:
                self._start_admission(Candidate(waiting.transfer, waiting.peer, waiting_since=waiting.since), now)

    def _refuse(self, candidate: Candidate, error: PolicyError, now: Now) -> None:
        """Handle a transfer that failed a policy check: hold it if it may become valid, and report the refusal.

        An own transfer that is already pending is reported as accepted instead.
        """
        transfer, policy = candidate.transfer, error.policy
        if policy is Policy.SEQUENCE_PENDING:  # the transfer itself may be fine, so nothing is remembered about it
            self._outcomes.refused.append(Refusal(transfer.txid, error, None, candidate.request))
            return
        is_deferred = transfer.txid in self.own.unmined and policy is not Policy.SEQUENCE_USED
        if candidate.is_own and (transfer.txid in self._pending or is_deferred):
            # A pending transfer was submitted again. It is an own transfer from now on, and is announced again.
            self.own.track(transfer, now.wall_s)
            self._outcomes.accepted.append(candidate)
            return
        # A held transfer has lost its sequence, perhaps to another one, so its recipient may never get the coins.
        if policy is Policy.SEQUENCE_USED and candidate.peer is None and candidate.waiting_since is not None:
            self._holding.schedule_funding_check(transfer.recipient)
        # A submitted transfer never waits: its sender gets the reason, and must be able to rely on the refusal.
        waits = policy.is_temporary and candidate.request is None
        if waits:
            since = now.wall_s if candidate.waiting_since is None else candidate.waiting_since
            self._holding.add_orphan(Waiting(transfer, candidate.peer, policy, since))
            self._wake(self._next_expiry_ns)
        elif policy is Policy.SEQUENCE_GAP and (deferred := self.own.deferred_of(transfer.sender)):
            kept = f"this node keeps sequence {deferred[0].sequence} until the mempool can accept it"
            error = PolicyError(policy, f"{error.detail}; {kept}. Send this transfer after that one")
        elif (
            not policy.is_temporary and policy is not Policy.KNOWN and transfer.sender not in self._unverified_by_sender
        ):
            # Only if no transfer of this account is being verified, because a forged one may have caused the refusal.
            self._remember_rejection(transfer.txid)
        self._outcomes.refused.append(Refusal(transfer.txid, error, candidate.peer, candidate.request, waits))

    def _start_checks(self) -> None:
        """Emit verification jobs for the queued transfers, keeping at most `MAX_JOBS` in progress."""
        while len(self._batch) >= (WORTH_A_SECOND_JOB if self._jobs else 1) and len(self._jobs) < MAX_JOBS:
            # A job is limited by its signatures, not its transfers, because a multisig transfer has several.
            candidates, signatures = [self._batch.popleft()], 0
            while self._batch and (signatures := signatures + self._checking[candidates[-1].transfer.txid]) < BATCH:
                candidates.append(self._batch.popleft())
            job = self._outbox.new_job()
            self._jobs[job] = candidates
            self._outbox.emit(VerifyTransfers(job, tuple([candidate.transfer for candidate in candidates])))

    # --- results

    def on_verified(self, job: int, valid: Sequence[bool], now: Now) -> None:
        """Process the result of a signature job.

        Results are applied in the order in which the jobs were started, so that an account's transfers stay in order.
        """
        self._is_busy = True
        self._verdicts[job] = valid
        while self._jobs and (first := next(iter(self._jobs))) in self._verdicts:
            self._apply_verdicts(self._jobs.pop(first), self._verdicts.pop(first), now)
        self._handle_changes(now)

    def _apply_verdicts(self, candidates: Sequence[Candidate], valid: Sequence[bool], now: Now) -> None:
        """Admit the transfers whose signatures are valid, and refuse the others."""
        for candidate, is_valid in zip(candidates, valid, strict=True):
            transfer = candidate.transfer
            self._end_check(transfer)
            mine = self._unverified_by_sender[transfer.sender]
            del mine[transfer.sequence]
            if not mine:
                del self._unverified_by_sender[transfer.sender]
            if is_valid:
                self._admit(candidate, now)
            else:
                self._refuse(candidate, PolicyError(Policy.SIGNATURE, "the signature is invalid"), now)
            if self._contenders:
                self._retry_contenders(transfer, now)

    def _admit(self, candidate: Candidate, now: Now) -> None:
        """Add a transfer with a verified signature to the mempool, or refuse it if it no longer passes the checks."""
        transfer = candidate.transfer
        try:
            # The tip or the mempool may have changed while the signature was being verified.
            if not self.mempool.is_check_current(transfer, candidate.queue_index, candidate.losses):
                if candidate.is_new:
                    self._check_new(transfer)
                self.mempool.check(transfer)
            if candidate.is_own:
                self._holding.check_submission(transfer)
        except PolicyError as error:
            self._refuse(candidate, error, now)
        else:
            self._add(candidate, now)

    def _add(self, candidate: Candidate, now: Now) -> None:
        """Add a fully checked transfer to the mempool, and track it if it was submitted to this node."""
        self.mempool.add(candidate.transfer, now.wall_s)
        if candidate.is_own:
            self.own.track(candidate.transfer, now.wall_s)
        self._on_entered(candidate, now)

    def _on_entered(self, candidate: Candidate, now: Now) -> None:
        """Report a transfer that has entered the mempool, and retry the held transfers that waited for it."""
        transfer = candidate.transfer
        self._outcomes.mempool_changed = True
        self._wake(self._next_expiry_ns)
        self._outbox.publish(TransferAccepted(transfer))
        self._outcomes.accepted.append(candidate)
        self._holding.on_entered(transfer, now.wall_s)
        if not candidate.is_own and transfer.sender in self.own.deferred:  # it may have closed a gap before them
            self._to_offer_again[transfer.sender] = None
            self._is_catching_up = True
        self._retry_orphans(transfer.sender, transfer.sequence + 1, now)

    def _handle_changes(self, now: Now) -> None:
        """Report the transfers that left the mempool or returned to it, and hold those that may become valid again."""
        # Handling a change can admit held transfers, which can cause further changes.
        while changes := self.mempool.pop_changes():
            for transfer, why in changes:
                self._outcomes.mempool_changed = True
                if why is None:
                    self._on_entered(Candidate(transfer, None), now)
                elif transfer.txid not in self._pending:  # else it has entered again since
                    self._outcomes.removed.append(transfer.txid)
                    self._holding.on_removed(transfer, why, now.wall_s)

    # --- the chain moves

    def _apply_tip_change(self, change: TipChange, now: Now) -> None:
        """Apply one tip change: mark the affected queues as stale, and queue the disconnected and held transfers."""
        if change.disconnected:
            self.mempool.recheck_shared()
        self._returning.on_tip_change(change.disconnected, change.connected)
        self.mempool.rebase(change.touched, (), self._mined_txids_if_needed(change.connected), now.wall_s)
        self.own.on_tip_change(change, now.wall_s)
        # A rejection depends on the state at the old tip, so the transfer may be acceptable now.
        self.forget_rejections()
        self.offer_held()

    def _offer_again(self, now: Now) -> None:
        """Offer the held transfers of some accounts to the mempool."""
        budget = ARRIVED_A_TURN
        while self._to_offer_again and budget > 0:
            sender, _ = self._to_offer_again.popitem()
            budget -= 1 + self._offer_deferred(sender, now)
            self._retry_held(self._holding.waiting.pop_up_to(sender, self.mempool.next_sequence(sender)), now)

    def _offer_deferred(self, sender: bytes, now: Now) -> int:
        """Move an account's deferred transfers to the mempool as far as it accepts them. Returns how many it tried."""
        deferred = self.own.deferred_of(sender)
        for tried, transfer in enumerate(deferred, 1):
            if transfer.txid not in self.own.deferred.get(sender, ()):
                continue
            try:
                self.mempool.check(transfer)
            except PolicyError as error:
                if error.policy.is_temporary or error.policy is Policy.FULL:
                    # The later transfers of the account need this one, so they stay deferred too.
                    self.own.obstacles[sender] = error.policy
                    return tried
                self._resolve_deferred(transfer, error.policy, now)
            else:  # its signature was checked when it was submitted
                self._add(Candidate(transfer, None, is_own=True), now)
        return len(deferred)

    def _resolve_deferred(self, transfer: Transfer, refusal: Policy, now: Now) -> None:
        """Handle a deferred transfer that the mempool refuses for a permanent reason, `refusal`.

        If the transfer is in the mempool already, it is no longer deferred. If it is in the active chain, it is
        recorded as mined. Otherwise it is dropped.
        """
        if refusal is Policy.KNOWN:
            self.own.undefer(transfer)
        elif refusal is Policy.REPLACEMENT_FEE:
            self._holding.drop(transfer, Policy.REPLACED, now.wall_s)
        elif refusal is not Policy.SEQUENCE_USED:
            self._holding.drop(transfer, refusal, now.wall_s)
        elif (location := self._store.transaction(transfer.txid)) is None:
            self._holding.drop(transfer, Policy.CONFLICT, now.wall_s)
        else:  # the log of own transfers does not say which were mined, so this is usual after a crash
            entry = self._tree.get(location.block_hash)
            assert entry is not None
            self.own.mark_mined(transfer.txid, entry.hash, entry.height, location.position)

    def _mined_txids_if_needed(self, connected: Sequence[Block]) -> list[bytes]:
        """Returns the txids of the connected blocks, or an empty list if the mempool has nothing to match them with."""
        if not len(self.mempool) and self.mempool.is_up_to_date:
            return []
        return [txid for block in connected for txid in block.txid_list()]

    @property
    def has_work(self) -> bool:
        """Whether there is work for a turn."""
        return self._is_busy or bool(self._outcomes.tips)

    def work(self, now: Now, is_at_best: bool, is_durable: bool) -> None:
        """Do one turn: update the mempool for a new tip, process arrivals, and start signature jobs.

        is_at_best: whether the tip is the best block. Arrivals wait until it is.
        is_durable: whether everything is on disk. Transfers of disconnected blocks wait for this as well.
        """
        self._is_at_best, self._is_durable = is_at_best, is_durable
        self._handle_changes(now)  # before a new tip: a transfer that was evicted may be in its block
        if self._outcomes.tips or self._is_catching_up:
            self._catch_up_with_tip(now)
        if is_at_best:
            self._process_arrivals(now)
        self._handle_changes(now)
        if self.matches_tip:
            self._holding.drop_unfundable(now.wall_s)
        if self._batch:
            self._start_checks()
        self._is_busy = bool(self._is_catching_up or self._batch or self._arrived)

    def _catch_up_with_tip(self, now: Now) -> None:
        """Do one bounded step of bringing the mempool in line with the tip."""
        for change in self._outcomes.tips:
            self._apply_tip_change(change, now)
        is_at_rest = self._is_at_best and self._is_durable
        if is_at_rest and self._returning:
            self._return_disconnected(now)
        self.mempool.rebuild_stale(REBUILT_WITH_TIP if self._is_at_best and self._outcomes.tips else REBUILT_A_TURN)
        self._handle_changes(now)
        # The store must show the working tip, because it decides whether a deferred transfer was mined.
        if is_at_rest and self.mempool.is_up_to_date and not self._returning:
            self._offer_again(now)
        self._is_catching_up = not self.matches_tip

    @property
    def wants_turn(self) -> bool:
        """Whether there is work that can be done now, without waiting for a result."""
        if not self._is_busy:
            return False
        may_process = self._arrived and self._unchecked < MAX_UNCHECKED
        may_return = (self._returning or self._to_offer_again) and self._is_durable
        return (self._is_at_best and bool(may_process or may_return)) or not self.mempool.is_up_to_date

    @property
    def matches_tip(self) -> bool:
        """Whether the mempool matches the tip, and no transfer waits to return to it or to be offered again."""
        return self.mempool.is_up_to_date and not (self._returning or self._to_offer_again)

    def poll(self, now: Now) -> None:
        """Drop expired transfers."""
        if now.mono_ns >= self._next_expiry_ns:
            is_done = self.mempool.expire(now.wall_s, EXPIRY_A_TURN)
            self._handle_changes(now)
            # If expired transfers remain, the deadline stays in the past, so the next turn continues at once.
            if is_done and self._holding.expire(now.wall_s):
                self._next_expiry_ns = now.mono_ns + EXPIRY_INTERVAL_NS
        self._handle_changes(now)

    def deadline(self) -> int | None:
        return self._next_expiry_ns if self._pending or self._holding else None

    def drop(self, accounts: int) -> None:
        """Forget the transfers outside the mempool, and drop the transfers of up to `accounts` accounts in it."""
        self._is_busy = True
        self._returning = Returning()
        self._arrived = Arrivals()
        self._holding.forget()
        self.mempool.drop(accounts)

    def withdraw(self, txid: bytes, why: Policy, now: Now) -> bool:
        """Drop a pending transfer and the later ones of its account. Returns False if it is not pending."""
        self._is_busy = True
        self._remember_rejection(txid)
        was_pending = self._holding.withdraw(txid, why, now.wall_s)
        self._handle_changes(now)
        return was_pending

    def _return_disconnected(self, now: Now) -> None:
        """Return some transfers of disconnected blocks to the mempool, and drop those whose sequence is now used."""
        returned, lost = self._returning.pop_transfers(REBUILT_A_TURN, self._accounts)
        # A dropped own transfer must not return, because its sender may have paid in another way since.
        self.mempool.rebase((), [each for each in returned if each.txid not in self.own.dropped], (), now.wall_s)
        for transfer in lost:
            self._holding.drop(transfer, Policy.CONFLICT, now.wall_s)

    def _process_arrivals(self, now: Now) -> None:
        """Parse and check a bounded number of queued transfers, unless too many signatures wait for verification."""
        if self._unchecked >= MAX_UNCHECKED:
            return
        for peer, raws in self._arrived.pop_batches(ARRIVED_A_TURN):
            transfers = dict(self._read(raws))
            if peer is not None:
                self._outcomes.arrivals.append(Arrival(peer, transfers))
            for txid in self.select_unknown_txids(transfers):
                self._process_parsed((txid, transfers[txid]), peer, None, now)
