"""Deferred rows: small commits write few pages, and every reader sees them as if they were in their tables."""

import shutil

import lmdb
import pytest

from pychain.daemon.store import LmdbStore
from pychain.daemon.store.deferred import MAX_DEFERRED_BYTES
from pychain.ledger.memory_store import MemoryStore
from pychain.ledger.store import Batch, DamagedStoreError
from tests.daemon.store.batches import GENESIS, BatchSeries, assert_same
from tests.daemon.store.test_damage import miscount_rows
from tests.daemon.store.test_lmdb_store import edit_row, flip_last_bit


def copy_as_after_a_kill(directory, name):
    return shutil.copytree(directory, directory.with_name(name))


def count_rows(directory, table):
    with lmdb.open(str(directory / "state"), max_dbs=16) as raw:
        database = raw.open_db(table.encode())
        with raw.begin() as transaction:
            return transaction.stat(database)["entries"]


@pytest.fixture
def store(tmp_path):
    store = LmdbStore(tmp_path / "node", GENESIS)
    yield store
    store.close()


@pytest.mark.parametrize("read_only", [False, True])
def test_deferred_commits_survive_a_kill(store, tmp_path, read_only):
    series, model = BatchSeries(), MemoryStore()
    for number in range(9):  # batch 5 disconnects a block, so it and the batches before it are in their tables
        store.commit(series.batch(number))
        model.commit(series.batch(number))
    model.advance()
    killed = copy_as_after_a_kill(tmp_path / "node", "killed")
    assert (count_rows(killed, "headers"), count_rows(killed, "deferred")) == (6, 3)
    reopened = LmdbStore(killed, GENESIS, read_only=read_only)
    assert_same(reopened, model, series)
    reopened.close()


def test_deferred_rows_move_to_their_tables_at_the_limit(store, tmp_path):
    commits = 5 * MAX_DEFERRED_BYTES // 20_000
    for number in range(commits):
        store.commit(Batch(undo={bytes((number,)) * 32: bytes(10_000)}))
    killed = copy_as_after_a_kill(tmp_path / "node", "killed")
    assert 0 < count_rows(killed, "deferred") * 10_000 <= MAX_DEFERRED_BYTES
    assert count_rows(killed, "deferred") + count_rows(killed, "undo") == commits


def test_large_commit_is_not_hidden_by_an_older_deferred_row(store):
    for content in (b"small", bytes(MAX_DEFERRED_BYTES), b"small again"):
        store.commit(Batch(tables={"mempool": content}))
        store.advance()
        assert store.table("mempool") == content


def test_flipped_bit_in_a_deferred_row_is_reported_as_damage(store, tmp_path):
    store.commit(BatchSeries().batch(0))
    killed = copy_as_after_a_kill(tmp_path / "node", "killed")
    edit_row(killed, "deferred", flip_last_bit)
    with pytest.raises(DamagedStoreError, match="table 'deferred' does not match its checksum"):
        LmdbStore(killed, GENESIS)


def test_missing_deferred_row_is_reported_as_damage(store, tmp_path):
    store.commit(BatchSeries().batch(0))
    killed = copy_as_after_a_kill(tmp_path / "node", "killed")
    miscount_rows(killed, "deferred", more=1)
    with pytest.raises(DamagedStoreError, match="table 'deferred' is missing"):
        LmdbStore(killed, GENESIS)


def test_idle_node_does_not_sweep_after_each_block(store):
    store.commit(BatchSeries().batch(0))
    store.advance()
    while store.tend(quiet=True):
        pass
    assert store._state.memtable.size > 0
