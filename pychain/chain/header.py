"""The block header: Bitcoin's 80 bytes, so that every SHA-256d miner and years of public test data fit."""

from __future__ import annotations

import struct

import msgspec

from pychain import native
from pychain.base.errors import DecodeError
from pychain.base.time import MAX_WALL_S
from pychain.chain.hashes import HASH_BYTES, split_hashes

HEADER_BYTES = 80
PREV_HASH = slice(4, 36)
"""The place of the parent's hash."""
OWN_BYTES = HEADER_BYTES - HASH_BYTES
"""A header without the hash of its parent."""
LAST_TIME = MAX_WALL_S - 2**24
"""The latest time that a miner gives a block by its clock; then it takes the least that the rules allow. A block's time
must be above the median of those before, so a few blocks of the last second would end the chain. By least steps the
median rises by a second in six blocks, so this leaves room for a hundred million."""
_FIELDS = struct.Struct("<i32s32sIII")


class Header(msgspec.Struct, frozen=True, gc=False):
    """One header, its bytes and its hash. Make it with `new_header`, `decode_header` or `decode_headers`."""

    raw: bytes
    hash: bytes
    version: int
    prev_hash: bytes
    merkle_root: bytes
    time: int
    bits: int
    nonce: int


def new_header(version: int, prev_hash: bytes, merkle_root: bytes, time: int, bits: int, nonce: int) -> Header:
    """A header from its fields (int32, 32 bytes, 32 bytes, uint32 each)."""
    assert len(prev_hash) == len(merkle_root) == HASH_BYTES  # struct would silently cut or pad other lengths
    raw = _FIELDS.pack(version, prev_hash, merkle_root, time, bits, nonce)
    return Header(raw, native.header_hash(raw), version, prev_hash, merkle_root, time, bits, nonce)


def decode_header(raw: bytes) -> Header:
    """The header in exactly 80 bytes."""
    if len(raw) != HEADER_BYTES:
        raise DecodeError(f"a header has {HEADER_BYTES} bytes, not {len(raw)}")
    return Header(raw, native.header_hash(raw), *_FIELDS.unpack(raw))


def own_parts(raws: bytes) -> bytes:
    """Headers without the hashes of their parents, `OWN_BYTES` each; both back to back."""
    return native.record_fields(raws, HEADER_BYTES, (0, PREV_HASH.start), (PREV_HASH.stop, HEADER_BYTES))


def parent_hashes(raws: bytes) -> bytes:
    """The hashes of the parents of headers, both back to back."""
    return native.record_fields(raws, HEADER_BYTES, (PREV_HASH.start, PREV_HASH.stop))


def whole_header(own: bytes | bytearray, prev_hash: bytes) -> bytes:
    """The 80 bytes of a header, from its own part and the hash of its parent."""
    return b"".join((own[: PREV_HASH.start], prev_hash, own[PREV_HASH.start :]))


def known_header(raw: bytes, block_hash: bytes) -> Header:
    """The header in 80 bytes whose hash is already known."""
    return Header(raw, block_hash, *_FIELDS.unpack(raw))


def decode_headers(raws: list[bytes]) -> list[Header]:
    """Many headers, hashed in one call."""
    if set(map(len, raws)) - {HEADER_BYTES}:
        raise DecodeError(f"a header has {HEADER_BYTES} bytes")
    if len(raws) < 2:
        return [decode_header(raw) for raw in raws]
    joined = b"".join(raws)
    hashes = split_hashes(native.sha256d_records(joined, HEADER_BYTES))
    return list(map(Header, raws, hashes, *zip(*_FIELDS.iter_unpack(joined), strict=True)))
