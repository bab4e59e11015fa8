"""Pruning: deletes whole block files, oldest first, if all their blocks are deep enough.

One transaction first deletes the body locations and undo records of a file's blocks, and only then is the file deleted.
So the index never points to a missing file. A crash in between leaves an unreferenced file, which the next pruning
deletes.
"""

from __future__ import annotations

from collections.abc import Iterator
from functools import partial
from typing import NamedTuple

import lmdb

from pychain import native
from pychain.base.errors import DecodeError
from pychain.chain.block import HEAD_BYTES, read_coinbase_height
from pychain.chain.header import HEADER_BYTES
from pychain.daemon.store.block_files import BlockFiles
from pychain.daemon.store.environment import Environment, Snapshot
from pychain.daemon.store.records import decode_body_location, decode_number_key, number_key
from pychain.daemon.store.schema import PRUNED, Databases


class _StoredBlock(NamedTuple):
    """The hash and height of a block that was found in a block file."""

    block_hash: bytes
    height: int


def prune(
    files: BlockFiles, environment: Environment, databases: Databases, current: int, below: int, keep_bytes: int
) -> int:
    """Delete the oldest block files until the rest fit in `keep_bytes`. Returns how many were deleted.

    current: the number of the file being appended to, which always stays.
    below: pruning stops at the first file with a block at this height or above.

    Raises StoreError if the index cannot be written.
    """
    total, removed = files.total_bytes(), 0
    for number in files.numbers():
        if number >= current or total <= keep_bytes:
            break
        blocks = list(_blocks_in_file(files, number))
        if any(block.height >= below for block in blocks):
            break
        environment.write(partial(_delete_index_rows, databases, number, blocks))
        total -= files.remove(number)
        removed += 1
    return removed


def pruned_below(files: BlockFiles, newest: Snapshot, databases: Databases) -> int:
    """Returns the height below which bodies may have been pruned, or 0 if nothing was pruned."""
    recorded = newest.get(databases.meta, PRUNED)
    if recorded is not None:
        return decode_number_key(recorded)
    # Older versions did not store the height, so derive it from the first block of the oldest remaining file.
    first = next(iter(files.numbers()), 0)
    return next((block.height for block in _blocks_in_file(files, first)), 0) if first else 0


def _blocks_in_file(files: BlockFiles, number: int) -> Iterator[_StoredBlock]:
    """Yields the hash and height of each block in a file, skipping blocks that cannot be decoded."""
    for head in files.body_prefixes(number, HEAD_BYTES):
        try:
            yield _StoredBlock(native.sha256d(head[:HEADER_BYTES]), read_coinbase_height(head))
        except DecodeError:
            continue


def _delete_index_rows(
    databases: Databases, number: int, blocks: list[_StoredBlock], transaction: lmdb.Transaction[bytes]
) -> None:
    """Delete the body locations and undo records of the blocks in file `number`, and update the prune height."""
    recorded = transaction.get(PRUNED, db=databases.meta)
    below = 0 if recorded is None else decode_number_key(recorded)
    for block_hash, height in blocks:
        row = transaction.get(block_hash, db=databases.bodies)
        # A block that was stored again, to repair a damaged copy, now lives in a later file and must stay.
        if row is not None and decode_body_location(row).file == number:
            transaction.delete(block_hash, db=databases.bodies)
            transaction.delete(block_hash, db=databases.undo)
            below = max(below, height + 1)
    transaction.put(PRUNED, number_key(below), db=databases.meta)
