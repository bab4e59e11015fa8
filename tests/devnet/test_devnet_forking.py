"""`devnet up` forks its nodes from one process, unless they may run a plugin or a fork is impossible."""

import asyncio
import json
import os
import signal
import site
import subprocess
import sys
import venv
from contextlib import contextmanager
from pathlib import Path

import psutil
import pytest

import pychain
from pychain.chain.spec import packaged_spec, packaged_text, parse_spec
from pychain.client import BlockingClient
from pychain.devnet.config import SharedConfig
from pychain.devnet.fork_server import FORK_SERVER
from pychain.devnet.keys import node_address
from pychain.devnet.network import Devnet, Plan
from pychain.devnet.plugins import may_run_plugins
from pychain.system import forks
from pychain.system.identity import identify
from pychain.system.processes import isolated_python
from tests.devnet.output import read_until
from tests.support.waiting import TIMEOUT_S, wait_until
from tests.support.warm import ColdPopen

DEV = packaged_spec("dev")
UP = "up -n 2 --no-mine --transfers 0"
UNSOUND_RULE = """
from pychain.chain import bits_from_target
from pychain.consensus import RetargetRule

class Unsound(RetargetRule):
    name = "unsound-v1"

    def next_bits(self, spec, branch):
        return bits_from_target(spec.pow_limit - (hash("a") % 2**20 << 232))
"""
AGENT = """
import threading

with open("starts", "a") as starts:
    print("started", file=starts)
threading.Thread(target=threading.Event().wait, daemon=True).start()
"""
only_linux = pytest.mark.linux("forking nodes")


@pytest.fixture(autouse=True)
def _work_in_tmp_path(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


def start_devnet(line, python=sys.executable):
    """Start a command as a user does, because the warm server of these tests would fork every process."""
    command = [python, "-m", "pychain", "devnet", *line.split(), "--dir", "lab"]
    return ColdPopen(command, stdout=subprocess.PIPE, text=True)


@contextmanager
def detached_devnet(options, python=sys.executable):
    """Yields the nodes' descriptions, once no process holds the output of `up` any more."""
    try:
        with start_devnet(f"{UP} --detach --json {options}", python) as up:
            output, _ = up.communicate(timeout=TIMEOUT_S)
        yield json.loads(output)
    finally:
        subprocess.run([sys.executable, "-m", "pychain", "devnet", "down", "--dir", "lab"], check=True)


def is_forked(pid):
    """Returns True if a process has the spare room in its command line that the fork server reserves."""
    return Path(f"/proc/{pid}/cmdline").read_bytes().endswith(b"\0\0")


def own_spec(retarget):
    return packaged_text("dev").replace('name = "dev"', 'name = "own"').replace('"fixed"', f'"{retarget}"')


@only_linux
@pytest.mark.wide
def test_detached_nodes_are_forked_and_have_their_own_secrets():
    with detached_devnet("--network dev") as nodes:
        assert [is_forked(node["pid"]) for node in nodes] == [True, True]
        assert [os.readlink(f"/proc/{node['pid']}/fd/0") for node in nodes] == [os.devnull, os.devnull]
        for name in ("node.key", ".cookie"):
            assert len({Path(node["datadir"], name).read_bytes() for node in nodes}) == 2


@only_linux
@pytest.mark.wide
def test_foreground_devnet_keeps_only_forked_nodes_and_relay_which_end_with_it():
    with start_devnet(f"{UP} --network dev") as up:
        try:
            read_until(up.stdout, "devnet heal")
            children = [identify(child.pid) for child in psutil.Process(up.pid).children(recursive=True)]
            assert [is_forked(child.pid) for child in children] == [True, True, True]
        finally:
            up.send_signal(signal.SIGKILL)

    wait_until(lambda: not any(child.is_running for child in children))


@pytest.mark.wide
def test_rule_that_depends_on_hash_splits_nodes_that_name_it_in_their_own_files(tmp_path):
    Path("rule.py").write_text(UNSOUND_RULE)
    Path("own.toml").write_text(own_spec("unsound-v1"))
    for name in ("node0", "node1"):
        Path("lab", name).mkdir(parents=True)
        Path("lab", name, "pychain.toml").write_text(f"plugins = ['{tmp_path / 'rule.py'}']")

    demanded = set()
    with detached_devnet("--network ./own.toml") as nodes:
        for node in nodes:
            with BlockingClient.connect(datadir=node["datadir"]) as client:
                demanded.add(client.call("getblocktemplate", {"address": node_address(DEV, 0)})["bits"])

    assert len(demanded) == 2


@pytest.mark.wide
@pytest.mark.parametrize("detached", [True, False])
def test_rule_that_depends_on_hash_splits_a_devnet_beside_test_nodes(tmp_path, monkeypatch, request, detached):
    monkeypatch.setattr(subprocess, "Popen", ColdPopen)
    request.addfinalizer(FORK_SERVER.disable)
    FORK_SERVER.enable()  # as the first real network of a test does
    Path("rule.py").write_text(UNSOUND_RULE)
    Path("own.toml").write_text(text := own_spec("unsound-v1"))
    options = ("--plugin", str(tmp_path / "rule.py"))
    devnet = Devnet(Plan(tmp_path / "lab", str(tmp_path / "own.toml"), parse_spec(text), 2, options=options))

    async def fetch_templates():
        await devnet.start(detached=detached)
        try:
            template = {"address": node_address(DEV, 0)}
            return [await node.client.call("getblocktemplate", template) for node in devnet.nodes]
        finally:
            await devnet.stop()

    first, second = asyncio.run(fetch_templates())

    assert first["bits"] != second["bits"]


def test_plugins_are_found_in_the_options_the_config_and_a_named_network(tmp_path):
    plan = Plan(tmp_path, "dev", DEV, 2)

    assert not may_run_plugins(plan, SharedConfig("lab.toml", "/", {"mine_load": 0.5}), 0)
    assert may_run_plugins(plan, SharedConfig("lab.toml", "/", {"plugins": ["/rule.py"]}), 0)
    for options in [("--plugin", "/rule.py"), ("--plugin=/rule.py",), ("--config", "/lab.toml")]:
        assert may_run_plugins(Plan(tmp_path, "dev", DEV, 2, options=options), None, 0)
    assert may_run_plugins(Plan(tmp_path, "own", DEV, 2), None, 0)


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        (own_spec("fixed"), False),
        (own_spec("installed-v1"), True),
        (own_spec("fixed").replace('"most-work"', '"installed-v1"'), True),
        (own_spec("fixed") + '\n[[upgrades.retarget]]\nheight = 9\nrule = "installed-v1"\n', True),
    ],
    ids=["built-in", "retarget", "fork choice", "upgrade"],
)
def test_plugins_are_found_in_a_spec_that_names_an_installed_rule(tmp_path, text, expected):
    assert may_run_plugins(Plan(tmp_path, "/own.toml", parse_spec(text), 2), None, 0) == expected


@pytest.mark.parametrize(
    ("file", "text", "expected"),
    [
        ("pychain.toml", "mine_load = 0.5", False),
        ("pychain.toml", "plugins = ['rule.py']", True),
        ("pychain.toml", "not TOML", True),
        ("manifest.json", "", True),
    ],
)
def test_plugins_are_found_in_the_directory_of_any_node(tmp_path, file, text, expected):
    Path("node1").mkdir()
    Path("node1", file).write_text(text)
    assert may_run_plugins(Plan(tmp_path, "dev", DEV, 2), None, 1) == expected


@only_linux
@pytest.mark.wide
def test_server_that_cannot_fork_is_tried_once(tmp_path):
    """A fork would lose the thread that an agent starts in each Python."""
    venv.create("other", symlinks=True)
    (packages,) = tmp_path.glob("other/lib/*/site-packages")
    folders = [*site.getsitepackages(), str(Path(pychain.__file__).parents[1])]
    (packages / "other.pth").write_text("\n".join([*folders, "import agent"]))
    (packages / "agent.py").write_text(AGENT)

    with detached_devnet("--network dev", tmp_path / "other/bin/python") as nodes:
        assert [is_forked(node["pid"]) for node in nodes] == [False, False]

    assert len(Path("starts").read_text().split()) == 5  # the command, the server, the relay and two nodes


@only_linux
@pytest.mark.wide
def test_process_with_too_many_descriptors_does_not_stop_later_forks(request):
    """The relay of 64 nodes with --api-port holds that many sockets, and starts before the nodes."""
    request.addfinalizer(FORK_SERVER.disable)
    FORK_SERVER.disable()
    FORK_SERVER.enable()
    command = [*isolated_python("pychain"), "--version"]

    with open(os.devnull, "r+b") as null:
        assert FORK_SERVER.fork(command, dict.fromkeys(range(forks.MAX_DESCRIPTORS), null.fileno())) is None
        assert FORK_SERVER.fork(command, dict.fromkeys(range(3), null.fileno())).wait() == 0
