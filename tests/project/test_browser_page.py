"""docs/browser.md: its commands on one machine and a phone on another, which are network namespaces on one switch."""

from __future__ import annotations

import re
import shutil
from contextlib import ExitStack
from pathlib import Path

import pytest

from tests.integration.explorer.browser import Browser
from tests.integration.explorer.client_page import script_errors
from tests.integration.explorer.phone import LARGE_PHONE, send_form, tap
from tests.support.machines import STEP, Machine
from tests.support.nat import internet

ROOT = Path(__file__).parents[2]
PAGE = ROOT / "docs" / "browser.md"


def vote(link: str) -> None:
    with Browser(host=link.split("/")[2].partition(":")[0]) as phone:
        phone.view(LARGE_PHONE)
        phone.pass_warning(link)
        tap(phone, "ballot")
        outcome = send_form(phone, "vote", poll="lunch", option="soup")
        phone.until(lambda: phone.texts(f"{outcome} .badge") == ["done"])
        phone.until(lambda: phone.texts("table[aria-label=counts] td") == ["lunch", "soup", "1"])
        send_form(phone, "vote", option="rice")
        phone.wait_for_text("Not sent: you have no vote in this poll")
        assert script_errors(phone) == []


@pytest.mark.foreign
@pytest.mark.needs("ip", "chromium", "chromedriver")
@pytest.mark.timeout(600)
def test_page_leads_to_a_vote_from_another_machine(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(shutil.copytree(ROOT / "examples" / "ballot", tmp_path / "ballot"))
    lines = [line for _, commands, _ in STEP.findall(PAGE.read_text("utf-8")) for line in commands.splitlines()]
    output = ""
    with internet() as lan, ExitStack() as stack:
        admin = Machine(lan.public(), tmp_path / "admin", stack)
        for line in lines:
            if line.startswith("pychain network create"):
                admin.run(f"{line} --block-time 1")
            elif line.startswith("pychain node"):
                admin.start_node(f"{line} --network office")
            elif line != "export PYCHAIN_NETWORK=office":
                output += admin.run(f"{line} --network office")
        (link,) = re.findall(r"voter1 +(https://\S+)", output)
        assert link in Path("cards.html").read_text("utf-8")
        lan.public().call(vote, link)
