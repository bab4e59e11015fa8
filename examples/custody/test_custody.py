"""Tests of the chain of custody. `pytest` uses a real node, and `pytest --pychain-world=virtual` a simulated one."""

from pathlib import Path

import pytest

from pychain.client import CallError

FILE = Path(__file__).with_name("custody.py")


@pytest.fixture
def node(pychain_network):
    return pychain_network(1, apps=[FILE])[0]


@pytest.fixture
def custody(node):
    """Returns the application, with a sample that the lab has offered to the courier."""
    app, lab = node.app("custody"), node.wallet("lab")
    app.send(lab, "register", item="sample", note="sealed")
    app.send(lab, "offer", item="sample", to=node.wallet("courier").address)
    node.mine()
    return app


def test_handover_needs_an_offer_and_an_acceptance(node, custody):
    lab, courier, thief = (node.wallet(name) for name in ("lab", "courier", "thief"))
    with pytest.raises(CallError, match="not offered to you"):
        custody.send(thief, "accept", item="sample")
    custody.send(courier, "accept", item="sample", note="seal intact")
    node.mine()
    with pytest.raises(CallError, match="do not hold"):
        custody.send(lab, "offer", item="sample", to=thief.address)
    assert custody.view("history", item="sample") == [
        {"holder": lab.address, "height": 1, "note": "sealed"},
        {"holder": courier.address, "height": 2, "note": "seal intact"},
    ]


def test_block_order_decides_between_withdrawal_and_acceptance(node, custody):
    """Both calls pass their dry runs, so only the receipt shows which one has won."""
    accepted = custody.send(node.wallet("courier"), "accept", item="sample")
    withdrawn = custody.send(node.wallet("lab"), "offer", item="sample", to=node.wallet("lab").address)
    node.mine(txs=[withdrawn, accepted])
    assert [custody.receipt(txid).status for txid in (withdrawn, accepted)] == ["done", "refused"]


def test_reorganisation_undoes_a_handover(node, custody):
    txid = custody.send(node.wallet("courier"), "accept", item="sample")
    node.mine()
    node.reorg(1, drop=[txid])
    assert [entry["holder"] for entry in custody.view("history", item="sample")] == [node.wallet("lab").address]
