"""A wallet pays through the node at a URL without trusting its answers."""

import io
import json
from base64 import b64encode
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from pychain.base.units import COIN
from pychain.chain.address import decode_address
from pychain.chain.hashes import hash_hex
from pychain.chain.spec import packaged_text
from pychain.chain.transaction import decode_transfer, new_transfer, transfer_body
from pychain.cli.manual import find_manual
from pychain.cli.sending import MAX_UNTRUSTED_SURCHARGE
from pychain.ledger.store import RESYNC_ADVICE
from pychain.system.layout import FAUCET_FILE
from pychain.system.locks import is_locked
from pychain.wallet.keys import dev_key
from pychain.wallet.keystore.faucet import encode_faucet_key
from tests.cli.payer import PASSWORD, PAYEE, SPEC, fund, mine
from tests.cli.run import EXIT_FAILURE, EXIT_UNREACHABLE, EXIT_USAGE, Shell
from tests.cli.stand_in import RefusalError, login_of, relay, url_of
from tests.daemon.process import Daemon
from tests.support.ports import reserve_port

BALLOT = Path(__file__).parents[2] / "examples" / "ballot" / "ballot.py"
ESCAPE = "\x1b]0;title\x07\x9b2J"
"""Sets a terminal's title, and clears its screen."""


@pytest.fixture(scope="module")
def server(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Daemon]:
    datadir = tmp_path_factory.mktemp("server") / "node"
    with Daemon(datadir, network="dev", min_relay_fee=1000, apps=[str(BALLOT)]).wait_ready() as daemon:
        yield daemon


@pytest.fixture
def laptop(offline: Shell, server: Daemon, monkeypatch: pytest.MonkeyPatch) -> Shell:
    """A shell with a wallet of 1,000 coins and the server's login, but without a node."""
    monkeypatch.setenv("PYCHAIN_NODE_LOGIN", login_of(server))
    fund(server, offline.ok("wallet", "create", "--kdf", "interactive", "--json").json["address"], 1000)
    return offline


def suggest(coins_per_kilobyte: float) -> Any:
    return lambda estimate: estimate | {"feerate": int(coins_per_kilobyte * COIN)}


def send(laptop: Shell, server: Daemon, *words: str) -> str:
    return laptop.ok("wallet", "send", PAYEE, *words, "--node-url", url_of(server)).out.strip()


def test_wallet_signs_nothing_for_a_node_on_another_chain(laptop: Shell, server: Daemon) -> None:
    with relay(server, getblockchaininfo=lambda info: info | {"genesis": "11" * 32}) as node:
        assert "11" * 32 in laptop.fails(EXIT_USAGE, "wallet", "send", PAYEE, "1", "--yes", "--node-url", node.url)
    assert node.transfers == []


# --- fees


@pytest.mark.parametrize("words", [["900"], ["all"], ["900", "--offline"]])
def test_high_suggested_fee_is_refused_whatever_the_amount(laptop: Shell, server: Daemon, words: list[str]) -> None:
    with relay(server, estimatesmartfee=suggest(1)) as node:
        error = laptop.fails(EXIT_FAILURE, "wallet", "send", PAYEE, *words, "--yes", "--node-url", node.url)

    assert "--max-fee 0.155" in error
    assert (node.transfers, list(Path().glob("*.json"))) == ([], [])


def test_high_fee_is_paid_if_the_user_has_chosen_or_allowed_it(laptop: Shell, server: Daemon) -> None:
    with relay(server, estimatesmartfee=suggest(1)) as node:
        url = "--node-url", node.url
        laptop.ok("wallet", "send", PAYEE, "100", "--max-fee", "0.155", *url)
        laptop.ok("wallet", "send", PAYEE, "100", "--fee", "5", "--offline", "--output", "payment.json", *url)
        bumped = laptop.ok("wallet", "broadcast", "payment.json", *url).out.strip()
    # A bump is judged by what it adds.
    laptop.ok("wallet", "bump", bumped, "--node-url", url_of(server))

    assert [decode_transfer(bytes.fromhex(raw)).fee for raw in node.transfers] == [15_500_000, 5 * COIN]


def test_bump_refuses_a_high_relay_fee(laptop: Shell, server: Daemon) -> None:
    txid = send(laptop, server, "900")

    with relay(server, getmempoolinfo=lambda info: info | {"minrelaytxfee": 100 * COIN}) as node:
        assert "--max-fee" in laptop.fails(EXIT_FAILURE, "wallet", "bump", txid, "--yes", "--node-url", node.url)
    assert node.transfers == []


def test_limit_applies_to_the_sum_of_an_imports_fees(laptop: Shell, server: Daemon) -> None:
    Path("polls.csv").write_text("poll,options\n" + "".join(f"poll{number},[]\n" for number in range(10)))

    with relay(server, estimatesmartfee=suggest(0.1)) as node:
        line = "app", "import", "ballot", "open", "polls.csv", "--yes", "--node-url", node.url
        assert "above the limit of 0.1" in laptop.fails(EXIT_FAILURE, *line)
    assert node.transfers == []


def test_command_without_fee_options_does_not_advise_them(laptop: Shell, server: Daemon) -> None:
    with relay(server, estimatesmartfee=suggest(1)) as node:
        line = "wallet", "shared", "create", "joint", "main", PAYEE, "--publish", "--node-url", node.url
        error = laptop.fails(EXIT_FAILURE, *line)

    assert "above the limit of 0.1" in error
    assert "--" not in error


@pytest.mark.parametrize(("key", "most"), [([], 0), (["--idempotency-key", "invoice"], MAX_UNTRUSTED_SURCHARGE)])
def test_node_cannot_keep_raising_a_fee_by_calling_each_transfer_dropped(
    laptop: Shell, server: Daemon, key: list[str], most: int
) -> None:
    def claim_a_drop(_: None) -> None:
        raise RefusalError("txn-dropped: it was dropped" if len(node.transfers) < 50 else "the test gives up")

    with relay(server, sendnewtransaction=claim_a_drop) as node:
        laptop.fails(EXIT_FAILURE, "wallet", "send", PAYEE, "1", "--fee", "0.001", *key, "--node-url", node.url)

    assert decode_transfer(bytes.fromhex(node.transfers[-1])).fee == COIN // 1000 + most


# --- sequences


@pytest.mark.parametrize("line", [f"wallet send {PAYEE} 1", "app import ballot open polls.csv --timeout 5"])
def test_payment_is_signed_with_only_one_sequence(laptop: Shell, server: Daemon, line: str) -> None:
    Path("polls.csv").write_text("poll,options\nlunch,[]\ndinner,[]\n")
    refusals = []

    def claim_that_the_sequence_is_taken(_: None) -> None:
        refusals.append(None)
        raise RefusalError("sequence-pending: another transfer has this sequence")

    with relay(
        server,
        getaccount=lambda account: account | {"pending_sequence": len(refusals)},
        sendnewtransaction=claim_that_the_sequence_is_taken,
        sendnewtransactions=claim_that_the_sequence_is_taken,
    ) as node:
        result = laptop(*line.split(), "--yes", "--node-url", node.url)

    transfers = [decode_transfer(bytes.fromhex(raw)) for raw in node.transfers]
    assert len({each.memo for each in transfers}) == len(transfers) > 0
    assert result.code == EXIT_FAILURE
    assert hash_hex(transfers[0].txid) in result.err


def test_foreign_txid_in_the_answer_is_an_error_that_names_the_signed_transfer(laptop: Shell, server: Daemon) -> None:
    with relay(server, sendnewtransaction=lambda _: "ab" * 32) as node:
        error = laptop.fails(EXIT_FAILURE, "wallet", "send", PAYEE, "1", "--node-url", node.url)

    assert hash_hex(decode_transfer(bytes.fromhex(node.transfers[0])).txid) in error


@pytest.mark.parametrize("count", [0, 3])
def test_import_fails_if_the_node_answers_with_too_few_or_too_many_txids(
    laptop: Shell, server: Daemon, count: int
) -> None:
    Path("polls.csv").write_text("poll,options\nlunch,[]\ndinner,[]\n")

    def answer(_: None) -> Any:
        if len(node.transfers) > 200:
            raise RefusalError("the test gives up")
        return {"txids": ["ab" * 32] * count, "error": None}

    with relay(server, sendnewtransactions=answer) as node:
        result = laptop("app", "import", "ballot", "open", "polls.csv", "--timeout", "0.2", "--node-url", node.url)

    assert result.code == EXIT_UNREACHABLE
    assert hash_hex(decode_transfer(bytes.fromhex(node.transfers[0])).txid) in result.err


@pytest.mark.parametrize(
    "line", ["app call ballot open poll=turns options=[] --force --dev-key 4", f"faucet {PAYEE} 1"]
)
def test_commands_of_one_machine_take_turns_to_choose_a_sequence(laptop: Shell, server: Daemon, line: str) -> None:
    """Otherwise the slower command would fail, because it cannot sign again with the next sequence."""
    datadir, key = Path("cold"), dev_key(4)
    (datadir / FAUCET_FILE).write_bytes(encode_faucet_key(key))
    lock, was_locked = datadir / "wallets" / f"account-{key.public_key.hex()}.lock", []

    def note_the_lock(_: None) -> None:
        was_locked.append(lock.exists() and is_locked(lock))
        raise RefusalError("the test needs no more")

    with relay(server, sendnewtransaction=note_the_lock) as node:
        laptop.fails(EXIT_FAILURE, *line.split(), "--node-url", node.url)

    assert was_locked == [True]


# --- bumps


def test_bump_refuses_another_transfer_than_the_named_one(laptop: Shell, server: Daemon) -> None:
    first, second = send(laptop, server, "1"), send(laptop, server, "30")
    other = server.rpc("getrawtransaction", second)

    for raw in (other, "no hex", other[:-2]):
        with relay(
            server, getrawtransaction=lambda found, raw=raw: found | {"hex": raw}, getaccountpending=lambda _: []
        ) as node:
            assert first in laptop.fails(EXIT_FAILURE, "wallet", "bump", first, "--yes", "--node-url", node.url)
        assert node.transfers == []


def test_bump_refuses_a_transfer_that_the_node_has_made_up(laptop: Shell, server: Daemon) -> None:
    """The user finds its txid among the pending payments in `wallet history`."""
    own, payee = (decode_address(SPEC.hrp, each) for each in (laptop.ok("wallet", "address").out.strip(), PAYEE))
    forged = new_transfer(transfer_body(own, 0, payee, 999 * COIN, 200, b""), bytes(64))
    txid = hash_hex(forged.txid)

    with relay(server, getrawtransaction=lambda _: {"txid": txid, "hex": forged.raw.hex(), "confirmations": 0}) as node:
        assert "never signed" in laptop.fails(EXIT_FAILURE, "wallet", "bump", txid, "--yes", "--node-url", node.url)
    assert node.transfers == []


def test_bump_checks_the_signatures_of_a_multisig_payment(laptop: Shell, server: Daemon) -> None:
    url = "--node-url", url_of(server)
    laptop.ok("wallet", "address", "--new", "second")
    fund(server, laptop.ok("wallet", "shared", "create", "joint", "main", "second", "--json", *url).json["address"], 50)
    txid = send(laptop, server, "1", "--account", "joint")
    forged = decode_transfer(bytes.fromhex(server.rpc("getrawtransaction", txid))[:-64] + bytes(64))
    answer = {"txid": hash_hex(forged.txid), "hex": forged.raw.hex(), "confirmations": 0}

    with relay(server, getrawtransaction=lambda _: answer, getaccountpending=lambda _: []) as node:
        assert "never signed" in laptop.fails(EXIT_FAILURE, "wallet", "bump", answer["txid"], "--node-url", node.url)

    assert laptop.ok("wallet", "bump", txid, *url).out.strip() in server.rpc("getrawmempool")


# --- other answers


@pytest.mark.wide
def test_node_cannot_enable_multisig_accounts_before_the_spec_does(
    server: Daemon, capsys: pytest.CaptureFixture[str], tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("PYCHAIN_PASSWORD", PASSWORD)
    monkeypatch.setenv("PYCHAIN_NODE_LOGIN", login_of(server))
    Path("dev.toml").write_text(
        packaged_text("dev").partition("[upgrades]")[0] + "[upgrades]\nshared_accounts = 9000\n"
    )
    shell = Shell(capsys, "--network", "./dev.toml", "--datadir", "laptop")
    shell.ok("wallet", "create", "--kdf", "interactive", "--json")

    line = "wallet", "shared", "create", "joint", "main", PAYEE, "--node-url", url_of(server)
    assert "cannot pay before block 9000" in shell(*line).err


def test_stamp_writes_no_proof_from_a_false_block(laptop: Shell, server: Daemon) -> None:
    Path("contract.txt").write_text("signed")
    txid = laptop.ok("stamp", "contract.txt", "--no-wait", "--json", "--node-url", url_of(server)).json["txid"]
    mine(server)

    with relay(server, getblock=lambda block: block | {"tx": [*block["tx"], "11" * 32]}) as node:
        laptop.fails(EXIT_FAILURE, "stamp", "contract.txt", "--txid", txid, "--node-url", node.url)
    assert not Path("contract.txt.proof").exists()

    laptop.ok("stamp", "contract.txt", "--txid", txid, "--node-url", url_of(server))
    assert url_of(server) in laptop.ok("verify", "contract.txt", "--node-url", url_of(server)).out


def test_signing_a_file_warns_once_if_the_node_is_away(laptop: Shell) -> None:
    line = "wallet", "send", PAYEE, "1", "--offline", "--sequence", "0", "--fee", "0.001"

    result = laptop(*line, "--node-url", f"http://127.0.0.1:{reserve_port()}")

    assert (result.code, result.err.count("without the node's checks")) == (0, 1)


def poison(value: Any) -> Any:
    """Returns a result with a terminal's control codes in its texts, and with a further field that has them."""
    if isinstance(value, dict):
        kept = ("genesis", "chainwork", "bits", "memo", "hex")
        changed = {name: each if name in kept else poison(each) for name, each in value.items()}
        return changed | {ESCAPE: 0}
    if isinstance(value, list):
        return [poison(each) for each in value]
    return value + ESCAPE if isinstance(value, str) else value


@pytest.mark.parametrize("output", [[], ["--json"]])
@pytest.mark.parametrize(
    ("line", "method"),
    [
        ("status", "getblockchaininfo"),
        ("chain block 1", "getblock"),
        ("chain block 1 --raw", "getblock"),
        ("chain tips", "getchaintips"),
        ("getbestblockhash", "getbestblockhash"),
        ("app list", "listapps"),
        ("wallet history", "getaccounthistory"),
    ],
)
def test_nodes_text_cannot_control_the_terminal(
    laptop: Shell, server: Daemon, line: str, method: str, output: list[str]
) -> None:
    def refuse(_: Any) -> None:
        raise RefusalError(ESCAPE)

    for lie in (poison, refuse):
        with relay(server, **{method: lie}) as node:
            result = laptop(*line.split(), *output, "--node-url", node.url)

        printed = result.out + result.err
        assert "title" in printed or "Invalid enum value" in printed  # that error quotes no value
        assert not {"\x1b", "\x07", "\x9b"} & set(printed)


# --- answers in the wrong form


@pytest.mark.parametrize("answer", [{}, [{}], None], ids=["object", "list", "null"])
@pytest.mark.parametrize(
    ("line", "method"),
    [
        ("chain block 1", "getblock"),
        ("app show ballot", "getapp"),
        ("app call ballot open poll=lunch --dev-key 0", "getapp"),
        ("app receipts ballot", "listappreceipts"),
        ("console", "getblockcount"),
    ],
)
def test_answer_in_the_wrong_form_gives_one_message(
    laptop: Shell, server: Daemon, line: str, method: str, answer: Any
) -> None:
    with relay(server, **{method: lambda _: answer}) as node:
        assert "wrong form" in laptop.fails(EXIT_FAILURE, *line.split(), "--node-url", node.url)


def test_faucet_says_that_it_may_have_paid_if_the_answer_has_no_txid(
    laptop: Shell, server: Daemon, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("pychain.cli.faucet.WAIT_S", 0)

    with relay(server, sendnewtransaction=lambda _: {}) as node:
        error = laptop.fails(EXIT_UNREACHABLE, "faucet", PAYEE, "1", "--node-url", node.url)

    assert "wrong form" in error
    assert ("the node may have the transfer" in error, "--idempotency-key" in error) == (True, True)


def test_bug_before_the_first_answer_keeps_its_traceback(
    laptop: Shell, server: Daemon, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("pychain.cli.chain.query_chain", None)

    with pytest.raises(TypeError):
        laptop("chain", "block", "1", "--node-url", url_of(server))


def test_bug_after_right_answers_is_reported_as_a_bug(
    laptop: Shell, server: Daemon, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("pychain.cli.chain.print_facts", None)

    result = laptop("chain", "block", "1", "--node-url", url_of(server))

    assert (result.code, result.err.startswith("Traceback"), "TypeError" in result.err) == (EXIT_FAILURE, True, True)
    assert "wrong form" not in result.err


def test_traceback_that_quotes_an_answer_has_no_password(laptop: Shell, server: Daemon) -> None:
    password = login_of(server).partition(":")[2]

    with relay(server, getblockchaininfo=lambda info: info | {"chainwork": f"x{password}"}) as node:
        result = laptop("chain", "info", "--node-url", node.url)

    assert (result.code, "ValueError" in result.err, password in result.err) == (EXIT_FAILURE, True, False)


@pytest.mark.parametrize(
    "password", ["hunter2", "back\\slash-hunter2", "hunter2" * 40], ids=["short", "escaped", "cut"]
)
def test_traceback_has_no_form_of_the_password(
    laptop: Shell, server: Daemon, monkeypatch: pytest.MonkeyPatch, password: str
) -> None:
    with relay(server, accepts_any_login=True, getblockchaininfo=lambda info: info | {"chainwork": password}) as node:
        monkeypatch.setenv("PYCHAIN_NODE_LOGIN", f"ann:{password}")
        result = laptop("chain", "info", "--node-url", node.url)

    assert ("ValueError" in result.err, "hunter2" in result.err) == (True, False)


@pytest.mark.parametrize("password", ["hunter2", "back\\slash-hunter2"], ids=["short", "escaped"])
def test_error_that_quotes_the_login_has_no_password(
    laptop: Shell, server: Daemon, monkeypatch: pytest.MonkeyPatch, password: str
) -> None:
    with relay(
        server, accepts_any_login=True, getchaintips=lambda tips: [tips[0] | {"status": f"ann:{password}"}]
    ) as node:
        monkeypatch.setenv("PYCHAIN_NODE_LOGIN", f"ann:{password}")
        error = laptop.fails(EXIT_FAILURE, "chain", "tips", "--node-url", node.url)

    assert ("$[0].status" in error, "hunter2" in error) == (True, False)


@pytest.mark.parametrize("output", [[], ["--json"]])
@pytest.mark.parametrize("length", [None, 30], ids=["whole", "cut"])
def test_refusal_that_repeats_the_header_shows_no_part_of_it(
    laptop: Shell, server: Daemon, length: int | None, output: list[str]
) -> None:
    encoded = b64encode(login_of(server).encode()).decode()

    def refuse(_: Any) -> None:
        raise RefusalError(f"not allowed with Authorization: Basic {encoded[:length]}")

    with relay(server, getchaintips=refuse) as node:
        error = laptop("chain", "tips", *output, "--node-url", node.url).err

    assert ("not shown" in error, encoded[:12] in error) == (True, False)


def test_commands_own_error_does_not_quote_the_header_from_a_result(laptop: Shell, server: Daemon) -> None:
    encoded = b64encode(login_of(server).encode()).decode()

    with relay(server, getblockchaininfo=lambda info: info | {"genesis": encoded}) as node:
        error = laptop.fails(EXIT_USAGE, "wallet", "balance", "--node-url", node.url)

    assert ("not shown" in error, encoded[:12] in error) == (True, False)


@pytest.mark.parametrize("output", [[], ["--json"]])
@pytest.mark.parametrize("part", [slice(None), slice(4, None), slice(20)], ids=["login", "password", "cut"])
def test_commands_own_error_does_not_quote_the_decoded_login_from_a_result(
    laptop: Shell, server: Daemon, monkeypatch: pytest.MonkeyPatch, part: slice, output: list[str]
) -> None:
    login = "ann:hunter2 back\\slash Rv3Lp8Hs2Jd5"

    with relay(server, accepts_any_login=True, getblockchaininfo=lambda info: info | {"genesis": login[part]}) as node:
        monkeypatch.setenv("PYCHAIN_NODE_LOGIN", login)
        error = laptop("wallet", "balance", *output, "--node-url", node.url).err

    assert "with the genesis (text with the login, not shown). If you mean that chain" in error


def test_consoles_error_does_not_quote_the_decoded_login_from_a_result(
    laptop: Shell, server: Daemon, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("sys.stdin", io.StringIO("int(node.getbestblockhash())\n"))

    with relay(server, getbestblockhash=lambda _: login_of(server)) as node:
        error = laptop("console", "--node-url", node.url).err

    assert ("ValueError" in error, login_of(server)[-12:] in error) == (True, False)


def test_bug_after_a_payment_is_a_json_error_that_names_the_transfer(
    laptop: Shell, server: Daemon, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("pychain.cli.sending.print_result", None)

    with relay(server) as node:
        result = laptop("wallet", "send", PAYEE, "1", "--yes", "--json", "--node-url", node.url)

    error = json.loads(result.err)["error"]
    assert (result.code, error["code"], len(node.transfers)) == (EXIT_FAILURE, EXIT_FAILURE, 1)
    assert [part for part in ("a bug in pychain", "TypeError", "was sent") if part not in error["message"]] == []


def test_status_gives_the_full_path_of_a_page_that_a_warning_names(laptop: Shell, server: Daemon) -> None:
    warnings = {"coded_warnings": [{"code": "branch-too-deep", "text": RESYNC_ADVICE}]}

    with relay(server, getblockchaininfo=lambda info: info | warnings) as node:
        assert f"{find_manual()}/operations/storage.md" in laptop.ok("status", "--node-url", node.url).out
