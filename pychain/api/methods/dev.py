"""For development: methods that only a network whose spec says `dev = true` allows."""

from __future__ import annotations

from typing import Annotated, Literal

import msgspec
from msgspec import Meta, Struct

from pychain.api.context import Context
from pychain.api.dev.faults import Fates, Misbehaviour, Share
from pychain.api.dev.reorg import MAX_DEPTH, reorganise
from pychain.api.errors import Code, RpcError, out_of_range
from pychain.api.method import Group
from pychain.api.methods.lookups import from_hex, parsed_transfer, payable_key
from pychain.api.methods.mempool import droptransaction
from pychain.api.methods.mining import BAD_ADDRESS, generatetoaddress
from pychain.api.types import Address, Amount, ClockTime, HashHex, Hex
from pychain.base.units import COIN, format_coins
from pychain.chain.address import encode_address
from pychain.chain.hashes import hash_hex, parse_hash_hex
from pychain.node.requests import Refused, SubmitTransfer
from pychain.wallet.keys import DEV_KEYS, PrivateKey, dev_key
from pychain.wallet.payment import Payment, fee_for, sign_transfer

group = Group("dev", "Development networks only", dev_only=True)

SnapshotId = Annotated[int, Meta(ge=0, description="the number from dev_snapshot")]
AutomineMode = Annotated[
    Literal["off", "transaction"] | bool | float,
    Meta(
        description="`off`, `transaction` (a block for each that arrives), or seconds between blocks; true and false "
        "stand for `transaction` and `off`"
    ),
]
MAX_SHIFT_S = 10**9
"""Thirty years."""
FUNDING_RATE = 1_000
"""Base units per kilobyte that the faucet pays at least."""
MIN_INTERVAL_S = 0.001
MAX_INTERVAL_S = 1e6


class AutomineView(Struct, kw_only=True):
    """The automatic mining. `address` is paid by the blocks."""

    mode: Literal["off", "transaction", "interval"]
    interval: Annotated[float | None, Meta(description="seconds between blocks")]
    address: Address | None


class Funding(Struct, kw_only=True):
    """A payment from a funded key. `mined`: it is in a block that was mined for it."""

    txid: HashHex
    mined: bool


class Reorganisation(Struct, kw_only=True):
    """A new branch, the lowest block first, and the transactions of the old one that are not on it."""

    blocks: list[HashHex]
    left_out: list[HashHex]


@group.method(errors={Code.INVALID_PARAMETER: "a time that no block header can hold"}, example=(1795132800,))
def setmocktime(context: Context, timestamp: ClockTime) -> None:
    """Stop the node's clock at a time, or (0) let it follow the machine's again."""
    context.backend.mock_time(timestamp or None)


@group.method(example=(3600,))
def dev_shiftclock(
    context: Context, seconds: Annotated[int, Meta(ge=-MAX_SHIFT_S, le=MAX_SHIFT_S, description="0 for the true time")]
) -> None:
    """Let the node's clock run ahead of the machine's by some seconds, or behind it."""
    context.backend.shift_time(seconds)


@group.method()
def dev_snapshot(context: Context) -> SnapshotId:
    """Take a snapshot: tip, pending transfers, clock. Returns a number for dev_revert.

    Snapshots are in memory and end with the node. A new node counts from 1. After a restart the first number is
    random, so that dev_revert does not mistake an earlier number for a new one.
    """
    return context.snapshots.take()


@group.method(errors={Code.MISC_ERROR: "new blocks keep coming, or old ones are pruned: nothing changed"}, example=(1,))
async def dev_revert(context: Context, snapshot: SnapshotId) -> bool:
    """Revert to a snapshot, with clock and pending transfers; it and later ones are dropped.

    False if there is no such snapshot. The node forgets the blocks since then, and switches networking off, since
    peers do not follow and would send them again; `setnetworkactive true` switches it on and connects at once.
    """
    return await context.snapshots.revert(snapshot)


@group.method(example=(0.1, 50))
def dev_misbehave(
    context: Context,
    rpc_errors: Share = 0,
    latency_ms: float = 0,
    drop_connections: Share = 0,
    stale: Share = 0,
    next: Fates = [],  # noqa: B006 - msgspec copies it
    method: Annotated[str | None, Meta(description="only calls of this method misbehave")] = None,
    seed: Annotated[int | None, Meta(description="the same requests in the same order meet the same chance")] = None,
) -> Misbehaviour:
    """Let the API misbehave, to test client programs; without parameters it behaves again.

    A share of requests gets errors, cut answers, or answers that were right earlier; each is delayed. Requests with the
    header `X-Pychain-Operator` are served as ever.
    """
    chosen = {"rpc_errors": rpc_errors, "latency_ms": latency_ms, "drop_connections": drop_connections, "stale": stale}
    try:
        faults = msgspec.convert({**chosen, "next": next, "method": method, "seed": seed}, Misbehaviour)
    except msgspec.ValidationError as error:
        raise out_of_range(str(error)) from None
    context.faults.choose(faults)
    return faults


@group.method(
    errors={
        Code.MISC_ERROR: "the chain is lower than that, or other blocks came meanwhile",
        Code.DESERIALIZATION_ERROR: "a transaction to put in is none",
    },
    waits=True,
    example=(3,),
)
async def dev_reorg(
    context: Context,
    depth: Annotated[int, Meta(ge=1, le=MAX_DEPTH, description="how many blocks to replace")],
    add: Annotated[int, Meta(ge=1, le=MAX_DEPTH, description="how much longer the new branch is, at least")] = 1,
    drop: list[HashHex] = [],  # noqa: B006 - msgspec copies it
    replace: list[Hex] = [],  # noqa: B006
) -> Reorganisation:
    """Reorganise the chain: mine a competing branch that replaces the last blocks, as other miners would.

    The new blocks have the transactions of those that they replace, except the txids in `drop`. Those in `replace`
    take the place of transactions with the same sender and sequence: double spends. Peers follow the new branch, as it
    has more work; no block is marked invalid.
    """
    transfers = [parsed_transfer(from_hex(text, "TX")) for text in replace]
    done = await reorganise(context.backend, depth, add, [parse_hash_hex(txid) for txid in drop], transfers)
    return Reorganisation(blocks=list(map(hash_hex, done.blocks)), left_out=list(map(hash_hex, done.left_out)))


@group.method(
    errors={
        Code.INVALID_ADDRESS_OR_KEY: "not an address of this network",
        Code.INVALID_PARAMETER: "an unknown mode, or a bad interval",
    },
    example=("transaction",),
)
def dev_automine(context: Context, mode: AutomineMode | None = None, address: Address | None = None) -> AutomineView:
    """Set automatic mining: a block for each transfer that arrives, one per interval, or off; without a mode, show it.

    Blocks pay `address`, by default the node's mining address, else the first of the well-known keys.
    """
    automine, queries = context.automine, context.queries
    if mode is not None:
        recipient = queries.mining_to or dev_key(0).public_key
        automine.set(_mode(mode), recipient if address is None else payable_key(context, address))
    current, paid = automine.mode, automine.recipient
    return AutomineView(
        mode=current if isinstance(current, str) else "interval",
        interval=None if isinstance(current, str) else current,
        address=None if paid is None else encode_address(queries.spec.hrp, paid),
    )


def _mode(mode: AutomineMode) -> Literal["off", "transaction"] | float:
    if isinstance(mode, bool):
        return "transaction" if mode else "off"
    if isinstance(mode, str):
        return mode
    if not MIN_INTERVAL_S <= mode <= MAX_INTERVAL_S:
        raise out_of_range(f"the interval between blocks is {MIN_INTERVAL_S} to {MAX_INTERVAL_S}")
    return mode


@group.method(
    errors=BAD_ADDRESS | {Code.MISC_ERROR: "no funded key has as much"}, waits=True, example=("dpyc1...", 100 * COIN)
)
async def dev_fund(context: Context, address: Address, amount: Amount = 100 * COIN) -> Funding:
    """Pay an address from the richest of the well-known keys.

    Unless the node mines by itself, a block with the payment is mined at once.
    """
    recipient, queries = payable_key(context, address), context.queries
    answer = None
    for key in sorted(map(dev_key, range(DEV_KEYS)), key=lambda each: -_available(context, each)):
        sequence = queries.pending.next_sequence(key.public_key)
        draft = Payment(recipient, amount)
        payment = Payment(recipient, amount, fee_for(draft.size, max(FUNDING_RATE, queries.mempool.sufficient_rate())))
        answer = await context.ask(SubmitTransfer(sign_transfer(key, queries.spec.genesis_hash, sequence, payment).raw))
        if isinstance(answer, bytes):
            mines = context.automine.mode != "off" or queries.mining_to is not None
            if not mines:
                await generatetoaddress(context, 1, encode_address(queries.spec.hrp, key.public_key))
            return Funding(txid=hash_hex(answer), mined=not mines)
    assert isinstance(answer, Refused)
    raise RpcError(Code.MISC_ERROR, f"no funded key can pay {format_coins(amount)} coins: {answer.text}")


def _available(context: Context, key: PrivateKey) -> int:
    """The coins that a key can still spend."""
    spent = sum(pending.cost for pending in context.queries.pending.queue(key.public_key))
    return context.queries.account(key.public_key).balance - spent


@group.method(errors={Code.INVALID_ADDRESS_OR_KEY: "not pending here"}, example=("00" * 32,))
async def dev_droptransaction(context: Context, txid: HashHex) -> None:
    """The same as droptransaction."""
    await droptransaction(context, txid)
