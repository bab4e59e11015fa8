"""Transfer intake: takes transfers from raw bytes into the mempool, and keeps the mempool in step with the tip.

    arrivals ──> parse ──> policy checks ──> signature job ──> policy checks again ──> mempool
                                 │ ^
                                 v │ at a new tip, or when the predecessor arrives
                                held

Transfers move through these steps in lists, with one read of their accounts and one signature job for a list. The cheap
checks come first. Signatures come last, and are verified outside the event loop (`signature_checks`). `sequence` is the
account's nonce: an account's transfers are numbered from 0 without gaps.

Invariants:

- No transfer enters the mempool without a verified signature.
- A transfer whose signature is being verified counts as pending, so a burst from one account is admitted together.
- Until then it may be a forgery, so it must not get another transfer of that account onto the list of rejects.
- The chain has priority, and all work per turn is bounded. Nothing is admitted while a queue of the mempool is stale,
  and transfers from peers also wait until the tip is the best block.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Container, Iterable, Sequence

from pychain.base.deadlines import Deadlines
from pychain.base.rolling import RollingSet
from pychain.base.time import NS, Now
from pychain.chain.block import Block
from pychain.chain.transaction import Transfer
from pychain.consensus.rules import RuleError
from pychain.consensus.semantic import ReadTransfer
from pychain.consensus.state import Account, BulkAccountReader
from pychain.consensus.structure import reject_if_inactive
from pychain.ledger.events import TransferAccepted
from pychain.ledger.mempool.arrivals import Arrivals
from pychain.ledger.mempool.disconnected import DisconnectedTransfers
from pychain.ledger.mempool.held import HeldTransfers
from pychain.ledger.mempool.orphans import Orphan
from pychain.ledger.mempool.pool import Mempool
from pychain.ledger.mempool.signature_checks import BATCH, MAX_CONTENDERS, SignatureChecks
from pychain.ledger.outbox import Outbox
from pychain.ledger.outcomes import Arrival, Candidate, Outcomes, Refusal, Submission, TipChange
from pychain.ledger.policy import Policy, PolicyError
from pychain.ledger.store import Store
from pychain.ledger.tree import BlockTree

RECENT_REJECTS = 10_000
"""The number of rejected txids that are not requested again until the next tip (Bitcoin Core keeps 120,000).

Up to twice as many are kept, which is under 3 MB.
"""
ARRIVED_A_TURN = BATCH
"""Raw transfers processed in one turn: one signature job, and about 2 ms of Python."""
REBUILT_A_TURN = 1_000
"""Pending transfers processed in one turn after the tip moved, a few ms of Python including their events."""
REBUILT_WITH_TIP = 100
"""The smaller budget for the turn in which the best block becomes the tip, because its announcement and its commit wait
for that turn.
"""
EXPIRY_INTERVAL_NS = 60 * NS
EXPIRY_A_TURN = 1_000
"""The number of accounts that are checked for expired transfers, or transfers that expire, in one turn."""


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
        self._submitted: deque[Submission] = deque()
        self._checks = SignatureChecks(outbox)
        self._held = HeldTransfers(mempool, accounts, outbox, outcomes)
        self.local = self._held.local
        self.pending = self._held.pending
        self.adopted: Container[bytes] = ()
        """Txids that become local transfers when they are loaded from disk.

        Version 0.3 stored only the txids of local transfers.
        """
        self._to_offer_again: dict[bytes, None] = {}
        """Accounts whose held transfers the mempool may accept now, the next one last."""
        self._rejected: RollingSet[bytes] | None = None
        """Txids rejected since the last tip change. None if there are none, which is the usual case."""
        self._unblocked: deque[tuple[bytes, int]] = deque()
        """The senders and sequences of the orphans to retry, because their predecessor or a new tip has arrived."""
        self._disconnected = DisconnectedTransfers()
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
        pending, checking, orphans = self._pending, self._checks.by_txid, self._held.orphans.by_txid
        unknown = [txid for txid in txids if txid not in pending and txid not in checking and txid not in orphans]
        # The sender of a dropped local transfer may have paid in another way, so a peer must not bring it back.
        if self.local.unmined or self.local.dropped:
            unknown = [txid for txid in unknown if txid not in self.local.unmined and txid not in self.local.dropped]
        rejected = self._rejected
        return unknown if rejected is None else [txid for txid in unknown if txid not in rejected]

    def has_gap(self, peer: int) -> bool:
        """Whether a transfer from this peer waits for an earlier transfer of its account."""
        return self._held.orphans.has_gap(peer)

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
        if self._held:
            senders = [*self.local.deferred, *self._held.orphans.senders()]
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
        transfers = [candidate.transfer for candidate in self._checks.candidates()]
        transfers += [orphan.transfer for orphan in self._held.orphans.by_txid.values() if orphan.peer is None]
        return [*self._arrived.without_peer(), *self._disconnected.raws(), *(transfer.raw for transfer in transfers)]

    def requests(self) -> list[int]:
        """Returns the ids of the API requests with undecided transfers. An id appears once for each of them."""
        submissions = [*self._submitted, *[candidate.submission for candidate in self._checks.candidates()]]
        return [submission.request for submission in submissions if submission is not None]

    def offer(self, submissions: Iterable[Submission]) -> None:
        """Queue transfers from the API for the next turn. The result of each appears in the outcomes."""
        self._is_busy = True
        self._submitted += submissions

    # --- from raw bytes to the signature check

    def _process_submissions(self, now: Now) -> None:
        """Parse and check a bounded number of transfers from the API."""
        submissions = [self._submitted.popleft() for _ in range(min(len(self._submitted), ARRIVED_A_TURN))]
        candidates = []
        parsed = self._read([submission.raw for submission in submissions])
        for submission, (txid, transfer) in zip(submissions, parsed, strict=True):
            if isinstance(transfer, RuleError):
                self._refuse_malformed(txid, transfer, None, submission)
            else:
                candidates.append(Candidate(transfer, None, submission, is_own=True))
        self._start_admission(candidates, now)

    def _process_arrivals(self, now: Now) -> None:
        """Parse and check a bounded number of transfers from peers and from our disk."""
        for peer, raws in self._arrived.pop_batches(ARRIVED_A_TURN):
            transfers = dict(self._read(raws))
            if peer is not None:
                self._outcomes.arrivals.append(Arrival(peer, transfers))
            candidates = []
            for txid in self.select_unknown_txids(transfers):
                transfer = transfers[txid]
                if isinstance(transfer, RuleError):
                    self._refuse_malformed(txid, transfer, peer, None)
                else:
                    candidates.append(Candidate(transfer, peer, is_own=peer is None and txid in self.adopted))
            self._start_admission(candidates, now)

    def _refuse_malformed(self, txid: bytes, error: RuleError, peer: int | None, submission: Submission | None) -> None:
        self._remember_rejection(txid)
        self._report_refusal(Refusal(txid, self._parse_error(error), peer, submission))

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
        if self.local.is_deferred(transfer):
            raise PolicyError(Policy.KNOWN, "this node keeps it until the mempool can accept it")
        self._check(Candidate(transfer, None, is_own=True), None)
        return transfer

    def _read_senders(self, candidates: Sequence[Candidate]) -> dict[bytes, Account]:
        """Read the accounts of the candidates' senders together."""
        senders = list({candidate.transfer.sender: None for candidate in candidates})
        return dict(zip(senders, self._accounts.accounts(senders), strict=True)) if senders else {}

    def _start_admission(self, candidates: Sequence[Candidate], now: Now) -> None:
        """Run the policy checks on transfers in order, and refuse each, admit it, or queue it for verification."""
        accounts, orphans = self._read_senders(candidates), self._held.orphans.by_txid
        for candidate in candidates:
            transfer = candidate.transfer
            try:
                self._check(candidate, accounts[transfer.sender])
            except PolicyError as error:
                self._refuse(candidate, error, now)
                continue
            if transfer.sender not in self._checks.by_sender:
                # Only a check that did not count on unverified transfers may be reused by `_admit_verified`.
                candidate.losses = self.mempool.losses
                # A submission that depends on an earlier one must not overtake it.
                if transfer.txid in self._verified and not (candidate.submission and candidate.submission.previous):
                    self._add(candidate, now)
                    continue
            if not self._checks.add(candidate):
                self._refuse_contender(candidate, now)
            elif orphans:  # this transfer now counts as pending, which may close the gap before an orphan
                self._unblock_successor(transfer)

    def _check(self, candidate: Candidate, account: Account | None) -> None:
        """Run all checks except the signature's. Raises PolicyError if one fails."""
        transfer = candidate.transfer
        if candidate.submission is not None:
            self._check_submission(candidate.submission, transfer, is_final=False)
        if transfer.txid in self._checks.by_txid:
            raise PolicyError(Policy.KNOWN, "its signature is being checked")
        candidate.queue_index = self.mempool.check(transfer, self._checks.by_sender.get(transfer.sender), account)
        if candidate.is_own:
            self._held.check_submission(transfer)

    def _check_submission(self, submission: Submission, transfer: Transfer, *, is_final: bool) -> None:
        """Raise PolicyError if a condition that the submitter has set is not met.

        is_final: whether the transfer is about to enter the mempool, so that its predecessor must have been decided.
        """
        previous = submission.previous
        if previous is not None and not previous.is_accepted and (is_final or previous.is_accepted is not None):
            raise PolicyError(Policy.SEQUENCE_PENDING, "the transfer before it in its request is not accepted")
        # Another transfer that is being verified does not count yet, because it may be a forgery.
        if submission.is_new and (
            self.pending.at(transfer.sender, transfer.sequence) is not None or transfer.txid in self._checks.by_txid
        ):
            text = f"a transfer with sequence {transfer.sequence} is pending already"
            raise PolicyError(Policy.SEQUENCE_PENDING, text)

    def _refuse_contender(self, candidate: Candidate, now: Now) -> None:
        """Refuse a transfer because too many others wait behind the unverified one with its sender and sequence."""
        is_new = candidate.submission is not None and candidate.submission.is_new
        text = f"{MAX_CONTENDERS} others with its sequence wait for a signature check"
        self._refuse(candidate, PolicyError(Policy.SEQUENCE_PENDING if is_new else Policy.CONFLICT, text), now)
        if candidate.peer is not None:
            self._outcomes.missed.append(candidate.peer)

    def _unblock_successor(self, transfer: Transfer) -> None:
        """Schedule the orphans that waited for this transfer, if there are any."""
        if self._held.orphans.has(transfer.sender, transfer.sequence + 1):
            self._unblocked.append((transfer.sender, transfer.sequence + 1))
            self._is_busy = True

    def _retry_unblocked(self, now: Now) -> None:
        """Run the admission again for a bounded number of unblocked orphans. Each of them may unblock the next."""
        for _ in range(ARRIVED_A_TURN):
            if not self._unblocked:
                return
            held = self._held.orphans.pop(*self._unblocked.popleft())
            # A dropped local transfer must not return, because its sender may have paid in another way since.
            held = [each for each in held if each.transfer.txid not in self.local.dropped]
            self._start_admission([Candidate(each.transfer, each.peer, orphan_since=each.since) for each in held], now)

    def _refuse(self, candidate: Candidate, error: PolicyError, now: Now) -> None:
        """Handle a transfer that failed a policy check: hold it if it may become valid, and report the refusal.

        A local transfer that is already pending is reported as accepted instead.
        """
        transfer, policy = candidate.transfer, error.policy
        if policy is Policy.SEQUENCE_PENDING:  # the transfer itself may be fine, so nothing is remembered about it
            self._report_refusal(Refusal(transfer.txid, error, None, candidate.submission))
            return
        is_deferred = transfer.txid in self.local.unmined and policy is not Policy.SEQUENCE_USED
        if candidate.is_own and (transfer.txid in self._pending or is_deferred):
            # A pending transfer was submitted again. It is a local transfer from now on, and is announced again.
            self.local.track(transfer, now.wall_s)
            self._report_acceptance(candidate)
            return
        # A held transfer has lost its sequence, perhaps to another one, so its recipient may never get the coins.
        if policy is Policy.SEQUENCE_USED and candidate.peer is None and candidate.orphan_since is not None:
            self._held.schedule_funding_check(transfer.recipient)
        # A submitted transfer never waits: its sender gets the reason, and must be able to rely on the refusal.
        waits = policy.is_temporary and candidate.submission is None
        if waits:
            since = now.wall_s if candidate.orphan_since is None else candidate.orphan_since
            self._held.add_orphan(Orphan(transfer, candidate.peer, policy, since))
            self._wake(self._next_expiry_ns)
        elif policy is Policy.SEQUENCE_GAP and (deferred := self.local.deferred.get(transfer.sender)):
            kept = f"this node keeps sequence {deferred[0].sequence} until the mempool can accept it"
            error = PolicyError(policy, f"{error.detail}; {kept}. Send this transfer after that one")
        elif not policy.is_temporary and policy is not Policy.KNOWN and transfer.sender not in self._checks.by_sender:
            # Only if no transfer of this account is being verified, because a forged one may have caused the refusal.
            self._remember_rejection(transfer.txid)
        self._report_refusal(Refusal(transfer.txid, error, candidate.peer, candidate.submission, waits))

    def _report_refusal(self, refusal: Refusal) -> None:
        self._outcomes.refused.append(refusal)
        if refusal.submission is not None:
            refusal.submission.is_accepted = False

    def _report_acceptance(self, candidate: Candidate) -> None:
        self._outcomes.accepted.append(candidate)
        if candidate.submission is not None:
            candidate.submission.is_accepted = True

    # --- from the signature check into the mempool

    def on_verified(self, job: int, valid: Sequence[bool]) -> None:
        """Store the result of a signature job for the next turn."""
        self._is_busy = True
        self._checks.on_verified(job, valid)

    def _apply_results(self, now: Now) -> None:
        """Admit the transfers whose signatures have been found valid, and refuse the others."""
        results = self._checks.pop_results()
        if not results:
            return
        accounts = self._read_senders([each for each, _ in results if each.losses != self.mempool.losses])
        for candidate, is_valid in results:
            contenders = self._checks.finish(candidate.transfer)
            if is_valid:
                self._admit_verified(candidate, accounts.get(candidate.transfer.sender), now)
            else:
                self._refuse(candidate, PolicyError(Policy.SIGNATURE, "the signature is invalid"), now)
            if contenders:
                self._start_admission(contenders, now)
        self._handle_changes(now)

    def _admit_verified(self, candidate: Candidate, account: Account | None, now: Now) -> None:
        """Add a transfer with a verified signature to the mempool, or refuse it if it no longer passes the checks."""
        transfer = candidate.transfer
        try:
            # The tip or the mempool may have changed while the signature was being verified.
            if candidate.submission is not None:
                self._check_submission(candidate.submission, transfer, is_final=True)
            if not self.mempool.is_check_current(transfer, candidate.queue_index, candidate.losses):
                self.mempool.check(transfer, None, account)
            if candidate.is_own:
                self._held.check_submission(transfer)
        except PolicyError as error:
            self._refuse(candidate, error, now)
        else:
            self._add(candidate, now)

    def _add(self, candidate: Candidate, now: Now) -> None:
        """Add a fully checked transfer to the mempool, and track it if it was submitted to this node."""
        self.mempool.add(candidate.transfer, now.wall_s)
        if candidate.is_own:
            self.local.track(candidate.transfer, now.wall_s)
        self._on_entered(candidate, now)

    def _on_entered(self, candidate: Candidate, now: Now) -> None:
        """Report a transfer that has entered the mempool, and schedule the held transfers that waited for it."""
        transfer = candidate.transfer
        self._outcomes.mempool_changed = True
        self._outbox.publish(TransferAccepted(transfer))
        self._report_acceptance(candidate)
        if transfer.sender in self.local.deferred:
            self._held.on_entered(transfer, now.wall_s)
            # A transfer from elsewhere may have closed a gap before the deferred ones.
            if not candidate.is_own and transfer.sender in self.local.deferred:
                self._to_offer_again[transfer.sender] = None
                self._is_catching_up = True
        if self._held.orphans.by_txid:
            self._unblock_successor(transfer)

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
                    self._held.on_removed(transfer, why, now.wall_s)

    # --- the chain moves

    def _apply_tip_change(self, change: TipChange, now: Now) -> None:
        """Apply one tip change: mark the affected queues as stale, and queue the disconnected and held transfers."""
        if change.disconnected:
            self.mempool.recheck_shared()
        self._disconnected.on_tip_change(change.disconnected, change.connected)
        self.mempool.rebase(change.touched, (), self._mined_txids_if_needed(change.connected), now.wall_s)
        self.local.on_tip_change(change, now.wall_s)
        # A rejection depends on the state at the old tip, so the transfer may be acceptable now.
        self.forget_rejections()
        self.offer_held()

    def _offer_again(self, now: Now) -> None:
        """Offer a bounded number of held transfers to the mempool."""
        budget = ARRIVED_A_TURN
        while self._to_offer_again and budget > 0:
            sender, _ = self._to_offer_again.popitem()
            tried = self._offer_deferred(sender, now)
            sequences = self._held.orphans.sequences_up_to(sender, self.mempool.next_sequence(sender))
            self._unblocked += [(sender, sequence) for sequence in sequences]
            budget -= 1 + tried + len(sequences)
            if tried == ARRIVED_A_TURN:  # the account may have more of them
                self._to_offer_again[sender] = None

    def _offer_deferred(self, sender: bytes, now: Now) -> int:
        """Move an account's first deferred transfers to the mempool, up to the first that must go on waiting.

        Returns how many were moved or resolved, at most `ARRIVED_A_TURN`.
        """
        deferred = self.local.deferred.get(sender, [])[:ARRIVED_A_TURN]
        for tried, transfer in enumerate(deferred):
            if not self.local.is_deferred(transfer):
                continue
            try:
                self.mempool.check(transfer)
            except PolicyError as error:
                if error.policy.is_temporary or error.policy is Policy.FULL:
                    # The later transfers of the account need this one, so they stay deferred too.
                    self.local.obstacles[sender] = error.policy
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
            self.local.undefer(transfer)
        elif refusal is Policy.REPLACEMENT_FEE:
            self._held.drop(transfer, Policy.REPLACED, now.wall_s)
        elif refusal is not Policy.SEQUENCE_USED:
            self._held.drop(transfer, refusal, now.wall_s)
        elif (location := self._store.transaction(transfer.txid)) is None:
            self._held.drop(transfer, Policy.CONFLICT, now.wall_s)
        else:  # the log of local transfers does not say which were mined, so this is usual after a crash
            entry = self._tree.get(location.block_hash)
            assert entry is not None
            self.local.mark_mined({transfer.txid: location.position}, entry.hash, entry.height)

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
        """Do one turn: update the mempool for a new tip, admit transfers, and start signature jobs.

        is_at_best: whether the tip is the best block. Arrivals wait until it is.
        is_durable: whether everything is on disk. Transfers of disconnected blocks wait for this as well.
        """
        self._is_at_best, self._is_durable = is_at_best, is_durable
        self._handle_changes(now)  # before a new tip: a transfer that was evicted may be in its block
        if self._outcomes.tips or self._is_catching_up:
            self._catch_up_with_tip(now)
        # A check would rebuild its stale queue at once, which takes too long for one turn if the queue is long.
        if self.mempool.is_up_to_date:
            self._admit(now)
        if self.matches_tip:
            self._held.drop_unfundable(now.wall_s)
        self._checks.start_jobs()
        if self._outcomes.mempool_changed:
            self._wake(self._next_expiry_ns)
        self._is_busy = bool(self._is_catching_up or self._submitted or self._arrived or self._unblocked)

    def _admit(self, now: Now) -> None:
        """Apply the results of signature jobs, and start the admission of a bounded number of further transfers."""
        self._apply_results(now)
        # Callers of the API do not wait for room, so that a flood from peers cannot hold them up.
        if self._submitted:
            self._process_submissions(now)
        if self._unblocked and self._checks.has_room:
            self._retry_unblocked(now)
        if self._arrived and self._is_at_best and self._checks.has_room:
            self._process_arrivals(now)
        self._handle_changes(now)

    def _catch_up_with_tip(self, now: Now) -> None:
        """Do one bounded step of bringing the mempool in line with the tip."""
        for change in self._outcomes.tips:
            self._apply_tip_change(change, now)
        is_at_rest = self._is_at_best and self._is_durable
        if is_at_rest and self._disconnected and self.mempool.is_up_to_date:
            self._return_disconnected(now)
        self.mempool.rebuild_stale(REBUILT_WITH_TIP if self._is_at_best and self._outcomes.tips else REBUILT_A_TURN)
        self._handle_changes(now)
        # The store must show the working tip, because it decides whether a deferred transfer was mined.
        if is_at_rest and self.mempool.is_up_to_date and not self._disconnected:
            self._offer_again(now)
        self._is_catching_up = not self.matches_tip

    @property
    def wants_turn(self) -> bool:
        """Whether there is work that can be done now, without waiting for a result."""
        if not self._is_busy:
            return False
        if self._submitted or not self.mempool.is_up_to_date:
            return True
        may_process = (self._unblocked or (self._arrived and self._is_at_best)) and self._checks.has_room
        may_return = (self._disconnected or self._to_offer_again) and self._is_at_best and self._is_durable
        return bool(may_process or may_return)

    @property
    def matches_tip(self) -> bool:
        """Whether the mempool matches the tip, and no transfer waits to return to it or to be offered again."""
        return self.mempool.is_up_to_date and not (self._disconnected or self._to_offer_again)

    def poll(self, now: Now) -> None:
        """Drop expired transfers."""
        if now.mono_ns >= self._next_expiry_ns:
            is_done = self.mempool.expire(now.wall_s, EXPIRY_A_TURN)
            self._handle_changes(now)
            # If expired transfers remain, the deadline stays in the past, so the next turn continues at once.
            if is_done and self._held.expire(now.wall_s):
                self._next_expiry_ns = now.mono_ns + EXPIRY_INTERVAL_NS
        self._handle_changes(now)

    def deadline(self) -> int | None:
        return self._next_expiry_ns if self._pending or self._held else None

    def drop(self, accounts: int) -> None:
        """Forget the transfers outside the mempool, and drop the transfers of up to `accounts` accounts in it."""
        self._is_busy = True
        self._disconnected = DisconnectedTransfers()
        self._arrived = Arrivals()
        self._held.forget()
        self.mempool.drop(accounts)

    def withdraw(self, txid: bytes, why: Policy, now: Now) -> bool:
        """Drop a pending transfer and the later ones of its account. Returns False if it is not pending."""
        self._is_busy = True
        self._remember_rejection(txid)
        was_pending = self._held.withdraw(txid, why, now.wall_s)
        self._handle_changes(now)
        return was_pending

    def _return_disconnected(self, now: Now) -> None:
        """Return some transfers of disconnected blocks to the mempool, and drop those whose sequence is now used."""
        returned, lost = self._disconnected.pop_transfers(REBUILT_A_TURN, self._accounts)
        # A dropped local transfer must not return, because its sender may have paid in another way since.
        self.mempool.rebase((), [each for each in returned if each.txid not in self.local.dropped], (), now.wall_s)
        for transfer in lost:
            self._held.drop(transfer, Policy.CONFLICT, now.wall_s)
