"""Reads small blocks and single transactions from the system's page cache, for the node's thread.

Handing such a read to another thread costs several times as much as the read. Whatever is returned has been checked:
a block by its checksum, a transaction by its txid, which covers all its bytes, and a count by the checksum of its row.
"""

from __future__ import annotations

import zlib

from pychain import native
from pychain.daemon.store.block_files import MAGIC, RECORD, BlockFiles
from pychain.daemon.store.block_rows import MARK_EVERY, BlockRows
from pychain.ledger.store import QuickReads, TransactionPlace


class PageCacheReads(QuickReads):
    """The `QuickReads` of a store on disk."""

    def __init__(self, files: BlockFiles, rows: BlockRows) -> None:
        self._files = files
        self._rows = rows

    def body(self, block_hash: bytes, max_bytes: int) -> bytes | None:
        location = self._rows.location(block_hash)
        if location is None or location.length > max_bytes:
            return None
        file, offset, length, crc = location
        record = self._files.read_cached(file, offset, RECORD.size + length)
        if record is None or not record.startswith(RECORD.pack(MAGIC, length, crc)):
            return None
        body = record[RECORD.size :]
        return body if zlib.crc32(body) == crc else None

    def transaction(self, txid: bytes, place: TransactionPlace) -> bytes | None:
        stretch = self._rows.stretch(place.block_hash, place.position)
        if stretch is None or (data := self._files.read_cached(*stretch)) is None:
            return None
        # The search ends early at damaged bytes, and the txid then does not match.
        offsets = native.transaction_offsets(data, 0, place.position % MARK_EVERY + 1)
        raw = data[offsets[-2] : offsets[-1]] if len(offsets) > 1 else b""
        return raw if native.sha256d(raw) == txid else None

    def transaction_count(self, block_hash: bytes) -> int | None:
        return self._rows.transaction_count(block_hash)
