"""The `network` commands follow the data directory's settings for the proxy and the peer port."""

from importlib import import_module

import pytest

from pychain.system.networks import data_directory
from tests.cli.run import Shell
from tests.daemon.process import Daemon
from tests.support.socks import SocksServer

SPEC_PORT = 24000


@pytest.fixture
def shell(capsys, tmp_path, monkeypatch):
    """A shell whose working directory has the folder `admin`, with the closed network `office`."""
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(import_module("pychain.cli.network.show"), "reachable_host", lambda _: "127.0.0.1")
    shell = Shell(capsys)
    shell.ok("network", "create", "office", "--port", str(SPEC_PORT), "--datadir", "admin")
    return shell


@pytest.fixture
def admin(shell, tmp_path):
    with Daemon(tmp_path / "admin").wait_ready() as node:
        yield node


@pytest.fixture
def proxy(admin):
    """A proxy that reaches only the administrator's node."""
    host, port = admin.p2p.split(":")
    with SocksServer({(f"[{host}]", int(port)): (host, int(port))}) as server:
        yield server


@pytest.fixture(params=["join", pytest.param("restore", marks=pytest.mark.wide)])
def connecting_command(request, shell, admin):
    """The words of a command that fetches the manifest from the administrator's node."""
    if request.param == "restore":
        return ["network", "restore", "admin/network.key", "--host", admin.p2p]
    invitation = shell.ok("network", "invite", "anna", "--datadir", "admin").out.strip()
    return ["network", "join", invitation]


def configure(datadir, text):
    datadir.mkdir(parents=True, exist_ok=True)
    (datadir / "pychain.toml").write_text(text)


@pytest.mark.parametrize("selector", ["--datadir", "--config", "--network", "PYCHAIN_DATADIR"])
def test_connecting_command_follows_the_chosen_directory(shell, connecting_command, proxy, monkeypatch, selector):
    datadir = data_directory(None, "office")
    configure(datadir, f'proxy = "{proxy.url}"\np2p_port = 25555\n')
    if selector == "PYCHAIN_DATADIR":
        monkeypatch.setenv(selector, str(datadir))
    else:
        values = {"--datadir": datadir, "--config": datadir / "pychain.toml", "--network": "office"}
        connecting_command += [selector, str(values[selector])]

    result = shell.ok(*connecting_command, "--json")

    assert proxy.requests
    assert result.json["address"] == "127.0.0.1:25555"


def test_connecting_command_ignores_the_proxy_of_another_network(shell, connecting_command, proxy, monkeypatch):
    configure(data_directory(None, "dev"), f'proxy = "{proxy.url}"\n')
    monkeypatch.setenv("PYCHAIN_NETWORK", "dev")

    shell.ok(*connecting_command)

    assert proxy.requests == []


@pytest.mark.parametrize(("setting", "port"), [("p2p_port = 25555", 25555), ("p2p_port = 0", SPEC_PORT)])
def test_commands_name_the_configured_port_of_a_stopped_node(shell, tmp_path, monkeypatch, setting, port):
    configure(tmp_path / "admin", setting)
    monkeypatch.setenv("PYCHAIN_DATADIR", "admin")

    assert f"@127.0.0.1:{port}/" in shell.ok("network", "invite", "anna").out
    assert f"@localhost:{port}/" in shell.ok("network", "invite", "anna", "--host", "localhost").out
    assert shell.ok("network", "show", "--json").json["address"] == f"127.0.0.1:{port}"


def test_port_of_a_running_node_overrides_the_setting(shell, admin):
    configure(admin.datadir, "p2p_port = 25555")

    assert shell.ok("network", "show", "--datadir", "admin", "--json").json["address"] == admin.p2p


def test_invalid_setting_does_not_fail_a_finished_change(shell, monkeypatch):
    monkeypatch.setenv("PYCHAIN_P2P_PORT", "high")

    result = shell("network", "create", "lab", "--json")

    assert result.code == 0
    assert result.json["network"] == "lab"
    assert "PYCHAIN_P2P_PORT" in result.err


def test_invitation_to_a_node_that_accepts_no_peers_warns(shell, tmp_path):
    configure(tmp_path / "admin", 'proxy = "socks5://127.0.0.1:9050"')

    result = shell("network", "invite", "anna", "--datadir", "admin")

    assert result.code == 0
    assert "`listen`" in result.err
    shell.ok("network", "invite", "anna", "--host", "localhost", "--datadir", "admin")


@pytest.mark.wide
def test_invitation_warns_if_a_flag_keeps_the_running_node_from_listening(shell, tmp_path):
    with SocksServer({}) as proxy, Daemon(tmp_path / "admin", proxy=proxy.url, listen=None).wait_ready():
        result = shell("network", "invite", "anna", "--datadir", "admin")

    assert result.code == 0
    assert "`listen`" in result.err


@pytest.mark.wide
def test_invitation_follows_the_settings_after_the_node_was_killed(shell, admin):
    admin.kill()
    configure(admin.datadir, "listen = []\np2p_port = 25555")

    result = shell("network", "invite", "anna", "--datadir", "admin")

    assert "@127.0.0.1:25555/" in result.out
    assert "`listen`" in result.err
