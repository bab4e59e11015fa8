"""Each withdrawal is paid exactly once, whatever happens to the exchange, its node and the chain."""

from __future__ import annotations

import json
import subprocess
import sys
import time
from pathlib import Path
from random import Random
from typing import Any

import exchange
import pytest
from exchange import Exchange, NodeError
from hot_wallet import HotWallet

from pychain.wallet import dev_key

DEPOSIT, AMOUNT = 1_000_000, 700
HOT = 8
"""The index of the funded development key that serves as the hot wallet."""


class Killed(BaseException):
    """Raised to simulate that the exchange's process is killed."""


class KillableExchange(Exchange):
    """An exchange that is killed after `steps_left` steps.

    A step ends before and after each write of the state, and after each submission of a transfer.
    """

    steps_left = -1

    def _save(self) -> None:
        self._step_done()
        super()._save()
        self._step_done()

    def _call(self, method: str, *params: Any) -> Any:
        result = super()._call(method, *params)
        if method == "sendrawtransaction":
            self._step_done()
        return result

    def _step_done(self) -> None:
        self.steps_left -= 1
        if self.steps_left == 0:
            raise Killed


class Bank:
    """An exchange at one node, a miner at another, and a customer who has made a deposit."""

    def __init__(self, net, file: Path) -> None:
        self.net, self.file, self.miner, self.node = net, file, net[0], net[1]
        self.alice = self.node.wallet("alice")
        self.requests: list[str] = []
        self.miner.wallet(0).send(self.alice, DEPOSIT)
        self.mine(3)
        self.restart()
        self.catch_up()

    def restart(self) -> None:
        hot_wallet = HotWallet(dev_key(HOT), self.node.spec)
        self.exchange = KillableExchange(
            self.node.url, self.node.login, {"alice": self.alice.address}, self.file, hot_wallet
        )

    def restart_node(self) -> None:
        self.node.restart()
        self.restart()  # the node has a new login

    def mine(self, blocks: int = 1, **options: Any) -> None:
        self.net.sleep(10 if self.net.world == "virtual" else 0.3)  # for transfers to reach the miner
        self.miner.mine(blocks, **options)
        self.net.wait_converged()

    def catch_up(self) -> None:
        self.net.wait(lambda: not self.exchange.look() and self.exchange.is_up_to_date())

    def work(self) -> None:
        """Runs one round of the exchange's loop. All requests are submitted again, as they are after a restart."""
        try:
            while self.exchange.look():
                pass
            for id in self.requests:
                self.exchange.withdraw(id, "alice", self.node.wallet(id).address, AMOUNT)
            self.exchange.pay_out()
        except NodeError:
            pass
        except Killed:
            self.restart()

    def finish(self) -> None:
        """Runs until the exchange reports all withdrawals as paid, and checks that each recipient was paid once."""
        for _ in range(40):
            self.work()
            self.mine()
            if self.exchange.statuses() == dict.fromkeys(self.requests, "paid"):
                break
        for _ in range(2):  # a second transfer would be mined now
            self.work()
            self.mine()
        assert self.exchange.statuses() == dict.fromkeys(self.requests, "paid")
        assert [self.miner.wallet(id).balance() for id in self.requests] == [AMOUNT] * len(self.requests)
        assert self.exchange.balance("alice") == DEPOSIT - AMOUNT * len(self.requests)

    def transfers(self, depth: int) -> list[str]:
        """Returns the txids of the transfers in the last `depth` blocks."""
        top = self.miner.tip.height
        hashes = [self.miner.call("getblockhash", height) for height in range(top - depth + 1, top + 1)]
        return [txid for block in hashes for txid in self.miner.call("getblock", block, 1)["tx"][1:]]


@pytest.fixture
def bank(pychain_network, tmp_path: Path) -> Bank:
    return Bank(pychain_network(2), tmp_path / "exchange.json")


def test_request_is_validated_and_decided_once(bank: Bank) -> None:
    address = bank.node.wallet("shop").address
    for id, to, amount in (("much", address, DEPOSIT + 1), ("typo", address[:-1], 1), ("all", address, DEPOSIT)):
        bank.exchange.withdraw(id, "alice", to, amount)
    bank.restart()
    bank.exchange.withdraw("all", "alice", address, DEPOSIT)
    bank.exchange.withdraw("more", "alice", address, 1)
    assert [status.partition(":")[0] for status in bank.exchange.statuses().values()] == [
        "refused",
        "refused",
        "queued",
        "refused",
    ]
    with pytest.raises(ValueError, match="another withdrawal"):
        bank.exchange.withdraw("all", "alice", address, 5)


def test_withdrawal_is_paid_once_after_a_kill_at_any_step(bank: Bank) -> None:
    for steps in range(1, 7):
        bank.requests.append(f"killed-{steps}")
        bank.catch_up()
        bank.exchange.steps_left = steps
        bank.work()
        bank.mine()  # any submitted transfer is mined while the exchange is down
        bank.restart()
        bank.work()
        bank.mine()
    bank.finish()


def test_transfer_that_the_node_lost_is_sent_again(bank: Bank) -> None:
    bank.net.partition([0], [1])
    bank.requests.append("forgotten")
    bank.work()
    [txid] = bank.node.call("getrawmempool")
    bank.node.call("dev_droptransaction", txid)
    bank.node.kill()
    bank.work()
    bank.restart_node()
    bank.net.heal()
    bank.finish()


def test_reorganisation_reverts_paid_withdrawals_to_sent(bank: Bank) -> None:
    bank.requests += ["first", "second"]
    bank.finish()
    depth = bank.miner.tip.height - 3
    bank.net.reorg(depth, drop=bank.transfers(depth))
    bank.net.wait_converged()
    bank.catch_up()
    assert bank.exchange.statuses() == {"first": "sent", "second": "sent"}
    bank.finish()


def test_withdrawal_is_paid_once_if_the_replaced_transfer_is_mined(bank: Bank) -> None:
    bank.requests.append("slow")
    bank.work()
    first = dict(bank.exchange.withdrawals["slow"])
    for _ in range(exchange.PATIENCE):
        bank.mine(txs=[])
        bank.work()
    assert bank.exchange.withdrawals["slow"]["fee"] == 2 * first["fee"]
    bank.mine(txs=[first["raw"]])
    bank.finish()


def test_withdrawal_is_paid_after_another_program_used_its_sequence(
    bank: Bank, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The withdrawal is signed again only when the conflicting block is final, because until then it could be mined."""
    monkeypatch.setattr(exchange, "KEPT", 6)
    bank.requests.append("displaced")
    bank.work()
    bank.mine(4, txs=[bank.miner.wallet(HOT).sign(bank.miner.wallet(1), 1, sequence=0)])
    bank.work()
    assert bank.exchange.withdrawals["displaced"]["sequence"] == 0
    bank.finish()


def test_resync_of_the_node_credits_nothing_twice(bank: Bank, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(exchange, "KEPT", 3)
    bank.mine(2)
    bank.catch_up()
    first = bank.node.call("getblockhash", 1)
    bank.node.call("invalidateblock", first)
    bank.work()
    assert bank.exchange.blocks == []
    bank.restart()
    bank.node.call("reconsiderblock", first)
    bank.net.wait_converged()
    bank.catch_up()
    assert bank.exchange.balance("alice") == DEPOSIT


def test_withdrawals_beyond_the_pending_limit_are_all_paid(bank: Bank) -> None:
    bank.requests += [f"many-{number}" for number in range(exchange.MAX_PENDING + 6)]
    bank.finish()


@pytest.mark.parametrize("seed", range(3), ids="seed{}".format)
def test_withdrawals_are_paid_once_under_random_faults(bank: Bank, seed: int) -> None:
    random = Random(seed)
    for step in range(25):
        bank.node.misbehave(rpc_errors=0.05, drop_connections=0.05, stale=0.1, seed=100 * seed + step)
        bank.requests += [f"random-{step}"] * random.randint(0, 1)
        bank.exchange.steps_left = random.randint(1, 12)
        bank.work()
        fault = random.choice(["block", "block", "empty block", "reorganisation", "node killed"])
        if fault == "node killed":
            bank.node.kill()
            bank.work()
            bank.restart_node()
        elif fault == "reorganisation" and (depth := min(random.randint(1, 4), bank.miner.tip.height - 3)):
            bank.net.reorg(depth, drop=bank.transfers(depth))
        else:
            bank.mine(txs=[] if fault == "empty block" else None)
    bank.node.misbehave()
    bank.restart()
    bank.finish()


def test_program_pays_a_request_from_its_file_once(bank: Bank, tmp_path: Path) -> None:
    (tmp_path / "hot.key").write_text(dev_key(HOT).seed.hex())
    request = {"id": "w-1", "customer": "alice", "address": bank.node.wallet("w-1").address, "amount": AMOUNT}
    (tmp_path / "requests").write_text(f"{json.dumps(request)}\n" * 2)
    command = [
        sys.executable,
        exchange.__file__,
        bank.node.url,
        bank.node.login,
        bank.file,
        f"alice={bank.alice.address}",
    ]
    command += ["--hot-key", tmp_path / "hot.key", "--network", "dev", "--requests", tmp_path / "requests"]
    with subprocess.Popen(command, stdout=subprocess.DEVNULL) as program:
        try:
            deadline = time.monotonic() + 120
            while not bank.miner.wallet("w-1").balance() and time.monotonic() < deadline:
                time.sleep(0.2)  # the program runs in real time, even if the nodes are simulated
                bank.mine()
        finally:
            program.kill()
    assert bank.miner.wallet("w-1").balance() == AMOUNT
    bank.restart()
    bank.requests.append("w-1")
    bank.finish()
