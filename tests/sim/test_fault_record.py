"""Every fault ends in the record of faults, and the checkers then find the bugs that it had excused.

The faults of a storm and those of the manual are taken from their tables, so a new one is tested without a change here.
"""

from contextlib import contextmanager, suppress
from dataclasses import replace
from functools import partial

import pytest

from pychain.base.entropy import Random
from pychain.base.time import NS
from pychain.ledger.store import DamagedBlockError
from pychain.sim.events import EventHeap
from pychain.sim.fault_record import Excuse, FaultKind, FaultRecord
from pychain.sim.swarm.storm_faults import STORM_FAULTS, StormFaults
from tests.sim import test_false_alarms
from tests.sim.checked_pair import CheckedPair
from tests.sim.test_excuses import tear_a_block
from tests.sim.test_rules_fire import mine_on_an_old_template, never_redial, time_out_a_prompt_peer
from tests.support.examples import cases

HOUR_NS = 3600 * NS
LONG_AFTER_S = 300
"""By this time after a fault, it excuses nothing."""


@contextmanager
def storm_fault(pair, inject):
    hosts = [pair.miner, pair.follower]
    faults = StormFaults(pair.stage, hosts, Random(1))
    inject(faults, pair.follower)
    yield
    faults.end(hosts)


@contextmanager
def restored_link(pair):
    network = pair.world.network
    network.set_link("miner", "follower", replace(network.link, latency_ns=30 * NS))
    yield
    network.set_link("miner", "follower", network.link)


@contextmanager
def stray_block(pair):
    tear_a_block(pair, is_indexed=False)
    yield


def documented_fault(pair, fault):
    return fault(pair.world, pair.follower)


FAULTS = {
    **{f"storm: {name}": partial(storm_fault, inject=inject) for name, inject in STORM_FAULTS.items()},
    **{name: partial(documented_fault, fault=fault) for name, fault in test_false_alarms.FAULTS.items()},
    "restored link": restored_link,
    "stray block": stray_block,
}
"""Each fault lasts for a `with` block. Together they must record each `FaultKind`."""


def suffer(pair, fault):
    """Inject a fault while a block is mined, and end it."""
    pair.world.heap.after(NS, pair.miner.find_block)
    with fault(pair):
        pair.world.run_for(20)


def recover(pair):
    """Do what a node cannot do by itself here: start it, close its dead links, and read its damaged blocks."""
    pair.world.start()
    if pair.inspector.links.find_dead_peers(pair.follower):
        pair.world.reset_connections(lambda: True)
    for block_hash in pair.follower.store.stored():
        with suppress(DamagedBlockError):
            pair.follower.body(block_hash)
    pair.world.run_for(10)
    pair.mine()


def relay_no_block(pair):
    pair.stop_relay()
    pair.mine(wait_s=200)


BUGS = [
    (relay_no_block, {"block-relay", "best-chain"}),
    (time_out_a_prompt_peer, {"slow-peer-dropped"}),
    (never_redial, {"not-connected"}),
    (mine_on_an_old_template, {"not-mined"}),
]
"""A bug for each `Excuse`, with the rules that it breaks."""


@pytest.mark.parametrize("name", cases(FAULTS, quick=["restored link", "storm: ban", "crash", "clock behind"]))
def test_no_excuse_holds_long_after_its_fault(monkeypatch, name):
    for plant, rules in BUGS:
        pair = CheckedPair(monkeypatch)
        suffer(pair, FAULTS[name])
        recover(pair)
        pair.world.run_for(LONG_AFTER_S)
        assert pair.broken_rules() == set()
        recent_ns = pair.world.heap.now_ns - 120 * NS
        assert [fault for fault in pair.world.faults if fault.end_ns >= recent_ns] == []

        plant(pair)
        assert pair.broken_rules() >= rules


@pytest.mark.wide
def test_each_kind_of_fault_is_tested_for_its_end(monkeypatch):
    recorded = set()
    for fault in FAULTS.values():
        pair = CheckedPair(monkeypatch)
        suffer(pair, fault)
        recorded.update(each.kind for each in pair.world.faults)
    assert set(FaultKind) - recorded == set()


def test_fault_of_a_connection_excuses_no_other_connection_or_link():
    faults = FaultRecord(EventHeap())
    faults.begin(FaultKind.SILENCE, "a", ["b"], subject=7)

    assert faults.excuses(Excuse.RELAY, 0, "b", "a", connection=7)
    assert not faults.excuses(Excuse.RELAY, 0, "b", "a", connection=8)
    assert not faults.excuses(Excuse.RELAY, 0, "a", "c")
    assert not faults.excuses(Excuse.RELAY, 0, "a")
    assert not faults.excuses(Excuse.TEMPLATE, 0, "b", "a", connection=7)


def test_repeated_fault_does_not_grow_the_record(monkeypatch):
    pair = CheckedPair(monkeypatch)
    sizes = set()
    for _ in range(3):
        pair.follower.crash()
        pair.follower.start()
        pair.world.cut([pair.miner], [pair.follower])
        pair.world.heal()
        pair.world.run_for(5)
        sizes.add(len(list(pair.world.faults)))
    assert len(sizes) == 1


def test_slow_link_forgets_its_closed_connections(monkeypatch):
    pair = CheckedPair(monkeypatch)
    network = pair.world.network
    network.set_link("miner", "follower", replace(network.link, lag_ns=NS // 10))
    for _ in range(5):
        pair.world.reset_connections(lambda: True)
        pair.world.run_for(40)
        pair.mine()

    network.reset_links()
    assert len(pair.world.faults.find(FaultKind.DELAYED_BYTES, "miner", 0)) == 1


def test_old_faults_of_links_are_merged_and_keep_their_excuse():
    heap = EventHeap()
    faults = FaultRecord(heap)
    for hour in range(100):
        heap.run(hour * HOUR_NS)
        faults.add(FaultKind.CUT, "a", [f"peer{hour}"])

    assert len(list(faults)) <= 3
    assert faults.excuses(Excuse.RELAY, 50 * HOUR_NS, "a", "peer50")
    assert faults.excuses(Excuse.RELAY, 99 * HOUR_NS, "a", "peer99")
    assert not faults.excuses(Excuse.RELAY, 98 * HOUR_NS, "a", "peer50")


def test_faults_are_found_by_their_end_whatever_the_order_of_their_starts():
    heap = EventHeap()
    faults = FaultRecord(heap)
    faults.begin(FaultKind.SLOW_JOB, "a", subject="endless")
    faults.begin(FaultKind.SLOW_JOB, "a", subject="ended")
    faults.add(FaultKind.SLOW_JOB, "a", subject="extended", until_ns=1)
    faults.add(FaultKind.SLOW_JOB, "a", subject="brief", until_ns=5)
    faults.add(FaultKind.SLOW_JOB, "a", subject="extended", until_ns=9)
    heap.run(2)
    faults.end(FaultKind.SLOW_JOB, "a", subject="ended")

    def find_subjects(since_ns):
        return {fault.subject for fault in faults.find(FaultKind.SLOW_JOB, "a", since_ns)}

    assert find_subjects(2) == {"ended", "brief", "extended", "endless"}
    assert find_subjects(3) == {"brief", "extended", "endless"}
    assert find_subjects(6) == {"extended", "endless"}
    assert find_subjects(10) == {"endless"}
