"""The richest accounts, and the blocks projected from the mempool."""

import asyncio
from unittest.mock import Mock

import pytest

from pychain.api.services import richest
from pychain.api.services.projection import MAX_BLOCKS, project
from pychain.api.views.codes import qr_code
from pychain.base.time import NS
from pychain.chain.address import encode_address
from pychain.chain.transaction import TRANSFER_BYTES
from pychain.ledger.mempool.pending import Pending
from pychain.wallet.keys import dev_key
from pychain.wallet.payment import Payment, sign_transfer
from tests.api.node import SPEC, address
from tests.api.simulated import mine, pay, read, simulated

LARGE_AMOUNT = 10**12


def test_richest_list_follows_the_tip_after_a_cooldown() -> None:
    host = simulated()
    mine(host, 2)
    before = read(host, "/accounts")
    assert before["height"] == 2
    balances = [account["balance"] for account in before["richest"]]
    assert balances == sorted(balances, reverse=True)
    assert before["accounts"] == len(balances) == len(SPEC.allocations)
    pay(host, 3, amount=LARGE_AMOUNT)
    mine(host)
    assert read(host, "/accounts") == before, "the list is not recomputed during the cooldown"
    host.api.run_for(lambda: False, 2 * richest.MIN_COOLDOWN_NS / NS)
    after = read(host, "/accounts?limit=1")
    assert after["richest"] == [{"address": address(dev_key(4)), "balance": SPEC.allocations[4][1] + LARGE_AMOUNT}]


def test_richest_list_forgets_a_reverted_block_at_once() -> None:
    host = simulated()
    snapshot = host.api.call("dev_snapshot")
    mine(host)
    assert read(host, "/accounts")["height"] == 1

    host.api.call("dev_revert", snapshot)
    assert read(host, "/accounts")["height"] == 0


def test_block_that_arrives_during_a_scan_causes_another_scan() -> None:
    old, new = bytes([1]) * 32, bytes([2]) * 32
    state = {old: richest.Account(5, 0)}
    backend = Mock(signal=asyncio.Event, run_in_thread=asyncio.to_thread)
    backend.store.scan_accounts = lambda: iter([dict(state)])
    backend.store.accounts = lambda keys: [state[key] for key in keys]
    backend.clock.mono_ns.return_value = 0
    backend.queries.tip = Mock(hash=b"first", height=1)

    async def connect_block(pause_s: float) -> None:
        state[new] = richest.Account(9, 0)
        backend.queries.tip = Mock(hash=b"second", height=2)

    backend.clock.sleep = connect_block  # in the pause after the scan's only batch
    accounts = richest.RichestAccounts(backend)
    asyncio.run(accounts.ranking())

    backend.clock.mono_ns.return_value = richest.MIN_COOLDOWN_NS
    assert asyncio.run(accounts.ranking()).richest == [(9, new), (5, old)]


def test_richest_list_forgets_a_reverted_block_that_arrived_during_its_scan() -> None:
    first, second = Mock(hash=b"first", height=1), Mock(hash=b"second", height=2)
    backend = Mock(signal=asyncio.Event, run_in_thread=asyncio.to_thread)
    backend.store.scan_accounts = lambda: iter([{}])
    backend.store.accounts.return_value = []
    backend.clock.mono_ns.return_value = 0
    backend.queries.tip = first

    async def connect_block(pause_s: float) -> None:
        backend.queries.tip = second

    backend.clock.sleep = connect_block
    accounts = richest.RichestAccounts(backend)
    assert asyncio.run(accounts.ranking()).height == 2

    # The revert returns to the tip at which the scan began.
    backend.queries.tip = first
    backend.queries.entry = {first.hash: first}.get
    backend.clock.sleep = asyncio.sleep
    backend.clock.mono_ns.return_value = richest.MIN_COOLDOWN_NS
    assert asyncio.run(accounts.ranking()).height == 1


def test_richest_scan_considers_every_account() -> None:
    """The scan sees more accounts than it keeps, in several batches, with the richest in any batch."""
    keys = [number.to_bytes(32, "big") for number in range(5_000)]
    # Multiplying modulo a prime gives distinct balances in a scrambled order.
    balances = {key: (number * 7919) % 5_003 for number, key in enumerate(keys)}
    scan = richest._Scan(
        {key: richest.Account(balances[key], 0) for key in keys[start : start + 600]}
        for start in range(0, len(keys), 600)
    )
    while scan.advance():
        pass
    assert scan.accounts == len(keys)
    assert scan.best == sorted(((balance, key) for key, balance in balances.items()), reverse=True)[: len(scan.best)]
    assert len(scan.best) >= richest.MAX_RICHEST


def pending(payer: int, sequence: int, fee: int) -> Pending:
    payment = Payment(dev_key(payer + 1).public_key, 1, fee)
    return Pending(sign_transfer(dev_key(payer), SPEC.genesis_hash, sequence, payment), 0)


def test_projection_orders_by_fee_and_keeps_account_sequences() -> None:
    # Room for the header, the transaction count, the coinbase and two transfers.
    max_block_bytes = 80 + 5 + 146 + 2 * TRANSFER_BYTES + 20
    entries = [
        pending(payer=0, sequence=0, fee=100),
        pending(payer=1, sequence=0, fee=900),
        pending(payer=0, sequence=1, fee=5_000),
        pending(payer=2, sequence=0, fee=10),
        pending(payer=3, sequence=0, fee=700),
    ]
    blocks, block_numbers = project(entries, max_block_bytes)
    # The fee of 5,000 pulls the same sender's earlier transfer, with a fee of 100, into the first block.
    assert [(block.transfers, block.fees) for block in blocks] == [(2, 5_100), (2, 1_600), (1, 10)]
    assert blocks[1].least_rate < blocks[1].best_rate
    assert sum(block.size for block in blocks) == 5 * TRANSFER_BYTES
    assert [block_numbers[entry.transfer.txid] for entry in entries] == [1, 2, 1, 3, 2]
    assert (
        len(project([pending(payer=4, sequence=sequence, fee=1) for sequence in range(40)], max_block_bytes)[0])
        == MAX_BLOCKS
    )
    assert project([], max_block_bytes) == ([], {})


def test_pending_transfer_reports_its_projected_block() -> None:
    host = simulated()
    mine(host, 3)
    txid = pay(host, 0, fee=10)
    entry = read(host, f"/mempool/{txid}")
    assert (entry["projectedblock"], entry["fee"]) == (1, 10)
    assert entry["seconds"] == read(host, "/mempool")["projected"][0]["seconds"]
    mine(host)
    assert host.api.get(f"/mempool/{txid}").status == 404


def test_projection_of_a_small_mempool_has_the_newest_transfer() -> None:
    host = simulated()
    for _ in range(20):
        pay(host, 0, fee=10)
    read(host, "/mempool")

    txid = pay(host, 1, fee=10)

    assert read(host, f"/mempool/{txid}")["projectedblock"] == 1
    assert read(host, "/mempool")["projected"][0]["transfers"] == 21


def test_qr_code_is_served_for_a_text_that_fits() -> None:
    api = simulated().api
    reply = api.request("GET", "/api/v1/qr?text=https%3A%2F%2Fnode.example%2F%23%2Fapp%2Fa%2Fb%3Fc%3D1%26d%3D2")
    assert reply.headers["content-type"] == "image/svg+xml"
    assert reply.body == qr_code("https://node.example/#/app/a/b?c=1&d=2")
    assert api.request("GET", f"/api/v1/qr?text={'%C3%A4' * 1_001}").status == 400


def test_qr_code_is_served_for_a_valid_address() -> None:
    host, text = simulated(), encode_address(SPEC.hrp, dev_key(0).public_key)
    reply = host.api.request("GET", f"/api/v1/account/{text.upper()}/qr")
    assert reply.headers["content-type"] == "image/svg+xml"
    assert reply.body.startswith(b"<svg ")
    assert host.api.request("GET", f"/api/v1/account/{text}/qr").body == reply.body
    assert host.api.request("GET", f"/api/v1/account/{text[:-1]}x/qr").status == 404


@pytest.mark.parametrize("interval_s", [10, 1_000])
def test_pending_transfer_is_expected_after_the_interval_of_automatic_blocks(interval_s: int) -> None:
    host = simulated()
    mine(host, 5)
    host.api.call("dev_automine", interval_s)
    assert read(host, f"/mempool/{pay(host, 0)}")["seconds"] == interval_s
