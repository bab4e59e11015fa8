"""An honest node stays within the rates of its peers, on a network that is not for development.

Two real nodes run in virtual time, where nothing takes CPU time, so they send faster than any machine would.
"""

from __future__ import annotations

from collections.abc import Iterator

import pytest

from pychain.base.time import NS
from pychain.consensus.rulebook import Rulebook
from pychain.node.requests import LoadBlocks, PingPeers, SubmitBlock
from pychain.p2p import limits
from pychain.p2p.misbehaviour import Misbehaviour, Offence
from pychain.sim.host import Host
from pychain.sim.network import LinkModel
from pychain.sim.world import World
from pychain.testing.chainspec.forge import Forged, forge, genesis
from pychain.testing.chainspec.keys import signer
from pychain.testing.chainspec.network import Network
from tests.node.test_compact_blocks import answer_get_block_txs, push_compact_block
from tests.support.builder import spec_of
from tests.support.puppet import BLOCK, PeerHarness, forge_chain
from tests.support.upgrades import submit, tip

PAYER = signer("payer")
NETWORK = Network(allocations=((PAYER.key, 10**9),))
ROOT = genesis(NETWORK)


@pytest.fixture(scope="module")
def chain() -> list[Forged]:
    return forge_chain(NETWORK, ROOT, 6_000)


@pytest.fixture(autouse=True)
def fail_on_any_penalty(monkeypatch: pytest.MonkeyPatch) -> Iterator[None]:
    """Fails the test if any node counts an offence."""
    penalties: list[tuple[Offence, str]] = []
    penalise = Misbehaviour.penalise

    def record_and_penalise(self: Misbehaviour, *arguments: object) -> object:
        penalties.append(arguments[1:3])  # type: ignore[arg-type]
        return penalise(self, *arguments)  # type: ignore[arg-type, func-returns-value]

    monkeypatch.setattr(Misbehaviour, "penalise", record_and_penalise)
    yield
    assert penalties[:3] == []


def start_synced_pair(initial_blocks: list[Forged]) -> tuple[World, Host, Host]:
    """Returns a miner with some blocks and its peer, on a fast link."""
    world = World(Rulebook(spec_of(NETWORK)), 1, LinkModel(latency_ns=50_000), start_wall_s=ROOT.time + 1_000_000)
    miner = world.add("miner")
    miner.start()
    miner.ask(LoadBlocks(tuple([block.raw for block in initial_blocks])))
    world.run_until(lambda: miner.node.queries.tip.hash == initial_blocks[-1].hash, 60)
    peer = world.add("peer", connect=["miner"])
    world.start()
    world.run_until(world.agree, 60)
    return world, miner, peer


def submit_at_intervals(world: World, miner: Host, blocks: list[Forged], interval_s: float) -> None:
    for block in blocks:
        miner.ask(SubmitBlock(block.raw))
        world.run_for(interval_s)


def test_fast_sync_stays_within_the_rates(chain: list[Forged]) -> None:
    """The autouse fixture fails the test if either node penalises the other."""
    _, _, peer = start_synced_pair(chain)
    assert peer.node.queries.tip.hash == chain[-1].hash


@pytest.mark.parametrize("interval_s", [0.0005, pytest.param(0.02, marks=pytest.mark.wide)])
def test_block_burst_stays_within_the_rates(chain: list[Forged], interval_s: float) -> None:
    world, miner, _ = start_synced_pair(chain[:1])
    submit_at_intervals(world, miner, chain[1:5], 1)
    submit_at_intervals(world, miner, chain[5:3000], interval_s)
    world.run_until(world.agree, 2)


def test_paused_receiver_sees_no_rate_violation(chain: list[Forged]) -> None:
    world, miner, peer = start_synced_pair(chain[:1])
    submit_at_intervals(world, miner, chain[1:5], 1)  # after which the peer has asked for pushed blocks
    peer.pause()
    submit_at_intervals(world, miner, chain[5:2500], 0.002)
    submit_at_intervals(world, miner, chain[2500:2550], 0.5)
    peer.resume()
    world.run_until(world.agree, 5)
    submit_at_intervals(world, miner, chain[2550:2552], 1)
    assert world.agree()


def test_pushing_resumes_once_the_peer_has_the_skipped_headers(chain: list[Forged]) -> None:
    harness = PeerHarness(NETWORK)
    listener = harness.connect_peer()
    listener.say("push_blocks", True)
    # Twenty blocks at once are announced only by the tip's hash, so the peer lacks their headers.
    assert harness.request(LoadBlocks(tuple([block.raw for block in chain[:20]]))) is None
    assert listener.all("inv") == [[BLOCK, [chain[19].hash]]]
    listener.take("compact_block")
    submit(harness, chain[20:21])
    assert listener.take("compact_block") == []
    listener.say("get_headers", [ROOT.hash], bytes(32))
    submit(harness, chain[21:22])
    assert [fields[0] for fields in listener.take("compact_block")] == [chain[21].header]


def test_block_burst_is_not_pushed_one_by_one(chain: list[Forged]) -> None:
    """A peer that has switched pushing off would count the blocks that are still in transit against its rate limit."""
    harness = PeerHarness(NETWORK)
    listener = harness.connect_peer()
    listener.say("push_blocks", True)
    submit(harness, chain[:300])
    assert len(listener.all("compact_block")) == limits.new_blocks_pace(is_dev=False).burst


def test_header_requests_stay_within_the_rate(chain: list[Forged]) -> None:
    """Each announcement of an unknown block leads to a request, which this peer answers at once."""
    harness = PeerHarness(NETWORK)
    peer = harness.connect_chain_peer()
    for block in chain[:200]:
        peer.say("inv", BLOCK, [block.hash])
    assert len(peer.take("get_headers")) <= limits.GET_HEADERS_RATE.burst
    peer.follow(chain[:200])
    harness.wait(0.1)
    assert tip(harness) == chain[199].hash, "the last request was delayed, and not dropped"


def test_block_transaction_requests_stay_within_the_rate() -> None:
    harness = PeerHarness(NETWORK)
    peer, blocks = harness.connect_chain_peer(), [ROOT]
    for sequence in range(limits.GET_BLOCK_TXS_RATE.burst + 1):
        blocks.append(
            forge(NETWORK, "b", blocks[-1], [PAYER.transfer(NETWORK.genesis_hash, sequence, ROOT.hash, amount=1)])
        )
        peer.follow(blocks[1:])
        push_compact_block(peer, blocks[-1])
        if peer.take("get_block_txs"):
            answer_get_block_txs(peer, blocks[-1])
    assert tip(harness) == blocks[-1].hash
    assert len(peer.all("get_block_txs")) <= limits.GET_BLOCK_TXS_RATE.burst


def test_push_blocks_requests_stay_within_the_rate(chain: list[Forged]) -> None:
    harness = PeerHarness(NETWORK)
    peers = [harness.connect_peer() for _ in range(4)]
    for number, block in enumerate(chain[:300]):
        peers[number % 4].say("block", block.raw)
    assert 0 < max(len(peer.all("push_blocks")) for peer in peers) <= limits.PUSH_BLOCKS_RATE.burst


def test_operator_pings_stay_within_the_rate() -> None:
    harness = PeerHarness(NETWORK)
    peer = harness.connect_peer()
    for _ in range(2 * limits.PING_RATE.burst):
        harness.request(PingPeers())
    assert 1 < len(peer.all("ping")) <= limits.PING_RATE.burst


def test_pruned_node_answers_one_request_with_few_messages(chain: list[Forged]) -> None:
    harness = submit(PeerHarness(NETWORK), chain[:128])
    harness.store.prune(below=200, keep_bytes=0)
    peer = PeerHarness(NETWORK, store=harness.store).connect_peer()
    peer.say("want", BLOCK, [block.hash for block in chain[:128]])
    assert [len(fields[1]) for fields in peer.all("missing")] == [128]


def test_requested_blocks_arriving_after_their_timeout_are_not_penalised(chain: list[Forged]) -> None:
    """A node that was paused first sees the timeout, and then reads the blocks.

    The autouse fixture fails the test if the peer is penalised.
    """
    harness = submit(PeerHarness(NETWORK), chain[:40])
    other = forge_chain(NETWORK, ROOT, 41, "other")
    peer = harness.connect_chain_peer(other, ready=False)
    peer.silent = {"want"}
    peer.greet()
    requested = peer.wanted(BLOCK)
    harness.wait(limits.block_timeout_ns(NETWORK.spacing_s) / NS)
    for block_hash in reversed(requested):
        peer.serve(block_hash)
    assert len(requested) == 16
