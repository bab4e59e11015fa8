"""Search results, and paging of long lists."""

import re
from pathlib import Path

import pytest
from selenium.webdriver.common.keys import Keys

from pychain.wallet.keys import PrivateKey, dev_key
from pychain.wallet.payment import Payment, sign_transfer
from tests.api.node import SPEC, ApiNode, address
from tests.integration.explorer.browser import Browser

PAGE_SIZE = 50
"""Transactions that a block's page shows at a time."""


def search_for(browser: Browser, text: str) -> None:
    field = browser.one("#search input")
    field.clear()
    field.send_keys(text, Keys.ENTER)


def test_search_finds_a_height_a_block_hash_a_txid_and_an_address(node: ApiNode, browser: Browser) -> None:
    txid = node.call("sendrawtransaction", node.transfer(dev_key(0), dev_key(1), 5))
    mined = node.generate(2)
    browser.visit()
    search_for(browser, str(node.call("getblockcount")))
    browser.until(lambda: browser.texts("h1") == [f"Block {node.call('getblockcount'):,}"])
    search_for(browser, f"  {mined[0].upper()} ")
    browser.until(lambda: mined[0] in browser.texts(".facts dd .long"))
    search_for(browser, txid)
    browser.until(lambda: browser.texts("h1") == ["Transfer"])
    search_for(browser, address(dev_key(1)))
    browser.until(lambda: browser.texts("h1") == ["Account"])


def test_search_reports_that_nothing_was_found(browser: Browser) -> None:
    browser.visit("/")
    for text in ("999999", "ab" * 32, "tpyc1qqqqqq", "<img src=x onerror=alert(1)>", "?&#/ö"):
        search_for(browser, text)
        browser.until(lambda text=text: browser.texts(".memo") == [text])
        assert browser.texts("h1") == ["Nothing found"]


def test_search_accepts_a_height_with_separators(node: ApiNode, browser: Browser) -> None:
    node.generate(12)
    browser.visit("/")
    search_for(browser, "0,012")
    browser.until(lambda: browser.texts("h1") == ["Block 12"])


def mine_block_like(node: ApiNode, pattern: str) -> str:
    """Mine until the chain has a block whose hash begins with a match of `pattern`, and return that hash."""
    while not (found := [each for each in node.generate(50) if re.match(pattern, each)]):
        pass
    return found[0]


def test_digits_that_begin_a_hash_find_that_block(chromium: Browser, tmp_path: Path) -> None:
    with ApiNode(tmp_path / "node") as node:
        chromium.base = node.base
        node.generate(100)
        block = mine_block_like(node, r"00\d\d")
        link = f"a[href$='{block}']"  # A list has it if another hash begins with the same digits.
        for route in (f"/search?q={block[:4]}", f"/block/{block[:4]}"):
            chromium.open(route)
            chromium.until(lambda: block in chromium.texts(".facts dd .long") or chromium.find(f".feed {link}"))

        # These digits are a height too.
        block = mine_block_like(node, r"1[01]\d\d")
        node.generate(1_200)
        search_for(chromium, block[:4])
        chromium.wait_for_text("This is a height, and also a part of a hash")
        assert chromium.find(f".feed a[href$='{block}']")
        assert chromium.find(f".feed a[href$='{node.call('getblockhash', int(block[:4]))}']")


def test_digits_in_place_of_a_txid_are_not_a_height(node: ApiNode, browser: Browser) -> None:
    node.generate(5)
    browser.visit("/tx/5")
    browser.until(lambda: browser.texts("h1") == ["Nothing found"])


def test_stale_block_is_marked_as_inactive(node: ApiNode, browser: Browser) -> None:
    (stale,) = node.generate(1)
    node.call("invalidateblock", stale)
    node.generate(2, dev_key(8))
    browser.visit(f"/block/{stale}")
    browser.wait_for_text("not in the active chain")


def test_search_finds_the_end_of_a_hash_and_explains_a_mistyped_address(node: ApiNode, browser: Browser) -> None:
    (mined,) = node.generate(1)
    browser.visit("/")
    search_for(browser, mined[-8:])
    browser.until(lambda: mined in browser.texts(".facts dd .long"))
    search_for(browser, address(dev_key(1))[:-1] + "b")
    browser.wait_for_text("The address is mistyped")


@pytest.mark.parametrize("view", ["block", "tx"])
def test_route_with_a_malformed_name_becomes_a_search(browser: Browser, view: str) -> None:
    browser.visit(f"/{view}/abc")
    browser.until(lambda: browser.texts("h1") == ["Nothing found"] and browser.texts(".memo") == ["abc"])


def test_transactions_of_a_stale_block_are_called_stale(node: ApiNode, chromium: Browser) -> None:
    """This does not use the fixture `browser`, because the 404 responses appear as console errors."""
    (stale,) = node.generate(1, dev_key(9))
    (coinbase,) = node.call("getblock", stale)["tx"]
    chromium.base = node.base
    chromium.open(f"/tx/{coinbase}")
    chromium.wait_for_text("1 confirmation")
    node.call("dev_reorg", 1)
    chromium.wait_for_text("in a stale block")

    # The link names the block, so it works however many stale blocks are newer.
    node.generate(20)
    node.call("dev_reorg", 20)
    chromium.go(f"/block/{stale}")
    chromium.one("tbody td.key a").click()
    chromium.wait_for_text("in a stale block")
    assert chromium.find(f".facts a[href='#/block/{stale}']")
    chromium.get("about:blank")  # Each event would cause another 404 in the console of the next test.


def test_pending_transfer_has_an_expected_time_only_while_blocks_come(node: ApiNode, browser: Browser) -> None:
    txid = node.call("sendrawtransaction", node.transfer(dev_key(2), dev_key(1), 5))
    for route, text in (f"/tx/{txid}", "when one is mined"), ("/mempool", "the next block"):
        browser.visit(route)
        browser.wait_for_text(text)
        assert "in about" not in browser.text
        node.call("dev_automine", 1_000)
        browser.wait_for_text("in about")
        node.call("dev_automine", "off")
    node.generate(1)


def test_account_with_one_full_page_offers_no_older_one(node: ApiNode, browser: Browser) -> None:
    key = PrivateKey(bytes(range(32)))
    node.generate(25, key)
    browser.visit(f"/account/{address(key)}")
    browser.until(lambda: len(browser.find("tbody tr")) == 25)
    assert not browser.find(".pager")


def test_newer_blocks_adjoin_the_page_although_the_chain_has_grown(node: ApiNode, browser: Browser) -> None:
    node.generate(50)
    top = node.call("getblockcount")
    browser.visit(f"/blocks?before={top - 24}")
    browser.until(lambda: browser.texts("td.key")[:1] == [f"{top - 25:,}"])

    node.generate(30)
    browser.one(".pager a[rel=prev]").click()
    browser.until(lambda: browser.texts("td.key") == [f"{height:,}" for height in range(top, top - 25, -1)])


def test_account_history_is_paged(node: ApiNode, browser: Browser) -> None:
    """The history has 30 rewards, one payment and the genesis allocation, and a page has 25 rows."""
    key, start = dev_key(7), node.call("getblockcount")
    node.call("sendrawtransaction", node.transfer(key, dev_key(1), 300_000_000, 5))
    node.generate(30, key)
    browser.visit(f"/account/{address(key)}")
    browser.until(lambda: len(browser.find("tbody tr")) == 25)
    newest = browser.texts("td[data-label=Block]")
    assert newest == [f"{start + height:,}" for height in range(30, 5, -1)]
    assert set(browser.texts("td .badge")) == {"mined"}
    browser.one(".pager a[rel=next]").click()
    browser.until(lambda: len(browser.find("tbody tr")) == 7)
    assert sorted(browser.texts("td .badge")) == ["genesis allocation"] + ["mined"] * 5 + ["sent"]
    assert "\u22123.00000005" in browser.texts("td.amount")
    browser.one(".pager a[rel=prev]").click()
    browser.until(lambda: browser.texts("td[data-label=Block]") == newest)


def test_block_list_is_paged(node: ApiNode, browser: Browser) -> None:
    node.generate(30)
    top = node.call("getblockcount")
    browser.visit("/blocks")
    browser.until(lambda: browser.texts("td.key") == [f"{height:,}" for height in range(top, top - 25, -1)])
    browser.one(".pager a[rel=next]").click()
    browser.until(lambda: browser.texts("td.key")[:1] == [f"{top - 25:,}"])
    browser.one(".pager a[rel=prev]").click()
    browser.until(lambda: browser.texts("td.key")[:1] == [f"{top:,}"])


@pytest.mark.parametrize("count", [120, pytest.param(10_000, marks=pytest.mark.long)])
def test_large_block_is_paged(node: ApiNode, browser: Browser, count: int) -> None:
    sender, to = dev_key(4), dev_key(5).public_key
    first = node.call("getaccount", address(sender))["next_sequence"]
    transfers = [sign_transfer(sender, SPEC.genesis_hash, first + each, Payment(to, 1 + each)) for each in range(count)]
    block = node.call("generateblock", address(sender), [each.raw.hex() for each in transfers])
    browser.visit(f"/block/{block['hash']}")
    browser.wait_for_text(f"1 to 50 of {count + 1:,}")
    assert len(browser.find("tbody tr")) == PAGE_SIZE
    browser.one(".pager a[rel=next]").click()
    browser.wait_for_text(f"51 to 100 of {count + 1:,}")
    assert browser.texts("td.amount")[0] == "0.0000005"
    browser.go(f"/block/{block['hash']}?offset={count}")
    browser.wait_for_text(f"{count + 1:,} to {count + 1:,} of {count + 1:,}")
    assert not browser.find(".pager a[rel=next]")


def test_unknown_transaction_block_or_route_shows_a_message(node: ApiNode, chromium: Browser) -> None:
    """This does not use the fixture `browser`, because the 404 responses appear as console errors."""
    chromium.base = node.base
    chromium.visit(f"/tx/{'00' * 32}")
    chromium.wait_for_text("Nothing here")
    chromium.go("/nowhere")
    chromium.wait_for_text("There is no such page")
    chromium.go("/block/77777777")
    chromium.wait_for_text("Nothing here")
