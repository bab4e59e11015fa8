"""The explorer follows applications that are published, upgraded and unpublished while it is open."""

from __future__ import annotations

from contextlib import ExitStack
from pathlib import Path

import pytest

from tests.cli.test_app_publish import Office, mine
from tests.integration.explorer.browser import DESKTOP, Browser, same_document
from tests.support.applications import FIRST, SECOND


def test_published_application_appears_and_changes_without_a_reload(
    chromium: Browser, capsys: pytest.CaptureFixture[str], tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.chdir(tmp_path)
    with ExitStack() as stack:
        office = Office(capsys, stack)
        assert office.admin.ready is not None
        chromium.base = office.admin.ready["api"].rstrip("/")
        chromium.view(DESKTOP)
        chromium.open()
        with same_document(chromium):
            tab = chromium.one("#tabs [data-view=apps]")
            assert not tab.is_displayed()
            office.publish(FIRST)
            chromium.until(tab.is_displayed)
            mine(office.admin, {"item": "bicycle"})
            chromium.go("/app/registry")
            chromium.says("bicycle")
            office.publish(SECOND.replace("def show(self, name: str)", "def show(self, name: str, page: int = 0)"))
            chromium.says("Version from block 3 (not active yet)")
            assert not chromium.find("[data-parameter=page]")
            mine(office.admin)
            chromium.until(lambda: chromium.find("[data-parameter=page]"))
            chromium.until(lambda: "none" in chromium.texts("[data-key=table-items] td"))
            office.shell()("app", "unpublish", "registry")
            chromium.go("/")
            chromium.until(lambda: not tab.is_displayed())
        chromium.driver.get("about:blank")
    chromium.forget()
