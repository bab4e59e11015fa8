"""Tests of deposits. `pytest` runs the nodes as processes, and `pytest --pychain-world=virtual` simulates them."""

from __future__ import annotations

from pathlib import Path

import pytest
from exchange import Exchange

AMOUNT = 700


class Bank:
    """An exchange with one customer, connected to the last node of a network."""

    def __init__(self, net, file: Path) -> None:
        self.net, self.file = net, file
        self.node = net[len(net) - 1]
        self.alice = self.node.wallet(5)
        self.restart()

    def restart(self) -> None:
        self.exchange = Exchange(self.node.url, self.node.login, {"alice": self.alice.address}, self.file)

    def deposit(self) -> str:
        """Pays Alice, mines a block, and waits until all nodes have it. Returns the txid."""
        txid = self.net[0].wallet(0).send(self.alice, AMOUNT)
        self.mine(1)
        return txid

    def mine(self, blocks: int) -> None:
        self.net[0].mine(blocks)
        self.net.wait_converged()

    def credit(self) -> int:
        """Waits until the exchange has caught up with its node, and returns Alice's credit."""
        self.net.wait(lambda: not self.exchange.look() and self.is_up_to_date())
        return self.exchange.credit("alice")

    def is_up_to_date(self) -> bool:
        blocks = self.exchange.blocks
        return bool(blocks) and blocks[-1]["hash"] == self.node.tip.hash


@pytest.fixture
def bank(pychain_network, tmp_path: Path) -> Bank:
    return Bank(pychain_network(2), tmp_path / "exchange.json")


def test_deposit_is_credited_after_three_confirmations(bank: Bank) -> None:
    bank.deposit()
    assert bank.credit() == 0
    bank.mine(1)
    assert bank.credit() == 0
    bank.mine(1)
    assert bank.credit() == AMOUNT


def test_double_spent_deposit_is_never_credited(bank: Bank) -> None:
    txid = bank.deposit()
    bank.mine(1)
    assert bank.credit() == 0
    bank.net.reorg(depth=2, replace=[txid])
    bank.net.wait_converged()
    bank.mine(5)
    assert bank.credit() == 0


def test_deposit_mined_again_after_a_reorganisation_is_credited_once(bank: Bank) -> None:
    bank.deposit()
    bank.credit()
    bank.net.reorg(depth=1)
    bank.net.wait_converged()
    bank.mine(4)
    assert bank.credit() == AMOUNT


def test_deposit_survives_restarts_of_the_exchange_and_the_node(bank: Bank) -> None:
    bank.deposit()
    bank.credit()
    bank.restart()
    bank.mine(1)
    bank.exchange.look()
    bank.node.kill()
    assert not bank.exchange.look(), "the node is down"
    bank.node.restart()
    bank.restart()
    bank.mine(2)
    assert bank.credit() == AMOUNT


def test_deposits_are_credited_despite_api_faults(bank: Bank) -> None:
    bank.node.misbehave(rpc_errors=0.2, drop_connections=0.1, stale=0.2)
    for _ in range(3):
        bank.deposit()
        bank.exchange.look()
    bank.net.reorg(depth=2)
    bank.net.wait_converged()
    bank.mine(3)
    assert bank.credit() == 3 * AMOUNT
