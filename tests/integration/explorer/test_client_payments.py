"""The JavaScript client in Chromium: its keys and memos equal Python's, and each payment is made exactly once."""

import json
import threading
from collections.abc import Callable, Iterator
from pathlib import Path
from random import Random
from typing import Any

import pytest

from pychain import native
from pychain.chain.address import decode_address, encode_address
from pychain.chain.signing import fee_for
from pychain.chain.transaction import TRANSFER_BYTES
from pychain.consensus.structure import parse_transfer
from pychain.extras.apps.calls import encode_call
from pychain.wallet.derivation import account_key
from pychain.wallet.keys import PrivateKey, dev_key
from pychain.wallet.mnemonic import mnemonic_of, seed_of
from pychain.wallet.payment import Payment, sign_transfer
from tests.api.node import SPEC, ApiNode, address
from tests.api.web import Reply
from tests.daemon.process import TIMEOUT_S
from tests.integration.explorer.browser import Browser
from tests.integration.explorer.client_page import (
    Interceptor,
    LossyProxy,
    empty_site,
    lossy_proxy,
    run_script,
    script_errors,
)
from tests.wallet.test_wallet_payment import NOT_CANONICAL, NOT_ON_CURVE, SMALL_ORDER

RELAY_FEE = 1_234
GUESTBOOK = str(Path(__file__).with_name("guestbook.py"))


@pytest.fixture(scope="module")
def node(tmp_path_factory: pytest.TempPathFactory) -> Iterator[ApiNode]:
    root = tmp_path_factory.mktemp("client")
    with ApiNode(
        root / "node", web_dir=empty_site(root / "site"), apps=[GUESTBOOK], min_relay_fee=RELAY_FEE
    ) as started:
        yield started


@pytest.fixture
def page(chromium: Browser, node: ApiNode) -> Iterator[Browser]:
    chromium.driver.get(f"{node.base}/site/")
    yield chromium
    assert script_errors(chromium) == []


@pytest.fixture
def proxy(page: Browser, node: ApiNode) -> Iterator[LossyProxy]:
    with lossy_proxy(node.base) as started:
        page.driver.get(f"{started.base}/site/")
        yield started


@pytest.fixture
def payee(request: pytest.FixtureRequest) -> str:
    """An address that no other test pays."""
    return address(account_key(request.node.name.encode(), 0))


def mine_and_get_balance(node: ApiNode, account: str) -> int:
    node.generate(1)
    return int(node.call("getaccount", account)["balance"])


def fetch_transfer(node: ApiNode, txid: str) -> Any:
    return parse_transfer(bytes.fromhex(node.call("getrawtransaction", txid)))


# --- keys and encodings


@pytest.mark.parametrize("entropy", [bytes(16), bytes(range(20)), b"\xff" * 32])
def test_recovery_phrase_gives_the_first_account_of_the_python_wallet(page: Browser, entropy: bytes) -> None:
    """The phrase is also accepted as a numbered list of four-letter abbreviations, with a BOM and CRLF."""
    phrase = mnemonic_of(entropy)
    numbered = "\ufeff" + ",\r\n".join(f"{at}. {word[:4].upper()}" for at, word in enumerate(phrase.split(), 1))
    script = "return Promise.all(args.map(async (text) => (await connect({ key: await keyFromPhrase(text) })).address))"
    assert run_script(page, script, phrase, numbered) == [address(account_key(seed_of(phrase), 0))] * 2


def test_invalid_recovery_phrase_is_refused_without_being_quoted(page: Browser) -> None:
    texts = ["", "zoo " * 11, "zoo " * 12, "zoo " * 11 + "zoox", "2 zoo 1 " + "zoo " * 10 + "wrong"]
    errors = run_script(page, "return Promise.all(args.map((text) => failure(keyFromPhrase(text))))", *texts)
    assert [error.get("name") for error in errors] == ["TypeError"] * len(texts)
    assert not any("zoo" in error["message"] for error in errors)


def test_stored_key_is_the_default_and_another_version_is_reported(page: Browser) -> None:
    phrase = mnemonic_of(bytes(16))
    script = """
        const found = [];
        for (const version of [1, 2]) {
          localStorage["pychain.key"] = JSON.stringify({ version, phrase: args[0] });
          found.push(await connect().then((node) => node.address, (error) => error.message));
        }
        localStorage.clear();
        const node = await connect();
        const errors = [await failure(node.pay("x", 1)), await failure(node.app("guestbook").send("rate"))];
        const { web } = await node.get("status");
        return [...found, [node.address, node.name, web, ...errors.map((each) => each.name)]];
    """
    version_1_address, version_2_error, without_key = run_script(page, script, phrase)
    assert version_1_address == address(account_key(seed_of(phrase), 0))
    assert "version 2" in version_2_error
    assert without_key == [None, None, True, "TypeError", "TypeError"]


def test_call_memos_are_encoded_as_in_python(page: Browser, node: ApiNode) -> None:
    text = "".join(map(chr, range(1, 0x20))) + '\x7f\x80"\\/\u2028\u2029é😀\uffff'
    script = """
        const book = (await connect({ key: await devKey(0) })).app("guestbook");
        const text = String.fromCodePoint(...args[0]);
        const txids = [await book.send("sign", { title: "a", text, tags: ["b"] })];
        txids.push(await book.send("rate", { score: 2n ** 63n - 1n, dataset: "a", negate: false }));
        const { canonicalJson } = await import("/web/json.js");
        return [txids, canonicalJson({ "😀": -0, "\\uffff": "\\0", 10: [], 9: {} })];
    """
    txids, sorted_keys = run_script(page, script, [ord(each) for each in text])
    assert [fetch_transfer(node, txid).memo for txid in txids] == [
        encode_call("guestbook", "sign", {"title": "a", "text": text, "tags": ["b"]}),
        encode_call("guestbook", "rate", {"score": 2**63 - 1, "dataset": "a", "negate": False}),
    ]
    assert b"app:a.b " + sorted_keys.encode() == encode_call("a", "b", {"😀": 0, "\uffff": "\0", "10": [], "9": {}})


def test_invalid_number_address_or_memo_is_a_type_error(page: Browser, node: ApiNode, payee: str) -> None:
    script = """
        const node = await connect({ key: await devKey(1) }), book = node.app("guestbook"), [to] = args;
        const mistyped = to.slice(0, -1) + (to.endsWith("q") ? "p" : "q");
        const attempts = [
          ...[0.5, 2 ** 53, NaN, -1, 2n ** 64n, "1", null].map((amount) => node.pay(to, amount)),
          ...[mistyped, to.slice(0, -1), `${to}q`, `t${to.slice(1)}`, "anna", null].map((each) => node.pay(each, 1)),
          ...[7, "x".repeat(513), "\\ud800"].map((memo) => node.pay(to, 1, { memo })),
          ...[0.5, 2 ** 53, undefined, new Date(), [[1.5]]].map((score) => book.send("rate", { score })),
        ];
        return (await Promise.all(attempts.map(failure))).map((error) => error.name);
    """
    assert set(run_script(page, script, payee)) == {"TypeError"}
    assert node.call("getaccount", address(dev_key(1)))["pending_sequence"] == 0


# --- payments


def test_funded_key_pays_the_exact_amount_and_the_relay_fee(page: Browser, node: ApiNode, payee: str) -> None:
    script = """
        const node = await connect({ key: await devKey(2) });
        const txids = [await node.pay(args[0], 7n, { memo: "é" })];
        txids.push(await node.pay(args[0].toUpperCase(), 5, { memo: Uint8Array.of(0, 255) }));
        return [txids, Number(await node.fee({ memo: "é" }))];
    """
    txids, announced_fee = run_script(page, script, payee)
    fee = fee_for(TRANSFER_BYTES + 2, RELAY_FEE)
    transfers = [fetch_transfer(node, txid) for txid in txids]
    assert [(each.amount, each.fee, each.memo) for each in transfers] == [(7, fee, "é".encode()), (5, fee, b"\0\xff")]
    assert (announced_fee, mine_and_get_balance(node, payee)) == (fee, 12)


def test_payment_from_an_unfunded_key_fails_with_the_nodes_reject_reason(
    page: Browser, node: ApiNode, payee: str
) -> None:
    phrase = mnemonic_of(b"unfunded account")
    script = "return failure((await connect({ key: await keyFromPhrase(args[0]) })).pay(args[1], 1))"
    error = run_script(page, script, phrase, payee)
    key: PrivateKey = account_key(seed_of(phrase), 0)
    (expected,) = node.call(
        "testmempoolaccept", [node.transfer(key, dev_key(0), 1, fee_for(TRANSFER_BYTES, RELAY_FEE))]
    )
    assert (error["name"], error["code"], error["txid"]) == ("NodeError", -26, None)
    assert error["message"].startswith(expected["reject-reason"])


def test_two_tabs_make_all_their_equal_payments(page: Browser, node: ApiNode, payee: str) -> None:
    script = """
        const node = await connect({ key: await devKey(3) }), channel = new BroadcastChannel("start");
        const start = () => Promise.all(Array.from({ length: 10 }, () => node.pay(args[0], 1)));
        if (args[1]) channel.postMessage("now");
        window.paid = args[1] ? start() : new Promise((resolve) => (channel.onmessage = resolve)).then(start);
    """
    first = page.driver.current_window_handle
    run_script(page, script, payee, 0)
    page.driver.switch_to.new_window("tab")
    try:
        page.driver.get(f"{node.base}/site/")
        run_script(page, script, payee, 1)
        txids = run_script(page, "return window.paid")
    finally:
        page.driver.close()
        page.driver.switch_to.window(first)
    assert len({*txids, *run_script(page, "return window.paid")}) == mine_and_get_balance(node, payee) == 20


def lose_response(failure_mode: str, node: ApiNode) -> Interceptor:
    """Returns an interceptor that loses one response, or replaces it with an intermediary's page."""

    def intercept(forward: Callable[[], Reply]) -> Reply | str:
        if failure_mode != "never forwarded":
            forward()
        if failure_mode == "mined meanwhile":
            node.generate(1)
        pages = {
            "gateway error": Reply(502, {}, b"Bad Gateway"),
            "login page": Reply(200, {}, b"<html>"),
            "tunnel offline": Reply(404, {"content-type": "text/html"}, b"<html>"),
        }
        return pages.get(failure_mode, failure_mode)

    return intercept


@pytest.mark.parametrize(
    "failure_mode",
    ["cut", "drop", "never forwarded", "mined meanwhile", "gateway error", "login page", "tunnel offline"],
)
def test_payment_whose_response_is_lost_is_mined_once(
    page: Browser, proxy: LossyProxy, node: ApiNode, payee: str, failure_mode: str
) -> None:
    proxy.interceptors = [lose_response(failure_mode, node)] * 2
    txid = run_script(page, "return (await connect({ key: await devKey(4) })).pay(args[0], 1)", payee)
    assert proxy.submissions == [proxy.submissions[0]] * 3
    assert (fetch_transfer(node, txid).raw.hex(), mine_and_get_balance(node, payee)) == (proxy.submissions[0]["hex"], 1)


@pytest.mark.parametrize("is_mined", [False, True])
def test_payment_is_signed_again_if_its_lost_response_refused_it_as_a_duplicate(
    page: Browser, proxy: LossyProxy, node: ApiNode, payee: str, is_mined: bool
) -> None:
    """Two clients sign an identical transfer. The node accepts the first, and its refusal of the second is lost.

    The second client must not take the first client's transfer for its own, so two payments are mined.
    """
    both_signed, first_accepted = threading.Barrier(2, timeout=TIMEOUT_S), threading.Event()

    def accept_first(forward: Callable[[], Reply]) -> Reply:
        both_signed.wait()
        reply = forward()
        if is_mined:
            node.generate(1)
        first_accepted.set()
        return reply

    def drop_second_response(forward: Callable[[], Reply]) -> str:
        both_signed.wait()
        first_accepted.wait(TIMEOUT_S)
        forward()
        return "drop"

    proxy.interceptors = [accept_first, drop_second_response]
    script = "return Promise.all([0, 1].map(async () => (await connect({ key: await devKey(5) })).pay(args[0], 1)))"
    assert len(set(run_script(page, script, payee))) == mine_and_get_balance(node, payee) == 2
    assert proxy.submissions[0]["hex"] == proxy.submissions[1]["hex"]


def test_payment_fails_if_it_is_dropped_while_its_response_is_lost(
    page: Browser, proxy: LossyProxy, node: ApiNode, payee: str
) -> None:
    def drop(forward: Callable[[], Reply]) -> str:
        node.call("droptransaction", json.loads(forward().body)["result"])
        return "drop"

    proxy.interceptors = [drop]
    error = run_script(page, "return failure((await connect({ key: await devKey(4) })).pay(args[0], 1))", payee)
    assert node.call("gettransferstatus", error["txid"])["status"] == "dropped"
    assert mine_and_get_balance(node, payee) == 0


def test_error_of_a_payment_in_doubt_has_the_transfer_to_repeat(
    page: Browser, proxy: LossyProxy, node: ApiNode, payee: str
) -> None:
    """The first request arrives only after the repetition."""
    proxy.interceptors = [lose_response("never forwarded", node)] * 9
    script = """const { Deadline } = await import("/web/session.js");
        Deadline.prototype.pause = async () => false;
        return (await connect({ key: await devKey(4) })).pay(args[0], 1).catch((error) => [error.message, error.hex])"""
    message, transfer = run_script(page, script, payee)
    proxy.interceptors = []

    run_script(page, "return (await connect({ key: await devKey(4) })).sendPayment(args[0])", transfer)

    assert ("sendPayment(error.hex)" in message, transfer) == (True, proxy.submissions[0]["hex"])
    assert mine_and_get_balance(node, payee) == 1


def test_stored_payment_is_made_once_and_its_rival_is_refused(page: Browser, node: ApiNode, payee: str) -> None:
    sign = """const node = await connect({ key: await devKey(4) });
        const sequence = (await node.get(`account/${node.address}`)).pending_sequence;
        const signed = await Promise.all([7, 8].map((amount) => node.signPayment(args[0], amount, { sequence })));
        return signed.map(({ txid, hex }) => ({ txid, hex }));"""
    send = """const node = await connect({ key: await devKey(4) });
        return [await failure(node.sendPayment(args[0].hex)), (await node.transferStatus(args[0].txid)).status];"""
    stored, rival = run_script(page, sign, payee)

    for status, blocks in ("pending", 0), ("pending", 1), ("mined", 1):
        assert run_script(page, send, stored) == [{"result": stored["txid"]}, status]
        error, rival_status = run_script(page, send, rival)
        assert (error["name"], rival_status) == ("NodeError", "unknown")
        if blocks:
            node.generate(blocks)
    assert mine_and_get_balance(node, payee) == 7


def sign_with_fee(node: ApiNode, to: str, amount: int, fee: int, memo: bytes = b"") -> str:
    """Returns a transfer of development key 4 with the first sequence that is not mined, in hex."""
    sequence = node.call("getaccount", address(dev_key(4)))["next_sequence"]
    payment = Payment(decode_address(SPEC.hrp, to), amount, fee, memo)
    return sign_transfer(dev_key(4), SPEC.genesis_hash, sequence, payment).raw.hex()


def test_stored_payment_succeeds_on_a_node_that_has_seen_only_its_bump(
    page: Browser, node: ApiNode, payee: str
) -> None:
    first, bump = [sign_with_fee(node, payee, 7, fee) for fee in (1_000, 9_000)]
    txid = node.call("sendrawtransaction", bump)
    send = "return failure((await connect()).sendPayment(args[0]))"
    assert run_script(page, send, first) == {"result": txid}

    run_script(page, "return (await connect({ key: await devKey(4) })).pay(args[0], 1)", payee)
    assert mine_and_get_balance(node, payee) == 8
    assert run_script(page, send, first) == {"result": txid}


def test_stored_payment_with_a_refused_fee_succeeds_once_it_is_mined_with_another(
    page: Browser, node: ApiNode, payee: str
) -> None:
    node.generate(1)
    refused, mended = [sign_with_fee(node, payee, 7, fee) for fee in (1, 1_000)]
    send = "return failure((await connect()).sendPayment(args[0]))"
    assert "later payments wait" in run_script(page, send, refused)["message"]

    txid = node.call("sendrawtransaction", mended)
    node.generate(1)

    assert run_script(page, send, refused) == {"result": txid}


def test_payment_is_signed_for_exactly_the_keys_that_a_node_accepts(page: Browser, run_seed: int) -> None:
    random = Random(run_seed)
    keys = [*map(bytes.fromhex, SMALL_ORDER + NOT_CANONICAL + NOT_ON_CURVE), *[random.randbytes(32) for _ in range(60)]]
    keys += [
        (y + sign).to_bytes(32, "little") for y in (*range(20), *range(2**255 - 40, 2**255)) for sign in (0, 2**255)
    ]
    script = """const node = await connect({ key: await devKey(4) });
        const names = [];
        for (const to of args[0])
          names.push((await failure(node.signPayment(to, 1, { sequence: 0 }))).name ?? "signed");
        return names;"""

    outcomes = run_script(page, script, [encode_address(SPEC.hrp, key) for key in keys])

    assert outcomes == ["signed" if native.is_canonical_large_order(key) else "TypeError" for key in keys]


def test_numbers_that_no_node_accepts_are_not_signed(page: Browser, payee: str) -> None:
    script = """const node = await connect({ key: await devKey(4) }), most = 2n ** 64n - 1n;
        const sign = (amount, sequence) => node.signPayment(args[0], amount, { sequence });
        const signed = [sign(1, most), sign(most, 0)];
        return (await Promise.all(signed.map(failure))).map(({ name }) => name ?? "signed");"""

    assert run_script(page, script, payee) == ["TypeError", "TypeError"]


def test_payment_is_not_signed_while_the_node_needs_a_fee_above_its_own_limit(page: Browser, payee: str) -> None:
    script = """const node = await connect({ key: await devKey(4) }), send = fetch;
        window.fetch = async (url, options) => {
          const text = await (await send(url, options)).text();
          return new Response(text.replace(/"mempoolminfee":\\d+/, '"mempoolminfee":10000001'));
        };
        return (await failure(node.signPayment(args[0], 1, { sequence: 0 }))).message ?? "signed";"""

    assert run_script(page, script, payee).startswith("max-fee-exceeded")


def test_payment_that_fits_no_block_is_not_signed(page: Browser, payee: str) -> None:
    script = """const node = await connect({ key: await devKey(4) }), send = fetch;
        window.fetch = async (url, options) => {
          const text = await (await send(url, options)).text();
          return new Response(text.replace(/"max_transfer_bytes":\\d+/, '"max_transfer_bytes":156'));
        };
        const signed = ["a", "ab"].map((memo) => node.signPayment(args[0], 1, { sequence: 0, memo }));
        return (await Promise.all(signed.map(failure))).map(({ message }) => message?.split(":")[0] ?? "signed");"""

    assert run_script(page, script, payee) == ["signed", "tx-size"]


def test_advice_for_a_refused_payment_frees_its_sequence(page: Browser, node: ApiNode, payee: str) -> None:
    node.generate(1)
    script = """const node = await connect({ key: await devKey(4) });
        const N = (await node.get(`account/${node.address}`)).pending_sequence;
        const large = await node.signPayment(args[0], 2n ** 63n, { sequence: N });
        const later = await node.signPayment(args[0], 7, { sequence: N + 1 });
        const { message } = await failure(node.sendPayment(large.hex));
        await node.sendPayment((await node.signPayment(node.address, 0, { sequence: N, memo: "cancel" })).hex);
        await node.sendPayment(later.hex);
        return message.includes(`itself with the sequence ${N}`);"""

    assert run_script(page, script, payee)
    assert mine_and_get_balance(node, payee) == 7


def test_call_is_found_by_its_fee_bump(page: Browser, node: ApiNode) -> None:
    memo = encode_call("guestbook", "sign", {"title": "bumped", "text": "once"})
    unsent, *calls = [sign_with_fee(node, address(dev_key(4)), 0, fee, memo) for fee in (999, 1_000, 9_000)]
    first, bump = [node.call("sendrawtransaction", each) for each in calls]
    node.generate(1)

    wait = "return (await (await connect()).app('guestbook').wait(args[0], { timeoutS: 10 })).txid"
    assert run_script(page, wait, first) == bump
    assert run_script(page, "return (await connect()).sendPayment(args[0])", unsent) == bump


def test_payment_without_any_response_fails_with_its_txid(
    page: Browser, proxy: LossyProxy, node: ApiNode, payee: str
) -> None:
    """Every response is lost. The page's clock runs 100 times faster, so that the client soon gives up."""
    proxy.interceptors = [lose_response("drop", node)] * 100
    script = """
        const node = await connect({ key: await devKey(6) }), now = performance.now.bind(performance);
        performance.now = () => 100 * now();
        return failure(node.pay(args[0], 1));
    """
    error = run_script(page, script, payee)
    assert (error["name"], error["code"], "reload" in error["message"]) == ("NodeError", None, True)
    assert (fetch_transfer(node, error["txid"]).amount, mine_and_get_balance(node, payee)) == (1, 1)


@pytest.mark.parametrize("sleeps_in_attempt", [1, 2], ids=["after the loss", "while it repeats"])
def test_payment_is_not_repeated_after_its_idempotency_key_expired_during_sleep(
    page: Browser, tmp_path: Path, payee: str, sleeps_in_attempt: int
) -> None:
    """The first response is lost, and the phone sleeps for two hours, in which the node forgets the idempotency key."""
    script = """
        const node = await connect({ key: await devKey(0) }), realFetch = fetch, now = Date.now;
        let attempts = 0;
        window.fetch = (url, options) => {
          // `performance.now` and the timers stand still while a phone sleeps.
          if (options.body && ++attempts === args[1]) Date.now = () => now() + 7_200_000;
          return realFetch(url, options);
        };
        return failure(node.pay(args[0], 1));
    """
    # Keys age by the node's running time, which no clock moves. So this node keeps only its newest key.
    forgetful = "import pychain.node.idempotency as keys; keys.AUTOMATIC_KEY_S = -1"
    site = empty_site(tmp_path / "site")
    with ApiNode(tmp_path / "node", prelude=forgetful, web_dir=site) as node, lossy_proxy(node.base) as proxy:

        def accept_and_forget_the_key(forward: Callable[[], Reply]) -> str:
            forward()
            node.generate(1)
            # Another submission makes the node remove its expired keys.
            proxy.node.call("sendnewtransaction", hex=node.transfer(dev_key(1), dev_key(2), 1), idempotency_key="1")
            return "drop"

        proxy.interceptors = [accept_and_forget_the_key]
        page.driver.get(f"{proxy.base}/site/")
        error = run_script(page, script, payee, sleeps_in_attempt)
        assert mine_and_get_balance(node, payee) == 1
        assert (fetch_transfer(node, error["txid"]).amount, len(proxy.submissions)) == (1, sleeps_in_attempt)


def test_payment_waits_while_the_node_is_behind(page: Browser, payee: str) -> None:
    """The first three status responses are changed to `"behind":true`, so the client must poll four times."""
    script = """
        const node = await connect({ key: await devKey(6) }), realFetch = fetch, asked = [];
        window.fetch = async (url, options) => {
          asked.push(url.pathname.split("/")[3] ?? "send");
          const answer = await realFetch(url, options);
          return asked.length > 3 ? answer : new Response((await answer.text()).replace('nd":false', 'nd":true'));
        };
        await node.pay(args[0], 1);
        return asked;
    """
    assert run_script(page, script, payee) == [*["status"] * 4, "account", "send"]


def test_payment_waits_once_for_each_outage(page: Browser, payee: str) -> None:
    """The status responses get the outages of a list. At `late`, the clock moves past the ten seconds of the wait."""
    script = """
        const node = await connect({ key: await devKey(6) }), realFetch = fetch, realNow = Date.now, rounds = [];
        for (const outages of [["a", "a", null], ["b", "late"], ["b"], ["c", null]]) {
          window.fetch = async (url, options) => {
            const answer = await realFetch(url, options);
            if (!url.pathname.endsWith("/status")) return answer;
            let name = outages.shift();
            if (name === "late") [name, Date.now] = ["b", () => realNow() + 11_000];
            rounds.push(name);
            return new Response((await answer.text()).replace('outage":null', `outage":${JSON.stringify(name)}`));
          };
          await node.pay(args[0], 1);
          rounds.push("paid");
        }
        return rounds;
    """
    rounds = ["a", "a", None, "paid", "b", "b", "paid", "b", "paid", "c", None, "paid"]
    assert run_script(page, script, payee) == rounds


@pytest.mark.parametrize("lost_answers", [0, 1])
def test_payment_equal_to_a_dropped_one_gets_another_txid(
    page: Browser, proxy: LossyProxy, node: ApiNode, payee: str, lost_answers: int
) -> None:
    script = "return (await connect({ key: await devKey(7) })).pay(args[0], 1)"
    dropped = run_script(page, script, payee)
    node.call("droptransaction", dropped)
    proxy.interceptors = [lose_response("drop", node)] * lost_answers
    assert run_script(page, script, payee) != dropped
    assert mine_and_get_balance(node, payee) == 1


def test_idempotency_keys_of_browsers_belong_to_their_sender(node: ApiNode, proxy: LossyProxy) -> None:
    """Two senders and an API user each use the key "1", and get three different transfers."""
    transfers = [node.transfer(dev_key(index), dev_key(0), 1, 1_000) for index in (8, 9)]
    txids = [proxy.node.call("sendnewtransaction", hex=each, idempotency_key="1").json["result"] for each in transfers]
    txids.append(node.call("sendnewtransaction", node.transfer(dev_key(8), dev_key(0), 2, 1_000), None, "1"))
    assert len(set(txids)) == 3


def test_default_waits_for_a_block_last_15_intervals(page: Browser, payee: str) -> None:
    """The mempool has no room. Each request for the account or a receipt takes 20 s on the page's clock."""
    script = """
        const node = await connect({ key: await devKey(6) }), realFetch = fetch, startMs = Date.now();
        let seconds = 0;
        Date.now = () => startMs + 1_000 * seconds;
        const full = JSON.stringify({ jsonrpc: "2.0", id: 1, error: { code: -26, message: "mempool-full: no room" } });
        globalThis.fetch = (url, options) => {
          if (/account|receipts/.test(url)) seconds += 20;
          if (options.body?.includes("sendnewtransaction")) return Promise.resolve(new Response(full));
          return realFetch(url, options);
        };
        const refusal = await failure(node.pay(args[0], 1)), refusedAt = seconds;
        const late = await failure(node.app("guestbook").wait("00".repeat(32)));
        return [refusal.message, refusedAt, late.message];
    """
    refusal, seconds, late = run_script(page, script, payee)
    assert (refusal, seconds, late[:11]) == ("mempool-full: no room", 160, "after 150 s")
