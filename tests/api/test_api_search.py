"""Search: whatever people paste finds the block, transaction or account that it names."""

import re
from collections.abc import Callable
from dataclasses import dataclass
from statistics import mode
from typing import Any
from urllib.parse import quote

import pytest

from pychain.api.services import search as search_service
from pychain.base.input import clean_pasted
from pychain.chain.address import encode_address
from pychain.sim.host import Host
from pychain.wallet.keys import PrivateKey, dev_key
from pychain.wallet.payment import Payment, sign_transfer
from tests.api.node import SPEC, address
from tests.api.simulated import mine, pay, read, simulated

BLOCKS = 1_240


@dataclass
class SearchTargets:
    """A node, and the hashes and addresses to search for."""

    host: Host
    block: str
    stale: str
    mined: str
    pending: str
    replaced: str
    account: str


@pytest.fixture(scope="module")
def targets() -> SearchTargets:
    host = simulated()
    mine(host, BLOCKS - 4)
    mined = pay(host, 0)
    (stale,) = mine(host)
    host.api.call("invalidateblock", stale)
    mine(host, 4, dev_key(8))
    host.api.call("reconsiderblock", stale)
    replaced = pay(host, 1, fee=1)
    pending = pay(host, 1, fee=5, sequence=0)
    block = host.api.call("getblockhash", 1_234)
    return SearchTargets(host, block, stale, mined, pending, replaced, address(dev_key(3)))


def search(targets: SearchTargets, text: str) -> Any:
    return read(targets.host, f"/search?q={quote(text)}")


@pytest.mark.parametrize("text", ["1234", " 1,234\n", "1.234", "1'234", "1\u2019234", "#1234", "1 234", "1\u202f234"])
def test_search_accepts_a_height_with_separators(targets: SearchTargets, text: str) -> None:
    assert search(targets, text) == {"kind": "block", "hash": targets.block, "height": 1_234}


PASTED_FORMS: dict[str, Callable[[str], str]] = {
    "whole": lambda name: name,
    "in capitals": str.upper,
    "with 0x": lambda name: "0x" + name,
    "on two lines": lambda name: f"  {name[:30]}\r\n\t{name[30:]}\u200b ",
    "in quotes": lambda name: f'"{name}",',
    "its beginning": lambda name: name[:14],
    "without its middle": lambda name: f"{name[:9]}…{name[-6:]}",
    "without its middle, in ASCII": lambda name: f"{name[:9]}...{name[-5:]}",
}


@pytest.mark.parametrize("form", PASTED_FORMS)
def test_search_accepts_pasted_and_abbreviated_identifiers(targets: SearchTargets, form: str) -> None:
    paste = PASTED_FORMS[form]
    assert search(targets, paste(targets.block)) == {"kind": "block", "hash": targets.block, "height": 1_234}
    assert search(targets, paste(targets.stale))["hash"] == targets.stale
    for txid in (targets.mined, targets.pending):
        assert search(targets, paste(txid)) == {"kind": "transaction", "txid": txid}
    if form != "with 0x":
        assert search(targets, paste(targets.account)) == {"kind": "account", "address": targets.account}


def test_replaced_transfer_is_found_and_names_its_replacement(targets: SearchTargets) -> None:
    assert search(targets, targets.replaced) == {"kind": "transaction", "txid": targets.replaced}
    assert read(targets.host, f"/tx/{targets.replaced}?include_dropped=true")["replaced_by_txid"] == targets.pending


@pytest.mark.parametrize("text", ["", "999999", "12345678901234", "abc", "zz", "tpyc1qqqqqqqq", "ab" * 32])
def test_search_for_unknown_text_finds_nothing(targets: SearchTargets, text: str) -> None:
    assert search(targets, text) == {"kind": "nothing"}


def test_search_accepts_the_end_of_a_hash(targets: SearchTargets) -> None:
    assert search(targets, targets.block[-8:])["hash"] == targets.block
    assert search(targets, targets.mined[-6:])["txid"] == targets.mined


def test_digits_with_a_leading_zero_are_a_part_of_a_hash(targets: SearchTargets) -> None:
    hashes = [targets.host.api.call("getblockhash", height) for height in range(BLOCKS)]
    block = next(each for each in hashes if re.match(r"0\d{3}", each))
    found = search(targets, block[:4])
    assert {each["hash"][:4] for each in found.get("matches", [found])} == {block[:4]}
    assert search(targets, "00000023") == {"kind": "nothing"}
    assert search(targets, "#00000023")["height"] == 23


def test_height_that_also_begins_a_hash_lists_both_blocks(targets: SearchTargets) -> None:
    hashes = [targets.host.api.call("getblockhash", height) for height in range(BLOCKS)]
    block = next(each for each in hashes if re.match(r"1[01]\d\d", each))
    at_height = hashes[int(block[:4])]

    found = search(targets, block[:4])
    assert (found["kind"], found["hash"], found["matches"][0]["hash"]) == ("block", at_height, at_height)
    assert block in [each.get("hash") for each in found["matches"]]
    assert "matches" not in search(targets, f"#{block[:4]}")


def test_odd_prefix_finds_its_blocks_among_many_with_the_same_first_bytes(
    targets: SearchTargets, monkeypatch: pytest.MonkeyPatch
) -> None:
    """About ten blocks share each first byte, as nearly all blocks of a mined chain share their first bytes."""
    monkeypatch.setattr(search_service, "MAX_CANDIDATES", 3)
    monkeypatch.setattr("pychain.api.rest.find.MIN_HEX_DIGITS", 2)
    for height in range(1, BLOCKS, 100):
        block = targets.host.api.call("getblockhash", height)
        found = search(targets, f"0x{block[:3]}")
        assert block in [each.get("hash") for each in found.get("matches", [found])]


def test_search_says_what_is_wrong_with_an_address(targets: SearchTargets) -> None:
    account = targets.account
    mistyped = account[:20] + ("q" if account[20] != "q" else "p") + account[21:]
    foreign = encode_address("tpyc", dev_key(3).public_key)
    reasons = {mistyped: "character 21", account[:20] + account[21:]: "62 characters", foreign: "'test'", "dpyc1": "4"}
    for text, reason in reasons.items():
        found = search(targets, text)
        assert found["kind"] == "nothing"
        assert reason in found["reason"]


def test_ambiguous_prefix_lists_several_matches(targets: SearchTargets, monkeypatch: pytest.MonkeyPatch) -> None:
    """Several of 1,200 hashes match the same short abbreviation."""
    monkeypatch.setattr(search_service, "MIN_HEX_DIGITS", 2)
    monkeypatch.setattr("pychain.api.rest.find.MIN_HEX_DIGITS", 2)
    hashes = [targets.host.api.call("getblockhash", height) for height in range(200)]
    # A prefix of only digits would be read as a height.
    prefix = mode(each[:2] for each in hashes if not each[:2].isdigit())
    found = search(targets, prefix)
    assert found["kind"] == "several"
    assert 2 <= len(found["matches"]) <= search_service.MAX_MATCHES
    assert {match["hash"][:2] for match in found["matches"] if match["kind"] == "block"} == {prefix}


def test_prefix_search_finds_a_block_in_any_slice_of_the_headers(
    targets: SearchTargets, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(search_service, "HEADERS_PER_SLICE", 7)
    for height in (1, 700, BLOCKS - 1):
        block = targets.host.api.call("getblockhash", height)
        assert search(targets, block[:12])["hash"] == block


def test_pasted_text_is_cleaned() -> None:
    assert clean_pasted(" \u2068'3f 9a\u00a007c2'\ufeff\n") == "3f9a07c2"


def test_prefix_finds_an_account_whose_coins_are_pending_or_immature() -> None:
    host = simulated()
    miner, payee = PrivateKey(bytes([1]) * 32), PrivateKey(bytes([2]) * 32)
    mine(host, 1, miner)
    payment = sign_transfer(dev_key(0), SPEC.genesis_hash, 0, Payment(payee.public_key, 5))
    host.api.call("sendrawtransaction", payment.raw.hex())

    for key in (miner, payee):
        assert host.api.call("getaccount", address(key))["balance"] == 0
        assert read(host, f"/search?q={address(key)[:14]}")["address"] == address(key)
