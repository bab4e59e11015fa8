"""The encoding of the store's rows. Numbers are little-endian, except in keys that must sort.

| table | key | row |
|---|---|---|
| headers | u32 height, big-endian; 32 hash | 80 header, u8 status |
| accounts | 32 public key | u64 balance, u64 sequence |
| undo | 32 block hash | checksummed undo record |
| rewards | 32 block hash | 32 recipient, u64 amount |
| connections | u32 number, big-endian | 32 block hash: the active chain, by connection number (see `writing`) |
| transaction_runs | see `runs` | records: 32 txid, u64 transaction number, big-endian |
| history_runs | see `runs` | records: 32 public key of a sender or recipient, u64 transaction number, big-endian |
| deferred | u64 number, big-endian | checksummed rows of the last small commits, for other tables (see `deferred`) |
| journal | u64 number, big-endian | checksummed changes of the last commits (see `journal`) |
| bodies | 32 block hash | u32 file, u64 offset, u32 length, u32 crc32 |
| tables | name, UTF-8 | checksummed bytes |

A record names its block by a 4-byte connection number and not by its hash, because records are numerous. Numbers are
never reused, so records can stay when their block is disconnected.
A checksummed row starts with a CRC-32, because LMDB's pages have no checksum. `sequence` is the account's nonce.
Decoders raise only DamagedStoreError.
"""

from __future__ import annotations

import struct
import sys
import zlib
from array import array
from collections.abc import Iterable, Sequence
from itertools import chain
from typing import Literal

from pychain import native
from pychain.chain.hashes import HASH_BYTES
from pychain.chain.header import HEADER_BYTES
from pychain.consensus.state import Account, Reward
from pychain.daemon.store.block_files import BodyLocation, Position
from pychain.ledger.store import DamagedStoreError, IndexRecord, IndexSlice, Status

_INDEX_KEY = struct.Struct(">I32s")
_ACCOUNT = struct.Struct("<QQ")
_REWARD = struct.Struct("<32sQ")
_NUMBER = struct.Struct(">I")
_TX_NUMBER = struct.Struct(">Q")
_INDEX_RECORD = struct.Struct(">32sQ")
_BODY_LOCATION = struct.Struct("<IQII")
_END = struct.Struct("<IQ")
_CRC = struct.Struct("<I")

DELETED_ACCOUNT = _ACCOUNT.pack(0, 0)
"""The row that marks a deleted account. It is unambiguous, because empty accounts are never stored."""
LOCATION_RECORD_BYTES = _INDEX_RECORD.size
"""The size of a record of either index: a txid or a public key, and a transaction number."""
MAX_TX_NUMBER = 2**64 - 1

_HEIGHT_BYTES = 4
_INDEX_ROW_BYTES = _INDEX_KEY.size + HEADER_BYTES + 1
"""The size of a header's key and value together."""
_HASH_FIELD = (_HEIGHT_BYTES, _INDEX_KEY.size)
_HEADER_FIELD = (_INDEX_KEY.size, _INDEX_KEY.size + HEADER_BYTES)
_STATUS_FIELD = (_INDEX_ROW_BYTES - 1, _INDEX_ROW_BYTES)
_STATUS_MAX = 2 * max(Status) - 1
_STATUS_BYTES = tuple(bytes((status,)) for status in range(_STATUS_MAX + 1))


def index_rows(records: Iterable[IndexRecord]) -> list[tuple[bytes, bytes]]:
    """Encode header records as rows (key, value) of the `headers` table, sorted by key."""
    return [
        (_INDEX_KEY.pack(height, block_hash), raw + _STATUS_BYTES[status])
        for height, block_hash, raw, status in sorted(records)
    ]


def decode_index(rows: Sequence[tuple[bytes, bytes]]) -> IndexSlice:
    """Decode rows (key, value) of the `headers` table.

    Raises DamagedStoreError if a row is malformed, or if a header does not hash to its key.
    """
    data = b"".join(chain.from_iterable(rows))
    if len(data) != _INDEX_ROW_BYTES * len(rows):
        raise DamagedStoreError("a row of the header index is damaged")
    statuses = native.record_fields(data, _INDEX_ROW_BYTES, _STATUS_FIELD)
    # Deleting all valid status bytes leaves only the invalid ones.
    if statuses.translate(None, bytes(range(_STATUS_MAX + 1))):
        raise DamagedStoreError("a row of the header index is damaged")
    raw = native.record_fields(data, _INDEX_ROW_BYTES, _HEADER_FIELD)
    hashes = native.sha256d_records(raw, HEADER_BYTES)
    if hashes != native.record_fields(data, _INDEX_ROW_BYTES, _HASH_FIELD):
        # Find the first header that does not match, to name its height in the error.
        pairs = zip(rows, range(0, len(hashes), HASH_BYTES), strict=True)
        first = next(key for (key, _), at in pairs if key[_HEIGHT_BYTES:] != hashes[at : at + HASH_BYTES])
        height = int.from_bytes(first[:_HEIGHT_BYTES], "big")
        raise DamagedStoreError(f"the header index is damaged at height {height}: the header does not match its hash")
    return IndexSlice(raw, hashes, statuses)


def decode_account(row: bytes) -> Account:
    return Account(*_unpack(_ACCOUNT, row, "an account"))


def keyed_accounts(keys: Sequence[bytes], rows: Sequence[bytes | None]) -> bytes:
    """Concatenate each key with its account row, using the all-zero row for a missing account."""
    present = [DELETED_ACCOUNT if row is None else row for row in rows]
    if set(map(len, present)) - {_ACCOUNT.size}:
        decode_account(next(row for row in present if len(row) != _ACCOUNT.size))  # raises the error
    return b"".join(chain.from_iterable(zip(keys, present, strict=True)))


def encode_reward(reward: Reward) -> bytes:
    return _REWARD.pack(*reward)


def decode_reward(row: bytes) -> Reward:
    return Reward._make(_unpack(_REWARD, row, "a reward"))


def number_key(number: int) -> bytes:
    """Encode a connection number or height as four big-endian bytes, so that keys sort numerically."""
    return _NUMBER.pack(number)


def decode_number_key(key: bytes) -> int:
    (number,) = _unpack(_NUMBER, key, "a block connection")
    return number


def pack_tx_number(number: int, position: int) -> int:
    """Returns a *transaction number*: the connection `number` of a transaction's block in the high 32 bits, and its
    `position` in the block in the low 32 bits.

    Transaction numbers increase along the chain.
    """
    return number << 32 | position


def decode_tx_number(row: bytes) -> int:
    (tx_number,) = _unpack(_TX_NUMBER, row, "a transaction's location")
    return tx_number


def index_record(key: bytes, tx_number: int) -> bytes:
    """Encode a txid or a public key, and a transaction number, as a record of an index."""
    return _INDEX_RECORD.pack(key, tx_number)


def encode_body_location(location: BodyLocation) -> bytes:
    return _BODY_LOCATION.pack(*location)


def decode_body_location(row: bytes) -> BodyLocation:
    return BodyLocation._make(_unpack(_BODY_LOCATION, row, "a block's location"))


def encode_end(end: Position, newest: Sequence[bytes]) -> bytes:
    """Encode the end of the block files, and the hashes of the bodies written last."""
    return _END.pack(*end) + b"".join(newest)


def decode_end(row: bytes) -> tuple[Position, list[bytes]]:
    """Decode the result of `encode_end`: the end of the block files, and the hashes of the bodies written last."""
    if len(row) % HASH_BYTES != _END.size:
        raise DamagedStoreError("the end of the block files is damaged")
    newest = [row[start : start + HASH_BYTES] for start in range(_END.size, len(row), HASH_BYTES)]
    return Position._make(_END.unpack_from(row)), newest


def add_checksum(data: bytes) -> bytes:
    """Returns `data` prefixed with its CRC-32."""
    return _CRC.pack(zlib.crc32(data)) + data


def strip_checksum(row: bytes, what: str) -> bytes:
    """Verify and remove a row's CRC-32 prefix. Raises DamagedStoreError, naming the row as `what`, if it is wrong."""
    data = row[_CRC.size :]
    if row[: _CRC.size] != _CRC.pack(zlib.crc32(data)):
        raise DamagedStoreError(f"{what} is damaged: its checksum does not match")
    return data


def little_endian(values: array[int]) -> bytes:
    """Returns an array of integers as little-endian bytes."""
    if sys.byteorder == "big":
        values = values[:]
        values.byteswap()
    return values.tobytes()


def from_little_endian(code: Literal["I", "Q"], data: bytes) -> array[int]:
    """Decode little-endian bytes into an array of u32 ("I") or u64 ("Q")."""
    values = array(code, data)
    if sys.byteorder == "big":
        values.byteswap()
    return values


def _unpack(form: struct.Struct, row: bytes, what: str) -> tuple[int, ...]:
    """Unpack a fixed-size row. Raises DamagedStoreError, naming the row as `what`, if its size is wrong."""
    try:
        return form.unpack(row)
    except struct.error:
        raise DamagedStoreError(f"{what} is damaged: its row has {len(row)} bytes, not {form.size}") from None
