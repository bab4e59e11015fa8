"""A person who pays and sends forms in either browser, over a bad link, and the record of that on the chain."""

import json
from collections.abc import Callable
from pathlib import Path
from typing import Any

from pychain.base.units import COIN
from pychain.wallet.derivation import account_key
from pychain.wallet.keys import PrivateKey
from pychain.wallet.mnemonic import mnemonic_of, seed_of
from tests.api.node import ApiNode, address
from tests.daemon.process import TIMEOUT_S
from tests.integration.explorer.bad_link import BadLink
from tests.integration.explorer.browser import Browser
from tests.integration.explorer.firefox import Firefox
from tests.support.waiting import wait_until

GUESTBOOK = Path(__file__).with_name("guestbook.py")
EQUAL_QUESTION = "You have sent the same already"
SUBMISSION = b"sendnewtransaction"
FORM = "/app/guestbook/rate?dataset=tea&negate=false"
DOUBLE_TAP_MS = 200
_FIND_JS = """
    const [text] = arguments;
    const isIt = (each) => each.textContent === text && each.offsetParent !== null && !each.disabled;
    const control = [...document.querySelectorAll("button, a")].find(isIt);
    if (!control) return null;
    control.scrollIntoView({ block: "nearest", behavior: "instant" });
    const { x, y, width, height } = control.getBoundingClientRect();
    const point = [Math.round(x + width / 2), Math.round(y + height / 2)];
    return control.contains(document.elementFromPoint(...point)) ? point : null;
"""
_FILL_JS = """
    const field = document.querySelector(arguments[0]);
    if (field === null) return false;
    field.value = arguments[1];
    for (const kind of ["input", "change"]) field.dispatchEvent(new Event(kind, { bubbles: true }));
    return true;
"""


class Participant:
    """The owner of a card with 100 coins, who always pays the same `payee` and sends the form `FORM`."""

    def __init__(self, browser: Browser | Firefox, node: ApiNode, link: BadLink, secret: bytes) -> None:
        self.browser = browser
        self.node = node
        self.link = link
        self.secret = secret
        self.key = account_key(seed_of(mnemonic_of(secret)), 0)
        self.address = address(self.key)
        self.payee = address(PrivateKey(secret * 2))
        self.typed_payee = self.payee
        node.call("dev_fund", self.address, 100 * COIN)

    # --- the browser

    def scan_card(self) -> None:
        self.browser.get(f"{self.link.base}/#/key/{self.secret.hex()}")
        self.wait_for_text("What you can do")

    def open(self, route: str) -> None:
        self.browser.get(f"{self.link.base}/#{route}")

    def until[Result](self, condition: Callable[[], Result]) -> Result:
        return wait_until(condition, lambda: self.text, TIMEOUT_S, longest_pause_s=0.05)

    @property
    def text(self) -> str:
        return str(self.browser.js("return document.body?.innerText ?? ''"))

    def wait_for_text(self, text: str) -> None:
        self.until(lambda: text in self.text)

    @property
    def states(self) -> list[str]:
        """The states that the tray shows, the newest first."""
        return list(self.browser.js("return [...document.querySelectorAll('#orders .badge')].map(e => e.textContent)"))

    def wait_for_states(self, *states: str) -> None:
        self.until(lambda: self.states == list(states))

    def find(self, text: str) -> list[int] | None:
        """Returns the position of the button or link with this text, if a tap would reach it now."""
        point: list[int] | None = self.browser.js(_FIND_JS, text)
        return point

    def tap(self, text: str, *, again_after_ms: int | None = None) -> list[int]:
        """Tap a control as soon as it can be reached, and perhaps the same place again. Returns that place."""
        point = self.until(lambda: self.find(text))
        assert point is not None
        self.tap_at(point, again_after_ms)
        return point

    def tap_at(self, point: list[int], again_after_ms: int | None = None) -> None:
        move: dict[str, Any] = {"type": "pointerMove", "x": point[0], "y": point[1], "duration": 0}
        once = [move, {"type": "pointerDown", "button": 0}, {"type": "pointerUp", "button": 0}]
        again = [] if again_after_ms is None else [{"type": "pause", "duration": again_after_ms}, *once]
        self.browser.perform(once + again)

    def fill(self, selector: str, text: str) -> None:
        self.until(lambda: self.browser.js(_FILL_JS, selector, text))

    def fill_payment(self, coins: int, memo: str = "") -> None:
        for name, text in (("to", self.typed_payee), ("amount", str(coins)), ("memo", memo)):
            self.fill(f"[name={name}]", text)

    def pay(self, coins: int) -> None:
        self.fill_payment(coins)
        self.tap("Pay")
        self.tap("Confirm and send")

    def fill_form(self, score: int) -> None:
        self.fill("[data-parameter=score]", str(score))

    def send_form(self, score: int) -> None:
        self.fill_form(score)
        self.tap("Send")

    def age_orders(self, seconds: int) -> None:
        """Leave the page, and make the stored orders older."""
        self.browser.get(f"{self.link.base}/favicon.svg")
        script = """
            const age = (order) => ({ ...order, changedMs: order.changedMs - 1000 * arguments[0] });
            const { transact } = await import("/js/database.js");
            await transact((stored, store) => stored.forEach((order) => store.put(age(order))));
        """
        self.browser.js(script, seconds)

    # --- the chain

    @property
    def sent_transfers(self) -> set[str]:
        """The different transfers that the browser has submitted."""
        bodies = [each.partition(b"\r\n\r\n")[2] for each in self.link.requests if SUBMISSION in each]
        return {json.loads(body)["params"]["hex"] for body in bodies}

    def wait_for_transfers(self, count: int) -> None:
        """Wait until the node has at least this many transfers of the account, pending or mined."""
        self.until(lambda: self.node.call("getaccount", self.address)["pending_sequence"] >= count)

    def mine_payments(self) -> int:
        """Mine a block, and return the coins that the payee has received."""
        self.node.generate(1)
        return int(self.node.call("getaccount", self.payee)["balance"] // COIN)

    def mine_calls(self) -> list[int]:
        """Mine a block, and return the scores of the account's successful calls in ascending order."""
        self.node.generate(1)
        self.node.call("getapprows", "guestbook", "scores")  # This waits until the block is executed.
        receipts = self.node.call("listappreceipts", "guestbook")["receipts"]
        done = [each for each in receipts if each["sender"] == self.address and each["status"] == "done"]
        return sorted(each["arguments"]["score"] for each in done)
