"""Finds the intact records of a block file without its index, also after damage.

A record counts if its checksum matches. After any other bytes, the search goes on at the next magic. It does not trust
the length of a damaged record, because that length may be the damage, and could hide intact records.
"""

from __future__ import annotations

import zlib
from collections.abc import Iterator
from typing import BinaryIO, Final, NamedTuple

from pychain.chain.header import HEADER_BYTES
from pychain.daemon.store.block_files import MAGIC, RECORD, BodyLocation

SEARCH_BYTES: Final = 64 << 10
"""How much is read at a time in the search for the next magic."""


class Gap(NamedTuple):
    """The bytes from `start` to `end` of a block file, which are no intact record."""

    file: int
    start: int
    end: int


Record = tuple[BodyLocation, bytes]


def scan_records(source: BinaryIO, file: int, start: int, end: int, max_block_bytes: int) -> Iterator[Record | Gap]:
    """Yields the records between two offsets of block file number `file`, and the gaps between them."""
    offset = intact_end = source.seek(start)
    while offset + RECORD.size <= end:
        magic, length, crc = RECORD.unpack(source.read(RECORD.size).ljust(RECORD.size))
        if magic == MAGIC and HEADER_BYTES <= length <= min(max_block_bytes, end - offset - RECORD.size):
            body = source.read(length)
            if zlib.crc32(body) == crc:
                if intact_end < offset:
                    yield Gap(file, intact_end, offset)
                yield BodyLocation(file, offset, length, crc), body
                offset = intact_end = offset + RECORD.size + length
                continue
        offset = source.seek(_find_magic(source, offset + 1, end))
    if intact_end < end:
        yield Gap(file, intact_end, end)


def _find_magic(source: BinaryIO, start: int, end: int) -> int:
    """Returns the offset of the first magic from `start` on, or `end` if there is none."""
    for offset in range(start, end, SEARCH_BYTES):
        source.seek(offset)
        # The pieces overlap, so that a magic on their border is found.
        found = source.read(SEARCH_BYTES + len(MAGIC) - 1).find(MAGIC)
        if found >= 0:
            return min(offset + found, end)
    return end
