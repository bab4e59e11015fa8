"""A node for a module's tests, and one browser for all of them."""

import re
from collections.abc import Iterator

import pytest

from tests.api.node import ApiNode
from tests.integration.explorer.browser import DESKTOP, Browser

_LEFT_THE_MEMPOOL = re.compile(r"/api/v1/mempool/[0-9a-f]{64} - Failed to load resource: .* 404 ")
"""A transfer can leave the mempool between two reads of its page. The page expects that, but Chromium logs each 404."""


@pytest.fixture(scope="module")
def node(tmp_path_factory: pytest.TempPathFactory) -> Iterator[ApiNode]:
    with ApiNode(tmp_path_factory.mktemp("explorer") / "node", stratum_port=0) as api_node:
        yield api_node


_MARKS = [pytest.mark.foreign, pytest.mark.needs("chromium", "chromedriver")]
"""The marks of every browser test. pytest applies them through the fixture's parameter."""


@pytest.fixture(scope="session", params=[pytest.param(None, marks=_MARKS, id="chromium")])
def chromium() -> Iterator[Browser]:
    with Browser() as started:
        yield started


@pytest.fixture
def browser(chromium: Browser, node: ApiNode) -> Iterator[Browser]:
    """A browser with a desktop screen and the light theme, which shows the module's node.

    The test fails if the page requested another host or the console has errors.
    """
    chromium.base = node.base
    chromium.view(DESKTOP)
    chromium.clear_site_data()
    yield chromium
    foreign = [url for url in chromium.requests() if not url.startswith((f"{node.base}/", "data:", "about:"))]
    assert foreign == []
    assert [message for message in chromium.console_messages() if not _LEFT_THE_MEMPOOL.search(message)] == []
