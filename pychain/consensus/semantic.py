"""Level 2, semantic: rules that need one header or block alone. Proof of work, merkle root, position of the coinbase,
bounds, signatures.

They need no chain state, so blocks are verified on worker threads, many at once. Blocks verified together have their
signatures checked together, since larger batches cost less per signature.
"""

from __future__ import annotations

from array import array
from collections.abc import Container, Sequence, Sized
from typing import Protocol

from pychain import native
from pychain.base.codec import U64_MAX
from pychain.base.errors import DecodeError
from pychain.chain.block import Block, empty_blocks
from pychain.chain.header import HEADER_BYTES, Header, decode_headers
from pychain.chain.spec import ChainSpec
from pychain.chain.target import target_from_bits
from pychain.chain.transaction import (
    COINBASE_TYPE,
    MAX_MEMO_BYTES,
    SHARED_TYPE,
    TRANSFER_BYTES,
    TRANSFER_TYPE,
    Coinbase,
    SharedTransfer,
    Transfer,
    shared_signing_message,
    signatures_of,
    signed_message,
    signing_message,
    transaction_ids,
)
from pychain.consensus.rules import Rule, RuleError
from pychain.consensus.structure import (
    check_mark,
    check_sizes,
    claimed_height,
    later_rule,
    memo_too_long,
    parse_block,
    parse_transaction,
    parse_transfer,
)
from pychain.consensus.upgrades import rules_at

ReadTransfer = tuple[bytes, Transfer | RuleError]
"""The id of a raw transfer, and the transfer or the rule that it breaks."""


def check_proof_of_work(spec: ChainSpec, header: Header) -> None:
    """Check that the bits are a valid encoding within pow_limit, and the hash as a little-endian integer meets them."""
    try:
        target = target_from_bits(header.bits)
    except DecodeError as error:
        raise RuleError(Rule.BITS_ENCODING, str(error)) from None
    if target > spec.pow_limit:
        raise RuleError(Rule.BITS_ENCODING, f"bits 0x{header.bits:08x} allow a target above the network's pow_limit")
    if int.from_bytes(header.hash, "little") > target:
        raise RuleError(Rule.HIGH_HASH)


def check_body(block: Block) -> None:
    """Check that the transactions are the ones that the header commits to, and not a mutation of them."""
    if not block.count:
        raise RuleError(Rule.MERKLE_ROOT, "no transactions")
    root, mutated = (block.txids, False) if block.count == 1 else native.merkle_root_checked(block.txids)
    if root != block.header.merkle_root:
        raise RuleError(Rule.MERKLE_ROOT)
    if mutated:
        raise RuleError(Rule.MERKLE_MUTATION)


def check_bounds(transfer: Transfer) -> None:
    """Check the bounds of a transfer that do not depend on the state."""
    _check_bounds(transfer.sequence, transfer.amount, transfer.fee)


def read_transfers(raws: Sequence[bytes]) -> Sequence[ReadTransfer]:
    """Raw transfers from outside a block, checked as far as that needs neither the state nor a signature."""
    return [(txid, _read_transfer(raw, txid)) for raw, txid in zip(raws, transaction_ids(raws), strict=True)]


def _read_transfer(raw: bytes, txid: bytes) -> Transfer | RuleError:
    try:
        transfer = parse_transfer(raw, txid)
        check_bounds(transfer)
    except RuleError as error:
        return error
    return transfer


def _check_bounds(sequence: int, amount: int, fee: int) -> None:
    if sequence == U64_MAX:
        raise RuleError(Rule.TX_SEQUENCE_LIMIT)
    if amount + fee > U64_MAX:
        raise RuleError(Rule.TX_AMOUNT_OVERFLOW)


def coinbase_of(block: Block) -> Coinbase:
    """The coinbase, which is the first transaction of a block."""
    if block.coinbase is None:
        raise RuleError(Rule.COINBASE_MISSING)
    return block.coinbase


def check_transactions(spec: ChainSpec, block: Block, height: int) -> None:
    """Check that this version knows the block's rules, that the coinbase is first and only once, and the sizes and
    bounds of each transaction."""
    later = later_rule(rules_at(spec, height), block)
    if later is not None:
        raise RuleError(Rule.NEEDS_NEWER, later)
    coinbase = coinbase_of(block)
    second = block.types.find(COINBASE_TYPE, 1)
    if second > 0:
        raise RuleError(Rule.COINBASE_MULTIPLE, f"transaction {second} is a coinbase")
    check_sizes(coinbase)
    check_mark(spec, coinbase, height)
    if block.count == 1:
        return
    if block.longest_transfer > TRANSFER_BYTES + MAX_MEMO_BYTES:
        _check_memos(block)
    if SHARED_TYPE in block.types:
        _check_shared(block)
    sound = native.transfers_in_bounds(block.columns.transfers)
    if sound < block.count - 1:
        _check_bounds(*block.columns.move(sound)[2:])


def _check_memos(block: Block) -> None:
    """Name the first memo that is too long; `_check_shared` judges those of shared accounts."""
    for kind, start, end in zip(block.types, block.offsets, block.offsets[1:], strict=False):
        if kind == TRANSFER_TYPE and end - start > TRANSFER_BYTES + MAX_MEMO_BYTES:
            raise memo_too_long(end - start - TRANSFER_BYTES)


def _check_shared(block: Block) -> None:
    """Check that each transfer from a shared account has a whole condition, and what one of its ways needs."""
    try:
        _ = block.locks
    except ValueError:
        for position in range(1, block.count):
            if block.types[position] == SHARED_TYPE:
                parse_transaction(block.raw[block.offsets[position] : block.offsets[position + 1]])
        raise


class KnownTxids(Container[bytes], Sized, Protocol):
    """Txids of transfers whose signature is valid."""


def check_signatures(
    spec: ChainSpec, blocks: Sequence[Block], known: KnownTxids | None = None
) -> list[RuleError | None]:
    """For each block, the error of its first invalid signature under ZIP-215, or None; all are checked in one call.

    Signatures of transfers in `known`, by txid, have been checked before and are skipped.
    """
    starts, ends = array("I"), array("I")
    positions: list[Sequence[int]] = []
    """For each block, the positions of the transfers whose signatures are to be checked."""
    raws, base = b"".join([block.raw for block in blocks]), 0
    for block in blocks:
        positions.append(_unknown(block, known))
        offsets = native.transaction_offsets(raws, base + block.offsets[0], block.count) if base else block.offsets
        if len(positions[-1]) == block.count - 1:
            starts += offsets[1:-1]
            ends += offsets[2:]
        else:
            starts.extend([offsets[position] for position in positions[-1]])
            ends.extend([offsets[position + 1] for position in positions[-1]])
        base += len(block.raw)
    if not starts:
        return [None] * len(blocks)
    prefix, shared_prefix = signing_message(spec.genesis_hash, b""), shared_signing_message(spec.genesis_hash, b"")
    valid = native.verify_transfers(raws, starts, ends, prefix, shared_prefix=shared_prefix)
    verdicts: list[RuleError | None] = []
    first = 0
    for chosen in positions:
        bad = valid.find(0, first, first + len(chosen))
        error = None if bad < 0 else RuleError(Rule.TX_SIGNATURE, f"transfer {chosen[bad - first]} of the block")
        verdicts.append(error)
        first += len(chosen)
    return verdicts


def check_strictly(spec: ChainSpec, transfers: Sequence[Transfer], threads: int = 1) -> list[bool]:
    """Whether the signatures of each transfer hold under the strict policy (`native.verify_strict`)."""
    keys, signatures = [transfer.sender for transfer in transfers], [transfer.signature for transfer in transfers]
    messages = [signed_message(spec.genesis_hash, transfer) for transfer in transfers]
    further: dict[int, slice] = {}
    """Of shared accounts: the first signature takes the transfer's place, and the others follow at the end."""
    for at, transfer in enumerate(transfers):
        if isinstance(transfer, SharedTransfer):
            (keys[at], signatures[at]), *others = signatures_of(transfer)
            further[at] = slice(len(keys), len(keys) + len(others))
            keys += [key for key, _ in others]
            signatures += [signature for _, signature in others]
            messages += [messages[at]] * len(others)
    valid = native.verify_strict_batch(keys, messages, signatures, threads=threads)
    for at, others_at in further.items():
        valid[at] = valid[at] and all(valid[others_at])
    return valid[: len(transfers)]


def _unknown(block: Block, known: KnownTxids | None) -> Sequence[int]:
    """The positions of a block's transfers whose txids are not known."""
    if not known:
        return range(1, block.count)
    txids = block.txid_list()
    return [position for position in range(1, block.count) if txids[position] not in known]


def check_block(spec: ChainSpec, block: Block, height: int | None = None) -> None:
    """Check all semantic rules of a block except its signatures, cheapest first; rules that only prove the sender at
    fault come before those that make the block invalid."""
    check_proof_of_work(spec, block.header)
    check_body(block)
    check_transactions(spec, block, claimed_height(block.raw) if height is None else height)


def verify_blocks(
    spec: ChainSpec, raws: Sequence[bytes], known: KnownTxids | None = None, heights: Sequence[int] = ()
) -> list[Block | RuleError]:
    """Check levels 1 and 2 of raw blocks: a job that runtimes run beside the node. `known`: see `check_signatures`.
    `heights`: of the blocks, by whose rules they are judged; by default the heights that their coinbases name."""
    return signed_blocks(spec, sound_blocks(spec, parsed_blocks(spec, raws, heights), heights), known)


def parsed_blocks(spec: ChainSpec, raws: Sequence[bytes], heights: Sequence[int] = ()) -> list[Block | RuleError]:
    """The first part of `verify_blocks`: level 1."""
    begins = [raw[:HEADER_BYTES] for raw in raws]
    empty = empty_blocks(raws, decode_headers(begins)) if set(map(len, begins)) == {HEADER_BYTES} else {}
    return [
        empty[at] if at in empty and len(raw) <= rules_at(spec, height).max_block_bytes else _parsed(spec, raw, height)
        for at, (raw, height) in enumerate(zip(raws, heights or map(claimed_height, raws), strict=True))
    ]


def sound_blocks(
    spec: ChainSpec, results: Sequence[Block | RuleError], heights: Sequence[int] = ()
) -> list[Block | RuleError]:
    """The second part, for blocks that passed the first: level 2 except signatures."""
    return [
        _sound(spec, result, heights[at] if heights else None) if isinstance(result, Block) else result
        for at, result in enumerate(results)
    ]


def signed_blocks(
    spec: ChainSpec, results: Sequence[Block | RuleError], known: KnownTxids | None = None
) -> list[Block | RuleError]:
    """The last part: the signatures, in C."""
    judged = list(results)
    signed = {at: block for at, block in enumerate(results) if isinstance(block, Block) and block.count > 1}
    for at, error in zip(signed, check_signatures(spec, list(signed.values()), known), strict=True):
        if error is not None:
            judged[at] = error
    return judged


def _parsed(spec: ChainSpec, raw: bytes, height: int) -> Block | RuleError:
    try:
        return parse_block(spec, raw, height)
    except RuleError as error:
        return error


def _sound(spec: ChainSpec, block: Block, height: int | None) -> Block | RuleError:
    try:
        check_block(spec, block, height)
    except RuleError as error:
        return error
    return block


def verify_block(spec: ChainSpec, raw: bytes, height: int | None = None) -> Block:
    """`verify_blocks` of one block; raises its RuleError."""
    (result,) = verify_blocks(spec, [raw], heights=() if height is None else [height])
    if isinstance(result, RuleError):
        raise result
    return result
