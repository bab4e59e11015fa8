"""Commands on a network that is not packaged: finding it, its faucet, and mining at a low load."""

from __future__ import annotations

import json
from collections.abc import Iterator
from pathlib import Path

import pytest

from pychain.daemon.new_network import new_network
from pychain.system.networks import data_directory
from tests.cli.payer import PASSWORD
from tests.cli.run import Shell
from tests.daemon.process import Daemon


@pytest.fixture
def shell(capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch) -> Shell:
    monkeypatch.setenv("PYCHAIN_PASSWORD", PASSWORD)
    return Shell(capsys)


@pytest.fixture
def office(tmp_path: Path) -> Iterator[Daemon]:
    """A node that was started with the path of a spec, in the default directory of that network."""
    made, datadir = new_network("office", closed=False, hash_rate=1000), data_directory(None, "office")
    (tmp_path / "office.toml").write_text(made.spec_text)
    datadir.mkdir(parents=True)
    (datadir / "faucet.key").write_bytes(made.faucet_file)
    with Daemon(datadir, network=str(tmp_path / "office.toml")).wait_ready() as node:
        yield node


def test_a_network_is_known_by_its_name_and_by_its_directory(shell: Shell, office: Daemon, tmp_path: Path) -> None:
    assert (office.datadir / "spec.toml").read_text() == (tmp_path / "office.toml").read_text()
    assert shell.ok("status", "--network", "office", "--json").json["network"] == "office"
    assert json.loads(shell.ok("getmininginfo", "--network", "office").out)["load"] == 0.1
    for command in (["status"], ["mine"], ["getblockcount"]):
        assert "add --network office" in shell.fails(3, *command)
    assert "--mine-load" in shell.fails(2, "mine", "--network", "office")
    assert "--mine-load" in shell.fails(2, "node", "--network", "office", "--mine-interval", "5")

    office.stop()
    shell("wallet", "create", "--kdf", "interactive", "--datadir", str(office.datadir))
    assert shell.ok("wallet", "address", "--network", "office").out.startswith("officenet1")
    assert "add --network office" in shell.fails(1, "wallet", "address")
    assert "--network office" not in shell.fails(1, "wallet", "address", "--network", "main")

    # A spec of another chain is refused, and must not replace the copy.
    (tmp_path / "other.toml").write_text(new_network("office", hash_rate=1000).spec_text)
    with Daemon(office.datadir, network=str(tmp_path / "other.toml")) as refused:
        assert refused.wait() != 0
    assert (office.datadir / "spec.toml").read_text() == (tmp_path / "office.toml").read_text()
