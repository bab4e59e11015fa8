"""--node-url and its variables: which node a command reaches, where the login goes, and the errors."""

import base64
import io
import json
import os
import shutil
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from pychain.api.names import all_methods
from pychain.chain.spec import packaged_text
from pychain.cli.rpc import is_read_only
from tests.cli.payer import PAYEE
from tests.cli.run import EXIT_FAILURE, EXIT_UNREACHABLE, EXIT_USAGE, Shell
from tests.cli.stand_in import RefusalError, Respond, login_of, relay, serve, url_of
from tests.daemon.process import Daemon, DaemonProcess
from tests.support.ports import reserve_port
from tests.support.waiting import wait_until

URL, LOGIN, CERTIFICATE = "PYCHAIN_NODE_URL", "PYCHAIN_NODE_LOGIN", "PYCHAIN_NODE_CERTIFICATE"


@pytest.fixture(scope="module")
def far(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Daemon]:
    with Daemon(tmp_path_factory.mktemp("far") / "node", network="dev", api_tls_port=0).wait_ready() as daemon:
        daemon.rpc("generatetoaddress", 3, PAYEE)
        yield daemon


@pytest.fixture
def shell(far: Daemon, capsys: pytest.CaptureFixture[str], tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Shell:
    """A shell on another machine, which has only the login of `far`."""
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv(LOGIN, login_of(far))
    return Shell(capsys)


def tls_url_of(node: Daemon) -> str:
    assert node.ready is not None
    url: str = node.ready["api_tls"]
    return url


# --- reading


@pytest.mark.parametrize(
    "line", ["chain block 2 --transactions", "chain tips", "mempool", "peers ban", "getblockcount"]
)
def test_reading_gives_the_local_answer_and_writes_no_file(
    shell: Shell, far: Daemon, line: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    local = shell.ok(*line.split(), "--datadir", str(far.datadir)).out
    monkeypatch.setenv(URL, url_of(far))

    assert shell.ok(*line.split()).out == local
    assert list(tmp_path.iterdir()) == []


def test_status_names_its_node_and_no_local_directory(shell: Shell, far: Daemon) -> None:
    local = shell.ok("status", "--json", "--datadir", str(far.datadir)).json

    assert shell.ok("status", "--json", "--node-url", url_of(far)).json == local | {"datadir": None}
    assert shell.ok("--node-url", url_of(far), "status").out.split()[:2] == ["node", f"{url_of(far)}/"]


def test_advice_keeps_the_url_or_points_to_the_nodes_machine(shell: Shell, far: Daemon) -> None:
    with relay(far, addnode=lambda _: None) as node:
        assert (
            f"`pychain peers add HOST:PORT --node-url {node.url}`" in shell("peers", "list", "--node-url", node.url).out
        )
        added = shell.ok("peers", "add", "127.0.0.1:1", "--once", "--node-url", node.url)
    assert "`pychain logs` on the node's machine" in added.out


def test_read_only_methods_are_recognised_without_their_table() -> None:
    assert {name: is_read_only(name) for name in all_methods()} == {
        name: method.read_only for name, method in all_methods().items()
    }
    assert not is_read_only("getfromplugin")


# --- the right node


@pytest.mark.parametrize("line", ["status", "rpc stop", "peers ban 203.0.113.7", "mine", f"faucet {PAYEE}"])
def test_variable_is_refused_beside_a_running_node(
    shell: Shell, far: Daemon, node: Daemon, line: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("PYCHAIN_DATADIR", str(node.datadir))
    with relay(far) as other:
        monkeypatch.setenv(URL, other.url)
        assert URL in shell.fails(EXIT_USAGE, *line.split())
    assert other.calls == []


def test_option_wins_over_the_variable_and_a_running_node(
    shell: Shell, far: Daemon, node: Daemon, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv(URL, url_of(node))
    line = "getbestblockhash", "--datadir", str(node.datadir)

    assert shell.ok(*line, "--node-url", url_of(far)).out.strip() == far.tip != node.tip
    assert "--node-url" in shell.fails(EXIT_USAGE, *line, "--node-url", "")


def test_variable_is_refused_if_datadir_names_a_stopped_node(
    shell: Shell, far: Daemon, monkeypatch: pytest.MonkeyPatch
) -> None:
    Path("stopped/state").mkdir(parents=True)
    with relay(far) as other:
        monkeypatch.setenv(URL, other.url)
        assert URL in shell.fails(EXIT_USAGE, "rpc", "stop", "--network", "dev", "--datadir", "stopped")
    assert other.calls == []


@pytest.mark.parametrize(
    "line", ["rpc stop", "rpc getfromplugin", "peers ban 203.0.113.7", "peers add 127.0.0.1:1", "console"]
)
def test_variable_changes_no_node_on_an_unselected_network(
    shell: Shell, far: Daemon, line: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    with relay(far) as other:
        monkeypatch.setenv(URL, other.url)
        assert "is on 'dev', not on 'main'" in shell.fails(EXIT_USAGE, *line.split())
    assert other.methods == {"getblockchaininfo"}


def test_option_changes_its_node_unless_another_network_is_selected(shell: Shell, far: Daemon) -> None:
    ban = "peers", "ban", "203.0.113.7", "--node-url", url_of(far)

    assert "not on 'test'" in shell.fails(EXIT_USAGE, *ban, "--network", "test")
    assert far.rpc("listbanned") == []

    shell.ok(*ban)
    assert len(far.rpc("listbanned")) == 1
    shell.ok(*ban, "--lift")


def test_another_chain_with_the_same_name_is_refused(shell: Shell, far: Daemon) -> None:
    Path("dev.toml").write_text(packaged_text("dev").replace('message = "', 'message = "another '))

    error = shell.fails(EXIT_USAGE, "status", "--network", "./dev.toml", "--node-url", url_of(far))

    assert far.rpc("getblockhash", 0) in error


@pytest.mark.wide
def test_node_and_its_notify_commands_do_not_get_the_variables(far: Daemon, shell: Shell, tmp_path: Path) -> None:
    hook = f"env > {tmp_path}/part && mv {tmp_path}/part {tmp_path}/variables"
    options = ["--network=dev", "--datadir=own", "--p2p-port=0", "--api-port=0", f"--blocknotify={hook}"]
    command, variables = [sys.executable, "-m", "pychain", "node", *options], os.environ | {URL: url_of(far)}

    with DaemonProcess(tmp_path / "own", command, env=variables).wait_ready() as own:
        own.rpc("generatetoaddress", 1, PAYEE)
        wait_until(Path("variables").exists, "the notify command has not run")
        assert own.stop() == 0

    assert "PYCHAIN_NODE_" not in Path("variables").read_text() + own.log


# --- the login


def test_https_trusts_only_the_given_certificate(shell: Shell, far: Daemon, monkeypatch: pytest.MonkeyPatch) -> None:
    line = "getblockcount", "--node-url", tls_url_of(far)
    assert CERTIFICATE in shell.fails(EXIT_UNREACHABLE, *line)

    monkeypatch.setenv(CERTIFICATE, "node.crt")
    assert f"{CERTIFICATE}: " in shell.fails(EXIT_USAGE, *line)

    Path("node.crt").write_text("-----BEGIN CERTIFICATE-----\nAAAA\n-----END CERTIFICATE-----\n")
    assert f"another certificate than the one in {CERTIFICATE}" in shell.fails(EXIT_UNREACHABLE, *line)

    shutil.copy(far.datadir / "api.crt", "node.crt")
    assert shell.ok(*line).out == "3\n"
    assert "https" in shell.fails(EXIT_USAGE, "getblockcount", "--node-url", url_of(far))


@pytest.mark.parametrize(
    "host", ["192.0.2.1", "[2001:db8::1]", "node.example", "127.0.0.1.example", "localhost.example"]
)
def test_plain_http_to_another_machine_is_refused_before_connecting(
    shell: Shell, host: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("pychain.client.transport.connect", lambda *_: pytest.fail("it connects"))

    assert "clear text" in shell.fails(EXIT_USAGE, "status", "--node-url", f"http://{host}:30701")


def test_login_follows_no_redirect_and_passes_no_proxy(
    shell: Shell, far: Daemon, monkeypatch: pytest.MonkeyPatch
) -> None:
    with relay(far) as other, serve(lambda *_: (307, {"Location": f"{other.url}/rpc"}, b"")) as url:
        monkeypatch.setenv("no_proxy", "")
        for name in ("http_proxy", "HTTP_PROXY", "all_proxy"):
            monkeypatch.setenv(name, other.url)

        assert "HTTP status 307" in shell.fails(EXIT_UNREACHABLE, "status", "--node-url", url)
    assert other.calls == []


@pytest.mark.parametrize("output", [[], ["--json"]])
@pytest.mark.parametrize(
    "line",
    [
        "status --node-url URL",
        "wallet balance --node-url=URL",
        "stop --node-url URL",
        "URL status",
        "status URL",
        "chain block URL",
        "wallet send URL 1",
    ],
)
def test_password_in_a_url_is_refused_and_not_shown(shell: Shell, line: str, output: list[str]) -> None:
    result = shell(*line.replace("URL", "https://anna:correct-horse-battery-staple@127.0.0.1:1").split(), *output)

    assert result.code == EXIT_USAGE
    assert "correct" not in result.out + result.err


def repeat_login(status: int) -> Respond:
    """Returns a server that answers with the request's Authorization header, also decoded, as a JSON-RPC error."""

    def respond(request: Any, body: bytes) -> tuple[int, dict[str, str], bytes]:
        header = request.headers["Authorization"]
        error = {"code": -1, "message": f"{header} {base64.b64decode(header.split()[1]).decode()}"}
        return status, {}, json.dumps({"id": 0, "error": error}).encode()

    return respond


@pytest.mark.parametrize("output", [[], ["--json"]])
@pytest.mark.parametrize("status", [200, 403, 500])
def test_password_that_a_server_repeats_is_not_shown(
    shell: Shell, status: int, output: list[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv(LOGIN, "anna:correct-horse")
    with serve(repeat_login(status)) as url:
        result = shell("status", "--node-url", url, *output)

    assert result.code != 0
    assert "correct-horse" not in result.err
    assert base64.b64encode(b"anna:correct-horse").decode() not in result.err


def test_console_does_not_show_a_password_that_the_node_repeats(
    shell: Shell, far: Daemon, monkeypatch: pytest.MonkeyPatch
) -> None:
    def repeat(_: Any) -> None:
        raise RefusalError(f"this is not for {login_of(far)}")

    monkeypatch.setattr("sys.stdin", io.StringIO("node.getbestblockhash()\n"))
    with relay(far, getbestblockhash=repeat) as node:
        error = shell("console", "--node-url", node.url).err

    assert "RefusedError: (text with the login, not shown)" in error
    assert login_of(far).partition(":")[2] not in error


# --- errors


@pytest.mark.parametrize(("login", "code"), [("", EXIT_USAGE), ("no-colon", EXIT_USAGE), ("anna:wrong", EXIT_FAILURE)])
def test_missing_or_wrong_login_names_its_variable(
    shell: Shell, far: Daemon, login: str, code: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv(LOGIN, login)

    assert LOGIN in shell.fails(code, "status", "--node-url", url_of(far))


@pytest.mark.parametrize(
    "url", ["127.0.0.1:1", "ftp://127.0.0.1", "https://", "https://127.0.0.1:port", "https://[::1"]
)
def test_invalid_url_names_its_variable(shell: Shell, url: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv(URL, url)

    assert f"{URL} is not a URL" in shell.fails(EXIT_USAGE, "status")


def test_unreachable_node_is_named(shell: Shell) -> None:
    address = f"127.0.0.1:{reserve_port()}"

    assert address in shell.fails(EXIT_UNREACHABLE, "status", "--node-url", f"http://{address}")


def test_wrong_port_of_a_node_is_explained(shell: Shell, far: Daemon) -> None:
    plain_as_tls, tls_as_plain = url_of(far).replace("http", "https"), tls_url_of(far).replace("https", "http")

    assert "api_tls_port" in shell.fails(EXIT_UNREACHABLE, "status", "--node-url", plain_as_tls)
    assert "api_port" in shell.fails(EXIT_UNREACHABLE, "status", "--node-url", tls_as_plain)
    assert "Remove the path" in shell.fails(EXIT_UNREACHABLE, "status", "--node-url", f"{url_of(far)}/api/v1")


@pytest.mark.parametrize(
    ("status", "body"),
    [
        (200, b"<html>Welcome</html>"),
        (404, b"<html>Not found</html>"),
        (200, b'{"id": 0, "error": {"code": -32601, "message": "the method does not exist"}}'),
        (200, b'{"id": 0, "result": {"chain": "main", "blocks": 900000}}'),
    ],
)
def test_server_that_is_no_node_gets_one_message(shell: Shell, status: int, body: bytes) -> None:
    with serve(lambda *_: (status, {}, body)) as url:
        error = shell.fails(EXIT_UNREACHABLE, "getblockcount", "--node-url", url)

    assert error == f"pychain: no pychain node answers at {url}/ (HTTP status {status})\n"
