"""One intention gives one payment or call, whatever the link, the finger and the tabs do. The chain is the judge."""

import secrets
import time
from collections.abc import Iterator
from pathlib import Path

import pytest

from pychain.base.units import COIN
from pychain.chain.transaction import decode_transfer
from pychain.wallet.keys import PrivateKey, dev_key
from pychain.wallet.payment import Payment, sign_transfer
from tests.api.node import SPEC, ApiNode
from tests.api.visitor import TEXT
from tests.cli.run import Shell
from tests.integration.explorer.bad_link import PROXY_ERRORS, Fault, bad_link
from tests.integration.explorer.browser import Browser, Screen
from tests.integration.explorer.client_page import script_errors
from tests.integration.explorer.firefox import Firefox, firefox
from tests.integration.explorer.participant import (
    DOUBLE_TAP_MS,
    EQUAL_QUESTION,
    FORM,
    GUESTBOOK,
    SUBMISSION,
    Participant,
)
from tests.support.releases import extract_release

CHROMIUM = pytest.param("chromium", marks=pytest.mark.needs("chromium", "chromedriver"))
FIREFOX = pytest.param("firefox", marks=pytest.mark.needs("firefox-esr"))

pytestmark = pytest.mark.foreign
in_chromium = pytest.mark.parametrize("anna", [CHROMIUM], indirect=True)
in_both_browsers = pytest.mark.parametrize("anna", [CHROMIUM, FIREFOX], indirect=True)


@pytest.fixture(scope="module")
def node(tmp_path_factory: pytest.TempPathFactory) -> Iterator[ApiNode]:
    directory = tmp_path_factory.mktemp("orders") / "node"
    with ApiNode(directory, web=True, apps=[str(GUESTBOOK)], api_allowed_hosts=["*.test"]) as started:
        yield started


@pytest.fixture(scope="module")
def chromium_phone() -> Iterator[Browser]:
    with Browser() as started:
        yield started


@pytest.fixture(scope="module")
def firefox_phone(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Firefox]:
    with firefox(tmp_path_factory.mktemp("firefox") / "profile") as started:
        yield started


@pytest.fixture
def anna(request: pytest.FixtureRequest, node: ApiNode) -> Iterator[Participant]:
    """A participant with a new card, who looks at her wallet."""
    browser = request.getfixturevalue(f"{request.param}_phone")
    with bad_link(node.base) as link:
        if isinstance(browser, Browser):
            browser.base = link.base
            browser.view(Screen(390, 720, mobile=True))
            browser.clear_site_data()
        else:  # An earlier test may have had this port.
            browser.get(f"{link.base}/favicon.svg")
            browser.js("localStorage.clear()")
        person = Participant(browser, node, link, secrets.token_bytes(16))
        person.scan_card()
        person.open("/wallet")
        yield person
        browser.close_other_tabs()
        browser.get("about:blank")
    node.call("dev_automine", "off")
    node.generate(1)
    if isinstance(browser, Browser):
        assert script_errors(browser) == []


def sign_again(anna: Participant, *, extra_fee: int = 0, coins: int | None = None) -> str:
    """Returns a transfer with the sequence of the only one that the browser has sent, as another device signs it."""
    (sent,) = [decode_transfer(bytes.fromhex(each)) for each in anna.sent_transfers]
    payment = Payment(sent.recipient, sent.amount if coins is None else coins * COIN, sent.fee + extra_fee, sent.memo)
    return sign_transfer(anna.key, SPEC.genesis_hash, sent.sequence, payment).raw.hex()


# --- other pages and reloads


@in_both_browsers
@pytest.mark.parametrize("leaving", ["other page", "reload"])
def test_silent_payment_stays_in_view_and_an_equal_one_needs_a_second_confirmation(
    anna: Participant, leaving: str
) -> None:
    anna.link.fail(Fault.HOLD_REQUEST, SUBMISSION)
    anna.pay(7)
    anna.until(lambda: anna.link.faulted)
    if leaving == "reload":
        anna.browser.reload()
    else:
        anna.tap("History")
        anna.until(lambda: "Amount in coins" not in anna.text)
        anna.browser.js("history.back()")
    anna.wait_for_states("sending")

    anna.pay(7)
    anna.tap("Do not send")
    anna.link.heal()
    anna.wait_for_states("pending")

    assert (anna.mine_payments(), len(anna.sent_transfers)) == (7, 1)
    anna.wait_for_states("done")
    anna.browser.reload()
    anna.wait_for_text("Sent 7 coins to")
    anna.tap("OK")
    anna.wait_for_states()


@in_both_browsers
def test_equal_payment_is_made_after_the_second_confirmation(anna: Participant) -> None:
    anna.link.fail(Fault.CUT_ANSWER, SUBMISSION)
    anna.pay(1)
    anna.wait_for_transfers(1)
    anna.browser.reload()

    anna.pay(1)
    anna.tap("Send it twice", again_after_ms=DOUBLE_TAP_MS)
    anna.wait_for_transfers(2)

    # No submission was ever answered, but the page finds out what became of them.
    assert anna.mine_payments() == 2
    anna.wait_for_states("done", "done")
    assert "Sent 1 coin to" in anna.text


@in_chromium
@pytest.mark.parametrize("lost", [SUBMISSION, b"testappcall"], ids=["signed", "unsigned"])
def test_lost_call_survives_another_page_and_a_reload(anna: Participant, lost: bytes) -> None:
    anna.open(FORM)
    anna.link.fail(Fault.CUT_REQUEST, lost)
    anna.send_form(5)
    anna.until(lambda: anna.link.faulted)
    anna.open("/wallet")
    anna.wait_for_text("Amount in coins")
    anna.browser.js("history.back()")

    anna.send_form(5)
    anna.tap("Do not send")
    anna.browser.reload()
    anna.wait_for_states("sending")
    anna.link.heal()
    anna.wait_for_states("pending")
    anna.browser.reload()
    anna.wait_for_states("pending")

    assert anna.mine_calls() == [5]
    anna.wait_for_states("done")


@in_chromium
def test_message_stays_text_in_the_tray(anna: Participant) -> None:
    anna.fill_payment(1, "<img src=x>")
    anna.tap("Pay")
    anna.tap("Confirm and send")
    anna.wait_for_states("pending")
    assert "<img src=x>" in anna.browser.js("return document.querySelector('#orders').textContent")


# --- second taps


@in_both_browsers
def test_second_tap_on_a_slow_link_brings_no_second_question(anna: Participant) -> None:
    anna.fill_payment(7)
    anna.link.delay_s = 1
    anna.tap("Pay", again_after_ms=1_400)
    questions = 0
    while "Sent 7 coins" not in anna.text:
        anna.until(lambda: "Sent 7 coins" in anna.text or anna.find("Confirm and send"))
        if point := anna.find("Confirm and send"):
            anna.tap_at(point)
            questions += 1

    assert (questions, anna.mine_payments()) == (1, 7)


@in_both_browsers
@pytest.mark.parametrize("automine", ["off", "transaction"])
@pytest.mark.parametrize("target", ["document.elementFromPoint(x, y)", "send"], ids=["finger", "key"])
def test_second_tap_on_send_right_after_the_answer_makes_no_call(anna: Participant, automine: str, target: str) -> None:
    anna.node.call("dev_automine", automine)
    anna.open(FORM)
    anna.fill_form(5)
    anna.browser.js("document.querySelector('main .primary').scrollIntoView({ block: 'center', behavior: 'instant' })")
    point = anna.until(lambda: anna.find("Send"))
    assert point is not None
    # A real second tap would come before the answer if the machine is busy.
    script = f"""
        const [x, y] = arguments, send = document.elementFromPoint(x, y);
        const observer = new MutationObserver(() => {{
          if (send.disabled) return;
          observer.disconnect();
          {target}.click();
          window.hasTappedTwice = true;
        }});
        observer.observe(send, {{ attributeFilter: ["disabled"] }});
    """
    anna.browser.js(script, *point)

    anna.tap_at(point)
    anna.until(lambda: anna.browser.js("return window.hasTappedTwice"))
    anna.until(lambda: anna.find("Send") or EQUAL_QUESTION in anna.text)

    assert (anna.mine_calls(), EQUAL_QUESTION in anna.text) == ([5], False)


@in_both_browsers
def test_double_click_on_fund_pays_once(anna: Participant) -> None:
    anna.open("/")
    anna.fill(".controls [name=address]", anna.payee)
    anna.tap("Fund", again_after_ms=DOUBLE_TAP_MS)
    anna.wait_for_text("Sent 100 coins")
    anna.until(lambda: anna.find("Fund"))

    assert anna.mine_payments() == 100


@in_chromium
def test_funding_whose_answers_are_lost_pays_once(anna: Participant) -> None:
    anna.open("/")
    anna.fill(".controls [name=address]", anna.payee)
    anna.link.fail(Fault.CUT_ANSWER, b"dev_fund")
    anna.tap("Fund")
    anna.until(lambda: anna.link.faulted)
    anna.browser.reload()
    anna.link.heal()

    anna.until(lambda: anna.node.call("getaccount", anna.payee)["balance"])
    anna.wait_for_states("done")
    assert anna.mine_payments() == 100


@in_chromium
def test_call_of_a_development_key_whose_answers_are_lost_is_made_once(anna: Participant) -> None:
    anna.open(FORM)
    anna.fill_form(5)
    anna.fill("[data-sender]", "3")
    anna.link.fail(Fault.CUT_ANSWER, b"dev_callapp")
    anna.tap("Send")
    anna.until(lambda: anna.link.faulted)
    anna.browser.reload()
    anna.link.heal()

    anna.wait_for_states("pending")
    assert len(anna.node.call("getrawmempool")) == 1


@in_chromium
def test_details_of_a_payment_say_one_coin(anna: Participant) -> None:
    anna.pay(1)
    anna.tap("Details")
    assert anna.until(lambda: anna.browser.js("return document.querySelector('.amount')?.textContent")) == "1 coin"


@in_both_browsers
def test_second_tap_on_a_confirmation_lands_on_no_other_control(anna: Participant) -> None:
    anna.fill_payment(7, "for the bus")
    anna.tap("Pay")
    point = anna.until(lambda: anna.find("Confirm and send"))
    assert point is not None
    # Whether the shrinking page moves a link under the finger depends on the screen, so the test puts one there.
    # A real second tap would come too late if the machine is busy.
    script = """
        const [x, y] = arguments;
        const link = [...document.querySelectorAll("a")].find((each) => each.textContent === "History");
        const tapAgain = () => {
          Object.assign(link.style, { position: "fixed", left: `${x - 10}px`, top: `${y - 10}px` });
          document.elementFromPoint(x, y).click();
        };
        addEventListener("click", tapAgain, { once: true });
    """
    anna.browser.js(script, *point)

    anna.tap_at(point)
    anna.wait_for_transfers(1)

    assert (anna.browser.js("return location.hash"), anna.mine_payments()) == ("#/wallet", 7)


@in_chromium
def test_no_tap_beside_the_payment_form_or_on_one_spot_shows_or_forgets_the_words(anna: Participant) -> None:
    anna.wait_for_text("Amount in coins")
    assert anna.browser.js("return [...document.querySelectorAll('main .button')].map(e => e.textContent)") == [
        "Copy the address",
        "Pay",
    ]

    anna.tap("your key")
    for label in ("Show recovery phrase", "Forget this key"):
        anna.tap(label, again_after_ms=1_100)
        anna.until(lambda: anna.find("Cancel"))
        assert anna.browser.js("return [document.querySelector('.phrase'), 'pychain.key' in localStorage]") == [
            None,
            True,
        ]


@in_chromium
def test_each_quick_click_on_mine_counts(anna: Participant) -> None:
    anna.open("/")
    height = anna.node.call("getblockcount")
    point = anna.until(lambda: anna.find("Mine a block"))
    assert point is not None
    # Real clicks would be far apart if the machine is busy.
    script = """
        const [clientX, clientY] = arguments;
        for (let click = 0; click < 8; click += 1) {
          const event = new MouseEvent("click", { bubbles: true, detail: 1, clientX, clientY });
          document.elementFromPoint(clientX, clientY).dispatchEvent(event);
          await new Promise((resolve) => setTimeout(resolve, 300));
        }
    """

    anna.browser.js(script, *point)

    anna.until(lambda: anna.node.call("getblockcount") == height + 8)


@in_chromium
def test_ignored_taps_do_not_keep_a_button_from_working(anna: Participant) -> None:
    anna.wait_for_text("Amount in coins")
    script = """
        const button = document.querySelector("#theme");
        let counted = 0;
        button.addEventListener("click", () => (counted += 1));
        for (let tap = 0; tap < 8; tap += 1) {
          button.click();
          await new Promise((resolve) => setTimeout(resolve, 500));
        }
        return counted;
    """
    assert anna.browser.js(script) >= 4


@in_chromium
def test_confirmation_that_appears_late_under_the_finger_is_not_tapped(anna: Participant) -> None:
    anna.fill_payment(7)
    anna.link.fail(Fault.HOLD_ANSWER, b"/status")
    point = anna.tap("Pay")
    script = """
        const [x, y] = arguments;
        window.underFinger = new Promise((resolve) => new MutationObserver(() => {
          const confirm = document.querySelector(".question .primary");
          if (!confirm) return;
          Object.assign(confirm.style, { position: "fixed", left: `${x - 20}px`, top: `${y - 20}px` });
          requestAnimationFrame(() => resolve(document.elementFromPoint(x, y).textContent));
        }).observe(document.body, { childList: true, subtree: true }));
    """
    anna.browser.js(script, *point)
    anna.until(lambda: anna.browser.js("return !document.querySelector('.tap-cover')"))

    anna.link.heal()

    assert anna.browser.js("return underFinger") == ""


# --- tabs


@in_both_browsers
def test_second_tab_shows_the_payment_and_finishes_it(anna: Participant) -> None:
    anna.link.fail(Fault.CUT_REQUEST, SUBMISSION)
    anna.pay(7)
    anna.until(lambda: anna.link.faulted)
    anna.browser.open_tab()
    anna.open("/wallet")

    anna.pay(7)
    anna.tap("Do not send")
    anna.browser.close_other_tabs()
    anna.link.heal()
    anna.wait_for_states("pending")

    assert (anna.mine_payments(), len(anna.sent_transfers)) == (7, 1)


@in_both_browsers
@pytest.mark.parametrize(("other_coins", "paid"), [(7, 7), (8, 15)], ids=["equal", "different"])
def test_two_tabs_confirm_at_the_same_moment(anna: Participant, other_coins: int, paid: int) -> None:
    confirm_at_signal = """
        window.signal = new BroadcastChannel("test");
        signal.onmessage = () => document.querySelector(".question .primary").click();
    """
    for coins in (7, other_coins):
        anna.browser.open_tab()
        anna.open("/wallet")
        anna.fill_payment(coins)
        anna.tap("Pay")
        anna.until(lambda: anna.find("Confirm and send"))
        anna.browser.js(confirm_at_signal)
    anna.link.delay_s = 0.2

    anna.browser.js("new BroadcastChannel('test').postMessage(null)")

    count = len({7, other_coins})
    anna.wait_for_states(*["pending"] * count)
    assert (anna.mine_payments(), len(anna.sent_transfers)) == (paid, count)


@in_both_browsers
@pytest.mark.parametrize("hidden_s", [0, pytest.param(130, marks=pytest.mark.long)])
def test_hidden_tab_pays_once_and_shows_the_outcome_when_it_returns(anna: Participant, hidden_s: int) -> None:
    """The long case outlasts the tab's event stream, and every time limit of a payment."""
    anna.browser.js("document.addEventListener('visibilitychange', () => (window.wasHidden ||= document.hidden))")
    anna.link.fail(Fault.CUT_REQUEST, SUBMISSION)
    anna.pay(7)
    anna.until(lambda: anna.link.faulted)

    wallet = anna.browser.open_tab()
    time.sleep(hidden_s)
    anna.link.heal()
    anna.wait_for_transfers(1)
    anna.node.generate(1)
    anna.browser.switch_to(wallet)

    anna.wait_for_states("done")
    assert (anna.browser.js("return window.wasHidden"), anna.mine_payments()) == (True, 7)


# --- phones


@in_chromium
@pytest.mark.parametrize("is_mined", [False, True], ids=["pending", "mined"])
@pytest.mark.parametrize("extra_fee", [0, 500], ids=["same bytes", "other fee"])
def test_equal_payment_of_another_phone_is_reported_and_not_advised_again(
    anna: Participant, is_mined: bool, extra_fee: int
) -> None:
    anna.link.fail(Fault.HOLD_REQUEST, SUBMISSION)
    anna.pay(7)
    anna.until(lambda: anna.link.faulted)
    anna.node.call("sendnewtransaction", hex=sign_again(anna, extra_fee=extra_fee), idempotency_key=anna.address)
    if is_mined:
        anna.node.generate(1)

    anna.link.heal()

    anna.wait_for_text(f"An equal payment from another device {'has arrived' if is_mined else 'is on its way'}")
    assert anna.mine_payments() == 7
    anna.wait_for_states("done")


@in_chromium
def test_other_payment_of_another_phone_is_not_taken_for_ones_own(anna: Participant) -> None:
    anna.link.fail(Fault.HOLD_REQUEST, SUBMISSION)
    anna.pay(7)
    anna.until(lambda: anna.link.faulted)
    anna.node.call("sendrawtransaction", sign_again(anna, coins=3))

    anna.link.heal()

    anna.wait_for_text("Not sent: your account has sent something else at the same time. Look at its history")
    assert anna.mine_payments() == 3


@in_chromium
@pytest.mark.parametrize(("other_coins", "state", "paid"), [(7, "failed", 7), (3, "pending", 10)])
def test_unsigned_payment_is_not_sent_after_an_equal_one_of_another_phone(
    anna: Participant, other_coins: int, state: str, paid: int
) -> None:
    anna.fill_payment(7)
    anna.tap("Pay")
    anna.until(lambda: anna.find("Confirm and send"))
    anna.link.fail(Fault.CUT_REQUEST, b"/api/")
    anna.tap("Confirm and send")
    anna.wait_for_states("sending")
    anna.node.call("sendrawtransaction", anna.node.transfer(anna.key, PrivateKey(anna.secret * 2), other_coins * COIN))

    anna.link.heal()

    anna.until(lambda: anna.states != ["sending"])
    assert (anna.states, anna.mine_payments()) == ([state], paid)


@in_chromium
def test_refused_payment_is_reported_if_an_earlier_attempt_arrives_after_all(anna: Participant) -> None:
    anna.fill_payment(70)
    anna.tap("Pay")
    anna.until(lambda: anna.find("Confirm and send"))
    anna.node.call("sendrawtransaction", anna.node.transfer(anna.key, dev_key(1), 50 * COIN))
    anna.tap("Confirm and send")
    anna.wait_for_text("Not sent: you do not have enough coins")
    anna.node.call("dev_fund", anna.address, 100 * COIN)

    anna.node.call("sendrawtransaction", *anna.sent_transfers)  # as from a slow link, or from another tab

    assert anna.mine_payments() == 70
    anna.wait_for_states("done")


@in_chromium
@pytest.mark.parametrize("kind", ["payment", "call"])
def test_order_follows_a_fee_bump(anna: Participant, kind: str) -> None:
    if kind == "call":
        anna.open(FORM)
        anna.send_form(5)
    else:
        anna.pay(7)
    anna.wait_for_states("pending")

    bump = anna.node.call("sendrawtransaction", sign_again(anna, extra_fee=10_000))
    anna.node.generate(1)

    anna.wait_for_states("done")
    assert anna.browser.js("return document.querySelector('#orders .json').hash") == f"#/tx/{bump}"


# --- time limits


@in_chromium
@pytest.mark.parametrize(("age_s", "state", "paid"), [(29 * 60, "pending", 7), (31 * 60, "failed", 0)])
def test_unsigned_payment_is_sent_for_thirty_minutes(anna: Participant, age_s: int, state: str, paid: int) -> None:
    anna.fill_payment(7)
    anna.tap("Pay")
    anna.until(lambda: anna.find("Confirm and send"))
    anna.link.fail(Fault.CUT_REQUEST, b"/api/")
    anna.tap("Confirm and send")
    anna.wait_for_states("sending")
    anna.age_orders(age_s)
    anna.link.heal()

    anna.open("/wallet")

    anna.until(lambda: anna.states not in ([], ["sending"]))
    assert (anna.states, anna.mine_payments()) == ([state], paid)


@in_chromium
def test_signed_payment_is_unclear_after_thirty_minutes_without_an_answer(anna: Participant) -> None:
    anna.link.fail(Fault.CUT_REQUEST, SUBMISSION)
    anna.pay(7)
    anna.until(lambda: anna.sent_transfers)
    anna.age_orders(31 * 60)
    anna.link.fail(Fault.CUT_REQUEST, b"/tx/")

    anna.open("/wallet")

    anna.wait_for_states("unclear")
    assert "The node has not answered" in anna.text


@in_chromium
@pytest.mark.parametrize(("fault", "state"), [(Fault.CUT_REQUEST, "unclear"), (Fault.CUT_ANSWER, "pending")])
def test_signed_payment_is_not_sent_unasked_days_later(anna: Participant, fault: Fault, state: str) -> None:
    anna.link.choose_fault = lambda request: fault if SUBMISSION in request or b"/tx/" in request else None
    anna.pay(7)
    anna.until(lambda: anna.sent_transfers)
    anna.age_orders(3 * 86_400)
    anna.link.heal()

    anna.open("/wallet")
    anna.until(lambda: anna.states not in ([], ["sending"]))
    assert anna.states == [state]

    if state == "unclear":
        anna.tap("Try again")
        anna.wait_for_states("pending")
    assert anna.mine_payments() == 7


# --- answers that are not the node's


@in_chromium
@pytest.mark.parametrize("fault", PROXY_ERRORS, ids=lambda fault: fault.name)
def test_error_of_a_proxy_changes_no_state(anna: Participant, fault: Fault) -> None:
    def meet_errors(part: bytes) -> None:
        """A repeated request shows that the page has handled the first answer."""
        anna.link.faulted.clear()
        anna.link.fail(fault, part)
        anna.until(lambda: len(anna.link.faulted) >= 2)

    anna.open(FORM)
    anna.link.fail(fault, b"testappcall")
    anna.send_form(5)
    for part in (b"testappcall", SUBMISSION):
        meet_errors(part)
        assert anna.states in (["sending"], ["pending"])
    anna.link.heal()
    anna.wait_for_states("pending")
    anna.link.choose_fault = lambda request: fault if b"/tx/" in request or b"/receipts/" in request else None
    anna.link.faulted.clear()
    anna.until(lambda: len(anna.link.faulted) >= 2)

    assert (anna.states, "<h1>" in anna.text) == (["pending"], False)
    anna.link.heal()
    assert anna.mine_calls() == [5]
    anna.wait_for_states("done")


@in_chromium
def test_finished_orders_are_unclear_after_a_restore(
    anna: Participant, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    backup = str(tmp_path / "node.tar")
    assert Shell(capsys)("backup", backup, "--datadir", str(anna.node.process.datadir)).code == 0
    anna.pay(7)
    anna.wait_for_states("pending")
    anna.open(FORM)
    anna.send_form(5)
    anna.wait_for_states("pending", "pending")
    anna.node.generate(1)
    anna.wait_for_states("done", "done")
    anna.tap("OK")  # The tray puts the answer away.
    anna.wait_for_states("done")
    assert Shell(capsys)("restore", backup, "--datadir", str(tmp_path / "node")).code == 0

    with ApiNode(tmp_path / "node", web=True, apps=[str(GUESTBOOK)]) as restored:
        anna.link.node_port = int(restored.base.rpartition(":")[2])
        anna.link.cut_all()

        anna.wait_for_states("unclear", "unclear")
        assert "has arrived" not in anna.text
        anna.tap("OK")
        anna.wait_for_states("unclear")
        anna.tap("Try again")
        anna.wait_for_states("pending")
        restored.generate(1)
        assert restored.call("getaccount", anna.payee)["balance"] == 7 * COIN


@in_chromium
@pytest.mark.parametrize(("coins", "reason"), [(0, "the amount must be more than 0"), (101, "you do not have enough")])
def test_impossible_payment_is_refused_before_its_confirmation(anna: Participant, coins: int, reason: str) -> None:
    anna.fill_payment(coins)
    anna.tap("Pay")
    anna.wait_for_text(f"Not sent: {reason}")


@in_chromium
def test_dismissed_order_stays_hidden_when_its_state_changes(anna: Participant) -> None:
    anna.open(FORM)
    anna.send_form(5)
    anna.wait_for_states("pending")
    anna.node.call("dev_droptransaction", *anna.node.call("getrawmempool"))
    anna.tap("OK")
    anna.wait_for_states()

    anna.node.call("sendrawtransaction", *anna.sent_transfers)
    anna.node.generate(1)

    anna.wait_for_text("It has arrived")
    assert anna.states == []


@in_chromium
def test_lost_payment_stays_unclear_if_another_attempt_is_refused(anna: Participant) -> None:
    """Another node may still have both payments, so "not sent" would be false."""
    anna.pay(1)
    anna.wait_for_states("pending")
    (first,) = anna.node.call("getrawmempool")
    anna.pay(2)
    anna.wait_for_states("pending", "pending")
    anna.node.call("dev_droptransaction", first)
    anna.wait_for_states("unclear", "unclear")

    anna.tap("Try again")

    anna.wait_for_text("the node lacks something that you sent earlier")
    assert anna.states == ["unclear", "unclear"]


# --- keys, storage and chains


@in_chromium
def test_wallet_recovers_from_failed_logins(anna: Participant) -> None:
    anna.link.fail(Fault.CUT_REQUEST, b"/web/login")
    anna.browser.reload()
    anna.until(lambda: anna.browser.js("return document.querySelector('[data-state=live]') !== null"))
    anna.wait_for_text("Who you are")
    assert "Forget this key" not in anna.text

    anna.link.heal()
    anna.wait_for_text("Amount in coins")


@in_chromium
@pytest.mark.parametrize("method", ["IDBFactory.prototype.open", "IDBObjectStore.prototype.add"])
def test_nothing_is_sent_if_the_storage_is_denied_or_full(anna: Participant, method: str) -> None:
    anna.browser.js(f"{method} = () => {{ throw new DOMException('', 'QuotaExceededError') }}")
    anna.pay(7)

    anna.wait_for_text("Not sent: this browser cannot keep track of what you send.")
    assert anna.sent_transfers == set()


@in_chromium
def test_payments_go_on_after_the_browser_has_lost_its_storage_process(anna: Participant) -> None:
    """WebKit then refuses each `open` of that document. The second loss hits the frame that the page has turned to."""
    script = """
        (document.querySelector("iframe")?.contentWindow ?? window).IDBFactory.prototype.open = () => {
          const request = { error: new DOMException("Connection to Indexed Database server lost", "UnknownError") };
          setTimeout(() => request.onerror());
          return request;
        };
    """
    for coins, paid in ((1, 1), (2, 3)):
        anna.pay(coins)
        anna.wait_for_states("pending")
        anna.browser.js(script)

        assert anna.mine_payments() == paid
        anna.wait_for_states("done")


@in_chromium
@pytest.mark.parametrize("release", ["0.19", "0.20"])
def test_key_and_orders_that_a_release_has_stored_go_on(
    anna: Participant, tmp_path_factory: pytest.TempPathFactory, release: str
) -> None:
    assert isinstance(anna.browser, Browser)
    anna.browser.get("about:blank")
    anna.browser.clear_site_data()
    anna.browser.driver.execute_cdp_cmd("Network.clearBrowserCache", {})
    anna.link.scripts = extract_release(release, tmp_path_factory) / "pychain" / "api" / "explorer"
    anna.scan_card()
    anna.open("/wallet")
    assert "requireNotRevoked" not in anna.browser.js("return import('/js/names.js').then(Object.keys)")
    anna.pay(1)
    anna.wait_for_states("pending")
    anna.link.fail(Fault.CUT_REQUEST, SUBMISSION)
    anna.pay(2)
    anna.until(lambda: anna.link.faulted)
    anna.open(FORM)
    anna.send_form(5)
    anna.wait_for_states("sending", "sending", "pending")  # The call is not signed yet.
    anna.browser.get("about:blank")

    anna.link.scripts = None
    anna.open(FORM)
    anna.send_form(5)
    anna.tap("Do not send")
    anna.link.heal()

    anna.wait_for_states("pending", "pending", "pending")
    assert (anna.mine_payments(), anna.mine_calls(), len(anna.sent_transfers)) == (3, [5], 3)
    anna.wait_for_states("done", "done", "done")


@in_chromium
def test_order_of_a_forgotten_card_waits_for_that_card(anna: Participant) -> None:
    anna.link.fail(Fault.CUT_REQUEST, SUBMISSION)
    anna.pay(7)
    anna.until(lambda: anna.link.faulted)
    anna.tap("your key")
    anna.tap("Forget this key")
    anna.wait_for_text("may still arrive")
    anna.tap("Yes, forget it")
    anna.wait_for_states()
    anna.browser.get("about:blank")
    (annas,) = anna.sent_transfers
    anna.link.fail(Fault.CUT_REQUEST, annas.encode())  # An attempt may still be under way.

    ben = Participant(anna.browser, anna.node, anna.link, secrets.token_bytes(16))
    ben.scan_card()
    attempts = len(anna.link.faulted)
    ben.open("/wallet")
    ben.pay(1)
    ben.wait_for_states("pending")
    assert len(anna.link.faulted) == attempts

    anna.link.heal()
    anna.open(f"/key/{anna.secret.hex()}")
    anna.tap("Replace it")
    anna.wait_for_text("Sent 7 coins")
    assert anna.mine_payments() == 7


@in_chromium
def test_reverted_payment_is_not_sent_again_unasked(anna: Participant) -> None:
    snapshot = anna.node.call("dev_snapshot")
    anna.pay(7)
    anna.wait_for_states("pending")
    anna.node.generate(1)
    anna.wait_for_states("done")

    anna.node.call("dev_revert", snapshot)
    anna.wait_for_states("unclear")
    assert anna.mine_payments() == 0

    anna.tap("Try again")
    anna.wait_for_states("pending")
    assert (anna.mine_payments(), len(anna.sent_transfers)) == (7, 1)


@in_chromium
def test_order_is_not_sent_to_another_chain_at_the_same_address(anna: Participant, tmp_path: Path) -> None:
    anna.fill_payment(7)
    anna.tap("Pay")
    anna.until(lambda: anna.find("Confirm and send"))
    anna.link.fail(Fault.CUT_REQUEST)
    anna.tap("Confirm and send")
    anna.wait_for_states("sending")

    (tmp_path / "office.toml").write_text(TEXT.replace("pychain dev: blocks on demand", "another genesis"))
    with ApiNode(tmp_path / "node", str(tmp_path / "office.toml"), web=True) as other:
        other.call("dev_fund", anna.address, 100 * COIN)
        anna.link.node_port = int(other.base.rpartition(":")[2])
        anna.link.cut_all()
        anna.link.heal()
        anna.wait_for_text("office")
        anna.wait_for_states()
        anna.wait_for_text("Amount in coins")
        assert anna.sent_transfers == set()


@in_chromium
def test_page_without_a_secure_context_says_why_it_cannot_fund(anna: Participant) -> None:
    anna.browser.get(f"{anna.link.base.replace('127.0.0.1', 'laptop.test')}/#/")
    anna.fill(".controls [name=address]", anna.payee)
    anna.tap("Fund")

    anna.wait_for_text("Not sent: only the explorer in a browser on the node's machine")
    assert (anna.browser.js("return isSecureContext"), anna.mine_payments()) == (False, 0)
