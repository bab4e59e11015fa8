"""Garbage at every stage of a connection: on any bytes the node keeps running, serves others, and leaks nothing."""

from __future__ import annotations

import gc
from itertools import pairwise
from types import FunctionType, ModuleType

import msgspec
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from pychain.base.entropy import Random
from pychain.chain.spec import ChainSpec
from pychain.consensus.rulebook import Rulebook
from pychain.ledger.memory_store import MemoryStore
from pychain.p2p import limits
from pychain.testing.chainspec import wire
from pychain.testing.chainspec.forge import forge, genesis
from pychain.testing.chainspec.keys import signer
from pychain.testing.chainspec.network import Network
from tests.support.examples import examples
from tests.support.networks import assert_accounts_consistent
from tests.support.puppet import (
    BLOCK,
    MAX_WORK,
    NO_STOP,
    TRANSACTION,
    TYPES,
    PeerHarness,
    forge_chain,
    frame,
    hello,
    message,
)
from tests.support.strategies import mutants

ALICE = signer("alice")
NETWORK = Network(allocations=((ALICE.key, 10_000_000),))
ROOT = genesis(NETWORK)
CHAIN = forge_chain(NETWORK, ROOT, 6)
PAYMENT = ALICE.transfer(NETWORK.genesis_hash, 0, ALICE.key, amount=1, fee=1000)
FULL = forge(NETWORK, "full", CHAIN[2], [PAYMENT])
HASHES = [block.hash for block in CHAIN] + [wire.sha256d(PAYMENT), bytes(32)]
HELLO = hello(NETWORK.genesis_hash, work=MAX_WORK, nonce=5)

# --- strategies

SESSION = [
    message("ping", 1),
    message("get_addrs"),
    message("addrs", [["/ip4/192.0.2.9/tcp/30700", 1_700_000_000, 0]]),
    message("fee_filter", 500),
    message("inv", TRANSACTION, [wire.sha256d(PAYMENT)]),
    message("txs", [PAYMENT]),
    message("want", TRANSACTION, [wire.sha256d(PAYMENT)]),
    message("get_headers", [ROOT.hash], NO_STOP),
    message("headers", [block.header for block in CHAIN]),
    message("block", CHAIN[3].raw),
    message("block", CHAIN[4].raw),
    message("want", BLOCK, [CHAIN[3].hash, bytes(32)]),
    message("missing", BLOCK, [CHAIN[5].hash]),
    message("inv", BLOCK, [bytes(32)]),
    message("pong", 1),
    message("goodbye", "bye", ""),
]
"""A valid session, from the hello on."""

msgpack_values = st.recursive(
    st.none()
    | st.booleans()
    | st.integers(-(2**63), 2**64 - 1)
    | st.floats(allow_nan=False)
    | st.text(max_size=20)
    | st.binary(max_size=100)
    | st.sampled_from([*HASHES, *(block.header for block in CHAIN), FULL.raw, PAYMENT]),
    lambda inner: st.lists(inner, max_size=6) | st.dictionaries(st.text(max_size=4), inner, max_size=3),
    max_leaves=12,
)
"""Anything that MessagePack can encode, including objects of this chain."""
hashes = st.lists(st.sampled_from(HASHES) | st.binary(min_size=32, max_size=32), max_size=20)
headers = st.lists(
    st.sampled_from([*(block.header for block in CHAIN), FULL.header]) | st.binary(min_size=80, max_size=80), max_size=8
)
kinds = st.sampled_from([TRANSACTION, BLOCK])
bodies = st.sampled_from([*(block.raw for block in CHAIN), FULL.raw, FULL.with_body(FULL.transactions[:1])])
well_formed = st.one_of(
    st.builds(message, st.sampled_from(["inv", "want", "missing"]), kinds, hashes),
    st.builds(message, st.just("get_headers"), hashes, st.sampled_from(HASHES)),
    st.builds(message, st.just("headers"), headers),
    st.builds(message, st.just("block"), bodies | mutants(bodies) | st.binary(max_size=200)),
    st.builds(message, st.just("txs"), st.lists(st.just(PAYMENT) | mutants(st.just(PAYMENT)), min_size=1, max_size=3)),
    st.builds(message, st.sampled_from(["ping", "pong", "fee_filter"]), st.integers(0, 2**64 - 1)),
    st.builds(
        message,
        st.just("addrs"),
        st.lists(st.tuples(st.text(max_size=40), st.integers(0, 2**64 - 1), st.just(0)), max_size=5),
    ),
)
"""Well-formed messages about objects that fit this chain, or nearly."""
malformed = st.builds(
    lambda number, fields: frame(bytes([number]) + fields),
    st.sampled_from([*TYPES.values(), 0, 13, 14, 15, 99, 255]),
    msgpack_values.map(msgspec.msgpack.encode) | st.binary(max_size=60),
)
"""Frames of known and unknown types that hold anything."""
any_input = st.one_of(well_formed, well_formed, malformed, st.sampled_from(SESSION), st.binary(max_size=80))


def split_at(data: bytes, cuts: list[int]) -> list[bytes]:
    """Split the bytes at these positions."""
    edges = [0, *sorted(cut % (len(data) + 1) for cut in cuts), len(data)]
    return [data[start:end] for start, end in pairwise(edges)]


cuts = st.lists(st.integers(0, 2**16), max_size=5)


@pytest.fixture(scope="module")
def synced_node() -> PeerHarness:
    """A node at height 3, for its store."""
    harness = PeerHarness(NETWORK)
    harness.connect_chain_peer(CHAIN[:3]).leave()
    return harness


def assert_still_works(harness: PeerHarness) -> None:
    """Assert that the node still serves an honest peer and follows its chain, once the other peers have timed out."""
    longer = [*CHAIN, *forge_chain(NETWORK, CHAIN[-1], 3, "longer")]
    honest = harness.connect_chain_peer(longer, "198.51.100.7", inbound=False)
    harness.wait(3 * limits.BLOCK_TIMEOUT_MAX_NS / 10**9 + 10)
    assert harness.stopped is None
    assert honest.closed is None
    assert harness.node.queries.tip.hash == longer[-1].hash
    honest.say("get_headers", [ROOT.hash], NO_STOP)
    assert honest.all("headers")[-1] == [[block.header for block in longer]]
    assert_accounts_consistent(harness.node.queries, harness.store)


def copy_node(synced_node: PeerHarness) -> PeerHarness:
    return PeerHarness(NETWORK, store=synced_node.store.copy())


@given(st.lists(st.binary(max_size=300) | malformed | mutants(st.just(HELLO)), max_size=6))
@settings(max_examples=examples(150))
def test_node_survives_garbage_before_hello(synced_node: PeerHarness, garbage: list[bytes]) -> None:
    harness = copy_node(synced_node)
    peer = harness.connect_peer(ready=False)
    for data in garbage:
        peer.send(data)
    harness.wait(11)
    assert_still_works(harness)


@given(st.lists(any_input, max_size=12), cuts, st.booleans())
@settings(max_examples=examples(300))
def test_node_survives_garbage_after_hello(
    synced_node: PeerHarness, garbage: list[bytes], positions: list[int], inbound: bool
) -> None:
    harness = copy_node(synced_node)
    peer = harness.connect_peer(inbound=inbound, ready=False)
    peer.send(HELLO)
    for data in split_at(b"".join(garbage), positions):
        peer.send(data)
    assert_still_works(harness)


@given(mutants(st.permutations(SESSION[:-1]).map(lambda order: HELLO + b"".join(order))), cuts)
@settings(max_examples=examples(200))
def test_node_survives_a_corrupted_session(synced_node: PeerHarness, session: bytes, positions: list[int]) -> None:
    harness = copy_node(synced_node)
    peer = harness.connect_peer(ready=False)
    for data in split_at(session, positions):
        peer.send(data)
    assert_still_works(harness)


@given(
    st.lists(st.tuples(st.integers(0, 2), any_input), max_size=20), st.lists(st.booleans(), min_size=20, max_size=20)
)
@settings(max_examples=examples(150))
def test_node_survives_interleaved_garbage_from_several_peers(
    synced_node: PeerHarness, garbage: list[tuple[int, bytes]], pauses: list[bool]
) -> None:
    harness = copy_node(synced_node)
    peers = [harness.connect_peer(inbound=number > 0) for number in range(3)]
    for (number, data), pause in zip(garbage, pauses, strict=False):
        peers[number].send(data)
        if pause:
            harness.wait(7)
    assert_still_works(harness)


def count_reachable_objects(harness: PeerHarness) -> int:
    """Returns the number of objects that the node keeps."""
    seen: set[int] = set()
    waiting: list[object] = [harness.node]
    # `Random` is skipped too, because it buffers values in advance.
    shared = (type, ModuleType, FunctionType, ChainSpec, Rulebook, MemoryStore, Random)
    while waiting:
        found = waiting.pop()
        if id(found) not in seen and not isinstance(found, shared):
            seen.add(id(found))
            waiting.extend(gc.get_referents(found))
    return len(seen)


@given(st.lists(any_input, max_size=12))
@settings(max_examples=examples(60))
def test_repeated_garbage_does_not_grow_the_node(synced_node: PeerHarness, garbage: list[bytes]) -> None:
    """Each repetition uses a new connection."""
    harness = copy_node(synced_node)

    def connect_send_and_leave() -> None:
        peer = harness.connect_peer("203.0.113.5", ready=False)
        peer.send(HELLO + b"".join(garbage))
        peer.leave()
        harness.wait(25)

    for _ in range(3):
        connect_send_and_leave()
    before = count_reachable_objects(harness)
    for _ in range(6):
        connect_send_and_leave()
    assert count_reachable_objects(harness) <= before + 20
