"""A public key that is damaged in a wallet's file is never given out, paid or mined to."""

from pathlib import Path

import pytest

from pychain.chain.address import encode_address
from pychain.wallet.keys import dev_key
from pychain.wallet.keystore.errors import DAMAGED_WALLET_ADVICE
from tests.cli.run import EXIT_FAILURE, Shell

INTACT = encode_address("dpyc", dev_key(2).public_key)


def damage_first_account(shell, datadir, replacement):
    """Create the accounts `old` and `main`, and replace the public key of `old`."""
    shell.ok("wallet", "import", "old", "--dev-key", "1")
    shell.ok("wallet", "import", "main", "--dev-key", "2")
    path = datadir / "wallets" / "default.json"
    path.write_text(path.read_text().replace(dev_key(1).public_key.hex(), replacement.hex()))


def flipped_key():
    key = bytearray(dev_key(1).public_key)
    key[10] ^= 0x10
    return key


@pytest.fixture(params=["with a password", "without a password"])
def shell(request, offline: Shell, monkeypatch):
    if request.param == "with a password":
        damage_first_account(offline, Path("cold"), flipped_key())
    else:
        monkeypatch.delenv("PYCHAIN_PASSWORD")
        damage_first_account(offline, Path("cold"), dev_key(3).public_key)  # even a valid key is noticed
    return offline


@pytest.mark.parametrize(
    "line",
    [
        "wallet address --account old",
        "wallet backup copy.json",
        "wallet shared create both --of 2 old main",
        "faucet default/old",
        "mine 1",
        "wallet restore cold/wallets/default.json copy",
    ],
)
def test_command_refuses_a_damaged_account(shell, line):
    assert "'old' is damaged" in shell.fails(EXIT_FAILURE, *line.split())


def test_other_addresses_stay_readable(shell):
    listing = shell("wallet", "list", "--json")

    assert [row["address"] for row in listing.json] == [INTACT]
    assert "'old' is damaged" in listing.err
    assert shell.ok("wallet", "address").out.strip() == INTACT


def test_backup_and_doctor_report_a_damaged_account(shell):
    assert "default.json is damaged" in shell.fails(EXIT_FAILURE, "backup", "b.tar")
    assert "default.json is damaged" in shell("doctor").out


@pytest.mark.parametrize("line", ["doctor", "backup b.tar", "wallet address --account old", "wallet address --new x"])
def test_commands_give_the_same_remedy(shell, line):
    result = shell(*line.split())

    assert DAMAGED_WALLET_ADVICE in " ".join((result.out + result.err).split())


@pytest.mark.wide
def test_balance_leaves_out_a_damaged_account(online, node):
    damage_first_account(online, node.datadir, flipped_key())

    balance = online("wallet", "balance", "--json")

    assert [row["label"] for row in balance.json] == ["main"]
    assert "'old' is damaged" in balance.err
