"""The time and memory of the network view for recordings of several lengths, in Chromium.

    python bench/network_view.py [--blocks N ...]

Three nodes take turns to mine, and every tenth height has a lost block. A fourth node is down from the start. The
times are medians of the page's own clock: to read the whole recording, to draw a moment, and to add one block live.
"""

import argparse
import statistics
import tempfile
from pathlib import Path

import support  # noqa: F401  (it makes the tests' helpers importable)

from pychain.netview.document import document
from pychain.netview.recording import NodeAdded, Recording, TipChanged
from pychain.netview.site import ViewSite
from pychain.testing.loop import LoopThread
from tests.integration.explorer.browser import Browser

MINERS, ROUNDS = 3, 9
MEASURE_MODEL = """
    return Promise.all([import("/js/model.js"), fetch("/recording").then((response) => response.text())])
    .then(([{ Model }, text]) => {
        const model = new Model();
        const began = performance.now();
        const news = JSON.parse(text);
        model.append(news);
        const read = performance.now();
        const { hash, height, at } = model.main;
        const happenings = [["block", at, "next", height + 1, hash, 0], ["tip", at, 0, model.blocks.length, 0]];
        model.append({ ...news, whole: false, happenings });
        return [read - began, performance.now() - read];
    });
"""
MEASURE_FRAME = """
    const [position, done] = arguments;
    const slider = document.getElementById("time");
    requestAnimationFrame(() => {
        slider.value = position * slider.max;
        slider.dispatchEvent(new Event("input"));
        // The page has asked for its next frame before this callback does, so this one runs after the drawing.
        requestAnimationFrame((frameMs) => done(performance.now() - frameMs));
    });
"""


def write_recording(blocks: int) -> Recording:
    recording = Recording("bench")
    for node in range(MINERS + 1):
        recording.add(NodeAdded(0, f"node{node}", ""))
        recording.add(TipChanged(0, node, recording.block(0, f"{0:064x}", 0, ""), 0))
    recording.update_node(0, MINERS, "down")
    for height in range(1, blocks + 1):
        parent, miner = f"{height - 1:064x}", height % MINERS
        if height % 10 == 0:
            loser = (miner + 1) % MINERS
            recording.add(TipChanged(height, loser, recording.block(height, f"lost{height}", height, parent, loser), 0))
        block = recording.block(height, f"{height:064x}", height, parent, miner)
        for node in range(MINERS):
            if node != miner:
                recording.add_hop(height, height, miner, node, block)
            recording.add(TipChanged(height, node, block, 0))
    return recording


def measure(browser: Browser, recording: Recording, page: Path) -> str:
    page.write_bytes(document(recording.since(0)))
    browser.get(page.as_uri())
    browser.one("#details h2")
    frames = [browser.driver.execute_async_script(MEASURE_FRAME, each / ROUNDS) for each in range(1, ROUNDS + 1)]
    browser.driver.execute_cdp_cmd("HeapProfiler.collectGarbage", {})
    heap_mb = browser.driver.execute_cdp_cmd("Runtime.getHeapUsage", {})["usedSize"] / 1e6
    loop, site = LoopThread(), ViewSite(recording)
    loop.run(site.start())
    try:
        browser.get(site.url)
        read_ms, add_ms = map(statistics.median, zip(*(browser.js(MEASURE_MODEL) for _ in range(ROUNDS)), strict=True))
    finally:
        browser.get("about:blank")
        loop.run(site.close())
        loop.close()
    frame_ms = statistics.median(frames)
    return f"read {read_ms:.0f} ms, draw {frame_ms:.1f} ms, add a block {add_ms:.1f} ms, heap {heap_mb:.1f} MB"


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--blocks", type=int, nargs="+", default=[2_000, 20_000])
    for blocks in parser.parse_args().blocks:
        with tempfile.TemporaryDirectory() as directory, Browser() as browser:
            print(f"{blocks:>7,} blocks: {measure(browser, write_recording(blocks), Path(directory, 'view.html'))}")


if __name__ == "__main__":
    main()
