"""On dev networks the explorer has control buttons, whose calls no other page can make."""

import threading
from collections.abc import Iterator
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

import pytest

from pychain.wallet.keys import PrivateKey, dev_key
from tests.api.node import ApiNode, address
from tests.integration.explorer.bad_link import Fault, bad_link
from tests.integration.explorer.browser import Browser, same_document
from tests.support.ports import reserve_port


def click_control(browser: Browser, text: str) -> None:
    browser.until(lambda: browser.find(".controls button"))
    (button,) = [each for each in browser.find(".controls button") if each.text == text]
    button.click()


def test_buttons_mine_fund_and_move_the_clock(node: ApiNode, browser: Browser) -> None:
    height, customer = node.call("getblockcount"), address(PrivateKey(bytes(32)))
    browser.open()
    with same_document(browser):
        click_control(browser, "Mine 10")
        browser.wait_for_text("Mined 10 blocks.")
        browser.until(lambda: browser.texts(".tile .value")[0] == str(height + 10))
        assert browser.texts("#pulse-text") == [str(height + 10)]
        browser.one(".controls input[name=address]").send_keys(customer)
        browser.one(".controls input[name=coins]").clear()
        browser.one(".controls input[name=coins]").send_keys("2.5")
        click_control(browser, "Fund")
        browser.wait_for_text("Sent 2.5 coins to")
        assert node.call("getaccount", customer)["balance"] == 250_000_000
        click_control(browser, "+1 h")
        browser.wait_for_text("The node's clock is 1 h ahead.")
        click_control(browser, "Reset clock")
        browser.wait_for_text("The node's clock is reset.")
        click_control(browser, "for each transfer")
        browser.wait_for_text("automatic blocks: for each transfer")
        assert node.call("dev_automine", "off")["mode"] == "off"
    assert browser.js("return document.title") == "Overview · node · pychain"


def test_drop_button_removes_a_pending_transfer(node: ApiNode, browser: Browser) -> None:
    txid = node.call("sendrawtransaction", node.transfer(dev_key(3), dev_key(1), 5, 100))
    browser.visit(f"/tx/{txid}")
    click_control(browser, "Drop it")
    browser.wait_for_text("operator removed it")
    assert node.call("getrawmempool") == []


@pytest.fixture
def restored(node: ApiNode) -> Iterator[None]:
    """Stops all mining after the test, and restores the chain and the clock."""
    snapshot = node.call("dev_snapshot")
    yield
    node.call("dev_automine", "off")
    node.call("setmining", None)
    node.call("dev_revert", snapshot)
    node.call("setnetworkactive", True)


@pytest.mark.usefixtures("restored")
def test_clock_buttons_add_to_the_offset_that_the_node_has(node: ApiNode, browser: Browser) -> None:
    browser.open()
    click_control(browser, "+1 d")
    browser.wait_for_text("The node's clock is 1 d ahead.")
    snapshot = node.call("dev_snapshot")

    # The card is drawn again.
    browser.go("/block/0")
    browser.until(lambda: not browser.find(".controls"))
    browser.go("/")
    click_control(browser, "+1 h")
    browser.wait_for_text("The node's clock is 1 d 1 h ahead.")

    # The offset changes behind the page's back.
    node.call("dev_revert", snapshot)
    node.call("dev_shiftclock", -7_200)
    browser.wait_for_text("\N{MINUS SIGN}2 h")
    click_control(browser, "+10 min")
    browser.wait_for_text("The node's clock is 1 h 50 min behind.")


@pytest.mark.usefixtures("restored")
def test_clock_buttons_refuse_a_frozen_clock(node: ApiNode, browser: Browser) -> None:
    node.call("setmocktime", node.call("getblockheader", node.call("getbestblockhash"))["time"])
    browser.open()
    click_control(browser, "+1 h")
    browser.wait_for_text("Failed: the clock is frozen")
    assert "frozen" in browser.texts(".tile .value")


@pytest.mark.usefixtures("restored")
def test_overview_says_why_no_automatic_block_comes(node: ApiNode, browser: Browser) -> None:
    node.call("dev_shiftclock", 86_400)
    node.generate(12)
    node.call("dev_shiftclock", 0)
    browser.open()
    click_control(browser, "every second")
    browser.until(lambda: "paused" in browser.texts(".tile .value"))
    browser.wait_for_text("No block can be mined, because the clock is behind the chain.")

    height = node.call("getblockcount")
    click_control(browser, "+1 d")
    browser.until(lambda: node.call("getblockcount") > height and "behind the chain" not in browser.text)


@pytest.mark.usefixtures("restored")
def test_switching_automatic_blocks_off_says_that_the_miner_goes_on(node: ApiNode, browser: Browser) -> None:
    node.call("setmining", address(dev_key(0)))
    browser.open()
    click_control(browser, "off")
    browser.wait_for_text("Automatic blocks: off. The node's own miner goes on.")


@pytest.mark.usefixtures("restored")
def test_card_follows_settings_that_another_program_changes(node: ApiNode, browser: Browser) -> None:
    browser.open()
    browser.one(".controls input[name=address]").send_keys("half typed")
    click_control(browser, "every 10 s")
    browser.wait_for_text("Automatic blocks: every 10 s.")
    node.call("dev_automine", "off")
    browser.wait_for_text("Automatic blocks: off.")

    click_control(browser, "+1 h")
    browser.wait_for_text("The node's clock is 1 h ahead.")
    node.call("dev_shiftclock", 600)
    browser.wait_for_text("The node's clock is 10 min ahead.")
    assert browser.one(".controls input[name=address]").get_property("value") == "half typed"


def test_card_forgets_its_outcome_when_the_node_restarts(chromium: Browser, tmp_path: Path) -> None:
    """This does not use the fixture `browser`, because the failed connections appear as console errors."""
    port = reserve_port()
    with ApiNode(tmp_path / "node", api_port=port) as first:
        chromium.base = first.base
        chromium.open()
        click_control(chromium, "every 10 s")
        chromium.wait_for_text("Automatic blocks: every 10 s.")
    with ApiNode(tmp_path / "node", api_port=port):
        chromium.wait_for_text("only on request")
        assert "every 10 s" not in chromium.texts(".controls .outcome")[0]
        chromium.get("about:blank")


@pytest.mark.usefixtures("restored")
def test_mine_button_pays_the_present_mining_address(node: ApiNode, browser: Browser) -> None:
    node.call("setmining", address(dev_key(5)))
    browser.open()
    browser.wait_for_text("this node mines")
    node.call("setmining", None)

    click_control(browser, "Mine 10")
    browser.wait_for_text("Mined 10 blocks.")
    assert node.call("getblock", node.call("getbestblockhash"), 2)["tx"][0]["recipient"] == address(dev_key(0))


def test_drop_button_names_the_later_transfers_that_go_too(node: ApiNode, browser: Browser) -> None:
    txid = node.call("sendrawtransaction", node.transfer(dev_key(4), dev_key(1), 5, 100))
    browser.visit(f"/tx/{txid}")
    browser.wait_for_text("Only this node drops it")
    assert "later" not in browser.text

    node.call("sendrawtransaction", node.transfer(dev_key(4), dev_key(1), 6, 100))
    browser.wait_for_text("This also drops the sender's 1 later transfer.")
    click_control(browser, "Drop it")
    browser.wait_for_text("operator removed it")
    assert node.call("getrawmempool") == []


HOLD_MEMPOOL_READS = """
const original = window.fetch;
const released = new Promise((resolve) => (window.release = resolve));
window.fetch = async (url, options) => {
  if (!String(url).includes(`mempool/${arguments[0]}`)) return original(url, options);
  window.isHeld = true;
  await released;
  const response = await original(url, options);
  window.heldStatus = response.status;
  return response;
};
"""


def test_page_of_a_transfer_follows_a_drop_between_its_reads(node: ApiNode, browser: Browser) -> None:
    txid = node.call("sendrawtransaction", node.transfer(dev_key(4), dev_key(1), 7, 100))
    browser.visit(f"/tx/{txid}")
    browser.wait_for_text("Only this node drops it")
    browser.js(HOLD_MEMPOOL_READS, txid)
    node.call("sendrawtransaction", node.transfer(dev_key(4), dev_key(1), 8, 100))  # makes the page read again
    browser.until(lambda: browser.js("return window.isHeld"))

    node.call("droptransaction", txid)
    browser.js("window.release()")

    browser.until(lambda: browser.js("return window.heldStatus") == 404)
    browser.wait_for_text("operator removed it")


CROSS_ORIGIN_PAGE = """<main id="main"></main><script>
const post = (path, method, params, options) => () =>
  fetch("NODE" + path, {method: "POST", body: JSON.stringify({id: 1, method, params}), ...options});
const tries = {
  key: () => fetch("NODE/dev/key"),
  blindly: post("/dev/rpc", "generatetoaddress", [1, "PAYEE"], {mode: "no-cors"}),
  rpc: post("/rpc", "dev_automine", ["transaction"], {headers: {"content-type": "application/json"}}),
};
(async () => {
  const outcomes = [];
  for (const [name, attempt] of Object.entries(tries)) {
    try { outcomes.push(`${name} ${(await attempt()).type}`); } catch { outcomes.push(`${name} refused`); }
  }
  document.title = outcomes.join(", ");
})();
</script>"""


@pytest.fixture
def cross_origin_url(node: ApiNode) -> Iterator[str]:
    """A page of another origin on this machine."""
    page = CROSS_ORIGIN_PAGE.replace("NODE", node.base).replace("PAYEE", address(dev_key(0))).encode()

    class Site(BaseHTTPRequestHandler):
        def do_GET(self) -> None:
            self.send_response(200)
            self.send_header("content-type", "text/html")
            self.end_headers()
            self.wfile.write(page)

        def log_message(self, format: str, *arguments: object) -> None:
            """Suppresses the request log."""

    with ThreadingHTTPServer(("127.0.0.1", 0), Site) as server:
        threading.Thread(target=server.serve_forever).start()
        yield f"http://127.0.0.1:{server.server_port}/"
        server.shutdown()


def test_page_of_another_origin_cannot_control_the_node(
    node: ApiNode, chromium: Browser, cross_origin_url: str
) -> None:
    """This does not use the fixture `browser`, because the refusals appear as console errors."""
    height = node.call("getblockcount")
    chromium.driver.get(cross_origin_url)
    chromium.until(lambda: chromium.driver.title)
    assert chromium.driver.title == "key refused, blindly opaque, rpc refused"
    assert node.call("getblockcount") == height
    assert node.call("dev_automine")["mode"] == "off"
    chromium.driver.get("about:blank")
    chromium.clear_site_data()


DISPLAYED_HEIGHTS_JS = """return [
  document.querySelector(".tile .value").textContent,
  document.querySelector("#pulse-text").textContent,
  document.querySelector(".heading strong").textContent,
  document.querySelector("#latest-blocks .height").textContent,
  document.querySelector(".tree .tip title").textContent.split(/[ ,]/)[1],
]"""


def test_all_displayed_heights_agree_while_blocks_arrive(node: ApiNode, browser: Browser) -> None:
    """Blocks come one at a time, because a page that cannot keep up with them shows its last read."""

    def shows_the_tip() -> bool:
        heights = browser.js(DISPLAYED_HEIGHTS_JS)
        assert len(set(heights)) == 1, heights
        return bool(int(heights[0]) == node.call("getblockcount"))

    node.generate(1)  # the page of an empty chain lacks some of these heights
    browser.open()
    browser.one(".tree .tip title")
    for _ in range(8):
        node.generate(1)
        browser.until(shows_the_tip)


def test_pages_follow_a_node_that_goes_away_and_comes_back(chromium: Browser, node: ApiNode) -> None:
    txid = node.call("sendrawtransaction", node.transfer(dev_key(4), dev_key(1), 5, 100))
    with bad_link(node.base) as link:
        chromium.base = link.base
        chromium.visit(f"/tx/{txid}")
        chromium.wait_for_text("Drop it")
        link.fail(Fault.CUT_REQUEST)
        link.cut_all()
        click_control(chromium, "Drop it")
        chromium.wait_for_text("Failed:")
        link.heal()
        chromium.until(lambda: "Failed:" not in chromium.text)

        link.fail(Fault.CUT_REQUEST)
        chromium.go("/accounts")
        chromium.wait_for_text("This page loads as soon as the node is back.")
        link.heal()
        chromium.wait_for_text("The richest")
        chromium.get("about:blank")
    chromium.console_messages()
    node.generate(1)
