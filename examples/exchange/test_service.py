"""The exchange as it is deployed, as a process. `pytest --pychain-faults=all` also crashes it."""

import json
import sys
from pathlib import Path

import exchange

from pychain.wallet import dev_key

DEPOSIT, AMOUNT = 1_000_000, 700


def test_service_pays_a_request_from_its_file_once(pychain_node, tmp_path: Path) -> None:
    node, alice, payee = pychain_node, pychain_node.wallet("alice"), pychain_node.wallet("payee")
    request = {"id": "w-1", "customer": "alice", "address": payee.address, "amount": AMOUNT}
    (tmp_path / "requests").write_text(f"{json.dumps(request)}\n" * 2)
    (tmp_path / "hot.key").write_text(dev_key(8).seed.hex())
    arguments = [node.url, node.login, "exchange.json", f"alice={alice.address}"]
    arguments += ["--hot-key", "hot.key", "--network", "dev", "--requests", "requests"]

    def read_state() -> exchange.Exchange:
        return exchange.Exchange(node.url, node.login, {"alice": alice.address}, tmp_path / "exchange.json")

    node.wallet(0).send(alice, DEPOSIT)
    node.mine(exchange.CONFIRMATIONS)
    node.start_program([sys.executable, exchange.__file__, *arguments], cwd=tmp_path)
    node.wait(lambda: node.call("getrawmempool"))
    node.mine(exchange.CONFIRMATIONS)
    node.wait(lambda: read_state().statuses() == {"w-1": "paid"})

    node.mine()  # a second payment would be mined now
    assert (payee.balance(), read_state().balance("alice")) == (AMOUNT, DEPOSIT - AMOUNT)
