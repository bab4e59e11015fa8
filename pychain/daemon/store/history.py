"""The address index: for each account, the transactions that it sent or received.

An *entry* is a transaction's location as one number (see `entry_of`). A *touch* is a record of an account key followed
by an entry, for an account that the transaction touches.

A table row holds up to `ROW_ENTRIES` entries of one account, and its key is the first touch. Rows are never deleted.
The entries of a disconnected block have a connection number that no longer exists, so readers skip them.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Sequence
from itertools import pairwise

from pychain import native
from pychain.chain.transaction import KEY_BYTES
from pychain.daemon.store.records import decode_history, history_key
from pychain.ledger.store import TransactionPlace

ENTRY_BYTES = 8
TOUCH_BYTES = KEY_BYTES + ENTRY_BYTES
ROW_ENTRIES = 128
"""The most entries in a row. At one kilobyte, several rows fit in a page and reading the newest entries is cheap."""

MAX_ENTRY = 2**64 - 1

_READ_ROWS = 16
"""Rows read at a time."""


def history_rows(touches: bytes | memoryview) -> Iterator[tuple[bytes, bytes]]:
    """Group sorted, concatenated touches into sorted rows (key, value) of the history table.

    Adding later touches does not change the keys of the earlier rows. So a sweep that is repeated after a crash
    overwrites its rows and does not duplicate them.
    """
    whole = memoryview(touches)
    entries = whole.cast("Q")[KEY_BYTES // ENTRY_BYTES :: TOUCH_BYTES // ENTRY_BYTES]
    starts = native.record_runs(touches, TOUCH_BYTES, KEY_BYTES, ROW_ENTRIES)
    for first, end in pairwise((*starts, len(entries))):
        at = first * TOUCH_BYTES
        yield bytes(whole[at : at + TOUCH_BYTES]), entries[first + 1 : end].tobytes()


def stored_entries(
    rows_before: Callable[[bytes, int], Sequence[tuple[bytes, bytes]]], key: bytes, before: int
) -> Iterator[int]:
    """Yield the entries of account `key` in the history table that are below `before`, newest first.

    rows_before: called with a key and a limit. Returns the rows below that key in descending order.
    """
    start = history_key(key, before)
    while rows := rows_before(start, _READ_ROWS):
        for row_key, row in rows:
            if not row_key.startswith(key):
                return
            for entry in reversed(decode_history(row_key, row)):
                if entry < before:
                    yield entry
        start = rows[-1][0]


def connected_locations(
    entries: Iterable[int], limit: int, block_of: Callable[[int], bytes | None]
) -> Iterator[TransactionPlace]:
    """Yield the block hash and position of the first `limit` entries whose block is still in the active chain.

    block_of: returns the block hash for a connection number, or None if that block was disconnected.
    """
    blocks: dict[int, bytes | None] = {}
    for entry in entries:
        if not limit:
            return
        number, position = entry >> 32, entry & 0xFFFFFFFF
        if number not in blocks:
            blocks[number] = block_of(number)
        block_hash = blocks[number]
        if block_hash is not None:
            limit -= 1
            yield TransactionPlace(block_hash, position)
