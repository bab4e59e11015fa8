"""Stops and failures at critical moments, and results of jobs that come late, out of order, or never."""

from __future__ import annotations

import pytest

from pychain.node.effects import Commit, Effect, ReadBlocks, StopMining, Stopped, VerifyBlocks, VerifyTransfers
from pychain.node.events import NewTip
from pychain.node.inputs import CommitFailed, PeerOpened, Stop
from pychain.node.requests import GetTemplate, InvalidateBlock, ReconsiderBlock, Refused, SubmitBlock, SubmitTransfer
from pychain.p2p.endpoint import Endpoint
from pychain.p2p.netaddress import NetAddress
from pychain.testing.chainspec import wire
from pychain.testing.chainspec.forge import forge, genesis
from pychain.testing.chainspec.keys import signer
from pychain.testing.chainspec.network import Network
from tests.support.networks import assert_accounts_consistent
from tests.support.puppet import BLOCK, PeerHarness, forge_chain

ALICE, BOB = signer("alice"), signer("bob")
NETWORK = Network(allocations=((ALICE.key, 10_000_000),))
ROOT = genesis(NETWORK)
MAIN = forge_chain(NETWORK, ROOT, 8)
FORK = forge_chain(NETWORK, MAIN[3], 6, "fork")
STOPPING = Refused("stopping", "the node is stopping")


@pytest.fixture
def harness() -> PeerHarness:
    return PeerHarness(NETWORK)


def tip(harness: PeerHarness) -> bytes:
    return harness.node.queries.tip.hash


def published_tips(harness: PeerHarness) -> list[bytes]:
    return [event.header.hash for event in harness.events if isinstance(event, NewTip)]


# --- stop


@pytest.mark.parametrize("held", [(), (Commit,), (VerifyBlocks,), (ReadBlocks,), (Commit, VerifyBlocks, ReadBlocks)])
@pytest.mark.parametrize("phase", ["idle", "syncing", "reorganising"])
def test_stop_in_any_phase_leaves_a_consistent_store(
    harness: PeerHarness, held: tuple[type[Effect], ...], phase: str
) -> None:
    harness.connect_chain_peer(MAIN).leave()
    if phase == "reorganising":
        harness = PeerHarness(NETWORK, store=harness.store)  # bodies must be read again
    harness.held_back = held
    if phase != "idle":
        harness.connect_chain_peer([*MAIN[:4], *FORK])
    harness.deliver(Stop())
    assert all(puppet.closed for puppet in harness.puppets.values())
    assert StopMining() in harness.effects
    if Commit not in held:
        assert harness.stopped == Stopped(None)
    harness.release()
    assert harness.stopped == Stopped(None)
    assert harness.node.deadline() is None
    restarted = PeerHarness(NETWORK, store=harness.store)
    assert_accounts_consistent(restarted.node.queries, harness.store)
    assert restarted.node.queries.tip.work >= harness.node.queries.tip.work
    restarted.connect_chain_peer([*MAIN[:4], *FORK])
    assert tip(restarted) == FORK[-1].hash


def test_stop_sends_every_peer_a_goodbye(harness: PeerHarness) -> None:
    ready, half_open = harness.connect_peer(), harness.connect_peer(ready=False)
    harness.deliver(Stop())
    assert ready.farewell == half_open.farewell == ("shutting_down", "this node is stopping")


def test_peer_that_connects_during_a_stop_gets_a_goodbye(harness: PeerHarness) -> None:
    harness.held_back = (Commit,)
    harness.connect_peer().say("block", MAIN[0].raw)
    harness.deliver(Stop())
    assert harness.stopped is None
    late = harness.connect_peer(ready=False)
    assert late.farewell is not None
    assert late.farewell[0] == "shutting_down"
    assert late.closed
    harness.release()
    assert harness.stopped == Stopped(None)


def test_second_stop_changes_nothing(harness: PeerHarness) -> None:
    harness.held_back = (Commit,)
    harness.connect_peer().say("block", MAIN[0].raw)
    harness.deliver(Stop())
    harness.deliver(Stop())
    assert len(harness.held) == 1
    harness.release()
    assert harness.stopped == Stopped(None)
    assert harness.effects.count(StopMining()) == 1


def test_stopped_node_has_no_effects_and_refuses_requests(harness: PeerHarness) -> None:
    harness.deliver(Stop())
    assert harness.node.handle(PeerOpened(99, Endpoint(NetAddress("203.0.113.9", 1)), True), harness.now) == []
    assert harness.request(GetTemplate()) == STOPPING
    assert harness.node.deadline() is None


def test_block_awaiting_verification_is_answered_at_a_stop(harness: PeerHarness) -> None:
    harness.held_back = (VerifyBlocks,)
    submitted = harness.start_request(SubmitBlock(MAIN[0].raw))
    harness.deliver(Stop())
    assert harness.answers == {submitted: STOPPING}


def test_block_committed_during_a_stop_is_answered_as_accepted(harness: PeerHarness) -> None:
    harness.held_back = (Commit,)
    first = harness.start_request(SubmitBlock(MAIN[0].raw))
    second = harness.start_request(SubmitBlock(MAIN[1].raw))
    harness.deliver(Stop())
    assert harness.answers == {}
    harness.release()
    assert harness.answers == {first: None, second: None}
    assert harness.stopped == Stopped(None)


def test_transfer_awaiting_its_signature_check_is_answered_at_a_stop(harness: PeerHarness) -> None:
    harness.held_back = (VerifyTransfers,)
    raws = [ALICE.transfer(NETWORK.genesis_hash, 0, BOB.key, amount=1, fee=1000 + extra) for extra in range(2)]
    request_ids = [harness.start_request(SubmitTransfer(raw)) for raw in raws]
    harness.deliver(Stop())
    assert harness.answers == dict.fromkeys(request_ids, STOPPING)
    harness.release()
    assert len(harness.answers) == 2


# --- failures


@pytest.mark.parametrize("phase", ["extension", "reorganisation", "genesis"])
def test_full_disk_stops_the_node_with_its_durable_tip_intact(harness: PeerHarness, phase: str) -> None:
    if phase == "genesis":
        harness = PeerHarness(NETWORK, held_back=(Commit,))
    else:
        harness.connect_chain_peer(MAIN[:7]).leave()
        harness.held_back = (Commit,)
        harness.connect_chain_peer(MAIN if phase == "extension" else [*MAIN[:4], *FORK])
    before = tip(harness)
    peer = harness.connect_peer()
    [commit] = [effect for effect in harness.held if isinstance(effect, Commit)]
    harness.deliver(CommitFailed(commit.job, "no space left on device"))
    assert harness.stopped == Stopped("no space left on device")
    assert tip(harness) == before
    assert peer.farewell is not None
    assert peer.farewell[0] == "shutting_down"
    restarted = PeerHarness(NETWORK, store=harness.store)
    assert tip(restarted) == before
    restarted.connect_chain_peer([*MAIN[:4], *FORK])
    assert tip(restarted) == FORK[-1].hash


def test_full_disk_during_a_stop_is_reported(harness: PeerHarness) -> None:
    harness.held_back = (Commit,)
    harness.connect_chain_peer(MAIN)
    harness.deliver(Stop())
    [commit] = [effect for effect in harness.held if isinstance(effect, Commit)]
    harness.deliver(CommitFailed(commit.job, "no space left on device"))
    assert harness.stopped == Stopped("no space left on device")


# --- an operator's request in the middle of a reorganisation


def node_in_reorganisation(harness: PeerHarness) -> PeerHarness:
    """Returns a node that knows the better branch and waits for the bodies of its own chain."""
    harness.connect_chain_peer(MAIN).leave()
    restarted = PeerHarness(NETWORK, store=harness.store, held_back=(ReadBlocks,))
    restarted.connect_chain_peer([*MAIN[:4], *FORK])
    assert tip(restarted) == MAIN[-1].hash
    assert any(isinstance(effect, ReadBlocks) for effect in restarted.held)
    return restarted


def test_invalidating_the_target_cancels_a_pending_reorganisation(harness: PeerHarness) -> None:
    harness = node_in_reorganisation(harness)
    request_id = harness.start_request(InvalidateBlock(FORK[2].hash))
    harness.release()
    assert harness.answers.pop(request_id) is None
    assert tip(harness) == MAIN[-1].hash
    assert published_tips(harness) == []
    assert harness.request(ReconsiderBlock(FORK[2].hash)) is None
    assert tip(harness) == FORK[-1].hash


def test_invalidating_the_active_chain_lets_a_pending_reorganisation_finish(harness: PeerHarness) -> None:
    harness = node_in_reorganisation(harness)
    request_id = harness.start_request(InvalidateBlock(MAIN[4].hash))
    harness.release()
    assert harness.answers.pop(request_id) is None
    assert tip(harness) == FORK[-1].hash
    assert harness.request(InvalidateBlock(FORK[0].hash)) is None
    assert tip(harness) == MAIN[3].hash
    assert harness.request(ReconsiderBlock(MAIN[4].hash)) is None
    assert tip(harness) == MAIN[-1].hash
    assert_accounts_consistent(harness.node.queries, harness.store)


def test_invalidating_the_fork_point_during_a_reorganisation_rewinds_the_tip(harness: PeerHarness) -> None:
    harness = node_in_reorganisation(harness)
    request_id = harness.start_request(InvalidateBlock(MAIN[1].hash))
    harness.release()
    assert harness.answers.pop(request_id) is None
    assert tip(harness) == MAIN[0].hash
    assert_accounts_consistent(harness.node.queries, harness.store)


def test_stop_during_a_pending_reorganisation_keeps_the_old_tip(harness: PeerHarness) -> None:
    harness = node_in_reorganisation(harness)
    harness.deliver(Stop())
    harness.release()
    assert harness.stopped == Stopped(None)
    assert harness.store.tip() == MAIN[-1].hash


# --- results late, out of order, or never


def test_stuck_verification_blocks_nothing_else(harness: PeerHarness) -> None:
    harness.held_back = (VerifyBlocks,)
    harness.connect_peer().say("block", MAIN[0].raw)
    harness.held.clear()
    harness.held_back = ()
    competing = forge_chain(NETWORK, ROOT, 2, "competing")
    harness.connect_chain_peer(competing)
    assert tip(harness) == competing[-1].hash
    harness.deliver(Stop())
    assert harness.stopped == Stopped(None)


def test_reorganisation_completes_when_reads_finish_out_of_order(harness: PeerHarness) -> None:
    harness = node_in_reorganisation(harness)
    harness.release(newest_first=True)
    assert tip(harness) == FORK[-1].hash
    assert_accounts_consistent(harness.node.queries, harness.store)


def test_read_for_a_disconnected_peer_is_dropped(harness: PeerHarness) -> None:
    harness.connect_chain_peer(MAIN).leave()
    restarted = PeerHarness(NETWORK, store=harness.store, held_back=(ReadBlocks,))
    peers = [restarted.connect_peer() for _ in range(3)]
    for peer in peers:
        peer.say("want", BLOCK, [block.hash for block in MAIN])
    peers[1].leave()
    restarted.release(newest_first=True)
    for peer in (peers[0], peers[2]):
        assert [fields[0] for fields in peer.all("block")] == [block.raw for block in MAIN]
    assert peers[1].all("block") == []


def test_transfer_mined_during_its_signature_check_is_refused(harness: PeerHarness) -> None:
    harness.held_back = (VerifyTransfers,)
    raw = ALICE.transfer(NETWORK.genesis_hash, 0, BOB.key, amount=1, fee=1000)
    request_id = harness.start_request(SubmitTransfer(raw))
    block = forge(NETWORK, "quick", ROOT, [raw])
    harness.connect_peer().say("block", block.raw)
    assert tip(harness) == block.hash
    harness.release()
    answer = harness.answers.pop(request_id)
    assert isinstance(answer, Refused)
    assert answer.code == "bad-tx-sequence-used"
    assert len(harness.node.queries.mempool) == 0


def test_block_invalidated_during_verification_stays_invalid(harness: PeerHarness) -> None:
    harness.connect_chain_peer(MAIN[:3])
    harness.held_back = (VerifyBlocks,)
    harness.connect_peer().say("block", MAIN[3].raw)
    request_id = harness.start_request(InvalidateBlock(MAIN[3].hash))
    harness.release()
    assert harness.answers.pop(request_id) is None
    assert tip(harness) == MAIN[2].hash
    assert harness.request(ReconsiderBlock(MAIN[3].hash)) is None
    assert tip(harness) == MAIN[3].hash


def test_commits_are_batched_while_one_is_in_progress(harness: PeerHarness) -> None:
    harness.held_back = (Commit,)
    harness.connect_chain_peer(MAIN)
    assert len(harness.held) == 1
    assert tip(harness) == ROOT.hash
    harness.execute_oldest_held()
    assert len(harness.held) == 1
    harness.release()
    assert tip(harness) == MAIN[-1].hash
    assert wire.sha256d(MAIN[-1].header) == published_tips(harness)[-1]
