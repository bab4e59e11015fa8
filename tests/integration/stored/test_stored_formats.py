"""The stored data has each format version and each kind of file that this version writes.

If a test here fails, extend `make.py` and store the data of this version, as docs/internals/releases.md says.
"""

import io
import json
import re
import sys
import tarfile
from pathlib import Path

import lmdb
import pytest

import pychain
from pychain.system import layout
from pychain.system.layout import LAYOUT, LMDB_DATA_FILE, Kind
from tests.integration.stored.make import make
from tests.integration.stored.test_newer_formats import FORMATS
from tests.integration.stored.test_stored_data import RELEASES

DOCUMENT = re.compile(r'"format": ?"(pychain-[a-z-]+)",\s*"version": ?"?(\d+)')
TABLE = re.compile(r"(pychain [a-z ]+) (\d+)\n")
TABLE_IN_SOURCE = re.compile(r'b"(pychain [a-z ]+) (\d+)\\n"')
INVITATION = re.compile(r"pychain:(?:v(\d+):)?[a-z-]+@")
SQLITE_USER_VERSION = slice(60, 64)


def read_archive(content):
    """Yields the path and the content of each file, also in the archives that this one contains."""
    with tarfile.open(fileobj=io.BytesIO(content)) as archive:
        for member in filter(tarfile.TarInfo.isfile, archive):
            data = archive.extractfile(member).read()
            if ".tar" in member.name:
                yield from read_archive(data)
            else:
                yield member.name, data


def read_store_formats(content, scratch):
    """Yields the version of a store, and that of its table `upgrades`, which has no first line like other tables."""
    (scratch / LMDB_DATA_FILE).write_bytes(content)
    with lmdb.open(str(scratch), readonly=True, lock=False, max_dbs=2) as store, store.begin() as transaction:
        meta, tables = (store.open_db(name, txn=transaction, create=False) for name in (b"meta", b"tables"))
        yield "store", int.from_bytes(transaction.get(b"schema", db=meta), "little")
        if upgrades := transaction.get(b"upgrades", db=tables):
            yield "upgrades", upgrades[1]  # the first item of a short MessagePack array


def read_formats(release, scratch):
    """Yields the name and the version of each format in a folder that `make` has written."""
    for path, content in read_archive((release / "files.tar.gz").read_bytes()):
        text = content.decode("latin-1")
        for name, version in (*DOCUMENT.findall(text), *TABLE.findall(text)):
            yield name, int(version)
        if invitation := INVITATION.match(text):
            yield "invitation", int(invitation[1] or 1)
        if path.endswith(".sqlite"):
            yield "application tables", int.from_bytes(content[SQLITE_USER_VERSION], "big")
        if path.endswith(LMDB_DATA_FILE):
            yield from read_store_formats(content, scratch)
    answers = json.loads((release / "answers.json").read_text())
    for name, text in answers.get("published", {}).get("browser", {}).items():
        yield name, json.loads(text)["version"]


@pytest.fixture(scope="module")
def stored_formats(tmp_path_factory):
    scratch = tmp_path_factory.mktemp("store")
    return {each for release in RELEASES for each in read_formats(release, scratch)}


def test_each_documented_format_version_is_stored(stored_formats):
    tables = {"addresses": "pychain addresses", "members": "pychain member addresses", "own": "pychain own transfers"}

    assert {(tables.get(name, name), version) for name, version in FORMATS.items()} - stored_formats == set()


def test_each_version_of_a_table_in_the_source_is_stored(stored_formats):
    sources = [path.read_text("utf-8") for path in Path(pychain.__path__[0]).rglob("*.py")]
    tables = {(name, int(version)) for source in sources for name, version in TABLE_IN_SOURCE.findall(source)}

    assert ("pychain mempool", 1) in tables
    assert tables - stored_formats == set()


@pytest.mark.wide
@pytest.mark.needs("node")
@pytest.mark.timeout(1200)
def test_this_version_writes_only_format_versions_that_are_stored(stored_formats, tmp_path):
    make(Path(sys.executable).with_name("pychain"), tmp_path / "data")
    written = set(read_formats(tmp_path / "data", tmp_path))

    assert written - stored_formats == set()
    assert {name for name, _ in written} == {name for name, _ in stored_formats}


def test_each_lasting_kind_of_file_in_a_data_directory_is_stored():
    paths = [path for release in RELEASES for path, _ in read_archive((release / "files.tar.gz").read_bytes())]
    # A data directory can be at any depth of an archive, and the layout also has rows for directories.
    parts = [Path(path).parts for path in paths]
    names = {"/".join(each[start:end]) for each in parts for end in range(len(each) + 1) for start in range(end)}

    rows = zip(LAYOUT, layout._compiled_layout(), strict=True)
    lasting = {row: pattern for row, (pattern, kind) in rows if kind is not Kind.TEMPORARY}

    assert [row for row, pattern in lasting.items() if not any(map(pattern.fullmatch, names))] == []
