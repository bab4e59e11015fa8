"""Syncing from several peers at once: all share the work, and a peer that stalls, lies or leaves costs little time."""

from __future__ import annotations

import pytest

from pychain.node.effects import Commit, ReadBlocks, VerifyBlocks
from pychain.node.requests import InvalidateBlock, ReconsiderBlock
from pychain.testing.chainspec import wire
from pychain.testing.chainspec.forge import Forged, forge, genesis
from pychain.testing.chainspec.network import Network
from tests.support import puppet
from tests.support.puppet import BLOCK, ChainPuppet, PeerHarness, forge_chain

NETWORK = Network()
ROOT = genesis(NETWORK)
CHAIN = forge_chain(NETWORK, ROOT, 600)
TIMEOUT_S = 20
"""The time that one peer has to deliver a block, at a spacing of ten seconds."""


@pytest.fixture
def harness() -> PeerHarness:
    return PeerHarness(NETWORK)


def tip(harness: PeerHarness) -> bytes:
    return harness.node.queries.tip.hash


def height(harness: PeerHarness) -> int:
    return harness.node.queries.tip.height


def stalling_peer(harness: PeerHarness, chain: list[Forged], *, inbound: bool = True) -> ChainPuppet:
    """Returns a peer that serves headers but no blocks."""
    peer = harness.connect_chain_peer(chain, inbound=inbound, ready=False)
    peer.silent = {"want"}
    peer.greet()
    return peer


def blocks_in_flight(peer: ChainPuppet) -> list[bytes]:
    """Returns the blocks in flight from a peer, in the order of the requests."""
    served = set(peer.served)
    return [block_hash for block_hash in peer.wanted(BLOCK) if block_hash not in served]


def serve_blocks_in_flight(peer: ChainPuppet) -> None:
    """Deliver the blocks in flight, but none that are requested meanwhile."""
    for block_hash in blocks_in_flight(peer):
        peer.serve(block_hash)


def test_peer_serves_its_chain_after_announcing_a_heavier_one(harness: PeerHarness) -> None:
    """A block that the peer announced before verifying it may turn out to be invalid."""
    light, heavy = forge_chain(NETWORK, ROOT, 2, "light"), forge_chain(NETWORK, ROOT, 3, "heavy")
    peer = harness.connect_chain_peer(light, ready=False)
    peer.greet(work=0)
    peer.announce(*heavy)
    peer.say("missing", BLOCK, [block.hash for block in heavy])
    peer.announce(*light)
    assert tip(harness) == light[-1].hash


def test_chain_is_fetched_from_all_peers_that_have_it(harness: PeerHarness) -> None:
    peers = [stalling_peer(harness, CHAIN) for _ in range(4)]
    requested = [blocks_in_flight(peer) for peer in peers]
    assert [len(hashes) for hashes in requested] == [16] * 4
    assert len({block_hash for hashes in requested for block_hash in hashes}) == 64, (
        "each block is requested from only one peer"
    )
    while harness.node.queries.sync().in_flight:
        for peer in peers:
            serve_blocks_in_flight(peer)
    assert tip(harness) == CHAIN[-1].hash
    assert sum(len(peer.served) for peer in peers) == len(CHAIN)
    assert all(len(peer.served) > 100 for peer in peers)


def test_request_quota_grows_with_deliveries_and_shrinks_with_timeouts(harness: PeerHarness) -> None:
    peer = stalling_peer(harness, CHAIN)
    requested = []
    for _ in range(5):
        requested.append(len(blocks_in_flight(peer)))
        serve_blocks_in_flight(peer)
    assert requested == [16, 32, 64, 128, 128]
    peer.leave()
    slow = stalling_peer(harness, CHAIN)
    assert len(blocks_in_flight(slow)) == 16
    for quota in (8, 4, 2):
        before = len(slow.wanted(BLOCK))
        harness.wait(TIMEOUT_S)
        assert len(slow.wanted(BLOCK)) == before + quota


def test_blocks_in_flight_are_bounded(harness: PeerHarness) -> None:
    for _ in range(60):
        stalling_peer(harness, CHAIN)
    assert 256 <= harness.node.queries.sync().in_flight <= 512


def test_unknown_block_sizes_are_assumed_to_be_the_maximum() -> None:
    """Before the first block comes, no more is requested than fits in memory with blocks of maximum size."""
    network = Network(max_block_bytes=4_000_000)
    harness = PeerHarness(network)
    chain = forge_chain(network, genesis(network), 100)
    peers = [stalling_peer(harness, chain) for _ in range(4)]
    assert harness.node.queries.sync().in_flight == 16
    while harness.node.queries.sync().in_flight:
        for peer in peers:
            serve_blocks_in_flight(peer)
    assert height(harness) == 100


def test_requests_pause_while_the_workers_are_busy(harness: PeerHarness) -> None:
    harness.held_back = (VerifyBlocks,)
    peer = harness.connect_chain_peer(CHAIN)
    in_flight = harness.node.queries.sync().in_flight
    # Requests pause when 64 blocks wait for verification, and one peer has at most 128 blocks in flight.
    assert len(harness.held) + in_flight < 64 + 128 + 1
    harness.release()
    assert tip(harness) == CHAIN[-1].hash
    assert peer.closed is None


def test_blocks_of_a_stalling_peer_are_requested_from_others(harness: PeerHarness) -> None:
    stalling = stalling_peer(harness, CHAIN[:100], inbound=False)
    stalled_blocks = blocks_in_flight(stalling)
    assert len(stalled_blocks) > 10
    honest = harness.connect_chain_peer(CHAIN[:100])
    assert height(harness) < 100
    harness.wait(TIMEOUT_S + 1)
    assert tip(harness) == CHAIN[99].hash
    assert set(stalled_blocks) <= set(honest.served)


def test_peer_that_keeps_stalling_is_disconnected(harness: PeerHarness) -> None:
    """The limit is four timeouts in a row."""
    stalling = stalling_peer(harness, CHAIN[:10])
    harness.wait(4 * TIMEOUT_S - 1)
    assert stalling.closed is None
    harness.wait(2)
    assert stalling.farewell is not None
    assert stalling.farewell[0] == "timeout"


@pytest.mark.parametrize("block_kind", ["known", "unasked"])
def test_unrequested_blocks_do_not_excuse_a_stall(harness: PeerHarness, block_kind: str) -> None:
    """A stalling peer cannot stay connected by sending unrequested blocks."""
    harness.connect_chain_peer(CHAIN[:5]).leave()
    stalling = stalling_peer(harness, CHAIN[:20])
    assert len(blocks_in_flight(stalling)) == 15
    for number in range(5 * TIMEOUT_S):
        harness.wait(1)
        if block_kind == "known":
            stalling.say("block", CHAIN[number % 5].raw)
        else:
            stalling.say("block", forge(NETWORK, f"other {number}", CHAIN[4]).raw)
    assert stalling.farewell is not None


def test_peer_that_leaves_during_a_sync_is_replaced(harness: PeerHarness) -> None:
    leaver = stalling_peer(harness, CHAIN, inbound=False)
    serve_blocks_in_flight(leaver)
    assert height(harness) == 16
    other = stalling_peer(harness, CHAIN)
    leaver.leave()
    while blocks_in_flight(other):
        serve_blocks_in_flight(other)
    assert tip(harness) == CHAIN[-1].hash


def test_missing_block_is_requested_from_the_next_peer_at_once(harness: PeerHarness) -> None:
    first = harness.connect_chain_peer(CHAIN[:30], inbound=False, ready=False)
    first.lacks = {CHAIN[9].hash, CHAIN[10].hash}
    first.greet()
    assert height(harness) == 9
    harness.wait(1)
    assert first.wanted(BLOCK).count(CHAIN[9].hash) == 1, "the peer that lacks the block is not asked again"
    second = harness.connect_chain_peer(CHAIN[:30])
    assert tip(harness) == CHAIN[29].hash
    assert second.served == [CHAIN[9].hash, CHAIN[10].hash]


def test_false_work_claim_does_not_delay_the_sync(harness: PeerHarness) -> None:
    liar = harness.connect_chain_peer(CHAIN[:50], inbound=False, ready=False)
    liar.greet(work=puppet.MAX_WORK, height=10**9)
    assert tip(harness) == CHAIN[49].hash
    harness.connect_chain_peer(CHAIN)
    assert tip(harness) == CHAIN[-1].hash


def test_peer_with_an_already_known_chain_becomes_a_source(harness: PeerHarness) -> None:
    """Its hello claims no more work than we have headers for, but its blocks are needed."""
    announcer = stalling_peer(harness, CHAIN[:40], inbound=False)
    announcer.leave()
    assert height(harness) == 0
    assert harness.node.queries.best_header.height == 40
    peer = harness.connect_chain_peer(CHAIN[:40])
    assert tip(harness) == CHAIN[39].hash
    assert peer.closed is None


def test_peer_with_part_of_the_chain_serves_that_part(harness: PeerHarness) -> None:
    stalling_peer(harness, CHAIN[:40], inbound=False)
    peer = harness.connect_chain_peer(CHAIN[:25])
    harness.wait(TIMEOUT_S + 1)
    assert height(harness) == 25
    assert peer.closed is None


def test_peer_on_another_branch_is_not_asked_for_blocks(harness: PeerHarness) -> None:
    other = harness.connect_chain_peer(forge_chain(NETWORK, ROOT, 5, "other"))
    stalling_peer(harness, CHAIN[:30], inbound=False)
    harness.wait(3 * TIMEOUT_S)
    assert not set(other.wanted(BLOCK)) & {block.hash for block in CHAIN}
    assert other.closed is None


def test_heavier_of_two_branches_is_fetched(harness: PeerHarness) -> None:
    short, long = forge_chain(NETWORK, CHAIN[9], 5, "short"), forge_chain(NETWORK, CHAIN[9], 7, "long")
    harness.connect_chain_peer([*CHAIN[:10], *short])
    assert tip(harness) == short[-1].hash
    harness.connect_chain_peer([*CHAIN[:10], *long])
    assert tip(harness) == long[-1].hash


def test_headers_beyond_one_message_are_requested_in_sequence(harness: PeerHarness) -> None:
    long = [*CHAIN, *forge_chain(NETWORK, CHAIN[-1], 2500 - len(CHAIN), "long")]
    peer = harness.connect_chain_peer(long)
    assert tip(harness) == long[-1].hash
    assert len(peer.all("get_headers")) >= 2
    assert len(peer.served) == len(long)


def test_verification_results_may_arrive_in_any_order(harness: PeerHarness) -> None:
    harness.held_back = (VerifyBlocks,)
    harness.connect_chain_peer(CHAIN[:50])
    assert len(harness.held) == 50
    harness.release(newest_first=True)
    assert tip(harness) == CHAIN[49].hash


def test_verification_results_count_after_their_sender_has_left(harness: PeerHarness) -> None:
    harness.held_back = (VerifyBlocks,)
    peer = harness.connect_chain_peer(CHAIN[:50])
    peer.leave()
    harness.release()
    assert tip(harness) == CHAIN[49].hash


def test_peers_are_served_blocks_before_the_commit(harness: PeerHarness) -> None:
    harness.held_back = (Commit,)
    harness.connect_chain_peer(CHAIN[:10])
    listener = harness.connect_peer()
    # Field 4 of `hello` is the tip's height.
    assert listener.all("hello")[0][4] == 10
    listener.say("get_headers", [ROOT.hash], puppet.NO_STOP)
    assert listener.take("headers") == [[[block.header for block in CHAIN[:10]]]]
    listener.say("want", puppet.BLOCK, [CHAIN[9].hash])
    assert listener.take("block") == [[CHAIN[9].raw]]
    assert height(harness) == 0, "the API shows only the durable tip"
    harness.release()
    assert height(harness) == 10


def test_invalidateblock_does_not_lose_peers(harness: PeerHarness) -> None:
    """The peers' chain is heavier than the rest of ours, but they are not asked for it in a loop."""
    peers = [harness.connect_chain_peer(CHAIN[:20]) for _ in range(3)]
    assert harness.request(InvalidateBlock(CHAIN[9].hash)) is None
    assert height(harness) == 9
    harness.wait(120)
    for peer in peers:
        assert peer.closed is None
        assert harness.node.queries.misbehaviour_points(peer.peer, harness.now) == 0
        assert len(peer.all("get_headers")) < 5
    assert harness.request(ReconsiderBlock(CHAIN[9].hash)) is None
    assert tip(harness) == CHAIN[19].hash


def test_bodies_lost_on_the_disk_are_fetched_again(harness: PeerHarness) -> None:
    """A reorganisation needs bodies that the disk cannot read.

    The node fetches the bodies of the blocks that it must connect. It disconnects blocks without their bodies.
    """
    branch = forge_chain(NETWORK, CHAIN[9], 11, "branch")
    harness.connect_chain_peer(CHAIN[:20]).leave()
    harness.connect_chain_peer([*CHAIN[:10], *branch[:10]]).leave()
    assert tip(harness) == CHAIN[19].hash
    for block in (branch[3], branch[4], CHAIN[15]):
        del harness.store._bodies[block.hash]
    restarted = PeerHarness(NETWORK, store=harness.store)
    peer = restarted.connect_chain_peer([*CHAIN[:10], *branch])
    assert tip(restarted) == branch[-1].hash
    assert peer.served == [branch[10].hash, branch[3].hash, branch[4].hash]
    assert harness.store.body(branch[3].hash) == branch[3].raw


def test_blocks_are_served_in_the_requested_order(harness: PeerHarness) -> None:
    harness.connect_chain_peer(CHAIN[:300])
    reader = harness.connect_peer()
    requested = [block.hash for block in CHAIN[100:0:-1]]
    reader.say("want", BLOCK, requested)
    assert [wire.sha256d(fields[0][:80]) for fields in reader.all("block")] == requested


def test_blocks_from_the_disk_are_served_in_the_requested_order() -> None:
    synced = PeerHarness(NETWORK)
    synced.connect_chain_peer(CHAIN[:300])
    harness = PeerHarness(NETWORK, store=synced.store, held_back=(ReadBlocks,))
    reader = harness.connect_peer()
    reader.say("want", BLOCK, [block.hash for block in CHAIN[:50]])
    reads = []
    while harness.held:
        (read,) = harness.held  # one at a time for a peer
        assert isinstance(read, ReadBlocks)
        reads.append(len(read.hashes))
        harness.execute_oldest_held()
    assert reads == [50]
    assert [fields[0] for fields in reader.all("block")] == [block.raw for block in CHAIN[:50]]


def test_many_silent_peers_do_not_stop_a_sync(harness: PeerHarness) -> None:
    """A hundred peers announce the chain and deliver none of it; one honest peer is enough."""
    silent_peers = [stalling_peer(harness, CHAIN) for _ in range(100)]
    honest = harness.connect_chain_peer(CHAIN)
    harness.wait(5 * TIMEOUT_S)
    assert tip(harness) == CHAIN[-1].hash
    assert len(honest.served) == len(CHAIN)
    assert all(peer.closed for peer in silent_peers if len(peer.wanted(BLOCK)) > 1)


def test_competing_branches_are_bounded_in_number(harness: PeerHarness) -> None:
    """Branches with as much work as the tip are fetched too, but those that no peer delivers are forgotten."""
    harness.connect_chain_peer(CHAIN[:3]).leave()
    peer = harness.connect_peer()
    competitors = [forge_chain(NETWORK, CHAIN[1], 1, f"competing {number}")[0] for number in range(300)]
    for competing in competitors:
        peer.announce(competing)
    assert len(harness.node._parts.sync._competing) <= 128
    assert harness.node.queries.sync().in_flight <= 16
    announcer = harness.connect_peer()
    announcer.announce(competitors[-1])
    assert announcer.wanted(BLOCK)


def test_inbound_peers_are_asked_after_outbound_ones(harness: PeerHarness) -> None:
    """Many inbound peers announce a block and do not deliver it; an outbound peer is asked next."""
    block = CHAIN[:1]
    first, *others = [stalling_peer(harness, block) for _ in range(20)]
    outbound = harness.connect_chain_peer(block, inbound=False)
    assert blocks_in_flight(first) == [block[0].hash]
    harness.wait(TIMEOUT_S)
    assert tip(harness) == block[0].hash
    assert outbound.served == [block[0].hash]
    assert not any(peer.wanted(BLOCK) for peer in others)


def test_new_block_is_requested_from_another_peer_each_second(harness: PeerHarness) -> None:
    """A second is a tenth of the block spacing. The first peer may still deliver the block, and is not penalised
    yet.
    """
    harness.connect_chain_peer(CHAIN[:5]).leave()
    first, second, third = [stalling_peer(harness, CHAIN[:6]) for _ in range(3)]
    assert [len(blocks_in_flight(peer)) for peer in (first, second, third)] == [1, 0, 0]
    harness.wait(1)
    assert [len(blocks_in_flight(peer)) for peer in (first, second, third)] == [1, 1, 0]
    harness.wait(1)
    assert [len(blocks_in_flight(peer)) for peer in (first, second, third)] == [1, 1, 1]
    serve_blocks_in_flight(first)
    assert tip(harness) == CHAIN[5].hash
    harness.wait(5 * TIMEOUT_S)
    assert all(peer.closed is None for peer in (first, second, third))


def test_block_is_fetched_after_both_asked_peers_leave(harness: PeerHarness) -> None:
    harness.connect_chain_peer(CHAIN[:5]).leave()
    first, second = [stalling_peer(harness, CHAIN[:6]) for _ in range(2)]
    harness.wait(1)
    first.leave()
    second.leave()
    harness.connect_chain_peer(CHAIN[:6])
    assert tip(harness) == CHAIN[5].hash


def test_large_download_in_progress_limits_parallel_requests(harness: PeerHarness) -> None:
    """The first peer is sending a large frame at 35 kB a second. On a slow link, more copies would delay each other."""
    harness.connect_chain_peer(CHAIN[:5]).leave()
    peers = [stalling_peer(harness, CHAIN[:6]) for _ in range(12)]
    large = (300_000).to_bytes(4, "big") + bytes(300_000)
    for second in range(8):
        peers[0].send(large[35_000 * second : 35_000 * (second + 1)])
        harness.wait(1)
    assert [len(blocks_in_flight(peer)) for peer in peers] == [1, 1, *[0] * 10]


def test_many_stalling_peers_delay_a_new_block_only_briefly(harness: PeerHarness) -> None:
    harness.connect_chain_peer(CHAIN[:5]).leave()
    for _ in range(9):
        stalling_peer(harness, CHAIN[:6])
    harness.connect_chain_peer(CHAIN[:6])
    harness.wait(2)
    assert tip(harness) == CHAIN[5].hash


def send_slowly(harness: PeerHarness, peers: list[ChainPuppet], seconds: int) -> None:
    """Let each peer that was asked for a block send a large message that never ends, at 35 kB a second."""
    large = (300_000).to_bytes(4, "big") + bytes(300_000)
    sent = dict.fromkeys(peers, 0)
    for _ in range(seconds):
        for peer in filter(blocks_in_flight, peers):
            peer.send(large[sent[peer] : sent[peer] + 35_000])
            sent[peer] += 35_000
        harness.wait(1)


@pytest.mark.parametrize("are_inbound", [True, False])
@pytest.mark.parametrize("is_honest_inbound", [True, False])
def test_two_slow_senders_do_not_delay_the_request_to_a_proven_peer(
    harness: PeerHarness, are_inbound: bool, is_honest_inbound: bool
) -> None:
    """The honest peer has delivered blocks before. The colluders announce block 6 first, and then send it endlessly."""
    honest = harness.connect_chain_peer(CHAIN[:5], inbound=is_honest_inbound)
    colluders = [stalling_peer(harness, CHAIN[:6], inbound=are_inbound) for _ in range(2)]
    harness.wait(1)
    honest.follow(CHAIN[:6])
    honest.announce(CHAIN[5])
    send_slowly(harness, colluders, 1)
    assert tip(harness) == CHAIN[5].hash


def test_many_slow_inbound_senders_do_not_delay_the_request_to_an_outbound_peer(harness: PeerHarness) -> None:
    """Each member of the crowd has delivered a block, and is older than the outbound peer."""
    crowd = [harness.connect_chain_peer(CHAIN[: number + 1]) for number in range(5)]
    for peer in crowd:
        peer.silent = {"want"}
        peer.announce(*CHAIN[:6])
    harness.wait(2)
    harness.connect_chain_peer(CHAIN[:6], inbound=False)
    send_slowly(harness, crowd, 1)
    assert tip(harness) == CHAIN[5].hash


def test_large_block_is_downloaded_from_at_most_three_outbound_peers(harness: PeerHarness) -> None:
    harness.connect_chain_peer(CHAIN[:5]).leave()
    peers = [stalling_peer(harness, CHAIN[:6], inbound=False) for _ in range(8)]
    send_slowly(harness, peers, 8)
    assert [len(blocks_in_flight(peer)) for peer in peers] == [1, 1, 1, *[0] * 5]
