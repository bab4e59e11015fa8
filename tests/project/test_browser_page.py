"""docs/extras/private-networks/browsers.md: its commands on one machine and a phone on another, which are network
namespaces on one switch."""

import re
from contextlib import ExitStack
from pathlib import Path

import pytest

from tests.integration.explorer.browser import Browser
from tests.integration.explorer.client_page import script_errors
from tests.integration.explorer.phone import LARGE_PHONE, send_form
from tests.support.guide import commands_by_hand
from tests.support.machines import Machine
from tests.support.nat import internet

PAGE = Path(__file__).parents[2] / "docs" / "extras" / "private-networks" / "browsers.md"


def answer(link: str) -> None:
    with Browser(host=link.split("/")[2].partition(":")[0]) as phone:
        phone.view(LARGE_PHONE)
        phone.pass_warning(link)
        phone.wait_for_text("What shall we eat on Friday?")
        outcome = send_form(phone, "choose", dish="soup")
        phone.until(lambda: phone.texts(f"{outcome} .badge") == ["done"])
        assert script_errors(phone) == []


@pytest.mark.foreign
@pytest.mark.needs("ip", "chromium", "chromedriver")
@pytest.mark.timeout(600)
def test_page_leads_from_a_class_list_to_answers_by_name(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    text = PAGE.read_text("utf-8")
    Path("lunch.py").write_text(re.findall(r"```python\n(.*?)```", text, re.DOTALL)[0])
    Path("class.csv").write_text('name\n"Müller, Jörg"\nAnna Lee\n', "utf-8")
    with internet() as lan, ExitStack() as stack:
        admin = Machine(lan.public(), tmp_path / "admin", stack)
        for line in commands_by_hand(PAGE):
            if line.startswith("pychain app table"):
                lan.public().call(answer, re.findall(r'href="(.*?)"', Path("cards.html").read_text("utf-8"))[0])
            if line.endswith("ADDRESS"):
                address = re.findall(r"officenet1\w+", admin.run("pychain wallet address --network office"))[0]
                admin.run(f"{line.replace('ADDRESS', address)} --network office")
            elif line.startswith("pychain network create"):
                admin.run(f"{line} --block-time 1")
            elif line.startswith("pychain node"):
                admin.start_node(line)
            elif line != "export PYCHAIN_NETWORK=office":
                admin.run(f"{line} --network office")
    header, *rows = Path("answers.csv").read_text("utf-8-sig").splitlines()
    assert (header, sorted(rows)) == ("key,value", ["muller-jorg,soup", "organiser,rice"])
