"""Each way to restore a wallet warns that new accounts can get addresses that were given out before."""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.cli.run import Shell
from tests.daemon.process import Daemon

OLD = ("--network", "dev", "--datadir", "old")
NEW = ("--network", "dev", "--datadir", "new")
WARNING = "give out their addresses again"


@pytest.fixture
def shell(capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> Shell:
    """A shell in a folder that has the data directory `old`, without a wallet."""
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("PYCHAIN_PASSWORD", "correct horse")
    with Daemon(tmp_path / "old", network="dev").wait_ready():
        return Shell(capsys)


@pytest.mark.parametrize(
    "restore",
    ["restore node.tar", "wallet restore copy.json", "wallet restore --mnemonic-file phrase --kdf interactive"],
)
def test_restore_warns_of_later_accounts_and_its_advice_brings_them_back(shell: Shell, restore: str) -> None:
    def add_accounts(*options: str) -> list[str]:
        labels = ("unused", "customer")
        return [shell.ok("wallet", "address", "--new", label, "--json", *options).json["address"] for label in labels]

    Path("phrase").write_text(shell.ok("wallet", "create", "--kdf", "interactive", "--json", *OLD).json["mnemonic"])
    shell.ok("wallet", "backup", "copy.json", *OLD)
    shell.ok("backup", "node.tar", *OLD)
    given_out = add_accounts(*OLD)

    assert WARNING in shell.ok(*restore.split(), *NEW).out
    assert add_accounts(*NEW) == given_out


def test_restore_without_a_wallet_does_not_warn_of_accounts(shell: Shell) -> None:
    shell.ok("backup", "node.tar", *OLD)
    assert WARNING not in shell.ok("restore", "node.tar", *NEW).out
