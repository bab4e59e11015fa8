"""Root executes no code from another user's data directory."""

import os
import shutil
import subprocess
import sys
import sysconfig
import tempfile
from collections.abc import Iterator
from pathlib import Path

import pytest

import pychain
from pychain import NodeError
from pychain.chain.address import encode_address
from pychain.daemon.settings import load_settings
from pychain.wallet.keys import dev_key
from tests.cli.run import Shell
from tests.daemon.process import Daemon, DaemonProcess
from tests.daemon.threaded import threaded_node
from tests.support.applications import FIRST, SECOND, write_office_spec
from tests.support.users import require_other_users
from tests.support.waiting import wait_until

pytestmark = pytest.mark.wide

SERVICE = 4321
PYCHAIN = ("venv/bin/python", "-m", "pychain")
NODE = ("--datadir", "node")
WITHOUT_FACCESSAT2 = ("strace", "-qq", "-o", "/dev/null", "-e", "inject=faccessat2:error=ENOSYS")
"""Imitates Linux before 5.8."""
RULE = """
from pychain.consensus import RetargetRule

class Own(RetargetRule):
    name = "own-v1"

    def next_bits(self, spec, branch):
        return spec.genesis_bits
"""


@pytest.fixture
def shell(capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch) -> Iterator[Shell]:
    """Yields a shell beside a closed network's directory `node`, and the file `users`, which anyone can write."""
    require_other_users()
    # Only root can enter `tmp_path`.
    with tempfile.TemporaryDirectory(dir="/tmp") as directory, monkeypatch.context() as patch:
        patch.chdir(directory)
        Path().chmod(0o755)
        make_shared_python()
        Path("users").touch()
        Path("users").chmod(0o666)
        shell = Shell(capsys)
        shell.ok("network", "close", "--network", str(write_office_spec(Path.cwd())), *NODE)
        yield shell


def make_shared_python() -> None:
    """Create an environment with this one's packages, whose Python is not behind a link in root's home directory."""
    subprocess.run([os.path.realpath(sys.executable), "-m", "venv", "--without-pip", "venv"], check=True)
    (packages,) = Path("venv").glob("lib/*/site-packages")
    (packages / "tests.pth").write_text(f"import site; site.addsitedir({sysconfig.get_path('purelib')!r})\n")
    try:
        subprocess.run([*PYCHAIN, "--version"], user=SERVICE, group=SERVICE, extra_groups=(), check=True)
    except PermissionError, subprocess.CalledProcessError:
        pytest.skip("other users cannot read this installation")


def start_node(*options: str) -> DaemonProcess:
    ports = ("--listen", "127.0.0.1", "--p2p-port", "0", "--api-port", "0")
    return DaemonProcess(Path("node").absolute(), [*PYCHAIN, "node", *NODE, *ports, "--allow-slow", *options])


def write_code(path: str, source: str) -> None:
    """Write a file that adds the user and the groups with which it runs to `users`."""
    ids = "os.geteuid(), os.getegid(), *os.getgroups()"
    record = f"import os\nwith open({os.path.abspath('users')!r}, 'a') as file:\n    print({ids}, file=file)\n"
    Path(path).write_text(f"{source}\n{record}")


def give_away(directory: str = "node") -> None:
    """Give a directory to the service, but keep root's group, and forget who has run code so far."""
    subprocess.run(["chown", "-R", str(SERVICE), directory], check=True)
    Path("users").write_text("")


def read_users() -> set[int]:
    return set(map(int, Path("users").read_text().split()))


def payee() -> str:
    return encode_address(load_settings({"datadir": "node"}).spec.hrp, dev_key(0).public_key)


@pytest.mark.parametrize(
    "command", ["publish new.py --no-check", "publish new.py --no-check --height 1 --rewrite", "diff new.py"]
)
def test_app_commands_run_the_nodes_versions_as_its_user(shell: Shell, command: str) -> None:
    write_code("old.py", FIRST)
    Path("new.py").write_text(SECOND)
    with Daemon(Path("node").absolute(), published_apps=True).wait_ready() as node:
        assert shell("app", "publish", "old.py", "--no-check", *NODE).code == 0
        node.rpc("generatetoaddress", 1, payee())
        wait_until(lambda: [app["state"] for app in node.rpc("listapps")] == ["ready"])
        give_away()

        result = subprocess.run([*PYCHAIN, "app", *command.split(), *NODE], capture_output=True, text=True, check=False)

    assert "Published" in result.stdout or "Compared 1 block" in result.stdout, result
    assert read_users() == {SERVICE}


@pytest.mark.parametrize(
    "command", ["app publish node/own.py", "app check node/own.py", "chain reindex --plugin node/own.py"]
)
def test_commands_refuse_a_file_in_the_directory(shell: Shell, command: str) -> None:
    write_code("node/own.py", FIRST if "app" in command else RULE)
    with threaded_node(Path("node").absolute()):
        pass
    give_away()

    result = subprocess.run([*PYCHAIN, *command.split(), *NODE], capture_output=True, text=True, check=False)

    assert "only root can write" in result.stderr
    assert read_users() == set()


@pytest.mark.parametrize("source", ["plugins", "apps", "blocknotify", "--published-apps", "--app", "--plugin"])
def test_node_with_code_from_the_directory_runs_as_its_user(shell: Shell, source: str) -> None:
    write_code("node/own.py", RULE if "plugin" in source else FIRST)
    options = []
    if source == "blocknotify":
        Path("node/pychain.toml").write_text(f'blocknotify = "id -u >> {os.path.abspath("users")}"')
    elif source == "--published-apps":
        with threaded_node(Path("node").absolute()):
            assert shell("app", "publish", "node/own.py", "--no-check", *NODE).code == 0
        options = [source]
    elif source.startswith("--"):
        options = [source, "node/own.py"]
    else:
        Path("node/pychain.toml").write_text(f'{source} = ["own.py"]')
    give_away()

    with start_node(*options).wait_ready() as node:
        node.rpc("generatetoaddress", 1, payee())
        assert wait_until(read_users) == {SERVICE}
        assert node.stop() == 0


def test_node_runs_roots_own_command_as_root(shell: Shell) -> None:
    give_away()
    with start_node("--blocknotify", f"id -u >> {os.path.abspath('users')}").wait_ready() as node:
        node.rpc("generatetoaddress", 1, payee())
        assert wait_until(read_users) == {0}


@pytest.mark.parametrize("obstacle", ["hidden", "shared"])
def test_node_refuses_the_code_if_it_cannot_become_a_user(shell: Shell, obstacle: str) -> None:
    write_code("node/own.py", RULE)
    Path("node/pychain.toml").write_text('plugins = ["own.py"]')
    if obstacle == "hidden":
        give_away()
        Path().chmod(0o700)
    else:
        Path("node").chmod(0o777)

    with start_node() as node:
        wait_until(lambda: node.ready or "root does not execute" in node.log)
    assert read_users() == set()


@pytest.mark.parametrize(
    "wrapper",
    [
        pytest.param((), id="plain"),
        pytest.param(WITHOUT_FACCESSAT2, id="old-kernel", marks=pytest.mark.needs("strace")),
    ],
)
def test_node_refuses_in_one_line_if_the_user_cannot_read_the_installation(
    shell: Shell, wrapper: tuple[str, ...], tmp_path: Path
) -> None:
    write_code("node/own.py", RULE)
    Path("node/pychain.toml").write_text('plugins = ["own.py"]')
    give_away()
    shutil.copytree(Path(pychain.__file__).parent, tmp_path / "pychain")  # Only root can enter `tmp_path`.
    environment = os.environ | {"PYTHONPATH": str(tmp_path)}

    command = [*wrapper, *PYCHAIN, "node", *NODE]
    result = subprocess.run(command, env=environment, capture_output=True, text=True, check=False)

    assert (result.returncode, result.stderr.count("\n")) == (2, 1), result.stderr
    assert f"who cannot read {tmp_path}" in result.stderr
    assert read_users() == set()


def test_node_cannot_become_root_again(shell: Shell) -> None:
    write_code("node/own.py", f"{RULE}\nimport os\nassert os.getresuid() == ({SERVICE},) * 3")
    Path("node/pychain.toml").write_text('plugins = ["own.py"]')
    give_away()

    with start_node().wait_ready():
        assert read_users() == {SERVICE}


def test_node_runs_roots_code_in_a_directory_that_roots_group_can_write(shell: Shell) -> None:
    write_code("node/own.py", RULE)
    Path("node/pychain.toml").write_text('plugins = ["own.py"]')
    for path in ("node", "node/own.py", "node/pychain.toml"):
        Path(path).chmod(0o775)

    with start_node().wait_ready():
        assert read_users() == {0}


def test_roots_group_is_not_trusted_where_a_service_has_run_through_it(shell: Shell) -> None:
    Path("node/pychain.toml").write_text('blocknotify = "true"')
    Path("node/.lock").touch()
    os.chown("node/.lock", SERVICE, 0)
    for path in ("node", "node/pychain.toml"):
        Path(path).chmod(0o775)

    with pytest.raises(NodeError, match="blocknotify"), threaded_node(Path("node").absolute()):
        pass


@pytest.mark.parametrize("changeable", ["node", "node/pychain.toml", "node/own.py"])
def test_node_in_roots_directory_refuses_code_that_another_user_can_change(shell: Shell, changeable: str) -> None:
    write_code("node/own.py", RULE)
    Path("node/pychain.toml").write_text('plugins = ["own.py:Own"]')
    if changeable == "node":
        Path("node").chmod(0o777)
    else:
        give_away(changeable)

    with start_node() as node:
        wait_until(lambda: node.ready or "root does not execute" in node.log)
        assert "chmod go-w" in node.log
    assert read_users() == set()


@pytest.mark.parametrize("file", ["own.py", "node/own.py"])
def test_app_check_needs_no_known_network(shell: Shell, monkeypatch: pytest.MonkeyPatch, file: str) -> None:
    Path(file).write_text(FIRST)
    give_away()
    monkeypatch.setenv("PYCHAIN_NETWORK", "gone.toml")

    result = shell("app", "check", file, *NODE)

    assert result.code == 0 if file == "own.py" else "only root can write" in result.err


def test_embedded_node_refuses_code_from_the_directory(shell: Shell) -> None:
    Path("node/pychain.toml").write_text('blocknotify = "true"')
    give_away()

    with pytest.raises(NodeError, match="blocknotify"), threaded_node(Path("node").absolute()):
        pass


@pytest.mark.parametrize("source", ["record", "settings"])
def test_devnet_starts_no_node_with_code_that_another_user_can_name(shell: Shell, source: str) -> None:
    Path("nodes.toml").write_text(f'blocknotify = "id -u >> {os.path.abspath("users")}"')
    options = ("--no-mine", "--detach", "--dir", "lab")
    config = ("--config", "nodes.toml") if source == "record" else ()
    # This command needs a process of its own, because its detached children outlive it.
    first = [sys.executable, "-m", "pychain", "devnet", "up", "-n", "1", "--network", "dev", *options, *config]
    subprocess.run(first, check=True)
    assert shell("devnet", "down", "--dir", "lab").code == 0
    if source == "record":
        os.chown("lab", SERVICE, SERVICE)
    else:
        shutil.copy("nodes.toml", "lab/node0/pychain.toml")
        give_away("lab/node0")

    result = shell("devnet", "up", *options)
    shell("devnet", "down", "--dir", "lab")

    assert (result.code, "names blocknotify" in result.err) == (1, True)


def test_devnet_in_a_users_directory_runs_what_root_names_but_not_what_it_reads_back(shell: Shell) -> None:
    Path("shop.py").write_text(FIRST)
    Path("nodes.toml").write_text('blocknotify = "true"')
    Path("lab").mkdir()
    give_away("lab")
    options = ("--no-mine", "--detach", "--dir", "lab", "--app", "shop.py", "--config", "nodes.toml")

    try:
        subprocess.run([*PYCHAIN, "devnet", "up", "-n", "1", "--network", "dev", *options], check=True)
        result = shell("devnet", "restart", "0", "--dir", "lab")
    finally:
        shell("devnet", "down", "--dir", "lab")

    assert (result.code, "devnet.json names --app" in result.err) == (1, True)


@pytest.mark.parametrize("option", ["--app lab/shop.py", "--config lab/nodes.toml", "--config shop.toml"])
def test_devnet_refuses_code_in_a_users_directory(shell: Shell, option: str) -> None:
    Path("lab").mkdir()
    write_code("lab/shop.py", FIRST)
    Path("lab/nodes.toml").write_text('blocknotify = "true"')
    Path("shop.toml").write_text('apps = ["lab/shop.py"]')
    give_away("lab")

    result = shell("devnet", "up", "-n", "1", "--network", "dev", "--for", "0", "--dir", "lab", *option.split())

    assert (result.code, "another user can change" in result.err, read_users()) == (1, True, set())
