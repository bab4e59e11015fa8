"""This version opens the invitations and members with a URL, the kept backup and the marker of a restore of 0.7."""

import json
from pathlib import Path

import pytest

from pychain.chain.spec import parse_spec
from pychain.daemon.store.lmdb_store import LmdbStore
from pychain.extras.closed.invitation import decode_invitation
from tests.cli.run import Shell
from tests.daemon.process import Daemon
from tests.integration.stored.test_stored_data import RELEASES, ReleaseData

SINCE_0_7 = [release for release in RELEASES if '\n "url": {' in (release / "answers.json").read_text()]
pytestmark = pytest.mark.wide


@pytest.fixture(params=SINCE_0_7, ids=lambda release: release.name)
def answers(request, tmp_path, monkeypatch):
    stored = ReleaseData(request.param, tmp_path)
    monkeypatch.chdir(tmp_path / "url")
    return stored.answers["url"]


def test_data_of_0_7_has_each_of_its_new_formats(tmp_path):
    """Otherwise the other tests here could pass without opening a file of each format."""
    ReleaseData(RELEASES[0].with_name("0.7"), tmp_path)
    folder = tmp_path / "url"
    assert json.loads((folder / "anna" / "member.key").read_text())["version"] == 2
    store = LmdbStore(folder / "anna", parse_spec((folder / "office.toml").read_text()).genesis_hash, read_only=True)
    members = store.table("members")
    store.close()
    assert members.startswith(b"pychain member addresses 1\n")
    assert b"ws" in members
    assert (folder / "restored" / ".catching-up").exists()
    assert (folder / "nightly.tar.kept-1").exists()


def test_invitation_with_a_url_is_read(answers):
    address = decode_invitation(Path("ben.txt").read_text().strip()).address
    assert (address.scheme, address.port) == ("ws", answers["port"])


def test_restored_administrator_waits_until_the_member_has_brought_its_blocks(answers):
    """Neither node dials a stored address, because other programs may have those ports now."""
    with Daemon(Path("restored").absolute(), connect_only=True).wait_ready() as restored:
        assert restored.height == 5
        assert Path("restored/.catching-up").exists()
        with Daemon(Path("anna").absolute(), connect=[restored.p2p], connect_only=True).wait_ready() as anna:
            restored.wait_until(lambda: not Path("restored/.catching-up").exists())
            assert restored.tip == anna.tip == answers["tip"]
            assert "unreadable" not in anna.log


def test_kept_backup_outlasts_another_backup_and_is_restored(answers, capsys):
    shell = Shell(capsys, "--json")
    shell.ok("backup", "nightly.tar", "--datadir", "restored")
    shell.ok("restore", "nightly.tar.kept-1", "--datadir", "new")
    with Daemon(Path("new").absolute(), connect_only=True).wait_ready() as node:
        assert node.tip == answers["tip"]
