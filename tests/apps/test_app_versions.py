"""Lists of versions: their directories, and the changes of a table that old rows can follow."""

from __future__ import annotations

import re
from functools import partial
from pathlib import Path

import pytest

from pychain.apps.loader import AppFile, load_application
from pychain.apps.upgrades import add_defaults
from pychain.apps.versions import LoadedList
from pychain.base.errors import ConfigError
from pychain.daemon.apps.files import load_files, load_versions
from pychain.daemon.apps.lists import VersionList, published_list, read_versions
from tests.apps.chain import HRP, Chain, marked_line, sample

load = partial(load_application, hrp=HRP)


def record(name: str, *fields: str) -> str:
    return f"class {name}(Record):\n" + "".join(f"    {field}\n" for field in fields)


def table(value: str, top: str = "", key: str = "str") -> AppFile:
    return sample(f"rows: Table[{key}, {value}]", top)


def item(*fields: str, inner: tuple[str, ...] = ("x: int",)) -> AppFile:
    return table("Item", record("Inner", *inner) + record("Item", *fields))


def load_list(*files: AppFile) -> LoadedList:
    named = {height: AppFile(f"sample@{height}.py", file.content) for height, file in enumerate(files, 1)}
    return load_versions(VersionList("sample", named, "sample"), load)


NO_TABLE = sample("other: Table[int, int]")
WIDER = ("x: int", "y: int = 0")
ALLOWED = {
    "new and dropped tables": [table("int"), NO_TABLE, table("int")],
    "field with a default": [item("a: int"), item("a: int", "b: str = ''"), item("a: int", "b: str | None = ''")],
    "deep field": [item("a: tuple[Inner | None, ...]"), item("a: tuple[Inner | None, ...]", inner=WIDER)],
    "optional": [table("tuple[int, str]"), table("tuple[int | None, str] | None")],
    "renamed and reordered": [item("a: int", "b: str"), table("Thing", record("Thing", "b: str", "a: int"))],
    "default that no row needs": [item("a: int = 1"), item("a: int = 2"), item("a: int")],
    "default that gains a field": [
        item("a: int"),
        item("a: int", "b: Inner = Inner(1)"),
        item("a: int", "b: Inner = Inner(1)", inner=WIDER),
    ],
}
REFUSED = {
    "has no default": [item("a: int"), item("a: int", "b: str  # here")],
    "Inner.y has no default": [item("a: Inner"), item("a: Inner", inner=("x: int", "y: int  # here"))],
    "from sample@1.py lack it": [item("a: int"), item("a: int", "b: int = 0"), item("a: int", "b: int  # here")],
    "has changed": [item("a: int"), item("a: int", "b: int = 0"), NO_TABLE, item("a: int", "b: int = 1  # here")],
    "default of Item.b has changed": [
        item("a: int"),
        item("a: int", "b: Inner = Inner(1)"),
        item("a: int", "b: Inner = Inner(1, 5)  # here", inner=WIDER),
    ],
    "has no field b": [item("a: int", "b: int"), table("Item", "class Item(Record):  # here\n    a: int")],
    "uses bool": [item("a: int"), item("a: bool  # here")],
    "uses str": [table("Address"), NO_TABLE, sample("rows: Table[str, str]  # here")],
    "have int | None": [table("int | None"), sample("rows: Table[str, int]  # here")],
    "uses tuple[int, ...]": [table("tuple[int]"), sample("rows: Table[str, tuple[int, ...]]  # here")],
    "uses tuple[int, int]": [table("tuple[int]"), sample("rows: Table[str, tuple[int, int]]  # here")],
    "keys of type Address": [table("int"), sample("rows: Table[Address, int]  # here")],
    "keys of type tuple[str]": [table("int"), sample("rows: Table[tuple[str], int]  # here")],
    "is a version of 'sample'": [table("int"), AppFile("", table("int").content.replace(b'"sample"', b'"b"  # here'))],
}


@pytest.mark.parametrize("change", ALLOWED)
def test_change_that_old_rows_can_follow_is_accepted(change: str) -> None:
    assert len(load_list(*ALLOWED[change]).definitions) == len(ALLOWED[change])


@pytest.mark.parametrize("reason", REFUSED)
def test_change_that_old_rows_cannot_follow_is_refused_at_its_line(reason: str) -> None:
    *earlier, last = REFUSED[reason]
    load_list(*earlier)
    with pytest.raises(ConfigError, match=f"^sample@{len(earlier) + 1}.py:{marked_line(last)}: .*{re.escape(reason)}"):
        load_list(*earlier, last)


def test_old_data_gains_defaults_at_any_depth() -> None:
    declared = load(item("a: tuple[Inner | None, ...]", "b: tuple[str, ...] = ()", inner=WIDER)).tables["rows"].value
    stored = {"a": [{"x": 1}, None, {"x": 2, "y": 3}]}
    assert add_defaults(declared, stored) == {"a": [{"x": 1, "y": 0}, None, {"x": 2, "y": 3}], "b": []}


def test_record_in_a_call_needs_a_field_that_has_a_default() -> None:
    chain = Chain(sample("@action\ndef put(self, tx, item: Item): pass", record("Item", "a: int", "b: int = 0")))
    assert [chain.run("put", item=each).status for each in ({"a": 1}, {"a": 1, "b": 0})] == ["refused", "done"]


def test_file_may_read_a_data_file(tmp_path: Path) -> None:
    (tmp_path / "names").write_bytes("Müller".encode())
    chain = Chain(
        sample(
            f"@view\ndef show(self):\n    return pathlib.Path({str(tmp_path / 'names')!r}).read_text()",
            "import pathlib",
        )
    )
    assert chain.view("show") == "Müller"


def test_published_list_loads_up_to_its_first_mistake() -> None:
    good = table("int").content
    loaded = load_versions(published_list("sample", {1: good, 7: b"1 / 0", 9: good}), load)
    assert (len(loaded.definitions), loaded.error) == (1, "sample@7.py:1: ZeroDivisionError: division by zero")


def test_directory_is_read_in_the_order_of_heights_without_its_other_files(tmp_path: Path) -> None:
    for name in ("sample@10.py", "sample@9.py", "sample@1.py", "notes.py", ".#sample@2.py", "sample@3.py~"):
        (tmp_path / name).write_bytes(table("int").content)
    (loaded,) = load_files([str(tmp_path)], HRP)
    assert [(each.height, each.file_name) for each in loaded.versions] == [(n, f"sample@{n}.py") for n in (1, 9, 10)]


@pytest.mark.parametrize(
    "names",
    [
        [],
        ["a@2.py"],
        ["a@1.py", "b@2.py"],
        *[["a@1.py", name] for name in ("a@02.py", "a@0.py", "a@.py", "@2.py", "a@2 copy.py", "a@2.PY", "a@\u0662.py")],
        ["a@1.py", f"a@{2**63}.py"],
        [f"a@{height}.py" for height in range(1, 102)],
    ],
    ids=lambda names: "".join(names[-1:]),
)
def test_directory_that_breaks_a_rule_is_refused_with_its_path(tmp_path: Path, names: list[str]) -> None:
    for name in names:
        (tmp_path / name).touch()
    with pytest.raises(ConfigError, match=f"^{re.escape(str(tmp_path))}"):
        read_versions(tmp_path)
