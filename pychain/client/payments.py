"""Sending payments: choosing the sequence and the fee, signing, and making sure that the node has the transfer.

Two rules keep a payment from being lost or made twice:

- A payment is signed again, with another sequence, only after the node has clearly refused its transfer. The node
  refuses a sequence that is pending (`sendnewtransaction`), so concurrent payers never replace each other's transfers.
- After an answer was lost, the node may have the transfer. From then on only the same bytes are sent.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import NamedTuple

import msgspec

from pychain.base.codec import U64_MAX
from pychain.base.errors import DecodeError
from pychain.chain.address import decode_address, encode_address
from pychain.chain.hashes import hash_hex, parse_hash_hex
from pychain.chain.signing import Signer, fee_for, sign_body
from pychain.chain.transaction import MAX_MEMO_BYTES, TRANSFER_BYTES, Transfer, transfer_body
from pychain.client.errors import (
    ALREADY_MINED,
    METHOD_NOT_FOUND,
    NOT_FOUND,
    ClientError,
    InvalidPaymentError,
    NotConnectedError,
    RefusedError,
    UnreachableError,
    is_transient,
)
from pychain.client.results import Account, ChainInfo, ChainSpec, FeeEstimate, Located, MempoolInfo
from pychain.client.waiting import Caller, Deadline, Scheduler

FEE_TARGET = 3
"""The fee is estimated for a confirmation within this many blocks, as in the wallet commands."""
BATCH = 200
"""The number of transfers that are signed and sent together."""

_NO_ROOM = ("too-many-pending", "mempool-full")
_SEQUENCE_TAKEN = ("sequence-pending", "bad-tx-sequence-used", "txn-already-in-mempool", "insufficient-fee", "conflict")
"""The refusals which mean that another payer was faster. The last three come from nodes older than 0.4."""
_SEQUENCE_GAP = "bad-tx-sequence-gap"


class Order(NamedTuple):
    """A payment before it has a sequence. If `fee` is None, the node's estimate is used."""

    to: str
    amount: int
    memo: bytes
    fee: int | None = None


class ChainIdentity(NamedTuple):
    """What addresses and signatures depend on: the address prefix and the genesis hash."""

    hrp: str
    genesis_hash: bytes


class _Refusal(msgspec.Struct):
    code: int
    message: str


class _Submitted(msgspec.Struct):
    """The result of `sendnewtransactions`."""

    txids: list[str]
    error: _Refusal | None


class Payer:
    """Sends payments through one node. Several tasks or threads may use it at the same time."""

    def __init__(self, node: Caller, scheduler: Scheduler, *, any_fee: bool = False) -> None:
        """`any_fee` allows fee rates that the node would refuse as a likely mistake."""
        self._node, self._scheduler = node, scheduler
        self._max_fee_rate = [0] if any_fee else []
        self._identity: ChainIdentity | None = None

    async def identity(self, node: Caller | None = None) -> ChainIdentity:
        """Returns the identity of the node's chain, which is fetched once, through `node` if that is given."""
        if self._identity is None:
            spec = await (node or self._node).call("getchainspec", result=ChainSpec)
            self._identity = ChainIdentity(msgspec.json.decode(spec.canonical)["hrp"], parse_hash_hex(spec.genesis))
        return self._identity

    async def address(self, signer: Signer) -> str:
        """Returns the address of a signer on the node's network."""
        return encode_address((await self.identity()).hrp, signer.public_key)

    async def pay(self, signer: Signer, orders: Sequence[Order], timeout_s: float) -> list[str]:
        """Send payments in order, and return their txids. `timeout_s` limits the time without progress.

        A ClientError that ends this has the attribute `txids`, with the payments that the node has accepted.
        """
        deadline = Deadline(self._node, self._scheduler, timeout_s)
        txids: list[str] = []
        try:
            await self._wait_for_sync(deadline)
            chain = await self.identity(deadline)
            recipients = [_check_order(chain.hrp, order) for order in orders]
            gap_at = None
            while (done := len(txids)) < len(orders):
                # The node decides between concurrent payers. Taking turns only spares those that share this object
                # from signing the same sequences. The key's first byte keeps the number of locks small.
                async with self._scheduler.take_turn(signer.public_key[0], deadline.left_s):
                    batch = list(zip(orders[done : done + BATCH], recipients[done : done + BATCH], strict=True))
                    transfers = await self._sign(signer, batch, deadline)
                    refusal = await self._deliver(transfers, txids, deadline)
                if len(txids) > done:
                    deadline.restart()
                if refusal is None:
                    continue
                sequence = transfers[len(txids) - done].sequence
                # A gap is worth one more attempt, because a reorganisation may have lowered the sequence just now.
                if refusal.reason == _SEQUENCE_GAP and gap_at != sequence:
                    gap_at = sequence
                elif not _is_worth_waiting(refusal) or not await deadline.pause():
                    raise refusal
        except ClientError as error:
            error.txids = txids
            raise
        return txids

    async def _wait_for_sync(self, deadline: Deadline) -> None:
        """Wait until the node has the whole chain, because it would report an outdated sequence before that.

        Raises UnreachableError at once if no node runs, since the caller should not wait a minute to learn that.
        """
        try:
            info = await self._node.call("getblockchaininfo", result=ChainInfo, timeout_s=deadline.attempt_s)
        except ClientError as error:
            if isinstance(error, NotConnectedError) or not is_transient(error):
                raise
            info = await deadline.call("getblockchaininfo", result=ChainInfo)
        while info.initialblockdownload:
            if not await deadline.pause():
                raise ClientError(
                    f"the node is still syncing, at block {info.blocks} of {info.headers}; try again later"
                )
            info = await deadline.call("getblockchaininfo", result=ChainInfo)

    async def _sign(self, signer: Signer, batch: list[tuple[Order, bytes]], deadline: Deadline) -> list[Transfer]:
        """Sign orders, each given with its recipient's key, with the account's next sequences.

        Returns only as many transfers as the account has room for in the mempool, but at least one.
        """
        chain, sender = await self.identity(), signer.public_key
        rate = 0
        mempool = await deadline.call("getmempoolinfo", result=MempoolInfo)
        if not is_free(mempool) and any(order.fee is None for order, _ in batch):
            rate = (await deadline.call("estimatesmartfee", FEE_TARGET, result=FeeEstimate)).feerate
        # The sequence is read last, so that another payer has little time to take it.
        account = await deadline.call("getaccount", encode_address(chain.hrp, sender), result=Account)
        room = max(1, mempool.max_pending_per_account - account.pending)
        transfers = []
        for sequence, (order, recipient) in enumerate(batch[:room], account.pending_sequence):
            fee = fee_for(TRANSFER_BYTES + len(order.memo), rate) if order.fee is None else order.fee
            body = transfer_body(sender, sequence, recipient, order.amount, fee, order.memo)
            transfers.append(sign_body(signer, chain.genesis_hash, body))
        return transfers

    async def _deliver(self, transfers: list[Transfer], txids: list[str], deadline: Deadline) -> RefusedError | None:
        """Send transfers in order, and append the txids of the accepted ones to `txids`.

        Returns the refusal of the first transfer that was not accepted, whose payment may be signed again, or None.
        """
        before = len(txids)
        while True:
            try:
                await self._submit_all(transfers, txids, deadline)
                return None
            except NotConnectedError as error:  # nothing was sent, so nothing is in doubt yet
                if not await deadline.pause():
                    raise UnreachableError(str(error), hash_hex(transfers[0].txid)) from None
            except ClientError as error:
                if is_transient(error):
                    break
                if isinstance(error, RefusedError):
                    return error
                raise
        for transfer in transfers[len(txids) - before :]:
            txids.append(await self._resend(transfer, deadline))
            if len(transfers) > 1:
                deadline.restart()
        return None

    async def _submit_all(self, transfers: list[Transfer], txids: list[str], deadline: Deadline) -> None:
        """Make one attempt to submit transfers, and append the accepted ones to `txids`. Raises the first refusal."""
        if len(transfers) == 1:
            txids.append(await self._submit(transfers[0], deadline))
            return
        params = [[transfer.raw.hex() for transfer in transfers], *self._max_fee_rate]
        sent = await self._node.call("sendnewtransactions", *params, result=_Submitted, timeout_s=deadline.attempt_s)
        txids += sent.txids
        if sent.error is not None:
            raise RefusedError(sent.error.code, sent.error.message)

    async def _submit(self, transfer: Transfer, deadline: Deadline) -> str:
        """Make one attempt to submit a transfer, and return its txid."""
        params = [transfer.raw.hex(), *self._max_fee_rate]
        try:
            return await self._node.call("sendnewtransaction", *params, result=str, timeout_s=deadline.attempt_s)
        except RefusedError as error:
            if error.code != METHOD_NOT_FOUND:
                raise
        return await self._node.call("sendrawtransaction", *params, result=str, timeout_s=deadline.attempt_s)

    async def _resend(self, transfer: Transfer, deadline: Deadline) -> str:
        """Send a transfer that the node may already have, until it certainly has it. Returns the txid.

        Raises RefusedError if the node neither has nor accepts the transfer, and UnreachableError if it does not say.
        """
        txid = hash_hex(transfer.txid)
        while True:
            try:
                refusal = await self._try_again(transfer, deadline)
            except ClientError as error:
                if is_transient(error) and await deadline.pause():
                    continue
                advice = f"the node may have the transfer {txid}, so look it up before you pay again"
                raise UnreachableError(f"{error}; {advice}", txid) from None
            if refusal is None:
                return txid
            if not _is_worth_waiting(refusal) or not await deadline.pause():
                raise refusal
            if refusal.reason not in _NO_ROOM and await self._has_lost_sequence(transfer, deadline):
                raise refusal

    async def _try_again(self, transfer: Transfer, deadline: Deadline) -> RefusedError | None:
        """Submit a transfer again. Returns None if the node has it now, or else the node's refusal."""
        try:
            await self._submit(transfer, deadline)
        except RefusedError as error:
            if is_transient(error):
                raise
            if error.code != ALREADY_MINED and await locate(deadline, hash_hex(transfer.txid)) is None:
                return error
        return None

    async def _has_lost_sequence(self, transfer: Transfer, deadline: Deadline) -> bool:
        """Returns True if another transfer is known to have the sequence of this one.

        A refusal does not prove that, because the node may still be checking the signature of the first attempt.
        """
        address = encode_address((await self.identity()).hrp, transfer.sender)
        try:
            account = await deadline.call("getaccount", address, result=Account)
            is_taken = account.pending_sequence > transfer.sequence
            return is_taken and await locate(deadline, hash_hex(transfer.txid)) is None
        except ClientError:  # the next attempt reports it
            return False


def is_free(mempool: MempoolInfo) -> bool:
    """Returns True if transfers need no fee. An operator may have set a relay fee in spite of `free_transfers`."""
    return mempool.free_transfers and not mempool.minrelaytxfee


async def locate(node: Caller, txid: str) -> Located | None:
    """Returns a transaction from the mempool or the active chain, or None if it is in neither."""
    verbose = True
    try:
        return await node.call("getrawtransaction", txid, verbose, result=Located)
    except RefusedError as error:
        if error.code != NOT_FOUND:
            raise
        return None


async def wait_until_mined(deadline: Deadline, txid: str, confirmations: int) -> Located:
    """Wait until a transaction has this many confirmations. Raises ClientError when the time is over."""
    while (found := await locate(deadline, txid)) is None or found.confirmations < confirmations:
        if not await deadline.pause():
            raise too_late(txid, None if found is None else found.confirmations, confirmations, deadline)
    return found


def too_late(txid: str, confirmations: int | None, wanted: int, deadline: Deadline) -> ClientError:
    """Returns the error for a wait that has timed out. `confirmations` is None if the node does not know the txid."""
    if confirmations is None:
        state = "is unknown to the node; `gettransferstatus` shows whether it was dropped"
    else:
        state = f"has {confirmations} of {wanted} confirmations" if confirmations else "is still not mined"
    return ClientError(f"after {deadline.timeout_s:g} s, the transfer {txid} {state}")


def _is_worth_waiting(refusal: RefusedError) -> bool:
    """Returns True if the mempool has no room at the moment, or if another transfer has the sequence."""
    return refusal.code == ALREADY_MINED or refusal.reason in _NO_ROOM + _SEQUENCE_TAKEN


def _check_order(hrp: str, order: Order) -> bytes:
    """Returns the key of an order's recipient. Raises InvalidPaymentError if no transfer can hold the order."""
    for name, value in (("amount", order.amount), ("fee", 0 if order.fee is None else order.fee)):
        if not isinstance(value, int) or isinstance(value, bool) or not 0 <= value <= U64_MAX:
            raise InvalidPaymentError(f"the {name} must be a whole number of base units, 0 to 2^64 - 1, not {value!r}")
    if len(order.memo) > MAX_MEMO_BYTES:
        raise InvalidPaymentError(f"the memo has {len(order.memo)} bytes, but at most {MAX_MEMO_BYTES} are allowed")
    if not isinstance(order.to, str):
        raise InvalidPaymentError(f"the recipient must be an address, not {order.to!r}")
    try:
        return decode_address(hrp, order.to)
    except DecodeError as error:
        raise InvalidPaymentError(f"the recipient is invalid: {error}") from None
