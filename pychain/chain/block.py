"""A block: `80 header | CompactSize tx_count (minimal form) | transactions`, Bitcoin's framing.

The C core reads a block's transactions in bulk: their offsets, their ids, the transfers' fields. Single `Transaction`
objects are made only on request, which validation and connecting never do.
"""

from __future__ import annotations

import struct
from array import array
from collections.abc import Sequence
from typing import NamedTuple

from pychain import native
from pychain.base.codec import Reader, compact_size
from pychain.base.errors import DecodeError
from pychain.chain.hashes import HASH_BYTES, split_hashes
from pychain.chain.header import HEADER_BYTES, Header, decode_header
from pychain.chain.transaction import (
    COINBASE_TYPE,
    MAX_EXTRA_BYTES,
    MIN_TRANSACTION_BYTES,
    SHARED_TYPE,
    Coinbase,
    Transaction,
    build_transaction,
    coinbase_end,
    decode_transaction,
    transaction_end,
    transaction_ids,
)

Move = tuple[int, int, int, int, int]
"""The effect of a transfer: sender and recipient as indexes into a block's `accounts`, sequence, amount, fee."""

_MAX_COUNT_BYTES = 9
"""Of a CompactSize."""
HEAD_BYTES = HEADER_BYTES + _MAX_COUNT_BYTES + MIN_TRANSACTION_BYTES
"""Of a block, that surely hold its header and the height that its coinbase names."""

_FIRST = HEADER_BYTES + 1
"""Where the first transaction of a block begins that has under 253 of them."""
_ONLY_A_COINBASE = bytes((1, COINBASE_TYPE))

_MOVE = struct.Struct("=IIQQQ")


class Columns(NamedTuple):
    """The transfers of a block as the C core reads them (`native.transfer_rows`), and the keys of their accounts."""

    transfers: bytes
    keys: bytes

    def move(self, number: int) -> Move:
        """One transfer, from 0."""
        return _MOVE.unpack_from(self.transfers, number * _MOVE.size)

    def parties(self) -> tuple[array[int], array[int]]:
        """The senders and the recipients of all transfers, as indexes into the keys."""
        words = array("I", self.transfers)
        step = _MOVE.size // words.itemsize
        return words[::step], words[1::step]


_NO_TRANSFERS = Columns(b"", b"")
_COINBASE_ALONE = bytes((COINBASE_TYPE,)), 0


class Block:
    """A header and its decoded transactions; the rules check whether the first is a coinbase.

    raw: the whole block. offsets: where in `raw` each transaction begins, and where the last one ends. txids: all
    transaction ids (32 bytes each), joined: the leaves of the merkle tree.
    """

    __slots__ = (
        "__weakref__",
        "_columns",
        "_locks",
        "_moves_and_keys",
        "_transactions",
        "_types",
        "coinbase",
        "count",
        "hash",
        "header",
        "offsets",
        "raw",
        "txids",
    )

    def __init__(self, raw: bytes, header: Header, offsets: array[int], txids: bytes) -> None:
        self.raw = raw
        self.header = header
        self.hash = header.hash
        self.offsets = offsets
        self.txids = txids
        self.count = len(offsets) - 1
        """The number of transactions."""
        first = self.transaction(0) if self.count and raw[offsets[0]] == COINBASE_TYPE else None
        self.coinbase = first if isinstance(first, Coinbase) else None
        """The coinbase, if the first transaction is one."""
        self._moves_and_keys: tuple[list[Move], list[bytes]] | None = None
        self._columns = None if self.count > 1 else _NO_TRANSFERS
        self._transactions: tuple[Transaction, ...] | None = None
        self._types = _COINBASE_ALONE if self.count == 1 and first is not None else None
        self._locks: tuple[int, int] | None = None if self.count > 1 else (0, 0)

    @property
    def transactions(self) -> tuple[Transaction, ...]:
        if self._transactions is None:
            self._transactions = tuple([self.transaction(position) for position in range(self.count)])
        return self._transactions

    @property
    def types(self) -> bytes:
        """The type of each transaction."""
        return (self._types or self._survey())[0]

    @property
    def longest_transfer(self) -> int:
        """The bytes of the longest transfer that is not from a shared account, 0 if there is none."""
        return (self._types or self._survey())[1]

    def _survey(self) -> tuple[bytes, int]:
        self._types = native.transaction_types(self.raw, self.offsets)
        return self._types

    @property
    def locks(self) -> tuple[int, int]:
        """The latest height and time until which a transfer from a shared account is locked. ValueError where one has a
        fault."""
        if self._locks is None:
            self._locks = native.shared_locks(self.raw, self.offsets) if SHARED_TYPE in self.types else (0, 0)
        return self._locks

    @property
    def is_marked(self) -> bool:
        """Whether its coinbase marks new rules."""
        return self.coinbase is not None and len(self.coinbase.extra) > MAX_EXTRA_BYTES

    @property
    def has_new_rules(self) -> bool:
        """Whether programs that know no upgrades refuse it: it has a mark, or a shared account pays."""
        return self.is_marked or SHARED_TYPE in self.types

    def transaction(self, position: int) -> Transaction:
        """The transaction at a position (0 to count - 1), decoded at each call. Raises `LaterTypeError`."""
        raw = self.raw[self.offsets[position] : self.offsets[position + 1]]
        return build_transaction(raw, self.txids[HASH_BYTES * position : HASH_BYTES * (position + 1)])

    def txid_list(self) -> list[bytes]:
        """The ids one by one."""
        return split_hashes(self.txids)

    # --- effects of the transactions after the first, all of them transfers (ValueError if one is not)

    @property
    def columns(self) -> Columns:
        """`moves` and `accounts` without an object for each, which is all that validation and the store need."""
        columns = self._columns
        if columns is None:
            columns = self._columns = Columns(*native.transfer_rows(self.raw, self.offsets[1:]))
        return columns

    @property
    def moves(self) -> list[Move]:
        """The effect of each transfer, in order."""
        return self._look()[0]

    @property
    def accounts(self) -> list[bytes]:
        """The accounts that transfers name, each once, in the order of first appearance, senders before recipients."""
        return self._look()[1]

    def _look(self) -> tuple[list[Move], list[bytes]]:
        """Any thread may call it; the first call computes it for all."""
        seen = self._moves_and_keys
        if seen is None:
            rows, keys = self.columns
            seen = list(_MOVE.iter_unpack(rows)), split_hashes(keys)
            self._moves_and_keys = seen
        return seen

    def forget_moves(self) -> None:
        """Drop what can be recomputed: it takes several times the memory of the raw block."""
        if self.count > 1:
            self._moves_and_keys = self._columns = None

    def __eq__(self, other: object) -> bool:
        return isinstance(other, Block) and self.raw == other.raw

    def __hash__(self) -> int:
        return hash(self.header.hash)

    def __repr__(self) -> str:
        return f"<Block {self.hash[::-1].hex()}, {len(self.raw)} bytes>"


def new_block(header: Header, transactions: Sequence[Transaction]) -> Block:
    """The block made of these parts, serialized."""
    raws = [transaction.raw for transaction in transactions]
    head = header.raw + compact_size(len(raws))
    offsets = array("I", [len(head)])
    for raw in raws:
        offsets.append(offsets[-1] + len(raw))
    return Block(head + b"".join(raws), header, offsets, b"".join([transaction.txid for transaction in transactions]))


def decode_block(raw: bytes, header: Header | None = None) -> Block:
    """The block that is exactly `raw`; `header` saves decoding its first part. The count is checked against the bytes
    left before anything is allocated."""
    if header is None:
        header = decode_header(raw[:HEADER_BYTES])
    if _is_empty(raw):
        return _empty_block(raw, header, native.sha256d(raw[_FIRST:]))
    reader = Reader(raw, HEADER_BYTES)
    count = reader.compact_size()
    if count > reader.remaining // MIN_TRANSACTION_BYTES:
        raise DecodeError(f"{count} transactions cannot fit in {reader.remaining} bytes")
    offsets = native.transaction_offsets(raw, reader.position, count)
    if len(offsets) <= count:
        transaction_end(raw, offsets[-1])  # raises the error that says what is wrong
        raise AssertionError("the core and the decoder see different transactions")
    if offsets[-1] != len(raw):
        raise DecodeError(f"{len(raw) - offsets[-1]} trailing bytes after the last transaction")
    return Block(raw, header, offsets, native.sha256d_many(raw, offsets))


def transactions_at(raw: bytes, positions: Sequence[int]) -> list[Transaction]:
    """Returns some transactions of a stored block. The others are neither decoded nor hashed."""
    reader = Reader(raw, HEADER_BYTES)
    reader.compact_size()
    offsets = native.transaction_offsets(raw, reader.position, max(positions) + 1)
    return [decode_transaction(raw[offsets[position] : offsets[position + 1]]) for position in positions]


def empty_blocks(raws: Sequence[bytes], headers: Sequence[Header]) -> dict[int, Block]:
    """Those of some raw blocks that are a header and one coinbase, by their numbers. Long chains are full of them, so
    they are hashed together."""
    chosen = [at for at, raw in enumerate(raws) if _is_empty(raw)]
    txids = transaction_ids([raws[at][_FIRST:] for at in chosen])
    return {at: _empty_block(raws[at], headers[at], txid) for at, txid in zip(chosen, txids, strict=True)}


def _is_empty(raw: bytes) -> bool:
    has_one = raw.startswith(_ONLY_A_COINBASE, HEADER_BYTES)
    return has_one and _FIRST + MIN_TRANSACTION_BYTES <= len(raw) == coinbase_end(raw, _FIRST)


def _empty_block(raw: bytes, header: Header, txid: bytes) -> Block:
    return Block(raw, header, array("I", (_FIRST, len(raw))), txid)


def named_height(raw: bytes) -> int:
    """The height that a block's coinbase names, from the block's first `HEAD_BYTES`. It is not decoded any further."""
    reader = Reader(raw, HEADER_BYTES)
    reader.compact_size()
    reader.u8()
    return reader.u32()
