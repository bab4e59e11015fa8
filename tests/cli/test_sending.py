"""Commands pay exactly once, even if a program uses the same account, a command is repeated or a response is lost."""

import json
import re
import time
from collections.abc import Callable, Iterator
from contextlib import chdir
from pathlib import Path
from typing import Any

import pytest

from pychain.cli import sending
from pychain.client import BlockingClient, UnreachableError
from pychain.client.client import LooplessClient
from pychain.system.layout import OUTAGE_FILE
from pychain.wallet.keys import dev_key
from tests.cli.members import Member
from tests.cli.payer import MINER, PASSWORD, PAYEE, fund, mine
from tests.cli.run import Result, Shell
from tests.daemon.process import Daemon

BOARD = """
from pychain.apps import Address, Application, Table, Transaction, action, require

class Board(Application):
    name = "board"
    said: Table[Address, str]

    @action
    def say(self, tx: Transaction, text: str) -> None:
        require(tx.sender not in self.said, "you have spoken")
        self.said[tx.sender] = text
"""
OFFLINE = ("--offline", "--sequence", 0, "--fee", "0.0001")
type Run = Callable[..., Result]


@pytest.fixture(scope="module")
def node(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Daemon]:
    folder = tmp_path_factory.mktemp("sending")
    (folder / "board.py").write_text(BOARD)
    with Daemon(folder / "node", network="dev", apps=[str(folder / "board.py")]).wait_ready() as daemon:
        yield daemon


@pytest.fixture
def alice(capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch, node: Daemon, tmp_path: Path) -> Member:
    monkeypatch.setenv("PYCHAIN_PASSWORD", PASSWORD)
    member = Member(capsys, tmp_path / "alice", node)
    fund(node, member.address, 10)
    return member


@pytest.fixture
def run(alice: Member, capsys: pytest.CaptureFixture[str]) -> Iterator[Run]:
    """Runs any command with Alice's data directory."""
    with chdir(alice.folder):
        yield lambda *args: Shell(capsys, *alice.options)(*map(str, args), "--json")


def intercept_call(
    monkeypatch: pytest.MonkeyPatch,
    before: Callable[[], object],
    after: Callable[[], object],
    name: str = "sendnewtransaction",
) -> None:
    """Calls `before` and `after` around each request for the RPC method `name` that a command makes."""
    call = LooplessClient.call

    async def wrapped(self: LooplessClient, method: str, *params: Any, **options: Any) -> Any:
        if method != name or not self.endpoint.operator:
            return await call(self, method, *params, **options)
        before()
        try:
            return await call(self, method, *params, **options)
        finally:
            after()

    monkeypatch.setattr(LooplessClient, "call", wrapped)


def test_send_never_replaces_the_payment_of_a_program(
    alice: Member, node: Daemon, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A client program pays from the same account just before the command submits its payment."""
    alice.json("import", "shop", "--dev-key", 4)
    txids: list[str] = []
    with BlockingClient.connect(datadir=node.datadir) as program:
        intercept_call(monkeypatch, lambda: txids or txids.append(program.pay(dev_key(4), PAYEE, 5)), lambda: None)
        sent = alice.json("send", PAYEE, 1, "--account", "shop", "--fee", "0.001")
    assert (node.rpc("getrawmempool"), sent["sequence"]) == ([*txids, sent["txid"]], 1)


@pytest.mark.parametrize("error", [UnreachableError("closed"), KeyboardInterrupt()])
def test_error_after_a_lost_response_names_the_pending_payment(
    alice: Member, node: Daemon, monkeypatch: pytest.MonkeyPatch, error: BaseException
) -> None:
    def lose_response() -> None:
        raise error

    with monkeypatch.context() as patch:
        patch.setattr(sending, "RETRY_S", 0)
        intercept_call(patch, lambda: None, lose_response)
        lost = alice("send", PAYEE, 1)
    [txid] = node.rpc("getrawmempool")
    assert (lost.code != 0, f"may have the transfer {txid}" in lost.err) == (True, True)
    [key] = re.findall(r"--idempotency-key (\S+)", lost.err)
    assert alice.json("send", PAYEE, 1, "--idempotency-key", key)["txid"] == txid


def test_send_all_repeated_with_its_idempotency_key_returns_the_first_payment(alice: Member, node: Daemon) -> None:
    first = alice.json("send", PAYEE, "all", "--idempotency-key", "close")
    mine(node)
    assert alice.json("send", PAYEE, "all", "--idempotency-key", "close") == first
    assert "idempotency-key-mismatch" in alice.refused("send", MINER, "all", "--idempotency-key", "close")
    assert "cannot be used" in alice.refused("send", PAYEE, 1, *OFFLINE, "--idempotency-key", "file")
    assert alice("send", PAYEE, 1, "--idempotency-key", "").code == 2


@pytest.mark.parametrize(
    "command",
    [("faucet", PAYEE, 1), ("stamp", "a.txt", "--no-wait"), ("app", "call", "board", "say", "text=hi")],
    ids=lambda command: command[0],
)
def test_command_repeated_with_its_idempotency_key_sends_nothing(
    run: Run, node: Daemon, command: tuple[object, ...]
) -> None:
    Path("a.txt").write_text("a")
    first = run(*command, "--idempotency-key", command[0])
    mine(node)
    height, second = node.height, run(*command, "--idempotency-key", command[0])
    assert (first.code, second.code, second.json["txid"]) == (0, 0, first.json["txid"])
    assert (node.rpc("getrawmempool"), node.height) == ([], height)


def test_send_with_a_key_never_gets_the_txid_of_a_dropped_payment(alice: Member, node: Daemon) -> None:
    """The second payment would equal the first, so its fee is one unit higher to change the txid."""
    first = alice.json("send", PAYEE, 1, "--idempotency-key", "order-17")
    node.rpc("droptransaction", first["txid"])
    second = alice.json("send", PAYEE, 1, "--idempotency-key", "order-18", "--yes")
    assert (node.rpc("getrawmempool").count(first["txid"]), second["fee"]) == (0, first["fee"] + 1)


def test_dev_faucet_pays_once_after_a_lost_response(run: Run, node: Daemon, monkeypatch: pytest.MonkeyPatch) -> None:
    faults = [UnreachableError("closed")]

    def lose_first_response() -> None:
        if faults:
            raise faults.pop()

    intercept_call(monkeypatch, lambda: None, lose_first_response, "sendnewtransaction")
    mine(node)
    before = node.rpc("getaccount", PAYEE)["balance"]
    assert (run("faucet", PAYEE, 1).code, faults) == (0, [])
    assert node.rpc("getaccount", PAYEE)["balance"] - before == 10**8


def test_dev_faucet_refuses_an_automatic_key_that_the_node_may_have_forgotten(run: Run, node: Daemon) -> None:
    mine(node)
    before = node.rpc("getaccount", PAYEE)["balance"]
    advised_key = f"pychain-{int(time.time()) - 2 * 3600}-{'ab' * 16}"

    result = run("faucet", PAYEE, 1, "--idempotency-key", advised_key)

    assert "idempotency-key-forgotten" in result.err
    assert (node.rpc("getaccount", PAYEE)["balance"], node.rpc("getrawmempool")) == (before, [])


def test_dev_faucet_finds_its_key_whichever_development_key_has_paid(run: Run, node: Daemon) -> None:
    mine(node)
    before = node.rpc("getaccount", PAYEE)["balance"]
    # Each payment is larger than a block's reward, so another key is the richest afterwards.
    first = [run("faucet", PAYEE, 500, "--idempotency-key", f"welcome-{number}").json for number in range(3)]
    by_the_node = node.rpc("dev_fund", PAYEE, 500 * 10**8, "welcome-3")["txid"]

    again = [run("faucet", PAYEE, 500, "--idempotency-key", f"welcome-{number}").json for number in range(4)]

    assert again == [*first, {"txid": by_the_node, "amount": 500 * 10**8, "mined": True}]
    assert "idempotency-key-mismatch" in run("faucet", PAYEE, 1, "--idempotency-key", "welcome-0").err
    assert node.rpc("getaccount", PAYEE)["balance"] - before == 2_000 * 10**8


def test_repeated_stamp_writes_the_proof_of_the_first_transfer(run: Run, node: Daemon) -> None:
    Path("a.txt").write_text("a")
    txid = run("stamp", "a.txt", "--no-wait", "--idempotency-key", "proof").json["txid"]
    mine(node)
    for _ in range(2):
        assert run("stamp", "a.txt", "--idempotency-key", "proof").json["txid"] == txid
    assert Path("a.txt.proof").exists()


def test_multisig_account_calls_an_application(alice: Member, run: Run, node: Daemon) -> None:
    alice.json("shared", "create", "either", "--of", 1, "main", MINER)
    alice.json("shared", "create", "both", "main", MINER)
    called = run("app", "call", "board", "say", "text=hi", "--account", "either")
    assert ([called.json["txid"]], called.err) == (node.rpc("getrawmempool"), "")
    drafted = run("app", "call", "board", "say", "text=hi", "--account", "both").json
    assert (drafted["file"], drafted["signed"]) == ("both-0.json", False)
    assert bytes.fromhex(drafted["memo"]).startswith(b"app:board.say")


def test_corrected_offline_payment_gets_the_default_file_name_and_keeps_older_files(alice: Member) -> None:
    for amount in (1, 2, 3):
        alice.json("send", PAYEE, amount, *OFFLINE)
    alice.json("import", "other", "--dev-key", 5)
    alice.json("send", PAYEE, 4, *OFFLINE, "--account", "other")
    amounts = {path.name: json.loads(path.read_text())["amount"] // 10**8 for path in alice.folder.glob("transfer*")}
    assert amounts == {
        "transfer-0.replaced.json": 1,
        "transfer-0.replaced-2.json": 2,
        "transfer-0-2.json": 2,
        "transfer-0.json": 3,
        "transfer-0-3.json": 3,
        "transfer-0-4.json": 4,
    }


def test_commands_wait_once_for_each_outage(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """All commands share one wait of 10 s for each outage. "first" and "second" identify two outages."""
    file = tmp_path / OUTAGE_FILE
    monkeypatch.setattr(sending.time, "time", lambda: 1_000.0)
    assert sending._grant_wait_s(file, "first") == 10
    monkeypatch.setattr(sending.time, "time", lambda: 1_011.0)
    assert (sending._grant_wait_s(file, "first") < 0, sending._grant_wait_s(file, "second")) == (True, 10)
