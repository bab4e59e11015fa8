"""What a start keeps of the earlier devnet in its directory, and what happens when that directory is deleted."""

import asyncio
import json
import re
import shlex
import shutil
from pathlib import Path

import pytest

from pychain.chain.spec import packaged_spec
from pychain.cli.devnet.start import up as up_command
from pychain.devnet.directory import clear, is_up, running_nodes
from pychain.devnet.errors import DevnetError
from pychain.devnet.network import Devnet, Plan
from pychain.devnet.record import NodeRecord, Record, require_record, write_record
from pychain.system.networks import default_devnet_directory
from tests.cli.run import Shell
from tests.devnet.test_devnet_up import run_devnet
from tests.support.waiting import wait_until

pytestmark = pytest.mark.wide

DEV = packaged_spec("dev")


@pytest.fixture(autouse=True)
def shell(capsys, monkeypatch, tmp_path):
    monkeypatch.setenv("HOME", str(tmp_path))
    monkeypatch.setenv("XDG_DATA_HOME", str(tmp_path))
    monkeypatch.chdir(tmp_path)
    return Shell(capsys)


def up(*options, code=0):
    """Starts a devnet and stops it again. Returns what the command has printed."""
    done = run_devnet("up", "--no-mine", "--transfers", "0", "--for", "0", *options)
    assert done.returncode == code, done.stderr
    return done.stdout + done.stderr


def test_continued_devnet_keeps_its_nodes_network_and_topology(shell):
    up("-n", "2", "--network", "dev", "--topology", "line", "--dir", "net")

    assert "only 1 of 2" in up("-n", "1", "--dir", "net")
    assert shell.ok("devnet", "export", "net.tar.gz", "--dir", "net", "--json").json["nodes"] == 2

    # The advice after an import into the default directory must not replace the devnet.
    advice = shell.ok("devnet", "import", "net.tar.gz").out.partition("devnet up")[2]
    (default_devnet_directory() / "node1/marker").touch()
    up(*shlex.split(advice))
    assert (default_devnet_directory() / "node1/marker").exists()

    up("--dir", "net")
    record = require_record(Path("net"))
    assert (len(record.nodes), record.network, record.topology) == (2, "dev", "line")


def test_advice_for_another_network_works():
    up("-n", "1", "--network", "dev", "--dir", "net")

    error = up("--network", "race", "--dir", "net", code=1)

    assert "--datadir" not in error
    assert "another --dir" in error
    up("--dir", "net", *shlex.split(re.search(r"with (--network .*),", error)[1]))


@pytest.mark.parametrize("fresh", [False, True])
def test_failed_start_changes_nothing(tmp_path, fresh):
    def read_state():
        return sorted(directory.iterdir()), require_record(directory), (directory / "node0/node.key").read_bytes()

    directory = tmp_path / "net"
    up("-n", "1", "--network", "dev", "--dir", "net")
    before = read_state()

    # Without `fresh`, node0 refuses the other network, while node1 stores its genesis block.
    plan = Plan(directory, "race", packaged_spec("race"), 2, options=("--nonsense",) if fresh else ())
    with pytest.raises(DevnetError, match="node0 ended"):
        asyncio.run(Devnet(plan).start(fresh=fresh))

    assert read_state() == before


BROKEN_START = """
from pychain.daemon.daemon import Daemon
from pychain.node import Subprotocol

class Idle(Subprotocol):
    name, messages = "idle", ()

def the_culprit(*arguments, **named):
    raise KeyError("why")

Daemon.__init__ = the_culprit
"""


def test_failed_start_keeps_the_output_that_explains_it():
    Path("broken.py").write_text(BROKEN_START)

    error = up("-n", "1", "--network", "dev", "--plugin", "broken.py", "--dir", "net", code=1)

    assert "node0 ended: KeyError: 'why'" in error
    assert "in the_culprit" in Path(re.search(r"its output is in (.*)", error)[1]).read_text()


@pytest.mark.parametrize("name", ["faucet", "member"])
def test_new_devnet_keeps_any_key_of_a_node(tmp_path, name):
    key = tmp_path / f"node0/{name}.key"
    key.parent.mkdir()
    key.write_text(json.dumps({"format": {"faucet": "pychain-faucet-key", "member": "pychain-member"}[name]}))
    write_record(tmp_path, Record("dev", "line", [NodeRecord("node0")]))

    clear(tmp_path)

    assert key.exists()


def test_new_default_devnet_keeps_only_the_users_own_wallets(shell):
    directory = default_devnet_directory()
    assert run_devnet("up", "-n", "2", "--network", "dev", "--for", "0").returncode == 0  # node0 gets the public wallet
    assert shell("wallet", "create", "--network", "dev", "--datadir", str(directory / "node1")).code == 0
    own = (directory / "node1/wallets/default.json").read_bytes()

    kept = Path(re.search(r"are kept in (.*)", up("-n", "1", "--network", "dev"))[1])

    assert [*directory.rglob("wallets/*.json")] == [kept / "wallets/default.json"]
    assert (kept / "wallets/default.json").read_bytes() == own
    assert "are kept" not in up("-n", "1", "--network", "dev")
    assert [*directory.glob("replaced-*")] == [kept.parent]


def test_deleting_a_detached_devnet_ends_its_processes_even_if_they_are_paused():
    assert run_devnet("up", "-n", "2", "--network", "dev", "--no-mine", "--detach", "--dir", "net").returncode == 0
    record = require_record(Path("net"))
    processes = [record.relay, *(node.process for node in record.nodes)]
    try:
        assert run_devnet("pause", "1", "--dir", "net").returncode == 0
        shutil.rmtree("net")
        wait_until(lambda: not any(process.is_running for process in processes))
    finally:
        for process in processes:
            process.send(9)


def test_owner_of_a_deleted_devnet_leaves_its_successor_alone(tmp_path):
    async def run():
        old, new = (Devnet(Plan(tmp_path / "net", "dev", DEV, 1)) for _ in range(2))
        await old.start()
        shutil.rmtree(tmp_path / "net")
        await new.start()
        try:
            with pytest.raises(DevnetError, match="deleted or replaced"):
                await old.heal()
            await old.stop()

            assert not old.nodes[0].process.is_running
            assert len(running_nodes(tmp_path / "net")) == 1
            assert await new.links() == []
        finally:
            await new.stop()
        assert not is_up(tmp_path / "net")

    asyncio.run(run())


def test_help_says_of_each_option_whether_it_is_kept():
    paragraph = up_command.help.rpartition("\n\n")[2]
    names = [(option.secondary_opts or option.opts)[-1].removeprefix("--") for option in up_command.params]

    # These three have no effect on the nodes of a continued devnet.
    assert [name for name in names if name not in paragraph] == ["no-demo", "datadir", "node-url", "json"]
