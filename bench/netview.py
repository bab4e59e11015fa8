"""The network view in Chromium: frames per second, and the time to show another moment.

    python bench/netview.py [FILE.html|URL] [--seconds N]

By default a recording of 200 nodes is made up: 3 links each, 60 blocks in ten minutes and the way of each through the
network, and a partition. Frames are counted in the page, on a desktop and on a projector. The CPU time of a frame is
that of all the browser's processes: it depends less on what else the machine does.
"""

from __future__ import annotations

import argparse
import os
import random
import statistics
import sys
import tempfile
from pathlib import Path

import psutil

sys.path.insert(0, str(Path(__file__).parent.parent))

from pychain.testing.netview.document import document
from pychain.testing.netview.recording import Carried, LinkChanged, NodeAdded, Recording, TipChanged, Traffic
from tests.integration.explorer.browser import DESKTOP, PROJECTOR, Browser

NODES = 200
BLOCKS = 60
COUNT_FRAMES = """
    const [seconds, done] = arguments;
    const begin = performance.now();
    let frames = 0;
    const count = () => {
        frames += 1;
        const passed = (performance.now() - begin) / 1000;
        if (passed >= seconds) done(frames / passed);
        else requestAnimationFrame(count);
    };
    requestAnimationFrame(count);
"""
SCRUB = """
    const [places, done] = arguments;
    const slider = document.getElementById("time");
    const taken = [];
    const next = () => {
        if (!places.length) return done(taken);
        const begin = performance.now();
        slider.value = places.pop() * slider.max;
        slider.dispatchEvent(new Event("input"));
        requestAnimationFrame(() => requestAnimationFrame(() => {
            taken.push(performance.now() - begin);
            next();
        }));
    };
    next();
"""


def made_up() -> Recording:
    """A recording as a simulation of so many nodes would give, without its minutes."""
    draw, recording = random.Random(1), Recording(f"{NODES} nodes")
    links = {(draw.randrange(index), index) for index in range(1, NODES) for _ in range(3)}
    near: dict[int, list[int]] = {index: [] for index in range(NODES)}
    for index in range(NODES):
        recording.add(NodeAdded(0, f"node{index}", ""))
    for one, other in sorted(links):
        near[one].append(other)
        near[other].append(one)
        recording.add(LinkChanged(0, one, other, "open"))
    for height in range(1, BLOCKS + 1):
        begin_s, finder = height * 10.0, draw.randrange(NODES)
        block = recording.block(begin_s, f"{height:064x}", height, f"{height - 1:064x}", finder)
        arrived, edge = {finder: begin_s}, [finder]
        journeys = []
        while edge:
            source = edge.pop(0)
            for target in near[source]:
                if target not in arrived:
                    arrived[target] = arrived[source] + draw.uniform(0.02, 0.2)
                    journeys.append((arrived[target], arrived[source], source, target))
                    edge.append(target)
        recording.add(TipChanged(begin_s, finder, block, 0))
        for at_s, sent_s, source, target in sorted(journeys):
            recording.add(Carried(at_s, sent_s, source, target, block))
            recording.add(TipChanged(at_s, target, block, 0))
            recording.add(Carried(at_s, sent_s, source, target, None))
        recording.add(Traffic(begin_s + 5, height * 1_000_000))
        if height in (20, 30):
            for one, other in sorted(links):
                if (one < NODES // 3) != (other < NODES // 3):
                    recording.add(LinkChanged(begin_s + 6, one, other, "cut" if height == 20 else "open"))
    return recording


def cpu_s(browser: Browser) -> float:
    """The CPU time that all processes of a browser have used."""
    driver = psutil.Process(browser.driver.service.process.pid)
    return sum(sum(each.cpu_times()[:2]) for each in driver.children(recursive=True))


def measure(url: str, seconds: float) -> None:
    draw = random.Random(2)
    with Browser() as browser:
        for name, screen in (("desktop", DESKTOP), ("projector", PROJECTOR)):
            browser.view(screen)
            browser.driver.get(url)
            browser.until(lambda: browser.find(".branches li"))
            used_s = cpu_s(browser)
            frames = browser.driver.execute_async_script(COUNT_FRAMES, seconds)
            used_ms = 1000 * (cpu_s(browser) - used_s) / (frames * seconds)
            taken = browser.driver.execute_async_script(SCRUB, [draw.random() for _ in range(30)])
            moment = f"another moment after {statistics.median(taken):.0f} ms, at most {max(taken):.0f} ms"
            work = f"{used_ms:.1f} ms of CPU time each"
            print(f"{name:<10} {frames:5.1f} frames/s, {work}   {moment}")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("page", nargs="?", help="a file written by `pychain sim record`, or the URL of a live view")
    parser.add_argument("--seconds", type=float, default=5)
    given = parser.parse_args()
    print(f"load {os.getloadavg()[0]:.1f} on {os.cpu_count()} cores")
    if given.page and "://" in given.page:
        measure(given.page, given.seconds)
        return
    with tempfile.TemporaryDirectory() as place:
        file = Path(given.page or f"{place}/network.html").absolute()
        if not given.page:
            file.write_bytes(document(made_up().since(0)))
        measure(file.as_uri(), given.seconds)


if __name__ == "__main__":
    main()
