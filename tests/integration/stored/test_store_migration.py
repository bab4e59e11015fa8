"""The migration of the stores that releases wrote, also when it is interrupted at any of its writes."""

import itertools
import os
import shutil
import struct
from contextlib import closing

import lmdb
import pytest
from msgspec import msgpack

from pychain.chain.spec import parse_spec
from pychain.daemon.store import LmdbStore, StoreRefusedError, migration
from pychain.daemon.store.environment import Environment
from pychain.daemon.store.inspection import check_store, salvage_store
from pychain.ledger.store import DamagedStoreError, StoreError, TransactionPlace
from pychain.system.layout import CONVERSION_DIRECTORY
from tests.integration.stored.test_stored_data import RELEASES, ReleaseData
from tests.support.header_index import indexed_headers
from tests.support.users import require_other_users


class KilledError(Exception):
    pass


def read_old_tables(directory):
    """Returns the rows of every table of an old format, read without pychain."""
    with lmdb.open(str(directory / "state"), max_dbs=20) as raw:
        with raw.begin() as transaction:
            names = [name for name, _ in transaction.cursor()]
        databases = {name.decode(): raw.open_db(name, create=False) for name in names}
        with raw.begin() as transaction:
            tables = {name: dict(transaction.cursor(database)) for name, database in databases.items()}
    return tables


def read_old_rows(directory):
    """Like `read_old_tables`, with the deferred rows in their tables, and each index as a sorted list of records."""
    tables = read_old_tables(directory)
    for value in tables.get("deferred", {}).values():
        for name, rows in msgpack.decode(value[4:]).items():
            tables[name].update(rows)
    history = [key + key[:32].join([b"", *split(row, 8)]) for key, row in tables["history"].items()]
    transactions = [txid + row for txid, row in tables["transactions"].items()]
    for name, parts in (("transaction", transactions), ("history", history)):
        tables[f"{name} records"] = sorted(split(b"".join([*parts, *tables.get(f"{name}_runs", {}).values()]), 40))
    return tables


def split(data, size):
    return [data[at : at + size] for at in range(0, len(data), size)]


def assert_same_rows(store, tables):
    """Asserts that the migrated store has what the old tables had."""

    def locate(record):
        block_hash = tables["connections"].get(record[32:36])
        return block_hash and TransactionPlace(block_hash, int.from_bytes(record[36:], "big"))

    assert len(tables["transaction records"]) > 50
    assert not tables["journal"], "the release must have been stopped cleanly"
    for txid, record in {record[:32]: record for record in tables["transaction records"]}.items():
        assert store.transaction(txid) == locate(record)
    for account, records in itertools.groupby(tables["history records"], key=lambda record: record[:32]):
        assert store.history(account, 1_000) == [place for place in map(locate, reversed(list(records))) if place]
    assert store.tip() == tables["meta"][b"tip"]
    assert [header.raw + bytes((status,)) for header, status in indexed_headers(store)] == [
        row for _, row in sorted(tables["headers"].items())
    ]
    accounts = {
        key: struct.pack("<QQ", each.balance, each.sequence)
        for part in store.scan_accounts()
        for key, each in part.items()
    }
    assert accounts == tables["accounts"]
    assert {key: struct.pack("<32sQ", *store.reward(key)) for key in tables["rewards"]} == tables["rewards"]
    assert all(store.undo(key) == row[4:] for key, row in tables["undo"].items())
    assert all(store.table(name.decode()) == row[4:] for name, row in tables["tables"].items())
    assert all(len(store.body(key)) == struct.unpack("<IQII", row)[2] for key, row in tables["bodies"].items())


def unpack(release, folder):
    """Unpack the data of a release. Returns the directory of its node, and the genesis hash."""
    ReleaseData(release, folder)
    return folder / "node", parse_spec((folder / "office.toml").read_text()).genesis_hash


def files_of(directory):
    return {path.name: path.read_bytes() for path in directory.glob("*/*") if path.suffix in (".dat", ".mdb")} | {
        "lock.mdb": b""
    }


@pytest.mark.parametrize(
    "release",
    [pytest.param(each, id=each.name, marks=() if each.name == "0.5" else pytest.mark.wide) for each in RELEASES[:5]],
)
def test_interrupted_migration_keeps_the_old_store_and_succeeds_at_the_next_start(release, tmp_path, monkeypatch):
    """The migration is killed at its first write, then at its second, and so on, until it finishes."""
    node, genesis = unpack(release, tmp_path)
    tables, files = read_old_rows(node), files_of(node)
    monkeypatch.setattr(migration, "STEP_ROWS", 60)
    transact = Environment._transact
    for allowed_writes in itertools.count():
        directory = shutil.copytree(node, tmp_path / f"attempt{allowed_writes}")
        killed, writes = tmp_path / f"killed{allowed_writes}", itertools.count()

        def transact_or_die(environment, apply, state=(writes, allowed_writes, directory, killed)):
            result = transact(environment, apply)
            if next(state[0]) == state[1]:
                shutil.copytree(*state[2:])  # a killed process cleans nothing up
                raise KilledError
            return result

        try:
            with monkeypatch.context() as patch:
                patch.setattr(Environment, "_transact", transact_or_die)
                store = LmdbStore(directory, genesis)
        except KilledError:
            assert files_of(killed) == files
            assert not (directory / "state" / CONVERSION_DIRECTORY).exists()
            store = LmdbStore(killed, genesis)
        assert_same_rows(store, tables)
        assert store.is_unchecked
        store.close()
        if not killed.exists():
            break
        assert not (killed / "state" / CONVERSION_DIRECTORY).exists()
    assert allowed_writes >= 8, "the migration must have taken several writes"


@pytest.mark.parametrize("release", ["0.4", "0.5"])
@pytest.mark.parametrize(
    ("table", "key", "byte"),
    [("meta", b"end", 5), ("meta", b"end", 0), ("headers", None, 40), ("tables", None, 6), ("bodies", None, 9)],
)
def test_migration_that_finds_damage_changes_nothing(tmp_path, release, table, key, byte):
    node, genesis = unpack(RELEASES[0].with_name(release), tmp_path)
    with lmdb.open(str(node / "state"), max_dbs=20) as raw, raw.begin(write=True) as transaction:
        cursor = transaction.cursor(raw.open_db(table.encode(), txn=transaction))
        assert cursor.set_key(key) if key else cursor.first()
        row = bytearray(cursor.value())
        row[byte] ^= 0x10
        cursor.put(cursor.key(), bytes(row))
    files = files_of(node)
    with pytest.raises(DamagedStoreError, match=r"state/data.mdb is damaged.*chain reindex"):
        LmdbStore(node, genesis)
    assert files_of(node) == files


@pytest.mark.parametrize("release", ["0.1", "0.5"])
def test_old_store_is_checked_and_salvaged_as_it_is(tmp_path, release):
    node, genesis = unpack(RELEASES[0].with_name(release), tmp_path)
    tables, files = read_old_rows(node), files_of(node)
    report, salvage = check_store(node / "state", node / "blocks"), salvage_store(node / "state")
    assert (report.damage, report.damaged_blocks, salvage.damage) == ([], [], [])
    assert (report.genesis, report.tip) == (salvage.genesis, salvage.tip) == (genesis, tables["meta"][b"tip"])
    assert report.height == salvage.height > 0
    assert salvage.tables == {name.decode(): row[4:] for name, row in tables["tables"].items()}
    assert files_of(node) == files


def test_store_of_a_closed_network_stays_closed(tmp_path):
    ReleaseData(RELEASES[0].with_name("0.4"), tmp_path)
    genesis = parse_spec((tmp_path / "closed" / "office.toml").read_text()).genesis_hash
    for _ in ("old format", "migrated"):
        with pytest.raises(StoreRefusedError, match="belongs to a closed network"):
            LmdbStore(tmp_path / "closed" / "anna", genesis)
        LmdbStore(tmp_path / "closed" / "anna", genesis, closed=True).close()


def test_store_of_a_closed_network_stays_closed_after_a_kill_right_after_its_migration(tmp_path, monkeypatch):
    ReleaseData(RELEASES[0].with_name("0.4"), tmp_path)
    genesis = parse_spec((tmp_path / "closed" / "office.toml").read_text()).genesis_hash

    def migrate_and_die(*args):
        migration.migrate(*args)
        raise KilledError

    monkeypatch.setattr("pychain.daemon.store.lmdb_store.migrate", migrate_and_die)
    with pytest.raises(KilledError):
        LmdbStore(tmp_path / "closed" / "anna", genesis, closed=True)
    with pytest.raises(StoreRefusedError, match="belongs to a closed network"):
        LmdbStore(tmp_path / "closed" / "anna", genesis)


def test_store_that_root_migrates_keeps_its_owner(tmp_path):
    require_other_users()
    ReleaseData(RELEASES[0], tmp_path)
    state = tmp_path / "node" / "state"
    for path in (state, *state.iterdir()):
        os.chown(path, 4321, 4322)
    LmdbStore(state.parent, parse_spec((tmp_path / "office.toml").read_text()).genesis_hash).close()
    assert {(path.stat().st_uid, path.stat().st_gid) for path in state.iterdir()} == {(4321, 4322)}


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
    tables = read_old_rows(tmp_path / "node")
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
        assert_same_rows(store, tables)
    assert "converting the store" in caplog.text


def test_store_of_0_18_logs_its_new_format_once(tmp_path, caplog):
    store = unpack(RELEASES[0].with_name("0.18"), tmp_path)
    with caplog.at_level("INFO"):
        for _ in range(2):
            LmdbStore(*store).close()
    assert caplog.text.count("converted the store to format 9") == 1


def test_long_migration_logs_its_progress(tmp_path, monkeypatch, caplog):
    monkeypatch.setattr(migration, "REPORT_S", 0)
    with caplog.at_level("INFO"):
        LmdbStore(*unpack(RELEASES[0], tmp_path)).close()
    shares = [record.args[0] for record in caplog.records if "of the rows" in record.msg]
    assert shares == sorted(shares)
    assert shares[0] < shares[-1] == 100


def test_new_store_keeps_the_empty_tables_that_old_releases_open(tmp_path):
    """An old release opens these tables first. Because they exist, it goes on to report the newer format."""
    ReleaseData(RELEASES[0], tmp_path)
    genesis = parse_spec((tmp_path / "office.toml").read_text()).genesis_hash
    for directory in (tmp_path / "node", tmp_path / "new"):
        LmdbStore(directory, genesis).close()
        tables = read_old_tables(directory)
        assert [tables[name] for name in ("transactions", "history", "rewards", "bodies")] == [{}] * 4
        assert tables["meta"][b"schema"] == struct.pack("<I", 9)


def swap_first_records(row):
    return row[40:80] + row[:40] + row[80:]


@pytest.mark.parametrize(
    ("release", "table", "key", "change", "fault"),
    [
        ("0.4", "accounts", None, lambda row: row[1:], "wrong size"),
        ("0.4", "rewards", None, lambda row: row[1:], "wrong size"),
        ("0.4", "transactions", None, lambda row: row[1:], "wrong size"),
        ("0.4", "meta", b"next", lambda row: bytes(len(row)), "does not match the table 'connections'"),
        ("0.5", "transaction_runs", None, lambda row: row[:-40], "does not match its key"),
        ("0.5", "transaction_runs", None, swap_first_records, "out of order"),
    ],
)
def test_migration_gives_no_checksum_to_a_malformed_row(tmp_path, release, table, key, change, fault):
    node, genesis = unpack(RELEASES[0].with_name(release), tmp_path)
    with lmdb.open(str(node / "state"), max_dbs=20) as raw, raw.begin(write=True) as transaction:
        cursor = transaction.cursor(raw.open_db(table.encode(), txn=transaction))
        assert cursor.set_key(key) if key else cursor.first()
        cursor.put(cursor.key(), change(cursor.value()))

    with pytest.raises(DamagedStoreError, match=fault):
        LmdbStore(node, genesis)


def test_salvage_of_an_old_store_trusts_no_tip_if_a_deferred_row_is_damaged(tmp_path):
    """The lost row may have had a newer tip."""
    node, genesis = unpack(RELEASES[0].with_name("0.5"), tmp_path)
    with lmdb.open(str(node / "state"), max_dbs=20) as raw, raw.begin(write=True) as transaction:
        transaction.put(b"\xff" * 8, b"damaged", db=raw.open_db(b"deferred", txn=transaction))

    salvage = salvage_store(node / "state")
    assert (salvage.genesis, salvage.tip, salvage.tables_complete) == (genesis, None, False)
