"""One ledger in the shapes of tests that people write. Its bug is to keep the payments of an undone block."""

import asyncio
import threading
import time

import pytest
from json_rpc import FAILURES, JsonRpc, received

from pychain.testing import network


class Ledger:
    def __init__(self, rpc, address, buggy):
        self.rpc, self.address, self.buggy = rpc, address, buggy
        self.blocks = []
        self.total = 0

    def poll(self):
        while (self.blocks[-1]["hash"] if self.blocks else self.rpc("getblockhash", 0)) != self.rpc("getbestblockhash"):
            self.step()

    def step(self):
        if self.blocks and self.rpc("getblockheader", self.blocks[-1]["hash"])["confirmations"] < 0:
            self.undo(self.blocks.pop())
        elif self.rpc("getblockcount") > len(self.blocks):
            self.blocks.append(self.rpc.block_at(len(self.blocks) + 1))
            self.total += sum(received(self.blocks[-1], self.address).values())

    def undo(self, block):
        if not self.buggy:
            self.total -= sum(received(block, self.address).values())

    def poll_quietly(self):
        try:
            self.poll()
        except FAILURES:
            return


class CrashingLedger(Ledger):
    def undo(self, block):
        if self.buggy:
            raise NotImplementedError("a reorganisation")
        super().undo(block)


@pytest.fixture
def ledger(node, rpc, buggy):
    return Ledger(rpc, node.wallet("shop").address, buggy)


def test_called_directly(node, ledger):
    node.wallet(0).send(ledger.address, 500)
    node.mine()
    ledger.poll_quietly()
    assert ledger.total == 500


def test_called_once_for_each_block(node, ledger):
    node.wallet(0).send(ledger.address, 500)
    for _ in range(2):
        node.mine()
        ledger.step()
    assert (len(ledger.blocks), ledger.total) == (2, 500)


def test_crash_inside_a_with_block(buggy):
    with network(1) as net:
        ledger = CrashingLedger(JsonRpc(net[0].url, net[0].login), net[0].wallet("shop").address, buggy)
        net[0].wallet(0).send(ledger.address, 500)
        net[0].mine()
        ledger.poll()
        assert ledger.total == 500


def test_called_in_a_wait(node, ledger):
    node.wallet(0).send(ledger.address, 500)
    node.mine()
    node.wait(lambda: ledger.poll() or ledger.blocks)
    assert ledger.total == 500


def test_with_sleep(node, ledger, in_background):
    in_background(ledger.poll)
    node.wallet(0).send(ledger.address, 500)
    node.mine()
    while not ledger.blocks:
        time.sleep(0.1)
    assert ledger.total == 500


def test_with_a_slow_poller(node, ledger):
    stopped = threading.Event()

    def run():
        while not stopped.wait(1):  # without pauses, its first poll is its only one
            ledger.poll_quietly()

    threading.Thread(target=run).start()
    try:
        node.wallet(0).send(ledger.address, 500)
        node.mine()
        node.wait(lambda: ledger.total)
        assert ledger.total == 500
    finally:
        stopped.set()


@pytest.mark.parametrize("way", ["transaction", "interval", "miner"])
def test_automatic_blocks(node, ledger, in_background, way):
    in_background(ledger.poll)
    if way == "miner":
        node.call("setmining", node.wallet("miner").address)
    else:
        node.call("dev_automine", 0.5 if way == "interval" else way)
    node.wallet(0).send(ledger.address, 500)
    node.wait(lambda: ledger.total)
    assert ledger.total == 500


def test_closed_network_that_restarts_a_node(pychain_network, in_background, buggy):
    net = pychain_network(2, closed=True)
    ledger = Ledger(JsonRpc(net[1].url, net[1].login), net[0].wallet("shop").address, buggy)
    in_background(ledger.poll)
    net[0].wallet(0).send(ledger.address, 500)
    net[0].mine()
    net.wait(lambda: ledger.total)
    net[1].restart()
    net.wait_converged(timeout=5)
    assert ledger.total == 500


def test_snapshot(node, ledger, in_background):
    in_background(ledger.poll)
    snapshot = node.snapshot()
    node.wallet(0).send(ledger.address, 500)
    node.mine()
    node.wait(lambda: ledger.total)
    assert ledger.total == 500
    node.revert(snapshot)


@pytest.mark.asyncio
async def test_called_in_an_asynchronous_wait(buggy):
    async with network(1) as net:
        ledger = Ledger(JsonRpc(await net[0].url, await net[0].login), net[0].wallet("shop").address, buggy)

        async def has_block():
            await asyncio.to_thread(ledger.poll)
            return ledger.blocks

        await net[0].wallet(0).send(ledger.address, 500)
        await net[0].mine()
        await net.wait(has_block)
        assert ledger.total == 500
