"""A table with checksums gives the right answer or reports damage, whichever bit of a key has flipped."""

import random
from contextlib import closing, suppress
from functools import partial
from tempfile import TemporaryDirectory

import lmdb
import pytest

from pychain.daemon.store.environment import Environment
from pychain.ledger.store import DamagedStoreError
from tests.daemon.store.pages import live_spans

KEYS = [bytes((number, 0x80)) for number in range(1, 255, 2)]
"""Every second one is stored. They fill several pages."""


def page_bytes():
    """Returns the size of LMDB's pages, which is 4 KiB on most systems and 16 KiB on Apple silicon."""
    with TemporaryDirectory() as directory, lmdb.open(directory) as store:
        return store.stat()["psize"]


OLD, NEW = (word * (60 * page_bytes() // 4096) for word in (b"old", b"new"))


def write_rows(directory, rows):
    with closing(Environment(directory, read_only=False, map_bytes=1 << 20)) as environment:
        table = environment.write(lambda transaction: environment.open_table("t", transaction=transaction))
        environment.write(lambda transaction: table.put(transaction, sorted(rows.items())))


def damaged_copies(directory, count):
    """Flips one bit in the first byte of a key, in a row or in a branch page, and yields the opened table."""
    write_rows(directory, dict.fromkeys(KEYS[::2], OLD))
    data, rng = (directory / "data.mdb").read_bytes(), random.Random(1)
    spans = [span for span in live_spans(data) if span.table == "t"]
    separators = [span.offsets[8] for span in spans if span.part == "structure" and len(span.offsets) == 10]
    keys = rng.sample([span.offsets[0] for span in spans if span.part == "key"], count)
    assert separators
    for at, bit in [(at, bit) for at in separators + keys for bit in (0, 1, 2, 5, 7)]:
        (directory / "data.mdb").write_bytes(data[:at] + bytes((data[at] ^ 1 << bit,)) + data[at + 1 :])
        with closing(Environment(directory, read_only=False, map_bytes=1 << 20)) as environment:
            table = environment.open_table("t")
            environment.advance()
            environment.newest.renew()
            yield environment, table


def assert_right_or_noticed(snapshot, table, rows):
    for key in KEYS:
        with suppress(DamagedStoreError):
            assert snapshot.get(table, key) == rows.get(key)
        with suppress(DamagedStoreError):
            assert snapshot.get_many(table, [key]) == [rows.get(key)]
        with suppress(DamagedStoreError):
            assert snapshot.rows(table, key, 2) == [row for row in sorted(rows.items()) if row[0] >= key][:2]


def test_lookup_never_misses_a_row_because_of_a_damaged_key(tmp_path):
    for environment, table in damaged_copies(tmp_path, 6):
        assert_right_or_noticed(environment.newest, table, dict.fromkeys(KEYS[::2], OLD))


def test_write_next_to_a_damaged_key_leaves_no_outdated_row(tmp_path):
    """A misled write would add a second row for its key, and a later lookup could find the old one."""
    for environment, table in damaged_copies(tmp_path, 3):
        rows = dict.fromkeys(KEYS[::2], OLD)
        with environment._lmdb.begin(write=True) as outer:
            for key in random.Random(2).sample(KEYS, len(KEYS)):
                with suppress(DamagedStoreError), environment._lmdb.begin(write=True, parent=outer) as transaction:
                    table.put(transaction, [(key, b"new")])
                    rows[key] = b"new"
            for key in KEYS:
                with suppress(DamagedStoreError):
                    assert table.get(outer, key) == rows.get(key)
            keys = [key for key, _ in outer.cursor(table.database)]
            assert len(keys) == len(rows)
            outer.abort()


def test_write_of_many_rows_fails_as_a_whole_if_one_of_them_is_damaged(tmp_path):
    for environment, table in damaged_copies(tmp_path, 3):
        rows = dict.fromkeys(KEYS[::2], NEW)
        try:
            environment.write(partial(table.put, rows=list(rows.items())))
        except DamagedStoreError:
            rows = dict.fromkeys(rows, OLD)
        assert environment.newest.count(table) == len(rows)
        assert_right_or_noticed(environment.newest, table, rows)


def test_row_of_another_table_does_not_match_its_checksum(tmp_path):
    with closing(Environment(tmp_path, read_only=False, map_bytes=1 << 20)) as environment:
        one, other = environment.write(lambda each: [environment.open_table(name, transaction=each) for name in "ab"])
        ((key, stored),) = one.add_checksums([(b"key", b"value")])
        assert one.value(key, stored) == b"value"
        with pytest.raises(DamagedStoreError, match="table 'b' does not match its checksum"):
            other.value(key, stored)


def test_slice_that_ends_before_its_start_is_damage(tmp_path):
    """Rows in the wrong order have right checksums, and a scan that continues after the last one would never end."""
    write_rows(tmp_path, dict.fromkeys([b"key%d" % number for number in range(1, 10)], b"value"))
    with closing(Environment(tmp_path, read_only=True, map_bytes=1 << 20)) as environment:
        rows = environment.open_table("t").add_checksums([(b"key8", b"value"), (b"key0", b"value")])
    original, misplaced = (key + stored for key, stored in rows)
    file = tmp_path / "data.mdb"
    file.write_bytes(file.read_bytes().replace(original, misplaced))

    with closing(Environment(tmp_path, read_only=True, map_bytes=1 << 20)) as environment:
        table = environment.open_table("t")
        environment.advance()
        with pytest.raises(DamagedStoreError, match="out of order"):
            environment.pinned.rows(table, b"key2", 7)
