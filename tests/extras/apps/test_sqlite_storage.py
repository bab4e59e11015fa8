"""The SQLite storage behaves like the storage in memory, and notices any damage that would change what it returns."""

import sqlite3
from contextlib import closing, suppress
from pathlib import Path
from random import Random

import pytest
from msgspec import msgpack

from pychain.extras.apps import sqlite_storage
from pychain.extras.apps.history import last_heads
from pychain.extras.apps.jobs import Discarded
from pychain.extras.apps.sqlite_storage import MAX_LOG_BYTES, MAX_UNCOMMITTED_BLOCKS, SqliteStorage, open_storage
from pychain.extras.apps.storage import BlockChanges, Head, MemoryStorage, Receipt, Storage
from pychain.extras.apps.versions import Version

GENESIS = bytes(32)
FIRST, SECOND = ([Version(1, "app.py", digit * 64)] for digit in "12")


def random_block(random: Random, storage: Storage) -> BlockChanges:
    head = storage.head()
    height = 1 if head is None else head.height + 1
    receipts = [
        Receipt(random.randbytes(32), "done", None, b"null", "note", b"{}", "sender", height, 2 * number + 1)
        for number in range(random.randrange(4))
    ]
    drawn = {bytes([random.randrange(20)]): random.choice([b"", random.randbytes(9)]) for _ in receipts * 2}
    rows = {key: value for key, value in drawn.items() if value != storage.get(key)}
    undo = {key: storage.get(key) for key in rows}
    return BlockChanges(Head(height, random.randbytes(32), random.randbytes(32)), rows, undo, receipts)


def contents(storage: Storage) -> list[object]:
    """Returns the results of every kind of read, so that two storages can be compared."""
    receipts = storage.receipts(None, 1000)
    return [
        storage.head(),
        [storage.head_at(height) for height in range(60)],
        list(storage.scan(b"", b"\xff", reverse=False)),
        list(storage.scan(b"\x03", b"\x10", reverse=True)),
        storage.count(b"\x03", b"\x10"),
        receipts,
        [storage.receipt(height, position) for height in range(60) for position in range(7)],
        [storage.receipts((each.height, each.position), 3) for each in receipts],
    ]


def fill_randomly(path: Path) -> MemoryStorage:
    """Append and remove random blocks. Returns a storage in memory to which the same was done."""
    random, model = Random(1), MemoryStorage()
    with closing(open_storage(path, GENESIS, FIRST)) as storage:
        for _ in range(60):
            with storage.transaction():
                if model.head() is not None and random.random() < 0.3:
                    model.pop()
                    storage.pop()
                else:
                    block = random_block(random, model)
                    model.append(block)
                    storage.append(block)
            assert contents(storage) == contents(model)
    return model


def test_rows_are_counted_once_for_all_later_blocks_and_reorganisations(tmp_path: Path) -> None:
    random = Random(3)
    statements: list[str] = []
    with closing(open_storage(tmp_path / "app", GENESIS, FIRST)) as storage:
        storage._database.set_trace_callback(statements.append)
        for step in range(60):
            with storage.transaction():
                if step % 3 == 2:
                    storage.pop()
                else:
                    storage.append(random_block(random, storage))
            for table in (b"\x00", b"\x08"), (b"\x08", b"\x10"):
                assert storage.count(*table) == len(list(storage.scan(*table, reverse=False)))

    assert sum("count(" in each for each in statements) == 2


def test_receipt_of_release_0_4_has_no_traceback() -> None:
    stored = [bytes(32), "failed", "a.py:1: KeyError", b"null", "note", b"{}", "sender", 1, 1]
    assert msgpack.decode(msgpack.encode(stored), type=Receipt).traceback is None


def test_storage_keeps_only_complete_transactions(tmp_path: Path) -> None:
    model = fill_randomly(tmp_path / "app")
    storage = open_storage(tmp_path / "app", GENESIS, FIRST)
    with closing(storage), suppress(KeyError), storage.transaction():
        storage.pop()
        raise KeyError
    storage = open_storage(tmp_path / "app", GENESIS, FIRST)
    with closing(storage):
        assert (contents(storage), storage.discarded) == (contents(model), None)


@pytest.mark.parametrize(("genesis", "is_comparable"), [(GENESIS, True), (b"\x01" * 32, False)])
def test_tables_of_another_file_or_network_are_discarded(tmp_path: Path, genesis: bytes, is_comparable: bool) -> None:
    model = fill_randomly(tmp_path / "app")
    storage = open_storage(tmp_path / "app", genesis, SECOND)
    with closing(storage):
        assert storage.head() is None
        assert storage.discarded == (Discarded(last_heads(model), has_new_files=True) if is_comparable else None)


def test_discarded_heads_are_stored_until_the_rebuild_reaches_them(tmp_path: Path) -> None:
    """The old heads are kept across restarts and a renamed file, so that the rebuild can be compared with them."""
    heads, random = last_heads(fill_randomly(tmp_path / "app")), Random(3)
    renamed = [Version(1, "other.py", SECOND[0].file_sha256)]
    for versions, blocks in [(SECOND, 2), (SECOND, 2), (renamed, heads[0].height - 1), (renamed, 1)]:
        with closing(open_storage(tmp_path / "app", GENESIS, versions)) as storage, storage.transaction():
            assert storage.discarded == Discarded(heads, has_new_files=True)
            for _ in range(blocks):
                storage.append(random_block(random, storage))
    with closing(open_storage(tmp_path / "app", GENESIS, renamed)) as storage:
        assert (last_heads(storage)[0].height, storage.discarded) == (heads[0].height, None)


@pytest.mark.parametrize("is_rebuilding", [False, True])
@pytest.mark.parametrize("is_later", [False, True])
def test_new_version_is_blamed_after_an_upgrade_only_if_it_applies_to_old_blocks(
    tmp_path: Path, is_later: bool, is_rebuilding: bool
) -> None:
    heads = last_heads(fill_randomly(tmp_path / "app"))
    with closing(sqlite3.connect(tmp_path / "app", isolation_level=None)) as database:
        database.execute("UPDATE origin SET file_sha256 = replace(file_sha256, 'rules ', 'rules 0')")
    if is_rebuilding:
        open_storage(tmp_path / "app", GENESIS, FIRST).close()
    added = Version(heads[0].height + is_later, "added.py", SECOND[0].file_sha256)

    with closing(open_storage(tmp_path / "app", GENESIS, [*FIRST, added])) as storage:
        assert storage.discarded == Discarded(heads, has_new_files=not is_later)


@pytest.mark.parametrize(
    "script",
    [
        "UPDATE origin SET file_sha256 = replace(file_sha256, 'Python 3.', 'Python 3.0')",
        f"UPDATE origin SET file_sha256 = '{FIRST[0].file_sha256}'; DROP TABLE discarded",
    ],
    ids=["another Python", "release 0.4"],
)
def test_tables_of_another_runtime_are_rebuilt_and_compared(tmp_path: Path, script: str) -> None:
    heads = last_heads(fill_randomly(tmp_path / "app"))
    with closing(sqlite3.connect(tmp_path / "app", isolation_level=None)) as database:
        database.executescript(script)
    with closing(open_storage(tmp_path / "app", GENESIS, FIRST)) as storage:
        assert (storage.head(), storage.discarded) == (None, Discarded(heads, has_new_files=False))


def test_old_heads_without_receipts_are_deleted(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """The tables begin in format 1, which has every head. Their rows and receipts stay, and so does their checksum."""
    model = fill_randomly(tmp_path / "app")
    with closing(sqlite3.connect(tmp_path / "app", isolation_level=None)) as database:
        database.execute("PRAGMA user_version = 1")
    monkeypatch.setattr(sqlite_storage, "KEPT_HEADS", 5)
    with_receipts = {receipt.height for receipt in model.receipts(None, 1000)}
    first_empty = model.last_heads(1)[0].height + 1

    with closing(open_storage(tmp_path / "app", GENESIS, FIRST)) as storage:
        for height in range(first_empty, 1000):
            with storage.transaction():
                storage.append(BlockChanges(Head(height, GENESIS, GENESIS), {}, {}, []))

    with closing(open_storage(tmp_path / "app", GENESIS, FIRST)) as storage, storage.transaction():
        heights = {head.height for head in storage.last_heads(1000)}
        assert with_receipts | set(range(995, 1000)) <= heights <= with_receipts | set(range(990, 1000))
        assert storage.receipts(None, 1000) == model.receipts(None, 1000)

        # A deep reorganisation goes back to the last block that changed something.
        while storage.last_heads(1)[0].height >= first_empty:
            storage.pop()
        assert storage.head() == model.head_at(max(with_receipts))
        assert list(storage.scan(b"", b"\xff", reverse=False)) == list(model.scan(b"", b"\xff", reverse=False))


def pass_empty_blocks(storage: SqliteStorage, heights: range, digest: bytes = GENESIS) -> None:
    for height in heights:
        with storage.transaction(only_empty_blocks=True):
            storage.append(BlockChanges(Head(height, GENESIS, digest), {}, {}, []))


def stored_height(path: Path) -> int:
    with closing(open_storage(path, GENESIS, FIRST)) as storage:
        return storage.last_heads(1)[0].height


def test_empty_blocks_share_a_commit_up_to_a_limit(tmp_path: Path) -> None:
    """Closing does not commit, so it stands for a kill."""
    with closing(open_storage(tmp_path / "app", GENESIS, FIRST)) as storage:
        pass_empty_blocks(storage, range(1, MAX_UNCOMMITTED_BLOCKS + 10))
        assert storage.last_heads(1)[0].height == MAX_UNCOMMITTED_BLOCKS + 9
    assert stored_height(tmp_path / "app") == 1 + MAX_UNCOMMITTED_BLOCKS


def test_upgrade_in_an_empty_block_is_committed_at_once(tmp_path: Path) -> None:
    with closing(open_storage(tmp_path / "app", GENESIS, FIRST)) as storage:
        pass_empty_blocks(storage, range(1, 5))
        pass_empty_blocks(storage, range(5, 9), digest=b"\x01" * 32)
    assert stored_height(tmp_path / "app") == 5


def test_rollback_of_uncommitted_blocks_is_noticed(tmp_path: Path) -> None:
    with closing(open_storage(tmp_path / "app", GENESIS, FIRST)) as storage:
        pass_empty_blocks(storage, range(1, 5))
        storage._database.rollback()
        with pytest.raises(sqlite3.OperationalError):
            pass_empty_blocks(storage, range(5, 6))
    assert stored_height(tmp_path / "app") == 1


def test_write_ahead_log_shrinks_after_a_large_block(tmp_path: Path) -> None:
    receipts = [Receipt(bytes(32), "done", None, b"null", "note", b"{}", "sender", 1, 1)]
    large = BlockChanges(Head(1, GENESIS, GENESIS), {b"key": bytes(2 * MAX_LOG_BYTES)}, {b"key": b""}, receipts)
    with closing(open_storage(tmp_path / "app", GENESIS, FIRST)) as storage:
        for block in (large, BlockChanges(Head(2, GENESIS, GENESIS), {}, {}, [])):
            with storage.transaction():
                storage.append(block)
        assert (tmp_path / "app-wal").stat().st_size <= MAX_LOG_BYTES


@pytest.mark.wide
@pytest.mark.parametrize(
    "statement",
    [
        "UPDATE rows SET value = x'31' WHERE key = (SELECT min(key) FROM rows)",
        "UPDATE rows SET value = 1",
        "UPDATE changes SET undo = x'80'",
        "DELETE FROM heads WHERE height = 3",
        "DROP TABLE changes",
        "DELETE FROM origin",
        "PRAGMA user_version = 3",
    ],
)
def test_modified_record_discards_the_tables(tmp_path: Path, statement: str) -> None:
    fill_randomly(tmp_path / "app")
    with closing(sqlite3.connect(tmp_path / "app", isolation_level=None)) as database:
        database.execute(statement)
    with closing(open_storage(tmp_path / "app", GENESIS, FIRST)) as storage:
        assert storage.head() is None


def test_damaged_bytes_never_change_what_is_read(tmp_path: Path) -> None:
    path, random = tmp_path / "app", Random(2)
    allowed = [contents(fill_randomly(path)), contents(MemoryStorage())]
    original = path.read_bytes()
    nonzero_offsets = [index for index, byte in enumerate(original) if byte]
    flipped = [
        original[:at] + bytes([original[at] ^ 4]) + original[at + 1 :] for at in random.sample(nonzero_offsets, 40)
    ]
    for damaged in [b"", b"garbage" * 999, original[: len(original) // 2], *flipped]:
        path.write_bytes(damaged)
        with closing(open_storage(path, GENESIS, FIRST)) as storage:
            assert contents(storage) in allowed
