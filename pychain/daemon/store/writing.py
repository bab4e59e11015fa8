"""The LMDB part of a commit: what one `Batch` writes to which table.

All of it is written in one transaction, so a crash leaves either all of a batch or none of it. The transaction may run
twice if LMDB's map has to grow. So `prepare_changes` computes the journal rows and the memtable layer beforehand, and
`write_batch` changes nothing but the transaction.

Headers, connections, undo records, rewards, body locations and named tables are written directly, because their rows
are few or adjacent. Changes to the three large tables go to the journal instead.

Every block that joins the active chain gets the next *connection number*. Numbers are never reused, not even if the
same block is connected again. Transaction locations and histories name blocks by this number, so a reorganisation
invalidates them all by deleting one row of `connections` per block.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Mapping
from typing import NamedTuple, TypeVar

import lmdb

from pychain.daemon.store.block_files import AppendResult
from pychain.daemon.store.journal import account_rows, block_rows, row_key
from pychain.daemon.store.members import collect_block_accounts
from pychain.daemon.store.memtable import Layer
from pychain.daemon.store.records import (
    add_checksum,
    encode_body_location,
    encode_end,
    encode_reward,
    index_rows,
    number_key,
)
from pychain.daemon.store.schema import END, NEXT, TIP, Databases, mark_upgraded
from pychain.ledger.store import Batch

NEWEST_BODIES = 8
"""How many of the most recently written bodies are checked when the store opens, because a crash could have damaged
them.
"""

T = TypeVar("T")


class Counters(NamedTuple):
    """The next unused connection number and the next unused journal row number."""

    connection: int
    row: int


class JournalChanges(NamedTuple):
    """A batch's changes to the large tables.

    rows: the changes as journal rows (key, value).
    layer: the same changes as a memtable layer.
    next: the counters after this batch.
    """

    rows: list[tuple[bytes, bytes]]
    layer: Layer
    next: Counters


def prepare_changes(batch: Batch, counters: Counters) -> JournalChanges:
    """Give the batch's connected blocks their numbers, and encode its changes to the large tables. Writes nothing."""
    layer = Layer()
    layer.accounts.update(batch.accounts)
    blocks = list(batch.connected.values())
    members = [collect_block_accounts(number, block) for number, block in enumerate(blocks, counters.connection)]
    txids = [block.txids for block in blocks]
    layer.connect(members, txids)
    contents = [*account_rows(batch.accounts), *block_rows(zip(members, txids, strict=True))]
    rows = [(row_key(number), content) for number, content in enumerate(contents, counters.row)]
    layer.end = counters.row + len(rows)
    return JournalChanges(rows, layer, Counters(counters.connection + len(blocks), layer.end))


def write_batch(
    transaction: lmdb.Transaction[bytes],
    databases: Databases,
    batch: Batch,
    appended: AppendResult,
    changes: JournalChanges,
) -> None:
    """Write a batch into an open LMDB transaction.

    appended: where the batch's bodies are in the block files. They must already be synced.
    changes: the result of `prepare_changes` for this batch.
    """
    # Deletions come first, so that anything the same batch stores again is kept.
    for key, _ in index_rows(batch.forgotten):
        transaction.delete(key, db=databases.headers)
    for record in batch.forgotten:
        for database in (databases.undo, databases.rewards, databases.bodies):
            transaction.delete(record.hash, db=database)
    _update_connections(transaction, databases, batch.disconnected, batch.connected, changes.next.connection)
    with transaction.cursor(databases.journal) as cursor:
        # Row numbers only grow, so LMDB can append without searching.
        cursor.putmulti(changes.rows, append=True)
    with transaction.cursor(databases.headers) as cursor:
        cursor.putmulti(index_rows(batch.index))
    _put_sorted(transaction, databases.undo, batch.undo, add_checksum)
    _put_sorted(transaction, databases.rewards, batch.rewards, encode_reward)
    _put_sorted(transaction, databases.bodies, appended.locations, encode_body_location)
    _put_sorted(
        transaction, databases.tables, {name.encode(): table for name, table in batch.tables.items()}, add_checksum
    )
    # The end of the block files is stored in the same transaction as the body locations, so truncating to it after a
    # crash cannot remove an indexed body.
    if appended.locations:
        newest = list(appended.locations)[-NEWEST_BODIES:]
        transaction.put(END, encode_end(appended.end, newest), db=databases.meta)
    # Versions that know no upgrades must refuse this store, because they would treat such a block as corruption.
    if any(block.has_new_rules for block in batch.connected.values()):
        mark_upgraded(transaction, databases)
    if batch.tip is not None:
        transaction.put(TIP, batch.tip, db=databases.meta)


def _update_connections(
    transaction: lmdb.Transaction[bytes],
    databases: Databases,
    leaving: Collection[bytes],
    joining: Collection[bytes],
    next_number: int,
) -> None:
    """Update the `connections` table: remove the `leaving` blocks from the end, and append the `joining` blocks.

    next_number: the next unused connection number after this batch. The joining blocks get the numbers just below it.
    """
    with transaction.cursor(databases.connections) as cursor:
        gone = set(leaving)
        # Blocks leave the chain only at its tip, so their rows are the last ones in the table.
        while gone and cursor.last() and cursor.value() in gone:
            cursor.delete()
        if joining:
            rows = enumerate(joining, next_number - len(joining))
            cursor.putmulti([(number_key(number), block_hash) for number, block_hash in rows], append=True)
            # The counter is stored by itself, because the last row of the table no longer shows it after a disconnect.
            transaction.put(NEXT, number_key(next_number), db=databases.meta)


def _put_sorted(
    transaction: lmdb.Transaction[bytes],
    database: lmdb._Database,
    rows: Mapping[bytes, T],
    encode: Callable[[T], bytes],
) -> None:
    """Encode and write rows in key order, which is faster because adjacent keys share pages."""
    if rows:
        with transaction.cursor(database) as cursor:
            cursor.putmulti([(key, encode(rows[key])) for key in sorted(rows)])
