"""The explorer on a phone, with a key: links, the wallet's page, forms for actions, names, and the link to a view.

Each test has a host name of its own, so it starts with empty storage and gets the certificate warning.
"""

import json
from collections.abc import Iterator
from itertools import count
from pathlib import Path

import pytest

from pychain.api.http.guard import credential
from tests.api.node import ApiNode
from tests.api.visitor import BALLOT, ClosedNetworkNode
from tests.cli.run import Shell
from tests.daemon.process import QUICK_NETWORK, Daemon
from tests.integration.explorer.browser import DESKTOP, SMALL_PHONE, Browser
from tests.integration.explorer.client_page import empty_site, run_script, script_errors
from tests.integration.explorer.phone import (
    LARGE_PHONE,
    make_links,
    secure_base,
    send_form,
    stored_key,
    tap,
    type_into,
    wait_for_route,
)
from tests.support.programs import run_checked

FLAGS = {
    "apps": [BALLOT],
    "web_views": ["ballot.result"],
    "api_open_reads": False,
    "api_allowed_hosts": ["*.test"],
    "api_readers": [f"projector:{credential('lamp')}"],
    "api_tls_port": 0,
}
XSS_PAYLOAD = "<img src=x onerror=window.harmed=1>"
HOSTS = (f"phone{number}.test" for number in count())


@pytest.fixture(scope="module")
def node(tmp_path_factory: pytest.TempPathFactory) -> Iterator[ClosedNetworkNode]:
    with ClosedNetworkNode(tmp_path_factory.mktemp("wallet") / "node", **FLAGS) as started:
        yield started


@pytest.fixture
def shell(node: ClosedNetworkNode, capsys: pytest.CaptureFixture[str]) -> Shell:
    return Shell(capsys, "--datadir", str(node.process.datadir))


@pytest.fixture
def phone(chromium: Browser, node: ClosedNetworkNode) -> Iterator[Browser]:
    """A phone's browser. The test fails if a page requested another host or had an uncaught error."""
    chromium.base = secure_base(node, next(HOSTS))
    chromium.view(LARGE_PHONE)
    chromium.clear_site_data()
    yield chromium
    chromium.driver.get("about:blank")
    own = (".test:", "://127.0.0.1:", "data:", "about:")
    assert [url for url in chromium.requests() if not any(part in url for part in own)] == []
    assert script_errors(chromium) == []


def open_link(phone: Browser, shell: Shell, name: str) -> dict[str, str]:
    """Create an account with this name, and open its login link on the phone. Returns the link and the address."""
    (link,) = make_links(shell, phone.base, name)
    phone.pass_warning(link["link"])
    wait_for_route(phone, "/app/ballot")
    return link


def call_ballot(node: ClosedNetworkNode, action: str, **arguments: object) -> None:
    node.call("dev_callapp", "ballot", action, arguments)


def test_voter_opens_a_link_and_votes_once(phone: Browser, node: ClosedNetworkNode, shell: Shell) -> None:
    link = open_link(phone, shell, "voter1")
    # The last 32 characters of a link are the secret.
    assert link["link"][-32:] not in phone.driver.current_url
    assert phone.texts("#wallet") == ["voter1"]
    send_form(phone, "open", poll="lunch", options=XSS_PAYLOAD)
    phone.wait_for_text("pending")
    admitted = send_form(phone, "admit", poll="lunch", voter="voter1")
    phone.until(lambda: phone.texts(f"{admitted} .badge") == ["pending"])
    outcome = send_form(phone, "vote", poll="lunch", option=XSS_PAYLOAD)
    phone.until(lambda: phone.texts(f"{outcome} .badge") == ["pending"])
    node.generate(1)
    phone.until(lambda: phone.texts(f"{outcome} .badge") == ["done"])
    phone.until(lambda: phone.texts("table[aria-label=counts] td") == ["lunch", XSS_PAYLOAD, "1"])
    assert phone.texts(f"table[aria-label=may_vote] a[href='#/account/{link['address']}']") == ["voter1"]
    phone.until(lambda: "PolllunchVotervoter1" in phone.texts(".receipts dl"))
    assert "voter1" in phone.js(
        "return [...document.querySelector('[data-parameter=voter]').list.options].map(o => o.value)"
    )
    send_form(phone, "vote", option="soup")
    phone.wait_for_text("Not sent: you have no vote in this poll")
    assert (phone.js("return window.harmed"), phone.overflow) == (None, 0)
    send_form(phone, "result", poll="lunch")
    tap(phone, "Open on a page of its own")
    wait_for_route(phone, "/app/ballot/result")
    assert phone.texts(".bars th, .bars td, .given") == ["Poll lunch", XSS_PAYLOAD, "1"]


def test_thirty_keys_vote_at_once(phone: Browser, node: ClosedNetworkNode, shell: Shell) -> None:
    links = make_links(shell, phone.base, *[f"pupil{number}" for number in range(30)])
    call_ballot(node, "open", poll="trip", options=["zoo"])
    for link in links:
        call_ballot(node, "admit", poll="trip", voter=link["address"])
    node.generate(1)
    phone.pass_warning(f"{phone.base}/#/app/ballot/result?poll=trip")
    script = """
        const { phraseFromText } = await import("/web/keys.js");
        await Promise.all(args.map(async (link) => {
          const node = await connect({ key: await keyFromPhrase(await phraseFromText(link)) });
          await node.app("ballot").send("vote", { poll: "trip", option: "zoo" });
        }));
    """
    run_script(phone, script, *[link["link"] for link in links])
    node.generate(1)
    phone.until(lambda: phone.texts(".bars th, .bars td") == ["zoo", "30"])


@pytest.mark.needs("zbarimg")
def test_qr_codes_of_the_sheet_decode_to_the_links(chromium: Browser, shell: Shell, tmp_path: Path) -> None:
    sheet, picture = tmp_path / "cards.html", tmp_path / "cards.png"
    result = shell("network", "link", "card1", "card2", "--url", "https://node.test:1", "--sheet", str(sheet), "--json")
    chromium.view(DESKTOP)
    chromium.driver.get(sheet.as_uri())
    chromium.screenshot(picture, DESKTOP)
    scanned = run_checked(["zbarimg", "--quiet", "--raw", "--nodbus", str(picture)], tmp_path)
    assert sorted(scanned.split()) == sorted(each["link"] for each in result.json["links"])


def test_payment_needs_a_confirmation_with_recipient_amount_and_fee(
    phone: Browser, node: ClosedNetworkNode, shell: Shell
) -> None:
    (payee,) = make_links(shell, phone.base, "ben-okafor")
    payer = open_link(phone, shell, "payer")
    node.call("dev_fund", payer["address"], 5 * 10**8)
    node.generate(1)
    phone.one("#wallet").click()
    phone.until(lambda: phone.texts(".tile .value")[:1] == ["5"] and phone.js("return document.images[0].naturalWidth"))
    type_into(phone, "[name=amount]", "1,5")
    type_into(phone, "[name=to]", "nobody\n")
    phone.wait_for_text('no account is called exactly "nobody"')
    type_into(phone, "[name=to]", "Okafor\n")
    phone.wait_for_text("Similar names are: ben-okafor.")
    type_into(phone, "[name=to]", "Ben Okafor\n")
    tap(phone, "Cancel")
    tap(phone, "Pay")
    phone.until(lambda: phone.texts(".outcome dd") == [f"ben-okafor {payee['address']}", "1.5 coins", "0 coins"])
    for screen in (SMALL_PHONE, DESKTOP, LARGE_PHONE):
        phone.view(screen)
        phone.until(lambda: phone.overflow <= 0)
    assert node.call("getrawmempool") == []
    assert [each.text for each in phone.find("main .primary") if each.is_displayed()] == ["Confirm and send"]
    tap(phone, "Confirm and send")
    phone.wait_for_text("Sent 1.5 coins to")
    assert phone.texts("#orders .badge") == ["pending"]
    node.generate(1)
    assert node.call("getaccount", payee["address"])["balance"] == 150_000_000
    phone.until(lambda: phone.texts(".tile .value")[:1] == ["3.5"] and phone.texts("#orders .badge") == ["done"])
    type_into(phone, "[name=amount]", "4")
    type_into(phone, "[name=to]", "ben-okafor\n")
    phone.wait_for_text("Not sent: you do not have enough coins.")


def test_dropped_payment_links_to_its_cause(phone: Browser, node: ClosedNetworkNode, shell: Shell) -> None:
    payer = open_link(phone, shell, "tenant")
    node.call("dev_fund", payer["address"], 5 * 10**8)
    node.generate(1)
    phone.one("#wallet").click()
    phone.until(lambda: phone.texts(".tile .value")[:1] == ["5"] and phone.js("return document.images[0].naturalWidth"))
    type_into(phone, "[name=amount]", "1")
    type_into(phone, "[name=to]", "tenant\n")
    tap(phone, "Confirm and send")
    phone.wait_for_text("on its way")

    node.call("droptransaction", *node.call("getrawmempool"))
    phone.wait_for_text("The node does not have it")
    phone.one("#orders a[href^='#/tx/']").click()
    phone.wait_for_text("operator removed it")


def test_dropped_call_warns_of_a_repetition_and_can_still_arrive(
    phone: Browser, node: ClosedNetworkNode, shell: Shell
) -> None:
    node.generate(1)
    open_link(phone, shell, "host")
    outcome = send_form(phone, "open", poll="supper", options="soup")
    phone.until(lambda: phone.texts(f"{outcome} .badge") == ["pending"])
    [txid] = node.call("getrawmempool")
    held_by_a_peer = node.call("getrawtransaction", txid)

    node.call("droptransaction", txid)
    phone.until(lambda: node.generate(1) and "does not have it" in phone.text)
    assert "twice" in phone.text

    node.call("sendrawtransaction", held_by_a_peer)
    node.generate(1)
    phone.until(lambda: phone.texts(f"{outcome} .badge") == ["done"])


def test_second_link_replaces_the_stored_key_only_after_confirmation(phone: Browser, shell: Shell) -> None:
    first = open_link(phone, shell, "first")
    (second,) = make_links(shell, phone.base, "second")
    before = stored_key(phone)
    phone.driver.get(second["link"])
    phone.until(lambda: phone.texts("main dd .hex") == [first["address"], second["address"]])
    assert phone.texts("main dd strong") == ["first", "second"]
    tap(phone, "Keep the stored key")
    phone.wait_for_text("Amount in coins")
    assert (stored_key(phone), phone.texts("#wallet")) == (before, ["first"])
    phone.js("""localStorage["pychain.key"] = '{"version": 2}'""")
    phone.driver.refresh()
    phone.wait_for_text("version 2")
    phone.driver.get(second["link"])
    tap(phone, "Replace it")
    wait_for_route(phone, "/app/ballot")
    assert phone.texts("#wallet") == ["second"]


FORGET_DURING_LOGIN_JS = """
const { identity } = await import("/js/identity.js");
const send = fetch;
window.fetch = async (url, options) => {
  if (String(url).endsWith("web/login") && (options.method ?? "GET") === args[0]) {
    window.fetch = send;
    await new Promise((resolve) => setTimeout(resolve));
    await identity.forget();
  }
  return send(url, options);
};
await identity.node.logIn().catch(() => {});
await new Promise((resolve) => setTimeout(resolve));
return document.cookie;
"""


@pytest.mark.parametrize("method", ["GET", "POST"], ids=["before signing", "after signing"])
def test_key_that_is_forgotten_during_a_login_leaves_no_cookie(phone: Browser, shell: Shell, method: str) -> None:
    open_link(phone, shell, f"slow-{method.lower()}")
    assert run_script(phone, FORGET_DURING_LOGIN_JS, method) == ""


def test_forgotten_key_cannot_read_and_its_link_restores_it_at_another_address(
    phone: Browser, node: ClosedNetworkNode, shell: Shell
) -> None:
    link = open_link(phone, shell, "forgetful")
    phone.go("/wallet")
    tap(phone, "your key")
    tap(phone, "Show recovery phrase")
    tap(phone, "Yes, show them")
    assert phone.texts(".phrase") == [json.loads(stored_key(phone) or "")["phrase"]]
    tap(phone, "Forget this key")
    assert stored_key(phone) is not None
    tap(phone, "Yes, forget it")
    phone.wait_for_text("Your card is needed")
    phone.one("#pulse[data-state=locked]")
    assert (stored_key(phone), phone.js("return document.cookie")) == (None, "")
    phone.go("/blocks")
    wait_for_route(phone, "/wallet")
    phone.pass_warning(secure_base(node, next(HOSTS)) + "/")
    type_into(phone, "[name=secret]", "abandon abandon\n")
    phone.wait_for_text("not 2")
    type_into(phone, "[name=secret]", link["link"] + "\n")
    wait_for_route(phone, "/app/ballot")
    assert phone.texts("#wallet") == ["forgetful"]
    phone.one("#pulse[data-state=live]")


def test_created_key_shows_the_command_and_works_once_it_has_a_name(phone: Browser, shell: Shell) -> None:
    phone.pass_warning(f"{phone.base}/")
    tap(phone, "Create a key")
    phone.wait_for_text("pychain network name NAME ")
    created = phone.texts(".panel .hex")[0].split()[-1]
    assert shell("network", "name", "newcomer", created).code == 0
    phone.until(lambda: phone.find("[name=to]") and phone.texts("#wallet") == ["newcomer"])
    for route, shown in (
        ("/peers", "only on its own machine"),
        ("/mining", "own miner"),
        ("/search?q=newcomer", created),
    ):
        phone.go(route)
        phone.wait_for_text(shown)
        assert "Stratum" not in phone.text
    assert shell("network", "revoke", "newcomer").code == 0
    wait_for_route(phone, "/wallet")
    phone.wait_for_text("Your card was revoked")
    assert "keep your card" not in phone.text.lower()
    assert (phone.texts("#wallet"), "pychain network" in phone.text) == (["newcomer (revoked)"], False)


def test_api_user_can_open_the_explorer(phone: Browser) -> None:
    phone.pass_warning(f"{phone.base}/#/peers")
    button = phone.one("[data-key=password] button")
    assert button.text == "Use an API password"
    # A headless browser has no dialog. This request puts the password into its cache, as the dialog does.
    script = """
        const request = new XMLHttpRequest();
        request.open("GET", "api/v1/status", false, "projector", "lamp");
        request.send();
        arguments[0].click();
    """
    phone.js(script, button)
    phone.wait_for_text("Known addresses")
    phone.driver.refresh()
    phone.wait_for_text("Known addresses")
    phone.one("#pulse[data-state=live]")


def test_outsider_can_open_only_a_public_view(phone: Browser, node: ClosedNetworkNode) -> None:
    phone.driver.get(node.base.replace("127.0.0.1", "outside.test") + "/#/app/ballot/result?poll=a?b%26c")
    phone.one("#pulse[data-state=locked]")
    phone.until(lambda: phone.texts(".given .text") == ["a?b&c"])
    phone.go("/app/ballot/other")
    tap(phone, "Use an API password")
    wait_for_route(phone, "/wallet")


def test_link_over_plain_http_stores_nothing_and_leads_to_https(
    phone: Browser, node: ClosedNetworkNode, shell: Shell
) -> None:
    (link,) = make_links(shell, phone.base, "careless")
    port = node.base.rpartition(":")[2]
    phone.driver.get(link["link"].replace("https", "http").replace(phone.base.rpartition(":")[2], port, 1))
    phone.wait_for_text("This page needs a secure connection")
    assert (phone.one("main a").get_attribute("href"), stored_key(phone)) == (link["link"], None)


@pytest.mark.parametrize(
    ("defect", "message"),
    [
        (
            "SubtleCrypto.prototype.importKey = async () => { throw new DOMException('', 'NotSupportedError') }",
            "cannot sign",
        ),
        ("Storage.prototype.setItem = () => { throw new DOMException('', 'QuotaExceededError') }", "refuses to store"),
    ],
    ids=["no Ed25519", "no storage"],
)
def test_browser_without_ed25519_or_storage_shows_the_cause(
    phone: Browser, shell: Shell, defect: str, message: str
) -> None:
    (link,) = make_links(shell, phone.base, message.replace(" ", "-"))
    phone.pass_warning(f"{phone.base}/#/wallet")
    phone.wait_for_text("Your card is needed")
    phone.js(defect)
    phone.driver.get(link["link"])
    phone.wait_for_text(message)
    assert stored_key(phone) is None
    assert (link["address"] in phone.text) == (message == "refuses to store")


@pytest.mark.parametrize("resource", ["words.txt", "login"])
def test_reload_completes_a_link_after_a_failed_request(phone: Browser, shell: Shell, resource: str) -> None:
    (link,) = make_links(shell, phone.base, f"lost-{resource[:5]}")
    with phone.blocking(f"*/web/{resource}"):
        phone.pass_warning(link["link"])
        phone.wait_for_text("The node does not answer. Check your connection, and reload the page.")
    phone.driver.refresh()
    phone.until(lambda: phone.texts("#wallet") == [link["name"]])


def test_application_page_explains_a_failed_login_and_recovers(phone: Browser, tmp_path: Path) -> None:
    spec = tmp_path / "quick.toml"  # on a development network, the forms work without a key
    spec.write_text(QUICK_NETWORK.toml())
    with Daemon(tmp_path / "node", network=str(spec), web=True, apps=[BALLOT]).wait_ready() as node:
        assert node.ready is not None
        phone.driver.get(f"{node.ready['api']}/#/key/{'0' * 32}")
        wait_for_route(phone, "/app/ballot")
        with phone.blocking("*/web/words.txt"):
            phone.driver.refresh()
            phone.wait_for_text("This browser has your key, but the node has not answered.")
        phone.wait_for_text("What you can do")


def test_refused_cookie_is_reported_and_not_mistaken_for_an_unnamed_key(phone: Browser, shell: Shell) -> None:
    (link,) = make_links(shell, phone.base, "no-cookies")
    phone.pass_warning(f"{phone.base}/#/wallet")
    phone.wait_for_text("Your card is needed")
    phone.js("const send = fetch; window.fetch = (url, options) => send(url, { ...options, credentials: 'omit' })")
    phone.driver.get(link["link"])
    phone.until(lambda: phone.find(".warning") or "no name" in phone.text)
    assert ("Allow cookies" in phone.text, "no name" in phone.text) == (True, False)


def test_open_network_without_open_reads_asks_for_a_password_and_not_for_a_name(phone: Browser, tmp_path: Path) -> None:
    with ApiNode(tmp_path / "node", web=True, api_open_reads=False) as node:
        phone.driver.get(f"{node.base}/#/key/{'0' * 32}")
        phone.wait_for_text("Forget this key")
        assert ("only to API users" in phone.text, "pychain network name" in phone.text) == (True, False)


def test_page_updates_after_a_restart_and_reloads_without_a_warning(
    phone: Browser, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    with ClosedNetworkNode(tmp_path / "node", **FLAGS) as first:
        phone.base = secure_base(first, next(HOSTS))
        open_link(phone, Shell(capsys, "--datadir", str(tmp_path / "node")), "patient")
    phone.one("#pulse[data-state=away]")
    with ClosedNetworkNode(tmp_path / "node", **FLAGS | {"api_tls_port": int(phone.base.rpartition(":")[2])}) as second:
        second.generate(7)
        phone.until(lambda: phone.texts("#pulse-text") == ["7"])
        phone.driver.refresh()
        phone.until(lambda: phone.texts("#pulse-text") == ["7"])


def test_link_redirects_to_the_site_whose_policy_blocks_injected_scripts(
    phone: Browser, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    with ClosedNetworkNode(tmp_path / "node", web_dir=empty_site(tmp_path / "site"), **FLAGS) as node:
        base = secure_base(node, next(HOSTS))
        (link,) = make_links(Shell(capsys, "--datadir", str(tmp_path / "node")), base, "visitor")
        phone.pass_warning(link["link"])
        phone.until(lambda: phone.driver.current_url == f"{base}/site/")
        script = """
            document.body.insertAdjacentHTML("beforeend", args[0]);
            await new Promise((resolve) => document.images[0].addEventListener("error", resolve));
            return [(await connect()).name, window.harmed ?? null];
        """
        assert run_script(phone, script, XSS_PAYLOAD) == ["visitor", None]
        assert any("Content Security Policy" in message for message in phone.console_messages())
