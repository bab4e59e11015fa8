"""Every command works by URL, or refuses a URL, or is known to need no node."""

import io
import os
import shutil
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import click
import pytest

from pychain.chain.address import encode_address
from pychain.chain.spec import packaged_text
from pychain.chain.transaction import decode_transfer
from pychain.cli.context import Context
from pychain.cli.main import cli, run
from pychain.wallet.keys import dev_key
from tests.cli.payer import PASSWORD, PAYEE, SPEC
from tests.cli.run import Shell
from tests.cli.stand_in import login_of, relay, url_of
from tests.cli.test_json_fields import list_commands
from tests.daemon.process import Daemon

BALLOT = Path(__file__).parents[2] / "examples" / "ballot" / "ballot.py"
TOUR = """
status
explorer --no-open
console
rpc getblockcount
network members
peers list
peers ban 203.0.113.7
peers add 127.0.0.1:1 --once
faucet main 10
mine 2
wallet address --new rent
wallet balance
wallet send rent 1
wallet bump TXID
chain tx TXID
mempool
wallet history
wallet send rent 2 --offline --output payment.json
wallet sign payment.json --yes
wallet broadcast payment.json
wallet shared create joint main rent --publish
wallet shared add joint.json --yes
wallet shared show joint
wallet restore again --mnemonic-file phrase.txt --kdf interactive
app call ballot open poll=lunch options=["soup"]
app import ballot admit voters.csv
stamp voters.csv --no-wait --json
mine
stamp voters.csv --txid TXID
verify voters.csv
app list
app show ballot
app view ballot result poll=lunch
app table ballot may_vote --names
app receipts ballot
chain info
chain block tip
chain tips
chain verify
""".strip().splitlines()
"""A line for each command that works by URL. TXID stands for the last transfer that was sent."""
WITHOUT_NODE = (
    *("wallet create", "wallet list", "wallet contacts", "wallet import", "wallet watch", "wallet backup"),
    *("wallet export", "wallet password", "wallet unlock", "wallet lock"),
    *("app new", "app check", "rpc-auth", "sim", "bench", "completion", "version"),
)
"""The commands and groups that use no node. They ignore the variable, and warn of the option."""
WITH_OWN_NODES = ("node", "devnet", "miner")
"""They ignore the variable, and refuse the option."""


def is_among(name: str, lines: tuple[str, ...] | list[str]) -> bool:
    """Returns True if one of the lines is the command's group, or runs the command."""
    return any(f"{name} ".startswith(f"{line} ") or f"{line} ".startswith(f"{name} ") for line in lines)


@pytest.fixture
def server(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Daemon]:
    """The node of a closed development network, whose spec is in the working directory."""
    monkeypatch.chdir(tmp_path)
    Path("office.toml").write_text(packaged_text("dev").replace('name = "dev"', 'name = "office"'))
    assert run(["network", "close", "--network", "./office.toml", "--datadir", "server"]) == 0
    with Daemon(tmp_path / "server", apps=[str(BALLOT)]).wait_ready() as node:
        yield node


def test_commands_that_talk_to_a_node_work_by_url(
    server: Daemon, capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("PYCHAIN_PASSWORD", PASSWORD)
    monkeypatch.setenv("PYCHAIN_NODE_LOGIN", login_of(server))
    monkeypatch.setattr("sys.stdin", io.StringIO("node.getblockcount()\n"))
    shell = Shell(capsys, "--network", "./office.toml", "--datadir", "laptop")
    shell.ok("wallet", "create", "--kdf", "interactive", "--json")
    assert shell("wallet", "export", "--output", "phrase.txt").code == 0
    Path("voters.csv").write_text(f"poll,voter\nlunch,{PAYEE}\n")

    # A right answer that seemed wrong would make a bug look like the node's fault.
    wrong_answers = []
    close = Context.close

    def check_and_close(context: Context) -> None:
        wrong_answers.append(context.remote.find_wrong_answer())
        close(context)

    monkeypatch.setattr(Context, "close", check_and_close)

    txid = ""
    with relay(server) as node:
        for line in TOUR:
            node.calls.clear()
            result = shell(*line.replace("TXID", txid).split(), "--node-url", node.url)

            assert result.code == 0, f"{line}: {result.err}"
            assert node.calls, f"{line} has not asked the node"
            assert "without the node's checks" not in result.err
            if node.transfers:
                txid = server.rpc("decoderawtransaction", node.transfers[-1])["txid"]

    assert not (server.datadir / "wallets").exists()
    assert wrong_answers == [None] * len(TOUR)


def test_node_names_accounts_in_its_answers_but_not_as_recipients(
    server: Daemon, capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    anna, ben = (encode_address(SPEC.hrp, dev_key(number).public_key) for number in (1, 2))
    local = Shell(capsys, "--datadir", "server")
    local.ok("app", "call", "ballot", "open", "poll=lunch", 'options=["soup"]', "--dev-key", "0")
    for name, address in (("anna", anna), ("ben", ben)):
        local.ok("network", "name", name, address)
        local.ok("app", "call", "ballot", "admit", "poll=lunch", f"voter={name}", "--dev-key", "0")
    assert local("network", "revoke", "ben").code == 0
    server.rpc("generatetoaddress", 1, PAYEE)
    monkeypatch.setenv("PYCHAIN_NODE_LOGIN", login_of(server))

    with relay(server) as node:
        laptop = Shell(capsys, "--node-url", node.url)
        rows = laptop.ok("app", "table", "ballot", "may_vote", "--names", "--json").json
        assert [row["key"][1] for row in rows] == ["anna", "ben (revoked)"]

        laptop = Shell(capsys, "--node-url", node.url, "--network", "./office.toml")
        assert "no contact or account is called 'anna'" in laptop.fails(2, "faucet", "anna")
        assert laptop("app", "call", "ballot", "admit", "poll=lunch", "voter=anna", "--dev-key", "0").code == 2
    assert server.rpc("getrawmempool") == []


def test_name_of_a_stopped_local_node_is_refused_once_the_network_has_revoked_it(
    server: Daemon, capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    anna, ben = (encode_address(SPEC.hrp, dev_key(number).public_key) for number in (1, 2))
    local = Shell(capsys, "--datadir", "server")
    local.ok("network", "name", "anna", anna)
    local.ok("network", "name", "ben", ben)
    shutil.copytree("server", "laptop", ignore=shutil.ignore_patterns("ready.json", "state", "blocks"))
    assert local("network", "revoke", "ben").code == 0
    monkeypatch.setenv("PYCHAIN_NODE_LOGIN", login_of(server))

    with relay(server) as node:
        laptop = Shell(capsys, "--datadir", "laptop", "--node-url", node.url)
        assert "'ben' is revoked" in laptop.fails(2, "faucet", "ben")
        assert "ben (revoked)" in laptop.fails(2, "faucet", ben)
        laptop.ok("faucet", "anna")

    assert [decode_transfer(bytes.fromhex(raw)).recipient for raw in node.transfers] == [dev_key(1).public_key]


def test_contact_of_another_network_does_not_hide_the_nodes_name(
    server: Daemon, capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    local = Shell(capsys, "--datadir", "server")
    local.ok("network", "name", "anna", encode_address(SPEC.hrp, dev_key(0).public_key))
    local.ok("app", "call", "ballot", "open", "poll=lunch", 'options=["soup"]', "--dev-key", "0")
    local.ok("mine")
    Shell(capsys).ok("wallet", "contacts", "add", "anna", encode_address("pyc", dev_key(1).public_key))
    monkeypatch.setenv("PYCHAIN_NODE_LOGIN", login_of(server))
    monkeypatch.setattr("pychain.cli.recipients.screen_width", lambda: 200)

    assert "(anna)" in Shell(capsys).ok("app", "receipts", "ballot", "--node-url", url_of(server)).out


def invoke_without_body(name: str, options: dict[str, Any], monkeypatch: pytest.MonkeyPatch) -> str:
    """Run a command up to its function. Returns its error or its warnings."""
    context = Context(options | {"json": True})
    ctx = click.Context(cli, obj=context)
    for word in name.split():
        assert isinstance(ctx.command, click.Group)
        command = ctx.command.get_command(ctx, word)
        assert command is not None
        ctx = click.Context(command, ctx, word)
    monkeypatch.setattr(ctx.command, "callback", lambda: context.note(os.getenv("PYCHAIN_NODE_LOGIN", "started")))
    try:
        ctx.command.invoke(ctx)
    except Exception as error:
        return f"refused: {error}"
    return "\n".join(line for line in context.notices if "--json" not in line)


def test_every_other_command_refuses_a_url_or_uses_no_node(monkeypatch: pytest.MonkeyPatch) -> None:
    """If this fails for a new command, add it to `TOUR` or `WITHOUT_NODE`, and to pychain/cli/node_url.py."""
    url = "http://127.0.0.1:1"
    monkeypatch.setenv("PYCHAIN_NODE_URL", url)
    monkeypatch.setenv("PYCHAIN_NODE_LOGIN", "anna:a password that no child process may get")
    others = [name for name in list_commands(cli) if not is_among(name, TOUR)]
    assert {"stop", "backup", "logs", "doctor", "chain export", "app publish", "devnet down"} <= set(others)

    for name in others:
        by_variable = invoke_without_body(name, {}, monkeypatch)
        by_option = invoke_without_body(name, {"node_url": url}, monkeypatch)

        if is_among(name, WITHOUT_NODE + WITH_OWN_NODES):
            assert by_variable == "started", name
        else:
            assert by_variable.startswith("refused"), name
            assert "PYCHAIN_NODE_URL" in by_variable, name
        assert by_option.startswith("warning" if is_among(name, WITHOUT_NODE) else "refused"), name
        assert "--node-url" in by_option, name


def test_miner_for_the_local_node_refuses_the_variable(
    capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("PYCHAIN_NODE_URL", "http://127.0.0.1:1")

    assert "PYCHAIN_NODE_URL" in Shell(capsys).fails(2, "miner", "--user", PAYEE)
