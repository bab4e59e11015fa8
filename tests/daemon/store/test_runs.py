"""The index of sorted runs, compared with a plain set of records."""

import random

import pytest

from pychain.daemon.store import runs
from pychain.daemon.store.environment import Environment
from pychain.daemon.store.records import MAX_TX_NUMBER, index_record
from pychain.daemon.store.runs import MERGED_RUNS, RunIndex
from pychain.ledger.store import DamagedStoreError

KEYS = [bytes((byte,)) * 32 for byte in (0, 1, 2, 7, 254, 255)]


@pytest.fixture
def environment(tmp_path, monkeypatch):
    """An environment whose indexes have tiny chunks and steps, so that a few records cross every boundary."""
    monkeypatch.setattr(runs, "CHUNK_BYTES", 3 * 40)
    monkeypatch.setattr(runs, "STEP_CHUNKS", 4)
    environment = Environment(tmp_path, read_only=False, map_bytes=1 << 24)
    yield environment
    environment.close()


def open_index(environment):
    return RunIndex(
        environment, environment.write(lambda transaction: environment.open_table("runs", transaction=transaction))
    )


def add_run(index, records):
    for _ in index.add_run(memoryview(b"".join(index_record(*record) for record in sorted(records)))):
        pass


def assert_has_exactly(index, records, before=MAX_TX_NUMBER, limit=10_000):
    for key in KEYS:
        expected = sorted({number for owner, number in records if owner == key and number < before}, reverse=True)
        assert index.newest(key, before, limit) == expected[:limit]


@pytest.mark.parametrize("seed", [1, 2, *[pytest.param(seed, marks=pytest.mark.wide) for seed in range(3, 12)]])
def test_index_keeps_every_record_through_interrupted_merges_and_duplicates(environment, seed):
    rng, records = random.Random(seed), []
    index = open_index(environment)
    merge = index.merge_full_levels()
    for _ in range(60):
        # Few numbers, so that records repeat as they do after a sweep that was interrupted.
        added = [(rng.choice(KEYS[1:]), rng.randrange(60)) for _ in range(rng.choice((1, 2, 9, 20)))]
        add_run(index, added)
        records += added
        if rng.random() < 0.2:  # a crash abandons the merge in progress
            index = open_index(environment)
            merge = index.merge_full_levels()
        for _ in range(rng.randrange(4)):
            if next(merge, "done") == "done":
                merge = index.merge_full_levels()
            assert_has_exactly(index, records)
        assert_has_exactly(index, records, before=rng.randrange(62), limit=rng.randrange(1, 9))


def test_chunk_of_duplicates_does_not_replace_the_chunk_before_it(environment):
    index, records = open_index(environment), [(KEYS[1], number) for number in (1, 2, 3, 3)]
    add_run(index, records)
    assert_has_exactly(index, records)


def test_merges_keep_the_number_of_runs_logarithmic(environment):
    index, records = open_index(environment), [(KEYS[2], number) for number in range(2 * MERGED_RUNS**2 + 1)]
    for record in records:
        add_run(index, [record])
        for _ in index.merge_full_levels():
            pass
    assert [run[0] for run in index._runs()] == [0, 2, 2]  # the level of each run
    assert_has_exactly(index, records)


def test_merge_that_cannot_move_a_record_fails_instead_of_running_for_ever(environment):
    index = open_index(environment)
    for _ in range(MERGED_RUNS):
        index.extend_run(index.new_run(3), b"".join(index_record(KEYS[key], 1) for key in (3, 4, 1)))
    with pytest.raises(DamagedStoreError, match="is not sorted"):
        next(index.merge_full_levels())
