"""Accounts: an address's balance, and the sequence of its next transfer.

`sequence` is the account's nonce, as geth calls it."""

from __future__ import annotations

import re
from collections.abc import Callable
from itertools import groupby
from typing import Annotated, TypeVar

from msgspec import UNSET, Meta, Struct, UnsetType

from pychain.api.context import Context
from pychain.api.errors import Code, RpcError
from pychain.api.method import Group
from pychain.api.methods.lookups import key_of, payable_key
from pychain.api.render import rendered
from pychain.api.services.statehash import state_hash
from pychain.api.types import Address, Amount, Count, HashHex, Height
from pychain.api.views.history import Confirmed, HistoryView, history_view, pending_history_view
from pychain.api.views.transactions import PendingPaymentView, pending_payment_view
from pychain.base.errors import DecodeError
from pychain.chain.address import encode_address
from pychain.chain.block import transactions_at
from pychain.chain.condition import decode_condition
from pychain.chain.hashes import hash_hex, parse_hash_hex
from pychain.consensus.subsidy import issued
from pychain.ledger.pending import Pending
from pychain.ledger.store import TransactionPlace
from pychain.node.queries import Queries

group = Group("accounts", "Accounts")

Shape = TypeVar("Shape")

NO_ADDRESS = {Code.INVALID_ADDRESS_OR_KEY: "not an address of this network"}
_CONDITION = re.compile(r"([0-9a-fA-F]{2}){42,}")
"""The shortest has 42 bytes."""
MAX_HISTORY = 1_000
"""Transactions in one answer: each may be in a different block, which has to be read."""
MAX_INCOMING = 10_000
"""Pending transfers to one account that are summed, the newest: anyone can send it more than anyone reads."""
MAX_INCOMING_SHOWN = 1_000
"""Those that a history lists."""

AddressOrCondition = Annotated[
    str, Meta(max_length=2_000, description="a bech32m address of this network, or a condition in hex")
]
Sequence = Annotated[int, Meta(ge=0, description="the sequence (nonce) that the next transfer must have")]


class AccountView(Struct, kw_only=True):
    """An account in the state after the tip; an address that was never paid has zeros.

    `available` is the balance minus what the account's pending transfers spend, `incoming` is what those of others will
    pay it. `immature` are mined rewards that are not credited yet. `next_sequence` is the next sequence (nonce) in the
    state; `pending_sequence` is the one after the account's pending transfers.
    """

    address: Address
    public_key: Annotated[str, Meta(description="64 hex digits")]
    balance: Amount
    available: Amount
    immature: Amount
    incoming: Amount
    incoming_is_partial: Annotated[
        bool, Meta(description="whether `incoming` leaves transfers out, because it adds up only the newest 10,000")
    ]
    next_sequence: Sequence
    pending_sequence: Sequence
    pending: Annotated[int, Meta(ge=0, description="the account's own pending transfers")]


class AddressCheck(Struct, kw_only=True):
    """The check of an address. `address` is in this node's form."""

    isvalid: bool
    address: Address | UnsetType = UNSET
    public_key: Annotated[str, Meta(description="64 hex digits")] | UnsetType = UNSET
    error: str | UnsetType = UNSET


class StateHashView(Struct, kw_only=True):
    """The state after a block. `supply` is what all accounts hold, immature rewards included; `issued` is what the
    rules have created by then, so both are equal."""

    height: Height
    bestblock: HashHex
    statehash: Annotated[str, Meta(description="SHA-256 over all accounts, 64 hex digits")]
    accounts: Count
    supply: Amount
    issued: Amount


@group.method(errors=NO_ADDRESS, settled=True, example=("dpyc1...",))
def getaccount(context: Context, address: AddressOrCondition) -> AccountView:
    """An account's balance, and the sequence (nonce) of its next transfer.

    The condition of a shared account, in hex, stands for its address.
    """
    queries = context.queries
    key = _account_of(context, address)
    account = queries.account(key)
    pending_sequence = queries.pending.next_sequence(key)  # of the working tip, which may be slightly ahead
    queue = queries.pending.queue(key)
    incoming = queries.mempool.paying(key, MAX_INCOMING + 1)
    return AccountView(
        address=encode_address(queries.spec.hrp, key),
        public_key=key.hex(),
        balance=account.balance,
        available=max(0, account.balance - sum(pending.cost for pending in queue)),
        immature=queries.immature(key),
        incoming=sum(each.transfer.amount for each in incoming[:MAX_INCOMING] if each.transfer.sender != key),
        incoming_is_partial=len(incoming) > MAX_INCOMING,
        next_sequence=account.sequence,
        pending_sequence=pending_sequence,
        pending=len(queue),
    )


def _account_of(context: Context, text: str) -> bytes:
    """The account of an address, or of a condition in hex."""
    if not _CONDITION.fullmatch(text):
        return key_of(context, text)
    try:
        return decode_condition(bytes.fromhex(text)).account
    except DecodeError as error:
        raise RpcError(Code.INVALID_ADDRESS_OR_KEY, f"Invalid condition: {error}") from None


@group.method(errors={Code.MISC_ERROR: "new blocks came during each scan"}, settled=True)
async def getstatehash(context: Context) -> StateHashView:
    """A hash over all accounts, for comparing nodes: it is the same wherever the tip is. Reads the whole state."""
    queries = context.queries
    state = await state_hash(context.backend)
    tip = queries.entry(state.tip)
    assert tip is not None
    return StateHashView(
        height=tip.height,
        bestblock=hash_hex(tip.hash),
        statehash=state.digest.hex(),
        accounts=state.accounts,
        supply=state.balance + queries.immature(),
        issued=issued(queries.spec, tip.height),
    )


@group.method(example=("dpyc1...",))
def validateaddress(context: Context, address: Annotated[str, Meta(max_length=1000)]) -> AddressCheck:
    """Whether a text is an address of this network that can be paid, and if not, why."""
    try:
        key = payable_key(context, address)
    except RpcError as error:
        return AddressCheck(isvalid=False, error=error.message)
    return AddressCheck(isvalid=True, address=encode_address(context.spec.hrp, key), public_key=key.hex())


@group.method(
    errors={
        Code.INVALID_ADDRESS_OR_KEY: "not an address of this network, or `before` is not in the active chain",
    },
    settled=True,
    example=("dpyc1...", 10),
)
async def getaccounthistory(
    context: Context,
    address: Address,
    count: Annotated[int, Meta(ge=1, le=MAX_HISTORY, description="the most to return")] = 100,
    before: HashHex | None = None,
    include_pending: bool = False,
) -> list[HistoryView]:
    """An account's transactions in the active chain, newest first: sent, received and mined.

    For the next page give the last txid of this one as `before`. Transactions in blocks that this node has pruned are
    left out (`pruneheight` of getblockchaininfo).

    `include_pending` puts pending transfers in front of the first page, beyond `count`: all that the account sends, and
    the last thousand that it receives. They have 0 confirmations, and may never be mined.
    """
    return await account_history(context, address, count, before, include_pending, lambda views, _: views)


async def account_history(
    context: Context,
    address: Address,
    count: int,
    before: HashHex | None,
    include_pending: bool,
    shape: Callable[[list[HistoryView], int], Shape],
) -> Shape:
    """A page of an account's history, built and encoded on a thread. `shape` gets its transactions, and the number of
    those left out since their blocks are pruned.

    Pending transfers are never split over pages, since a block puts them into another order.
    """
    queries = context.queries
    key = key_of(context, address)
    last = None if before is None else parse_hash_hex(before)
    if last is not None and queries.transaction(last) is None:
        # The end of a page of pending transfers alone is a cursor too; behind it there is nothing.
        if not include_pending or last not in queries.pending or queries.history(key, 1):
            raise RpcError(Code.INVALID_ADDRESS_OR_KEY, "No such transaction in the active chain: read from the start")
        last = None
    waiting = _waiting(queries, key) if include_pending and before is None else []
    blocks = []
    for block_hash, places in groupby(queries.history(key, count, last), lambda place: place.block_hash):
        entry = queries.entry(block_hash)
        assert entry is not None, "the store has a connected block that the tree does not have"
        block = Confirmed(block_hash, entry.height, entry.header.time, queries.confirmations(entry))
        blocks.append((block, list(places)))
    hrp = queries.spec.hrp
    backend = context.backend

    def page() -> Shape:
        views, pruned = _history(backend.read_body, hrp, key, blocks)
        return shape([pending_history_view(hrp, key, each) for each in waiting] + views, pruned)

    return await rendered(backend, page)


def _incoming(queries: Queries, key: bytes, limit: int) -> list[Pending]:
    """The pending transfers from others to an account."""
    return [each for each in queries.mempool.paying(key, limit) if each.transfer.sender != key]


def _waiting(queries: Queries, key: bytes) -> list[Pending]:
    """The pending transfers from and to an account, newest first."""
    waiting = [*queries.pending.queue(key), *_incoming(queries, key, MAX_INCOMING_SHOWN)]
    return sorted(waiting, key=lambda each: (each.since, each.transfer.sequence, each.transfer.txid), reverse=True)


@group.method(errors=NO_ADDRESS, settled=True, example=("dpyc1...",))
def getaccountpending(context: Context, address: Address) -> list[PendingPaymentView]:
    """The account's pending transfers, in the order of their sequences.

    These are its transfers in the mempool, and those that were submitted to this node and wait outside the mempool
    after a reorganisation.
    """
    queries = context.queries
    return [pending_payment_view(queries.spec.hrp, each) for each in queries.pending.queue(key_of(context, address))]


def _history(
    read: Callable[[bytes], bytes | None], hrp: str, key: bytes, blocks: list[tuple[Confirmed, list[TransactionPlace]]]
) -> tuple[list[HistoryView], int]:
    """The views of an account's transactions, and the number of those in pruned blocks. Blocks are read one at a
    time. It runs on a thread."""
    views: list[HistoryView] = []
    pruned = 0
    for block, places in blocks:
        raw = read(block.hash)
        if raw is None:
            pruned += len(places)
            continue
        transactions = transactions_at(raw, [place.position for place in places])
        views += [history_view(hrp, key, transaction, block) for transaction in transactions]
    return views, pruned
