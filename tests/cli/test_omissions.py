"""Commands say what they leave out or override. For correct input, --json gets no such note."""

import json
import sys

import pytest

from tests.cli.members import Member
from tests.cli.payer import fund, mine
from tests.cli.run import Shell
from tests.daemon.process import Daemon
from tests.extras.apps.chain import FILES
from tests.support.ports import reserve_port


@pytest.fixture(scope="module")
def node(tmp_path_factory):
    datadir = tmp_path_factory.mktemp("omissions") / "node"
    with Daemon(datadir, network="dev", apps=[str(FILES / "land.py")]).wait_ready() as daemon:
        yield daemon


@pytest.fixture
def alice(online, capsys, tmp_path, node):
    return Member(capsys, tmp_path / "alice", node)


def test_history_names_its_default_limit(alice, node):
    node.rpc("generatetoaddress", 19, alice.address)
    assert alice("history").err == ""

    node.rpc("generatetoaddress", 2, alice.address)

    assert "--limit" in alice("history").err
    assert alice("history", "--limit", 20).err == ""
    assert alice("history", "--json").err == ""


def test_history_names_its_account_if_it_is_empty_or_on_a_terminal(alice, node, monkeypatch):
    assert alice("history").err == ""

    alice.json("address", "--new", "savings")
    assert "'main'" in alice("history").err
    assert alice("history", "--account", "main").err == ""
    assert alice("history", "--json").err == ""

    fund(node, alice.address, 1)
    assert alice("history").err == ""
    monkeypatch.setattr(sys.stdout, "isatty", lambda: True)
    assert "'main'" in alice("history").err


def test_receipts_name_their_default_limit(online, node, tmp_path):
    rows = tmp_path / "rows.csv"
    rows.write_text("name\n" + "".join(f"guest {number}\n" for number in range(21)))
    online.ok("app", "import", "land", "visit", str(rows), "--dev-key", "1")
    assert "--limit" in online("app", "receipts", "land", "--status", "pending").err

    mine(node)
    node.wait_until(lambda: online.ok("app", "receipts", "land", "--json").json)

    assert "--limit" in online("app", "receipts", "land").err
    online.ok("app", "receipts", "land", "--limit", "20")
    online.ok("app", "receipts", "land", "--status", "failed")


def test_ban_names_the_exception_for_manual_peers(online):
    assert "--connect" in online.ok("peers", "ban", "192.0.2.7").out
    assert online.ok("peers", "ban", "192.0.2.8", "--json").json == {"banned": "192.0.2.8", "hours": 24}


def test_status_says_how_to_run_alone_only_if_the_node_misses_a_peer(online, tmp_path, capsys):
    assert "--connect-only" not in online.ok("status").out

    with Daemon(tmp_path / "node", network="dev", connect=[f"127.0.0.1:{reserve_port()}"]).wait_ready() as cut_off:
        cut_off.wait_until(lambda: cut_off.rpc("getblockchaininfo")["peer_outage"])
        shell = Shell(capsys, "--datadir", str(cut_off.datadir))

        assert "--connect-only" in shell.ok("status").out
        assert "--connect-only" not in shell.ok("status", "--json").out


@pytest.mark.parametrize(("flags", "warnings"), [({"web": False}, 1), pytest.param({}, 0, marks=pytest.mark.wide)])
def test_node_logs_that_web_dir_overrides_no_web(tmp_path, flags, warnings):
    site = tmp_path / "site"
    site.mkdir()
    (site / "index.html").write_text("<p>Hello")

    with Daemon(tmp_path / "node", network="dev", web_dir=str(site), log_format="json", **flags).wait_ready() as node:
        assert node.stop() == 0

    assert node.log.count("--no-web") == warnings
    assert all(json.loads(line) for line in node.log.splitlines())
