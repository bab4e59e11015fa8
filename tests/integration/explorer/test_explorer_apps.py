"""The pages of applications, and calls in lists. All texts from the chain are shown as text."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

import pytest
from selenium.webdriver.support.ui import Select

from pychain.wallet.keys import dev_key
from pychain.wallet.payment import Payment, sign_transfer
from tests.api.node import SPEC, ApiNode, address
from tests.integration.explorer.browser import DESKTOP, PHONE, SMALL_PHONE, Browser, same_document
from tests.integration.explorer.test_explorer_hostile import HOSTILE, assert_unharmed
from tests.integration.explorer.test_explorer_pages import facts
from tests.integration.explorer.test_explorer_screens import UNNAMED

GUESTBOOK = Path(__file__).with_name("guestbook.py")
LARGEST = 2**63 - 1


@pytest.fixture(scope="module")
def node(tmp_path_factory: pytest.TempPathFactory) -> Iterator[ApiNode]:
    with ApiNode(tmp_path_factory.mktemp("explorer") / "node", apps=[str(GUESTBOOK)]) as api_node:
        yield api_node


def sign(node: ApiNode, title: str, text: str) -> str:
    txid: str = node.call("dev_callapp", "guestbook", "sign", {"title": title, "text": text})
    return txid


def fill(browser: Browser, name: str, **texts: str) -> str:
    """Type into the form of an action or view, and return the selector of its list item."""
    item = f".forms li[data-key={name}]"
    for parameter, text in texts.items():
        field = browser.one(f"{item} [data-parameter={parameter}]")
        field.clear()
        field.send_keys(text)
    return item


def submit(browser: Browser, item: str) -> None:
    browser.one(f"{item} form button").click()


def test_form_sends_a_call_and_shows_its_receipt(node: ApiNode, browser: Browser) -> None:
    browser.open()
    browser.until(lambda: browser.one("#tabs [data-view=apps]").is_displayed())
    browser.one("#tabs [data-view=apps]").click()
    browser.one("main a[href='#/app/guestbook']").click()
    with same_document(browser):
        item = fill(browser, "sign", title="first", text="hello", tags="[oops")
        submit(browser, item)
        browser.says("Not sent: tags must be JSON")
        fill(browser, "sign", tags='["a", "b"]')
        Select(browser.one(f"{item} [data-sender]")).select_by_value("3")
        submit(browser, item)
        browser.until(lambda: browser.texts(f"{item} .badge") == ["pending"])
        browser.one(f"{item} .outcome button").click()
        browser.until(lambda: browser.texts(f"{item} .badge") == ["done"])
        row = ["first", address(dev_key(3)), "hello", '["a", "b"]']
        browser.until(lambda: browser.texts("table[aria-label=entries] td") == row)
        submit(browser, item)  # The form has kept its texts.
        browser.one(f"{item} .outcome button").click()
        browser.until(lambda: browser.texts("table[aria-label=Receipts] .badge") == ["refused", "done"])
        assert browser.texts(f"{item} .outcome .memo") == ["first exists already"]
        view = fill(browser, "read", title="first")
        submit(browser, view)
        browser.until(lambda: browser.texts(f"{view} .outcome") == ['"hello"'])


def test_integers_keep_all_64_bits(node: ApiNode, browser: Browser) -> None:
    browser.open("/app/guestbook")
    item = fill(browser, "rate", dataset="big", score=str(LARGEST))
    Select(browser.one(f"{item} [data-parameter=negate]")).select_by_visible_text("true")
    submit(browser, item)
    browser.one(f"{item} .outcome button").click()
    browser.until(lambda: browser.texts("table[aria-label=scores] td") == ["big", address(dev_key(0)), str(-LARGEST)])
    browser.says(f"score={LARGEST}")


def test_failed_call_shows_its_traceback(node: ApiNode, browser: Browser) -> None:
    txid = node.call("dev_callapp", "guestbook", "rate", {"dataset": "low", "score": -LARGEST - 1, "negate": True})
    node.generate(1)
    (frame,) = node.call("getappreceipt", "guestbook", txid)["traceback"]
    browser.open(f"/tx/{txid}")
    browser.until(lambda: facts(browser).get("Traceback") == frame)


def test_hostile_texts_are_text_on_every_page(node: ApiNode, browser: Browser) -> None:
    texts = [*HOSTILE, "abc\u202edef", "w" * 200]
    done = [sign(node, text, text) for text in texts]
    refused = sign(node, HOSTILE[1], "")
    browser.open("/mempool")
    browser.until(lambda: len(browser.find("td .call")) == len(done) + 1)
    assert_unharmed(browser)
    (block,) = node.generate(1)
    pages = {
        "/app/guestbook?table=entries": "abc\\u{202e}def",
        "/app/guestbook?receipts": f"{HOSTILE[1]} exists already",
        "/app/guestbook": "show all",
        f"/tx/{refused}": f"{HOSTILE[1]} exists already",
        f"/tx/{done[0]}": HOSTILE[0],
        f"/block/{block}": "refused",
        f"/account/{address(dev_key(0))}": "refused",
        "/": "refused",
    }
    for route, text in pages.items():
        browser.open(route)
        browser.says(text)
        assert "\u202e" not in browser.text
        assert_unharmed(browser)
        assert browser.js(UNNAMED) == []
        for screen in (SMALL_PHONE, PHONE, DESKTOP):
            browser.view(screen)
            browser.until(lambda: browser.overflow <= 0)
    browser.go("/app/guestbook?table=entries")
    browser.until(lambda: set(HOSTILE) <= set(browser.texts("td[data-label=text]")))


def test_only_real_calls_are_decoded(node: ApiNode, browser: Browser) -> None:
    def send(memo: bytes, amount: int = 0) -> str:
        key = dev_key(5)
        sequence = node.call("getaccount", address(key))["pending_sequence"]
        transfer = sign_transfer(key, SPEC.genesis_hash, sequence, Payment(key.public_key, amount, 0, memo))
        txid: str = node.call("sendrawtransaction", transfer.raw.hex())
        return txid

    malformed, foreign = send(b"app:guestbook.<b>\xff"), send(b'app:other.go {"__proto__":1}')
    payment = send(b'app:guestbook.sign {"text":"","title":"paid"}', amount=1)
    node.generate(1)
    browser.open(f"/tx/{malformed}")
    browser.until(lambda: facts(browser).get("Reason", "").startswith("bad-call"))
    browser.go(f"/tx/{foreign}")
    browser.says("this node does not run this application")
    assert facts(browser)["Arguments"] == "__proto__ = 1"
    browser.go(f"/tx/{payment}")
    browser.until(lambda: browser.texts("h1") == ["Transfer"])


STALLING = """
from pychain.apps import Application, Transaction, action

class Stalling(Application):
    name = "stalling"

    @action
    def stall(self, tx: Transaction) -> None:
        raise OSError("<b>disk</b>")
"""


def test_stalled_application_shows_its_error_and_no_stale_tables(chromium: Browser, tmp_path: Path) -> None:
    """This does not use the fixture `browser`, because the console logs the responses with status 503."""
    (tmp_path / "stalling.py").write_text(STALLING)
    with ApiNode(tmp_path / "node", apps=[str(tmp_path / "stalling.py")]) as node:
        chromium.base = node.base
        chromium.open("/app/stalling")
        chromium.says("No call has been mined yet")
        txid = node.call("dev_callapp", "stalling", "stall", {})
        node.generate(1)
        chromium.says("The application is stalled")
        assert txid in chromium.texts(".warning")[0]
        chromium.go(f"/tx/{txid}")
        chromium.until(lambda: facts(chromium).get("Status", "").startswith("unknown"))
        assert_unharmed(chromium)
        chromium.driver.get("about:blank")
    chromium.forget()
