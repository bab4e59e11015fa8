"""Commands on a network that is not packaged: finding it, its faucet, and mining at a low load."""

import json
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

from pychain.chain.address import encode_address
from pychain.daemon.new_network import new_network
from pychain.daemon.settings import load_settings
from pychain.system.networks import data_directory
from pychain.wallet.keys import dev_key
from tests.cli.payer import PASSWORD
from tests.cli.run import EXIT_FAILURE, EXIT_UNREACHABLE, EXIT_USAGE, Shell
from tests.daemon.process import Daemon


@pytest.fixture
def shell(capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch) -> Shell:
    monkeypatch.setenv("PYCHAIN_PASSWORD", PASSWORD)
    return Shell(capsys)


@pytest.fixture
def office(tmp_path: Path) -> Iterator[Daemon]:
    """A node that was started with the path of a spec, in the default directory of that network."""
    made, datadir = new_network("office", closed=False, hash_rate=1000), data_directory(None, "office")
    # With a fixed difficulty, a hundred blocks in a row stay cheap.
    (tmp_path / "office.toml").write_text(made.spec_text.replace('"lwma"\nparams = { window = 30 }', '"fixed"'))
    datadir.mkdir(parents=True)
    (datadir / "faucet.key").write_bytes(made.faucet_file)
    with Daemon(datadir, network=str(tmp_path / "office.toml")).wait_ready() as node:
        yield node


def test_network_is_found_by_name_and_by_data_directory(shell: Shell, office: Daemon, tmp_path: Path) -> None:
    assert (office.datadir / "spec.toml").read_text() == (tmp_path / "office.toml").read_text()
    assert shell.ok("status", "--network", "office", "--json").json["network"] == "office"
    assert json.loads(shell.ok("getmininginfo", "--network", "office").out)["load"] == 0.1
    for command in (["status"], ["getblockcount"]):
        assert "add --network office" in shell.fails(EXIT_UNREACHABLE, *command)
    assert "--mine-load" in shell.fails(EXIT_USAGE, "mine", "--network", "office")
    assert "--mine-load" in shell.fails(EXIT_USAGE, "node", "--network", "office", "--mine-interval", "5")

    office.stop()
    shell("wallet", "create", "--kdf", "interactive", "--datadir", str(office.datadir))
    assert shell.ok("wallet", "address", "--network", "office").out.startswith("officenet1")
    assert "add --network office" in shell.fails(EXIT_FAILURE, "wallet", "address")
    address = shell.ok("wallet", "address", "--network", "office").out.strip()
    for command in (["node", "--mine"], ["faucet", address], ["wallet", "send", address, "1"]):
        assert "add --network office" in shell.fails(EXIT_USAGE, *command)
    assert "--network office" not in shell.fails(EXIT_FAILURE, "wallet", "address", "--network", "main")

    # A spec of another chain is refused, and must not replace the copy.
    (tmp_path / "other.toml").write_text(new_network("office", hash_rate=1000).spec_text)
    with Daemon(office.datadir, network=str(tmp_path / "other.toml")) as refused:
        assert refused.wait() != 0
    assert (office.datadir / "spec.toml").read_text() == (tmp_path / "office.toml").read_text()


def test_faucet_pays_many_recipients_without_waiting_for_a_block(shell: Shell, office: Daemon) -> None:
    recipients = [encode_address("officenet", dev_key(number).public_key) for number in range(10)]
    paid = [shell.ok("faucet", each, "2.5", "--network", "office", "--json").json for each in recipients * 3]
    assert {(each["amount"], each["mined"]) for each in paid} == {(250_000_000, False)}
    assert sorted(office.rpc("getrawmempool")) == sorted(each["txid"] for each in paid)
    refusal = shell.fails(EXIT_FAILURE, "faucet", recipients[0], "1000000", "--network", "office")
    # The faucet began with 1,000,000 coins, and has paid 75 coins and the fees.
    assert "999924" in refusal
    faucet = refusal.partition("pychain wallet send ")[2].split()[0]
    assert faucet in (office.datadir / "spec.toml").read_text()
    assert faucet in shell.ok("network", "show", "--network", "office").out

    keyed = ("faucet", recipients[0], "1", "--idempotency-key", "gift", "--network", "office")
    office.rpc("droptransaction", shell.ok(*keyed, "--json").json["txid"])
    assert "was dropped" in shell.fails(EXIT_FAILURE, *keyed)
    unkeyed = ("faucet", recipients[0], "1", "--network", "office")
    assert "can pay twice" in shell.fails(EXIT_FAILURE, *unkeyed)
    assert shell(*unkeyed, "--yes").code == 0

    (office.datadir / "faucet.key").unlink()
    assert "wallet send" in shell.fails(EXIT_USAGE, "faucet", recipients[0], "--network", "office")


@pytest.mark.wide
def test_concurrent_faucet_commands_all_pay(office: Daemon) -> None:
    recipient = encode_address("officenet", dev_key(0).public_key)
    command = [sys.executable, "-m", "pychain", "faucet", recipient, "--network", "office"]
    running = [subprocess.Popen(command, stdout=subprocess.DEVNULL) for _ in range(12)]
    assert [each.wait(120) for each in running] == [0] * 12
    assert office.rpc("getaccount", recipient)["incoming"] == 12 * 100 * 10**8


def test_genesis_allocation_is_the_oldest_history_entry(online: Shell, node: Daemon) -> None:
    online("wallet", "create", "funded", "--kdf", "interactive")
    online("wallet", "import", "seven", "--dev-key", "7", "--wallet", "funded")
    address = encode_address("dpyc", dev_key(7).public_key)
    node.rpc("generatetoaddress", 1, address)
    mined, allocation = online.ok("wallet", "history", "--wallet", "funded", "--account", "seven", "--json").json
    assert (allocation["height"], allocation["direction"], allocation["counterparty"]) == (0, "in", None)
    assert allocation["txid"] == node.rpc("getblock", node.rpc("getblockhash", 0))["tx"][0]
    assert allocation["amount"] == 1_000_000 * 10**8

    def history_txids(*arguments: object) -> list[str]:
        return [each["txid"] for each in node.rpc("getaccounthistory", address, *arguments)]

    # The arguments are the count, the txid to continue after, and whether to include pending transfers and the
    # allocation.
    assert history_txids() == history_txids(1, None, False, True) == [mined["txid"]]
    assert history_txids(1, mined["txid"], False, True) == [allocation["txid"]]
    assert history_txids(1, allocation["txid"], False, True) == []


@pytest.mark.wide
def test_status_warns_after_100_blocks_that_came_too_fast(shell: Shell, office: Daemon) -> None:
    miner = encode_address("officenet", dev_key(0).public_key)
    office.rpc("generatetoaddress", 99, miner, 10**9)
    assert "too fast" not in office.rpc("getblockchaininfo")["warnings"]
    office.rpc("generatetoaddress", 1, miner, 10**9)
    assert "pychain network create" in shell.ok("status", "--network", "office").out


def test_mine_alone_is_the_default_only_with_the_network_key(shell: Shell) -> None:
    datadir = Path(shell.ok("network", "create", "lab", "--json").json["datadir"])
    assert load_settings({"network": "lab"}).mine_alone
    (datadir / "network.key").unlink()
    assert not load_settings({"network": "lab"}).mine_alone
    chosen = load_settings({"network": "lab", "mine_alone": True, "mine_load": 1.0})
    assert (chosen.mine_alone, chosen.mine_load) == (True, 1)


def test_create_with_web_writes_all_settings_of_a_node_for_phones(shell: Shell, tmp_path: Path) -> None:
    datadir = Path(shell.ok("network", "create", "econ", "--web", "--json").json["datadir"])
    settings = load_settings({"network": "econ"})
    options = settings.options
    assert (options.web, options.published_apps, options.api_host) == (True, True, "0.0.0.0")
    assert (options.api_open_reads, settings.mine_alone) == (False, True)
    assert f"{options.mine}" in shell.ok("network", "show", "--network", "econ").out
    assert f":{settings.web.tls_port}" in (datadir / "pychain.toml").read_text()

    shell.fails(2, "network", "create", "lab", "--web", "--open")
    (tmp_path / "lab").mkdir()
    (tmp_path / "lab" / "pychain.toml").write_text("# mine")
    assert "pychain.toml" in shell.fails(1, "network", "create", "lab", "--web", "--datadir", str(tmp_path / "lab"))
    assert [(each.name, each.read_text()) for each in (tmp_path / "lab").iterdir()] == [("pychain.toml", "# mine")]
