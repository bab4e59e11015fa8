"""The address index: for each account, the transactions that it sent or received.

A *transaction number* packs the connection number of a transaction's block and its position in that block into 64 bits
(see `pack_tx_number`). A *history record* is an account key followed by the number of a transaction that the account
sent or received.

A table row holds up to `ROW_TX_NUMBERS` transaction numbers of one account, and its key is the first history record.
Rows are never deleted. The transactions of a disconnected block have a connection number that no longer exists, so
readers skip them.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Sequence
from itertools import pairwise

from pychain import native
from pychain.chain.transaction import KEY_BYTES
from pychain.daemon.store.records import decode_history, history_key
from pychain.ledger.store import TransactionPlace

TX_NUMBER_BYTES = 8
HISTORY_RECORD_BYTES = KEY_BYTES + TX_NUMBER_BYTES
ROW_TX_NUMBERS = 128
"""The most transaction numbers in a row.

At one kilobyte, several rows fit in a page and the newest are cheap to read.
"""

MAX_TX_NUMBER = 2**64 - 1

_READ_ROWS = 16
"""Rows read at a time."""


def history_rows(records: bytes | memoryview) -> Iterator[tuple[bytes, bytes]]:
    """Group sorted, concatenated history records (account key, transaction number) into sorted table rows (key, value).

    Adding later records does not change the keys of the earlier rows. So a sweep that is repeated after a crash
    overwrites its rows and does not duplicate them.
    """
    whole = memoryview(records)
    # View the records as 8-byte words, and select the last word of each, which is its transaction number.
    tx_numbers = whole.cast("Q")[KEY_BYTES // TX_NUMBER_BYTES :: HISTORY_RECORD_BYTES // TX_NUMBER_BYTES]
    # A new row starts wherever the account changes or the previous row is full.
    starts = native.record_runs(records, HISTORY_RECORD_BYTES, KEY_BYTES, ROW_TX_NUMBERS)
    for first, end in pairwise((*starts, len(tx_numbers))):
        at = first * HISTORY_RECORD_BYTES
        # The first record is the row's key, so the value holds only the transaction numbers after it.
        yield bytes(whole[at : at + HISTORY_RECORD_BYTES]), tx_numbers[first + 1 : end].tobytes()


def stored_tx_numbers(
    rows_before: Callable[[bytes, int], Sequence[tuple[bytes, bytes]]], key: bytes, before: int
) -> Iterator[int]:
    """Yield the transaction numbers of account `key` in the history table that are below `before`, newest first.

    rows_before: called with a key and a limit. Returns the rows below that key in descending order.
    """
    start = history_key(key, before)
    while rows := rows_before(start, _READ_ROWS):
        for row_key, row in rows:
            # Rows are sorted by account, so the first row of another account ends this account's history.
            if not row_key.startswith(key):
                return
            for tx_number in reversed(decode_history(row_key, row)):
                if tx_number < before:
                    yield tx_number
        # Continue below the key of the last row that was read.
        start = rows[-1][0]


def connected_locations(
    tx_numbers: Iterable[int], limit: int, block_of: Callable[[int], bytes | None]
) -> Iterator[TransactionPlace]:
    """Convert transaction numbers to locations (block hash, position), and yield the first `limit` that are in the
    active chain.

    block_of: returns the block hash for a connection number, or None if that block was disconnected.
    """
    blocks: dict[int, bytes | None] = {}
    for tx_number in tx_numbers:
        if not limit:
            return
        number, position = tx_number >> 32, tx_number & 0xFFFFFFFF
        if number not in blocks:
            blocks[number] = block_of(number)
        block_hash = blocks[number]
        if block_hash is not None:
            limit -= 1
            yield TransactionPlace(block_hash, position)
