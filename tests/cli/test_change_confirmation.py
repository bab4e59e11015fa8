"""What an administrator's command says about the members that have its change."""

import signal
from pathlib import Path

import pytest

from pychain.chain.spec import packaged_text
from pychain.cli.network import administration
from pychain.cli.network.administration import Administration, ConnectedMember
from pychain.extras.closed.directory.files import read_manifest
from tests.cli.run import Shell
from tests.cli.test_cli_network_restore import invite
from tests.daemon.process import TIMEOUT_S, Daemon

pytestmark = pytest.mark.wide

PUBLISH = ("network", "publish", "office.toml", "--datadir", "admin")


@pytest.fixture
def shell(capsys, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    return Shell(capsys)


@pytest.fixture
def admin(shell, tmp_path):
    Path("office.toml").write_text(packaged_text("dev").replace('name = "dev"', 'name = "office"'))
    shell.ok("network", "close", "--network", "./office.toml", "--datadir", "admin")
    with Daemon(tmp_path / "admin").wait_ready() as node:
        shell.ok("network", "join", invite(shell, "admin", node.p2p), "--datadir", "anna")
        yield node


def test_slow_member_is_not_said_to_lack_the_change(shell, admin, tmp_path, monkeypatch):
    monkeypatch.setattr(administration, "CONFIRMATION_TIMEOUT_S", 0)
    with Daemon(tmp_path / "anna").wait_ready() as anna:
        for node in (anna, admin):
            node.wait_until(lambda node=node: any(peer.get("manifests") for peer in node.rpc("getpeerinfo")))
        anna.process.send_signal(signal.SIGSTOP)
        try:
            published = shell(*PUBLISH)
        finally:
            anna.process.send_signal(signal.SIGCONT)
        anna.wait_until(lambda: read_manifest(anna.datadir).serial == read_manifest(admin.datadir).serial)

    assert "0 members" not in published.out + published.err
    assert "sent to 1 member" in published.out
    assert "no member has confirmed" in published.err


def test_member_that_confirms_and_leaves_is_counted(shell, admin, monkeypatch):
    monkeypatch.setattr(administration, "CONFIRMATION_TIMEOUT_S", TIMEOUT_S)
    polls = iter([("anna", "ben"), ()])

    def connected_members(self):
        """Only Anna has confirmed, and both have left by the second poll."""
        ids = [each.hex() for each in read_manifest(admin.datadir).by_id]
        return [ConnectedMember(name, manifests=ids if name == "anna" else []) for name in next(polls)]

    monkeypatch.setattr(Administration, "connected_members", connected_members)

    assert shell(*PUBLISH, "--json").json["reached"] == 1
