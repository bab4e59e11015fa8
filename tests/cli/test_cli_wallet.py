"""Wallet commands that need no node: creating wallets, and managing their accounts and secrets."""

import re
import signal
import subprocess
import sys
from pathlib import Path

import pytest

from pychain.chain.address import encode_address
from pychain.chain.spec import packaged_spec
from pychain.wallet.derivation import account_key
from pychain.wallet.keys import dev_key
from pychain.wallet.keystore.unlocked import lock
from pychain.wallet.mnemonic import parse_mnemonic, seed_of
from tests.cli.run import EXIT_FAILURE, EXIT_USAGE, Shell
from tests.cli.terminal import Terminal
from tests.support.calendar import share_clock_with_agents
from tests.wallet.vectors import BIP39

SPEC = packaged_spec("dev")
PASSWORD = "correct horse"
MNEMONIC = BIP39[2][1]
FAST_KDF = ("--kdf", "interactive")


@pytest.fixture
def shell(capsys: pytest.CaptureFixture[str], tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Shell:
    """A shell on a data directory without a node; the password is in the environment."""
    monkeypatch.setenv("PYCHAIN_PASSWORD", PASSWORD)
    return Shell(capsys, "--network", "dev", "--datadir", str(tmp_path / "node"))


def address_at(index: int, mnemonic: str = MNEMONIC, passphrase: str = "") -> str:
    """Returns the expected address of the account with this index."""
    return encode_address(SPEC.hrp, account_key(seed_of(mnemonic, passphrase), index).public_key)


def test_created_wallets_and_accounts_are_listed(shell: Shell, tmp_path: Path) -> None:
    assert "No wallets yet" in shell.ok("wallet", "list").out
    created = shell.ok("wallet", "create", *FAST_KDF, "--json").json
    assert (created["wallet"], created["account"], created["path"]) == ("default", "main", "m/44'/7371107'/0'")
    assert created["address"] == address_at(0, created["mnemonic"])
    assert len(created["mnemonic"].split()) == 24
    assert (tmp_path / "node" / "wallets" / "default.json").stat().st_mode & 0o777 == 0o600
    assert shell.ok("wallet", "address").out == created["address"] + "\n"
    rent = shell.ok("wallet", "address", "--new", "rent").out.strip()
    assert rent == shell.ok("wallet", "address", "--account", "rent").out.strip() == address_at(1, created["mnemonic"])
    other = shell.ok("wallet", "create", "savings", "--account", "nest egg", "--words", "12", *FAST_KDF, "--json").json
    assert len(other["mnemonic"].split()) == 12
    listed = shell.ok("wallet", "list", "--json").json
    assert [(row["wallet"], row["account"], row["address"], row["kind"]) for row in listed] == [
        ("default", "main", created["address"], "derived"),
        ("default", "rent", rent, "derived"),
        ("savings", "nest egg", other["address"], "derived"),
    ]
    assert "mnemonic" not in listed[0]
    assert other["address"] in shell.ok("wallet", "list").out


def test_unreadable_wallet_does_not_hide_the_others(shell: Shell, tmp_path: Path) -> None:
    shell.ok("wallet", "create", *FAST_KDF)
    (tmp_path / "node" / "wallets" / "a.json").write_text('{"format": "pychain-wallet", "version": 4}')
    for args in (["--json"], []):
        code, out, err = shell("wallet", "list", *args)
        assert (code, "default" in out) == (0, True)
        assert err.endswith("a.json: a wallet file written by a newer pychain (format 4)\n")
    (tmp_path / "node" / "wallets" / "default.json").unlink()
    assert shell("wallet", "list").out == ""


def test_mnemonic_is_shown_once_and_restores_the_wallet(shell: Shell, tmp_path: Path) -> None:
    shown = shell.ok("wallet", "create", *FAST_KDF).out
    [mnemonic] = [line.removeprefix("mnemonic").strip() for line in shown.splitlines() if line.startswith("mnemonic")]
    parse_mnemonic(mnemonic)
    rent = shell.ok("wallet", "address", "--new", "rent").out.strip()
    (tmp_path / "words.txt").write_text(mnemonic + "\n")
    restore_args = ["restore", "again", "--mnemonic-file", str(tmp_path / "words.txt"), "--accounts", "2", *FAST_KDF]
    accounts = shell.ok("wallet", *restore_args, "--json").json
    assert [(row["account"], row["address"]) for row in accounts] == [
        ("main", address_at(0, mnemonic)),
        ("account-2", rent),
    ]
    assert mnemonic not in shell.ok("wallet", "list").out


def test_passphrase_derives_a_different_wallet(shell: Shell, tmp_path: Path) -> None:
    (tmp_path / "words.txt").write_text(MNEMONIC)
    (tmp_path / "passphrase.txt").write_text("TREZOR\n")
    args = ["restore", "--mnemonic-file", str(tmp_path / "words.txt"), *FAST_KDF]
    assert address_at(0) in shell.ok("wallet", *args, "plain").out
    hidden = shell.ok("wallet", *args, "hidden", "--passphrase-file", str(tmp_path / "passphrase.txt"))
    assert address_at(0, passphrase="TREZOR") in hidden.out
    assert shell.ok("wallet", "export", "--wallet", "hidden", "--json").json == {
        "wallet": "hidden",
        "mnemonic": MNEMONIC,
        "passphrase": "TREZOR",
    }


@pytest.mark.parametrize(
    ("typed", "message"),
    [
        (MNEMONIC.rsplit(" ", 1)[0], "words, not 11"),
        (MNEMONIC.replace("cage", "cagey", 1), "word 3 of 12"),
        (MNEMONIC.replace("cage above", "above cage"), "checksum"),
        ("", "is empty"),
    ],
)
def test_invalid_mnemonic_is_refused_without_being_echoed(
    shell: Shell, tmp_path: Path, typed: str, message: str
) -> None:
    (tmp_path / "words.txt").write_text(typed)
    result = shell("wallet", "restore", "--mnemonic-file", str(tmp_path / "words.txt"), *FAST_KDF)
    assert result.code in (1, 2)
    assert message in result.err
    assert not any(word in result.err for word in ("letter", "advice", "cagey", "doctor"))
    assert "No wallets yet" in shell.ok("wallet", "list").out


def test_keys_can_be_imported_and_exported(shell: Shell, tmp_path: Path) -> None:
    shell.ok("wallet", "create", *FAST_KDF)
    faucet = shell.ok("wallet", "import", "faucet", "--dev-key", "3", "--json").json
    assert faucet == {
        "wallet": "default",
        "account": "faucet",
        "address": encode_address(SPEC.hrp, dev_key(3).public_key),
        "kind": "imported",
    }
    exported = shell.ok("wallet", "export", "--account", "faucet", "--json").json
    assert exported["private_key"] == dev_key(3).seed.hex()
    out = tmp_path / "main.key"
    assert shell.ok("wallet", "export", "--account", "main", "--output", str(out)).out == ""
    assert out.stat().st_mode & 0o777 == 0o600
    assert "File exists" in shell.fails(EXIT_FAILURE, "wallet", "export", "--output", str(out)), "the file must be kept"
    shell.ok("wallet", "create", "other", *FAST_KDF)
    restored = shell.ok("wallet", "import", "back", "--wallet", "other", "--key-file", str(out), "--json").json
    assert restored["address"] == shell.ok("wallet", "address").out.strip()
    assert "already in the wallet, as 'faucet'" in shell.fails(
        EXIT_FAILURE, "wallet", "import", "again", "--dev-key", "3"
    )
    assert "already has an account 'main'" in shell.fails(EXIT_FAILURE, "wallet", "import", "main", "--dev-key", "4")


@pytest.mark.parametrize("text", ["zz" * 32, "00" * 31, "00 " * 33])
def test_invalid_private_key_is_refused_without_being_echoed(shell: Shell, tmp_path: Path, text: str) -> None:
    shell.ok("wallet", "create", *FAST_KDF)
    (tmp_path / "key").write_text(text)
    message = shell.fails(EXIT_FAILURE, "wallet", "import", "key", "--key-file", str(tmp_path / "key"))
    assert message == "pychain: a private key is 64 hex digits\n"


def test_account_can_be_watched_without_its_key(shell: Shell, monkeypatch: pytest.MonkeyPatch) -> None:
    cold, other = (encode_address(SPEC.hrp, dev_key(number).public_key) for number in (4, 5))
    monkeypatch.delenv("PYCHAIN_PASSWORD")  # a watch-only wallet has no password
    created = shell.ok("wallet", "watch", "cold", cold, "--wallet", "watched", "--json").json
    assert (created["address"], created["kind"]) == (cold, "watched")
    shell.ok("wallet", "watch", "other", other, "--wallet", "watched")
    assert shell.ok("wallet", "address", "--wallet", "watched", "--account", "other").out.strip() == other
    assert "already in the wallet, as 'cold'" in shell.fails(
        EXIT_FAILURE, "wallet", "watch", "again", cold, "--wallet", "watched"
    )
    assert "has no recovery phrase" in shell.fails(EXIT_FAILURE, "wallet", "export", "--wallet", "watched")
    args = ("wallet", "export", "--wallet", "watched", "--account", "cold")
    assert "is watch-only" in shell.fails(EXIT_FAILURE, *args)
    assert "is watch-only" in shell.fails(EXIT_FAILURE, "wallet", "unlock", "watched")
    assert shell("wallet", "watch", "x", "nowhere", "--wallet", "watched").code == 2
    monkeypatch.setenv("PYCHAIN_PASSWORD", PASSWORD)
    shell.ok("wallet", "create", *FAST_KDF)
    shell.ok("wallet", "watch", "cold", cold)
    assert [row["kind"] for row in shell.ok("wallet", "list", "--json").json] == ["derived", "watched"] + [
        "watched"
    ] * 2


def test_password_can_be_changed(shell: Shell, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    shell.ok("wallet", "create", *FAST_KDF)
    new = tmp_path / "new.txt"
    assert "a new password is needed" in shell.fails(EXIT_USAGE, "wallet", "password")
    new.write_text("battery staple\n")
    assert "is changed" in shell.ok("wallet", "password", "--new-password-file", str(new)).out
    assert shell.fails(EXIT_FAILURE, "wallet", "export") == "pychain: wrong password\n"
    assert (
        shell.fails(EXIT_FAILURE, "wallet", "password", "--new-password-file", str(new)) == "pychain: wrong password\n"
    )
    monkeypatch.setenv("PYCHAIN_PASSWORD", "battery staple")
    shell.ok("wallet", "export")


def test_unlocked_wallet_signs_without_a_password(
    shell: Shell, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    shell.ok("wallet", "create", *FAST_KDF)
    assert shell.ok("wallet", "lock").out == "Wallet 'default' was not unlocked.\n"
    share_clock_with_agents(monkeypatch)
    try:
        until = shell.ok("wallet", "unlock", "--timeout", "100", "--json").json["unlocked_until"]
        assert shell.ok("wallet", "list", "--json").json[0]["unlocked_until"] == until
        shell.ok("wallet", "import", "added", "--dev-key", "0")
        monkeypatch.delenv("PYCHAIN_PASSWORD")
        payee = encode_address(SPEC.hrp, dev_key(7).public_key)
        args = ("send", payee, "1", "--offline", "--sequence", "0", "--fee", "0", "--output", str(tmp_path / "file"))
        for account in ("main", "added"):
            assert shell.ok("wallet", *args, "--account", account, "--json").json["signed"] is True
            (tmp_path / "file").unlink()
        assert "a password is needed" in shell.fails(EXIT_USAGE, "wallet", "export"), (
            "only signing works without the password"
        )
    finally:
        assert lock(tmp_path / "node" / "wallets", "default")
    assert "a password is needed" in shell.fails(EXIT_USAGE, "wallet", *args)


@pytest.mark.parametrize(
    ("args", "message"),
    [
        (["wallet", "address"], "wallets (there is none yet)"),
        (["wallet", "address", "--new", "rent"], "there is no wallet 'default'"),
        (["wallet", "balance", "--wallet", "../x"], "'../x' is not a wallet name"),
        (["wallet", "create", "a/b"], "'a/b' is not a wallet name"),
    ],
)
def test_missing_wallet_or_invalid_name_gives_one_error_line(shell: Shell, args: list[str], message: str) -> None:
    assert message in shell.fails(EXIT_FAILURE, *args)


def test_create_refuses_an_existing_wallet_before_asking_for_a_password(
    shell: Shell, monkeypatch: pytest.MonkeyPatch
) -> None:
    shell.ok("wallet", "create", "--kdf", "interactive")
    monkeypatch.delenv("PYCHAIN_PASSWORD")
    assert "already exists" in shell.fails(EXIT_FAILURE, "wallet", "create")


def test_wrong_password_gives_one_line_and_exit_code_1(shell: Shell, monkeypatch: pytest.MonkeyPatch) -> None:
    shell.ok("wallet", "create", "--kdf", "interactive")
    monkeypatch.setenv("PYCHAIN_PASSWORD", "battery staple")
    assert shell.fails(EXIT_FAILURE, "wallet", "address", "--new", "rent") == "pychain: wrong password\n"


def test_password_is_read_from_a_file(shell: Shell, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.delenv("PYCHAIN_PASSWORD")
    secret = tmp_path / "secret"
    secret.write_text("from a file\nsecond line\n")
    shell.ok("wallet", "create", "--kdf", "interactive", "--password-file", str(secret))
    monkeypatch.setenv("PYCHAIN_PASSWORD", "from a file")
    shell.ok("wallet", "address", "--new", "rent")
    secret.write_text("\n")
    assert "is empty" in shell.fails(EXIT_USAGE, "wallet", "address", "--new", "more", "--password-file", str(secret))
    assert "No such file" in shell.fails(
        EXIT_FAILURE, "wallet", "address", "--new", "more", "--password-file", "missing"
    )


def test_password_must_be_supplied_when_there_is_no_terminal(capsys: pytest.CaptureFixture[str]) -> None:
    assert "a password is needed" in Shell(capsys, "--network", "test").fails(EXIT_USAGE, "wallet", "create")


def test_password_is_read_from_standard_input(tmp_path: Path) -> None:
    args = ["wallet", "create", "--kdf", "interactive", "--password-file", "-", "--network", "dev"]
    result = subprocess.run(
        [sys.executable, "-m", "pychain", *args, "--datadir", str(tmp_path / "node")],
        input="piped\n",
        capture_output=True,
        text=True,
        check=False,
        timeout=120,
    )
    assert (result.returncode, result.stderr) == (0, "")


def test_create_on_a_terminal_confirms_the_recovery_phrase(tmp_path: Path) -> None:
    args = ["wallet", "create", *FAST_KDF, "--network", "test", "--datadir", str(tmp_path / "node")]
    with Terminal(*args) as terminal:
        for prompt in ("Password of the new wallet: ", "Repeat for confirmation: "):
            terminal.wait_for(prompt)
            terminal.type("typed")
        shown = re.sub(r"\x1b\[\d*m", "", terminal.wait_for("To confirm, word "))
        mnemonic = re.findall(r"^ ?\d+ +(\w+)", shown, re.MULTILINE)
        assert len(mnemonic) == 24, shown
        terminal.type(mnemonic[terminal.read_number() - 1])
        terminal.type(mnemonic[terminal.read_number("To confirm, word ") - 1])
        assert terminal.read_until_exit() == 0, terminal.output
    assert "typed" not in terminal.output, "the password must not be echoed"
    # Only the key's 52 characters are compared, because the prefix and the checksum differ between networks.
    assert address_at(0, " ".join(mnemonic)).removeprefix(SPEC.hrp)[:52] in terminal.output


def test_create_on_dev_skips_the_phrase_confirmation(tmp_path: Path) -> None:
    args = ["wallet", "create", *FAST_KDF, "--network", "dev", "--datadir", str(tmp_path / "node")]
    (tmp_path / "password").write_text("secret")
    with Terminal(*args, "--password-file", str(tmp_path / "password")) as terminal:
        assert terminal.read_until_exit() == 0
    assert "mnemonic" in terminal.output


def test_create_with_redirected_output_skips_the_phrase_confirmation(tmp_path: Path) -> None:
    args = ["wallet", "create", *FAST_KDF, "--network", "test", "--datadir", str(tmp_path / "node")]
    (tmp_path / "password").write_text("secret")
    redirected = ["sh", "-c", 'exec "$@" > "$0"', str(tmp_path / "output"), sys.executable, "-m", "pychain"]
    with Terminal(*args, "--password-file", str(tmp_path / "password"), program=redirected) as terminal:
        assert terminal.read_until_exit() == 0
    assert "mnemonic" in (tmp_path / "output").read_text()


def test_phrase_confirmation_retries_and_ctrl_c_creates_no_wallet(tmp_path: Path) -> None:
    args = ["wallet", "create", *FAST_KDF, "--network", "test", "--datadir", str(tmp_path / "node")]
    (tmp_path / "password").write_text("secret")
    with Terminal(*args, "--password-file", str(tmp_path / "password")) as terminal:
        number = terminal.read_number("To confirm, word ")
        terminal.type("nonsense")
        terminal.wait_for(f"That is not word {number}.")
        assert terminal.read_number("To confirm, word ") == number
        assert terminal.interrupt() == -signal.SIGINT
    assert "no wallet was created" in terminal.output
    assert not (tmp_path / "node" / "wallets" / "default.json").exists()


def test_restore_prompts_again_after_a_mistyped_mnemonic(tmp_path: Path) -> None:
    (tmp_path / "password").write_text("secret")
    args = ("wallet", "restore", *FAST_KDF, "--network", "dev", "--datadir", str(tmp_path / "node"))
    with Terminal(*args, "--password-file", str(tmp_path / "password")) as terminal:
        terminal.wait_for("Recovery phrase: ")
        terminal.type(MNEMONIC.replace("cage", "cagey", 1))
        terminal.wait_for("word 3 of 12. Try again.")
        terminal.wait_for("Recovery phrase: ")
        terminal.type(MNEMONIC)
        assert terminal.read_until_exit() == 0
    assert address_at(0) in terminal.output


def test_password_prompt_allows_three_attempts(shell: Shell, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    shell.ok("wallet", "create", *FAST_KDF)
    monkeypatch.delenv("PYCHAIN_PASSWORD")
    args = ("wallet", "export", "--network", "dev", "--datadir", str(tmp_path / "node"))
    for typed, code in (["battery staple", PASSWORD], 0), (["battery staple"] * 3, 1):
        with Terminal(*args) as terminal:
            for password in typed:
                terminal.wait_for("Password: ")
                terminal.type(password)
            assert terminal.read_until_exit() == code
        assert "Wrong password; try again." in terminal.output


def test_backup_file_restores_the_wallet(shell: Shell, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    shell.ok("wallet", "create", *FAST_KDF)
    shell.ok("wallet", "import", "old", "--dev-key", "3")
    before = shell.ok("wallet", "list", "--json").json
    assert "pychain-dev-default.json" in shell.ok("wallet", "backup").out
    file = tmp_path / "pychain-dev-default.json"
    assert file.read_bytes() == (tmp_path / "node" / "wallets" / "default.json").read_bytes()
    assert file.stat().st_mode & 0o777 == 0o600
    assert "File exists" in shell.fails(EXIT_FAILURE, "wallet", "backup")
    assert "already exists" in shell.fails(EXIT_FAILURE, "wallet", "restore", file.name)
    restored = shell.ok("wallet", "restore", str(file), "again", "--json").json
    assert [row["address"] for row in restored] == [row["address"] for row in before]
    assert len(shell.ok("wallet", "export", "--wallet", "again", "--json").json["mnemonic"].split()) == 24
    file.write_bytes(file.read_bytes()[:-20])
    assert f"{file}: not a wallet file" in shell.fails(EXIT_FAILURE, "wallet", "restore", str(file), "cut")
    assert "No such file" in shell.fails(EXIT_FAILURE, "wallet", "restore", "missing.json")
    assert shell("wallet", "restore", "one", "two").code == 2
    assert "there is no wallet 'nobody'" in shell.fails(EXIT_FAILURE, "wallet", "backup", "--wallet", "nobody")


def test_colours_are_used_only_on_a_terminal(shell: Shell, tmp_path: Path) -> None:
    shell.ok("wallet", "create", *FAST_KDF)
    args = ["wallet", "list", "--network", "dev", "--datadir", str(tmp_path / "node")]
    assert "\x1b" not in shell.ok("wallet", "list").out
    with Terminal(*args) as terminal:
        assert terminal.read_until_exit() == 0
    assert "\x1b[1m" in terminal.output
    piped = subprocess.run([sys.executable, "-m", "pychain", *args], capture_output=True, check=True, timeout=120)
    assert b"\x1b" not in piped.stdout
    assert len(piped.stdout.splitlines()) == 2, "each row must be one line"


def test_secrets_cannot_be_passed_on_the_command_line(shell: Shell) -> None:
    """Everyone on the machine can read command lines, so there is no option or argument for a secret's text."""
    for name in ("create", "restore", "import", "export", "password", "unlock", "send"):
        text = shell.ok("wallet", name, "--help").out
        for option in ("--password ", "--mnemonic ", "--key ", "--passphrase ", "--new-password "):
            assert option not in text


def test_first_imported_key_creates_the_wallet(shell: Shell) -> None:
    """A dev node suggests this command. The imported account becomes the default account."""
    address = encode_address(SPEC.hrp, dev_key(0).public_key)
    assert shell.ok("wallet", "import", "funded", "--dev-key", "0", "--json").json["address"] == address
    assert shell.ok("wallet", "address").out == address + "\n"
    assert "no wallet 'savngs'" in shell("wallet", "import", "more", "--dev-key", "1", "--wallet", "savngs").err


def test_dev_key_cannot_be_imported_on_main(shell: Shell, tmp_path: Path) -> None:
    shell.ok("wallet", "create", *FAST_KDF)
    on_main = Shell(shell._capsys, "--network", "main", "--datadir", str(tmp_path / "node"))
    assert "everybody knows" in on_main.fails(EXIT_USAGE, "wallet", "import", "faucet", "--dev-key", "5")


def test_import_creates_the_default_wallet_even_if_others_exist(shell: Shell) -> None:
    shell.ok("wallet", "create", "savings", *FAST_KDF)
    shell.ok("wallet", "import", "faucet", "--dev-key", "0")
    assert [each["wallet"] for each in shell.ok("wallet", "list", "--json").json] == ["default", "savings"]


def test_restore_is_idempotent_but_never_replaces_another_wallet(shell: Shell, tmp_path: Path) -> None:
    for name, mnemonic in (("same", MNEMONIC), ("other", " ".join(["abandon"] * 11 + ["about"]))):
        (tmp_path / name).write_text(mnemonic)
    restore = ("wallet", "restore", *FAST_KDF, "--mnemonic-file")
    first = shell.ok(*restore, str(tmp_path / "same"), "--json").json
    assert shell.ok(*restore, str(tmp_path / "same"), "--json").json == first
    assert "already exists" in shell.fails(EXIT_FAILURE, *restore, str(tmp_path / "other"))
    (tmp_path / "password").write_text("another")
    assert "already exists" in shell.fails(
        EXIT_FAILURE, *restore, str(tmp_path / "same"), "--password-file", str(tmp_path / "password")
    )
