"""A command that finds no node or chain lists the machine's other nodes, among them the running devnet."""

import re
from collections.abc import Iterator
from pathlib import Path

import pytest

from pychain.system.layout import RESTORE_MARKER, SPEC_FILE
from pychain.system.networks import data_directory, default_devnet_directory
from tests.cli.run import EXIT_FAILURE, EXIT_UNREACHABLE, EXIT_USAGE, Shell
from tests.cli.test_half_restored import ADDRESS, list_node_commands
from tests.daemon.process import Daemon

pytestmark = pytest.mark.wide

DENIES_A_NODE = re.compile(r"no node|no log|no chain|no store|nothing to back up|first starts|`pychain node")
WRITING = ("node", "network create", "wallet create", "wallet contacts add", "wallet contacts remove")
"""These would create the directory whose absence the test needs."""


@pytest.fixture
def shell(capsys: pytest.CaptureFixture[str], tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Shell]:
    """A shell beside the first node of a devnet on `dev`."""
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("PYCHAIN_P2P_PORT", "0")
    monkeypatch.setenv("PYCHAIN_API_PORT", "0")
    default_devnet_directory().mkdir(parents=True)
    with Daemon(default_devnet_directory() / "node0", network="dev").wait_ready():
        yield Shell(capsys)


@pytest.mark.parametrize("options", [[], ["--network", "dev"]], ids=["default network", "network of the devnet"])
def test_every_command_that_finds_no_node_names_the_devnet(shell: Shell, options: list[str]) -> None:
    advice = f"--datadir {default_devnet_directory() / 'node0'}"
    lines = [words for words in list_node_commands() if not " ".join(words).startswith(WRITING)]

    results = {" ".join(words): shell(*words, *options) for words in lines}

    texts = {line: result.out + result.err for line, result in results.items()}
    denials = {line: text for line, text in texts.items() if DENIES_A_NODE.search(text)}
    assert {"status", "logs", "backup 1", "chain export 1", "miner", "doctor"} <= denials.keys()
    assert {line: text for line, text in denials.items() if advice not in text} == {}
    assert [path.name for path in default_devnet_directory().parent.iterdir()] == ["devnet"]


def test_list_has_each_network_and_devnet_node_with_its_wallets(shell: Shell) -> None:
    devnet = default_devnet_directory()
    for name in ("ann", "bob"):
        shell("wallet", "watch", "rent", ADDRESS, "--wallet", name, "--network", "dev")
    data_directory(None, "test").mkdir()

    with (
        Daemon(devnet / "node1", network="dev").wait_ready(),
        Daemon(devnet / "node2", network="dev").wait_ready(),
    ):
        shell.ok("wallet", "watch", "rent", ADDRESS, "--datadir", str(devnet / "node2"))
        listed = shell.fails(EXIT_UNREACHABLE, "status").partition("on this machine, add ")[2].strip()

    assert listed.split(", or add ") == [
        "--network test (not running, no wallet)",
        "--network dev (not running, wallets: ann, bob)",
        f"--datadir {devnet / 'node0'} (a running devnet on 'dev', no wallet)",
        f"--datadir {devnet / 'node2'} (a running devnet on 'dev', wallets: default)",
    ]


def test_list_says_how_to_restart_the_ended_node_that_has_the_wallet(shell: Shell) -> None:
    ended = default_devnet_directory() / "node1"
    shell("wallet", "watch", "rent", ADDRESS, "--wallet", "devnet", "--network", "dev", "--datadir", str(ended))

    error = shell.fails(EXIT_FAILURE, "wallet", "balance", "--wallet", "devnet")

    assert f"{ended} (the devnet's node has ended; `pychain devnet restart 1` starts it, wallets: devnet)" in error


def test_list_leaves_out_a_copy_of_a_devnet_node_and_a_plain_file(shell: Shell) -> None:
    copy = default_devnet_directory() / "node0.bak"
    shell("wallet", "watch", "rent", ADDRESS, "--network", "dev", "--datadir", str(copy))
    data_directory(None, "dev").touch()

    listed = shell.fails(EXIT_UNREACHABLE, "status").partition("on this machine, add ")[2].strip()

    assert listed == f"--datadir {default_devnet_directory() / 'node0'} (a running devnet on 'dev', no wallet)"


def test_wallet_of_the_devnet_is_found_beside_a_damaged_spec(shell: Shell) -> None:
    node0 = default_devnet_directory() / "node0"
    shell.ok("wallet", "watch", "rent", ADDRESS, "--wallet", "devnet", "--datadir", str(node0))
    data_directory(None, "lab").mkdir()
    (data_directory(None, "lab") / SPEC_FILE).write_text("no TOML")

    result = shell("wallet", "balance", "--wallet", "devnet")

    assert (result.code, result.err) == (0, "Using node0 of the devnet.\n")


def test_missing_wallet_names_the_option_for_another_if_the_command_has_it(shell: Shell) -> None:
    shell("wallet", "watch", "rent", ADDRESS, "--wallet", "shop", "--network", "dev")

    assert "--wallet NAME" in shell.fails(EXIT_FAILURE, "wallet", "address", "--network", "dev")
    assert "--wallet NAME" not in shell.fails(EXIT_FAILURE, "wallet", "password", "typo", "--network", "dev")


def test_list_does_not_deny_wallets_that_it_cannot_read(shell: Shell) -> None:
    data_directory(None, "test").mkdir()
    (data_directory(None, "test") / "wallets").symlink_to("/an unmounted disk/wallets")

    assert "--network test (its wallets cannot be read)" in shell.fails(EXIT_UNREACHABLE, "status")


def test_exit_code_without_a_chain_does_not_depend_on_other_nodes(shell: Shell) -> None:
    assert shell("chain", "export", "x").code == shell("chain", "export", "x", "--datadir", "mine").code == EXIT_USAGE


def test_chosen_directory_gets_no_list(shell: Shell) -> None:
    assert "this machine" not in shell.fails(EXIT_UNREACHABLE, "status", "--datadir", "mine")


def test_half_restored_default_directory_does_not_hide_the_devnet(shell: Shell) -> None:
    data_directory(None, "main").mkdir()
    (data_directory(None, "main") / RESTORE_MARKER).touch()

    assert "a running devnet" in shell.fails(EXIT_UNREACHABLE, "status")


def test_another_chosen_network_gets_no_advice_about_the_devnet(shell: Shell) -> None:
    for line in ("logs", "backup b.tar", "chain export chain.dat", "chain reindex", "miner"):
        assert "a running devnet" not in shell(*line.split(), "--network", "test").err
