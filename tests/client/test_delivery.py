"""What a payment does after each answer of its node: send the same bytes again, sign again, wait, or fail."""

import pickle
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from typing import Any

import pytest

from pychain.client import ClientError, RefusedError, UnreachableError
from pychain.client.errors import INTERNAL_ERROR, NotConnectedError, UnauthorizedError
from pychain.client.payments import Habits, Order
from pychain.testing import Node
from tests.client.test_exactly_once import (
    KEY,
    PayingClient,
    PayingClientWithoutKeys,
    lose_request_while,
    lose_response,
    mine_and_get_shop_balance,
)
from tests.client.test_exactly_once import node as node
from tests.client.test_pay_many import start_program

LOSE_REQUEST = lose_request_while(lambda: None)


def fail_with(error: ClientError) -> Callable[[object], None]:
    """Returns a fault: the node never gets the submission, and the client gets this error."""

    def fail(_: object) -> None:
        raise error

    return fail


def refuse(reason: str) -> Callable[[object], None]:
    return fail_with(RefusedError(-26, f"{reason}: planted"))


@pytest.mark.parametrize("client", [PayingClient, PayingClientWithoutKeys])
@pytest.mark.parametrize(
    "faults",
    [
        pytest.param([lambda _: "OK"], id="an answer that is no txid"),
        pytest.param([fail_with(NotConnectedError("refused"))], id="no connection"),
        pytest.param([refuse("bad-tx-sequence-gap")], id="one gap"),
        pytest.param([LOSE_REQUEST, refuse("mempool-full")], id="no room for a transfer in doubt"),
        pytest.param([LOSE_REQUEST, refuse("sequence-pending")], id="a rival that never becomes pending"),
    ],
)
def test_passing_fault_ends_in_exactly_one_payment(node: Node, client: type[PayingClient], faults: list[Any]) -> None:
    assert [client(node, *faults).pay()] == node.call("getrawmempool")


@pytest.mark.parametrize("client", [PayingClient, PayingClientWithoutKeys])
@pytest.mark.parametrize(
    ("faults", "error", "uncertain"),
    [
        pytest.param([fail_with(UnauthorizedError("planted"))], UnauthorizedError, 0, id="wrong login"),
        pytest.param([refuse("bad-tx-sequence-gap")] * 2, RefusedError, 0, id="a gap that stays"),
        pytest.param([LOSE_REQUEST, refuse("bad-tx-balance")], RefusedError, 1, id="refusal of a transfer in doubt"),
    ],
)
def test_final_error_is_raised_without_another_attempt(
    node: Node, client: type[PayingClient], faults: list[Any], error: type[ClientError], uncertain: int
) -> None:
    with pytest.raises(error, match="planted") as caught:
        client(node, *faults).pay()
    assert len(caught.value.uncertain_txids) == uncertain
    assert node.call("getrawmempool") == []


class PayingClientOnSyncingNode(PayingClient):
    """Makes the node report a sync in its first three answers."""

    checks = 0

    def call(self, method: str, *params: Any, timeout_s: float | None = None) -> Any:
        result = super().call(method, *params)
        if method == "getblockchaininfo":
            self.checks += 1
            result["initialblockdownload"] = self.checks <= 3
        return result


def test_payment_waits_for_the_end_of_a_sync(node: Node) -> None:
    client = PayingClientOnSyncingNode(node)
    client.pay()
    assert (client.checks, mine_and_get_shop_balance(node)) == (4, 500)


@pytest.mark.parametrize(("timeout_s", "is_patient"), [(0, True), (60, False)])
def test_payment_that_may_not_wait_fails_during_a_sync(node: Node, timeout_s: int, is_patient: bool) -> None:
    client = PayingClientOnSyncingNode(node)
    client.payer.habits = Habits(is_patient=is_patient)
    with pytest.raises(ClientError, match="still syncing"):
        client.pay(timeout_s=timeout_s)
    assert node.call("getrawmempool") == []


@pytest.mark.parametrize("amount", [0, 500])
def test_repeated_payment_raises_its_fee_only_as_far_as_the_balance_allows(node: Node, amount: int) -> None:
    """After the first payment, the account can afford exactly one base unit more."""
    client = PayingClient(node)
    client.pay(node.wallet(0).balance() - 7 - (amount + 8), fee=7)
    dropped = []
    for _ in range(2):
        dropped.append(client.pay(amount, fee=7))
        node.call("droptransaction", dropped[-1])
    assert dropped[0] != dropped[1]

    if amount:
        with pytest.raises(RefusedError, match="txn-dropped"):
            client.pay(amount, fee=7)
    else:  # it moves no coins, so it may be the dropped transfer again
        assert client.pay(amount, fee=7) == dropped[1]


def test_accepted_transfer_is_no_longer_uncertain(node: Node, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("pychain.client.payments.BATCH", 1)
    shop, too_much = node.wallet("shop").address, node.wallet(0).balance()
    with pytest.raises(RefusedError, match="bad-tx-balance") as caught:
        start_program(node, lose_response).pay_many(KEY, [(shop, 500), (shop, too_much)])
    assert (caught.value.txids, caught.value.uncertain_txids) == (node.call("getrawmempool"), [])


@pytest.mark.parametrize("is_mined", [False, True])
def test_list_whose_last_transfer_got_a_higher_fee_can_be_repeated(node: Node, is_mined: bool) -> None:
    payments = [(node.wallet("shop").address, 500)] * 2
    txids = start_program(node).pay_many(KEY, payments, idempotency_key="wages")
    PayingClient(node).pay(sequence=1, fee=5_000)
    if is_mined:
        node.mine()

    assert start_program(node).pay_many(KEY, payments, idempotency_key="wages") == txids
    assert mine_and_get_shop_balance(node) == 1_000


@pytest.mark.parametrize("reason", ["sequence-pending", "txn-dropped"])
def test_refusal_under_the_same_key_ends_the_doubt(node: Node, reason: str) -> None:
    with pytest.raises(RefusedError, match="bad-tx-balance") as caught:
        PayingClient(node, LOSE_REQUEST, refuse(reason), refuse("bad-tx-balance")).pay()
    assert caught.value.uncertain_txids == []


def test_transfer_with_a_chosen_sequence_counts_as_paid_if_another_node_had_it_mined(node: Node) -> None:
    def mine_the_same_transfer() -> None:
        node.wallet(0).send(node.wallet("shop"), 500, fee=7)
        node.mine()

    txid = PayingClient(node, lose_request_while(mine_the_same_transfer)).pay(fee=7, sequence=0)
    assert node.call("getrawtransaction", txid, True)["confirmations"] == 1
    assert mine_and_get_shop_balance(node) == 500


@pytest.mark.parametrize("error", [RefusedError(INTERNAL_ERROR, "planted"), UnauthorizedError("planted")], ids=repr)
def test_error_that_decides_nothing_warns_of_the_transfer_in_doubt(node: Node, error: ClientError) -> None:
    """A caller that got a RefusedError would pay again."""
    with pytest.raises(UnreachableError, match="repeat the call only with idempotency_key=") as caught:
        PayingClient(node, lose_response, *[fail_with(error)] * 99).pay(timeout_s=1)
    assert [caught.value.txid] == node.call("getrawmempool")


def queue_first_turn(client: PayingClient, seconds: float) -> None:
    """Make the client's next payment wait for its first turn, as it would behind other payments."""
    waits_s = [seconds]

    @asynccontextmanager
    async def take_turn(key: int, timeout_s: float) -> AsyncIterator[None]:
        if waits_s and key >= 0:  # the turns of accounts
            client.node.network.sleep(waits_s.pop())
        yield

    client.payer.scheduler.take_turn = take_turn


@pytest.mark.parametrize(
    ("fault", "error", "uncertain"),
    [(LOSE_REQUEST, UnreachableError, 1), (refuse("sequence-pending"), RefusedError, 0)],
    ids=["no answer", "another payment was faster"],
)
@pytest.mark.parametrize("timeout_s", [0.5, 4])
def test_payment_that_times_out_in_the_queue_names_pay_many(
    node: Node, fault: Any, error: type[ClientError], uncertain: int, timeout_s: float
) -> None:
    client = PayingClient(node, *[fault] * 99)
    queue_first_turn(client, timeout_s)

    with pytest.raises(error, match=f"waited {timeout_s:.1f} s .*`pay_many`") as caught:
        client.pay(timeout_s=timeout_s)

    assert len(caught.value.uncertain_txids) == uncertain
    assert str(pickle.loads(pickle.dumps(caught.value))) == str(caught.value)


@pytest.mark.parametrize(
    ("reason", "queued_s", "timeout_s"),
    [("mempool-full", 1, 4), ("bad-tx-balance", 4, 4), ("sequence-pending", 0.001, 0)],
    ids=["a short wait", "a final refusal", "a single try"],
)
def test_error_with_another_cause_does_not_blame_the_queue(
    node: Node, reason: str, queued_s: float, timeout_s: float
) -> None:
    client = PayingClient(node, *[refuse(reason)] * 99)
    queue_first_turn(client, queued_s)

    with pytest.raises(RefusedError, match=f"^{reason}: planted$"):
        client.pay(timeout_s=timeout_s)


def test_list_does_not_blame_a_wait_before_its_last_progress(node: Node) -> None:
    client = PayingClient(node)
    queue_first_turn(client, 0.9)

    with pytest.raises(RefusedError, match="too-many-pending") as caught:
        client.pay_all([Order(node.wallet("shop").address, 500, b"")] * 65, timeout_s=1)

    assert "waited" not in str(caught.value)


@pytest.mark.parametrize("reason", ["bad-tx-sequence-gap", "bad-tx-sequence-used"])
def test_payment_with_a_chosen_sequence_is_not_signed_again_for_that_sequence(node: Node, reason: str) -> None:
    with pytest.raises(RefusedError, match="planted"):
        PayingClient(node, refuse(reason)).pay(sequence=0)


@pytest.mark.parametrize(("timeout_s", "is_patient"), [(0, True), (60, False)])
def test_payment_that_may_not_wait_fails_at_a_full_mempool(node: Node, timeout_s: int, is_patient: bool) -> None:
    client = PayingClient(node, refuse("mempool-full"))
    client.payer.habits = Habits(is_patient=is_patient)
    with pytest.raises(RefusedError, match="planted"):
        client.pay(timeout_s=timeout_s)
