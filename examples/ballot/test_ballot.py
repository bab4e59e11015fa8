"""Tests of the ballot. `pytest` uses a real node, and `pytest --pychain-world=virtual` a simulated one."""

from pathlib import Path

import pytest

from pychain.client import CallError

FILE = Path(__file__).with_name("ballot.py")


@pytest.fixture
def node(pychain_network):
    return pychain_network(1, apps=[FILE])[0]


@pytest.fixture
def ballot(node):
    """The ballot with a poll, to which the wallets 1 and 2 are admitted."""
    app, owner = node.app("ballot"), node.wallet("owner")
    app.send(owner, "open", poll="lunch", options=("soup", "<b>rice</b>"))
    app.send_many(owner, [("admit", {"poll": "lunch", "voter": node.wallet(voter).address}) for voter in (1, 2)])
    node.mine()
    return app


def test_each_admitted_voter_votes_once(node, ballot):
    for voter in (1, 2):
        ballot.send(node.wallet(voter), "vote", poll="lunch", option="soup")
    node.mine()
    ballot.send(node.wallet("owner"), "admit", poll="lunch", voter=node.wallet(1).address)
    node.mine()
    for voter in (1, "outsider"):
        with pytest.raises(CallError, match="you have no vote"):
            ballot.send(node.wallet(voter), "vote", poll="lunch", option="soup")
    assert ballot.view("result", poll="lunch") == {"soup": 2}


def test_only_the_owner_can_admit_even_without_a_dry_run(node, ballot):
    """The client does not check the call first, so the call is mined and the application refuses it."""
    outsider = node.wallet("outsider")
    txid = node.app("ballot", dry_run=False).send(outsider, "admit", poll="lunch", voter=outsider.address)
    node.mine()
    assert ballot.receipt(txid).reason == "this is not your poll"


def test_reorganisation_undoes_a_vote(node, ballot):
    txid = ballot.send(node.wallet(1), "vote", poll="lunch", option="soup")
    node.mine()
    node.reorg(1, drop=[txid])
    assert ballot.view("result", poll="lunch") == {}
