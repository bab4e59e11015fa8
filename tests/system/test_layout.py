"""The table of the data directory's layout. `tests/cli/test_layout.py` compares it with a real node."""

import pytest

from pychain.system.layout import Kind, is_backed_up, kind_of

PATHS = {
    Kind.KEPT: "node.key spec.toml.12 state state/data.mdb wallets/a.json apps/shop apps/shop/shop@1.py set-aside/1/a "
    "apps/shop.1/shop@1.py .gitignore",
    Kind.GROWING: "blocks/blk00000.dat blocks/blk123456.dat state/own-transfers-v1.7.log",
    Kind.REBUILT: ".last-backup apps/shop.sqlite apps/shop.sqlite-wal apps/shop.sqlite-shm",
    Kind.TEMPORARY: ".lock shared/.lock node.log.3 state/lock.mdb apps/shop.sqlite.new-journal blocks/lost+found "
    "reindexing state/reindexing/data.mdb state/converting .restoring.part/node.key",
}


@pytest.mark.parametrize("kind", Kind)
def test_paths_have_the_kind_of_their_row(kind: Kind) -> None:
    assert [path for path in PATHS[kind].split() if kind_of(path) is not kind] == []
    assert {is_backed_up(path) for path in PATHS[kind].split()} == {kind in (Kind.KEPT, Kind.GROWING)}


@pytest.mark.parametrize(
    "path",
    ["notes.txt", "site/yarn.lock", "site/node.log", "node.log.old", "node_log", "reindexing.txt", "ready.json\n"],
)
def test_users_file_has_no_row_and_is_backed_up(path: str) -> None:
    assert kind_of(path) is None
    assert is_backed_up(path)


@pytest.mark.parametrize("path", ["state/new.log", "blocks/rev00000.dat", "apps/shop.index", "wallets/a.cache"])
def test_no_row_covers_new_files_in_the_nodes_directories(path: str) -> None:
    assert kind_of(path) is None
