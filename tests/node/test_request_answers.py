"""Each request is answered exactly once, in any order of events, also when the node stops or fails."""

from __future__ import annotations

from collections.abc import Callable

from hypothesis import given, settings
from hypothesis import strategies as st

from pychain.node.effects import Commit, ReadBlocks, Stopped, VerifyBlocks, VerifyTransfers
from pychain.node.inputs import BlockMined, CommitFailed, Stop
from pychain.node.requests import (
    AddPeer,
    Ban,
    DisconnectPeer,
    GetTemplate,
    InvalidateBlock,
    ReconsiderBlock,
    RemovePeer,
    Request,
    SetMining,
    SubmitBlock,
    SubmitTransfer,
    TestTransfer,
    TryPeer,
)
from pychain.p2p.endpoint import Endpoint
from pychain.p2p.netaddress import NetAddress
from pychain.testing.chainspec.forge import MINER, forge, genesis
from pychain.testing.chainspec.keys import signer
from pychain.testing.chainspec.network import Network
from tests.support.examples import examples
from tests.support.networks import assert_accounts_consistent
from tests.support.puppet import PeerHarness, forge_chain

ALICE, BOB = signer("alice"), signer("bob")
NETWORK = Network(allocations=((ALICE.key, 10_000_000),))
ROOT = genesis(NETWORK)
JOBS = (Commit, VerifyBlocks, VerifyTransfers, ReadBlocks)


def pay(sequence: int, fee: int = 1000) -> bytes:
    return ALICE.transfer(NETWORK.genesis_hash, sequence, BOB.key, amount=1, fee=fee)


MAIN = forge_chain(NETWORK, ROOT, 6)
FORK = forge_chain(NETWORK, MAIN[2], 5, "fork")
INVALID = forge(NETWORK, "greedy", MAIN[-1], claim=1)
UNSOLVED = forge(NETWORK, "unsolved", MAIN[-1], solved=False)
FUTURE = forge(NETWORK, "early", MAIN[-1], time=NETWORK.genesis_time + 1_000_000 + NETWORK.max_future_s + 60)
ORPHAN = forge(NETWORK, "orphan", forge(NETWORK, "unknown", ROOT))
BLOCKS = [*MAIN, *FORK, INVALID, UNSOLVED, FUTURE, ORPHAN]
ADDRESS = NetAddress("203.0.113.77", 30700)
UNKNOWN = bytes(32)

requests: st.SearchStrategy[Request] = st.one_of(
    st.sampled_from([block.raw for block in BLOCKS]).map(SubmitBlock),
    st.sampled_from([MAIN[0].with_body(FORK[0].transactions), b"", bytes(80), MAIN[0].raw + b"\0"]).map(SubmitBlock),
    st.integers(0, 4).map(lambda sequence: SubmitTransfer(pay(sequence))),
    st.sampled_from([b"", pay(0)[:-64] + bytes(64), pay(0, 2000), pay(0, 2001)]).map(SubmitTransfer),
    st.integers(0, 2).map(lambda sequence: TestTransfer(pay(sequence))),
    st.just(GetTemplate()),
    st.sampled_from([None, MINER]).map(SetMining),
    st.sampled_from([*(block.hash for block in BLOCKS), ROOT.hash, UNKNOWN]).map(InvalidateBlock),
    st.sampled_from([*(block.hash for block in BLOCKS), ROOT.hash, UNKNOWN]).map(ReconsiderBlock),
    st.just(AddPeer(Endpoint(ADDRESS))),
    st.just(RemovePeer(ADDRESS)),
    st.just(TryPeer(Endpoint(ADDRESS))),
    st.integers(1, 3).map(DisconnectPeer),
    st.tuples(st.sampled_from(["203.0.113.0/24", "nonsense"]), st.sampled_from([0, 60])).map(lambda ban: Ban(*ban)),
)

Step = Callable[[PeerHarness], object]


def request_step(request: Request) -> Step:
    return lambda harness: harness.start_request(request)


def hold_back_jobs(harness: PeerHarness) -> None:
    harness.held_back = JOBS


steps: st.SearchStrategy[Step] = st.one_of(
    requests.map(request_step),
    requests.map(request_step),
    requests.map(request_step),
    st.just(hold_back_jobs),
    st.sampled_from(JOBS).map(lambda kind: lambda harness: harness.release(kind)),
    st.just(lambda harness: harness.release(newest_first=True)),
    st.just(lambda harness: harness.wait(1)),
    st.just(lambda harness: harness.connect_peer().say("txs", [pay(0), pay(1)])),
    st.just(lambda harness: harness.connect_chain_peer(MAIN)),
    st.just(lambda harness: harness.connect_chain_peer([*MAIN[:3], *FORK])),
    st.sampled_from(BLOCKS).map(lambda block: lambda harness: harness.deliver(BlockMined(block.raw))),
)


def all_are_answered(harness: PeerHarness) -> bool:
    """Returns True if every request has an answer. The harness itself checks that none is answered twice."""
    return sorted(harness.answers) == harness.request_ids


def assert_store_is_consistent(harness: PeerHarness) -> None:
    """Assert that the store of a stopped node holds the last announced tip, and that a new node continues from there
    with the right balances.
    """
    announced = harness.node.queries.tip
    assert harness.store.tip() == announced.hash
    restarted = PeerHarness(NETWORK, store=harness.store)
    assert restarted.node.queries.tip.work >= announced.work
    assert_accounts_consistent(restarted.node.queries, harness.store)


@given(st.lists(steps, min_size=3, max_size=25))
@settings(max_examples=examples(100))
def test_every_request_is_answered_once_in_normal_operation(history: list[Step]) -> None:
    harness = PeerHarness(NETWORK)
    for step in history:
        step(harness)
    harness.release()
    harness.wait(0)
    assert all_are_answered(harness)


@given(st.lists(steps, min_size=3, max_size=25), st.lists(requests, max_size=3), st.booleans(), st.booleans())
@settings(max_examples=examples(100))
def test_every_request_is_answered_once_despite_a_stop(
    history: list[Step], late_requests: list[Request], newest_first: bool, are_jobs_held: bool
) -> None:
    harness = PeerHarness(NETWORK, held_back=JOBS if are_jobs_held else ())
    for step in history:
        step(harness)
    harness.deliver(Stop())
    for request in late_requests:
        harness.start_request(request)
    harness.release(newest_first=newest_first)
    assert harness.stopped == Stopped(None)
    assert all_are_answered(harness)
    for request in late_requests:
        harness.start_request(request)
    assert all_are_answered(harness)
    assert all(puppet.closed for puppet in harness.puppets.values())
    assert_store_is_consistent(harness)


@given(st.lists(steps, min_size=3, max_size=25), st.lists(requests, max_size=3))
@settings(max_examples=examples(100))
def test_every_request_is_answered_once_despite_a_full_disk(history: list[Step], late_requests: list[Request]) -> None:
    harness = PeerHarness(NETWORK, held_back=JOBS)
    for step in history:
        step(harness)
    commits = [effect for effect in harness.held if isinstance(effect, Commit)]
    if not commits:
        hold_back_jobs(harness)
        harness.start_request(SubmitBlock(forge(NETWORK, "one more", ROOT).raw))
        while not commits:
            harness.release(VerifyBlocks)
            commits = [effect for effect in harness.held if isinstance(effect, Commit)]
    before = harness.node.queries.tip.hash
    harness.held.clear()
    harness.deliver(CommitFailed(commits[0].job, "no space left on device"))
    assert harness.stopped == Stopped("no space left on device")
    for request in late_requests:
        harness.start_request(request)
    assert all_are_answered(harness)
    assert harness.node.queries.tip.hash == before
    assert harness.node.deadline() is None
