"""The address table: which addresses its buckets keep, how they are drawn, and how little an attacker gets of it."""

from __future__ import annotations

from itertools import islice

import pytest
from hypothesis import given
from hypothesis import strategies as st
from hypothesis.stateful import RuleBasedStateMachine, invariant, rule

from pychain.base.entropy import Random
from pychain.base.errors import DecodeError
from pychain.p2p import limits, saved
from pychain.p2p.address_table import AddressTable
from pychain.p2p.netaddress import NetAddress
from tests.p2p.slot_node import SECRET, public

DAY = 86_400
NOW_S = 1_800_000_000
SOURCE_MOST = limits.BUCKETS_A_SOURCE * limits.ADDRESS_BUCKET_SIZE


def make_table(key: bytes = SECRET, seed: int = 1) -> AddressTable:
    return AddressTable(key, Random(seed))


def add(table: AddressTable, address: NetAddress, source: str = "", last_seen: int = NOW_S) -> bool:
    return table.add(address, 0, last_seen, source or address.netgroup, NOW_S)


def reach(table: AddressTable, address: NetAddress, wall_s: int = NOW_S) -> None:
    """A dial to the address succeeds."""
    known = table.get(address)
    assert known is not None
    known.last_success = wall_s
    table.mark_tried(known, wall_s)


def poison(number: int) -> NetAddress:
    return NetAddress(f"{100 + number // 65_536}.{number // 256 % 256}.{number % 256}.1", 30700)


# --- attackers


def test_one_source_fills_few_buckets_however_many_addresses_it_names() -> None:
    table = make_table()
    for number in range(20_000):
        add(table, poison(number), "198.51.0.0/16")
    assert len(table) <= SOURCE_MOST


def test_poison_from_eight_sources_gets_no_more_than_their_buckets_and_few_draws() -> None:
    """Heilman et al. 2015: the first slice of this table was filled to 98 % in this way."""
    table = make_table()
    honest = [public(number) for number in range(2_000)]
    for address in honest:
        add(table, address)
    for number in range(30_000):
        add(table, poison(number), f"198.{number % 8}.0.0/16")
    kept = {known.address for known in table.rows()}
    assert len(kept.difference(honest)) <= 8 * SOURCE_MOST
    assert len(kept.intersection(honest)) > 0.7 * len(honest)
    drawn = [next(table.draw(tried=False)).address for _ in range(1000)]
    assert sum(address not in honest for address in drawn) < 400


def test_repeating_addresses_changes_nothing() -> None:
    table = make_table()
    crowd = [poison(number) for number in range(1000)]
    for address in crowd:
        add(table, address, "198.51.0.0/16")
    kept = {known.address for known in table.rows()}
    for address in crowd:
        assert not add(table, address, "198.51.0.0/16")
    assert {known.address for known in table.rows()} == kept


def test_who_does_not_know_the_key_cannot_aim_at_a_bucket() -> None:
    kept = []
    for key in (SECRET, bytes(32)):
        table = make_table(key)
        for number in range(1000):
            add(table, poison(number), "198.51.0.0/16")
        kept.append({known.address for known in table.rows()})
    assert kept[0] != kept[1]


def test_addresses_that_answered_lately_are_not_replaced_by_others_that_answer() -> None:
    """All of one network group, which reaches eight of the tried buckets."""
    table = make_table()
    first = [NetAddress(f"60.1.{number}.1", 30700) for number in range(250)]
    for address in first:
        if add(table, address, "60.1.0.0/16"):
            reach(table, address)
    tried = {known.address for known in table.rows() if known.is_tried}
    newcomers = [NetAddress(f"60.1.{number}.2", 30700) for number in range(250)]
    for address in newcomers:
        if add(table, address, "60.1.0.0/16"):
            reach(table, address, NOW_S + limits.TRIED_KEPT_S - 1)
    assert all(known.is_tried for known in table.rows() if known.address in tried)
    assert tried <= {known.address for known in table.rows()}


# --- buckets


def test_a_stale_address_makes_room() -> None:
    table = make_table()
    old = [poison(number) for number in range(5000)]
    for address in old:
        add(table, address, "source", NOW_S - 31 * DAY)
    assert len(table) == SOURCE_MOST
    assert all(add(table, public(number), "source") for number in range(20))


def test_an_address_has_a_few_buckets_at_most_and_leaves_them_when_it_answers() -> None:
    table = make_table()
    for number in range(1000):
        add(table, public(1), f"source {number}")
    (known,) = table.rows()
    assert len(known.buckets) == limits.ADDRESS_BUCKETS
    assert not known.is_tried
    reach(table, public(1))
    assert known.is_tried
    assert list(table.draw(tried=True)) == [known]
    assert list(table.draw(tried=False)) == []
    assert not add(table, public(1), "another source")


def test_a_replaced_tried_address_is_new_again() -> None:
    table = make_table()
    group = [NetAddress(f"60.1.{number // 250}.{number % 250 + 1}", 30700) for number in range(500)]
    for number, address in enumerate(group):
        if add(table, address, f"source {number}"):
            reach(table, address, NOW_S + number * limits.TRIED_KEPT_S)
    tried = sum(known.is_tried for known in table.rows())
    assert tried <= SOURCE_MOST
    assert len(table) > tried


def test_a_replaced_address_does_not_push_out_the_one_that_answered(monkeypatch: pytest.MonkeyPatch) -> None:
    """Both may fall into one new bucket, and that may be full."""
    for limit, value in {"ADDRESS_BUCKET_SIZE": 2, "NEW_BUCKETS": 1, "TRIED_BUCKETS": 1}.items():
        monkeypatch.setattr(limits, limit, value)
    table = make_table()
    for number in range(60):
        if add(table, public(number)):
            reach(table, public(number), NOW_S + number * limits.TRIED_KEPT_S)
            assert public(number) in [known.address for known in table.draw(tried=True)]


def test_every_bucket_is_drawn_as_often() -> None:
    table = make_table()
    for number in range(2000):
        add(table, poison(number), "a loud source")
    add(table, public(1), "a quiet source")
    quiet = sum(next(table.draw(tried=False)).address == public(1) for _ in range(2000))
    assert quiet > 2000 / (2 * (limits.BUCKETS_A_SOURCE + 1))


def test_a_draw_names_each_address_once() -> None:
    table = make_table()
    for number in range(200):
        for source in ("a", "b", "c"):
            add(table, public(number), source)
    drawn = [known.address for known in table.draw(tried=False)]
    assert len(drawn) == len(set(drawn)) == len(table)
    assert [known.address for known in islice(table.draw(tried=False), 5)] != drawn[:5]


# --- persistence

ROW = ["/ip4/192.0.2.1/tcp/1", 0, 0, 0, 0, 0, [3]]
MAGIC = b"pychain addresses 2\n"


@pytest.mark.parametrize(
    "rows",
    [
        [["nonsense", *ROW[1:]]],
        [[*ROW[:3], 2**31, 0, 0, []]],
        [[ROW[0], -1, *ROW[2:]]],
        [["x" * 1000, *ROW[1:]]],
        [[*ROW[:6], [limits.NEW_BUCKETS]]],
        [[*ROW[:6], [1, 2, 3, 4, 5]]],
        [ROW] * (limits.MAX_ADDRESS_TABLE + 1),
    ],
)
def test_a_dump_with_impossible_rows_raises_decode_error(rows: object) -> None:
    with pytest.raises(DecodeError):
        make_table().load(saved.dump(MAGIC, [SECRET, rows]))


def test_a_forged_dump_does_not_get_a_bucket_above_its_size() -> None:
    rows = [[str(public(number)), *ROW[1:]] for number in range(100)]
    table = make_table()
    table.load(saved.dump(MAGIC, [SECRET, [*rows, *rows]]))
    assert len(table) == len(list(table.rows())) == limits.ADDRESS_BUCKET_SIZE


def test_the_rows_of_format_1_get_places() -> None:
    """It had no buckets, but the source of each address."""
    rows = [
        ["/ip4/127.0.0.1/tcp/1", 1, NOW_S, "", 2, NOW_S - 5, NOW_S - 9],
        ["/dns/node.example/tcp/2", 0, NOW_S - DAY, "", 0, 0, 0],
        ["/dns/node.i2p/tcp/2", 0, NOW_S, "", 0, 0, 0],
        *[[str(public(number)), 0, NOW_S, "60.1.0.0/16", 0, 0, 0] for number in range(40)],
    ]
    table = make_table()
    table.load(saved.dump(b"pychain addresses 1\n", rows))
    met, named, *others = sorted(table.rows(), key=lambda known: (not known.is_tried, known.address.ip is not None))
    assert (str(met.address), met.is_tried, met.services) == ("/ip4/127.0.0.1/tcp/1", True, 1)
    assert (met.failures, met.last_seen, met.last_try, met.last_success) == (0, NOW_S, 0, NOW_S - 9)
    assert (str(named.address), named.last_seen, named.is_tried) == ("/dns/node.example/tcp/2", NOW_S - DAY, False)
    assert {known.address for known in others} == {public(number) for number in range(40)}


def test_a_second_dump_is_added_to_the_first() -> None:
    """The addresses of before a downgrade come back beside those that were learned meanwhile."""
    first, second = make_table(), make_table(bytes(32))
    for table, numbers in ((first, (1, 2, 3)), (second, (3, 4, 5))):
        for number in numbers:
            add(table, public(number))
        reach(table, public(numbers[0]))
    table = make_table()
    table.load(first.dump())
    table.load(second.dump())
    assert {known.address: known.is_tried for known in table.rows()} == {
        public(1): True,
        public(2): False,
        public(3): False,
        public(4): False,
        public(5): False,
    }


@given(st.binary(min_size=32, max_size=32))
def test_the_key_stays_over_a_restart(key: bytes) -> None:
    table = make_table(key)
    for number in range(50):
        add(table, public(number), "source")
    restarted = make_table()
    restarted.load(table.dump())
    assert restarted.dump() == table.dump()


# --- any order of events


class Table(RuleBasedStateMachine):
    """The buckets and the index agree, and the same calls give the same table."""

    def __init__(self) -> None:
        super().__init__()
        self.patch = pytest.MonkeyPatch()
        self.patch.setattr(limits, "ADDRESS_BUCKET_SIZE", 2)
        self.patch.setattr(limits, "NEW_BUCKETS", 4)
        self.patch.setattr(limits, "TRIED_BUCKETS", 2)
        self.twins = [make_table(), make_table()]

    def teardown(self) -> None:
        self.patch.undo()

    @rule(number=st.integers(0, 40), source=st.sampled_from(("a", "b", "c")), age=st.integers(0, 60))
    def add(self, number: int, source: str, age: int) -> None:
        results = [add(twin, public(number), source, NOW_S - age * DAY) for twin in self.twins]
        assert results[0] == results[1]

    @rule(number=st.integers(0, 40))
    def forget(self, number: int) -> None:
        for twin in self.twins:
            twin.forget(public(number))
            assert public(number) not in twin

    @rule(number=st.integers(0, 40), later=st.integers(0, 100_000))
    def answer(self, number: int, later: int) -> None:
        for twin in self.twins:
            if public(number) in twin:
                reach(twin, public(number), NOW_S + later)

    @invariant()
    def agrees(self) -> None:
        table, twin = self.twins
        rows = {known.address: known for known in table.rows()}
        drawn = [known.address for tried in (False, True) for known in table.draw(tried=tried)]
        assert drawn == [known.address for tried in (False, True) for known in twin.draw(tried=tried)]
        assert sorted(map(str, drawn)) == sorted(map(str, rows))
        assert len(rows) == len(table) <= 2 * (4 + 2)
        assert all(table.get(address) is known for address, known in rows.items())
        assert table.dump() == twin.dump()


TestTable = Table.TestCase
