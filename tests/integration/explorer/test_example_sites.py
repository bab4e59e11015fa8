"""The ballot's site, the page in docs/reference/javascript.md, and the link that verifies a certificate."""

import re
import shutil
from collections.abc import Iterator
from pathlib import Path

import pytest
from selenium.webdriver.support.expected_conditions import alert_is_present

from pychain.wallet.derivation import account_key
from pychain.wallet.keys import dev_key
from pychain.wallet.mnemonic import mnemonic_of, seed_of
from tests.api.node import address
from tests.api.visitor import ClosedNetworkNode
from tests.integration.explorer.browser import Browser
from tests.integration.explorer.client_page import script_errors
from tests.integration.explorer.phone import LARGE_PHONE

ROOT = Path(__file__).parents[3]
BALLOT, CERTIFICATES = ROOT / "examples" / "ballot", ROOT / "examples" / "certificates"
SECRET = bytes(range(16))
VOTER = account_key(seed_of(mnemonic_of(SECRET)), 0)
HTML_OPTION = "<b>rice</b>"


@pytest.fixture(scope="module")
def node(tmp_path_factory: pytest.TempPathFactory) -> Iterator[ClosedNetworkNode]:
    root = tmp_path_factory.mktemp("examples")
    site = shutil.copytree(BALLOT / "site", root / "site")
    manual = (ROOT / "docs" / "reference" / "javascript.md").read_text("utf-8")
    for name, language in (("manual.html", "html"), ("vote.js", "js")):
        (site / name).write_text(re.findall(rf"```{language}\n(.*?)```", manual, re.DOTALL)[0])
    for file in site.iterdir():
        file.chmod(0o644)
    apps = [str(BALLOT / "ballot.py"), str(CERTIFICATES / "certificates.py")]
    flags = {"web_dir": str(site), "web_views": ["certificates.verify"], "api_open_reads": False}
    with ClosedNetworkNode(root / "node", apps=apps, **flags) as started:
        started.name(voter=VOTER)
        for poll in ("dinner", "lunch"):
            started.call("dev_callapp", "ballot", "open", {"poll": poll, "options": [HTML_OPTION, "soup"]})
            started.call("dev_callapp", "ballot", "admit", {"poll": poll, "voter": address(VOTER)})
        started.generate(1)
        yield started


@pytest.fixture
def phone(chromium: Browser, node: ClosedNetworkNode) -> Iterator[Browser]:
    chromium.base = node.base
    chromium.view(LARGE_PHONE)
    chromium.clear_site_data()
    chromium.driver.execute_cdp_cmd("Network.clearBrowserCookies", {})
    yield chromium
    chromium.driver.get("about:blank")
    assert script_errors(chromium) == []


def vote_for_first_option(phone: Browser) -> None:
    phone.find("section button")[0].click()
    phone.until(lambda: alert_is_present()(phone.driver)).accept()


def test_ballot_site_counts_one_vote_and_shows_options_as_text(phone: Browser, node: ClosedNetworkNode) -> None:
    phone.driver.get(f"{node.base}/site/")
    phone.until(lambda: phone.texts("#message") == ["Open the link on your card to see the polls."])
    phone.driver.get(f"{node.base}/#/key/{SECRET.hex()}")
    phone.until(lambda: phone.texts("#voter") == ["voter"] and phone.find("section"))
    vote_for_first_option(phone)
    phone.until(lambda: "waiting" in phone.texts("#message")[0])
    node.generate(1)
    phone.until(lambda: "counted" in phone.texts("#message")[0] and phone.texts("button")[0] == f"{HTML_OPTION}1")
    phone.driver.refresh()
    phone.until(lambda: phone.texts("section p") == ["You have voted in this poll."])
    vote_for_first_option(phone)
    phone.until(lambda: phone.texts("#message") == ["Not sent: you have no vote in this poll"])


def test_example_page_in_the_manual_casts_a_vote(phone: Browser, node: ClosedNetworkNode) -> None:
    phone.driver.get(f"{node.base}/#/key/{SECRET.hex()}")
    phone.until(lambda: phone.texts("#voter") == ["voter"])
    phone.driver.get(f"{node.base}/site/manual.html")
    phone.until(lambda: phone.texts("output") == ["{}"])
    phone.find("button")[0].click()
    node.process.wait_until(lambda: bool(node.call("getrawmempool")))
    node.generate(1)
    phone.until(lambda: phone.texts("output") == ['{"soup":1}'])


def test_return_visit_leads_to_the_site(phone: Browser, node: ClosedNetworkNode) -> None:
    for url in (f"{node.base}/#/key/{SECRET.hex()}", f"{node.base}/"):
        phone.driver.get(url)
        phone.until(lambda: phone.driver.current_url == f"{node.base}/site/" and phone.texts("#voter") == ["voter"])


def test_outsider_verifies_a_certificate_by_the_link_of_the_readme(phone: Browser, node: ClosedNetworkNode) -> None:
    digest = "ab" * 32
    node.call("dev_callapp", "certificates", "issue", {"digest": digest, "title": "Diploma"})
    node.generate(1)
    (route,) = re.findall(r"/(#/app/\S+)", (CERTIFICATES / "README.md").read_text("utf-8"))
    phone.driver.get(f"{node.base}/{route}".replace("ADDRESS", address(dev_key(0))).replace("DIGEST", digest))
    phone.until(lambda: phone.texts(".stage td")[:1] == ["valid"])
    assert "Diploma" in phone.text
    assert phone.overflow == 0
    node.call("dev_callapp", "certificates", "revoke", {"digest": digest, "reason": "plagiarism"})
    node.generate(1)
    phone.until(lambda: phone.texts(".stage td")[:1] == ["revoked"])
