"""Transactions: one byte of type, then fixed fields, no padding, no trailing bytes. txid = sha256d(all bytes).

Transfer, 155 bytes + memo:
    u8 type=1 | 32 sender | u64 sequence | 32 recipient | u64 amount | u64 fee | u16 memo_len | memo | 64 signature
Coinbase, 46 bytes + extra:
    u8 type=0 | u32 height | 32 recipient | u64 amount | u8 extra_len | extra
Transfer from a shared account, whose condition names the sender (see `condition`):
    u8 type=2 | u16 length of the rest | u64 sequence | 32 recipient | u64 amount | u64 fee | u16 memo_len | memo
    | condition | u8 way | u16 signers, a bit for each of its keys | their signatures | 32 preimage, if it has a hash
Types of later versions, at least 155 bytes:
    u8 type>2 | u16 length of the rest | rest
"""

from __future__ import annotations

import struct
from array import array
from collections.abc import Sequence
from itertools import accumulate

import msgspec

from pychain import native
from pychain.base.errors import DecodeError
from pychain.chain.hashes import split_hashes
from pychain.native import SharedError, SharedFault, SharedParts
from pychain.native.reference.shared import HEAD as _SHARED_HEAD
from pychain.native.reference.shared import account_of, signed_parts

COINBASE_TYPE = 0
TRANSFER_TYPE = 1
SHARED_TYPE = 2
KEY_BYTES = 32
SIGNATURE_BYTES = 64
TRANSFER_BYTES = 155
"""A transfer without memo."""
COINBASE_BYTES = 46
"""A coinbase without extra."""

MIN_EXTRA_BYTES = 32
MAX_EXTRA_BYTES = 100
"""With these a coinbase has 78 to 146 bytes: never the 64 of an inner merkle node (CVE-2017-12842)."""
MAX_MEMO_BYTES = 512
MAX_MARK_BYTES = 132
"""An extra longer than `MAX_EXTRA_BYTES`, up to this, marks the block at which a chain adopts new rules."""
MIN_TRANSACTION_BYTES = COINBASE_BYTES + MIN_EXTRA_BYTES
MIN_LATER_BYTES = TRANSFER_BYTES
"""Of a transaction of a later version: a block has no more transactions than it can have today."""

_SIGNING_DOMAIN = b"pychain/transfer/v1"
_HEIGHT_LOCK, _TIME_LOCK = 1, 2
_SHARED_DOMAIN = b"pychain/conditional/v1"
_TRANSFER_HEAD = struct.Struct("<B32sQ32sQQH")
_COINBASE_HEAD = struct.Struct("<BI32sQB")
_RECIPIENT = slice(1 + KEY_BYTES + 8, 1 + KEY_BYTES + 8 + KEY_BYTES)
_SHARED_RECIPIENT = slice(3 + 8, 3 + 8 + KEY_BYTES)
_MEMO_LENGTH = struct.Struct("<H")
_LATER_HEAD = struct.Struct("<BH")
_MEMO_LENGTH_AT = _TRANSFER_HEAD.size - _MEMO_LENGTH.size


class LaterTypeError(DecodeError):
    """A whole transaction, of a type that only later versions know."""


class FaultySharedError(DecodeError):
    """A whole transfer from a shared account that can never be valid; `fault` says why."""

    def __init__(self, error: SharedError) -> None:
        super().__init__(str(error))
        self.fault: SharedFault = error.fault


class Transfer(msgspec.Struct, frozen=True, gc=False):
    """A signed payment from `sender`'s account; amounts in base units. Make it with `new_transfer` or a decoder.

    `sequence` is the sender's count of transfers so far: what Ethereum calls the account's nonce. Rarely used fields
    are cut out of `raw` on access, since a mempool holds hundreds of thousands of these.
    """

    raw: bytes
    txid: bytes
    sender: bytes
    sequence: int
    amount: int
    fee: int

    @property
    def recipient(self) -> bytes:
        return self.raw[_RECIPIENT]

    @property
    def memo(self) -> bytes:
        return self.raw[_TRANSFER_HEAD.size : -SIGNATURE_BYTES]

    @property
    def signature(self) -> bytes:
        return self.raw[-SIGNATURE_BYTES:]


class SharedTransfer(Transfer, frozen=True, gc=False):
    """A payment from a shared account. `sender` is the account of its condition."""

    @property
    def parts(self) -> SharedParts:
        """Where its parts are in `raw`."""
        return native.read_shared(self.raw)

    @property
    def recipient(self) -> bytes:
        return self.raw[_SHARED_RECIPIENT]

    @property
    def memo(self) -> bytes:
        return self.raw[_SHARED_HEAD.size : self.parts.condition]

    @property
    def condition(self) -> bytes:
        return self.raw[self.parts.condition : self.parts.body - 1]

    @property
    def way(self) -> int:
        """The number of the way that is taken, from 0."""
        return self.raw[self.parts.body - 1]

    @property
    def signature(self) -> bytes:
        """All signatures, back to back."""
        parts = self.parts
        return self.raw[parts.signatures : parts.signatures + SIGNATURE_BYTES * parts.signers.bit_count()]

    @property
    def locks(self) -> tuple[int, int]:
        """The height and the time until which the way is locked; 0 where it is not."""
        parts = self.parts
        return parts.until if parts.lock == _HEIGHT_LOCK else 0, parts.until if parts.lock == _TIME_LOCK else 0

    @property
    def preimage(self) -> bytes:
        """The 32 bytes that open the way's hash; nothing where it has none."""
        parts = self.parts
        return self.raw[parts.signatures + SIGNATURE_BYTES * parts.signers.bit_count() :]


class Coinbase(msgspec.Struct, frozen=True, gc=False):
    """The miner's reward, the first transaction of each block. Make it with `new_coinbase` or a decoder."""

    raw: bytes
    txid: bytes
    height: int
    recipient: bytes
    amount: int
    extra: bytes


Transaction = Transfer | Coinbase


def transfer_body(sender: bytes, sequence: int, recipient: bytes, amount: int, fee: int, memo: bytes) -> bytes:
    """All bytes of a transfer before its signature."""
    assert len(sender) == len(recipient) == KEY_BYTES  # struct would silently cut or pad other lengths
    return _TRANSFER_HEAD.pack(TRANSFER_TYPE, sender, sequence, recipient, amount, fee, len(memo)) + memo


def signing_message(genesis_hash: bytes, body: bytes) -> bytes:
    """The message that a transfer's signature covers: a domain, the chain, and every byte before the signature."""
    return _SIGNING_DOMAIN + genesis_hash + body


def signed_message(genesis_hash: bytes, transfer: Transfer) -> bytes:
    """The message that a transfer's signatures cover."""
    if isinstance(transfer, SharedTransfer):
        return shared_signing_message(genesis_hash, transfer.raw[: transfer.parts.body])
    return signing_message(genesis_hash, transfer.raw[:-SIGNATURE_BYTES])


def shared_signing_message(genesis_hash: bytes, body: bytes) -> bytes:
    """`signing_message` for a transfer from a shared account, whose body ends with the number of the way."""
    return _SHARED_DOMAIN + genesis_hash + body


def signatures_of(transfer: Transfer) -> list[tuple[bytes, bytes]]:
    """The keys that have signed, and their signatures."""
    if isinstance(transfer, SharedTransfer):
        return signed_parts(transfer.raw, transfer.parts)
    return [(transfer.sender, transfer.signature)]


def recipient_of(raw: bytes) -> bytes | None:
    """The recipient of a raw transfer that is not yet decoded; None if the bytes cannot be a transfer."""
    if len(raw) < TRANSFER_BYTES:
        return None
    if raw[0] == SHARED_TYPE and _LATER_HEAD.unpack_from(raw)[1] == len(raw) - _LATER_HEAD.size:
        return raw[_SHARED_RECIPIENT]
    return raw[_RECIPIENT] if raw[0] == TRANSFER_TYPE else None


def new_transfer(body: bytes, signature: bytes) -> Transfer:
    """The transfer made of a `transfer_body` and its signature."""
    return decode_transfer(body + signature)


def new_coinbase(height: int, recipient: bytes, amount: int, extra: bytes) -> Coinbase:
    """A coinbase from its fields (uint32, 32 bytes, uint64, up to 255 bytes)."""
    assert len(recipient) == KEY_BYTES
    raw = _COINBASE_HEAD.pack(COINBASE_TYPE, height, recipient, amount, len(extra)) + extra
    return Coinbase(raw, native.sha256d(raw), height, recipient, amount, extra)


def transaction_ids(raws: Sequence[bytes]) -> list[bytes]:
    """The ids of raw transactions, hashed together."""
    if len(raws) == 1:
        return [native.sha256d(raws[0])]
    offsets = array("I", accumulate(map(len, raws), initial=0))
    return split_hashes(native.sha256d_many(b"".join(raws), offsets))


def decode_transfer(raw: bytes) -> Transfer:
    """The transfer that is exactly `raw`."""
    transaction = decode_transaction(raw)
    if not isinstance(transaction, Transfer):
        raise DecodeError("expected a transfer, not a coinbase")
    return transaction


def usual_transfer(raw: bytes, txid: bytes) -> Transfer | None:
    """The transfer of a single key that is exactly `raw`, if it is one and its memo is allowed: nearly all are."""
    if TRANSFER_BYTES <= len(raw) <= TRANSFER_BYTES + MAX_MEMO_BYTES:
        kind, sender, sequence, _, amount, fee, memo_bytes = _TRANSFER_HEAD.unpack_from(raw)
        if kind == TRANSFER_TYPE and memo_bytes == len(raw) - TRANSFER_BYTES:
            return Transfer(raw, txid, sender, sequence, amount, fee)
    return None


def decode_transaction(raw: bytes, txid: bytes | None = None) -> Transaction:
    """The transaction that is exactly `raw`; `txid` is its id if that is already known."""
    end = transaction_end(raw, 0)
    if end != len(raw):
        raise DecodeError(f"{len(raw) - end} trailing bytes after the transaction")
    return build_transaction(raw, native.sha256d(raw) if txid is None else txid)


def transaction_end(data: bytes, start: int) -> int:
    """Where the transaction at `start` ends; reads only its type and its one length field."""
    left = len(data) - start
    if left <= 0:
        raise DecodeError(f"expected a transaction at offset {start}, where the data end")
    if data[start] == TRANSFER_TYPE:
        size = TRANSFER_BYTES
        if left >= size:
            size += _MEMO_LENGTH.unpack_from(data, start + _MEMO_LENGTH_AT)[0]
    elif data[start] == COINBASE_TYPE:
        size = coinbase_end(data, start) - start
    else:
        size = MIN_LATER_BYTES
        if left >= size:
            size = _LATER_HEAD.size + _LATER_HEAD.unpack_from(data, start)[1]
            if size < MIN_LATER_BYTES:
                raise DecodeError(f"a transaction of type {data[start]} with {size} bytes, under {MIN_LATER_BYTES}")
    if size > left:
        raise DecodeError(f"a transaction of {size} bytes expected at offset {start}, {left} left")
    return start + size


def coinbase_end(data: bytes, start: int) -> int:
    """`transaction_end` of a coinbase; where `data` end before its length, some number beyond them."""
    length_at = start + COINBASE_BYTES - 1
    return length_at + 1 + (data[length_at] if length_at < len(data) else 0)


def build_transaction(raw: bytes, txid: bytes) -> Transaction:
    """The transaction in `raw`, whose extent `transaction_end` has checked and whose id is known. Raises
    `LaterTypeError` and `FaultySharedError`."""
    if raw[0] == TRANSFER_TYPE:
        _, sender, sequence, _, amount, fee, _ = _TRANSFER_HEAD.unpack_from(raw)
        return Transfer(raw, txid, sender, sequence, amount, fee)
    if raw[0] == SHARED_TYPE:
        try:
            parts = native.read_shared(raw)
        except SharedError as error:
            raise FaultySharedError(error) from None
        _, _, sequence, _, amount, fee, _ = _SHARED_HEAD.unpack_from(raw)
        return SharedTransfer(raw, txid, account_of(raw[parts.condition : parts.body - 1]), sequence, amount, fee)
    if raw[0] != COINBASE_TYPE:
        raise LaterTypeError(f"transaction type {raw[0]} needs a newer pychain")
    _, height, recipient, amount, _ = _COINBASE_HEAD.unpack_from(raw)
    return Coinbase(raw, txid, height, recipient, amount, raw[_COINBASE_HEAD.size :])
