"""Migrates a store of format 4, 5 or 6, which the releases up to 0.4 wrote, to the current format.

Those formats keep the two indexes in B-trees:

| table | key | row |
|---|---|---|
| transactions | 32 txid | u64 transaction number, big-endian |
| history | 32 public key; u64 transaction number, big-endian | the account's following transaction numbers |

Each table is copied into one sorted run. A last transaction empties both tables and raises the format version. Until
then the store is a complete store of its old format, so an interrupted migration loses nothing, and starts again.
"""

from __future__ import annotations

import logging
from collections.abc import Callable

import lmdb

from pychain.chain.transaction import KEY_BYTES
from pychain.daemon.store.environment import Environment
from pychain.daemon.store.records import LOCATION_RECORD_BYTES
from pychain.daemon.store.runs import Indexes, RunIndex
from pychain.daemon.store.schema import OLD_INDEX_NAMES, SCHEMA, Databases, mark_current_format
from pychain.ledger.store import DamagedStoreError

_log = logging.getLogger(__name__)

STEP_ROWS = 16_384
"""The old rows that one transaction copies. They usually become less than a megabyte, and at most 84 MB."""

_TX_NUMBER_BYTES = LOCATION_RECORD_BYTES - KEY_BYTES


def migrate(environment: Environment, databases: Databases, indexes: Indexes) -> None:
    """Migrate a store that is open for writing. Raises StoreError if that fails, which leaves the old format intact."""

    def begin(transaction: lmdb.Transaction[bytes]) -> list[lmdb._Database]:
        # An interrupted migration may have left records, and the old release may have used the store since.
        for index in indexes:
            index.clear(transaction)
        return [environment.open_database(name, transaction) for name in OLD_INDEX_NAMES]

    def finish(transaction: lmdb.Transaction[bytes]) -> None:
        transaction.drop(transactions, delete=False)
        transaction.drop(history, delete=False)
        mark_current_format(transaction, databases)

    transactions, history = environment.write(begin)
    count = f"{environment.newest.count(transactions):,}"
    _log.info("converting the store to format %d, with %s transactions; an interruption loses nothing", SCHEMA, count)
    _copy_table(environment, transactions, indexes.transactions, lambda txid, tx_number: txid + tx_number)
    _copy_table(environment, history, indexes.history, _history_records)
    environment.write(finish)
    environment.advance()


def _copy_table(
    environment: Environment, old: lmdb._Database, index: RunIndex, records_of: Callable[[bytes, bytes], bytes]
) -> None:
    """Copy an old table into one run. `records_of` converts a row (key, value) to its concatenated records."""
    run = index.new_run(environment.newest.count(old))
    start = b"\0"
    while rows := environment.newest.rows(old, start, STEP_ROWS):
        converted = [records_of(key, row) for key, row in rows]
        if any(len(records) % LOCATION_RECORD_BYTES for records in converted):
            raise DamagedStoreError("the transaction index is damaged: a row has a wrong size")
        index.extend_run(run, b"".join(converted))
        # Appending a zero byte gives the smallest key after the last one that was read.
        start = rows[-1][0] + b"\0"


def _history_records(key: bytes, row: bytes) -> bytes:
    """Convert a row of the old history table, whose key is its first record."""
    account = key[:KEY_BYTES]
    return key + b"".join([account + row[at : at + _TX_NUMBER_BYTES] for at in range(0, len(row), _TX_NUMBER_BYTES)])
