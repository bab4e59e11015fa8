"""Search for pasted text: a height, a hash, a transaction's id, an address, or a part of one."""

from __future__ import annotations

import re
from typing import Annotated, Literal

from msgspec import UNSET, Meta, Struct, UnsetType

from pychain.api.context import Context
from pychain.api.endpoint import Resources
from pychain.api.services.search import MAX_MATCHES, MIN_HEX_DIGITS, Part
from pychain.api.types import Address, HashHex, Height
from pychain.base.errors import DecodeError
from pychain.base.input import pasted
from pychain.chain.address import decode_address, encode_address
from pychain.chain.hashes import HASH_BYTES, hash_hex, parse_hash_hex
from pychain.ledger.tree import Entry

find = Resources("Search")

MAX_HEIGHT_DIGITS = 10
_HEIGHT = re.compile(r"#?([0-9]+|[0-9]{1,3}(?:[,.'_\u2019][0-9]{3})+)")
"""As people write and programs show them: 12345, 12,345, 12.345, 12'345, #12345."""
_HEX = re.compile(r"[0-9a-f]*")
_GAP = re.compile(r"\u2026|\.{2,3}")
"""What stands for the middle of a shortened name."""


class Match(Struct, kw_only=True):
    """A block, transaction or account, and the fields that identify it."""

    kind: Literal["block", "transaction", "account"]
    hash: HashHex | UnsetType = UNSET
    height: Height | UnsetType = UNSET
    txid: HashHex | UnsetType = UNSET
    address: Address | UnsetType = UNSET


class Found(Struct, kw_only=True):
    """The result: the only match and its fields, `several` for a part of many names, or `nothing`."""

    kind: Literal["block", "transaction", "account", "several", "nothing"]
    hash: HashHex | UnsetType = UNSET
    height: Height | UnsetType = UNSET
    txid: HashHex | UnsetType = UNSET
    address: Address | UnsetType = UNSET
    matches: Annotated[list[Match], Meta(description="some of them, if there are several")] | UnsetType = UNSET


@find.get("/search", settled=True, example=("0",))
async def search(context: Context, q: Annotated[str, Meta(max_length=256, description="the text to find")]) -> Found:
    """Find the block, transaction or account of a height, a hash, a transaction's id, an address, or a part of one.

    Spaces, quotes, `0x` and separators of thousands are ignored. Parts are at least four characters from the beginning
    of a name, or a name without its middle (`3f9a...07c2`). Among transactions, parts find those of the mempool and of
    the last thousand blocks.
    """
    text = pasted(q)
    height = _HEIGHT.fullmatch(text)
    entry = None if height is None else _at(context, re.sub("[^0-9]", "", height[1]))
    if entry is not None:
        return _found([_block(entry)])
    name = text.lower().removeprefix("0x")
    if len(name) == 2 * HASH_BYTES and _HEX.fullmatch(name):
        return _found(_by_hash(context, parse_hash_hex(name)))
    try:
        return _found([_account(encode_address(context.spec.hrp, decode_address(context.spec.hrp, text)))])
    except DecodeError:
        return _found(await _by_part(context, name))


def _at(context: Context, digits: str) -> Entry | None:
    return context.queries.at(int(digits)) if len(digits) <= MAX_HEIGHT_DIGITS else None


def _by_hash(context: Context, wanted: bytes) -> list[Match]:
    queries = context.queries
    entry = queries.entry(wanted)
    if entry is not None:
        return [_block(entry)]
    is_known = wanted in queries.mempool or wanted in context.records.dropped or queries.transaction(wanted) is not None
    return [_transaction(wanted)] if is_known else []


async def _by_part(context: Context, name: str) -> list[Match]:
    beginning, *ends = _GAP.split(name, maxsplit=1)
    part = Part(beginning, "".join(ends))
    if _HEX.fullmatch(part.beginning + part.end):
        if max(map(len, part)) < MIN_HEX_DIGITS:
            return []
        blocks, transactions = await context.finder.blocks(part), await context.finder.transactions(part)
        return [*map(_block, blocks), *map(_transaction, transactions)][:MAX_MATCHES]
    return [_account(address) for address in await context.finder.accounts(part)]


def _found(matches: list[Match]) -> Found:
    if not matches:
        return Found(kind="nothing")
    if len(matches) > 1:
        return Found(kind="several", matches=matches)
    (only,) = matches
    return Found(kind=only.kind, hash=only.hash, height=only.height, txid=only.txid, address=only.address)


def _block(entry: Entry) -> Match:
    return Match(kind="block", hash=hash_hex(entry.hash), height=entry.height)


def _transaction(txid: bytes) -> Match:
    return Match(kind="transaction", txid=hash_hex(txid))


def _account(address: str) -> Match:
    return Match(kind="account", address=address)
