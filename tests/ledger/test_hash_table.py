"""The table of rows by hash, compared with a dict: growth, bulk filling, and colliding hashes."""

from __future__ import annotations

from collections.abc import Callable
from hashlib import sha256

import pytest

from pychain.ledger import packed as hash_table
from pychain.ledger.packed import HashTable

HASHES = [sha256(number.to_bytes(4, "big")).digest() for number in range(3_000)]
UNKNOWN = [sha256(number.to_bytes(5, "big")).digest() for number in range(200)]


@pytest.fixture(params=["as they fall", "into eight slots", "into one slot"])
def crowding(request: pytest.FixtureRequest, monkeypatch: pytest.MonkeyPatch) -> int:
    """Returns how many hashes a test may use. If they collide, every lookup takes as many steps as there are rows."""
    slots: dict[str, Callable[[bytes], int]] = {
        "into eight slots": lambda block_hash: block_hash[0] & 7,
        "into one slot": lambda block_hash: -1,  # the last slot, so that probing wraps around
    }
    if request.param not in slots:
        return len(HASHES)
    monkeypatch.setattr(hash_table, "hash", slots[request.param], raising=False)
    return 300


def test_rows_are_found_while_the_table_grows(crowding: int) -> None:
    table = HashTable(bytearray(b"".join(HASHES)))
    for row, block_hash in enumerate(HASHES[:crowding]):
        assert table.find(block_hash) is None
        table.add(block_hash)
        assert table.find(block_hash) == row
        assert table.find(HASHES[row // 2]) == row // 2
    assert [table.find(block_hash) for block_hash in HASHES[:crowding]] == list(range(crowding))
    assert [table.find(unknown) for unknown in UNKNOWN] == [None] * len(UNKNOWN)


@pytest.mark.parametrize("filled", [0, 1, 127, 128, 129, 255, 256, 257])
def test_rows_are_found_after_a_bulk_fill_and_later_additions(crowding: int, filled: int) -> None:
    table = HashTable(bytearray(b"".join(HASHES)))
    table.fill(filled)
    for block_hash in HASHES[filled:crowding]:
        table.add(block_hash)
    assert [table.find(block_hash) for block_hash in HASHES[:crowding]] == list(range(crowding))
    assert table.find(UNKNOWN[0]) is None


def test_table_growth_is_spread_over_the_additions() -> None:
    """Counts the rows that are put into a slot, for the first time or again."""
    placed = 0

    class Counted(HashTable):
        def _insert_rows(self, block_hash: bytes, row: int) -> None:
            nonlocal placed
            placed += 1
            super()._insert_rows(block_hash, row)

    table = Counted(bytearray(b"".join(HASHES)))
    for block_hash in HASHES:
        before = placed
        table.add(block_hash)
        assert placed - before <= 5
    assert placed < 3 * len(HASHES)


def test_truncated_rows_free_their_slots() -> None:
    """A network that is reverted repeatedly keeps adding and removing rows. The table must not grow or fill up."""
    hashes = bytearray()
    table = HashTable(hashes)
    known: list[bytes] = []
    for turn in range(200):
        for number in range(40):
            known.append(sha256(f"{turn}/{number}".encode()).digest())
            hashes += known[-1]
            table.add(known[-1])
        assert [table.find(each) for each in known] == list(range(len(known)))
        gone = known[30:]
        del known[30:], hashes[32 * 30 :]
        table.truncate(30)
        assert [table.find(each) for each in gone] == [None] * len(gone)
    assert len(table._slots) <= 512
