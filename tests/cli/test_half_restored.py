"""No command uses a directory in which a restore has not finished, and each advises the restore."""

import shutil
from pathlib import Path

import pytest

from pychain.chain.address import encode_address
from pychain.cli.main import cli
from pychain.cli.unused_options import unused_options
from pychain.system.layout import RESTORE_MARKER, RESTORE_STAGE
from pychain.system.networks import data_directory
from pychain.wallet.keys import dev_key
from tests.cli.run import EXIT_FAILURE, EXIT_UNREACHABLE, EXIT_USAGE, Shell
from tests.cli.test_common_options import ARGUMENTS, required_arguments
from tests.cli.test_json_fields import list_commands
from tests.daemon.process import Daemon
from tests.devnet.test_devnet_up import run_devnet
from tests.support.applications import FIRST, write_office_spec
from tests.support.kills import read_tree

ADVICE = "only half restored; run `pychain restore FILE"
ADDRESS = encode_address("dpyc", dev_key(1).public_key)


@pytest.fixture
def shell(capsys: pytest.CaptureFixture[str], tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Shell:
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("PYCHAIN_PASSWORD", "a long password")
    monkeypatch.setenv("PYCHAIN_P2P_PORT", "0")
    monkeypatch.setenv("PYCHAIN_API_PORT", "0")
    return Shell(capsys)


def list_node_commands(**arguments: str) -> list[list[str]]:
    """Returns a line for each command that has a data directory. It may name the files `1` and `registry.py`.

    arguments: for commands that need real input, by their names with underscores.
    """
    Path("1").write_text("1\n")
    Path("registry.py").write_text(FIRST)
    chosen = ARGUMENTS | {"app diff": "registry.py", "app publish": "registry.py", "stamp": "1"}
    chosen |= {name.replace("_", " "): words for name, words in arguments.items()}
    return [
        [*name.split(), *(chosen[name].split() if name in chosen else required_arguments(name))]
        for name in list_commands(cli)
        if "datadir" not in unused_options(name.split())
    ]


def cut_restore(whole: Path, datadir: Path, moved: list[str]) -> None:
    """Leave `datadir` as a restore of `whole` does, if it is killed after it has moved these entries into place."""
    stage = shutil.copytree(whole, datadir / RESTORE_STAGE)
    (datadir / RESTORE_MARKER).write_text("".join(f"{path.name}\0" for path in stage.iterdir()))
    for name in moved:
        (stage / name).rename(datadir / name)


@pytest.mark.wide
def test_every_command_leaves_a_half_restored_directory_alone_and_advises_the_restore(shell, tmp_path) -> None:
    shell.ok("network", "close", "--network", str(write_office_spec(tmp_path)), "--datadir", "old")
    shell("wallet", "create", "--kdf", "interactive", "--datadir", "old")
    draft = ("send", "main", "1", "--offline", "--sequence=0", "--fee=0.1", "--output=draft.json", "--yes")
    joint = ("shared", "create", "joint", "main", "--output=joint.json", "--yes")
    for words in (draft, joint):
        assert shell("wallet", *words, "--datadir", "old").code == 0
    with Daemon(tmp_path / "old").wait_ready() as node:
        shell.ok("backup", "b.tar", "--datadir", "old")
        shell.ok("restore", "b.tar", "--datadir", "whole")
        names = sorted(name for name in read_tree(Path("whole")) if "/" not in name)
        lines = list_node_commands(
            network_create="lab",
            network_join=shell.ok("network", "invite", "anna", "--host", node.p2p, "--datadir", "old").out,
            network_publish="old/spec.toml",
            network_restore="old/network.key",
            wallet_broadcast="draft.json",
            wallet_shared_add="joint.json",
            wallet_sign="draft.json",
        )
        lines.remove(["restore", "1"])
        lines.remove(["verify", "1"])  # it needs a proof, and writes nothing
        assert len(lines) > 60

        for moved in ([], names[: names.index("member.key")], names):
            datadir = tmp_path / f"moved-{len(moved)}"
            cut_restore(Path("whole"), datadir, moved)
            before, faults = read_tree(datadir), []
            for words in lines:
                result = shell(*words, "--datadir", str(datadir))
                if result.code == 0 or ADVICE not in result.out + result.err or read_tree(datadir) != before:
                    faults.append(f"{' '.join(words[:3])}: {result.err}")
            assert not faults, "\n".join(faults)

            shell.ok("restore", "b.tar", "--datadir", str(datadir))
            assert read_tree(datadir) == read_tree(Path("whole"))


@pytest.mark.wide
@pytest.mark.parametrize("place", ["lab", "lab/node0"])
def test_devnet_leaves_a_half_restored_directory_alone(shell: Shell, tmp_path: Path, place: str) -> None:
    up = ("up", "-n", "1", "--network", "dev", "--no-mine", "--for", "0", "--config", "lab.toml", "--dir")
    Path("lab.toml").write_text('log_format = "json"\n')
    assert run_devnet(*up, "old").returncode == 0
    shell.ok("devnet", "export", "old.tar.gz", "--dir", "old")
    cut_restore(Path("old/node0"), Path(place), moved=[])
    cut_restore(Path("old/node0"), Path("old/node1"), moved=["blocks", "state"])
    before, advice = read_tree(Path(place)), f"{ADVICE} --datadir {tmp_path / place}"

    assert advice in shell.fails(EXIT_FAILURE, "devnet", "import", "old.tar.gz", "--dir", "lab")
    assert advice in run_devnet(*up, "lab").stderr
    assert read_tree(Path(place)) == before
    assert ADVICE in shell.fails(EXIT_FAILURE, "devnet", "export", "new.tar.gz", "--dir", "old")


def test_network_whose_spec_is_yet_to_come_is_not_called_unknown(shell: Shell) -> None:
    shell.ok("network", "create", "office", "--datadir", "old")
    cut_restore(Path("old"), data_directory(None, "office"), moved=[])

    assert ADVICE in shell.fails(EXIT_USAGE, "wallet", "address", "--network", "office")
    assert ADVICE in shell.fails(EXIT_FAILURE, "network", "create", "office")


@pytest.mark.parametrize("moved", [[], ["spec.toml"]], ids=["without its spec", "with its spec"])
@pytest.mark.parametrize("line", ["wallet address", "wallet list", "node --mine", "backup b.tar"])
def test_command_without_a_network_advises_the_restore_of_another(shell: Shell, line: str, moved: list[str]) -> None:
    shell.ok("network", "create", "office", "--datadir", "old")
    cut_restore(Path("old"), data_directory(None, "office"), moved)

    forgotten, chosen = shell(*line.split()), shell(*line.split(), "--network", "main")

    assert f"{ADVICE} --network office`" in forgotten.out + forgotten.err
    assert ADVICE not in chosen.out + chosen.err


@pytest.mark.parametrize("command", ["status", "stop", "miner"])
def test_script_still_learns_from_the_exit_code_that_no_node_runs(shell: Shell, command: str) -> None:
    Path("old").mkdir()
    cut_restore(Path("old"), Path("new"), moved=[])

    assert ADVICE in shell.fails(EXIT_UNREACHABLE, command, "--datadir", "new")


def test_half_restored_directory_does_not_disturb_other_networks(shell: Shell) -> None:
    shell.ok("wallet", "watch", "rent", ADDRESS, "--wallet", "shop", "--network", "dev")
    Path("old").mkdir()
    cut_restore(Path("old"), data_directory(None, "test"), moved=[])

    assert "add --network dev" in shell.fails(EXIT_FAILURE, "wallet", "address", "--wallet", "shop")
    assert "devnet up" in shell.fails(EXIT_FAILURE, "wallet", "balance", "--wallet", "devnet")
