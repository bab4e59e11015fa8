"""The exchange's promises, under a history of payments and faults that pychain draws."""

import json
import sys
from pathlib import Path

import exchange

from pychain.testing import History
from pychain.wallet import dev_key


def test_exchange_keeps_its_promises(pychain_network, tmp_path: Path) -> None:
    node = pychain_network(2)[0]
    customers = {name: node.wallet(name) for name in ("alice", "bob")}
    hot, payee, requests = node.wallet(8), node.wallet("payee"), {}
    (tmp_path / "hot.key").write_text(dev_key(8).seed.hex())
    arguments = [node.url, node.login, "exchange.json", *[f"{name}={each.address}" for name, each in customers.items()]]
    arguments += ["--hot-key", "hot.key", "--network", "dev", "--requests", "requests"]
    service = node.start_program([sys.executable, exchange.__file__, *arguments], cwd=tmp_path)
    history = History(node, service, watch=[*customers.values()], confirmations=exchange.CONFIRMATIONS)

    def read_state() -> exchange.Exchange:
        return exchange.Exchange(node.url, node.login, {}, tmp_path / "exchange.json")

    @history.action
    def withdraw(draw) -> dict:
        request = {
            "id": f"w-{draw.randrange(10**9)}",
            "customer": draw.choice([*customers]),
            "address": draw.choice([payee.address] * 4 + [customers["bob"].address, "dpyc1mistyped"]),
            "amount": draw.choice([1, 700, 700, draw.randrange(10**10)]),
        }
        requests[request["id"]] = request
        with (tmp_path / "requests").open("a") as file:
            print(json.dumps(request), file=file)
        return request

    @history.always
    def nobody_gets_too_much() -> None:
        state = read_state()
        for name, wallet in customers.items():
            assert state.credit(name) <= history.received(wallet, confirmations=exchange.CONFIRMATIONS, rewards=True)
            assert state.balance(name) >= 0
        ids = [each.memo for each in history.transfers(sender=hot)]
        assert len(ids) == len(set(ids))

    @history.eventually
    def books_match_the_chain() -> None:
        state = read_state()
        assert {name: state.credit(name) for name in customers} == {
            name: history.received(wallet, rewards=True) for name, wallet in customers.items()
        }
        statuses = state.statuses()
        assert statuses.keys() == requests.keys()
        accepted = [id for id, status in statuses.items() if not status.startswith("refused")]
        paid = {each.memo.decode(): (each.recipient, each.amount) for each in history.transfers(sender=hot)}
        assert paid == {id: (requests[id]["address"], requests[id]["amount"]) for id in accepted}
        assert {statuses[id] for id in accepted} <= {"paid"}

    history.run()
