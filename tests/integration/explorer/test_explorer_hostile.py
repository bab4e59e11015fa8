"""Hostile text from the chain is displayed as text, and is never executed."""

import re

import pytest
from selenium.common.exceptions import NoAlertPresentException

from pychain.wallet.keys import dev_key
from pychain.wallet.payment import Payment, sign_transfer
from tests.api.node import SPEC, ApiNode, address
from tests.integration.explorer.browser import Browser

XSS_PAYLOADS = (
    "<script>window.struck = 1; alert(1)</script>",
    "<img src=x onerror='window.struck = 1'>",
    "<svg/onload=alert(1)>",
    "<a href='javascript:alert(1)'>click</a>",
    '"><iframe srcdoc="<script>parent.struck = 1</script>"></iframe>',
    "<style>*{display:none}</style>",
    "javascript:alert(document.domain)",
    "${alert(1)} {{constructor.constructor('alert(1)')()}}",
    "&lt;b&gt; &amp;",
)
UNPRINTABLE_MEMOS = (b"\xff\xfe", b"\x00", "abc\u202edef".encode(), b"a\x1bb", "\u2066x".encode(), b"   ")
"""Memos that are not UTF-8, or that have invisible or bidirectional control characters."""
SCOTLAND = "\U0001f3f4\U000e0067\U000e0062\U000e0073\U000e0063\U000e0074\U000e007f"
PRINTABLE_MEMOS = ("naïve café", "two\nlines", "支払い", "مرحبا", "👩‍🚀 ok", "a" * 512, "תודה!\u200f", SCOTLAND)


OWN_LINK = re.compile(r"#.*|docs|openapi\.json|api/v1/[\w/]+")
"""Links to pages of the explorer, and to the node's resources."""


def send_memo(node: ApiNode, memo: bytes) -> str:
    """Submit a transfer with this memo, and return its txid."""
    key = dev_key(0)
    sequence = node.call("getaccount", address(key))["pending_sequence"]
    transfer = sign_transfer(
        key, SPEC.genesis_hash, sequence, Payment(dev_key(1).public_key, amount=1, fee=0, memo=memo)
    )
    txid: str = node.call("sendrawtransaction", transfer.raw.hex())
    return txid


def assert_no_injection(browser: Browser) -> None:
    """Asserts that no payload has run, added an element, or added a link to another site."""
    with pytest.raises(NoAlertPresentException):
        _ = browser.driver.switch_to.alert
    assert browser.js("return window.struck ?? null") is None
    assert browser.find("main :is(script, iframe, style, object, embed, link, img:not([src^='api/v1/account/']))") == []
    hrefs = browser.js("return [...document.body.querySelectorAll('[href]')].map(each => each.getAttribute('href'))")
    assert all(OWN_LINK.fullmatch(href) for href in hrefs)


def test_hostile_memos_are_text(node: ApiNode, browser: Browser) -> None:
    txids = {memo: send_memo(node, memo.encode()) for memo in XSS_PAYLOADS}
    node.generate(1)
    browser.visit("/")
    for memo, txid in txids.items():
        browser.go(f"/tx/{txid}")
        browser.until(lambda memo=memo: browser.texts("dd > .memo") == [memo])
        assert_no_injection(browser)
    browser.go(f"/account/{address(dev_key(1))}")
    browser.until(lambda: sorted(browser.texts("td .clipped")) == sorted(XSS_PAYLOADS))
    assert_no_injection(browser)


def test_unprintable_memos_are_shown_as_hex(node: ApiNode, browser: Browser) -> None:
    browser.visit("/")
    for memo in UNPRINTABLE_MEMOS:
        browser.go(f"/tx/{send_memo(node, memo)}")
        browser.until(lambda memo=memo: any(text.startswith(memo.hex()) for text in browser.texts("dd > .memo.hex")))
    for text in PRINTABLE_MEMOS:
        browser.go(f"/tx/{send_memo(node, text.encode())}")
        browser.until(lambda text=text: browser.texts("dd > .memo:not(.hex)") == [text])
        assert browser.overflow == 0


@pytest.mark.parametrize("route", ["/search?q=", "/block/", "/account/", "/"])
def test_hostile_routes_are_shown_as_text(node: ApiNode, chromium: Browser, route: str) -> None:
    """This does not use the fixture `browser`, because the error responses appear as console errors."""
    chromium.base = node.base
    chromium.visit("/")
    chromium.js("location.hash = arguments[0] + encodeURIComponent(arguments[1])", f"#{route}", XSS_PAYLOADS[1])
    chromium.until(lambda: chromium.find("main .empty"))
    assert_no_injection(chromium)


def test_trusted_types_block_markup_from_strings(node: ApiNode, chromium: Browser) -> None:
    """The policy requires Trusted Types and defines none, so even a bug in the explorer cannot inject markup. This does
    not use the fixture `browser`, because the violations appear as console errors.
    """
    chromium.base = node.base
    chromium.visit("/")
    for attempt in ("main.innerHTML = text", "main.insertAdjacentHTML('beforeend', text)", "document.write(text)"):
        script = f"const main = document.body, text = '1'; try {{ {attempt} }} catch (error) {{ return error.name }}"
        assert chromium.js(script) == "TypeError"
    chromium.console_messages()  # The next test shares the browser, and must not find these errors.
