"""What the checkers remember of blocks, cuts and transfers excuses a node no more and no less than it should."""

import pytest

from pychain.node.requests import SubmitHeader
from pychain.sim.checkers import oracle
from pychain.sim.network import LinkModel
from tests.sim.checked_pair import CheckedPair
from tests.sim.test_excuses import reset_the_connection, tear_a_block
from tests.sim.test_rules_fire import warn_of_a_payment


@pytest.fixture
def pair(monkeypatch):
    return CheckedPair(monkeypatch)


def test_honest_block_does_not_excuse_an_overlooked_payment(pair):
    pair.stop_relay(pair.follower)
    pair.pay()
    assert pair.mine().count == 1
    assert pair.broken_rules() == set()

    warn_of_a_payment(pair)
    assert pair.broken_rules() == {"payment-overlooked"}


@pytest.mark.parametrize(("backlog_s", "rules"), [(14, {"payment-overlooked"}), (16, set())])
def test_only_a_backlog_on_a_narrow_link_excuses_an_overlooked_payment(pair, backlog_s, rules):
    warn_of_a_payment(pair)
    narrow = LinkModel(bytes_per_s=pair.queries.mempool.bytes // backlog_s)
    pair.world.network.set_link("miner", "follower", narrow)

    assert pair.broken_rules() == rules


def test_node_may_lack_a_transfer_only_if_it_has_a_rival(pair):
    pair.world.cut([pair.miner], [pair.follower])
    transfer = pair.pay(pair.miner)
    assert pair.inspector.transfers.lacks(pair.follower, transfer.txid)

    pair.pay(pair.follower, fee=transfer.fee + 1)
    assert not pair.inspector.transfers.lacks(pair.follower, transfer.txid)


def test_cut_link_excuses_a_missing_connection_only_for_two_minutes(pair):
    pair.stop_dialling()
    pair.world.cut([pair.miner], [pair.follower])
    pair.world.heal()
    reset_the_connection(pair)

    pair.world.run_for(119)
    assert pair.broken_rules() == set()
    pair.world.run_for(2)
    assert pair.broken_rules() == {"not-connected"}


def test_torn_block_does_not_count_as_stored_if_only_its_header_is_known(pair):
    tear_a_block(pair, is_indexed=False)
    pair.world.cut([pair.miner], [pair.follower])
    torn = pair.miner.node.queries.tip
    pair.follower.ask(SubmitHeader(torn.header))
    pair.world.run_for(20)

    assert not pair.queries.entry(torn.hash).has_body
    assert pair.broken_rules() == set()


def test_oracle_keeps_few_states_and_computes_the_others_again(monkeypatch):
    monkeypatch.setattr(oracle, "KEPT_STATES", 3)
    pair = CheckedPair(monkeypatch)
    judge = pair.inspector.oracle
    first = judge.blocks[pair.blocks[0].hash]
    state = judge.state(first)
    pair.mine()

    assert len(judge._states) == 3
    assert judge.state(first) is not state
    assert judge.state(first) == state
