"""The migration of the stores that releases wrote, also when it is interrupted at any of its writes."""

import itertools
import shutil
from contextlib import closing

import lmdb
import pytest

from pychain.chain.spec import parse_spec
from pychain.daemon.store import LmdbStore, StoreRefusedError, migration
from pychain.daemon.store.environment import Environment
from pychain.ledger.store import StoreError, TransactionPlace
from tests.integration.stored.test_stored_data import RELEASES, ReleaseData


class KilledError(Exception):
    pass


def read_old_tables(directory):
    """Returns the rows of every table of an old format, read without pychain."""
    names = "meta headers accounts undo rewards connections transactions history journal bodies tables"
    with lmdb.open(str(directory / "state"), max_dbs=16) as raw:
        databases = {name: raw.open_db(name.encode(), create=False) for name in names.split()}
        with raw.begin() as transaction:
            return {name: dict(transaction.cursor(database)) for name, database in databases.items()}


def assert_indexes_equal(store, tables):
    """Asserts that the migrated store has the same transaction index and account histories as the old tables."""

    def locate(tx_number):
        block_hash = tables["connections"].get(tx_number[:4])
        return block_hash and TransactionPlace(block_hash, int.from_bytes(tx_number[4:], "big"))

    assert len(tables["transactions"]) > 50
    for txid, tx_number in tables["transactions"].items():
        assert store.transaction(txid) == locate(tx_number)
    for account, rows in itertools.groupby(tables["history"].items(), key=lambda row: row[0][:32]):
        numbers = b"".join(key[32:] + row for key, row in rows)
        locations = [locate(numbers[at : at + 8]) for at in range(0, len(numbers), 8)]
        assert store.history(account, 1_000) == [each for each in reversed(locations) if each]


@pytest.mark.parametrize("release", RELEASES[:4], ids=lambda release: release.name)
def test_interrupted_migration_keeps_the_old_store_and_succeeds_at_the_next_start(release, tmp_path, monkeypatch):
    """The migration crashes at its first write, then at its second, and so on, until it finishes without a crash."""
    ReleaseData(release, tmp_path)
    genesis = parse_spec((tmp_path / "office.toml").read_text()).genesis_hash
    tables = read_old_tables(tmp_path / "node")
    monkeypatch.setattr(migration, "STEP_ROWS", 25)
    transact = Environment._transact
    for allowed_writes in itertools.count():
        directory = shutil.copytree(tmp_path / "node", tmp_path / f"attempt{allowed_writes}")
        writes = itertools.count()

        def transact_or_crash(environment, apply, writes=writes, allowed_writes=allowed_writes):
            if next(writes) == allowed_writes:
                raise KilledError
            return transact(environment, apply)

        try:
            with monkeypatch.context() as patch:
                patch.setattr(Environment, "_transact", transact_or_crash)
                store = LmdbStore(directory, genesis)
        except KilledError:
            assert read_old_tables(directory) == tables
            store = LmdbStore(directory, genesis)
            assert_indexes_equal(store, tables)
            store.close()
        else:
            assert_indexes_equal(store, tables)
            store.close()
            break
    assert allowed_writes >= 7, "the migration must have taken several writes"


def test_store_of_a_closed_network_stays_closed(tmp_path):
    ReleaseData(RELEASES[0].with_name("0.4"), tmp_path)
    genesis = parse_spec((tmp_path / "closed" / "office.toml").read_text()).genesis_hash
    for _ in ("old format", "migrated"):
        with pytest.raises(StoreRefusedError, match="belongs to a closed network"):
            LmdbStore(tmp_path / "closed" / "anna", genesis)
        LmdbStore(tmp_path / "closed" / "anna", genesis, closed=True).close()


def test_reading_an_old_store_does_not_migrate_it(tmp_path):
    ReleaseData(RELEASES[0], tmp_path)
    tables = read_old_tables(tmp_path / "node")
    store = LmdbStore(
        tmp_path / "node", parse_spec((tmp_path / "office.toml").read_text()).genesis_hash, read_only=True
    )
    assert store.has_body(store.tip())
    with pytest.raises(StoreError, match="start a node once"):
        store.transaction(bytes(32))
    store.close()
    assert read_old_tables(tmp_path / "node") == tables


def test_migration_survives_a_full_map_in_each_transaction(tmp_path, monkeypatch, caplog):
    """When LMDB's map is full, the store enlarges it and repeats the transaction. Here each transaction is repeated
    once.
    """
    ReleaseData(RELEASES[0], tmp_path)
    tables = read_old_tables(tmp_path / "node")
    transact = Environment._transact

    def transact_twice(environment, apply):
        attempts = itertools.count()

        def apply_and_fill_the_map(transaction):
            result = apply(transaction)
            if next(attempts) == 0:
                raise lmdb.MapFullError
            return result

        return transact(environment, apply_and_fill_the_map)

    monkeypatch.setattr(Environment, "_transact", transact_twice)
    genesis = parse_spec((tmp_path / "office.toml").read_text()).genesis_hash
    with caplog.at_level("INFO"), closing(LmdbStore(tmp_path / "node", genesis, map_bytes=1 << 20)) as store:
        assert_indexes_equal(store, tables)
    assert "converting the store" in caplog.text


def test_new_store_keeps_the_empty_tables_that_old_releases_open(tmp_path):
    """An old release opens these tables first. Because they exist, it goes on to report the newer format."""
    ReleaseData(RELEASES[0], tmp_path)
    genesis = parse_spec((tmp_path / "office.toml").read_text()).genesis_hash
    for directory in (tmp_path / "node", tmp_path / "new"):
        LmdbStore(directory, genesis).close()
        tables = read_old_tables(directory)
        assert (tables["transactions"], tables["history"]) == ({}, {})
