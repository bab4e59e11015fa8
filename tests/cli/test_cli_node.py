"""Commands that query a node, and the node's own command."""

import asyncio
import signal
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path
from unittest.mock import AsyncMock, Mock

import pytest

from pychain.chain.address import encode_address
from pychain.chain.hashes import hash_hex
from pychain.chain.spec import packaged_spec
from pychain.cli.manual import find_manual
from pychain.cli.mempool import fetch_top_transfers
from pychain.cli.output import memo_text
from pychain.client import Client
from pychain.client.results import MempoolPage, PagedEntry
from pychain.wallet.keys import dev_key
from pychain.wallet.payment import Payment, sign_transfer
from tests.cli.run import EXIT_FAILURE, EXIT_USAGE, Shell
from tests.daemon.process import RAISE_MINER_PRIORITY, TIMEOUT_S, Daemon, DaemonProcess

SPEC = packaged_spec("dev")
MINER = encode_address(SPEC.hrp, dev_key(9).public_key)


@pytest.fixture(scope="module")
def node(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Daemon]:
    """A node with ten blocks and a transfer in its mempool."""
    with Daemon(tmp_path_factory.mktemp("cli") / "node", network="dev").wait_ready() as daemon:
        daemon.rpc("generatetoaddress", 10, MINER)
        payment = Payment(dev_key(1).public_key, amount=150_000_000, fee=1000, memo=b"\x00\xff")
        daemon.rpc("sendrawtransaction", sign_transfer(dev_key(0), SPEC.genesis_hash, 0, payment).raw.hex())
        yield daemon


@pytest.fixture
def shell(capsys: pytest.CaptureFixture[str], node: Daemon) -> Shell:
    return Shell(capsys, "--network", "dev", "--datadir", str(node.datadir))


def test_chain_info_shows_the_tip(shell: Shell, node: Daemon) -> None:
    assert node.tip in shell.ok("chain", "info").out
    assert shell.ok("chain", "info", "--json").json == node.rpc("getblockchaininfo")


def test_chain_block_accepts_a_height_hash_or_alias(shell: Shell, node: Daemon) -> None:
    block_hash = node.rpc("getblockhash", 3)
    shown = shell.ok("chain", "block", "3").out
    assert shown == shell.ok("chain", "block", block_hash).out
    assert block_hash in shown
    assert shell.ok("chain", "block", "3", "--json").json == node.rpc("getblock", block_hash)
    assert shell.ok("chain", "block", "3", "--json", "--transactions").json == node.rpc("getblock", block_hash, 2)
    assert "coinbase" in shell.ok("chain", "block", "3", "--transactions").out
    assert shell.ok("chain", "block", "3", "--raw").out.strip() == node.rpc("getblock", block_hash, 0)
    assert shell.ok("chain", "block", "tip", "--json").json["hash"] == node.tip
    assert shell.ok("chain", "block", "genesis", "--json").json["height"] == 0
    assert shell.ok("chain", "block", f"0x{block_hash.upper()}").out == shown
    assert "Block height out of range" in shell.fails(EXIT_FAILURE, "chain", "block", "999")
    assert "Block not found" in shell.fails(EXIT_FAILURE, "chain", "block", "00" * 32)
    assert "00000003" in shell.fails(EXIT_USAGE, "chain", "block", "00000003")


def test_memo_with_a_direction_mark_or_a_flag_is_text_but_an_override_is_not() -> None:
    for text in ("thanks\u200f", "\U0001f3f4\U000e0067\U000e0062\U000e0073\U000e0063\U000e0074\U000e007f"):
        assert memo_text(text.encode().hex()) == text
    for text in ("abc\u202edef", "a\U000e0067"):
        assert memo_text(text.encode().hex()) == text.encode().hex()


def test_chain_tx_shows_transfers_and_coinbases(shell: Shell, node: Daemon) -> None:
    [txid] = node.rpc("getrawmempool")
    assert "1.5 coins" in shell.ok("chain", "tx", txid).out
    assert "00ff" in shell.ok("chain", "tx", txid).out, "a binary memo must be shown in hex"
    assert shell.ok("chain", "tx", txid, "--json").json["amount"] == 150_000_000
    assert shell.ok("chain", "tx", txid, "--raw").out.strip() == node.rpc("getrawtransaction", txid)
    coinbase = node.rpc("getblock", node.rpc("getblockhash", 1))["tx"][0]
    assert MINER in shell.ok("chain", "tx", coinbase).out
    assert "No such mempool or blockchain transaction" in shell.fails(EXIT_FAILURE, "chain", "tx", "00" * 32)


def test_mempool_lists_pending_transfers(shell: Shell, node: Daemon) -> None:
    [txid] = node.rpc("getrawmempool")
    assert txid in shell.ok("mempool").out
    assert txid not in shell.ok("mempool", "--limit", "0").out
    report = shell.ok("mempool", "--json").json
    assert report["info"]["size"] == 1
    assert report["transactions"][txid]["fee"] == 1000


def test_mempool_fetches_only_the_rows_it_shows() -> None:
    # Only the order of the entries matters. A page has at most 500 entries.
    entries = [PagedEntry(1, 1, 1, 1, "", number, txid=str(number)) for number in range(1200)]
    node = Mock(spec=Client)
    node.mempool_page = AsyncMock(
        side_effect=lambda offset, limit: MempoolPage(1200, 0, 0, 0, transactions=entries[offset : offset + limit])
    )
    assert asyncio.run(fetch_top_transfers(node, 700)).transactions == entries[:700]
    assert [call.args for call in node.mempool_page.await_args_list] == [(0, 500), (500, 200)]
    assert asyncio.run(fetch_top_transfers(node, 5000)).transactions == entries


def test_chain_tips_and_verify_report_the_chain(shell: Shell, node: Daemon) -> None:
    assert node.tip in shell.ok("chain", "tips").out
    assert shell.ok("chain", "tips", "--json").json == node.rpc("getchaintips")
    assert shell.ok("chain", "verify", "--level", "4", "--blocks", "0").out == "valid\n"
    assert shell.ok("chain", "verify", "--json").json == {"valid": True}


def test_peers_can_be_added_and_listed(shell: Shell, node: Daemon, tmp_path: Path) -> None:
    assert "No connections" in shell.ok("peers", "list").out
    with Daemon(tmp_path / "other", network="dev").wait_ready() as other:
        assert "is being dialled" in shell.ok("peers", "add", other.p2p).out
        assert "already" in shell.fails(EXIT_FAILURE, "peers", "add", other.p2p)
        node.wait_until(lambda: bool(node.rpc("getnetworkinfo")["connections"]))
        assert other.p2p in shell.ok("peers", "list").out
        assert shell.ok("peers", "list", "--json").json[0]["addr"] == other.p2p
    node.rpc("addnode", other.p2p, "remove")
    assert "is not an address" in shell.fails(EXIT_FAILURE, "peers", "add", "no where")
    assert shell.ok("peers", "add", "127.0.0.1:1", "--once", "--json").json == {"added": "127.0.0.1:1"}


def test_bans_can_be_added_listed_and_lifted(shell: Shell, node: Daemon) -> None:
    assert "No bans." in shell.ok("peers", "ban").out
    assert shell.ok("peers", "ban", "203.0.113.0/24", "--json").json == {"banned": "203.0.113.0/24", "hours": 24}
    assert "banned for 2 h" in shell.ok("peers", "ban", "192.0.2.7", "--hours", "2").out
    assert {ban["address"] for ban in node.rpc("listbanned")} == {"203.0.113.0/24", "192.0.2.7/32"}
    assert "192.0.2.7/32" in shell.ok("peers", "ban").out
    assert shell.ok("peers", "ban", "192.0.2.7", "--lift", "--json").json == {"lifted": "192.0.2.7"}
    assert [ban["address"] for ban in shell.ok("peers", "ban", "--json").json] == ["203.0.113.0/24"]
    assert "not banned" in shell.fails(EXIT_FAILURE, "peers", "ban", "192.0.2.7", "--lift")
    assert "nobody at all" in shell.fails(EXIT_FAILURE, "peers", "ban", "nobody at all")
    refused = shell("peers", "ban", "--lift")
    assert (refused.code, "needs the address" in refused.err) == (2, True)
    shell.ok("peers", "ban", "203.0.113.0/24", "--lift")


@pytest.mark.parametrize(
    ("args", "expected"),
    [
        (["getblockhash", "0"], hash_hex(SPEC.genesis_hash)),
        (["--named", "getblockhash", "height=0"], hash_hex(SPEC.genesis_hash)),
        (["getblockheader", hash_hex(SPEC.genesis_hash), "false"], SPEC.genesis.header.raw.hex()),
    ],
)
def test_rpc_accepts_positional_and_named_arguments(shell: Shell, args: list[str], expected: str) -> None:
    assert shell.ok("rpc", *args).out.strip() == expected
    assert shell.ok("rpc", *args, "--json").json == expected


def test_rpc_formats_a_result_by_its_type(shell: Shell) -> None:
    assert shell.ok("rpc", "getblockcount").out == "10\n"
    assert shell.ok("rpc", "getmempoolinfo").json["size"] == 1
    assert shell.ok("rpc", "setmining", "null").out == ""
    assert shell.ok("rpc", "setmining", "null", "--json").out == "null\n"
    assert "getblock blockhash" in shell.ok("rpc", "help", "getblock").out
    assert f"{find_manual()}/topics/payments.md" in shell.ok("rpc", "help", "droptransaction").out


def test_rpc_reports_why_a_call_failed(shell: Shell) -> None:
    assert "'nothing' is unknown" in shell.fails(EXIT_FAILURE, "rpc", "nothing")
    assert "Expected `int`, got `str`" in shell.fails(EXIT_FAILURE, "rpc", "getblockhash", "zero")
    assert shell("rpc", "--named", "getblockhash", "0").code == 2


@pytest.mark.parametrize("args", [["validateaddress", "123"], ["--named", "validateaddress", "address=true"]])
def test_rpc_passes_literals_as_strings_to_string_parameters(shell: Shell, args: list[str]) -> None:
    assert shell.ok("rpc", *args).json["isvalid"] is False


def test_rpc_reads_arguments_from_standard_input(node: Daemon) -> None:
    result = subprocess.run(
        [sys.executable, "-m", "pychain", "rpc", "--stdin", "getblockhash", "--datadir", str(node.datadir)],
        input="0\n",
        capture_output=True,
        text=True,
        check=False,
        timeout=TIMEOUT_S,
    )
    assert (result.stdout.strip(), result.returncode) == (hash_hex(SPEC.genesis_hash), 0)


# --- pychain node


def start_node(datadir: Path, *args: str, log: Path | None = None) -> DaemonProcess:
    """Start `pychain node` on the dev network and free ports."""
    options = ("--datadir", str(datadir), "--network", "dev", "--p2p-port", "0", "--api-port", "0")
    program = f"{RAISE_MINER_PRIORITY}\nfrom pychain.cli import begin\nbegin()"
    return DaemonProcess(datadir, [sys.executable, "-c", program, "node", *options, *args], log)


def test_node_runs_until_it_is_interrupted(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    with start_node(tmp_path / "node", "--mine", "--mine-interval", "0.05") as node:
        node.wait_ready()
        shell = Shell(capsys, "--network", "dev", "--datadir", str(node.datadir))
        shell.ok("rpc", "waitforblockheight", "2")
        assert shell.ok("rpc", "getmininginfo").json["miningaddress"] == encode_address(SPEC.hrp, dev_key(0).public_key)
        assert node.stop(signal.SIGINT) == 0
    assert "Traceback" not in node.log


def test_node_mines_to_the_default_wallet(
    tmp_path: Path, capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("PYCHAIN_PASSWORD", "secret")
    shell = Shell(capsys, "--network", "dev", "--datadir", str(tmp_path / "node"))
    own = shell.ok("wallet", "create", "--kdf", "interactive", "--json").json["address"]
    with start_node(tmp_path / "node", "--mine") as node:
        node.wait_ready()
        shell.ok("rpc", "waitforblockheight", "2")
        assert node.stop() == 0
    with start_node(tmp_path / "node") as node:
        node.wait_ready()
        [account] = shell.ok("wallet", "balance", "--json").json
        assert account["address"] == own
        assert account["balance"] >= SPEC.initial_subsidy


def test_mining_needs_a_wallet_or_a_valid_address(capsys: pytest.CaptureFixture[str], tmp_path: Path) -> None:
    shell = Shell(capsys, "--network", "race", "--datadir", str(tmp_path / "node"))
    assert "`pychain wallet create --network race --datadir" in shell.fails(EXIT_USAGE, "node", "--mine")
    assert "mine: " in shell.fails(EXIT_USAGE, "node", "--mine", MINER), "an address of another network must be refused"


def test_locked_directory_or_used_port_gives_one_error_line(
    node: Daemon, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    with start_node(node.datadir, log=tmp_path / "second.log") as second:
        assert second.wait() == 1
        assert second.log.startswith("pychain: another node")
        assert second.log.count("\n") == 1
    port = node.p2p.rpartition(":")[2]
    with start_node(tmp_path / "other", "--p2p-port", port, "--log-level", "error") as third:
        assert third.wait() == 1
        assert f"cannot listen on 127.0.0.1:{port}: address already in use" in third.log
        assert third.log.count("\n") == 1
    assert node.rpc("uptime") >= 0, "the first node must keep running"
