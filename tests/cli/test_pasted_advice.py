"""A command that a message advises works when it is pasted, in a data directory that is not the default."""

import re
import shlex

import pytest
from msgspec.structs import replace

from pychain.cli.node_warnings import CodedWarning, read_health
from pychain.system.networks import data_directory
from tests.cli.run import Shell
from tests.daemon.threaded import threaded_node

pytestmark = pytest.mark.wide

HERE = ("--datadir", "my node")


@pytest.fixture
def shell(capsys, tmp_path, monkeypatch, home):
    monkeypatch.chdir(tmp_path)
    return Shell(capsys)


@pytest.fixture
def stopped(tmp_path):
    """A data directory of `dev` whose node has stopped."""
    with threaded_node(tmp_path / "my node", network="dev"):
        pass
    return tmp_path / "my node"


def advised(result, start):
    """Returns the arguments of the quoted command that begins with `start`, as a shell splits them."""
    return shlex.split(re.findall(rf"`pychain ({start}[^`]*)`", result.out + result.err)[-1])


def test_advice_names_the_directory_of_a_stopped_node(shell, stopped):
    assert advised(shell("status", *HERE), "node") == ["node", *HERE]
    created = shell(*advised(shell("wallet", "address", *HERE), "wallet create"))
    assert "dpyc1" in created.out


def test_advice_after_a_result_acts_on_the_same_directory_and_wallet(shell, stopped):
    options = ("--network", "dev", *HERE)
    for name in ("ann", "bob"):
        shell.ok("wallet", "create", name, *options)
    assert advised(shell("wallet", "contacts", "list", *options), "wallet contacts add")[-4:] == [*options]

    made = shell(
        *["wallet", "shared", "create", "both", "--of", "2", "ann/main", "bob/main", "--wallet", "bob"], *options
    )
    shell.ok(*advised(made, "wallet backup"))
    assert (stopped.parent / "FILE").read_bytes() == (stopped / "wallets/bob.json").read_bytes()


def test_warning_repeats_the_options(shell, stopped):
    options = ("--network", "dev", *HERE)
    shell.ok("wallet", "create", *options)
    shell.ok("wallet", "import", "funded", "--dev-key", "0", *options)
    assert advised(shell("wallet", "export", "--output", "words", *options), "wallet backup") == [
        *("wallet", "backup", "FILE", "--wallet", "default"),
        *options,
    ]


def test_password_advice_names_the_new_wallet(shell, monkeypatch):
    monkeypatch.setenv("PYCHAIN_PASSWORD", "")
    created = shell("wallet", "create", "second", "--network", "dev")
    assert advised(created, "wallet password") == ["wallet", "password", "second", "--network", "dev"]


def test_backup_that_is_given_as_a_chain_can_be_restored(shell, stopped):
    assert shell("backup", "FILE", "--network", "dev", *HERE).code == 0
    refused = shell("chain", "import", "FILE", "--network", "dev", *HERE)
    assert shell(*advised(refused, "restore")).code == 0


@pytest.mark.parametrize("words", ["chain export chain.dat", "wallet import funded --dev-key 0"])
def test_command_that_writes_names_the_running_network(shell, words):
    with threaded_node(data_directory(None, "dev"), network="dev"):
        assert "add --network dev" in shell(*words.split()).err
    shell.ok(*words.split(), "--network", "dev")


def test_path_with_a_space_is_quoted(shell, tmp_path):
    datadir = tmp_path / "my node"
    with threaded_node(datadir, network="dev"):
        refused = shell("network", "create", "lab", *HERE)
    assert advised(refused, "stop")[:3] == ["stop", "--datadir", str(datadir)]

    datadir.chmod(0o777)
    [fix] = [each["advice"] for each in shell("doctor", "--json", *HERE).json if each["check"] == "data"]
    assert shlex.split(fix) == ["chmod", "700", str(datadir)]


@pytest.mark.parametrize("words", ["status", "up --view --detach"])
def test_devnet_advice_keeps_the_directory(shell, words):
    assert advised(shell("devnet", *words.split(), "--dir", "my net"), "devnet (?:up --detach|view)")[-2:] == [
        "--dir",
        "my net",
    ]


def test_doctor_repeats_the_options_in_json_and_calls_no_stuck_sync_ok(shell, tmp_path, monkeypatch):
    async def read_stuck_health(node):
        warning = CodedWarning("blocks-withheld", "stuck; see `pychain peers list`")
        return replace(await read_health(node), sync_problem="stuck", coded_warnings=(warning,))

    monkeypatch.setattr("pychain.cli.doctor.running.read_health", read_stuck_health)
    with threaded_node(tmp_path / "my node", network="dev"):
        running, warning = [each for each in shell("doctor", "--json", *HERE).json if each["check"] == "node"]
    assert (running["ok"], running["message"]) == (True, "it runs at height 0")
    assert warning["advice"].endswith("`pychain peers list --datadir 'my node'`")


def test_advice_for_a_full_disk_does_not_offer_pruning_as_an_alternative(shell, monkeypatch):
    monkeypatch.setattr("pychain.cli.doctor.files.LEAST_FREE_BYTES", 2**80)
    for name in ("PYCHAIN_P2P_PORT", "PYCHAIN_API_PORT"):
        monkeypatch.setenv(name, "0")

    assert "first free some space outside the data directory" in shell("doctor", "--network", "dev", "--json").out
