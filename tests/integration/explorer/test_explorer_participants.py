"""A participant's pages: fields of each type, results by their shape, links to one action, and what a block costs."""

import json
from collections.abc import Iterator
from itertools import count
from pathlib import Path
from urllib.parse import quote, urlencode

import pytest
from selenium.webdriver.common.keys import Keys

from pychain.wallet.derivation import account_key
from pychain.wallet.keys import dev_key
from pychain.wallet.mnemonic import mnemonic_of, seed_of
from tests.api.node import address
from tests.api.visitor import BALLOT, ClosedNetworkNode
from tests.daemon.process import QUICK_NETWORK, Daemon
from tests.integration.explorer.browser import SMALL_PHONE, Browser
from tests.integration.explorer.client_page import script_errors
from tests.integration.explorer.phone import LARGE_PHONE, TRIP, secure_base, stored_key, tap, type_into, wait_for_route
from tests.integration.explorer.test_explorer_screens import UNLABELLED_ELEMENTS_JS
from tests.support.programs import run_checked

SECRET = bytes(range(16))
ANNA = account_key(seed_of(mnemonic_of(SECRET)), 0)
HOSTS = (f"class{number}.test" for number in count())
LONG_NAME = "wolfgang-hammerschmidt-mommsen-2"
PAPER = "/app/ballot/vote?poll=lunch&option=soup&option=rice&option=rice%E2%80%8D"


@pytest.fixture(scope="module")
def node(tmp_path_factory: pytest.TempPathFactory) -> Iterator[ClosedNetworkNode]:
    flags = {"apps": [BALLOT, TRIP], "web": True, "api_open_reads": False, "api_allowed_hosts": ["*.test"]}
    with ClosedNetworkNode(tmp_path_factory.mktemp("class") / "node", api_tls_port=0, **flags) as started:
        started.name(anna=ANNA, ben=dev_key(1), gone=dev_key(2), **{LONG_NAME: dev_key(3)})
        started.call("dev_callapp", "ballot", "open", {"poll": "lunch", "options": ["soup", "rice"]})
        for voter in (ANNA, dev_key(2)):
            started.call("dev_callapp", "ballot", "admit", {"poll": "lunch", "voter": address(voter)})
        started.generate(1)
        started.revoke("gone")
        yield started


@pytest.fixture
def phone(chromium: Browser, node: ClosedNetworkNode) -> Iterator[Browser]:
    chromium.base = secure_base(node, next(HOSTS))
    chromium.view(LARGE_PHONE)
    chromium.clear_site_data()
    yield chromium
    chromium.driver.get("about:blank")
    assert script_errors(chromium) == []


def scan_card(phone: Browser, route: str) -> None:
    phone.pass_warning(f"{phone.base}/#/key/{SECRET.hex()}")
    wait_for_route(phone, "/apps")
    phone.go(route)


def test_form_sends_each_type_without_json(phone: Browser, node: ClosedNetworkNode) -> None:
    scan_card(phone, "/app/trip")
    phone.wait_for_text("Our class trip in May. Book your place, and say what you will bring.")
    assert ("tuple[" in phone.text, phone.find(".forms [name]")) == (False, [])
    tap(phone, "Send")
    phone.wait_for_text("Not sent: Vegetarian needs Yes or No")
    phone.driver.switch_to.active_element.send_keys(Keys.ARROW_DOWN)
    type_into(phone, "[data-parameter=note]", "“plain” words")
    tap(phone, "Add")
    phone.driver.switch_to.active_element.send_keys("tent", Keys.TAB, "12.000", Keys.ENTER)
    phone.wait_for_text("Not sent: Bags, row 2, Kilos must be a whole number")
    phone.driver.switch_to.active_element.send_keys(Keys.BACKSPACE * 4, Keys.TAB, Keys.SPACE)
    type_into(phone, "[data-parameter=room_with]", "Ben\n")
    phone.wait_for_text("Not sent: Contact, Person needs a text")
    phone.driver.switch_to.active_element.send_keys(Keys.TAB, Keys.SPACE, Keys.ENTER)  # "Leave empty"
    phone.wait_for_text("has not booked yet")
    assert phone.texts("[data-key=book] .problem a") == ["ben"]
    type_into(phone, "[data-parameter=room_with]", "\n")
    phone.wait_for_text("pending")
    node.generate(1)
    phone.until(lambda: phone.texts("[data-key=book] .outcome tr") == ["places left29", "confirmedyes"])
    assert node.call("listappreceipts", "trip")["receipts"][0]["arguments"] == {
        "vegetarian": False,
        "room_with": None,
        "note": "“plain” words",
        "bags": [{"content": "tent", "kilos": -12}],
        "contact": {"person": "", "may_call": True},
        "nights": 3,
        "arrival": None,
    }
    assert phone.js(UNLABELLED_ELEMENTS_JS) == []
    phone.view(SMALL_PHONE)
    phone.until(lambda: phone.overflow <= 0)

    phone.go("/app/trip/summary")
    phone.until(lambda: phone.texts(".bars a") == ["anna"])
    assert phone.texts(".stage thead th") == ["content", "kilos"]
    assert phone.texts(".pairs .pairs:not(.bars) th") == ["12", "3", "7"]
    assert phone.texts(".stage .nothing") == ["\u2013"]


def test_card_in_a_new_tab_leads_once_to_the_remembered_ballot_paper(phone: Browser, node: ClosedNetworkNode) -> None:
    phone.pass_warning(f"{phone.base}/#{PAPER}")
    phone.wait_for_text("Your card is needed")
    first_tab = phone.driver.current_window_handle
    phone.driver.switch_to.new_window("tab")
    phone.driver.get(f"{phone.base}/#/key/{SECRET.hex()}")
    phone.until(lambda: phone.driver.current_url.endswith(PAPER) and phone.find(".choice"))
    phone.driver.get(f"{phone.base}/#/key/{SECRET.hex()}")
    wait_for_route(phone, "/apps")
    phone.driver.close()
    phone.driver.switch_to.window(first_tab)
    phone.until(lambda: phone.texts(".choice") == ["soup", "rice", "rice\\u{200d}"] and "card" not in phone.text)
    tap(phone, "Send")
    phone.wait_for_text("Not sent: Option needs a choice")
    assert node.call("getrawmempool") == []
    phone.find(".choice")[0].click()
    phone.find(".choice")[1].click()
    tap(phone, "Send")
    phone.wait_for_text("pending")
    assert (phone.texts("button.sent"), phone.one(".onward").is_displayed()) == (["Send"], False)
    node.generate(1)
    phone.wait_for_text("done")
    assert node.call("viewapp", "ballot", "result", {"poll": "lunch"})["result"] == {"rice": 1}
    tap(phone, "Share")
    assert phone.texts("dialog .hex") == [f"{phone.base}/#{PAPER}"]
    tap(phone, "Close")
    phone.find(".choice")[0].click()
    assert phone.find("button.sent") == []
    tap(phone, "See “Result”")
    phone.until(lambda: phone.texts(".bars th, .bars td") == ["rice", "1"])
    tap(phone, "← Ballot: all forms and results")
    wait_for_route(phone, "/app/ballot")
    for query, name in (("nights=12.000", "Nights"), ("price=1", "price")):
        phone.go(f"/app/trip/book?{query}")
        phone.wait_for_text(name)
        assert (phone.find("main button"), phone.find("dialog")) == ([], [])


@pytest.mark.wide
def test_link_with_all_arguments_sends_only_after_a_tap(phone: Browser, node: ClosedNetworkNode) -> None:
    scan_card(phone, "/app/ballot/open?" + urlencode({"poll": "dinner", "options": '["soup", "rice"]'}))
    phone.wait_for_text("dinner")
    assert (any(phone.texts(".outcome")), node.call("getrawmempool")) == (False, [])
    tap(phone, "Send")
    phone.wait_for_text("pending")
    (txid,) = node.call("getrawmempool")
    node.call("droptransaction", txid)


@pytest.mark.wide
def test_link_shows_every_value_in_full_on_a_small_phone(phone: Browser) -> None:
    bags = [{"content": "tent" * 30, "kilos": -(2**63)}]
    names = [("room_with", json.dumps(address(key))) for key in (dev_key(1), dev_key(3))]
    scan_card(phone, "/app/trip/book?" + urlencode([("bags", json.dumps(bags)), *names]))
    phone.view(SMALL_PHONE)
    phone.until(lambda: phone.texts(".choice .named") == ["ben", LONG_NAME])
    cut_texts_js = """
        const isCut = (each) => each.clientWidth > 0 && each.scrollWidth > each.clientWidth + 1;
        return [...document.querySelectorAll(".fixed *, .choice *")].filter(isCut).map((each) => each.textContent);
    """
    assert (phone.js(cut_texts_js), phone.overflow) == ([], 0)


def test_long_account_name_leaves_the_groups_name_readable(phone: Browser) -> None:
    scan_card(phone, PAPER)
    phone.view(SMALL_PHONE)
    phone.until(lambda: phone.texts("#wallet span") == ["anna"])
    hidden_pixels_js = """
        const group = document.querySelector("#network");
        group.textContent = "office";
        document.querySelector("#wallet span").textContent = arguments[0];
        return group.scrollWidth - group.clientWidth;
    """
    assert (phone.js(hidden_pixels_js, LONG_NAME), phone.overflow) == (0, 0)


@pytest.mark.wide
def test_link_is_not_taken_for_a_view_while_a_typed_card_logs_in(phone: Browser) -> None:
    phone.pass_warning(f"{phone.base}/#{PAPER}")
    phone.wait_for_text("Your card is needed")
    phone.js("""
        const original = fetch;
        window.fetch = (url, options) => (/events/.test(url) ? new Promise(() => {}) : original(url, options));
    """)
    type_into(phone, "[name=secret]", mnemonic_of(SECRET) + "\n")
    phone.until(lambda: phone.find(".choice, .problem"))
    assert phone.texts(".problem") == []


@pytest.mark.wide
def test_link_is_not_taken_for_a_view_if_the_cookie_arrives_before_the_login_ends(phone: Browser) -> None:
    phone.pass_warning(f"{phone.base}/#{PAPER}")
    phone.wait_for_text("Your card is needed")
    phone.js("""
        const original = fetch;
        const never = new Promise(() => {});
        window.fetch = async (url, options) => {
            if (/events/.test(url)) return never;
            const answer = await original(url, options);
            return /login/.test(url) && options.method === "POST" ? never : answer;
        };
    """)
    type_into(phone, "[name=secret]", mnemonic_of(SECRET) + "\n")
    phone.until(lambda: phone.find(".choice, .problem"))
    assert phone.texts(".problem") == []


def test_return_visit_leads_to_the_applications_unless_the_address_names_a_page(phone: Browser) -> None:
    scan_card(phone, "/apps")
    phone.driver.get("about:blank")
    phone.driver.get(f"{phone.base}/")
    wait_for_route(phone, "/apps")
    phone.wait_for_text("Trip")
    phone.open("/")
    phone.wait_for_text("Latest transfers")


def test_link_to_a_missing_form_says_what_is_missing(phone: Browser) -> None:
    scan_card(phone, "/app/ballot/elect?option=soup&option=rice")
    phone.wait_for_text('Ballot has no form or result "elect"')
    assert phone.texts("main .sub a") == ["← Ballot: all forms and results"]
    phone.go("/app/ballot/choose")
    phone.wait_for_text('Ballot has no form or result "choose"')
    phone.go("/app/lunch/choose?dish=soup&dish=rice")
    phone.wait_for_text('There is no application "lunch" here')


def test_form_without_a_connection_does_not_advise_a_reload_that_would_erase_it(phone: Browser) -> None:
    scan_card(phone, PAPER)
    phone.until(lambda: phone.find(".choice"))
    phone.find(".choice")[0].click()
    with phone.blocking("*/api/v1/status*"):
        tap(phone, "Send")
        phone.wait_for_text("Waiting for the node.")
        phone.js("const now = Date.now; Date.now = () => now() + 3_600_000")  # An unsigned order is given up.
        phone.wait_for_text("Not sent: the node has not answered for 30 minutes. Check your connection, and try again.")


def test_new_card_after_a_revoked_one_is_introduced_as_its_replacement(phone: Browser, tmp_path: Path) -> None:
    lost = bytes(16)
    flags = {"apps": [BALLOT], "web": True, "api_open_reads": False, "api_allowed_hosts": ["*.test"]}
    with ClosedNetworkNode(tmp_path / "node", api_tls_port=0, **flags) as node:
        node.name(anna=account_key(seed_of(mnemonic_of(lost)), 0), anna2=ANNA)
        phone.base = secure_base(node, next(HOSTS))
        phone.pass_warning(f"{phone.base}/#/key/{lost.hex()}")
        wait_for_route(phone, "/app/ballot")
        node.revoke("anna")
        phone.wait_for_text("Ask the organiser for a new card")
        phone.driver.get(f"{phone.base}/#/key/{SECRET.hex()}")
        phone.wait_for_text("Is this your new card?")
        tap(phone, "Replace it")
        phone.until(lambda: phone.texts("#wallet") == ["anna2"])


def test_warning_about_the_connection_stays_in_sight_on_a_scrolled_phone(phone: Browser) -> None:
    scan_card(phone, "/app/trip")
    phone.wait_for_text("Our class trip in May.")
    scrolled, top = phone.js("""
        const banner = Object.assign(document.getElementById("away"), { hidden: false, textContent: "not reachable" });
        scrollTo({ top: 400, behavior: "instant" });
        return [scrollY, banner.getBoundingClientRect().top];
    """)
    assert (scrolled, top) == (400, 0)


@pytest.mark.needs("zbarimg")
def test_share_draws_a_link_with_only_the_changed_fields(phone: Browser, tmp_path: Path) -> None:
    scan_card(phone, "/app/ballot")
    phone.wait_for_text("gone (revoked)")
    suggestions = phone.js("return [...document.querySelectorAll('#names option')].map(o => o.value)")
    assert suggestions == ["anna", "ben", LONG_NAME]
    phone.go("/app/trip")
    type_into(phone, "[data-parameter=note]", "a&b")
    tap(phone, "Add")
    tap(phone, "Share")
    phone.until(lambda: phone.js("return document.querySelector('dialog img').naturalWidth"))
    link = f"{phone.base}/#/app/trip/book?note=" + quote('"a&b"', safe="")
    assert (phone.texts("dialog .hex"), phone.find("dialog .warning")) == ([link], [])
    phone.driver.save_screenshot(tmp_path / "code.png")
    assert run_checked(["zbarimg", "--quiet", "--raw", "--nodbus", "code.png"], tmp_path).strip() == link


def test_typed_key_without_a_name_is_first_treated_as_a_typing_mistake(phone: Browser) -> None:
    phone.pass_warning(f"{phone.base}/#/key/{SECRET.hex()[:-1]}0")
    phone.wait_for_text("typing mistake")
    assert "or ask the organiser" in phone.texts(".problem")[0]
    tap(phone, "Type the 12 words on your card")
    type_into(phone, "[name=secret]", "abandon " * 11 + "about\n")
    phone.wait_for_text("typing mistake")
    assert (stored_key(phone), "pychain network name" in phone.text) == (None, False)
    assert phone.texts(".typed li") == ["abandon"] * 11 + ["about"]
    assert not phone.one(".question button").is_displayed()
    type_into(phone, "[name=secret]", mnemonic_of(SECRET) + "\n")
    wait_for_route(phone, "/apps")
    assert phone.texts("#wallet") == ["anna"]


def test_empty_block_causes_no_request_and_a_waiting_call_shows_the_warning(phone: Browser, tmp_path: Path) -> None:
    spec = tmp_path / "quick.toml"  # a development network has no warning, and its pages poll
    spec.write_text(QUICK_NETWORK.toml())
    with Daemon(tmp_path / "node", network=str(spec), web=True, apps=[BALLOT]).wait_ready() as node:
        assert node.ready is not None
        phone.driver.get(f"{node.ready['api']}/#/key/{SECRET.hex()}")
        wait_for_route(phone, "/app/ballot")
        payee = phone.js("return import('/js/identity.js').then(({ identity }) => identity.node.address)")
        phone.one("#pulse[data-state=live]")
        assert {url.rpartition("?")[2] for url in phone.requests() if "/events" in url} == {"types=tip,reorg"}
        phone.js("""
            const original = EventTarget.prototype.dispatchEvent;
            window.kinds = [];
            EventTarget.prototype.dispatchEvent = function (event) {
              kinds.push(event.type);
              return original.call(this, event);
            };
        """)
        node.rpc("generatetoaddress", 1, payee)
        phone.until(lambda: "tip" in phone.js("return kinds"))
        assert not {"change", "manifest"} & set(phone.js("return kinds"))
        node.rpc("generatetoaddress", 2, payee)  # The first reward matures, and pays the fee.
        phone.go("/app/ballot/open?poll=a&options=[]")
        tap(phone, "Share")
        assert "Phones cannot open" in phone.texts("dialog .warning")[0]
        tap(phone, "Close")
        tap(phone, "Send")
        phone.wait_for_text("--mine")
        node.rpc("generatetoaddress", 1, payee)
        phone.wait_for_text("done")
        assert "--mine" not in phone.text


@pytest.mark.wide
def test_page_warns_if_its_requests_fail_while_its_stream_lives(phone: Browser, node: ClosedNetworkNode) -> None:
    """An open stream survives whatever refuses only new connections, such as a new certificate."""
    scan_card(phone, "/app/ballot/result?poll=lunch")
    phone.until(lambda: phone.find(".stage") and phone.find("#pulse[data-state=live]"))
    with phone.blocking("*/api/v1/*"):
        node.call("dev_fund", address(dev_key(1)), 1)
        node.generate(1)
        phone.one("#pulse[data-state=away]")


@pytest.mark.wide
def test_form_that_is_changed_after_sending_does_not_look_saved(phone: Browser, node: ClosedNetworkNode) -> None:
    scan_card(phone, "/app/ballot/open?poll=tea&poll=supper")
    phone.until(lambda: phone.find(".choice"))
    phone.find(".choice")[0].click()
    type_into(phone, "[data-parameter=options]", "soup")
    tap(phone, "Send")
    phone.wait_for_text("pending")
    node.generate(1)
    phone.wait_for_text("You do not need to send it again")
    phone.find(".choice input")[0].send_keys(Keys.ARROW_DOWN)
    assert (phone.find("button.sent"), "You do not need" in phone.text) == ([], False)
    assert "Your changes are not sent yet" in phone.text
    phone.find(".choice")[0].click()
    assert (phone.texts("button.sent"), "not sent yet" in phone.text) == (["Send"], False)
    tap(phone, "Remove")
    assert "not sent yet" in phone.text


@pytest.mark.wide
def test_link_with_a_name_is_not_called_wrong_before_the_names_arrive(phone: Browser) -> None:
    scan_card(phone, "/app/ballot/admit?poll=lunch&voter=anna&voter=ben")
    # The names are read when the stream opens or has failed, and this one does neither.
    source = """{
        const original = fetch;
        window.fetch = (url, options) => (/events/.test(url) ? new Promise(() => {}) : original(url, options));
    }"""
    script = phone.driver.execute_cdp_cmd("Page.addScriptToEvaluateOnNewDocument", {"source": source})
    try:
        phone.driver.refresh()
    finally:
        phone.driver.execute_cdp_cmd("Page.removeScriptToEvaluateOnNewDocument", script)
    phone.until(lambda: phone.find(".choice, .problem"))
    assert phone.texts(".choice, .problem") == ["anna", "ben"]


@pytest.mark.wide
def test_late_refusal_from_before_a_typed_card_does_not_leave_the_form(phone: Browser) -> None:
    phone.pass_warning(f"{phone.base}/#{PAPER}")
    phone.wait_for_text("Your card is needed")
    phone.js("""
        const { identity } = await import("/js/identity.js");
        const original = fetch;
        await new Promise((onHeld) => {
          window.fetch = async (url, options) => {
            const answer = await original(url, options);
            if (/views/.test(url) && !identity.node) {
              await new Promise((release) => onHeld(identity.addEventListener("change", release)));
            }
            return answer;
          };
          identity.dispatchEvent(new Event("change"));  // The page then reads again.
        });
    """)
    type_into(phone, "[name=secret]", mnemonic_of(SECRET) + "\n")
    phone.until(lambda: phone.find(".choice, [name=amount]"))
    assert phone.driver.current_url.endswith(PAPER)
