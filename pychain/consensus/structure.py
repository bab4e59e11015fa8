"""Level 1, structure: the bytes decode and sizes are within limits. Needs only the spec's limits."""

from __future__ import annotations

from pychain.base.errors import DecodeError
from pychain.chain.block import Block, decode_block, named_height
from pychain.chain.spec import ChainSpec
from pychain.chain.transaction import (
    MAX_EXTRA_BYTES,
    MAX_MARK_BYTES,
    MAX_MEMO_BYTES,
    MIN_EXTRA_BYTES,
    SHARED_TYPE,
    TRANSFER_BYTES,
    Coinbase,
    FaultySharedError,
    LaterTypeError,
    SharedTransfer,
    Transaction,
    Transfer,
    decode_transaction,
    usual_transfer,
)
from pychain.consensus.rules import Rule, RuleError
from pychain.consensus.upgrades import HeightRules, rules_at
from pychain.native import SharedFault

SHARED_RULES = {
    SharedFault.MEMO: Rule.TX_MEMO_LENGTH,
    SharedFault.CONDITION: Rule.TX_CONDITION,
    SharedFault.WITNESS: Rule.TX_WITNESS,
    SharedFault.PREIMAGE: Rule.TX_PREIMAGE,
}
"""The rule that a transfer from a shared account breaks, by its fault."""
_OF_SHARED = (Rule.TX_CONDITION, Rule.TX_WITNESS, Rule.TX_PREIMAGE)
"""Those that no other transfer can break."""
_MARKS = range(MAX_EXTRA_BYTES + 1, MAX_MARK_BYTES + 1)
"""Lengths of a coinbase's extra."""


def claimed_height(raw: bytes) -> int:
    """Returns the height that a raw block's coinbase names, or 1 if it names none.

    It can replace the true height at levels 1 and 2, because level 3 refuses a block that names another height.
    """
    try:
        return max(1, named_height(raw))
    except DecodeError:
        return 1


def check_length(rules: HeightRules, raw: bytes) -> None:
    """Check that a raw block is within the size limit of its height."""
    if len(raw) > rules.max_block_bytes:
        raise RuleError(Rule.BLOCK_LENGTH, f"{len(raw)} bytes, at most {rules.max_block_bytes}")


def parse_block(spec: ChainSpec, raw: bytes, height: int | None = None) -> Block:
    """The block in `raw`, by the rules of its height (by default `claimed_height`). The length is checked before the
    rest is decoded, the sizes of its parts later by `check_sizes`."""
    check_length(rules_at(spec, claimed_height(raw) if height is None else height), raw)
    try:
        return decode_block(raw)
    except DecodeError as error:
        raise RuleError(Rule.BLOCK_ENCODING, str(error)) from None


def later_rule(rules: HeightRules, block: Block) -> str | None:
    """The sign that a block follows rules of a later version than those of its height; None if there is none.

    No other rule about its contents applies to such a block, as later versions may have changed any of them.
    """
    later = block.types.translate(None, rules.transaction_types)
    if later:
        return f"a transaction has type {later[0]}"
    extra = b"" if block.coinbase is None else block.coinbase.extra
    if len(extra) not in _MARKS or (rules.mark and extra.startswith(rules.mark)):
        return None
    return f"the coinbase marks new rules by {len(extra)} bytes of extra"


def check_mark(spec: ChainSpec, coinbase: Coinbase, height: int) -> None:
    """Check that the first block under new rules says so: one that does not is of miners who have not followed."""
    mark = spec.upgrades.required_marks.get(height)
    if mark and (len(coinbase.extra) not in _MARKS or not coinbase.extra.startswith(mark)):
        raise RuleError(Rule.UPGRADE_MARK, "the rules change at this block, and its coinbase does not mark it")


def check_rules_of_height(spec: ChainSpec, block: Block, height: int) -> None:
    """Check the rules of levels 1 and 2 that `[upgrades]` can change. A stored block may have passed these levels under
    an earlier spec."""
    rules = rules_at(spec, height)
    check_length(rules, block.raw)
    later = later_rule(rules, block)
    if later is not None:
        raise RuleError(Rule.NEEDS_NEWER, later)
    if rules.mark and block.coinbase is not None:
        check_mark(spec, block.coinbase, height)


def parse_transaction(raw: bytes, txid: bytes | None = None) -> Transaction:
    """The transaction that is exactly `raw`, its sizes checked; `txid` is its id if already known."""
    try:
        transaction = decode_transaction(raw, txid)
    except LaterTypeError as error:
        raise RuleError(Rule.NEEDS_NEWER, str(error)) from None
    except FaultySharedError as error:
        raise RuleError(SHARED_RULES[error.fault]) from None
    except DecodeError as error:
        raise RuleError(Rule.TX_ENCODING, str(error)) from None
    check_sizes(transaction)
    return transaction


def parse_transfer(raw: bytes, txid: bytes | None = None) -> Transfer:
    """As `parse_transaction`, for a transaction outside a block, which must not be a coinbase."""
    if txid is not None and (usual := usual_transfer(raw, txid)) is not None:
        return usual
    transaction = parse_transaction(raw, txid)
    if isinstance(transaction, Coinbase):
        raise RuleError(Rule.COINBASE_MULTIPLE, "a coinbase exists only inside its block")
    return transaction


def known_at(spec: ChainSpec, height: int, read: Transfer | RuleError) -> Transfer | RuleError:
    """The result of `parse_transfer`, unless it is from a shared account and a block at that height has none."""
    is_shared = read.rule in _OF_SHARED if isinstance(read, RuleError) else isinstance(read, SharedTransfer)
    if not is_shared or SHARED_TYPE in rules_at(spec, height).transaction_types:
        return read
    since = spec.upgrades.shared_accounts
    text = "this chain has no shared accounts" if since is None else f"shared accounts pay from block {since} on"
    return RuleError(Rule.NEEDS_NEWER, text)


def check_sizes(transaction: Transaction) -> None:
    """Check the sizes of the variable parts. In a block this comes after the merkle root: only a body with the right
    root can make the block invalid."""
    if isinstance(transaction, Coinbase):
        if not MIN_EXTRA_BYTES <= len(transaction.extra) <= MAX_MARK_BYTES:
            raise RuleError(Rule.COINBASE_EXTRA_LENGTH, f"{len(transaction.extra)} bytes of extra")
    elif not isinstance(transaction, SharedTransfer) and len(transaction.raw) > TRANSFER_BYTES + MAX_MEMO_BYTES:
        raise memo_too_long(len(transaction.memo))


def memo_too_long(memo_bytes: int) -> RuleError:
    return RuleError(Rule.TX_MEMO_LENGTH, f"{memo_bytes} bytes of memo")
