"""Reading a closed network needs a login by default, and the node makes a read-only one for its explorer."""

import json
import stat
import tarfile
from contextlib import closing
from http.client import HTTPConnection

import pytest

from pychain.api.http.guard import credential
from pychain.base.errors import ConfigError
from pychain.chain.address import encode_address
from pychain.daemon.datadir import DataDirectory
from pychain.daemon.settings import load_settings
from pychain.wallet.keys import dev_key
from tests.api.node import ApiNode
from tests.api.visitor import SPEC, BrowserClient, ClosedNetworkNode, basic
from tests.cli.run import Shell
from tests.daemon.process import TIMEOUT_S
from tests.support.waiting import wait_until

READS = ("/", "/api/v1/blocks", "/api/v1/members", "/metrics")
ADDRESS = encode_address(SPEC.hrp, dev_key(1).public_key)


@pytest.fixture(scope="module")
def node(tmp_path_factory):
    with ClosedNetworkNode(tmp_path_factory.mktemp("closed") / "node") as started:
        yield started


def shell_of(node, capsys):
    return Shell(capsys, "--datadir", str(node.process.datadir))


def as_reader(node):
    """Returns a client with the login in the node's `.reader`."""
    user, _, password = (node.process.datadir / ".reader").read_text("utf-8").partition(":")
    return BrowserClient(node.base, authorization=basic(user, password))


@pytest.mark.parametrize("path", [*READS, "/api/v1/events"])
def test_read_from_loopback_is_refused_without_a_login(node, path):
    # A proxy that adds no header sends the same request.
    with closing(HTTPConnection(node.base.removeprefix("http://"), timeout=TIMEOUT_S)) as connection:
        connection.request("GET", path)
        assert connection.getresponse().status == 401


def test_cookie_and_reader_allow_every_read(node):
    for client in (BrowserClient(node.base, authorization=node.authorization), as_reader(node)):
        assert [client.get(path).status for path in READS] == [200] * len(READS)


def test_reader_changes_nothing(node):
    reader = as_reader(node)
    key = reader.get("/dev/key", sec_fetch_site="same-origin").json["key"]
    mining = {"jsonrpc": "2.0", "id": 1, "method": "generatetoaddress", "params": [1, ADDRESS]}

    assert "error" in reader.call("stop", path="/rpc").json
    assert "error" in reader.request("POST", "/rpc", mining).json
    assert reader.request("POST", "/dev/rpc", mining, x_pychain_page=key).status == 403
    assert node.call("getblockcount") == 0


def test_explorer_prints_the_login_but_keeps_it_from_the_browsers_arguments(node, capsys, monkeypatch):
    opened = []
    monkeypatch.setattr("webbrowser.open", opened.append)
    shell = shell_of(node, capsys)

    text, facts = shell.ok("explorer", "--open").out, json.loads(shell.ok("explorer", "--json").out)

    assert text == f"{node.base}/\nuser: {facts['user']}\npassword: {facts['password']}\n"
    assert opened == [f"{node.base}/"]
    assert BrowserClient(node.base).get("/", authorization=basic(facts["user"], facts["password"])).status == 200
    assert "`pychain explorer" in shell.ok("status").out


def test_reader_is_private_and_in_no_backup_or_log(node, capsys, tmp_path):
    file = node.process.datadir / ".reader"
    shell_of(node, capsys).ok("backup", str(tmp_path / "backup.tar"))

    assert stat.S_IMODE(file.stat().st_mode) == 0o600
    with tarfile.open(tmp_path / "backup.tar") as archive:
        assert [name for name in archive.getnames() if ".reader" in name] == []
    assert file.read_bytes().partition(b":")[2] not in file.with_name("node.log").read_bytes()


def test_reader_ends_with_the_nodes_process(tmp_path):
    with ClosedNetworkNode(tmp_path / "node") as killed:
        old_login = as_reader(killed).headers

    with ClosedNetworkNode(tmp_path / "node") as node:
        assert BrowserClient(node.base, **old_login).get("/").status == 401
        assert as_reader(node).get("/").status == 200

        node.call("stop")
        wait_until(lambda: not (tmp_path / "node" / ".reader").exists())


@pytest.mark.parametrize(("choice", "status"), [(True, 200), pytest.param(False, 401, marks=pytest.mark.wide)])
def test_operator_who_chose_the_reads_gets_no_reader(tmp_path, capsys, choice, status):
    with ClosedNetworkNode(tmp_path / "node", api_open_reads=choice) as node:
        assert BrowserClient(node.base).get("/api/v1/blocks").status == status
        assert shell_of(node, capsys).ok("explorer").out == f"{node.base}/\n"
        assert "login" not in shell_of(node, capsys).ok("status").out


@pytest.mark.wide
def test_open_network_has_open_reads_and_no_reader(tmp_path):
    with ApiNode(tmp_path / "node") as node:
        assert BrowserClient(node.base).get("/api/v1/blocks").status == 200
        assert not (tmp_path / "node" / ".reader").exists()


@pytest.mark.wide
def test_named_account_reads_with_its_key_alone(tmp_path):
    with ClosedNetworkNode(tmp_path / "node", web=True) as node:
        node.name(anna=dev_key(1))
        phone = BrowserClient(node.base)
        assert phone.get("/api/v1/blocks").status == 401

        phone.log_in(dev_key(1))

        assert phone.get("/api/v1/blocks").status == 200


def test_damaged_reader_is_removed_but_a_users_file_is_not(tmp_path):
    (tmp_path / ".reader").write_bytes(b"\xff\xfe")
    with pytest.raises(ConfigError, match=r"\.reader"):
        DataDirectory(tmp_path)

    (tmp_path / ".lock").touch()  # a node has run here
    DataDirectory(tmp_path).close()

    assert not (tmp_path / ".reader").exists()


@pytest.mark.parametrize("setting", ["api_users", "api_readers"])
def test_readers_name_is_reserved(tmp_path, setting):
    with pytest.raises(ConfigError, match="__reader__"):
        load_settings({"network": "dev", "datadir": str(tmp_path), setting: [f"__reader__:{credential('secret')}"]})
