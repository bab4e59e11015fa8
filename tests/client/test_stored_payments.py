"""A payment that is signed, stored and sent later is made once, and replaces no other payment."""

import asyncio
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from pychain.client import BlockingClient, Client, DroppedError, InvalidPaymentError, RefusedError
from pychain.testing import Network, network
from pychain.wallet import dev_key
from tests.client.test_exactly_once import KEY, lose_response
from tests.client.test_pay_many import SHOP, pending, start_program
from tests.daemon.process import Daemon


@pytest.fixture
def net() -> Iterator[Network]:
    with network(2, world="virtual") as started:
        yield started


def test_both_clients_sign_send_and_read_the_status_on_a_real_node(pychain_network: Any) -> None:
    [node] = pychain_network(1)

    async def send(raw: bytes) -> str:
        async with Client.connect(url=node.url, login=node.login) as client:
            return (await client.transfer_status(await client.send_payment(raw))).status

    with BlockingClient.connect(url=node.url, login=node.login) as client:
        signed = client.sign_payment(KEY, SHOP, 5, sequence=0, memo="é")
        assert client.transfer_status(signed.txid).status == "unknown"
        assert asyncio.run(send(signed.raw)) == "pending"
        assert (pending(node, "memo"), pending(node, "fee")) == (["c3a9"], [signed.fee])
        node.mine(2)
        assert client.transfer_status(client.send_payment(signed.raw)).confirmations == 2


def test_equal_payments_are_each_made_once_through_any_node(net: Network) -> None:
    shop = net[0].wallet("shop")
    signed = [start_program(net[0]).sign_payment(KEY, shop, 5, sequence=number) for number in range(3)]
    with pytest.raises(RefusedError, match="bad-tx-sequence-gap"):
        start_program(net[0]).send_payment(signed[1].raw)

    for _ in ("pending", "mined"):
        for node in net:
            sent = [start_program(node, lose_response).send_payment(each.raw) for each in signed]
            assert sent == [each.txid for each in signed]
            net.advance(10)
        net[0].mine()
        net.wait_converged()
    assert shop.balance() == 15


@pytest.mark.parametrize("was_sent", [False, True])
@pytest.mark.parametrize("is_mined", [False, True])
def test_payment_fails_if_another_has_its_sequence(net: Network, was_sent: bool, is_mined: bool) -> None:
    client = start_program(net[0])
    signed = client.sign_payment(KEY, SHOP, 5, sequence=0, fee=10_000)
    if was_sent:
        client.send_payment(signed.raw)
    other = client.pay(KEY, SHOP, 6, sequence=0, fee=20_000 if was_sent else 1_000)
    net.advance(10)
    if is_mined:
        net[0].mine()
        net.wait_converged()

    for node in net:
        with pytest.raises(DroppedError) as caught:
            start_program(node).send_payment(signed.raw)
        assert (caught.value.txid, caught.value.sequence, caught.value.conflict_txid) == (signed.txid, 0, other)
        assert node.call("gettransferstatus", other)["status"] == ("mined" if is_mined else "pending")


def test_fee_bump_replaces_its_payment_and_both_can_be_sent_again(net: Network) -> None:
    client = start_program(net[0])
    first, bump = [client.sign_payment(KEY, SHOP, 5, sequence=0, fee=fee) for fee in (1_000, 9_000)]
    assert [client.send_payment(each.raw) for each in (first, bump, first)] == [first.txid, bump.txid, bump.txid]
    net[0].mine()
    assert [client.send_payment(each.raw) for each in (first, bump)] == [bump.txid] * 2


@pytest.mark.parametrize("mined_fee", [1_000, 9_000], ids=["the first is mined", "the bump is mined"])
@pytest.mark.parametrize("amount", [10_000, None], ids=["same amount", "fee from the amount"])
def test_payment_succeeds_on_a_node_that_knows_only_its_other_transfer(
    net: Network, mined_fee: int, amount: int | None, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("pychain.client.stored_payments.HISTORY_PAGE", 2)
    client = start_program(net[0])
    client.pay(KEY, SHOP, 1)
    signed = {
        fee: client.sign_payment(KEY, SHOP, amount or 10_000 - fee, sequence=1, fee=fee) for fee in (1_000, 9_000)
    }
    mined = client.send_payment(signed.pop(mined_fee).raw)
    # These fill the pages of the history before the mined transfer is found.
    client.pay_many(KEY, [(SHOP, 2), (KEY, 3), (SHOP, 4)])
    net[0].mine()
    client.pay_many(dev_key(1), [(KEY, 5)] * 3)
    net[0].mine()
    net.wait_converged()

    [unknown] = signed.values()
    assert [start_program(node).send_payment(unknown.raw) for node in net] == [mined] * 2


def test_payment_to_oneself_succeeds_if_it_is_mined_with_another_fee(net: Network) -> None:
    client = start_program(net[0])
    first, bump = [client.sign_payment(KEY, KEY, 0, sequence=0, memo="call", fee=fee) for fee in (1_000, 9_000)]
    net[0].mine(txs=[first.raw.hex()])
    assert client.send_payment(bump.raw) == first.txid


def test_dropped_payment_is_sent_again_while_its_sequence_is_free(net: Network) -> None:
    client = start_program(net[0])
    signed = client.sign_payment(KEY, SHOP, 5, sequence=0)
    net[0].call("droptransaction", client.send_payment(signed.raw))
    assert [client.send_payment(signed.raw)] == pending(net[0])


def test_bad_input_is_refused(net: Network) -> None:
    client = start_program(net[0])
    with pytest.raises(InvalidPaymentError, match="sequence"):
        client.sign_payment(KEY, SHOP, 5, sequence=None)
    signed = client.sign_payment(KEY, SHOP, 5, sequence=0)
    with pytest.raises(InvalidPaymentError, match="not a signed payment"):
        client.send_payment(signed.raw[:-1])
    with pytest.raises(TypeError, match="`raw`"):
        client.send_payment(signed)


@pytest.mark.wide
def test_pruned_node_tells_a_mined_payment_from_a_lost_one() -> None:
    with network(1, world="real", settings={"prune_mb": 1}) as net:
        node, filler = net[0], net[0].wallet(9)
        client = start_program(node)
        mined, lost = [client.sign_payment(KEY, SHOP, amount, sequence=0) for amount in (5, 6)]
        node.mine(txs=[mined.raw.hex()])
        # A node prunes only whole files, and keeps its last 288 blocks.
        for first in range(0, 3_000, 300):
            node.mine(txs=[filler.sign(filler, 1, memo=bytes(512), sequence=first + each) for each in range(300)])
        node.mine(300)
        assert node.call("pruneblockchain", node.tip.height) > 1

        assert client.send_payment(mined.raw) == mined.txid
        with pytest.raises(DroppedError):
            client.send_payment(lost.raw)


def test_repeated_payment_is_logged_once(tmp_path: Path) -> None:
    with Daemon(tmp_path / "node", network="dev").wait_ready() as node:
        with BlockingClient.connect(datadir=node.datadir) as client:
            signed = client.sign_payment(KEY, SHOP, 5, sequence=0)
            for _ in range(3):
                client.send_payment(signed.raw)
        assert node.stop() == 0

    assert node.log.count("transfer submitted here") == 1
