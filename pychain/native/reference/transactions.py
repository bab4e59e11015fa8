"""A block's transactions in bulk, in Python: their offsets, the transfers' fields, whether the signatures are valid.

The bytes are those of `pychain.chain.transaction`.
"""

from __future__ import annotations

import struct
from array import array
from collections.abc import Sequence
from itertools import pairwise

from pychain.native._arguments import (
    SIGNATURE_SIZE,
    Bytes,
    Entropy,
    Offsets,
    extents,
    message_offsets,
    not_a_transfer,
    not_rising,
    records,
    scan_range,
    seed,
    unknown_key,
)
from pychain.native._libsodium import verify_strict
from pychain.native.reference import ed25519
from pychain.native.reference.shared import HEAD, account_of, is_shared, signed_parts

_TRANSFER = struct.Struct("<B32sQ32sQQH")
_ROW = struct.Struct("=IIQQQ")
_ACCOUNT = struct.Struct("<32sQQ")
_U64 = 2**64 - 1
_COINBASE_BYTES, _EXTRA_SIZE = 46, 45
_LATER = struct.Struct("<BH")
"""The type of a later version, and the length of what follows."""
_LATER_BYTES = _TRANSFER.size + SIGNATURE_SIZE


def _end(data: bytes, start: int) -> int | None:
    """Where the transaction at `start` ends; None if it is incomplete or too short for its type."""
    end = None
    if data[start : start + 1] == b"\1" and start + _TRANSFER.size <= len(data):
        end = start + _TRANSFER.size + int(_TRANSFER.unpack_from(data, start)[-1]) + SIGNATURE_SIZE
    elif data[start : start + 1] == b"\0" and start + _COINBASE_BYTES <= len(data):
        end = start + _COINBASE_BYTES + data[start + _EXTRA_SIZE]
    elif data[start : start + 1] > b"\1" and start + _LATER_BYTES <= len(data):
        size = _LATER.size + int(_LATER.unpack_from(data, start)[1])
        end = start + size if size >= _LATER_BYTES else None
    return end if end is not None and end <= len(data) else None


def transaction_offsets(data: Bytes, start: int, count: int) -> array[int]:
    """Where up to `count` transactions, back to back from `data[start]` on, begin, and where the last of them ends.

    Fewer than count + 1 offsets mean that at the last one there is no complete transaction.
    """
    data = scan_range(data, start, count)
    offsets = array("I", [start])
    while len(offsets) <= count and (end := _end(data, offsets[-1])) is not None:
        offsets.append(end)
    return offsets


def transfer_rows(data: Bytes, offsets: Offsets) -> tuple[bytes, bytes]:
    """The fields of n transfers, transfer i being `data[offsets[i]:offsets[i + 1]]`: rows, and the accounts' keys.

    A row is `u32 sender | u32 recipient | u64 sequence | u64 amount | u64 fee` in the machine's byte order; sender and
    recipient are indexes into the keys (32 bytes each), in the order of their first appearance, a sender before its
    recipient. ValueError if something is not a complete transfer.
    """
    data, offsets = message_offsets(data, offsets)
    indexes: dict[bytes, int] = {}
    rows = []
    for index in range(len(offsets) - 1):
        start, end = offsets[index], offsets[index + 1]
        if (shared := is_shared(data, start, end)) is not None:
            _, _, sequence, recipient, amount, fee, _ = HEAD.unpack_from(data, start)
            sender = account_of(data[start + shared.condition : start + shared.body - 1])
        elif data[start : start + 1] != b"\1" or _end(data, start) != end:
            raise not_a_transfer(index)
        else:
            _, sender, sequence, recipient, amount, fee, _ = _TRANSFER.unpack_from(data, start)
        places = [indexes.setdefault(key, len(indexes)) for key in (sender, recipient)]
        rows.append(_ROW.pack(*places, sequence, amount, fee))
    return b"".join(rows), b"".join(indexes)


def transaction_types(data: Bytes, offsets: Offsets) -> tuple[bytes, int]:
    """The type of each of n transactions, and the bytes of the longest one of type 1 (0 if there is none)."""
    data, offsets = message_offsets(data, offsets)
    if not all(start < end <= len(data) for start, end in pairwise(offsets)):
        raise not_rising()
    longest = max((end - start for start, end in pairwise(offsets) if data[start] == 1), default=0)
    return bytes([data[start] for start in offsets[:-1]]), longest


def transfers_in_bounds(transfers: Bytes) -> int:
    """How many rows of `transfer_rows` come before the first that is out of bounds; see `pychain.native`."""
    count = 0
    for _, _, sequence, amount, fee in _ROW.iter_unpack(records(transfers, _ROW.size)):
        if sequence == _U64 or amount + fee > _U64:
            break
        count += 1
    return count


def apply_transfers(accounts: Bytes, transfers: Bytes) -> tuple[bytes, int, int]:
    """The accounts after as many transfers as can be applied, their number, and their fees; see `pychain.native`."""
    rows = list(_ACCOUNT.iter_unpack(records(accounts, _ACCOUNT.size)))
    keys, balances, sequences = ([row[column] for row in rows] for column in range(3))
    applied = fees = 0
    for sender, recipient, sequence, amount, fee in _ROW.iter_unpack(records(transfers, _ROW.size)):
        if max(sender, recipient) >= len(rows):
            raise unknown_key()
        if sequence != sequences[sender] or amount + fee > balances[sender]:
            break
        balances[sender] -= amount + fee
        sequences[sender] = (sequence + 1) & _U64
        balances[recipient] = (balances[recipient] + amount) & _U64
        fees += fee
        applied += 1
    return b"".join(map(_ACCOUNT.pack, keys, balances, sequences)), applied, fees & _U64


def verify_transfers(
    data: Bytes,
    starts: Sequence[int],
    ends: Sequence[int],
    prefix: bytes,
    entropy: Entropy = None,
    threads: int = 0,
    shared_prefix: bytes = b"",
) -> bytes:
    """For each transfer `data[starts[i]:ends[i]]` a byte: 1 if its signatures are valid by ZIP-215, else 0.

    A signature covers `prefix` and its transfer up to the signature; those of a payment from a shared account cover
    `shared_prefix` and its body. `entropy` and `threads` as for `verify_batch`. ValueError if something is not a
    complete transfer.
    """
    data, starts, ends = extents(data, starts, ends)
    seed(entropy)
    valid = []
    for index, (start, end) in enumerate(zip(starts, ends, strict=True)):
        if (shared := is_shared(data, start, end)) is not None:
            message = shared_prefix + data[start : start + shared.body]
            pairs = signed_parts(data[start:end], shared)
        elif data[start : start + 1] != b"\1" or _end(data, start) != end:
            raise not_a_transfer(index)
        else:
            message = prefix + data[start : end - SIGNATURE_SIZE]
            pairs = [(data[start + 1 : start + 33], data[end - SIGNATURE_SIZE : end])]
        signed = [(key, message, signature) for key, signature in pairs]
        valid.append(all(verify_strict(*each) or ed25519.verify(*each) for each in signed))
    return bytes(valid)
