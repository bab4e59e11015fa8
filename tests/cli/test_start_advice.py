"""No message advises a plain `pychain node` for the directory of a devnet's node or of a service."""

import os
import re
import shlex
import subprocess
from pathlib import Path

import pytest

from pychain.client import UnreachableError, endpoint_of
from pychain.devnet.record import NodeRecord, Record, write_record
from pychain.system import starting
from pychain.system.identity import Identity
from pychain.system.starting import advise_restart, advise_start
from tests.cli.run import Shell
from tests.cli.terminal import PYCHAIN
from tests.support.users import require_other_users


@pytest.fixture
def shell(capsys, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    return Shell(capsys)


def advice_of(shell, datadir, *words):
    result = shell(*words, "--datadir", str(datadir))
    assert "pychain node" not in result.out + result.err
    return result.out + result.err


def run(*words):
    subprocess.run([*PYCHAIN, *words], check=True, capture_output=True)


@pytest.mark.wide
def test_advice_starts_a_node_within_its_devnet(shell):
    node, lab = Path("my lab/node0"), ("--dir", "my lab")
    run("devnet", "up", "-n", "1", "--no-mine", "--detach", *lab)
    try:
        assert "setmining" in advice_of(shell, node, "mine")
        assert "devnet restart node0" in advise_restart(node)

        for ending in (("stop", "--datadir", str(node)), ("devnet", "kill", "0", *lab), ("devnet", "down", *lab)):
            run(*ending)
            advice_of(shell, node, "doctor")
            run(*shlex.split(re.search("`pychain ([^`]+)`", advice_of(shell, node, "status"))[1]))
            assert shell.ok("devnet", "status", "--json", *lab).json[0]["state"] == "running"
    finally:
        run("devnet", "down", *lab)


def test_client_advises_a_devnet_only_for_its_recorded_nodes(tmp_path):
    before_reboot = Identity(2**30, "long ago")
    write_record(tmp_path, Record("dev", "mesh", [NodeRecord("node0", before_reboot)], relay=before_reboot))
    (tmp_path / "link").symlink_to("node0")

    for name, command in {"node0": "devnet up", "link": "devnet up", "node7": "`pychain node`"}.items():
        with pytest.raises(UnreachableError, match=command):
            endpoint_of(tmp_path / name)


def test_advice_for_a_stopped_devnet_asks_for_its_earlier_options(shell, tmp_path):
    write_record(tmp_path, Record("dev", "mesh", [NodeRecord("node0")]))

    assert "options that you used before" in advice_of(shell, tmp_path / "node0", "status")
    assert "options that you used before" in shell("devnet", "heal", "--dir", str(tmp_path)).err


@pytest.mark.wide
@pytest.mark.parametrize(
    ("name", "is_up", "command", "reminders"),
    [("node0", True, "devnet restart", 0), ("node0", False, "devnet up", 1), ("alone", False, "pychain node", 1)],
)
def test_restore_asks_for_earlier_options_only_if_they_are_forgotten(shell, tmp_path, name, is_up, command, reminders):
    shell.ok("network", "create", "office", "--datadir", "old")
    assert shell("backup", "old.tar", "--datadir", "old").code == 0
    relay = Identity(os.getpid(), "now") if is_up else None
    write_record(tmp_path, Record("dev", "mesh", [NodeRecord("node0")], relay=relay))

    shown = shell("restore", "old.tar", "--datadir", name).out
    assert command in shown
    assert shown.count("options that you used before") == reminders


@pytest.mark.wide
@pytest.mark.parametrize(
    ("name", "options", "has_option"), [("node0", ["--open"], False), ("alone", ["--open"], True), ("node0", [], True)]
)
def test_restore_advises_no_option_that_a_devnet_lacks(shell, tmp_path, name, options, has_option):
    """A devnet cannot run a closed network, so such a backup keeps its advice."""
    shell.ok("network", "create", "office", *options, "--datadir", "old")
    assert shell("backup", "old.tar", "--datadir", "old").code == 0
    write_record(tmp_path, Record("dev", "mesh", [NodeRecord("node0")]))

    assert ("--no-mine-alone" in shell("restore", "old.tar", "--datadir", name).out) == has_option


@pytest.mark.parametrize("content", [b"", b"\xff", b"[]", b"{}", b'{"nodes": [1]}'])
def test_foreign_record_is_no_devnet(tmp_path, content):
    (tmp_path / "devnet.json").write_bytes(content)

    assert advise_start(tmp_path / "node0") == "`pychain node`"


@pytest.fixture(params=["our unit", "another user"])
def service(request, tmp_path, monkeypatch):
    datadir = tmp_path / "service"
    datadir.mkdir(mode=0o700)
    if request.param == "our unit":
        monkeypatch.setattr(starting, "SERVICE_DIRECTORY", str(datadir))
    else:
        require_other_users()
        os.chown(datadir, 4321, 4321)
    return datadir


@pytest.mark.wide
@pytest.mark.parametrize("setup", ["network create office", "network create office --web", "restore old.tar"])
def test_advice_for_a_service_names_systemctl(shell, service, setup):
    shell.ok("network", "create", "office", "--datadir", "old")
    assert shell("backup", "old.tar", "--datadir", "old").code == 0

    for command in (setup, "status", "logs", "mine"):
        assert "`sudo systemctl " in advice_of(shell, service, *command.split())
    assert "`sudo systemctl restart pychain`" in advise_restart(service)


def test_service_directory_is_that_of_the_unit():
    unit = Path(__file__).parents[2] / "docs/operations/pychain.service"

    assert f"PYCHAIN_DATADIR={starting.SERVICE_DIRECTORY}\n" in unit.read_text("utf-8")


def test_explorer_advises_no_start_command_because_it_may_show_any_node():
    views = list((Path(__file__).parents[2] / "pychain/api/explorer/static/js").rglob("*.js"))

    assert views
    assert [view.name for view in views if "pychain node" in view.read_text("utf-8")] == []
