"""A stored payment does not hold up its account by surprise, and the advice for a refused one pays at most once."""

import re
from collections import Counter
from collections.abc import Iterator
from pathlib import Path
from random import Random
from types import SimpleNamespace
from typing import Any

import pytest

from pychain.base.codec import U64_MAX
from pychain.chain import encode_address
from pychain.chain.signing import sign_body
from pychain.chain.spec import packaged_text
from pychain.chain.transaction import transfer_body
from pychain.client import BlockingClient, DroppedError, InvalidPaymentError, RefusedError
from pychain.ledger.template import FRAME_BYTES
from pychain.testing import Network, Node, network
from pychain.wallet import PrivateKey, WalletError, dev_key
from pychain.wallet.keystore.errors import SigningError
from tests.client.test_exactly_once import KEY
from tests.client.test_pay_many import start_program
from tests.wallet.test_wallet_payment import NOT_CANONICAL, NOT_ON_CURVE, SMALL_ORDER

RELAY_RATE = 2_000
LEAST_FEE, MOST_FEE = 310, 1_550_000
"""The limits of the fee of a transfer without a memo, which has 155 bytes."""
UNSAFE_KEYS = [bytes.fromhex(each) for each in SMALL_ORDER + NOT_CANONICAL + NOT_ON_CURVE]
CUSTOMER = PrivateKey(b"c" * 32)


@pytest.fixture
def net() -> Iterator[Network]:
    with network(2, world="virtual", settings={"min_relay_fee": RELAY_RATE}) as started:
        yield started


def sign_unchecked(
    node: Node,
    to: bytes = CUSTOMER.public_key,
    amount: int = 5,
    fee: int = 1_000,
    signer: PrivateKey = KEY,
    memo: bytes = b"",
) -> bytes:
    """Returns a payment of `KEY` with the sequence 0, as a program without checks would store it."""
    body = transfer_body(KEY.public_key, 0, to, amount, fee, memo)
    return sign_body(signer, node.spec.genesis_hash, body).raw


def received(node: Node) -> int:
    return int(node.call("getaccount", encode_address(node.spec.hrp, CUSTOMER.public_key))["balance"])


def free_sequence(client: BlockingClient, sequence: int) -> str:
    """The first step of the manual."""
    return client.send_payment(client.sign_payment(KEY, KEY, 0, sequence=sequence, memo="cancel").raw)


def test_funded_node_accepts_whatever_was_signed(net: Network, run_seed: int) -> None:
    random, node = Random(run_seed), net[0]
    client, outcomes = start_program(node), Counter[str]()
    for _ in range(400):
        memo = random.randbytes(random.choice([0, 0, 1, 100, 512, 513]))
        size = 155 + len(memo)
        least, most = size * RELAY_RATE // 1000, size * 10_000
        fee = random.choice([None, None, 0, least - 1, least, least + 1, most, most + 1, 2 * most, U64_MAX])
        amount = random.choice([0, 1, 700, random.randrange(10**6), U64_MAX])
        key = random.choice([CUSTOMER.public_key, KEY.public_key, random.randbytes(32), random.choice(UNSAFE_KEYS)])
        sequence = U64_MAX if random.random() < 0.05 else outcomes["signed"]
        try:
            signed = client.sign_payment(
                KEY, encode_address(node.spec.hrp, key), amount, sequence=sequence, memo=memo, fee=fee
            )
        except InvalidPaymentError:
            outcomes["refused"] += 1
            continue
        assert client.send_payment(signed.raw, timeout_s=0) == signed.txid
        outcomes["signed"] += 1
        if outcomes["signed"] % 20 == 0:
            node.mine()

    node.mine()
    assert node.call("getaccount", node.wallet(0).address)["next_sequence"] == outcomes["signed"]
    assert min(outcomes["signed"], outcomes["refused"]) > 30


def test_fees_at_the_nodes_limits_are_signed_and_accepted(net: Network) -> None:
    client = start_program(net[0])
    for sequence, (fee, beyond) in enumerate([(LEAST_FEE, LEAST_FEE - 1), (MOST_FEE, MOST_FEE + 1)]):
        with pytest.raises(InvalidPaymentError, match=str(fee)):
            client.sign_payment(KEY, CUSTOMER, 5, sequence=sequence, fee=beyond)
        client.send_payment(client.sign_payment(KEY, CUSTOMER, 5, sequence=sequence, fee=fee).raw)


def test_payment_that_fits_no_block_is_neither_signed_nor_accepted(tmp_path: Path) -> None:
    spec = tmp_path / "small.toml"
    spec.write_text(re.sub(r"max_block_bytes = .*", "max_block_bytes = 600", packaged_text("dev")))
    with network(1, world="virtual", spec=spec) as net:
        client, memo = start_program(net[0]), bytes(600 - FRAME_BYTES - 155)
        with pytest.raises(RefusedError, match="pay 0 to the account itself with the sequence 0") as caught:
            client.send_payment(sign_unchecked(net[0], memo=memo + b"1"))
        assert caught.value.reason == "tx-size"
        with pytest.raises(InvalidPaymentError, match="shorter memo"):
            client.sign_payment(KEY, CUSTOMER, 5, sequence=0, memo=memo + b"1")

        client.send_payment(client.sign_payment(KEY, CUSTOMER, 5, sequence=0, memo=memo).raw)
        net[0].mine()

        assert received(net[0]) == 5


def test_memo_with_half_a_character_is_an_invalid_payment(net: Network) -> None:
    signer, ann, memo = net[0].wallet(3), net[0].wallet("ann").address, "order \ud83d"
    with BlockingClient.connect(url=net[0].url, login=net[0].login) as client:
        for attempt in (
            lambda: client.sign_payment(signer, ann, 5, sequence=0, memo=memo),
            lambda: client.pay(signer, ann, 5, memo=memo),
            lambda: client.pay_many(signer, [(ann, 5, memo)]),
        ):
            with pytest.raises(InvalidPaymentError, match="memo is not valid Unicode"):
                attempt()


def test_signers_failure_is_not_reported_as_an_invalid_payment(net: Network) -> None:
    def refuse(_: bytes) -> bytes:
        raise SigningError("the wallet is locked")

    for sign in (refuse, dev_key(1).sign):
        signer = SimpleNamespace(public_key=KEY.public_key, sign=sign)
        with pytest.raises(WalletError):
            start_program(net[0]).sign_payment(signer, CUSTOMER, 5, sequence=0)


@pytest.mark.parametrize(
    ("reason", "fault"),
    [
        ("unsafe-recipient", {"to": bytes(32)}),
        ("bad-tx-amount-overflow", {"amount": U64_MAX}),
        ("bad-tx-balance", {"amount": 2**62}),
        ("bad-tx-signature", {"signer": dev_key(1)}),
        ("min-relay-fee-not-met", {"fee": LEAST_FEE - 1}),
        ("max-fee-exceeded", {"fee": MOST_FEE + 1}),
    ],
)
def test_advice_frees_the_sequence_of_a_refused_payment(net: Network, reason: str, fault: dict[str, Any]) -> None:
    client, stuck = start_program(net[0]), sign_unchecked(net[0], **fault)
    later = client.sign_payment(KEY, CUSTOMER, 700, sequence=1)
    with pytest.raises(RefusedError, match="pay 0 to the account itself with the sequence 0") as caught:
        client.send_payment(stuck)
    assert caught.value.reason == reason
    with pytest.raises(RefusedError, match="earlier payments first"):
        client.send_payment(later.raw)

    freeing = free_sequence(client, 0)
    client.send_payment(later.raw)
    net[0].mine()
    net.wait_converged()

    assert (net[0].call("gettransferstatus", freeing)["status"], received(net[0])) == ("mined", 700)
    for node in net:
        with pytest.raises(DroppedError) as dropped:
            start_program(node).send_payment(stuck)
        assert dropped.value.conflict_txid == freeing


@pytest.mark.parametrize("fee", [LEAST_FEE - 1, MOST_FEE + 1])
def test_payment_with_a_refused_fee_counts_as_made_once_it_has_another_fee(net: Network, fee: int) -> None:
    client, stuck = start_program(net[0]), sign_unchecked(net[0], fee=fee)
    mended = client.send_payment(client.sign_payment(KEY, CUSTOMER, 5, sequence=0).raw)

    for _ in ("pending", "mined"):
        assert client.send_payment(stuck) == mended
        with pytest.raises(DroppedError):
            free_sequence(client, 0)
        net[0].mine()
    assert received(net[0]) == 5


def test_advice_does_not_pay_twice_if_another_node_mines_the_refused_payment(net: Network) -> None:
    client, stuck = start_program(net[0]), sign_unchecked(net[0], fee=LEAST_FEE - 1)
    net.partition([0], [1])
    with pytest.raises(RefusedError):
        client.send_payment(stuck)
    freeing = free_sequence(client, 0)

    net[1].mine(txs=[stuck.hex()])
    net.heal()
    net.wait_converged()

    # The freeing transfer is never confirmed, so the order is not paid again, and its stored payment counts as made.
    status = net[0].call("gettransferstatus", freeing)
    assert (status["status"], client.send_payment(stuck), received(net[0])) == ("dropped", status["conflict_txid"], 5)
