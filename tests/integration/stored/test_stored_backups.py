"""The data directory of every release can be backed up without a migration, and reindexed without a loss."""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.cli.run import Shell
from tests.integration.stored.test_stored_data import RELEASES, ReleaseData
from tests.support.kills import read_tree


@pytest.mark.parametrize(
    "release",
    [pytest.param(each, id=each.name, marks=() if each == RELEASES[-1] else pytest.mark.wide) for each in RELEASES],
)
def test_older_store_is_saved_as_it_is_and_can_be_reindexed(
    release: Path, tmp_path: Path, capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    ReleaseData(release, tmp_path)
    monkeypatch.chdir(tmp_path)
    shell, before = Shell(capsys, "--network", "./office.toml", "--json"), read_tree(Path("node/state"))
    height = shell.ok("backup", "b.tar", "--datadir", "node").json["height"]
    shell.ok("restore", "b.tar", "--datadir", "new")
    assert read_tree(Path("new/state")) == read_tree(Path("node/state")) == before
    result = shell.ok("chain", "reindex", "--datadir", "new").json
    assert (result["height"], result["lost"]) == (height, [])
    assert height > 0
