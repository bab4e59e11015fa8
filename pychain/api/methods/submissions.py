"""Submits transfers from API calls to the node. Transfers that arrive together are one request to it."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from functools import lru_cache

from msgspec import Struct

from pychain import native
from pychain.api.context import Context
from pychain.api.errors import Code, RpcError
from pychain.api.services.feelimit import MaxFeeRate, check_fee_rate
from pychain.chain.hashes import hash_hex
from pychain.chain.transaction import recipient_of
from pychain.consensus.rules import Rule, RuleError
from pychain.consensus.structure import parse_transfer
from pychain.ledger.mempool import Policy
from pychain.node.requests import Refused, SubmitTransfer, SubmitTransfers
from pychain.wallet.errors import WalletError
from pychain.wallet.payment import check_recipient

UNSAFE_RECIPIENT = "unsafe-recipient"
CACHED_RECIPIENTS = 16_384
"""How many recipients' checks are remembered, about 3 MB. A check decompresses a curve point, and recipients repeat."""
_NO_TXID = b""
"""A placeholder txid for parsing a transfer only to read its fields. Hashing would double the cost."""


class Prepared(Struct, frozen=True, gc=False):
    """A transfer that has passed the API's own checks. `slot` is its sender and sequence, unless it is malformed."""

    request: SubmitTransfer
    slot: tuple[bytes, int] | None


def prepare(raw: bytes, maxfeerate: MaxFeeRate, *, is_new: bool) -> Prepared:
    """Check the fee rate and the recipient of a transfer. Raises RpcError if one of them is refused.

    is_new: the node must refuse the transfer if its sequence is pending.
    """
    try:
        transfer = parse_transfer(raw, _NO_TXID)
    except RuleError:  # the node reports a malformed transfer
        slot = None
    else:
        check_fee_rate(transfer, maxfeerate)
        slot = transfer.sender, transfer.sequence
    refused = recipient_refusal(raw)
    if refused is not None:
        raise RpcError(Code.VERIFY_REJECTED, f"{refused.code}: {refused.text}")
    return Prepared(SubmitTransfer(raw, is_new), slot)


def recipient_refusal(raw: bytes) -> Refused | None:
    """Returns a refusal if a transfer pays a key that is not a canonical point of large order, and None otherwise."""
    recipient = recipient_of(raw)
    return None if recipient is None else _key_refusal(recipient)


@lru_cache(maxsize=CACHED_RECIPIENTS)
def _key_refusal(recipient: bytes) -> Refused | None:
    try:
        check_recipient(recipient)
    except WalletError as error:
        return Refused(UNSAFE_RECIPIENT, str(error))
    return None


async def submit_one(context: Context, transfer: Prepared) -> str:
    """Submit one transfer and return its txid. Raises RpcError if it is refused."""
    answer = await context.ask(transfer.request)
    if isinstance(answer, bytes):
        return hash_hex(answer)
    assert isinstance(answer, Refused)
    raise _rejection_error(context, transfer.request.raw, answer)


async def submit(
    context: Context, transfers: Sequence[Prepared], *, stops_at_refusal: bool = False
) -> list[str | RpcError]:
    """Submit transfers in order, and return the txid or the error of each.

    stops_at_refusal: accept no transfer after a refused one. The first error is then the last item of the result.
    """
    results: list[str | RpcError] = []
    for run in _split_at_repeats(transfers):
        answers = await context.ask(SubmitTransfers(run, stops_at_refusal))
        if isinstance(answers, Refused):
            answers = [answers] * len(run)
        assert isinstance(answers, list)
        for request, answer in zip(run, answers, strict=True):
            if isinstance(answer, bytes):
                results.append(hash_hex(answer))
                continue
            results.append(_rejection_error(context, request.raw, answer))
            if stops_at_refusal:
                return results
    return results


def _split_at_repeats(transfers: Sequence[Prepared]) -> Iterator[tuple[SubmitTransfer, ...]]:
    """Split transfers into runs in which no sender and sequence occurs twice.

    A repeated or replacing transfer must get the answer that it would get after the first one has been answered.
    """
    run: dict[tuple[bytes, int] | None, SubmitTransfer] = {}
    for each in transfers:
        if each.slot in run:
            yield tuple(run.values())
            run = {}
        run[each.slot] = each.request
    if run:
        yield tuple(run.values())


def _rejection_error(context: Context, raw: bytes, refused: Refused) -> RpcError:
    """Convert the node's rejection of a transfer into the RpcError that Bitcoin Core would return."""
    message = f"{refused.code}: {refused.text}"
    if refused.code == Rule.TX_ENCODING.code:
        return RpcError(Code.DESERIALIZATION_ERROR, f"TX decode failed: {refused.text}")
    if refused.code == Policy.SEQUENCE_GAP.value:
        return RpcError(Code.VERIFY_ERROR, message)
    # The sequence is also used up if another transfer took it. Only this very txid counts as already mined.
    if refused.code == Policy.SEQUENCE_USED.value and context.queries.transaction(native.sha256d(raw)):
        return RpcError(Code.VERIFY_ALREADY_IN_CHAIN, "Transaction already in block chain")
    return RpcError(Code.VERIFY_REJECTED, message)
