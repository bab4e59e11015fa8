"""Nothing that a program does with pychain's commands outlives its test."""

import json
import os
import sys
from pathlib import Path

import psutil
import pytest

from pychain.chain.spec import packaged_text
from pychain.testing import network
from tests.testing.test_start_program import is_alive

SHELL = ["sh", "-ec"]


@pytest.fixture
def home(tmp_path, monkeypatch):
    """The user's home, which is empty. Scripts find the command `pychain`."""
    (tmp_path / "home").mkdir()
    monkeypatch.setenv("HOME", str(tmp_path / "home"))
    monkeypatch.delenv("XDG_DATA_HOME", raising=False)
    monkeypatch.setenv("PATH", str(Path(sys.executable).parent), prepend=os.pathsep)
    return tmp_path / "home"


def test_program_has_a_data_directory_through_its_restarts_and_not_the_users(home, monkeypatch):
    monkeypatch.setenv("PYCHAIN_DATADIR", str(home / "real"))
    monkeypatch.setenv("PYCHAIN_NETWORK", "main")
    monkeypatch.setenv("PYCHAIN_CONFIG", str(home / "pychain.toml"))
    script = (
        'cd "$PYCHAIN_DATADIR"; echo x >> starts; echo "$PYCHAIN_NETWORK${PYCHAIN_CONFIG:-} $(cat starts | wc -l) $PWD"'
    )
    with network(1, world="virtual") as net:
        program = net[0].start_program([*SHELL, script])
        program.wait()
        program.restart()
        program.wait()
        other = net[0].start_program([*SHELL, script])
        other.wait()

    first, second, third = [line.split() for line in (program.output + other.output).splitlines()]
    assert (first[:2], second[:2], third[:2]) == (["dev", "1"], ["dev", "2"], ["dev", "1"])
    assert not Path(first[2]).exists()
    assert not [*home.iterdir()]


def test_env_names_another_data_directory_and_network(tmp_path):
    variables = {"PYCHAIN_DATADIR": tmp_path, "PYCHAIN_NETWORK": "test"}
    with network(1, world="virtual") as net:
        program = net[0].start_program([*SHELL, 'echo "$PYCHAIN_NETWORK $PYCHAIN_DATADIR"'], env=variables)
        assert program.wait_output("") == f"test {tmp_path}"
    assert tmp_path.exists()


def test_configuration_file_in_env_is_not_overridden(home, monkeypatch):
    monkeypatch.setenv("PYCHAIN_DATADIR", str(home / "real"))
    script = 'echo "[${PYCHAIN_NETWORK:-}${PYCHAIN_DATADIR:-}] $PYCHAIN_CONFIG"'
    with network(1, world="virtual") as net:
        assert net[0].start_program([*SHELL, script], env={"PYCHAIN_CONFIG": "c.toml"}).wait_output("") == "[] c.toml"


@pytest.mark.wide
@pytest.mark.parametrize("kind", ["packaged", "closed", "copy of a file", "own network by name"])
def test_commands_pay_on_the_tests_network(home, tmp_path, kind):
    arguments = {"closed": kind == "closed"}
    if kind == "copy of a file":
        arguments["spec"] = "test"
    if kind == "own network by name":
        from pychain.system.networks import data_directory

        directory = data_directory(None, "lab")
        directory.mkdir(parents=True)
        (directory / "spec.toml").write_text(packaged_text("dev").replace('name = "dev"', 'name = "lab"'))
        arguments["spec"] = "lab"
    with network(1, world="virtual", **arguments) as net:
        ann = net[0].wallet("ann")

        net[0].start_program([*SHELL, f"pychain faucet {ann.address} 1 --yes"]).wait()
        net[0].mine()

        assert ann.balance() == 100_000_000


@pytest.mark.wide
def test_wallet_its_agent_and_a_devnet_end_with_the_test(home):
    script = """
        pychain wallet create; pychain wallet unlock
        echo "datadir $PYCHAIN_DATADIR"
        unset PYCHAIN_NODE_URL PYCHAIN_DATADIR
        pychain devnet up -n 1 --no-mine --detach; pychain network create office
    """
    with network(1, world="virtual") as net:
        program = net[0].start_program([*SHELL, script], env={"PYCHAIN_PASSWORD": "correct horse battery"})
        program.wait(120)
        folder = str(Path(program.wait_output("datadir ").split()[1]).parent)
        started = [each for each in psutil.process_iter(["cmdline"]) if folder in json.dumps(each.info["cmdline"])]
        assert any("pychain.wallet.keystore.agent" in each.cmdline() for each in started)
        assert len(started) > 1

    assert not any(map(is_alive, started))
    assert not Path(folder).exists()
    assert not [*home.rglob("*pychain*")]
