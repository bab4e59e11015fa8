"""Payments through a real node: sequences, fees, replacements, offline signing and history."""

import json
import re
import subprocess
import sys
from pathlib import Path

import pytest

from pychain.chain.address import decode_address, encode_address
from pychain.chain.spec import packaged_text
from pychain.wallet.document import Draft, encode_draft
from pychain.wallet.keys import PrivateKey, dev_key
from pychain.wallet.payment import Payment
from tests.cli.payer import MINER, PASSWORD, PAYEE, SPEC, create_funded_wallet, fund, mine
from tests.cli.run import EXIT_FAILURE, EXIT_UNREACHABLE, Shell
from tests.daemon.process import Daemon


def test_send_moves_coins_and_records_the_memo(online: Shell, node: Daemon) -> None:
    payer = create_funded_wallet(online, node, "payer")
    payee = encode_address(SPEC.hrp, PrivateKey(b"p" * 32).public_key)
    txid = online.ok("wallet", "send", payee, "2.5", "--wallet", "payer", "--memo", "invoice 17").out.strip()
    [balance] = online.ok("wallet", "balance", "--wallet", "payer", "--json").json
    # The fee is one unit per byte, and the transfer has 155 bytes plus a memo of 10.
    assert (balance["address"], balance["balance"], balance["available"]) == (payer, 10 * 10**8, 75 * 10**7 - 165)
    assert (balance["pending"], balance["pending_sequence"], balance["label"]) == (1, 1, "main")
    assert "7.49999835" in online.ok("wallet", "balance", "--wallet", "payer").out
    shown = online.ok("chain", "tx", txid)
    assert "invoice 17" in shown.out
    assert "2.5 coins" in shown.out
    mine(node)
    assert node.rpc("getaccount", payee)["balance"] == 25 * 10**7
    assert "invoice 17" in online.ok("chain", "block", "tip", "--transactions").out
    mined = node.rpc("getrawtransaction", txid, True)
    assert (mined["memo"], mined["fee"], mined["confirmations"]) == (b"invoice 17".hex(), 165, 1)


def test_consecutive_payments_get_consecutive_sequences(online: Shell, node: Daemon) -> None:
    create_funded_wallet(online, node, "steady")
    payee = encode_address(SPEC.hrp, dev_key(7).public_key)
    sent = [online.ok("wallet", "send", payee, "1", "--wallet", "steady", "--json").json for _ in range(3)]
    assert [each["sequence"] for each in sent] == [0, 1, 2]
    high_fee = online.ok(
        "wallet",
        "send",
        payee,
        "1",
        "--wallet",
        "steady",
        "--fee",
        "0.5",
        "--max-fee",
        "0.5",
        "--memo-hex",
        "00ff",
        "--json",
    )
    assert high_fee.json["fee"] == 5 * 10**7
    assert node.rpc("getrawtransaction", high_fee.json["txid"], True)["memo"] == "00ff"


def test_send_refuses_more_than_the_available_balance(
    online: Shell, node: Daemon, monkeypatch: pytest.MonkeyPatch
) -> None:
    create_funded_wallet(online, node, "poor", coins=1)
    payee = encode_address(SPEC.hrp, dev_key(7).public_key)
    monkeypatch.delenv("PYCHAIN_PASSWORD")  # the refusal comes before the password prompt
    message = online.fails(EXIT_FAILURE, "wallet", "send", payee, "1.5", "--wallet", "poor")
    assert "1.50000155 coins are needed, account 'main' has 1 available" in message
    assert "`all`" not in message
    message = online.fails(EXIT_FAILURE, "wallet", "send", payee, "1", "--wallet", "poor")
    assert "has 1 available; the amount `all`" in message, "the fee counts too"


@pytest.mark.parametrize(
    ("args", "code", "message"),
    [
        (["nowhere", "1"], 2, "this is not an address"),
        (["rpyc1w", "1"], 2, "an address"),
        (["{zero}", "1"], 1, "holds no safe public key"),
        (["{payee}", "1", "--memo", "x" * 513], 1, "513 bytes, at most 512"),
        (["{payee}", "1", "--memo", "x", "--memo-hex", "00"], 2, "not both"),
        (["{payee}", "1", "--memo-hex", "0x"], 2, "'0x' is not hex"),
        (["{payee}", "1", "--memo", "caf\udce9"], 2, "the text is not UTF-8"),
        (["{payee}", "-1"], 2, "an amount must not be negative"),
        (["{payee}", "184467440738"], 1, "more than an account can hold"),
        (["{payee}", "1", "--account", "spare"], 1, "has no account 'spare'; it has main"),
    ],
)
def test_invalid_payment_is_refused(online: Shell, node: Daemon, args: list[str], code: int, message: str) -> None:
    if "strict" not in online.ok("wallet", "list").out:
        create_funded_wallet(online, node, "strict")
    addresses = {
        "payee": encode_address(SPEC.hrp, dev_key(7).public_key),
        "zero": encode_address(SPEC.hrp, bytes(32)),
    }
    result = online("wallet", "send", *(word.format(**addresses) for word in args), "--wallet", "strict")
    assert result.code == code
    assert message in result.err
    assert "Traceback" not in result.err


def test_send_refuses_a_node_on_another_chain(
    capsys: pytest.CaptureFixture[str], node: Daemon, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The selected spec differs from the spec of the node in the data directory."""
    monkeypatch.setenv("PYCHAIN_PASSWORD", PASSWORD)
    other = tmp_path / "other.toml"
    text = (Path(__file__).parent.parent.parent / "pychain" / "chain" / "networks" / "dev.toml").read_text()
    other.write_text(text.replace("spacing_s = 10", "spacing_s = 11"))
    shell = Shell(capsys, "--network", str(other), "--datadir", str(node.datadir))
    shell.ok("wallet", "create", "elsewhere", "--kdf", "interactive")
    payee = encode_address(SPEC.hrp, dev_key(7).public_key)
    assert "or the spec was edited since" in shell.fails(
        EXIT_FAILURE, "wallet", "send", payee, "0", "--wallet", "elsewhere"
    )


def test_concurrent_sends_never_reuse_a_sequence(online: Shell, node: Daemon) -> None:
    """Four processes send from one wallet at once, and every payment is accepted."""
    create_funded_wallet(online, node, "shared")
    payee = encode_address(SPEC.hrp, dev_key(7).public_key)
    args = ["wallet", "send", payee, "0.001", "--wallet", "shared", "--network", "dev", "--datadir", str(node.datadir)]
    senders = [
        subprocess.Popen([sys.executable, "-m", "pychain", *args], stdout=subprocess.PIPE, stderr=subprocess.PIPE)
        for _ in range(4)
    ]
    results = [sender.communicate(timeout=120) for sender in senders]
    assert [sender.returncode for sender in senders] == [0] * 4, results
    assert len({out for out, _ in results}) == 4


@pytest.mark.wide
def test_wallets_with_the_same_account_never_reuse_a_sequence(online: Shell, node: Daemon, tmp_path: Path) -> None:
    """The lock belongs to the account and not to the wallet, so it also covers two wallets with one recovery phrase."""
    made = online.ok("wallet", "create", "first", "--kdf", "interactive", "--json").json
    (tmp_path / "words").write_text(made["mnemonic"])
    online.ok("wallet", "restore", "second", "--kdf", "interactive", "--mnemonic-file", str(tmp_path / "words"))
    fund(node, made["address"], 10)
    args = ["wallet", "send", PAYEE, "0.001", "--network", "dev", "--datadir", str(node.datadir), "--json"]
    senders = [
        subprocess.Popen([sys.executable, "-m", "pychain", *args, "--wallet", name], stdout=subprocess.PIPE)
        for name in ("first", "second", "first", "second")
    ]
    sent = [json.loads(sender.communicate(timeout=120)[0]) for sender in senders]
    assert sorted(each["sequence"] for each in sent) == [0, 1, 2, 3]
    assert {each["txid"] for each in sent} <= set(node.rpc("getrawmempool"))


# --- fees


def test_default_fee_follows_the_node_estimate(online: Shell, node: Daemon) -> None:
    create_funded_wallet(online, node, "default-fee")
    rate = node.rpc("estimatesmartfee", 3)["feerate"]
    assert rate >= 1000
    sent = online.ok("wallet", "send", PAYEE, "1", "--wallet", "default-fee", "--json").json
    # The rate is per 1,000 bytes, the transfer has 155 bytes, and the fee is rounded up.
    assert sent["fee"] == -(-155 * rate // 1000)


def test_bump_replaces_a_pending_payment(online: Shell, node: Daemon) -> None:
    mine(node)
    create_funded_wallet(online, node, "hasty")
    args = ("wallet", "send", PAYEE, "1", "--wallet", "hasty", "--memo", "urgent", "--fee", "0.00001", "--json")
    first = online.ok(*args).json
    second = online.ok("wallet", "send", PAYEE, "2", "--wallet", "hasty", "--json").json
    bumped = online.ok("wallet", "bump", first["txid"], "--wallet", "hasty", "--json").json
    assert (bumped["sequence"], bumped["amount"], bumped["replaces"]) == (0, 10**8, first["txid"])
    # A replacement pays the old fee plus one unit for each of its 161 bytes.
    assert bumped["fee"] >= 1000 + 161
    bumped_again = online.ok("wallet", "bump", bumped["txid"], "--wallet", "hasty", "--fee", "0.01", "--json").json
    assert bumped_again["fee"] == 10**6
    pool = node.rpc("getrawmempool")
    assert bumped_again["txid"] in pool
    assert second["txid"] in pool, "the payment with the next sequence must stay"
    assert not {first["txid"], bumped["txid"]} & set(pool)
    assert node.rpc("getrawtransaction", bumped_again["txid"], True)["memo"] == b"urgent".hex()
    message = "a replacement must pay at least 0.01000161 coins"
    assert message in online.fails(
        EXIT_FAILURE, "wallet", "bump", bumped_again["txid"], "--wallet", "hasty", "--fee", "0.01"
    )
    excessive_fee = ("wallet", "bump", bumped_again["txid"], "--wallet", "hasty", "--fee", "9")
    assert "a fee of 9 coins is above the limit of 0.1; --max-fee 9 allows it" in online.fails(
        EXIT_FAILURE, *excessive_fee
    )
    assert "8.99 coins are needed" in online.fails(EXIT_FAILURE, *excessive_fee, "--max-fee", "9")
    mine(node)
    assert "is mined already" in online.fails(EXIT_FAILURE, "wallet", "bump", bumped_again["txid"], "--wallet", "hasty")


def test_bump_refuses_a_foreign_or_unknown_transfer(online: Shell, node: Daemon) -> None:
    create_funded_wallet(online, node, "mine")
    create_funded_wallet(online, node, "theirs")
    theirs = online.ok("wallet", "send", PAYEE, "1", "--wallet", "theirs").out.strip()
    assert "not from an account of wallet 'mine'" in online.fails(
        EXIT_FAILURE, "wallet", "bump", theirs, "--wallet", "mine"
    )
    assert "No such mempool" in online.fails(EXIT_FAILURE, "wallet", "bump", "00" * 32, "--wallet", "mine")
    assert online("wallet", "bump", "nonsense", "--wallet", "mine").code == 2


# --- without a node


def test_payment_signed_offline_is_broadcast_from_another_machine(
    online: Shell, offline: Shell, node: Daemon, tmp_path: Path
) -> None:
    cold = offline.ok("wallet", "create", "--kdf", "interactive", "--json").json["address"]
    fund(node, cold, 10)
    args = ["wallet", "send", PAYEE, "2.5", "--memo", "cold", "--offline"]
    assert "no node runs" in offline.fails(EXIT_UNREACHABLE, *args), (
        "without --sequence and --fee the command needs a node"
    )
    shown = offline.ok(*args, "--sequence", "0", "--fee", "0.0001", "--json").json
    assert (shown["file"], shown["signed"], shown["amount"], shown["fee"]) == (
        "transfer-0.json",
        True,
        25 * 10**7,
        10**4,
    )
    file = tmp_path / "transfer-0.json"
    document = json.loads(file.read_text())
    assert (document["sender"], document["recipient"], document["sequence"]) == (cold, PAYEE, 0)
    txid = online.ok("wallet", "broadcast", str(file)).out.strip()
    assert txid == shown["txid"]
    assert online.ok("wallet", "broadcast", str(file)).out.strip() == txid, "a broadcast must be idempotent"
    mine(node)
    assert node.rpc("getrawtransaction", txid, True)["confirmations"] == 1
    printed = offline.ok(*args, "--nonce", "1", "--fee", "0", "--output", "-").out
    assert json.loads(printed)["sequence"] == 1


def test_watch_only_account_pays_through_a_file_signed_offline(
    online: Shell, offline: Shell, node: Daemon, tmp_path: Path
) -> None:
    cold = offline.ok("wallet", "create", "--kdf", "interactive", "--json").json["address"]
    fund(node, cold, 10)
    online.ok("wallet", "watch", "cold", cold, "--wallet", "watching")
    send_args = ("wallet", "send", PAYEE, "1", "--wallet", "watching", "--account", "cold")
    assert "sign it where the key is" in online.fails(EXIT_FAILURE, *send_args)
    file = tmp_path / "payment.json"
    shown = online.ok(*send_args, "--offline", "--output", str(file), "--json").json
    assert (shown["signed"], shown["sequence"], "txid" in shown) == (False, 0, False)
    assert "not signed yet" in online.fails(EXIT_FAILURE, "wallet", "broadcast", str(file))
    assert "not in wallet 'default'" in sign_with_foreign_sender(offline, file)
    signed = tmp_path / "signed.json"
    offline.ok("wallet", "sign", str(file), "--output", str(signed), "--yes")
    assert json.loads(file.read_text())["signature"] is None
    txid = online.ok("wallet", "broadcast", str(signed)).out.strip()
    assert txid in node.rpc("getrawmempool")
    offline.ok("wallet", "sign", str(file), "--yes")
    assert file.read_text() == signed.read_text(), "without --output the file must be signed in place"


def sign_with_foreign_sender(shell: Shell, file: Path) -> str:
    """Changes the file's sender to an account outside the wallet, and returns the error of `wallet sign`."""
    document = json.loads(file.read_text())
    other = file.with_name("other.json")
    other.write_text(json.dumps({**document, "sender": PAYEE}))
    return shell.fails(EXIT_FAILURE, "wallet", "sign", str(other), "--yes")


def test_file_whose_fee_the_node_refuses_is_not_signed(online: Shell, node: Daemon, tmp_path: Path) -> None:
    sender = decode_address(SPEC.hrp, create_funded_wallet(online, node, "thrifty"))
    file, wallet = tmp_path / "payment.json", ("--wallet", "thrifty", "--yes")

    line = "wallet", "send", PAYEE, "1", "--offline", "--sequence", "0", "--fee", "0.00000154", "--output", str(file)
    assert "155 base units" in online.fails(EXIT_FAILURE, *line, *wallet)
    assert not file.exists()

    file.write_bytes(encode_draft(SPEC, Draft(sender, 0, Payment(dev_key(1).public_key, 1, 154))))
    assert "155 base units" in online.fails(EXIT_FAILURE, "wallet", "sign", str(file), *wallet)
    assert json.loads(file.read_text())["signature"] is None


def test_file_that_fits_no_block_is_not_signed_without_a_node(
    capsys: pytest.CaptureFixture[str], tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("PYCHAIN_PASSWORD", PASSWORD)
    spec, file = tmp_path / "small.toml", tmp_path / "payment.json"
    spec.write_text(re.sub(r"max_block_bytes = .*", "max_block_bytes = 600", packaged_text("dev")))
    offline = Shell(capsys, "--network", str(spec), "--datadir", str(tmp_path / "cold"))
    offline.ok("wallet", "create", "--kdf", "interactive")
    line = "wallet", "send", PAYEE, "1", "--offline", "--sequence", "0", "--fee", "0", "--output", str(file)

    assert "shorter memo" in offline.fails(EXIT_FAILURE, *line, "--memo", "x" * 500)
    assert not file.exists()


def test_advice_for_a_refused_file_frees_its_sequence(online: Shell, offline: Shell, node: Daemon) -> None:
    cold = offline.ok("wallet", "create", "--kdf", "interactive", "--json").json["address"]
    payee = encode_address(SPEC.hrp, PrivateKey(b"f" * 32).public_key)
    fund(node, cold, 10)

    def sign(file: str, to: str, coins: str, sequence: str, *more: str) -> None:
        fixed = "--offline", "--sequence", sequence, "--fee", "0.0001", "--output", file
        assert offline("wallet", "send", to, coins, *fixed, *more).code == 0

    sign("large.json", payee, "20", "0")
    sign("later.json", payee, "1", "1")
    assert "itself with the sequence 0" in online.fails(EXIT_FAILURE, "wallet", "broadcast", "large.json")
    assert "earlier payments first" in online.fails(EXIT_FAILURE, "wallet", "broadcast", "later.json")

    sign("cancel.json", cold, "0", "0", "--memo", "cancel")
    assert [online("wallet", "broadcast", file).code for file in ("cancel.json", "later.json")] == [0, 0]
    fund(node, cold, 100)

    assert "bad-tx-sequence-used" in online.fails(EXIT_FAILURE, "wallet", "broadcast", "large.json")
    assert node.rpc("getaccount", payee)["balance"] == 10**8


def test_sign_needs_a_confirmation(offline: Shell, tmp_path: Path) -> None:
    offline.ok("wallet", "create", "--kdf", "interactive")
    offline.ok("wallet", "send", PAYEE, "1", "--offline", "--sequence", "0", "--fee", "0")
    before = Path("transfer-0.json").read_bytes()
    result = offline("wallet", "sign", "transfer-0.json")
    assert result.code == 2
    assert "no terminal to confirm on" in result.err
    assert Path("transfer-0.json").read_bytes() == before


@pytest.mark.parametrize(
    ("change", "message"),
    [
        ({"amount": 10**8 + 1}, "the file was changed after signing"),
        ({"sequence": 1}, "the file was changed after signing"),
        ({"recipient": MINER}, "the file was changed after signing"),
        ({"genesis": "00" * 32}, "is for the chain of genesis 0000"),
        ({"signature": None}, "is not signed yet"),
        ({"signature": "00"}, "not a transfer file"),
        ({"memo": "0"}, "not a transfer file"),
        ({"amount": -1}, "not a transfer file"),
        ({"amount": 1.5}, "not a transfer file"),
        ({"sender": "nowhere"}, "not a transfer file"),
        ({"surplus": 1}, "not a transfer file"),
        ({"version": 3}, "a transfer file written by a newer pychain (format 3)"),
    ],
)
def test_broadcast_refuses_a_modified_transfer_file(
    online: Shell, node: Daemon, tmp_path: Path, change: dict[str, object], message: str
) -> None:
    key = dev_key(1)
    draft = Draft(key.public_key, 0, Payment(dev_key(7).public_key, 10**8)).with_signature(key, SPEC.genesis_hash)
    changed = tmp_path / "changed.json"
    changed.write_text(json.dumps(json.loads(encode_draft(SPEC, draft)) | change))
    assert message in online.fails(EXIT_FAILURE, "wallet", "broadcast", str(changed))


def test_offline_options_need_the_offline_flag(offline: Shell) -> None:
    offline.ok("wallet", "create", "--kdf", "interactive")
    for args in (["--sequence", "1"], ["--output", "x"]):
        result = offline("wallet", "send", PAYEE, "1", *args)
        assert result.code == 2
        assert "are for --offline" in result.err


# --- history


def test_history_lists_received_sent_and_pending_transfers(online: Shell, node: Daemon) -> None:
    own = create_funded_wallet(online, node, "past")
    faucet = encode_address(SPEC.hrp, dev_key(0).public_key)
    assert "10" in online.ok("wallet", "history", "--wallet", "past").out
    sent = online.ok("wallet", "send", PAYEE, "2.5", "--wallet", "past", "--memo", "rent", "--json").json
    to_itself = online("wallet", "send", own, "1", "--wallet", "past").out.strip()
    pending, first, received = entries = online.ok("wallet", "history", "--wallet", "past", "--json").json
    assert len(entries) == 3
    assert (pending["txid"], pending["direction"], pending["confirmations"]) == (to_itself, "self", 0)
    assert first == {
        "txid": sent["txid"],
        "height": None,
        "blockhash": None,
        "time": first["time"],
        "direction": "out",
        "counterparty": PAYEE,
        "amount": 25 * 10**7,
        "fee": sent["fee"],
        "memo": b"rent".hex(),
        "confirmations": 0,
    }
    assert (received["direction"], received["counterparty"], received["amount"]) == ("in", faucet, 10 * 10**8)
    node.rpc("generatetoaddress", 1, own)
    mine(node)
    rows = online.ok("wallet", "history", "--wallet", "past", "--json").json
    assert [(row["direction"], row["confirmations"]) for row in rows] == [
        ("self", 2),
        ("out", 2),
        ("mined", 2),
        ("in", 3),
    ]
    assert rows[1]["blockhash"] == node.rpc("getblockhash", rows[1]["height"])
    shown = online.ok("wallet", "history", "--wallet", "past", "--limit", "2").out.splitlines()
    assert len(shown) == 3
    assert "-2.5" in shown[2]
    assert "rent" in shown[2]
    older = online.ok("wallet", "history", "--wallet", "past", "--before", rows[1]["txid"], "--json").json
    assert [row["direction"] for row in older] == ["mined", "in"]
    assert online.ok("wallet", "history", "--wallet", "past", "--limit", "1", "--json").json == rows[:1]


def test_new_account_has_an_empty_history(online: Shell, node: Daemon) -> None:
    online.ok("wallet", "create", "fresh", "--kdf", "interactive")
    assert online.ok("wallet", "history", "--wallet", "fresh").out == "Nothing yet.\n"
    assert online.ok("wallet", "history", "--wallet", "fresh", "--json").json == []


@pytest.mark.parametrize(("amount", "text"), [("1", "sent 1 coin:"), ("1.5", "sent 1.5 coins:")])
def test_faucet_counts_a_single_coin_in_the_singular(online: Shell, amount: str, text: str) -> None:
    assert online.ok("faucet", PAYEE, amount).out.startswith(text)
