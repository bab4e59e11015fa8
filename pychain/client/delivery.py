"""Delivers signed transfers to a node, and keeps track of those that it may have.

After an answer was lost, the same bytes are sent again under the same idempotency key, until the node has decided. It
answers a known key with the first txid. So its refusal proves that no earlier attempt was accepted, and the payment may
be signed again. A request that arrives late does no harm either, because it has the same key.

A refusal proves nothing if the transfer had no key, or if the node may have forgotten an automatic key. A transfer in
doubt then counts as delivered if the node has its txid, and is never signed again.

The first txid of a key may belong to a transfer that was lost since. So its status is read before it is reported.
"""

import re
from collections.abc import Sequence
from contextlib import suppress
from typing import NamedTuple

import msgspec

from pychain.base.text import counted
from pychain.chain.address import encode_address
from pychain.chain.hashes import hash_hex
from pychain.chain.transaction import Transfer
from pychain.client.answers import Call
from pychain.client.confirmations import TransferStatus, fetch_status, locate, may_be_unpaid
from pychain.client.errors import (
    ALREADY_MINED,
    ClientError,
    DroppedError,
    NotConnectedError,
    RefusedError,
    UnknownFormError,
    UnreachableError,
    is_transient,
)
from pychain.client.orders import lookup_call
from pychain.client.results import Account
from pychain.client.waiting import Caller, Deadline

NO_ROOM = ("too-many-pending", "mempool-full")
WAS_DROPPED = "txn-dropped"
KEY_AMBIGUOUS = "idempotency-key-ambiguous"
"""The node does not know the key, but has an equal payment that came through another node."""
_ALREADY_KNOWN = "txn-already-known"
_KEY_FORGOTTEN = "idempotency-key-forgotten"
_SEQUENCE_TAKEN = ("sequence-pending", "bad-tx-sequence-used", _ALREADY_KNOWN)

_TXID = "[0-9a-f]{64}"
_MAX_LISTED = 10
"""How many lost payments of a list an error names."""


class Submission(NamedTuple):
    """Transfers that are submitted together, and how the node is to treat them.

    keys: the idempotency key of each transfer, or empty for none.
    is_automatic: whether the client has chosen the keys.
    may_replace: whether the one transfer may replace a pending transfer.
    refuses_dropped: whether the node must refuse a transfer that it has dropped before. This needs keys.
    any_fee: whether to allow fee rates that the node would refuse as a likely mistake.
    """

    transfers: Sequence[Transfer]
    keys: Sequence[str]
    is_automatic: bool
    may_replace: bool
    refuses_dropped: bool
    any_fee: bool

    def after(self, count: int) -> Submission:
        """Returns the submission without its first transfers."""
        return self._replace(transfers=self.transfers[count:], keys=self.keys[count:])


class _Refusal(msgspec.Struct):
    code: int
    message: str


class _Submitted(msgspec.Struct):
    """The result of `sendnewtransactions`."""

    txids: list[str]
    error: _Refusal | None


class Delivery:
    """The transfers of one call: those that the node has accepted, and those that it may have."""

    def __init__(self, node: Caller, deadline: Deadline) -> None:
        self._node, self._deadline = node, deadline
        self.txids: list[str] = []
        """The txid of each payment that the node has accepted, in order."""
        self._dropped: list[str] = []
        """The txids that a DroppedError has removed from the end of `txids`."""
        self._unchecked: list[int] = []
        """The positions in `txids` that may be from an earlier attempt, and whose status has not been read."""
        self._lost: dict[int, TransferStatus] = {}
        """The status of each lost payment in `txids`, by its position."""
        self._in_doubt: dict[int, dict[str, Transfer]] = {}
        """For each later payment, by its position, the transfers that were sent without an answer, by txid."""

    async def deliver(self, submission: Submission, hrp: str) -> RefusedError | None:
        """Send transfers in order, until the node has accepted all of them or refused one.

        Returns that refusal if the refused payment and those after it may be signed again. Otherwise it is raised.
        """
        first = len(self.txids)
        while (rest := submission.after(len(self.txids) - first)).transfers:
            try:
                await (self._submit_one if len(rest.transfers) == 1 else self._submit_many)(rest)
            except ClientError as error:
                if is_transient(error) or isinstance(error, UnknownFormError):
                    if not isinstance(error, NotConnectedError):
                        self._doubt(submission.after(len(self.txids) - first))
                    if not await self._deadline.pause():
                        raise
                    continue
                if not isinstance(error, RefusedError):
                    raise
                rest = submission.after(len(self.txids) - first)
                if not await self._recover(error, hrp, rest):
                    return error
        return None

    def explain(self, error: ClientError, advice: str) -> ClientError:
        """Returns the error for the caller, which says what was sent, and what may have been sent with `advice`."""
        uncertain = {txid: each for _, signed in sorted(self._in_doubt.items()) for txid, each in signed.items()}
        is_decided = isinstance(error, (RefusedError, DroppedError)) and not is_transient(error)
        if uncertain and not is_decided:
            txid = next(iter(uncertain))
            more = f" and {len(uncertain) - 1} more" if len(uncertain) > 1 else ""
            error = UnreachableError(f"{error}; the node may have the transfer {txid}{more}, so {advice}", txid)
        if self._deadline.is_spent_in_queue and _needs_more_time(error):
            cause = f"This call waited {self._deadline.queued_s:.1f} s of its time behind the client's other payments"
            error.args = (f"{error}. {cause}. One call of `pay_many` or `send_many` is faster than many calls",)
        if self._lost and not isinstance(error, DroppedError):
            error.add_note(f"{self._describe_lost().capitalize()}.")
        error.txids = self.txids
        error.uncertain_txids = [*self._dropped, *uncertain]
        error.uncertain_transfers = [each.raw for each in uncertain.values()]
        return error

    async def require_kept(self) -> None:
        """Raises DroppedError if the node has dropped the last accepted transfer, and its sequence is free."""
        last, kept = await fetch_status(self._deadline, self.txids[-1]), len(self.txids)
        is_taken = last.conflict_txid or last.conflict_confirmations
        while kept and not is_taken and not await self._is_kept(self.txids[kept - 1]):
            kept -= 1
        if kept == len(self.txids):
            return
        first = min([kept, *self._lost])
        status = await fetch_status(self._deadline, self.txids[first])
        text = f"the node has accepted {counted(len(self.txids), 'transfer')} of the list, but has not kept all"
        raise self._end_at(first, status, f"{text}, so the rest was not sent. The first that it lacks")

    async def _is_kept(self, txid: str) -> bool:
        """Returns True if a transfer or its fee bump is pending or mined."""
        status = await fetch_status(self._deadline, txid)
        return status.status != "unknown" and not may_be_unpaid(status)

    async def find_lost(self) -> None:
        """Read the status of the transfers that may be from an earlier attempt, and record those that may be lost."""
        if not self._unchecked:
            return
        answers = await self._deadline.call_all([Call("gettransferstatus", [self.txids[at]]) for at in self._unchecked])
        for index, position in enumerate(self._unchecked):
            status: TransferStatus = answers.get("gettransferstatus", TransferStatus, index)
            if may_be_unpaid(status):
                self._lost[position] = status
        self._unchecked.clear()

    def require_none_lost(self) -> None:
        """Raises DroppedError if `find_lost` has found a lost payment."""
        if not self._lost:
            return
        first = min(self._lost)
        if len(self.txids) == 1:
            subject = "nothing was sent now, because this payment was sent before. Its transfer"
        else:
            subject = f"{self._describe_lost()}, and the others were sent. The first dropped transfer"
        raise self._end_at(first, self._lost[first], subject)

    def _describe_lost(self) -> str:
        positions = sorted(self._lost)
        listed = ", ".join(map(str, positions[:_MAX_LISTED])) + (", ..." if len(positions) > _MAX_LISTED else "")
        return f"the node has dropped {counted(len(positions), 'payment')} of the list (at index {listed})"

    def _end_at(self, position: int, status: TransferStatus, subject: str) -> DroppedError:
        """Returns the error for a dropped payment. Neither it nor a later one counts as sent from now on."""
        self.txids, self._dropped = self.txids[:position], self.txids[position:]
        txid = self._dropped[0]
        text = f"{subject}, {txid}, {status.describe(can_choose_sequence=True)}"
        return DroppedError(text, txid, status.reason or "", status.conflict_txid, status.sequence)

    def accept(self, txid: str, *, may_be_old: bool = False) -> None:
        """Record the txid of the next payment. `may_be_old` says that the node may have answered from its key."""
        if may_be_old:
            self._unchecked.append(len(self.txids))
        self._in_doubt.pop(len(self.txids), None)
        self.txids.append(txid)
        self._deadline.restart()

    def _accept_answer(self, submission: Submission, index: int, txid: str) -> None:
        """Record the txid that the node has returned for a transfer of a submission."""
        # A concurrent call may have sent the same bytes under this key. But their sequence was free a moment ago, so
        # its transfer is as new as ours would be, and is not worth a request for every payment.
        is_own = txid == hash_hex(submission.transfers[index].txid)
        was_sent_before = not is_own or len(self.txids) in self._in_doubt
        self.accept(txid, may_be_old=bool(submission.keys) and was_sent_before)

    def _doubt(self, submission: Submission) -> None:
        """Record that the node may have the transfers of a submission."""
        for position, transfer in enumerate(submission.transfers, len(self.txids)):
            self._in_doubt.setdefault(position, {})[hash_hex(transfer.txid)] = transfer

    async def _submit_one(self, submission: Submission) -> None:
        send = self._send_raw if submission.may_replace else self._send_new
        self._accept_answer(submission, 0, await send(submission))

    async def _send_new(self, submission: Submission) -> str:
        """Submit the first transfer with `sendnewtransaction`, which refuses a sequence that is pending."""
        params = [submission.transfers[0].raw.hex(), *_fee_limit(submission)]
        keyed = [*submission.keys, submission.is_automatic, submission.refuses_dropped] if submission.keys else []
        return await self._call_for_txid("sendnewtransaction", *params, *keyed)

    async def _send_raw(self, submission: Submission) -> str:
        """Submit the first transfer with `sendrawtransaction`, which also accepts one that is pending."""
        params = [submission.transfers[0].raw.hex(), *_fee_limit(submission)]
        keyed = [None, submission.keys[0], submission.is_automatic] if submission.keys else []
        return await self._call_for_txid("sendrawtransaction", *params, *keyed)

    async def _call_for_txid(self, method: str, *params: object) -> str:
        answer = await self._node.call(method, *params, result=str, timeout_s=self._deadline.attempt_s)
        if not re.fullmatch(_TXID, answer):
            raise UnknownFormError(f"the answer to {method} is not a txid")
        return answer

    async def _submit_many(self, submission: Submission) -> None:
        params = [[transfer.raw.hex() for transfer in submission.transfers], *_fee_limit(submission)]
        if submission.keys:
            params += [submission.keys, submission.is_automatic, submission.refuses_dropped]
        timeout_s = self._deadline.attempt_s
        sent = await self._node.call("sendnewtransactions", *params, result=_Submitted, timeout_s=timeout_s)
        left = len(submission.transfers) - len(sent.txids)
        if left < 0 or (left == 0) != (sent.error is None):
            raise UnknownFormError("the answer to sendnewtransactions has another number of txids than was sent")
        for index, txid in enumerate(sent.txids):
            self._accept_answer(submission, index, txid)
        if sent.error is not None:
            raise RefusedError(sent.error.code, sent.error.message)

    async def _recover(self, refusal: RefusedError, hrp: str, submission: Submission) -> bool:
        """Handle the refusal of a submission's first transfer. Returns False if the payment may be signed again.

        Returns True if the transfer has arrived earlier, or is worth another attempt. Raises the refusal otherwise.
        """
        transfer = submission.transfers[0]
        txid, in_doubt = hash_hex(transfer.txid), self._in_doubt.get(len(self.txids), {})
        if txid not in in_doubt:
            return False
        if submission.keys:
            # The earlier attempt may have gone to another node, from which this node has received the transfer.
            is_known = refusal.reason == _ALREADY_KNOWN or (refusal.reason == KEY_AMBIGUOUS and txid in refusal.message)
            if is_known:
                # Unless the transfer is mined, this stores it under the key, so that no other call takes it as its own.
                with suppress(ClientError):
                    await self._send_raw(submission)
            # With a chosen sequence, a mined transfer with these bytes is this payment, whoever has sent it.
            if is_known or (submission.may_replace and refusal.code == ALREADY_MINED):
                self.accept(txid)
                return True
            if not await self._may_be_forgotten(submission, hrp):
                if is_sequence_taken(refusal) or refusal.reason == WAS_DROPPED:
                    del in_doubt[txid]  # if the node has this txid, it is another call's
                return False
        # The account is read first, because the node may still be checking the signature of the earlier attempt.
        account = await self._deadline.call("getaccount", encode_address(hrp, transfer.sender), result=Account)
        if refusal.code == ALREADY_MINED or await locate(self._deadline, txid) is not None:
            self.accept(txid)
            return True
        is_undecided = is_sequence_taken(refusal) and account.pending_sequence <= transfer.sequence
        if (is_undecided or refusal.reason in NO_ROOM) and await self._deadline.pause():
            return True
        raise refusal

    async def _may_be_forgotten(self, submission: Submission, hrp: str) -> bool:
        """Returns True if the node may have forgotten a submission's first key, for example while the program slept."""
        if not submission.is_automatic:
            return False
        transfer = submission.transfers[0]
        parties = encode_address(hrp, transfer.sender), encode_address(hrp, transfer.recipient)
        lookup = lookup_call(submission.keys[0], *parties, transfer.amount, transfer.memo)
        try:
            await self._deadline.call(lookup.method, *lookup.params, result=object)
        except RefusedError as error:
            if error.reason not in (_KEY_FORGOTTEN, KEY_AMBIGUOUS):
                raise
            return error.reason == _KEY_FORGOTTEN
        return False


def _needs_more_time(error: ClientError) -> bool:
    """Returns True if a payment that has time left tries again after this error."""
    if isinstance(error, RefusedError) and (error.reason in NO_ROOM or is_sequence_taken(error)):
        return True
    return is_transient(error)


def is_sequence_taken(refusal: RefusedError) -> bool:
    """Returns True if a transfer was refused because another transfer has its sequence."""
    return refusal.code == ALREADY_MINED or refusal.reason in _SEQUENCE_TAKEN


def _fee_limit(submission: Submission) -> list[object]:
    """Returns the parameter `maxfeerate` if it is needed. 0 means no limit, and False the node's default."""
    if submission.any_fee:
        return [0]
    return [False] if submission.keys else []
