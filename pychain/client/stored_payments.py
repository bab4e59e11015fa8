"""Signs a payment that the caller stores, and sends it later, any number of times and through any node.

Such a payment needs no idempotency key, because a chain holds only one transfer with its sequence. So a refusal only
raises the question of which transfer has that sequence: this one, the same payment with another fee, or another
payment.
"""

from dataclasses import replace

from pychain.base.errors import DecodeError
from pychain.chain.address import encode_address
from pychain.chain.hashes import hash_hex
from pychain.chain.signing import Signer, fee_for
from pychain.chain.transaction import Transfer, decode_transfer
from pychain.client.answers import Call
from pychain.client.arguments import check_type
from pychain.client.blocked_sequences import advise_on_refusal
from pychain.client.confirmations import TransferStatus, fetch_status
from pychain.client.delivery import NO_ROOM, is_sequence_taken
from pychain.client.errors import ALREADY_MINED, ClientError, DroppedError, InvalidPaymentError, RefusedError
from pychain.client.orders import ChainIdentity, Order, check_order
from pychain.client.outages import ChainState
from pychain.client.payments import FEE_TARGET, describe_sync, fee_rate_of
from pychain.client.results import Account, HistoryEntry, MempoolInfo, PendingPayment, SignedPayment
from pychain.client.waiting import Deadline, unless_not_found
from pychain.wallet.errors import WalletError
from pychain.wallet.payment import (
    MAX_FEE_RATE,
    Payment,
    check_relay_fee,
    check_sequence,
    check_size,
    has_high_fee,
    sign_transfer,
)

HISTORY_PAGE = 500
"""The entries of a history that are read in one call, which are about 200 kB."""
_FEE_TOO_HIGH = "max-fee-exceeded"


async def sign_payment(deadline: Deadline, chain: ChainIdentity, signer: Signer, order: Order) -> SignedPayment:
    """Sign an order that has a sequence. Raises InvalidPaymentError if `send_payment` could never send it.

    The balance is not checked, because an account may be funded after it has signed.
    """
    recipient = check_order(chain.hrp, order)
    if order.sequence is None:
        raise InvalidPaymentError("the sequence must be a whole number, 0 to 2^64 - 2, not None")
    try:
        check_sequence(order.sequence)
        payment = Payment(recipient, order.amount, order.fee or 0, bytes(order.memo))
        estimate = [Call("estimatesmartfee", [FEE_TARGET])] if order.fee is None else []
        answers = await deadline.call_all([Call("getmempoolinfo"), *estimate])
        if order.fee is None:
            payment = replace(payment, fee=fee_for(payment.size, fee_rate_of(answers)))
        mempool: MempoolInfo = answers.get("getmempoolinfo", MempoolInfo)
        check_size(payment, mempool.max_transfer_bytes)
        check_relay_fee(payment, mempool.minrelaytxfee)
        if has_high_fee(payment):
            raise WalletError(
                f"a node refuses a fee of {payment.fee} base units as a likely mistake; give a `fee` of at most "
                f"{fee_for(payment.size, MAX_FEE_RATE)}"
            )
    except WalletError as error:
        raise InvalidPaymentError(str(error)) from None
    # A signer's failure stays a WalletError, because a caller may give up an order after InvalidPaymentError.
    transfer = sign_transfer(signer, chain.genesis_hash, order.sequence, payment)
    return SignedPayment(hash_hex(transfer.txid), transfer.raw, order.sequence, payment.fee)


def decode_payment(raw: bytes) -> Transfer:
    """Returns the transfer in a caller's bytes. Raises InvalidPaymentError if they are no transfer."""
    check_type("raw", raw, (bytes, bytearray, memoryview), "the bytes of a signed payment")
    try:
        return decode_transfer(bytes(raw))
    except DecodeError as error:
        raise InvalidPaymentError(f"`raw` is not a signed payment: {error}") from None


async def send_payment(deadline: Deadline, hrp: str, transfer: Transfer) -> str:
    """Make sure that the node has a signed payment, and return the txid of the transfer that makes it."""
    # A node that is behind would accept a payment whose sequence another one has used.
    while (state := await deadline.call("getblockchaininfo", result=ChainState)).initialblockdownload:
        if not await deadline.pause():
            raise ClientError(describe_sync(state))
    while True:
        try:
            return await _submit(deadline, hrp, transfer)
        except RefusedError as refusal:
            if refusal.reason in NO_ROOM:
                await deadline.allow_for_block()
            # If the sequence is taken, the node is still checking the other transfer, or has just dropped it.
            may_pass = refusal.reason in NO_ROOM or is_sequence_taken(refusal)
            if not may_pass:
                raise advise_on_refusal(refusal, transfer.sequence) from None
            if not await deadline.pause():
                raise


async def _submit(deadline: Deadline, hrp: str, transfer: Transfer) -> str:
    """Submit a transfer without replacing another payment. Raises DroppedError if one has its sequence."""
    txid = hash_hex(transfer.txid)
    try:
        return await deadline.call("sendnewtransaction", transfer.raw.hex(), result=str)
    except RefusedError as error:
        if error.code == ALREADY_MINED:
            return txid
        refusal = error
    # The pending transfers are read first, so that one which is mined meanwhile shows in the status.
    pending = await deadline.call(
        "getaccountpending", encode_address(hrp, transfer.sender), result=list[PendingPayment]
    )
    for holder in pending:
        if holder.sequence == transfer.sequence:
            return await _resolve_pending(deadline, hrp, transfer, holder)
    status = await fetch_status(deadline, txid)
    if status.status in ("pending", "mined"):
        return txid
    if status.conflict_txid is not None and not status.is_lost:
        return status.conflict_txid
    if status.has_conflict:
        raise _not_sent(transfer, status.reason or "conflict", status.conflict_txid, status.describe_sequence())
    # A node checks the fee before the sequence, so any refusal can hide that the payment is mined with another fee.
    # A reorganisation may undo the transfers that are being read. The caller then tries again.
    if mined := await unless_not_found(_resolve_mined(deadline, hrp, transfer)):
        return mined
    raise refusal


async def _resolve_mined(deadline: Deadline, hrp: str, transfer: Transfer) -> str | None:
    """Returns the txid of the mined transfer that makes a payment, or None if the chain lacks its sequence now.

    Raises DroppedError if the mined transfer is another payment, or is pruned.
    """
    address = encode_address(hrp, transfer.sender)

    async def is_mined() -> bool:
        return (await deadline.call("getaccount", address, result=Account)).next_sequence > transfer.sequence

    if not await is_mined():
        return None
    mined = await _find_mined(deadline, address, transfer.sequence)
    if mined is None:
        # A missing transfer is pruned only if the chain had its sequence throughout the search.
        if not await is_mined():
            return None
        cause = (
            "another transfer with its sequence is mined, and the node lacks its block. That may be the same payment "
            "with another fee, so check the account's history on a node with all blocks before you pay again"
        )
        raise _not_sent(transfer, "conflict", None, cause)
    recipient = mined.counterparty or address  # a payment to oneself has no counterparty
    if not _is_same_payment(hrp, transfer, recipient, mined):
        status = TransferStatus(
            "dropped",
            conflict_txid=mined.txid,
            conflict_confirmations=mined.confirmations,
            conflict_kind="other-payment",
        )
        raise _not_sent(transfer, "conflict", mined.txid, status.describe_sequence())
    return mined.txid


async def _find_mined(deadline: Deadline, address: str, sequence: int) -> HistoryEntry | None:
    """Returns an account's mined transfer with this sequence, or None if the node's blocks do not have it."""

    async def sequence_of(entry: HistoryEntry) -> int:
        return decode_transfer(bytes.fromhex(await deadline.call("getrawtransaction", entry.txid, result=str))).sequence

    before = None
    while page := await deadline.call("getaccounthistory", address, HISTORY_PAGE, before, result=list[HistoryEntry]):
        # The history has no sequences, but those of an account's transfers are consecutive.
        sent = [each for each in page if each.direction in ("out", "self")]
        if sent and (lowest := await sequence_of(sent[-1])) <= sequence:
            index = len(sent) - 1 - (sequence - lowest)
            return sent[index] if index >= 0 and await sequence_of(sent[index]) == sequence else None
        before = page[-1].txid
    return None


async def _resolve_pending(deadline: Deadline, hrp: str, transfer: Transfer, holder: PendingPayment) -> str:
    """Returns the txid that makes a payment whose sequence `holder` has. Raises DroppedError if that is another one."""
    txid = hash_hex(transfer.txid)
    if not _is_same_payment(hrp, transfer, holder.recipient, holder):
        status = TransferStatus("dropped", conflict_txid=holder.txid, conflict_kind="other-payment")
        raise _not_sent(transfer, "replaced", holder.txid, status.describe_sequence())
    if holder.txid != txid and holder.fee >= transfer.fee:
        return holder.txid
    # This raises the fee. Or the node has these bytes, perhaps only from a peer, and now keeps them as its own.
    try:
        return await deadline.call("sendrawtransaction", transfer.raw.hex(), result=str)
    except RefusedError as error:
        if error.code == ALREADY_MINED:
            return txid
        if error.reason == _FEE_TOO_HIGH:  # the caller has signed the payment again with a fee that a node accepts
            return holder.txid
        raise


def _is_same_payment(hrp: str, transfer: Transfer, recipient: str, other: PendingPayment | HistoryEntry) -> bool:
    """Returns True if two transfers differ only in the fee, which a fee bump may have taken from the amount.

    recipient: the address that `other` pays.
    """
    if (recipient, other.memo) != (encode_address(hrp, transfer.recipient), transfer.memo.hex()):
        return False
    return other.amount == transfer.amount or other.amount + other.fee == transfer.amount + transfer.fee


def _not_sent(transfer: Transfer, reason: str, conflict_txid: str | None, cause: str) -> DroppedError:
    txid = hash_hex(transfer.txid)
    text = f"the transfer {txid} was not sent, because {cause}"
    return DroppedError(text, txid, reason, conflict_txid, transfer.sequence)
