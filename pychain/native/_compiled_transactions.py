"""The transactions of a block in bulk, by the C core. Each call releases the interpreter's lock."""

from __future__ import annotations

from array import array
from collections.abc import Sequence

from pychain.native._arguments import (
    ACCOUNT_SIZE,
    PUBLIC_KEY_SIZE,
    TRANSFER_ROW_SIZE,
    Bytes,
    Entropy,
    Offsets,
    as_bytes,
    extents,
    message_offsets,
    not_a_transfer,
    not_rising,
    records,
    scan_range,
    seed,
    unknown_key,
)
from pychain.native._core import ffi, lib
from pychain.native.shared import SharedError, SharedFault, SharedParts

_BYTES = ffi.typeof("char[]")
_WORDS = ffi.typeof("uint32_t[]")
_NUMBERS = ffi.typeof("uint64_t[]")
_SIZE = ffi.typeof("size_t[]")
_ROWS = ffi.typeof("pychain_transfer[]")
_SHARED = ffi.typeof("pychain_shared *")


def transaction_offsets(data: Bytes, start: int, count: int) -> array[int]:
    """Where up to `count` transactions, back to back from `data[start]` on, begin, and where the last of them ends.

    Fewer than count + 1 offsets mean that at the last one there is no complete transaction.
    """
    data = scan_range(data, start, count)
    offsets = array("I", bytes(4 * (count + 1)))
    found = lib.pychain_transaction_offsets(ffi.from_buffer(_WORDS, offsets), data, len(data), start, count)
    return offsets[: found + 1]


def transfer_rows(data: Bytes, offsets: Offsets) -> tuple[bytes, bytes]:
    """The fields of n transfers, transfer i being `data[offsets[i]:offsets[i + 1]]`: rows, and the accounts' keys.

    A row is `u32 sender | u32 recipient | u64 sequence | u64 amount | u64 fee` in the machine's byte order; sender and
    recipient are indexes into the keys (32 bytes each), in the order of their first appearance, a sender before its
    recipient. ValueError if something is not a complete transfer.
    """
    data, offsets = message_offsets(data, offsets)
    count = len(offsets) - 1
    rows, keys, key_count = ffi.new(_ROWS, count), ffi.new(_BYTES, 2 * PUBLIC_KEY_SIZE * count), ffi.new(_SIZE, 1)
    words = ffi.from_buffer(_WORDS, offsets)
    _check(lib.pychain_transfer_rows(rows, keys, key_count, data, len(data), words, count))
    return bytes(ffi.buffer(rows)), ffi.unpack(keys, PUBLIC_KEY_SIZE * key_count[0])


def transaction_types(data: Bytes, offsets: Offsets) -> tuple[bytes, int]:
    """The type of each of n transactions, and the bytes of the longest one of type 1 (0 if there is none)."""
    data, offsets = message_offsets(data, offsets)
    count = len(offsets) - 1
    types = ffi.new(_BYTES, count)
    longest = lib.pychain_transaction_types(types, data, len(data), ffi.from_buffer(_WORDS, offsets), count)
    if longest < 0:
        raise not_rising()
    return ffi.unpack(types, count), longest


def transfers_in_bounds(transfers: Bytes) -> int:
    """How many rows of `transfer_rows` come before the first whose sequence is 2^64 - 1, or whose amount and fee
    together exceed that."""
    transfers = records(transfers, TRANSFER_ROW_SIZE)
    return lib.pychain_transfers_in_bounds(transfers, len(transfers) // TRANSFER_ROW_SIZE)


def apply_transfers(accounts: Bytes, transfers: Bytes) -> tuple[bytes, int, int]:
    """Apply rows of `transfer_rows` to their accounts, up to the first that has the wrong sequence or costs more than
    its sender has. Returns the accounts then, the number of transfers applied, and their fees.

    An account is `32 key | u64 balance | u64 sequence`, little-endian. Sums are modulo 2^64.
    """
    after, transfers = bytearray(records(accounts, ACCOUNT_SIZE)), records(transfers, TRANSFER_ROW_SIZE)
    fees, count = ffi.new(_NUMBERS, 1), len(transfers) // TRANSFER_ROW_SIZE
    applied = lib.pychain_apply_transfers(
        ffi.from_buffer(_BYTES, after), fees, len(after) // ACCOUNT_SIZE, transfers, count
    )
    if applied < 0:
        raise unknown_key()
    return bytes(after), applied, fees[0]


def read_shared(data: Bytes) -> SharedParts:
    """The parts of a whole transaction of type 2. SharedError where it has a fault."""
    data = as_bytes(data, "data")
    shared = ffi.new(_SHARED)
    if fault := lib.pychain_read_shared(shared, data, len(data)):
        raise SharedError(SharedFault(fault))
    offsets = shared.condition, shared.body, shared.keys, shared.signatures
    return SharedParts(*offsets, shared.signers, shared.lock, shared.until)


def shared_locks(data: Bytes, offsets: Offsets) -> tuple[int, int]:
    """The latest height and time until which a payment from a shared account is locked, among n transactions,
    transaction i being `data[offsets[i]:offsets[i + 1]]`. ValueError if one such payment has a fault."""
    data, offsets = message_offsets(data, offsets)
    latest = ffi.new(_WORDS, 2)
    _check(lib.pychain_shared_locks(latest, data, len(data), ffi.from_buffer(_WORDS, offsets), len(offsets) - 1))
    return latest[0], latest[1]


def verify_transfers(
    data: Bytes,
    starts: Sequence[int],
    ends: Sequence[int],
    prefix: bytes,
    entropy: Entropy = None,
    threads: int = 0,
    shared_prefix: bytes = b"",
) -> bytes:
    """As `signatures.verify_transfers`."""
    data, starts, ends = extents(data, starts, ends)
    count = len(starts)
    valid, weights = ffi.new(_BYTES, count), seed(entropy)
    first, last = ffi.from_buffer(_WORDS, starts), ffi.from_buffer(_WORDS, ends)
    sizes = len(data), first, last, count, prefix, len(prefix), shared_prefix, len(shared_prefix)
    _check(lib.pychain_verify_transfers(valid, data, *sizes, ffi.NULL if weights is None else weights, threads))
    return ffi.unpack(valid, count)


def _check(answer: int) -> None:
    if answer == lib.PYCHAIN_NO_MEMORY:
        raise MemoryError("no memory to read the transfers")
    if answer >= 0:
        raise not_a_transfer(answer)
