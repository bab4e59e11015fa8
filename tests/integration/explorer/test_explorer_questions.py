"""A class with names and published questions. Each confirmed order is made once, for the question that was shown."""

import random
import secrets
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.api.visitor import ClosedNetworkNode
from tests.cli.run import Shell
from tests.integration.explorer.bad_link import PROXY_ERRORS, Fault, bad_link
from tests.integration.explorer.browser import Browser, Screen
from tests.integration.explorer.client_page import script_errors
from tests.integration.explorer.participant import (
    DOUBLE_TAP_MS,
    EQUAL_QUESTION,
    FORM,
    GUESTBOOK,
    SUBMISSION,
    Participant,
)

FURTHER_ACTIONS = """
    @action
    def remark(self, tx: Transaction, text: str | None = None, mood: str = "") -> None:
        pass

    @action
    def greet(self, tx: Transaction, person: Address) -> None:
        pass
"""


class Teacher:
    """The administrator of the network."""

    def __init__(self, node: ClosedNetworkNode, shell: Shell, directory: Path) -> None:
        self.node = node
        self.shell = shell
        self._file = directory / "guestbook.py"
        self._actions = iter(["rate", "rate_again", "rate_once_more"])
        self.form = FORM
        """The route of the newest question's form."""

    def publish(self, text: str) -> None:
        self._file.write_text(text)
        assert self.shell("app", "publish", str(self._file), "--no-check").code == 0  # It warns of having no peer.

    def publish_question(self) -> str:
        """Publish a version with a new question, as a new action. Returns the question."""
        question, action = f"How good is the tea {secrets.token_hex(4)}?", next(self._actions)
        text = GUESTBOOK.read_text("utf-8").replace("Give an entry a score.", question)
        self.publish(text.replace("def rate(", f"def {action}(") + FURTHER_ACTIONS)
        self.form = FORM.replace("rate", action)
        return question

    def add_view(self) -> None:
        self.publish(f"{self._file.read_text()}\n    @view\n    def ping(self) -> int:\n        return 1\n")
        self.node.generate(2)

    def ask(self) -> str:
        """Publish a new question, and mine until it applies. Returns the question."""
        question = self.publish_question()

        def is_asked() -> bool:
            self.node.generate(1)
            return question in str(self.node.call("getapp", "guestbook")["actions"])

        self.node.process.wait_until(lambda: bool(self.node.call("listapps")) and is_asked())
        return question


@pytest.fixture
def teacher(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> Iterator[Teacher]:
    with ClosedNetworkNode(tmp_path / "node", web=True, published_apps=True) as node:
        yield Teacher(node, Shell(capsys, "--datadir", str(node.process.datadir)), tmp_path)


@pytest.fixture
def newcomer(chromium: Browser, teacher: Teacher) -> Iterator[Participant]:
    """Anna, who has not scanned her card yet. She pays Jan by the name on his card."""
    with bad_link(teacher.node.base) as link:
        chromium.base = link.base
        chromium.view(Screen(390, 720, mobile=True))
        chromium.clear_site_data()
        person = Participant(chromium, teacher.node, link, secrets.token_bytes(16))
        person.typed_payee = "Jan Meier"
        teacher.shell.ok("network", "name", "anna", person.address)
        teacher.shell.ok("network", "name", "jan-meier", person.payee)
        yield person
        chromium.get("about:blank")
    assert script_errors(chromium) == []


@pytest.fixture
def anna(newcomer: Participant, teacher: Teacher) -> Participant:
    """Anna, who looks at the application's page."""
    teacher.ask()
    newcomer.scan_card()
    return newcomer


def typed_score(anna: Participant) -> str:
    return str(anna.browser.js("return document.querySelector('[data-parameter=score]').value"))


def test_card_on_a_node_without_applications_opens_the_wallet(newcomer: Participant) -> None:
    newcomer.open(f"/key/{newcomer.secret.hex()}")
    newcomer.wait_for_text("This node runs no application")
    assert ("Amount in coins" in newcomer.text, "--app" in newcomer.text) == (True, False)


# --- names


def test_payment_by_name_is_stored_before_any_request(anna: Participant) -> None:
    anna.open("/wallet")
    anna.fill_payment(7)
    anna.tap("Pay")
    anna.until(lambda: anna.find("Confirm and send"))
    anna.link.fail(Fault.HOLD_REQUEST, b"/api/")

    anna.tap("Confirm and send")

    anna.wait_for_states("sending")
    anna.link.choose_fault = lambda _: None
    anna.browser.reload()
    anna.wait_for_states("pending")
    assert anna.mine_payments() == 7


def test_form_with_a_name_is_stored_before_any_request(anna: Participant) -> None:
    anna.open("/app/guestbook/greet")
    anna.until(lambda: anna.browser.js("return document.querySelector('#names option')"))
    anna.fill("[data-parameter=person]", "Jan Meier")
    anna.link.fail(Fault.HOLD_REQUEST, b"/api/")

    anna.tap("Send")

    anna.wait_for_states("sending")
    anna.link.heal()
    anna.wait_for_states("pending")


def test_signed_payment_is_not_sent_to_a_card_that_was_revoked_meanwhile(anna: Participant, teacher: Teacher) -> None:
    anna.open("/wallet")
    anna.link.fail(Fault.CUT_REQUEST, SUBMISSION)
    anna.pay(7)
    anna.until(lambda: anna.link.faulted)
    assert teacher.shell("network", "revoke", "jan-meier").code == 0

    # The link heals only afterwards, because an attempt from before the revocation may still be under way.
    anna.until(lambda: anna.states != ["sending"])
    anna.link.heal()

    assert ("Not sent: the card of jan-meier is revoked" in anna.text, anna.mine_payments()) == (True, 0)


@pytest.mark.parametrize("moment", ["pay", "confirm"])
def test_revoked_card_is_not_paid_by_its_address(anna: Participant, teacher: Teacher, moment: str) -> None:
    anna.typed_payee = anna.payee
    anna.open("/wallet")
    anna.fill_payment(7)
    if moment == "confirm":
        anna.tap("Pay")
        anna.until(lambda: anna.find("Confirm and send"))
    assert teacher.shell("network", "revoke", "jan-meier").code == 0
    anna.browser.js("return import('/js/names.js').then((names) => names.loadNames())")

    anna.tap("Pay" if moment == "pay" else "Confirm and send")

    anna.wait_for_text("Not sent: the card of jan-meier is revoked")
    assert anna.mine_payments() == 0


# --- questions


def answer_on_the_applications_page(anna: Participant, action: str, score: int) -> None:
    anna.fill(f"[data-key={action}] [data-parameter=dataset]", "tea")
    anna.fill_form(score)
    anna.browser.js(f"document.querySelector('[data-key={action}] form').requestSubmit()")


def test_new_question_gets_a_fresh_form(anna: Participant, teacher: Teacher) -> None:
    answer_on_the_applications_page(anna, "rate", 5)
    anna.wait_for_states("pending")
    anna.node.generate(1)
    anna.wait_for_text("You do not need to send it again")

    anna.wait_for_text(teacher.ask())

    anna.until(lambda: "What you sent last" not in anna.text)
    assert (typed_score(anna), "You do not need" in anna.text) == ("", False)


def test_open_link_stops_working_with_its_question(anna: Participant, teacher: Teacher) -> None:
    anna.open(FORM)
    anna.fill_form(5)
    question = teacher.ask()
    anna.wait_for_text('has no form or result "rate" at the moment')
    assert (anna.find("Send"), question in anna.text) == (None, False)


def test_own_answer_outlasts_a_version_with_the_same_question(anna: Participant, teacher: Teacher) -> None:
    anna.open(FORM)
    anna.send_form(5)
    anna.wait_for_states("pending")
    anna.node.generate(1)
    teacher.add_view()

    anna.open("/app/guestbook")

    anna.wait_for_text("Ping")
    anna.wait_for_text("What you sent last")


def test_answers_during_a_publication_count_for_their_question_or_fail(anna: Participant, teacher: Teacher) -> None:
    """The last answer is accepted while the old version applies, and misses that version's last block."""
    anna.open(FORM)
    anna.send_form(1)
    anna.wait_for_states("pending")
    teacher.publish_question()
    anna.send_form(2)
    anna.wait_for_states("pending", "pending")
    anna.link.fail(Fault.HOLD_REQUEST, SUBMISSION)
    anna.send_form(3)
    anna.until(lambda: anna.link.faulted)
    anna.node.generate(1)

    anna.link.heal()
    anna.wait_for_transfers(3)

    assert anna.mine_calls() == [1, 2]
    anna.wait_for_states("refused", "done", "done")
    anna.wait_for_text("the application no longer has this form")


@pytest.mark.parametrize("lost", [b"/api/", SUBMISSION], ids=["unsigned", "signed"])
def test_answer_that_waits_for_the_link_does_not_count_for_the_next_question(
    anna: Participant, teacher: Teacher, lost: bytes
) -> None:
    anna.open(FORM)
    anna.fill_form(5)
    anna.link.fail(Fault.CUT_REQUEST, lost)
    anna.tap("Send")
    anna.wait_for_states("sending")
    anna.until(lambda: anna.link.faulted)
    teacher.ask()

    anna.link.heal()

    anna.until(lambda: anna.states != ["sending"])
    assert anna.mine_calls() == []
    anna.wait_for_text("the application no longer has this form")


def test_answer_that_has_arrived_unconfirmed_stays_done_after_the_next_question(
    anna: Participant, teacher: Teacher
) -> None:
    anna.open(FORM)
    anna.link.choose_fault = lambda request: Fault.CUT_ANSWER if SUBMISSION in request or b"/tx/" in request else None
    anna.send_form(5)
    anna.wait_for_transfers(1)
    teacher.ask()

    anna.link.heal()

    anna.until(lambda: anna.states not in (["sending"], ["pending"]))
    assert (anna.states, anna.mine_calls()) == (["done"], [5])


def test_last_answer_counts_although_it_equals_an_earlier_one(anna: Participant) -> None:
    anna.open(FORM)
    for count, score in enumerate([1, 2, 1], 1):
        anna.send_form(score)
        anna.until(lambda count=count: anna.states == ["pending"] * count or EQUAL_QUESTION in anna.text)  # type: ignore[misc]

    assert anna.mine_calls() == [1, 1, 2]
    assert [row["value"] for row in anna.node.call("getapprows", "guestbook", "scores")["rows"]] == [1]


def test_paper_shows_the_own_answer_to_its_question_after_a_reload(anna: Participant) -> None:
    paper = "/app/guestbook/rate?dataset={}&score=4&score=5&negate=false"
    anna.open(FORM)
    anna.send_form(5)
    anna.wait_for_states("pending")
    anna.node.generate(1)
    anna.tap("OK")

    anna.open(paper.format("tea"))
    anna.browser.reload()

    anna.until(lambda: anna.find("Send"))
    assert (
        anna.browser.js("return document.querySelector('[data-key=own] dl')?.textContent") == "DatasetteaScore5Negateno"
    )
    anna.open(paper.format("coffee"))
    anna.wait_for_text("coffee")
    assert "What you sent last" not in anna.text


@pytest.mark.parametrize(("scores", "shown"), [("score=4&score=5", ["9"]), ("score=5", [])])
def test_paper_never_shows_an_answer_that_was_replaced(anna: Participant, scores: str, shown: list[str]) -> None:
    anna.open(FORM)
    for count, score in enumerate([5, 9], 1):
        anna.send_form(score)
        anna.wait_for_states(*["pending"] * count)
    anna.node.generate(1)
    anna.wait_for_states("done", "done")

    anna.open(f"{FORM}&{scores}")
    anna.browser.reload()

    anna.wait_for_text("passes this form on")
    assert anna.browser.texts("[data-key=own] dl > div:nth-child(2) dd") == shown


def test_finished_answer_stays_so_when_its_application_is_unpublished(anna: Participant, teacher: Teacher) -> None:
    anna.open(FORM)
    anna.send_form(5)
    anna.wait_for_states("pending")
    anna.node.generate(1)
    anna.wait_for_states("done")
    assert teacher.shell("app", "unpublish", "guestbook").code == 0
    anna.until(lambda: anna.node.call("listapps") == [])

    anna.open("/wallet")
    anna.link.requests.clear()
    anna.browser.reload()
    anna.until(lambda: any(b"/receipts/" in each for each in anna.link.requests))
    anna.fill_payment(1)
    anna.tap("Pay")
    anna.until(lambda: anna.find("Confirm and send"))

    assert (anna.states, "count twice" in anna.text) == (["done"], False)


def test_untouched_form_with_only_optional_fields_is_sent_only_on_purpose(anna: Participant) -> None:
    anna.open("/app/guestbook/remark")
    anna.tap("Send")
    anna.tap("Do not send")
    assert anna.states == []

    anna.tap("Send")
    anna.tap("Send it empty")
    anna.wait_for_states("pending")


def test_long_text_is_refused_in_plain_words(anna: Participant) -> None:
    anna.open("/app/guestbook/remark")
    anna.fill("[data-parameter=text]", "a" * 500)
    anna.tap("Send")
    anna.wait_for_text("Not sent: your text is too long. Remove about 20 letters.")

    anna.tap("OK")
    anna.open("/wallet")
    anna.fill_payment(1, "a" * 515)
    anna.tap("Pay")
    anna.wait_for_text("Not sent: your text is too long. Remove about 3 letters.")


# --- all of it at random


def order_at_random(anna: Participant, form: str, rng: random.Random, payments: list[int], calls: list[int]) -> None:
    """Order a payment or a call, and add it to its list if it was confirmed. Few values make equal orders likely."""
    value = rng.choice([1, 2])

    def tap(text: str) -> None:
        """Tap again after a miss, as a person would. A late answer can move a control, or cover it for a moment."""
        again_after_ms = rng.choice([None, 0, 50, DOUBLE_TAP_MS])
        anna.browser.js("window.tapped = []; window.onclick = (event) => void tapped.push(event.target.textContent)")

        def has_hit() -> bool:
            point = anna.find(text)
            if text in anna.browser.js("return tapped"):
                return True
            if point is not None:
                anna.tap_at(point, again_after_ms)
            return False

        anna.until(has_hit)

    def newest_order() -> int:
        return int(anna.browser.js("return document.querySelector('#orders li')?.dataset.key ?? 0"))

    is_payment = rng.random() < 0.5
    anna.open("/apps")  # This ends a form that still waits for the node.
    anna.until(lambda: anna.browser.js("return !document.querySelector('main form')"))  # or it could be filled in
    anna.open("/wallet" if is_payment else form)
    if is_payment:
        anna.fill_payment(value)
        tap("Pay")
        if rng.random() < 0.2:
            return tap("Cancel")
    else:
        anna.fill_form(value)
    before = newest_order()
    tap("Confirm and send" if is_payment else "Send")
    anna.until(lambda: newest_order() > before or EQUAL_QUESTION in anna.text)
    if newest_order() == before:
        if rng.random() < 0.5:
            return tap("Do not send")
        tap("Send it twice")
        anna.until(lambda: newest_order() > before)
    return (payments if is_payment else calls).append(value)


@pytest.mark.parametrize("seed", [1, *[pytest.param(seed, marks=pytest.mark.long) for seed in range(2, 6)]])
def test_chain_has_exactly_the_confirmed_orders_after_random_taps_reloads_and_faults(
    anna: Participant, teacher: Teacher, seed: int
) -> None:
    rng, link_rng = random.Random(seed), random.Random(seed)
    payments: list[int] = []
    calls: list[int] = []

    def choose_fault(request: bytes) -> Fault | None:
        if SUBMISSION in request:
            return link_rng.choice([None, None, *Fault])
        # The page's own files and forms must arrive, or there would be nothing to tap.
        is_for_order = any(part in request for part in (b"testappcall", b"/tx/", b"/receipts/", b"/web/login"))
        return (
            link_rng.choice([*[None] * 5, Fault.CUT_REQUEST, Fault.CUT_ANSWER, *PROXY_ERRORS]) if is_for_order else None
        )

    def reload() -> None:
        had_orders = bool(anna.states)
        anna.browser.reload()
        anna.until(lambda: anna.browser.js("return document.querySelector('#wallet.has-key') !== null"))
        # The tray is drawn later. Until then, it would seem as if no order were waiting.
        anna.until(lambda: bool(anna.states) == had_orders)

    def ask_new_question() -> None:
        anna.link.heal()  # An answer that is still on its way would be refused.
        anna.until(lambda: "sending" not in anna.states)
        anna.link.choose_fault = choose_fault
        anna.open("/app/guestbook")
        anna.fill_form(9)
        anna.wait_for_text(teacher.ask())
        assert (typed_score(anna), anna.browser.js("return document.querySelector('.verdict')")) == ("", None)

    anna.link.choose_fault = choose_fault
    steps_with_question = rng.sample(range(20), 2)
    for step in range(20):
        order_at_random(anna, teacher.form, rng, payments, calls)
        rng.choice([reload, reload, anna.link.release, lambda: anna.node.generate(1), lambda: None])()
        if step in steps_with_question:
            ask_new_question()
    anna.link.heal()
    anna.until(lambda: "sending" not in anna.states)

    assert (anna.mine_payments(), anna.mine_calls()) == (sum(payments), sorted(calls))
    assert len(anna.sent_transfers) == len(payments) + len(calls)
    anna.until(lambda: set(anna.states) <= {"done"})
