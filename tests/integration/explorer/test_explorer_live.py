"""The node's events are shown without a reload."""

import time
from pathlib import Path

from pychain import __version__
from pychain.wallet.keys import dev_key
from tests.api.node import ApiNode, address
from tests.integration.explorer.bad_link import Fault, bad_link
from tests.integration.explorer.browser import Browser, same_document
from tests.support.ports import reserve_port
from tests.support.stratum import Miner
from tests.support.waiting import wait_until


def test_mined_block_appears_without_a_reload(node: ApiNode, browser: Browser) -> None:
    browser.open()
    with same_document(browser):
        (mined,) = node.generate(1)
        browser.until(lambda: browser.find(f"#latest-blocks li[data-key='{mined}']"))
        browser.until(lambda: browser.texts("#pulse-text") == [str(node.call("getblockcount"))])
        browser.until(lambda: browser.find(f".tree .node.tip[data-key='{mined}']"))


def test_transfer_appears_and_is_then_confirmed(node: ApiNode, browser: Browser) -> None:
    browser.open()
    with same_document(browser):
        txid = node.call("sendrawtransaction", node.transfer(dev_key(0), dev_key(1), 150_000_000, 1_000))
        row = f"#latest-transfers li[data-key='{txid}']"
        browser.until(lambda: browser.texts(f"{row} .badge") == ["pending"])
        assert browser.texts(f"{row} .amount") == ["1.5"]
        height = node.call("getblockcount") + 1
        node.generate(1)
        browser.until(lambda: browser.texts(f"{row} .badge") == [f"block {height}"])


def test_reorganisation_redraws_the_tree(node: ApiNode, browser: Browser) -> None:
    old = node.generate(2)
    browser.open("/forks")
    browser.until(lambda: browser.find(f".node.active.tip[data-key='{old[1]}']"))
    with same_document(browser):
        node.call("invalidateblock", old[0])
        new = node.generate(3, dev_key(8))
        node.call("reconsiderblock", old[0])
        browser.until(lambda: browser.find(f".node.active.tip[data-key='{new[2]}']"))
        for stale in old:
            browser.until(lambda stale=stale: browser.find(f".node.valid-fork[data-key='{stale}']"))
        positions = {key: _position_in_tree(browser, key) for key in (*old, *new)}
        assert len({positions[key][1] for key in new}) == 1, "the active branch must be in one row"
        assert len({positions[key][1] for key in old}) == 1
        assert positions[old[0]][1] > positions[new[0]][1], "the stale branch must be below the active branch"
        assert [positions[key][0] for key in old] == [positions[key][0] for key in new[:2]], (
            "equal heights must share a column"
        )
        browser.wait_for_text("2 blocks above")
        assert browser.texts("table tbody .badge")[:2] == ["active", "stale"]


def _position_in_tree(browser: Browser, block_hash: str) -> tuple[float, float]:
    script = "const {x, y} = document.querySelector(arguments[0]).getBBox(); return [x, y]"
    x, y = browser.js(script, f".node[data-key='{block_hash}'] rect")
    return x, y


def test_mempool_page_fills_and_empties(node: ApiNode, browser: Browser) -> None:
    node.generate(1)
    browser.open("/mempool")
    browser.wait_for_text("The mempool is empty")
    assert browser.texts(".empty code")[0] == "pychain wallet send ADDRESS 1.5 --wallet devnet"
    with same_document(browser):
        fees = (1_000, 1_000, 40_000)
        sent = [
            node.call("sendrawtransaction", node.transfer(dev_key(2 + each), dev_key(1), 1, fee))
            for each, fee in enumerate(fees)
        ]
        browser.until(lambda: len(browser.find("tbody tr")) == 3)
        assert browser.js("return document.querySelector('tbody tr').dataset.key") == sent[2], (
            "the highest fee must be first"
        )
        assert [text.split(" ")[0] for text in browser.texts(".bands .much")] == ["1", "2"]
        node.generate(1)
        browser.wait_for_text("The mempool is empty")


def test_account_page_follows_its_transfers(node: ApiNode, browser: Browser) -> None:
    browser.open(f"/account/{address(dev_key(5))}")
    browser.wait_for_text("none pending")
    with same_document(browser):
        txid = node.call("sendrawtransaction", node.transfer(dev_key(5), dev_key(6), 250_000_000))
        browser.wait_for_text("1 transfer pending")
        node.generate(1)
        browser.until(lambda: browser.texts(f"tr[data-key='{txid}'] td.amount") == ["\u22122.5"])


def test_peers_page_shows_a_new_peer(node: ApiNode, browser: Browser, tmp_path: Path) -> None:
    browser.open("/peers")
    browser.wait_for_text("No peers")
    assert node.process.ready is not None
    with same_document(browser), ApiNode(tmp_path / "peer", connect=[node.process.ready["p2p"]]):
        browser.until(lambda: browser.texts("tbody td.agent") == [f"/pychain:{__version__}/"])
        assert browser.texts("tbody td.flag") == ["in"]
        browser.until(lambda: browser.texts("tbody td[data-label=Latency]")[0].endswith("s"))
        node.call("disconnectnode", None, node.call("getpeerinfo")[0]["id"])


def test_mining_page_lists_a_stratum_worker(node: ApiNode, browser: Browser) -> None:
    assert node.process.ready is not None
    browser.open("/mining")
    browser.wait_for_text("Nobody mines here yet")
    user = f"{address(dev_key(3))}.attic"
    with same_document(browser), Miner(node.process.ready["stratum"], user) as miner:
        miner.call("mining.subscribe", "<b>miner</b>/1.0")
        miner.call("mining.authorize", user, "x")
        browser.until(lambda: browser.texts("table[aria-label=Workers] td.agent") == ["attic"])
        assert browser.texts("table[aria-label=Connections] td.agent") == ["<b>miner</b>/1.0"]


def test_page_catches_up_after_a_node_restart(chromium: Browser, tmp_path: Path) -> None:
    """This does not use the fixture `browser`, because the failed connections appear as console errors."""
    port = reserve_port()
    with ApiNode(tmp_path / "node", api_port=port) as first:
        chromium.base = first.base
        chromium.open()
        with same_document(chromium):
            first.process.stop()
            chromium.until(lambda: chromium.find("#away:not([hidden])"))
            assert chromium.texts("#pulse-text") == ["away"]
            with ApiNode(tmp_path / "node", api_port=port) as second:
                (mined,) = second.generate(1)
                chromium.until(lambda: chromium.find(f"#latest-blocks li[data-key='{mined}']"))
                assert chromium.find("#away[hidden]")


def test_header_has_a_block_that_arrives_just_before_the_stream_opens(node: ApiNode, chromium: Browser) -> None:
    with bad_link(node.base) as link:
        chromium.base = link.base
        link.fail(Fault.HOLD_REQUEST, b"/events")
        chromium.get(f"{link.base}/#/block/0")
        wait_until(lambda: link.faulted, "the request for the stream")
        node.generate(1)
        link.heal()
        chromium.until(lambda: chromium.texts("#pulse-text") == [str(node.call("getblockcount"))])
        chromium.get("about:blank")


def test_block_page_waits_for_its_height_also_after_a_revert(node: ApiNode, chromium: Browser) -> None:
    """This does not use the fixture `browser`, because the 404 responses appear as console errors."""
    chromium.base = node.base
    snapshot = node.call("dev_snapshot")
    chromium.open(f"/block/{node.call('getblockcount') + 2}")
    with same_document(chromium):
        chromium.wait_for_text("Block not found")
        _, first = node.generate(2)
        chromium.until(lambda: first in chromium.texts(".facts dd .long"))

        node.call("dev_revert", snapshot)
        chromium.wait_for_text("Block not found")
        _, second = node.generate(2, dev_key(8))
        chromium.until(lambda: second in chromium.texts(".facts dd .long"))


def test_block_page_waits_for_a_hash_that_arrives_as_a_stale_block(node: ApiNode, chromium: Browser) -> None:
    """This does not use the fixture `browser`, because the 404 responses appear as console errors."""
    chromium.base = node.base
    snapshot = node.call("dev_snapshot")
    (late,) = node.generate(1)
    raw, (coinbase,) = node.call("getblock", late, 0), node.call("getblock", late)["tx"]
    for route, text in (f"/block/{late}", "stale: not in the active chain"), (f"/tx/{coinbase}", "in a stale block"):
        node.call("dev_revert", snapshot)
        snapshot = node.call("dev_snapshot")
        node.generate(2, dev_key(8))
        chromium.open(route)
        chromium.wait_for_text("Nothing here")
        time.sleep(2)  # The page's first reads must be over, so that only a later one can find the block.
        node.call("submitblock", raw)
        chromium.wait_for_text(text)
    chromium.get("about:blank")  # Each event would cause another 404 in the console of the next test.


def test_transaction_page_waits_for_its_transfer(node: ApiNode, chromium: Browser) -> None:
    """This does not use the fixture `browser`, because the 404 responses appear as console errors."""
    chromium.base = node.base
    raw = node.transfer(dev_key(7), dev_key(1), 5)
    chromium.open(f"/tx/{node.call('decoderawtransaction', raw)['txid']}")
    chromium.wait_for_text("Nothing here")
    node.call("sendrawtransaction", raw)
    chromium.wait_for_text("pending")
    node.generate(1)
    chromium.wait_for_text("1 confirmation")


def test_page_advises_a_reload_if_a_script_does_not_arrive(chromium: Browser, node: ApiNode) -> None:
    """This does not use the fixture `browser`, because the failed request appears as a console error."""
    chromium.driver.get("about:blank")
    with chromium.blocking("*/js/live.js"):
        chromium.driver.get(f"{node.base}/#/blocks")
    assert "reload the page" in chromium.text
    chromium.driver.refresh()
    chromium.until(lambda: chromium.texts("main h1") == ["Blocks"])
    assert "reload the page" not in chromium.text


FAKE_SYNC_JS = """
const real = window.fetch;
window.fetch = async (address, ...rest) => {
  const answer = await real(address, ...rest);
  if (!address.endsWith("/status")) return answer;
  const status = await answer.json();
  status.sync = {...status.sync, behind: true, progress: 0.4321, headers: 100000, blocks: 43210, seconds_left: 200};
  status.warnings = ["update this node", "its clock is wrong"];
  return new Response(JSON.stringify(status));
};
"""
"""Changes the status responses, so that the node appears to be far behind."""


def test_sync_is_shown_with_its_progress_and_warnings_in_full(browser: Browser) -> None:
    added = browser.driver.execute_cdp_cmd("Page.addScriptToEvaluateOnNewDocument", {"source": FAKE_SYNC_JS})
    try:
        browser.open()
        browser.wait_for_text("Syncing, 43.2%")
        browser.wait_for_text("43,210 of 100,000 blocks, about 3 min 20 s left")
        assert browser.js("return document.querySelector('progress').value") == 0.4321
        assert browser.texts(".warning") == ["update this node", "its clock is wrong"]
    finally:
        browser.driver.execute_cdp_cmd("Page.removeScriptToEvaluateOnNewDocument", added)
    browser.open()
    browser.wait_for_text("Latest blocks")
    assert browser.find("progress") == []


def test_banner_shows_while_the_node_is_cut_off(chromium: Browser, tmp_path: Path) -> None:
    # The module's node may have lost the peer of another test, and then has the banner from the start.
    with ApiNode(tmp_path / "node") as node:
        chromium.base = node.base
        peer = f"127.0.0.1:{reserve_port()}"
        chromium.open(f"/account/{address(dev_key(0))}")
        chromium.one("#pulse[data-state=live]")
        assert chromium.find("#stale[hidden]")

        with same_document(chromium):
            node.call("addnode", peer, "add")
            assert "not connected to any other node" in chromium.one("#stale:not([hidden])").text
            node.call("addnode", peer, "remove")
            chromium.until(lambda: chromium.find("#stale[hidden]"))
