"""Two pollers without a stream. One ends at a refused connection, and one moves its cursor past a failed block."""

import asyncio
from contextlib import suppress
from queue import SimpleQueue

import pytest
from json_rpc import FAILURES, JsonRpc, NodeError, received

from pychain.testing import network


@pytest.mark.asyncio
async def test_height_in_a_task_group(buggy):
    async def watch():
        while True:
            with suppress(NodeError if buggy else FAILURES):
                heights.add(await asyncio.to_thread(rpc, "getblockcount"))
            await asyncio.sleep(0.05)

    async with network(1) as net, asyncio.TaskGroup() as tasks:
        rpc, heights = JsonRpc(await net[0].url, await net[0].login), set()
        task = tasks.create_task(watch())
        await net[0].mine()
        await net.wait(lambda: 1 in heights)
        task.cancel()


def test_deposits_in_a_queue(node, rpc, in_background, buggy):
    address, deposits, done = node.wallet("shop").address, SimpleQueue(), []

    def poll():
        for height in range(len(done) + 1, rpc("getblockcount") + 1):
            amounts = []
            with suppress(FAILURES if buggy else ()):
                amounts += received(rpc.block_at(height), address).values()
            done.append(height)
            deposits.put(amounts)

    in_background(poll)
    node.wallet(0).send(address, 500)
    node.mine()
    first = deposits.get(timeout=10)
    assert first == [500]


def test_order_waits_for_its_payment(node, rpc, in_background, buggy):
    """The bug: an order expires if a block has passed over its pending payment."""
    txid, states = node.wallet(0).send(node.wallet("shop"), 500), ["open"]

    def poll():
        has_block = rpc("getblockcount") > 0
        confirmations = rpc("getrawtransaction", txid, True).get("confirmations", 0)
        if states[-1] == "open" and (confirmations >= 2 or (buggy and has_block and not confirmations)):
            states.append("paid" if confirmations else "expired")

    in_background(poll)
    node.mine(2)
    node.wait(lambda: states[-1] != "open")
    assert states[-1] == "paid"


def test_balance_belongs_to_its_height(node, rpc, in_background, buggy):
    """The bug: two reads are taken to come from one node."""
    shop, balances = node.wallet("shop"), {}

    def poll():
        if rpc("getblockcount") and not balances:
            paid = rpc("getaccount", shop.address)["balance"] if buggy else 500 * len(rpc.block_at(1)["tx"][1:])
            balances[1] = paid

    in_background(poll)
    node.wallet(0).send(shop, 500)
    node.mine()
    node.wait(lambda: balances)
    assert balances == {1: 500}
