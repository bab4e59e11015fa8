"""One account's long queue on a network without `dev`. The queue can arrive in any order, and no turn handles all of
it.
"""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import replace
from functools import cache
from random import Random

import pytest

from pychain.chain import encode_address
from pychain.consensus.rulebook import Rulebook
from pychain.ledger.mempool import MempoolLimits
from pychain.node.config import NodeConfig
from pychain.node.inputs import Stop
from pychain.node.requests import DropTransfers, GetTemplate, SubmitBlock, SubmitTransfer, SubmitTransfers
from pychain.sim.host import Host
from pychain.sim.world import World
from pychain.testing.chainspec.forge import forge, genesis
from pychain.testing.chainspec.keys import signer
from pychain.testing.chainspec.network import Network
from pychain.testing.chainspec.wire import sha256d as txid
from tests.support.puppet import PeerHarness, spec_of

PAYER, SHOP = signer("payer"), signer("shop")
NETWORK = Network(allocations=((PAYER.key, 10**9),), max_block_bytes=4_000_000)
ROOT = genesis(NETWORK)
MAX_EFFECTS_PER_TURN = 1_500
"""The most effects that one turn of the node may return. The queues below have more transfers than this."""
EXPIRY_S = 600
SHORTER, LONGEST = 2_200, 10_000

lengths = pytest.mark.parametrize("length", [SHORTER, pytest.param(LONGEST, marks=pytest.mark.wide)])


@cache
def payment(sequence: int) -> bytes:
    return PAYER.transfer(NETWORK.genesis_hash, sequence, SHOP.key, amount=1, fee=1000)


def payments(count: int) -> list[bytes]:
    return [payment(sequence) for sequence in range(count)]


def batches(raws: list[bytes], size: int) -> Iterator[list[bytes]]:
    return (raws[start : start + size] for start in range(0, len(raws), size))


def submit_all(raws: list[bytes]) -> SubmitTransfers:
    return SubmitTransfers(tuple(map(SubmitTransfer, raws)))


def start_node(previous: PeerHarness | None = None) -> PeerHarness:
    """Start a node that fails the test if one turn publishes too many events. It takes over the store of `previous`."""
    limits = MempoolLimits(max_pending_per_account=LONGEST, expiry_s=EXPIRY_S)
    store = None if previous is None else previous.store
    harness = PeerHarness(NETWORK, store=store, config=lambda rulebook: NodeConfig(rulebook, mempool=limits))
    handle = harness.node.handle

    def handle_and_check(incoming, now):
        effects = handle(incoming, now)
        assert len(effects) <= MAX_EFFECTS_PER_TURN
        return effects

    harness.node.handle = handle_and_check
    return harness


def template_transfers(harness: PeerHarness) -> list[bytes]:
    return [transfer.raw for transfer in harness.request(GetTemplate()).transfers]


@lengths
@pytest.mark.parametrize(("peers", "order"), [(1, "reversed"), (3, "shuffled")])
def test_queue_is_accepted_in_any_order(length: int, peers: int, order: str) -> None:
    harness, raws = start_node(), payments(length)
    puppets, reordered = [harness.connect_peer() for _ in range(peers)], raws[::-1]
    if order == "shuffled":
        Random(1).shuffle(reordered)
    for number, batch in enumerate(batches(reordered, 200)):
        puppets[number % peers].say("txs", batch)
    assert template_transfers(harness) == raws
    assert not any(puppet.closed for puppet in puppets)


@lengths
@pytest.mark.parametrize("source", ["api", "peer"])
def test_queue_survives_a_reorganisation_and_a_restart(length: int, source: str) -> None:
    harness, raws = start_node(), payments(length)
    puppet = harness.connect_peer()
    for batch in batches(raws, 1_000):
        if source == "api":
            assert harness.request(submit_all(batch)) == [txid(raw) for raw in batch]
        else:
            puppet.say("txs", batch)
    mined = length // 4
    harness.request(SubmitBlock(forge(NETWORK, "mined", ROOT, raws[:mined]).raw))
    assert template_transfers(harness) == raws[mined:]

    other = forge(NETWORK, "other", ROOT, [])
    for block in (other, forge(NETWORK, "longer", other, [])):
        harness.request(SubmitBlock(block.raw))
    assert template_transfers(harness) == raws

    # A crash loses the transfers of peers, but not those that were submitted here.
    if source == "peer":
        harness.feed(Stop())
    harness.store.crash()
    assert template_transfers(start_node(harness)) == raws


@lengths
def test_queue_expires_with_its_first_transfer(length: int) -> None:
    harness, raws = start_node(), payments(length)
    harness.request(submit_all(raws[:1]))
    harness.wait(EXPIRY_S // 2)
    harness.request(submit_all(raws[1:]))
    harness.wait(EXPIRY_S // 2 + 120)
    queries = harness.node.queries
    assert queries.pending.totals(PAYER.key) == (0, 0)
    assert {queries.dropped(txid(raw)).reason for raw in raws} == {"expired"}


@pytest.mark.parametrize(
    ("length", "seed"), [(600, 1), *[pytest.param(LONGEST, seed, marks=pytest.mark.wide) for seed in (1, 2)]]
)
def test_queue_reaches_the_miner_through_several_peers(length: int, seed: int) -> None:
    spec = replace(spec_of(NETWORK), dev=False, max_pending_per_account=LONGEST)
    world = World(Rulebook(spec), seed)
    relays = [world.add(f"relay{number}", ["miner"]) for number in range(3)]
    origin, miner = world.add("origin", [relay.name for relay in relays]), world.add("miner")
    world.start()
    world.run_for(5)

    def mine(host: Host, count: int) -> None:
        host.api.call("generatetoaddress", count, encode_address(spec.hrp, SHOP.key))

    def wait_for_queue(host: Host, count: int) -> None:
        world.run_until(lambda: len(host.node.queries.mempool) == count, 60)

    raws = payments(length)
    origin.ask(submit_all(raws[: length // 2]))
    for host in (miner, relays[0]):
        wait_for_queue(host, length // 2)
    # One relay mines the first half, but the miner's longer branch lacks it.
    world.cut([origin, *relays], [miner])
    mine(relays[0], 1)
    wait_for_queue(relays[2], 0)
    origin.ask(submit_all(raws[length // 2 :]))
    wait_for_queue(relays[2], length - length // 2)
    miner.ask(DropTransfers(1))
    mine(miner, 2)
    origin.crash()
    origin.start()
    world.heal()
    world.run_until(world.agree, 120)
    wait_for_queue(miner, length)
    mine(miner, 1)
    world.run_until(lambda: origin.node.queries.account(PAYER.key).sequence == length, 60)
    assert not any(len(host.node.queries.mempool) for host in (origin, miner))
