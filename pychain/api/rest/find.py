"""The REST search, which accepts a height, or a whole or abbreviated block hash, txid or address."""

import re
from typing import Annotated, Literal

from msgspec import UNSET, Meta, Struct, UnsetType

from pychain.api.context import Context
from pychain.api.endpoint import Resources
from pychain.api.services.search import MAX_MATCHES, MIN_ADDRESS_CHARACTERS, MIN_HEX_DIGITS, Abbreviation
from pychain.api.types import Address, HashHex, Height
from pychain.base.errors import DecodeError
from pychain.base.input import clean_pasted
from pychain.chain.address import decode_address, encode_address
from pychain.chain.hashes import HASH_BYTES, hash_hex, parse_hash_hex
from pychain.ledger.tree import Entry

find = Resources("Search")

MAX_HEIGHT_DIGITS = 10
MIN_END_DIGITS = 6
"""Lists show this many last digits of a hash. With fewer, a height above the tip would often match some hash."""
MIN_WHOLE_ADDRESS_CHARACTERS = 50
"""A text of this length that is not hex was probably meant as a whole address."""
_HEIGHT = re.compile(r"0|[1-9][0-9]*|#[0-9]+|#?[0-9]{1,3}(?:[,.'_\u2019][0-9]{3})+")
"""Matches heights in common notations: 12345, 12,345, 12.345, 12'345 and #12345. 00012345 begins a hash instead."""
_HEX_DIGITS = "0123456789abcdef"
_HEX = re.compile(r"[0-9a-f]*")
_GAP = re.compile(r"\u2026|\.{2,3}")
"""Matches the ellipsis in an abbreviated hash or address."""


class Match(Struct, kw_only=True):
    """A block, transaction or account, and the fields that identify it."""

    kind: Literal["block", "transaction", "account"]
    hash: HashHex | UnsetType = UNSET
    height: Height | UnsetType = UNSET
    txid: HashHex | UnsetType = UNSET
    address: Address | UnsetType = UNSET


class Found(Struct, kw_only=True):
    """A search result. `kind` is the type of the single match, `several` if there are more, or `nothing`.

    If a height is also an abbreviated hash, the result is the block at that height, and `matches` has all candidates.
    """

    kind: Literal["block", "transaction", "account", "several", "nothing"]
    hash: HashHex | UnsetType = UNSET
    height: Height | UnsetType = UNSET
    txid: HashHex | UnsetType = UNSET
    address: Address | UnsetType = UNSET
    matches: Annotated[list[Match], Meta(description="up to 8 matches, if there are several")] | UnsetType = UNSET
    reason: Annotated[str, Meta(description="what is wrong with an address, as text for people")] | UnsetType = UNSET


@find.get("/search", consistent=True, example=("0",))
async def search(context: Context, q: Annotated[str, Meta(max_length=256, description="the text to find")]) -> Found:
    """Finds a block, transaction or account by its height, hash, txid or address.

    Spaces, quotes, `0x` and thousands separators are ignored. You can abbreviate a hash to its first four or its
    last six digits, and an address to its network's prefix and four more characters. You can also leave out the middle
    (`3f9a...07c2`). Digits with a leading zero, such as `00000023`, are a part of a hash and not a height. An
    abbreviated txid is searched only in the mempool and the last 1,000 blocks.
    """
    text = clean_pasted(q)
    name = text.lower().removeprefix("0x")
    entry = _block_at_height(context, re.sub("[^0-9]", "", text)) if _HEIGHT.fullmatch(text) else None
    if entry is not None:
        block = _block(entry)
        others = [each for each in await _by_either_end(context, name) if each != block]
        matches = [block, *others][:MAX_MATCHES]
        return Found(kind="block", hash=block.hash, height=block.height, matches=matches if others else UNSET)
    if len(name) == 2 * HASH_BYTES and _HEX.fullmatch(name):
        return _search_result(_by_hash(context, parse_hash_hex(name)))
    try:
        return _search_result([_account(encode_address(context.spec.hrp, decode_address(context.spec.hrp, text)))])
    except DecodeError as error:
        problem = str(error)
    matches = await _by_either_end(context, name)
    if not matches:
        return Found(kind="nothing", reason=_explain_address(context.spec.hrp, name, problem))
    return _search_result(matches)


def _explain_address(hrp: str, name: str, problem: str) -> str | UnsetType:
    """Returns why a text that was meant as an address has found nothing. `problem` is the error from decoding it."""
    start = f"{hrp}1"
    beginning = _GAP.split(name)[0]
    if beginning.startswith(hrp) and len(beginning) < len(start) + MIN_ADDRESS_CHARACTERS:
        return f"an address needs at least {MIN_ADDRESS_CHARACTERS} characters after '{start}'"
    if len(beginning) >= MIN_WHOLE_ADDRESS_CHARACTERS and not _HEX.fullmatch(beginning):
        return problem
    return UNSET


def _block_at_height(context: Context, digits: str) -> Entry | None:
    """Returns the active block at the height written in `digits`, or None if there is no such block."""
    return context.queries.at(int(digits)) if len(digits) <= MAX_HEIGHT_DIGITS else None


def _by_hash(context: Context, wanted: bytes) -> list[Match]:
    """Returns the block or transaction with exactly this hash, as a list of at most one match."""
    queries = context.queries
    entry = queries.entry(wanted)
    if entry is not None:
        return [_block(entry)]
    is_known = queries.unconfirmed(wanted) or context.records.find_dropped(wanted) or queries.transaction(wanted)
    return [_transaction(wanted)] if is_known else []


async def _by_either_end(context: Context, name: str) -> list[Match]:
    """Returns the matches of an abbreviation, which may also be the end of a hash."""
    matches = await _by_abbreviation(context, name)
    if len(name) >= MIN_END_DIGITS and _HEX.fullmatch(name):
        # Block hashes all begin with zeros, so they are often named by their ends.
        matches += [each for each in await _by_abbreviation(context, f"...{name}") if each not in matches]
    return matches[:MAX_MATCHES]


async def _by_abbreviation(context: Context, name: str) -> list[Match]:
    """Returns the blocks, transactions or accounts that match an abbreviated hash or address."""
    beginning, *ends = _GAP.split(name, maxsplit=1)
    part = Abbreviation(beginning, "".join(ends))
    if _HEX.fullmatch(part.beginning + part.end):
        if max(map(len, part)) < MIN_HEX_DIGITS:
            return []
        blocks, transactions = await _find_blocks(context, part), await context.finder.transactions(part)
        return [*map(_block, blocks), *map(_transaction, transactions)][:MAX_MATCHES]
    return [_account(address) for address in await context.finder.accounts(part)]


async def _find_blocks(context: Context, part: Abbreviation) -> list[Entry]:
    """Returns the blocks that match an abbreviated hash.

    The finder compares whole bytes first, and keeps a limited number of candidates. A prefix such as 0000002 would lose
    its last digit and then fit most blocks, so it is completed with each possible next digit.
    """
    if len(part.beginning) % 2 == 0 or len(part.end) >= MIN_HEX_DIGITS:
        return await context.finder.blocks(part)
    found: list[Entry] = []
    for digit in _HEX_DIGITS:
        found += await context.finder.blocks(Abbreviation(part.beginning + digit, part.end))
        if len(found) >= MAX_MATCHES:
            break
    return found


def _search_result(matches: list[Match]) -> Found:
    """Build the search result for zero, one or several matches."""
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
