"""docs/testing.md as a newcomer follows it: the test fails, the shop is repaired, the test passes."""

from __future__ import annotations

import re
from contextlib import closing
from functools import partial
from pathlib import Path
from typing import Any

import pytest

from pychain.testing import network
from pychain.testing.session import Session
from tests.support.applications import FILES
from tests.support.output import read_blocks
from tests.testing.runtimes import run_pytest

PAGE = Path(__file__).parents[2] / "docs" / "testing.md"
BLOCK = re.compile(r'^```python file=(\S+)(?: replaces="([^"]*)")?\n(.*?)^```$', re.MULTILINE | re.DOTALL)
SNIPPET = re.compile(r"^```python\n(.*?)^```$", re.MULTILINE | re.DOTALL)


@pytest.mark.parametrize("world", [pytest.param("real", marks=pytest.mark.wide), "virtual"])
def test_shop_test_fails_and_then_passes_after_the_fix(world: str, tmp_path: Path) -> None:
    shop, test, repaired, _ = BLOCK.findall(PAGE.read_text("utf-8"))
    for name, _, text in (shop, test):
        (tmp_path / name).write_text(text)
    failed = run_pytest(tmp_path, "test_shop.py", f"--pychain-world={world}")
    assert failed.returncode == 1, failed.stdout
    (shown,) = [block.shown for block in read_blocks(PAGE.read_text("utf-8")) if block.shown]
    assert shown.find_difference(failed.stdout) is None
    name, start, text = repaired
    before = (tmp_path / name).read_text()
    (tmp_path / name).write_text(before[: before.index(start)] + text)
    passed = run_pytest(tmp_path, "test_shop.py", f"--pychain-world={world}")
    assert passed.returncode == 0, passed.stdout


@pytest.mark.wide
def test_application_example_of_the_page_passes(monkeypatch: pytest.MonkeyPatch) -> None:
    namespace: dict[str, Any] = {}
    exec(BLOCK.findall(PAGE.read_text("utf-8"))[-1][2], namespace)
    monkeypatch.chdir(FILES)
    with closing(Session()) as session:
        namespace["test_reorganisation_undoes_a_vote"](partial(session.network, world="virtual"))


def test_fixtures_of_the_page_give_each_test_the_same_chain(tmp_path: Path) -> None:
    fixtures, *_ = SNIPPET.findall(PAGE.read_text("utf-8"))
    test = """
@pytest.mark.parametrize("attempt", range(2))
def test_chain(net, attempt):
    assert net[0].tip.height == 100
    net[0].mine()
"""
    (tmp_path / "test_chain.py").write_text(fixtures + test)
    done = run_pytest(tmp_path, "test_chain.py", "--pychain-world=virtual")
    assert (done.returncode, "2 passed" in done.stdout) == (0, True), done.stdout


def test_remaining_snippets_of_the_page_run() -> None:
    """Run the examples in page order on one network, whose first node is `node`."""
    _fixtures, *snippets = SNIPPET.findall(PAGE.read_text("utf-8"))
    with network(1, world="virtual") as net:
        namespace: dict[str, object] = {"net": net, "node": net[0]}
        for snippet in snippets:
            exec(snippet, namespace)
        assert net[0].tip.height == 3, "the diagram's third block lacks its body, and one more block was mined"
