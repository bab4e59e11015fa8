"""A class answers a question: forms, names in fields, one's own answer, and the result on a projector."""

from collections.abc import Iterator
from itertools import count, islice
from pathlib import Path
from typing import Any

import pytest

from pychain.wallet.derivation import account_key
from pychain.wallet.keys import dev_key
from pychain.wallet.mnemonic import mnemonic_of, seed_of
from tests.api.node import address
from tests.api.visitor import ClosedNetworkNode
from tests.integration.explorer.bad_link import Fault, bad_link
from tests.integration.explorer.browser import DESKTOP, SMALL_PHONE, Browser, Screen
from tests.integration.explorer.client_page import script_errors
from tests.integration.explorer.phone import LARGE_PHONE, send_form, tap, type_into, wait_for_route

LUNCH = str(Path(__file__).with_name("lunch.py"))
SECRET = bytes(range(16))
ANNA = account_key(seed_of(mnemonic_of(SECRET)), 0)
LONG_NAME = "wolfgang-hammerschmidt-mommsen-2"
# These keys precede Anna's in a table, so her row is the last.
_KEYS = (account_key(bytes(64), number) for number in count())
CLASSMATES = list(islice((key for key in _KEYS if address(key) < address(ANNA)), 22))
DISHES = ["Pizza"] * 4 + ["Sushi"] * 2 + [f"Dish {number}" for number in range(16)]
FORMS = ".forms li[data-key={}]"


@pytest.fixture(scope="module")
def node(tmp_path_factory: pytest.TempPathFactory) -> Iterator[ClosedNetworkNode]:
    with ClosedNetworkNode(tmp_path_factory.mktemp("class") / "node", apps=[LUNCH], web=True) as started:
        names = [LONG_NAME, *(f"pupil{number}" for number in range(21))]
        first, *others = sorted(CLASSMATES, key=address)
        started.name(anna=ANNA, **dict(zip(names, [first, *others], strict=True)))
        started.name(**{"kim-lee": dev_key(1), "lee-kim": dev_key(2), "muller-jorg": dev_key(3)})
        started.revoke("kim-lee")
        for key, dish in zip(CLASSMATES, DISHES, strict=True):
            started.call("dev_callapp", "lunch", "order", {"guest": address(key), "dish": dish})
        started.call("dev_fund", address(ANNA), 10**9 + 12_345_678)
        started.generate(1)
        yield started


@pytest.fixture
def phone(chromium: Browser, node: ClosedNetworkNode) -> Iterator[Browser]:
    """Anna's phone, on the application's page."""
    chromium.view(LARGE_PHONE)
    scan_card(chromium, node.base)
    yield chromium
    chromium.driver.get("about:blank")
    node.generate(1)
    assert script_errors(chromium) == []


def scan_card(phone: Browser, base: str) -> None:
    phone.base = base
    phone.clear_site_data()
    phone.driver.get(f"{base}/#/key/{SECRET.hex()}")
    wait_for_route(phone, "/app/lunch")
    phone.until(lambda: "pupil0" in phone.texts("table .named"))


def mine_call(phone: Browser, node: ClosedNetworkNode) -> Any:
    """Wait for the page's call, and mine it. Returns its arguments."""
    (txid,) = phone.until(lambda: node.call("getrawmempool"))
    node.generate(1)
    return node.call("getappreceipt", "lunch", txid)["arguments"]


def refusal(phone: Browser, action: str, **texts: str) -> str:
    """Send a form, and return why it was not sent."""
    problem = f"{send_form(phone, action, **texts)} .problem"
    return phone.until(lambda: phone.texts(problem))[0]


def look_up(phone: Browser, text: str) -> str:
    """Returns the address that the page finds for a text, the text itself, or the message of a refusal."""
    found: str = phone.js(
        "return import('/js/names.js').then((names) => names.addressOf(arguments[0])).catch((error) => error.message)",
        text,
    )
    return found


# --- forms


def test_blank_text_is_sent_only_on_purpose(phone: Browser, node: ClosedNetworkNode) -> None:
    send = phone.one(f"{FORMS.format('choose')} form .primary")
    place = send.rect
    assert "Dish needs a text" in refusal(phone, "choose", dish=" ")
    assert node.call("getrawmempool") == []
    assert send.rect == place, "a second tap must not land on the checkbox"

    phone.one(f"{FORMS.format('choose')} .leave-empty").click()
    send.click()
    assert mine_call(phone, node) == {"dish": ""}


def test_text_with_a_default_may_stay_empty(phone: Browser, node: ClosedNetworkNode) -> None:
    send_form(phone, "order", guest="anna")
    assert mine_call(phone, node) == {"guest": address(ANNA), "dish": ""}


def test_blank_that_a_keyboard_adds_is_no_part_of_the_answer(phone: Browser, node: ClosedNetworkNode) -> None:
    send_form(phone, "choose", dish="Pizza ")
    assert mine_call(phone, node) == {"dish": "Pizza"}


# --- one's own answer, and the result


def test_own_answer_comes_first_after_a_reload(phone: Browser, node: ClosedNetworkNode) -> None:
    send_form(phone, "choose", dish="Falafel")
    mine_call(phone, node)
    for number in range(10):  # These calls fill the list of the latest ones.
        node.call("dev_callapp", "lunch", "order", {"guest": address(CLASSMATES[number]), "dish": DISHES[number]})
    node.generate(1)

    phone.driver.refresh()

    phone.until(lambda: phone.texts("table[aria-label=answers] td")[:2] == ["anna", "Falafel"])
    assert (phone.texts("tr.own"), len(phone.find("table[aria-label=answers] tr"))) == (["annaFalafel"], 10)
    assert phone.texts("[data-key=own] dd")[0] == "Falafel"


def test_long_name_leaves_room_for_the_answers_on_a_small_phone(phone: Browser) -> None:
    phone.go("/app/lunch?table=answers")
    phone.until(lambda: LONG_NAME in phone.texts("table .named"))
    phone.view(SMALL_PHONE)
    frame = phone.one(".framed:has(table[aria-label=answers])")
    assert frame.get_property("scrollWidth") == frame.get_property("clientWidth")


@pytest.mark.parametrize("screen", [Screen(1280, 720, mobile=False), Screen(1920, 1080, mobile=False)], ids=str)
def test_projector_shows_all_answers_with_the_largest_first(phone: Browser, screen: Screen) -> None:
    phone.view(screen)
    for dishes, salads in ((5, 1), (8, 20), (16, 1), (18, 20), (20, 1), (36, 20), (60, 1), (100, 20)):
        phone.go(f"/app/lunch/sample?dishes={dishes}&salads={salads}")
        phone.until(lambda dishes=dishes: len(phone.find(".bars tr")) == dishes)  # type: ignore[misc]
        assert phone.js("return document.querySelector('.stage').getBoundingClientRect().bottom") <= screen.height
        counts = [int(each) for each in phone.texts(".bars .figure")]
        assert counts == sorted(counts, reverse=True)
        assert phone.texts(".total, .about") == [f"Total {sum(counts)}", "Which of these dishes do we like?"]


def test_table_is_ordered_by_name(phone: Browser) -> None:
    phone.go("/app/lunch?table=answers")
    phone.until(lambda: len(phone.texts("table .named")) >= len(CLASSMATES))
    names = phone.texts("table .named")
    assert names == sorted(names)


def test_balances_keep_their_decimals_on_one_line(phone: Browser) -> None:
    phone.view(DESKTOP)
    phone.go("/accounts")
    phone.wait_for_text(".12345678")
    is_wrapped_js = (
        "(sum) => sum.lastChild.getBoundingClientRect().left < sum.firstChild.getBoundingClientRect().right - 1"
    )
    assert not phone.js(f"return [...document.querySelectorAll('td .sum:has(.decimals)')].some({is_wrapped_js})")


# --- names


def test_revoked_name_is_refused_and_stands_for_no_similar_one(phone: Browser, node: ClosedNetworkNode) -> None:
    phone.go("/wallet")
    type_into(phone, "[name=amount]", "1")
    type_into(phone, "[name=to]", "Kim Lee\n")
    phone.wait_for_text("the card of kim-lee is revoked")

    phone.go("/app/lunch")
    assert "the card of kim-lee is revoked" in refusal(phone, "order", guest="kim-lee")
    assert node.call("getrawmempool") == []
    assert look_up(phone, "Kim-Lee (revoked)") == address(dev_key(1))


@pytest.mark.parametrize("moment", ["pay", "confirm", "form"])
def test_card_that_was_revoked_just_now_is_not_used(phone: Browser, node: ClosedNetworkNode, moment: str) -> None:
    name = f"late-{moment}"
    node.name(**{name: account_key(name.encode().ljust(64), 0)})
    with bad_link(node.base) as link:
        scan_card(phone, link.base)
        if moment != "form":
            phone.go("/wallet")
            type_into(phone, "[name=amount]", "1")
            type_into(phone, "[name=to]", name)
        if moment == "confirm":
            tap(phone, "Pay")
            phone.wait_for_text("Confirm and send")
        # The page's own reads of the names are under way, and stay so.
        link.fail(Fault.HOLD_REQUEST, b"/names")
        phone.until(lambda: link.faulted)
        node.revoke(name)
        link.choose_fault = lambda _: None

        if moment == "form":
            send_form(phone, "order", guest=name)
        else:
            phone.js(
                "document.querySelector(arguments[0]).click()", f"{'form' if moment == 'pay' else '.question'} .primary"
            )

        phone.until(lambda: phone.find(".outcome .problem, .outcome .question, #orders .json, [data-state=unsent]"))
        assert f"the card of {name} is revoked" in phone.text
        assert node.call("getrawmempool") == []
        phone.driver.get("about:blank")


def test_text_stands_only_for_the_name_that_it_spells(phone: Browser) -> None:
    assert {look_up(phone, text) for text in ("Muller-Jorg", " Müller, Jörg ")} == {address(dev_key(3))}
    for text in ("Jörg Müller", "muller_jorg", "Müller", "Lee Kim"):
        assert look_up(phone, text) == text
    assert "Similar names are: muller-jorg" in refusal(phone, "order", guest="Jörg Müller")


def test_name_that_the_page_could_not_read_stands_for_nobody_else(phone: Browser, node: ClosedNetworkNode) -> None:
    node.name(**{"ray-sam": dev_key(4), "lost": dev_key(5)})
    with bad_link(node.base) as link:
        scan_card(phone, link.base)
        link.fail(Fault.CUT_REQUEST, b"/names")
        node.name(**{"sam-ray": dev_key(6)})
        node.revoke("lost")

        assert look_up(phone, "Sam Ray") == "Sam Ray"
        assert "the node does not answer" in refusal(phone, "order", guest="Sam Ray")
        send_form(phone, "order", guest="lost")
        phone.wait_for_text("Waiting for the node")

        link.heal()
        phone.wait_for_text("Not sent: the card of lost is revoked")
        assert node.call("getrawmempool") == []
        send_form(phone, "order", guest="sam-ray")
        assert mine_call(phone, node)["guest"] == address(dev_key(6))
        phone.driver.get("about:blank")
