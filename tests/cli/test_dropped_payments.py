"""No payment vanishes without a word: the wallet and the log name each drop, and the wallet's advice pays once."""

import json
import re
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any
from urllib.request import urlopen

import pytest

from pychain.base.units import COIN
from pychain.chain.address import decode_address
from pychain.cli.unmined import CAUSES, OBSTACLES
from pychain.client.waiting import TipWatcher
from pychain.ledger.policy import Policy
from pychain.system.layout import BLOCKS_DIRECTORY
from pychain.wallet.keys import dev_key
from pychain.wallet.payment import Payment, sign_transfer
from tests.cli.payer import MINER, PASSWORD, PAYEE, SPEC, fund, mine
from tests.cli.run import EXIT_FAILURE, Result, Shell
from tests.daemon.process import Daemon
from tests.extras.apps.chain import FILES

ACCOUNTS = ("main", "treasury")
"""An account with one key, and a multisig account."""
SMALL_LIMITS = """
from pychain.ledger.mempool import expiry, pool
create = pool.Mempool.__init__
def create_small(self, limits, *args, **named):
    create(self, pool.MempoolLimits(max_bytes=3_000, relay_fee=limits.relay_fee), *args, **named)
pool.Mempool.__init__ = create_small
expiry.INTERVAL_NS = 50_000_000
expiry.GRACE_NS = 0
"""
WITHDRAWS_AS_INVALID = """
from pychain.ledger.mempool.held import HeldTransfers, Policy
withdraw = HeldTransfers.withdraw
HeldTransfers.withdraw = lambda self, txid, why, wall_s: withdraw(self, txid, Policy.INVALID, wall_s)
"""


def sign(dev_number: int, sequence: int, to: str, amount: int, fee: int = 0) -> str:
    payment = Payment(decode_address(SPEC.hrp, to), amount, fee)
    return sign_transfer(dev_key(dev_number), SPEC.genesis_hash, sequence, payment).raw.hex()


class Payer:
    """A node and a wallet. In block 1, development keys 1 and 2 each fund one of `ACCOUNTS`."""

    def __init__(self, capsys: pytest.CaptureFixture[str], datadir: Path) -> None:
        self.shell = Shell(capsys, "--network", "dev", "--datadir", str(datadir))
        self.node = Daemon(datadir, SMALL_LIMITS, network="dev")

    def create_accounts(self) -> None:
        main = self.run("wallet", "create", "--kdf", "interactive", "--json").json["address"]
        second = self.run("wallet", "address", "--new", "second", "--json").json["address"]
        shared = self.run("wallet", "shared", "create", "treasury", "--of", "2", main, second, "--json")
        self.addresses = [main, shared.json["address"]]
        funding = [sign(number, 0, to, 100 * COIN) for number, to in enumerate(self.addresses, 1)]
        self.node.rpc("generateblock", MINER, funding)

    def restart(self, prelude: str = "", **settings: Any) -> None:
        assert self.node.stop() == 0
        self.node = Daemon(self.node.datadir, prelude, network="dev", **settings)
        self.node.wait_ready()

    def run(self, *words: str) -> Result:
        result = self.shell(*words)
        assert result.code == 0, result.err
        return result

    def pay_rent(self, account: str, *options: str) -> Result:
        return self.run("wallet", "send", PAYEE, "5", "--memo", "rent", "--account", account, *options)

    def pay_grocer_instead(self, account: str) -> str:
        """Replace the account's first payment. Returns the new txid."""
        options = ("--offline", "--sequence", "0", "--fee", "0.001", "--output", f"grocer-{account}.json")
        self.run("wallet", "send", MINER, "1", "--account", account, *options)
        return self.run("wallet", "broadcast", options[-1], "--yes").out.strip()

    def status(self, txid: str) -> dict[str, Any]:
        return self.node.rpc("gettransferstatus", txid)

    def get(self, path: str) -> Any:
        with urlopen(f"{self.node.ready['api']}/api/v1/{path}") as response:
            return json.load(response)


@pytest.fixture
def payer(capsys: pytest.CaptureFixture[str], tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Payer]:
    monkeypatch.setenv("PYCHAIN_PASSWORD", PASSWORD)
    monkeypatch.chdir(tmp_path)
    started = Payer(capsys, tmp_path / "node")
    try:
        started.node.wait_ready()
        started.create_accounts()
        yield started
    finally:
        started.node.kill()


def replace(payer: Payer, txids: list[str]) -> None:
    for account in ACCOUNTS:
        payer.pay_grocer_instead(account)


def double_spend(payer: Payer, txids: list[str]) -> None:
    """Mine the payments, and then replace them in a reorganisation."""
    payments = [payer.node.rpc("getrawtransaction", txid) for txid in txids]
    rivals = [payer.node.rpc("getrawtransaction", payer.pay_grocer_instead(account)) for account in ACCOUNTS]
    payer.node.rpc("generateblock", MINER, payments)
    payer.node.rpc("dev_reorg", 1, 1, [], rivals)


def fill_mempool(payer: Payer, txids: list[str]) -> None:
    sequence = 0
    while any(payer.status(txid)["status"] == "pending" for txid in txids):
        payer.node.rpc("sendrawtransaction", sign(3, sequence, MINER, 1, fee=100_000))
        sequence += 1


def raise_relay_fee(payer: Payer, txids: list[str]) -> None:
    payer.restart(min_relay_fee=50_000)


def wait_four_days(payer: Payer, txids: list[str]) -> None:
    payer.node.rpc("dev_shiftclock", 4 * 86_400)


def withdraw(payer: Payer, txids: list[str]) -> None:
    for txid in txids:
        payer.node.rpc("droptransaction", txid)


def double_spend_funding(payer: Payer, txids: list[str]) -> None:
    payer.node.rpc("dev_reorg", 1, 1, [], [sign(number, 0, MINER, 1) for number in (1, 2)])


def withdraw_as_invalid(payer: Payer, txids: list[str]) -> None:
    """Only a bug makes a transfer spoil a block, so this imitates what the miner does then."""
    payer.restart(WITHDRAWS_AS_INVALID)
    withdraw(payer, txids)


DROPS: dict[Policy, Callable[[Payer, list[str]], None]] = {
    Policy.REPLACED: replace,
    Policy.CONFLICT: double_spend,
    Policy.FULL: fill_mempool,
    Policy.RELAY_FEE: raise_relay_fee,
    Policy.EXPIRED: wait_four_days,
    Policy.DROPPED: withdraw,
    Policy.UNFUNDED: double_spend_funding,
    Policy.INVALID: withdraw_as_invalid,
}
REFUSALS = {
    Policy.KNOWN,
    Policy.SEQUENCE_USED,
    Policy.SEQUENCE_PENDING,
    Policy.SIGNATURE,
    Policy.REPLACEMENT_FEE,
    Policy.TOO_LARGE,
}
"""The codes that only answer a submission."""


def test_each_policy_code_is_a_tested_drop_an_obstacle_or_a_refusal() -> None:
    assert {each.value for each in DROPS} == set(CAUSES)
    assert {*DROPS, *map(Policy, OBSTACLES), *REFUSALS} == set(Policy)


@pytest.mark.wide
@pytest.mark.parametrize("reason", DROPS, ids=lambda reason: reason.value)
def test_drop_is_shown_in_the_log_in_the_history_and_before_the_next_payment(payer: Payer, reason: Policy) -> None:
    txids = [payer.pay_rent(account, "--fee", "0.00001").out.strip() for account in ACCOUNTS]
    code = "" if reason is Policy.DROPPED else rf" \({reason.value}\)"
    logged = "dropped by the operator" if reason is Policy.DROPPED else f"dropped: {reason.value}"

    def assert_names(text: str, txid: str) -> None:
        assert re.search(rf"{txid} .*was dropped{code}, because {CAUSES[reason.value]}", text), text

    DROPS[reason](payer, txids)
    payer.node.wait_until(lambda: all(f"{txid} {logged}" in payer.node.log for txid in txids))
    for account, txid in zip(ACCOUNTS, txids, strict=True):
        assert_names(payer.run("wallet", "history", "--account", account).err, txid)

    payer.restart()
    for account, address, txid in zip(ACCOUNTS, payer.addresses, txids, strict=True):
        fund(payer.node, address, 10)
        history = payer.run("wallet", "history", "--account", account, "--json")
        assert_names(history.err, txid)
        assert txid not in history.out
        assert ("--sequence 0" in history.err) == (reason not in (Policy.REPLACED, Policy.CONFLICT))
        assert_names(payer.shell.fails(EXIT_FAILURE, "chain", "tx", txid), txid)
        assert payer.get(f"search?q={txid}")["txid"] == txid
        assert_names(payer.run("wallet", "send", MINER, "2", "--account", account).err, txid)


@pytest.mark.parametrize("account", ["main", pytest.param("treasury", marks=pytest.mark.wide)])
@pytest.mark.parametrize("returns", [False, pytest.param(True, marks=pytest.mark.wide)])
def test_advice_pays_once_even_if_the_dropped_payment_returns(payer: Payer, account: str, returns: bool) -> None:
    before = payer.node.rpc("getaccount", PAYEE)["balance"]
    txid = payer.pay_rent(account).out.strip()
    raw = payer.node.rpc("getrawtransaction", txid)
    withdraw(payer, [txid])
    assert CAUSES["dropped"] in payer.shell.fails(EXIT_FAILURE, "wallet", "bump", txid, "--yes")
    advice = payer.run("wallet", "history", "--account", account).err
    assert "check whether you have repeated" in advice
    if returns:
        payer.node.rpc("sendrawtransaction", raw)

    [options] = re.findall(r"\((--.*)\)", advice)
    signed = payer.pay_rent(account, *options.split(), "--output", "again.json")
    sent = payer.run("wallet", "broadcast", "again.json")
    if not returns:  # otherwise the wallet warns that it replaces a pending payment
        for shown in (signed.err, sent.err):
            assert "warning" not in shown
            assert f"repeats the dropped payment {txid}" in shown
    payer.shell.ok("wallet", "history", "--account", account)
    mine(payer.node)
    assert payer.node.rpc("getaccount", PAYEE)["balance"] == before + 5 * COIN


@pytest.mark.wide
def test_repetition_without_the_memo_is_not_called_a_different_payment(payer: Payer) -> None:
    txid = payer.pay_rent("main").out.strip()
    withdraw(payer, [txid])
    signed = payer.run("wallet", "send", PAYEE, "5", "--offline", "--sequence", "0", "--output", "again.json")
    assert "takes its sequence, but has another recipient, amount or memo" in signed.err
    assert "--offline" not in signed.err

    payer.run("wallet", "broadcast", "again.json")
    history = payer.run("wallet", "history").err
    assert "another memo" in history
    for shown in (history, payer.shell.fails(EXIT_FAILURE, "chain", "tx", txid)):
        assert "check whether it was meant as this payment" in shown
        assert "different payment" not in shown


@pytest.mark.wide
def test_repetition_still_warns_of_an_equal_payment_with_another_sequence(payer: Payer) -> None:
    txids = [payer.pay_rent("main").out.strip() for _ in range(2)]
    withdraw(payer, txids[:1])

    shown = payer.pay_rent("main", "--offline", "--sequence", "1", "--yes").err
    assert re.findall(r"\((--.*)\)", shown) == ["--offline --sequence 0"]


@pytest.mark.wide
def test_key_of_a_dropped_payment_advises_a_new_key(payer: Payer) -> None:
    txid = payer.pay_rent("main", "--idempotency-key", "old").out.strip()
    withdraw(payer, [txid])
    payer.pay_rent("main", "--offline", "--sequence", "0", "--output", "again.json")
    broadcast = ("wallet", "broadcast", "again.json", "--idempotency-key")

    shown = payer.shell.fails(EXIT_FAILURE, *broadcast, "old")
    assert "a new --idempotency-key" in shown
    assert "only with the same sequence, 0" in shown
    assert "(dropped)" not in shown
    assert payer.node.rpc("getrawmempool") == []

    assert payer.run(*broadcast, "new").out.split() == payer.node.rpc("getrawmempool") == [txid]
    payer.run("wallet", "bump", txid)
    assert "a new --idempotency-key" not in payer.run(*broadcast, "old").err


KEYED_COMMANDS = [
    ("wallet", "send", PAYEE, "5"),
    pytest.param(("wallet", "send", PAYEE, "5", "--account", "treasury"), marks=pytest.mark.wide),
    pytest.param(("stamp", "contract", "--no-wait"), marks=pytest.mark.wide),
    pytest.param(("app", "call", "land", "visit", "name=ann"), marks=pytest.mark.wide),
]


@pytest.mark.parametrize("words", KEYED_COMMANDS, ids=lambda words: f"{words[0]}-{len(words)}")
def test_repeated_key_succeeds_after_a_fee_bump_and_fails_after_a_cancellation(
    payer: Payer, words: tuple[str, ...]
) -> None:
    Path("contract").write_text("signed")
    payer.restart(apps=[str(FILES / "land.py")])
    keyed = (*words, "--idempotency-key", "order", "--json")
    txid = payer.run(*keyed).json["txid"]
    bump = payer.run("wallet", "bump", txid).out.strip()
    assert payer.run(*keyed).json["txid"] == (txid if words[0] == "wallet" else bump)

    payer.pay_grocer_instead("treasury" if "treasury" in words else "main")
    mine(payer.node)
    repeated = payer.shell(*keyed)

    assert (repeated.code, payer.node.rpc("getrawmempool")) == (EXIT_FAILURE, [])
    assert f"{txid} was dropped" in json.loads(repeated.err)["error"]["message"]


@pytest.mark.wide
def test_repeated_stamp_and_call_get_the_result_of_their_fee_bump(payer: Payer) -> None:
    Path("contract").write_text("signed")
    payer.restart(apps=[str(FILES / "land.py")])
    stamp = ("stamp", "contract", "--json", "--idempotency-key", "stamp")
    call = ("app", "call", "land", "visit", "name=ann", "--json", "--idempotency-key", "call")
    txids = [payer.run(*stamp, "--no-wait").json["txid"], payer.run(*call).json["txid"]]
    bumps = [payer.run("wallet", "bump", txid).out.strip() for txid in txids]
    mine(payer.node)

    assert [payer.run(*stamp).json["txid"], payer.run(*call, "--wait").json["txid"]] == bumps
    assert Path("contract.proof").exists()


@pytest.mark.wide
@pytest.mark.parametrize("command", ["stamp contract", "app call land visit name=ann --wait"])
def test_waiting_command_follows_a_fee_bump(payer: Payer, monkeypatch: pytest.MonkeyPatch, command: str) -> None:
    Path("contract").write_text("signed")
    payer.restart(apps=[str(FILES / "land.py")])
    bumps: list[str] = []

    async def bump_and_then_mine(*_: object) -> bool:
        if bumps:
            mine(payer.node)
        else:
            [txid] = payer.node.rpc("getrawmempool")
            bumps.append(payer.run("wallet", "bump", txid).out.strip())
        return True

    monkeypatch.setattr(TipWatcher, "wait", bump_and_then_mine)
    assert [payer.run(*command.split(), "--json").json["txid"]] == bumps


@pytest.mark.parametrize("account", ["main", pytest.param("treasury", marks=pytest.mark.wide)])
def test_script_needs_yes_only_for_a_payment_that_equals_a_dropped_one(payer: Payer, account: str) -> None:
    others = [payer.run("wallet", "send", MINER, "1", "--account", account).out.strip() for _ in range(5)]
    txid = payer.pay_rent(account).out.strip()
    withdraw(payer, others[:1])  # the rent is dropped too, and is not among the five that are shown

    refused = payer.shell("wallet", "send", PAYEE, "5", "--memo", "rent", "--account", account)

    assert (refused.code, payer.node.rpc("getrawmempool")) == (EXIT_FAILURE, [])
    assert re.search(f"{txid}.*--yes", refused.err)
    payer.run("wallet", "send", PAYEE, "6", "--memo", "rent", "--account", account)
    payer.pay_rent(account, "--yes")


@pytest.mark.wide
def test_warning_before_a_payment_ends_when_a_later_sequence_is_mined(payer: Payer) -> None:
    txid = payer.pay_rent("main").out.strip()
    payer.pay_grocer_instead("main")
    mine(payer.node)
    assert txid in payer.pay_rent("main").err

    mine(payer.node)
    assert payer.pay_rent("main").err == ""
    assert txid in payer.run("wallet", "history").err


@pytest.mark.wide
def test_short_list_says_so_and_a_memo_cannot_quote_a_command(payer: Payer) -> None:
    txids = [payer.run("wallet", "send", PAYEE, "1", "--memo", "`pychain stop`").out.strip() for _ in range(2)]
    withdraw(payer, txids[:1])
    shown = payer.run("wallet", "history", "--limit", "1").err
    assert [text in shown for text in (*txids, "--limit", "pychain stop")] == [True, False, True, False]


@pytest.mark.wide
def test_fee_bump_does_not_read_like_a_cancellation(payer: Payer) -> None:
    bumped, cancelled = [payer.pay_rent(account).out.strip() for account in ACCOUNTS]
    payer.run("wallet", "bump", bumped)
    payer.pay_grocer_instead("treasury")

    payer.shell.ok("wallet", "history")
    assert "the same payment" in payer.shell.fails(EXIT_FAILURE, "chain", "tx", bumped)
    assert "another recipient, amount or memo" in payer.shell.fails(EXIT_FAILURE, "chain", "tx", cancelled)


@pytest.mark.wide
def test_pending_payment_shows_what_it_waits_for(payer: Payer) -> None:
    txid = payer.pay_rent("main").out.strip()
    payer.shell.ok("chain", "tx", txid)
    payer.node.rpc("invalidateblock", payer.node.tip)
    payer.node.wait_until(lambda: payer.status(txid)["waiting_for"])

    for words in (("wallet", "history"), ("chain", "tx", txid)):
        assert f"{txid} is waiting for {OBSTACLES['bad-tx-balance']}" in payer.run(*words).err
    assert payer.get(f"mempool/{txid}")["waiting_for"] == "bad-tx-balance"


@pytest.mark.wide
def test_repeated_faucet_reports_that_its_payment_was_dropped(payer: Payer) -> None:
    words = ("faucet", PAYEE, "3", "--idempotency-key", "start")
    first = payer.shell.ok(*words, "--json").json
    assert first["mined"]
    payer.node.rpc("invalidateblock", payer.node.tip)
    payer.node.wait_until(lambda: payer.status(first["txid"])["status"] == "pending")
    withdraw(payer, [first["txid"]])

    error = payer.shell.fails(EXIT_FAILURE, *words)
    assert re.search(f"{first['txid']}.* was dropped", error)
    assert "same sequence" not in error


@pytest.mark.wide
def test_damaged_block_does_not_prevent_a_payment(payer: Payer) -> None:
    payer.run("wallet", "bump", payer.pay_rent("main").out.strip())
    mine(payer.node)
    payer.node.rpc("generatetoaddress", 30, MINER)  # the fee estimate reads the latest blocks
    payer.restart()
    [file] = [each for each in (payer.node.datadir / BLOCKS_DIRECTORY).iterdir() if b"rent" in each.read_bytes()]
    with file.open("r+b") as blocks:
        blocks.seek(blocks.read().index(b"rent"))
        blocks.write(b"RENT")

    assert "cannot list" in payer.run("wallet", "send", MINER, "1").err


@pytest.mark.wide
def test_calls_and_publications_warn_of_a_dropped_payment(payer: Payer) -> None:
    Path("visits.csv").write_text("name\nben\n")
    payer.restart(apps=[str(FILES / "land.py")])
    own = payer.pay_rent("main").out.strip()
    of_dev_key = payer.node.rpc("sendrawtransaction", sign(3, 0, MINER, 1))
    withdraw(payer, [own, of_dev_key])

    for words in (("app", "call", "land", "visit", "name=ann"), ("app", "import", "land", "visit", "visits.csv")):
        assert own in payer.run(*words).err
        assert of_dev_key in payer.run(*words, "--dev-key", "3").err
    assert own in payer.run("wallet", "shared", "create", "club", "--of", "1", "main", PAYEE, "--publish").err


@pytest.mark.wide
def test_error_of_json_is_one_object_that_names_the_dropped_payment(payer: Payer) -> None:
    fee = ("--fee", "0.00001")
    txids = [payer.pay_rent(account, *fee).out.strip() for account in ACCOUNTS]
    payer.pay_rent("main", *fee, "--offline", "--sequence", "0", "--output", "again.json")
    payer.restart(min_relay_fee=50_000, apps=[str(FILES / "land.py")])
    Path("visits.csv").write_text("name\nben\n")

    for words in (
        ("wallet", "send", MINER, "1", *fee),
        ("wallet", "send", MINER, "1", *fee, "--account", "treasury"),
        ("wallet", "broadcast", "again.json"),
        ("stamp", "visits.csv", *fee),
        ("app", "call", "land", "visit", "name=ann", *fee),
        ("app", "import", "land", "visit", "visits.csv", *fee),
    ):
        message = json.loads(payer.shell(*words, "--json").err)["error"]["message"]
        assert any(txid in message for txid in txids), words


@pytest.mark.wide
def test_dropped_stamp_gets_no_advice_for_wallet_send(payer: Payer) -> None:
    Path("contract").write_text("signed")
    stamp = ("stamp", "contract", "--json", "--idempotency-key")
    txid = payer.run(*stamp, "old", "--no-wait").json["txid"]
    withdraw(payer, [txid])

    repeated = json.loads(payer.shell(*stamp, "old").err)["error"]["message"]
    assert "a new --idempotency-key" in repeated
    assert "same sequence" not in repeated + payer.shell.fails(EXIT_FAILURE, "chain", "tx", txid)
    for shown in (repeated, payer.run("wallet", "history").err, payer.run(*stamp, "new", "--no-wait").err):
        assert [text in shown for text in (txid, "wallet send", "--offline")] == [True, False, False]


@pytest.mark.wide
def test_dropped_call_is_reported_as_dropped_unless_its_fee_was_bumped(payer: Payer) -> None:
    payer.restart(apps=[str(FILES / "land.py")])
    call = ("app", "call", "land", "visit", "name=ann", "--json", "--idempotency-key")
    withdraw(payer, [payer.run(*call, "old").json["txid"]])

    repeated = payer.shell(*call, "old")
    assert (repeated.code, repeated.json["status"]) == (EXIT_FAILURE, "dropped")
    waited = payer.shell(*call, "old", "--wait", "--timeout", "0.1")
    assert (waited.json["status"], list(json.loads(waited.err))) == ("dropped", ["error"])
    assert "same sequence" not in waited.err
    assert "may still mine it" in waited.err.rpartition("was dropped")[2]

    payer.run("wallet", "bump", payer.run(*call, "new").json["txid"])
    assert payer.run(*call, "new").json["status"] == "pending"


@pytest.mark.wide
@pytest.mark.parametrize("ending", ["mined elsewhere", "Ctrl-C"])
def test_waiting_call_names_the_cause_of_its_drop(payer: Payer, monkeypatch: pytest.MonkeyPatch, ending: str) -> None:
    payer.restart(apps=[str(FILES / "land.py")])
    dropped: list[str] = []

    async def drop_and_then_mine(*_: object) -> bool:
        if txids := payer.node.rpc("getrawmempool"):
            dropped.append(payer.node.rpc("getrawtransaction", txids[0]))
            withdraw(payer, txids)
        elif dropped:
            payer.node.rpc("generateblock", MINER, [dropped.pop()])
        if ending == "Ctrl-C":
            raise KeyboardInterrupt
        return True

    monkeypatch.setattr(TipWatcher, "wait", drop_and_then_mine)

    result = payer.shell("app", "call", "land", "visit", "name=ann", "--wait")
    assert (result.code, result.err.count(CAUSES["dropped"])) == (EXIT_FAILURE if ending == "Ctrl-C" else 0, 1)
