"""A page in a browser that listens: `python -m tests.integration.clients.browser_events URL`. Says what the other
listeners say."""

from __future__ import annotations

import signal
import sys
import time

from tests.integration.explorer.browser import Browser

LISTEN = """
window.seen = [];
const source = new EventSource(arguments[0]);
source.addEventListener("open", () => seen.push("open"));
source.addEventListener("reset", () => seen.push("reset"));
source.addEventListener("tip", ({data}) => {
    const {height, connected} = JSON.parse(data);
    seen.push(`tip ${height} ${connected}`);
});
"""
LOOK_S = 0.1


def main() -> None:
    ends: list[int] = []
    # It ends between two calls to the browser, which would not end with it otherwise.
    signal.signal(signal.SIGTERM, lambda number, _: ends.append(number))
    url = sys.argv[1]
    with Browser() as browser:
        browser.driver.get(url.partition("/api")[0] + "/docs/")  # a page of the same origin
        browser.driver.execute_script(LISTEN, url)
        while not ends:
            for line in browser.driver.execute_script("return window.seen.splice(0)"):
                print(line, flush=True)
            time.sleep(LOOK_S)


if __name__ == "__main__":
    main()
