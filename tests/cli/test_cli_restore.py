"""A backup restores the same wallet, and `restore` searches everything or says what it could not search."""

from __future__ import annotations

import json
from pathlib import Path

import msgspec
import pytest

from pychain.chain.address import encode_address
from pychain.client import ChainInfo, Client
from pychain.wallet.derivation import account_key
from pychain.wallet.mnemonic import seed_of
from tests.cli.members import Member
from tests.cli.payer import MINER, PASSWORD, SPEC, fund, mine
from tests.daemon.process import Daemon

WORDS = "abandon amount liar amount expire adjust cage candy arch gather drum buyer"
RESTORE = ("--kdf", "interactive", "--mnemonic-file")


def address_at(index: int, words: str = WORDS, passphrase: str = "") -> str:
    return encode_address(SPEC.hrp, account_key(seed_of(words, passphrase), index).public_key)


@pytest.fixture
def user(capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> Member:
    """Somebody without a wallet and without a node, who works in `tmp_path`."""
    monkeypatch.setenv("PYCHAIN_PASSWORD", PASSWORD)
    monkeypatch.chdir(tmp_path)
    Path("words").write_text(WORDS)
    return Member(capsys, tmp_path, None, has_keys=False)


@pytest.mark.parametrize("passphrase", ["Zurich", ' two  "blanks" ', "Z\u00fc\u200drich\t\ufb01"])
def test_an_exported_file_restores_the_same_wallet(user: Member, passphrase: str) -> None:
    Path("passphrase").write_text(passphrase)
    right = user.json("restore", *RESTORE, "words", "--passphrase-file", "passphrase")["address"]
    assert right == address_at(0, passphrase=passphrase)
    user.json("export", "--output", "saved")
    for number, more in enumerate(([], ["--passphrase-file", "saved"], ["--passphrase-file", "passphrase"])):
        assert user.json("restore", f"w{number}", *RESTORE, "saved", *more)["address"] == right
    Path("printed").write_text(user("export").out)
    assert user.json("restore", "printed", *RESTORE, "printed", "--passphrase-file", "passphrase")["address"] == right


@pytest.mark.parametrize(
    ("lines", "passphrase", "why"),
    [
        (f"address  {address_at(0, passphrase='Zurich')}", None, "the wallet has a passphrase"),
        (f"address  {address_at(0, passphrase='Zurich')}", "zurich", "the passphrase is wrong"),
        (f"address  {address_at(0)}", "Zurich", "the passphrase is wrong"),
        (f"address  {address_at(0)[:-1]}", None, "address in the file is invalid"),
        ("passphrase  Zurich", None, "has a passphrase"),
        ("passphrase  Zurich", "zurich", "another passphrase"),
        ("passphrase  Zurich", "Zurich ", "another passphrase"),
        ("passphrase  Zurich", "passphrase  Zurich", "another passphrase"),
        ("passphrase  Zurich\npassphrase  Bern", "Bern", "'passphrase' twice"),
        ("wallet  a", f"wallet  a\nmnemonic  {WORDS}", "and no passphrase"),
    ],
    ids=range(10),
)
def test_a_file_that_contradicts_the_result_is_refused(
    user: Member, lines: str, passphrase: str | None, why: str
) -> None:
    Path("file").write_text(f"mnemonic  {WORDS}\n{lines}\n")
    Path("passphrase").write_text(passphrase or "")
    assert why in user.refused(
        "restore", *RESTORE, "file", *(["--passphrase-file", "passphrase"] if passphrase else [])
    )
    assert user.json("list") == []


def test_a_key_file_that_contradicts_itself_is_refused(user: Member) -> None:
    Path("key").write_text(json.dumps({"address": MINER, "private_key": "ab" * 32}))
    assert "does not belong to the address" in user.refused("import", "old", "--key-file", "key")
    Path("key").write_text(f'{{"private_key": "{"ab" * 32}", "private_key": "{"cd" * 32}"}}')
    assert "'private_key' appears twice" in user.refused("import", "old", "--key-file", "key")


def test_an_edited_export_is_not_taken_silently(user: Member) -> None:
    Path("file").write_text(f"mnemonic  {WORDS}\npassphrase  Zurich \n")
    assert "has a blank" in user("restore", *RESTORE, "file", "--passphrase-file", "file").err
    Path("file").write_text(f'{{"mnemonic": "{WORDS}",}}')
    assert "not the JSON that" in user.refused("restore", "other", *RESTORE, "file")


def test_export_has_a_version_and_a_later_one_asks_for_a_newer_pychain(user: Member) -> None:
    Path("passphrase").write_text("Zurich")
    address = user.json("restore", *RESTORE, "words", "--passphrase-file", "passphrase")["address"]
    user.json("export", "--output", "saved")
    saved = json.loads(Path("saved").read_text())
    assert (saved.pop("format"), saved.pop("version")) == ("pychain-export", "1")
    Path("of-0.4").write_text(json.dumps(saved))
    assert user.json("restore", "old", *RESTORE, "of-0.4")["address"] == address
    Path("later").write_text(json.dumps({"format": "pychain-export", "version": 2, "phrases": [WORDS]}))
    assert "newer pychain" in user.refused("restore", "new", *RESTORE, "later")


def test_export_names_the_accounts_that_the_words_do_not_cover(user: Member) -> None:
    user.json("restore", *RESTORE, "words")
    user.json("import", "old", "--dev-key", 3)
    assert "'old' (imported)" in user("export", "--output", "saved").err
    assert Path("saved").read_text() == f"{WORDS}\n"


def test_a_wallet_can_be_restored_with_all_its_accounts(user: Member) -> None:
    rows = user.json("restore", *RESTORE, "words", "--accounts", 1000)
    assert (len(rows), rows[-1]["account"], rows[-1]["address"]) == (1000, "account-1000", address_at(999))


def test_a_later_run_adds_what_is_behind_a_long_history(
    user: Member, node: Daemon, capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    monkeypatch.setattr("pychain.cli.wallet.account_discovery.PAGE", 4)
    other = Member(capsys, tmp_path / "other", node)
    fund(node, other.address, 1)
    vault = other.json("shared", "create", "vault", "--of", 1, "main", address_at(40), "--publish")["address"]
    fund(node, address_at(29), 7)
    node.rpc("generatetoaddress", 9, address_at(40))
    assert user.json("restore", *RESTORE, "words")["search_complete"] is False
    assert "No node runs" in user("restore", *RESTORE, "words").out
    user.json("import", "account-7", "--dev-key", 3)
    user.connect(node)
    rows = user.json("restore", *RESTORE, "words")
    assert {row["address"] for row in rows} >= {vault, *map(address_at, range(41))}
    assert (len(rows), rows[0]["search_complete"]) == (43, True)
    assert "--accounts 41" in user("restore", "few", *RESTORE, "words", "--accounts", 2).err


def test_published_conditions_of_strangers_crowd_out_no_account_with_coins(
    user: Member, node: Daemon, capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    monkeypatch.setattr("pychain.cli.wallet.restoring.MAX_SHARED_ADDED", 1)
    other = Member(capsys, tmp_path / "other", node)
    fund(node, other.address, 1)
    made = [other.json("shared", "create", f"s{n}", "--of", n, "main", MINER, "--publish")["address"] for n in (1, 2)]
    fund(node, made[1], 5)
    mine(node)
    Path("words").write_text(other.mnemonic)
    user.connect(node)
    first = user("restore", *RESTORE, "words", "--json")
    assert ([row["address"] for row in first.json], "1 more shared" in first.err) == ([other.address, made[1]], True)
    assert user.json("restore", *RESTORE, "words")[-1]["address"] == made[0]


@pytest.mark.parametrize(("state", "why"), [({"pruneheight": 40}, "pruned"), ({"headers": 10**6}, "still syncing")])
def test_an_incomplete_search_says_so(
    user: Member, node: Daemon, monkeypatch: pytest.MonkeyPatch, state: dict[str, int], why: str
) -> None:
    info = msgspec.convert(node.rpc("getblockchaininfo") | state, ChainInfo)

    async def chain_info(self: Client) -> ChainInfo:
        return info

    monkeypatch.setattr(Client, "chain_info", chain_info)
    Path("words").write_text(" ".join(["abandon"] * 11 + ["about"]))
    user.connect(node)
    done = user("restore", *RESTORE, "words", "--json")
    assert (done.code, why in done.err, done.json["search_complete"]) == (0, True, False)
