"""The page, in a real browser: as a single file, and live."""

from collections.abc import Iterator
from contextlib import contextmanager
from itertools import pairwise
from pathlib import Path
from urllib.request import url2pathname

import pytest
from selenium.webdriver.common.keys import Keys
from selenium.webdriver.support.ui import Select

from pychain.netview import document as document_module
from pychain.netview.document import document
from pychain.netview.recording import Carried, LinkChanged, NodeAdded, Recording, TipChanged, Traffic
from pychain.netview.site import ViewSite
from pychain.testing.loop import LoopThread
from tests.integration.explorer.browser import DESKTOP, PHONE, Browser
from tests.netview.recorded import Recorded, recorded

PAUSE_AT = """
    const [position, done] = arguments;
    const time = document.getElementById('time');
    document.getElementById('step').click();  // this stops the playback
    requestAnimationFrame(() => {  // the slider gets its range from the first frame
        time.value = position * time.max;
        time.dispatchEvent(new Event('input'));
        requestAnimationFrame(done);
    });
"""
NEXT_BLOCK = "document.getElementById('step').click(); requestAnimationFrame(arguments[0])"
CLICK_BLOCK = """
    const [columnsFromRight, lane] = arguments;
    const tree = document.getElementById('tree');
    const box = tree.getBoundingClientRect();
    const place = {clientX: box.right - 26 - 34 * columnsFromRight, clientY: box.top + 34 + 44 * lane};
    tree.dispatchEvent(new MouseEvent('click', {...place, bubbles: true}));
"""
HAS_MOVING_MARKS = """
    const canvas = document.getElementById('moving');
    return canvas.toDataURL() !== canvas.cloneNode().toDataURL();
"""
FREEZE = """
    const [fetch, timeout] = [window.fetch, AbortSignal.timeout];
    window.fetch = (url, options) => new Promise((_, reject) => options?.signal.addEventListener('abort', reject));
    AbortSignal.timeout = () => timeout.call(AbortSignal, 1);
    window.thaw = () => { [window.fetch, AbortSignal.timeout] = [fetch, timeout]; };
"""
"""Until `thaw()` is called, requests get no answer, and their time limits expire at once."""


@pytest.fixture(scope="module")
def run() -> Recorded:
    """A partition that heals."""
    return recorded("partition", seed=7, blocks=20, transfers=0)


@pytest.fixture(scope="module")
def page(run: Recorded, tmp_path_factory: pytest.TempPathFactory) -> str:
    """The recording of the healing partition as one HTML file."""
    file = tmp_path_factory.mktemp("view") / "partition.html"
    file.write_bytes(document(run.recording.since(0)))
    return file.as_uri()


@pytest.fixture
def browser(chromium: Browser) -> Iterator[Browser]:
    """A desktop browser page. The test fails if the page requests anything else or logs console errors."""
    chromium.view(DESKTOP)
    chromium.console_messages()
    chromium.requests()
    yield chromium
    assert chromium.console_messages() == []


def pause_at(browser: Browser, position: float) -> None:
    """Stop the playback, move the time slider to a position between 0 and 1, and wait until the page is redrawn."""
    browser.driver.execute_async_script(PAUSE_AT, position)


@contextmanager
def showing(browser: Browser, recording: Recording) -> Iterator[None]:
    """Serve a recording, and open its page."""
    loop, site = LoopThread(), ViewSite(recording)
    loop.run(site.start())
    try:
        browser.driver.get(site.url)
        yield
    finally:
        browser.driver.get("about:blank")
        loop.run(site.close())
        loop.close()


def leader_and_follower() -> Recording:
    """Returns a live recording in which node0 has reached height 3, and node1 only height 1."""
    recording = Recording("live", live=True)
    for node in range(2):
        recording.add(NodeAdded(0, f"node{node}", ""))
    for height in range(4):
        block = recording.block(20 * height, f"a{height}", height, f"a{height - 1}")
        for node in range(2 if height < 2 else 1):
            recording.add(TipChanged(20 * height, node, block, 0))
    recording.add(Traffic(100, 0))
    return recording


def test_single_file_shows_a_whole_run(browser: Browser, page: str) -> None:
    browser.driver.get(page)
    pause_at(browser, 0.5)
    browser.wait_for_text("Nodes by tip")
    assert len(browser.find(".branches li")) == 2
    pause_at(browser, 1)
    browser.wait_for_text("All nodes agree")
    browser.js(CLICK_BLOCK, 0, 0)
    browser.wait_for_text("all after")
    assert len(browser.find(".spread li")) == 5
    browser.one("#close").click()
    browser.wait_for_text("All nodes agree")
    assert [url for url in browser.requests() if not url.startswith(("data:", "about:"))] == [page]


def test_buttons_step_between_blocks_and_to_the_next_fork(browser: Browser, page: str, run: Recorded) -> None:
    def wait_for_slider_at(time_s: float) -> None:
        browser.until(lambda: float(browser.js("return document.getElementById('time').value")) == time_s)

    blocks = run.of_kind("block")
    tip = run.of_kind("tip")[-1][2]
    chain = {blocks[tip][1]}
    for _, block_hash, _, parent, _ in reversed(blocks):
        if block_hash in chain:
            chain.add(parent)
    browser.driver.get(page)
    pause_at(browser, 0)
    found_s = [at_s for at_s, *_ in blocks if at_s]
    for time_s in found_s[:3]:
        browser.one("#step").click()
        wait_for_slider_at(time_s)
    browser.one("#back").click()
    wait_for_slider_at(found_s[1])
    browser.one("#fork").click()
    wait_for_slider_at(next(at_s for at_s, block_hash, *_ in blocks if at_s > found_s[1] and block_hash not in chain))


def test_page_fits_a_phone_screen(browser: Browser, page: str) -> None:
    browser.view(PHONE)
    browser.driver.get(page)
    pause_at(browser, 0.5)
    browser.wait_for_text("Nodes by tip")
    assert browser.overflow == 0
    box = "return document.querySelector(arguments[0]).getBoundingClientRect().toJSON()"
    tree, controls = browser.js(box, "#tree"), browser.js(box, "footer")
    assert tree["bottom"] <= controls["top"], "the controls do not cover the fork tree"
    assert controls["height"] < 3 * browser.js(box, "#play")["height"]


def test_page_follows_a_live_network(browser: Browser) -> None:
    recording = Recording("live", live=True)
    for number in range(3):
        recording.add(NodeAdded(0, f"node{number}", "http://127.0.0.1:1/"))
    recording.add(LinkChanged(0, 0, 1, "open"))
    with showing(browser, recording):
        browser.wait_for_text("No blocks yet")

        # The page survives requests that are never answered.
        browser.until(lambda: browser.texts("#title") == ["live"])
        browser.js(FREEZE)
        browser.until(lambda: browser.texts("#title") == ["live (ended)"])
        browser.js("thaw()")

        for node in range(3):
            recording.add(TipChanged(1, node, recording.block(1, "aa", 1, "00"), 0))
        recording.add(LinkChanged(3, 0, 1, "cut"))
        browser.wait_for_text("All nodes agree")
        browser.wait_for_text("node0, node1, node2")
        assert browser.texts("#title") == ["live"]


def test_live_page_shows_nodes_that_are_down_and_a_lost_server(browser: Browser) -> None:
    recording = leader_and_follower()
    with showing(browser, recording):
        browser.wait_for_text("Nodes by tip")
        recording.update_node(200, 0, "down")
        recording.add(Traffic(300, 0))
        browser.wait_for_text("The running nodes agree")
        assert browser.texts(".branches li")[-1] == "1 node downnode0"

        browser.js(FREEZE)
        browser.wait_for_text("Last known tips")
        assert not browser.one("#live").is_displayed()
        browser.js("thaw()")

        recording.update_node(400, 1, "down")
        recording.add(Traffic(500, 0))
        browser.wait_for_text("All nodes are down")
        assert browser.texts("#figures dd")[0] == "3"

        recording.clear()
        recording.add(NodeAdded(0, "next", ""))
        recording.add(TipChanged(0, 0, recording.block(0, "bb", 0, ""), 0))
        browser.wait_for_text("height 0 · bb · next")


def test_blocks_of_a_killed_leader_are_not_stale(browser: Browser) -> None:
    recording = leader_and_follower()
    recording.update_node(200, 0, "down")
    recording.add(Traffic(300, 0))
    with showing(browser, recording):
        browser.wait_for_text("height 1")
        assert "stale blocks0" in browser.texts("#figures div")


def forked() -> Recording:
    """Returns a live recording in which the link is cut at 10 s, and node0 then mines the blocks a1 and a2."""
    recording = Recording("live", live=True)
    for node in range(2):
        recording.add(NodeAdded(0, f"node{node}", ""))
        recording.add(TipChanged(0, node, recording.block(0, "a0", 0, ""), 0))
    recording.update_link(0, (0, 1), "open")
    recording.update_link(10, (0, 1), "cut")
    grow(recording, 20, 0, ["a0", "a1", "a2"])
    return recording


def grow(recording: Recording, at_s: float, node: int, chain: list[str]) -> None:
    """Let a node mine the blocks after the first of `chain`, whose names end with their heights. Then time goes on."""
    for parent, name in pairwise(chain):
        recording.add(TipChanged(at_s, node, recording.block(at_s, name, int(name[1:]), parent, node), 0))
    recording.add(Traffic(at_s + 10, 0))


def wait_for_lanes(browser: Browser, *lanes: int) -> None:
    """Wait until the listed tips are in these lanes, of which 0 is the main chain."""
    script = "return [...document.querySelectorAll('.branches canvas')].map(each => Number(each.dataset.lane))"
    browser.until(lambda: browser.js(script) == list(lanes))


def read_card(browser: Browser, columns_from_right: int, lane: int) -> list[str]:
    """Click a block in the tree, and return the status and the hash on its card."""
    browser.js(CLICK_BLOCK, columns_from_right, lane)
    browser.one("#close")
    card = browser.texts("#details :is(.badge, .hex)")
    browser.one("#close").click()
    browser.until(lambda: not browser.find("#close"))
    return card


def test_live_page_draws_the_branch_that_loses_after_a_partition_as_lost(browser: Browser) -> None:
    recording = forked()
    with showing(browser, recording):
        wait_for_lanes(browser, 0, 0)
        grow(recording, 40, 1, ["a0", "b1", "b2", "b3"])
        wait_for_lanes(browser, 1, 0)

        # No new block comes with the reorganisation.
        recording.update_link(60, (0, 1), "open")
        recording.add(TipChanged(60, 0, recording.block(60, "b3", 3, "b2"), 2))
        recording.add(Traffic(70, 0))
        browser.wait_for_text("All nodes agree")
        wait_for_lanes(browser, 0)
        assert "stale blocks2" in browser.texts("#figures div")
        assert read_card(browser, 0, lane=0) == ["active", "b3"]
        assert read_card(browser, 1, lane=1) == ["stale", "a2"]


def test_branch_of_a_killed_leader_is_lost_once_the_others_compete(browser: Browser) -> None:
    recording = forked()
    with showing(browser, recording):
        wait_for_lanes(browser, 0, 0)
        recording.update_node(35, 0, "down")
        grow(recording, 40, 1, ["a0", "b1"])
        browser.wait_for_text("height 1 · b1")
        wait_for_lanes(browser, 0)
        assert read_card(browser, 0, lane=1) == ["stale", "a2"]

        # The end of the devnet does not revive that branch, even on a page that opens later.
        recording.update_node(60, 1, "down")
        recording.add(Traffic(70, 0))
        browser.reload()
        browser.wait_for_text("All nodes are down")
        assert read_card(browser, 1, lane=0) == ["active", "b1"]


def test_nothing_is_drawn_on_a_cut_link(browser: Browser, tmp_path: Path) -> None:
    """One message arrives just before the cut, and a fast replay animates it for many seconds."""
    recording = forked()
    recording.add(Carried(9, 8, 0, 1, None))
    recording.add(Traffic(100, 0))
    (tmp_path / "cut.html").write_bytes(document(recording.since(0)))
    browser.driver.get((tmp_path / "cut.html").as_uri())
    Select(browser.one("#speed")).select_by_value("10")
    pause_at(browser, 0.095)
    assert browser.js(HAS_MOVING_MARKS)
    pause_at(browser, 0.11)
    assert not browser.js(HAS_MOVING_MARKS)


def test_next_block_shows_its_height_and_no_stale_block_before_a_fork(browser: Browser, tmp_path: Path) -> None:
    run = recorded("churn", blocks=8, transfers=0)
    heights = [height for at_s, _, height, *_ in run.of_kind("block") if at_s]
    assert heights[:4] == [1, 2, 3, 4], "the run must begin without a fork"
    (tmp_path / "churn.html").write_bytes(document(run.recording.since(0)))
    browser.driver.get((tmp_path / "churn.html").as_uri())
    pause_at(browser, 0)
    for height in heights[:4]:
        browser.driver.execute_async_script(NEXT_BLOCK)
        shown = browser.texts("#figures div")
        assert (shown[0], shown[2]) == (f"height{height}", "stale blocks0")


def test_file_that_is_saved_from_a_live_network_is_a_replay(browser: Browser, tmp_path: Path) -> None:
    (tmp_path / "saved.html").write_bytes(document(leader_and_follower().since(0)))
    browser.driver.get((tmp_path / "saved.html").as_uri())
    browser.one("#details h2")
    assert not browser.one("#live").is_displayed()
    assert browser.one("#speed").get_property("value") == "10", "a live network is followed at its own speed"


@pytest.mark.parametrize("control", ["#time", "#speed"])
def test_keys_work_while_a_control_has_the_focus(browser: Browser, page: str, control: str) -> None:
    browser.driver.get(page)
    pause_at(browser, 0)
    browser.one(control).send_keys(Keys.SPACE)
    assert browser.one("#play").get_attribute("aria-label") == "Pause"


def test_space_presses_the_focused_button(browser: Browser, page: str) -> None:
    browser.driver.get(page)
    pause_at(browser, 0)
    browser.one("#step").send_keys(Keys.SPACE)
    assert browser.one("#play").get_attribute("aria-label") == "Play"


def test_block_of_a_devnet_is_not_said_to_be_mined_by_a_node(browser: Browser) -> None:
    recording = forked()
    recording.is_inferred = True
    with showing(browser, recording):
        wait_for_lanes(browser, 0, 0)
        browser.js(CLICK_BLOCK, 0, 0)
        browser.wait_for_text("first reported by node0")


def test_side_cards_have_the_text_size_of_the_page(browser: Browser, page: str) -> None:
    browser.driver.get(page)
    sizes = [browser.one(each).value_of_css_property("font-size") for each in ("#details", "body")]
    assert sizes[0] == sizes[1]


def test_single_file_is_the_same_if_the_static_files_have_crlf(monkeypatch: pytest.MonkeyPatch) -> None:
    events, read = Recording("empty").since(0), document_module._read
    expected = document(events)
    monkeypatch.setattr(
        document_module,
        "_read",
        lambda path: read(path) if path.endswith(".svg") else read(path).replace(b"\n", b"\r\n"),
    )
    assert document(events) == expected


def test_single_file_references_no_external_resource(page: str) -> None:
    text = Path(url2pathname(page.removeprefix("file://"))).read_text("utf-8")
    assert "import {" not in text
    assert 'src="' not in text
    assert text.count("</script>") == 3
