"""No input makes the node work without bound: the work of one call is counted, for the largest messages and blocks.

The tests count calls of Python functions, which dominate the time, because no test can rely on time itself.
"""

from __future__ import annotations

import sys
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from hashlib import sha256
from types import FrameType

import pytest

from pychain.base.time import Now
from pychain.chain.block import decode_block
from pychain.chain.header import Header
from pychain.ledger import template
from pychain.ledger.entry import EntryBranch
from pychain.ledger.headers import HeaderIntake
from pychain.ledger.mempool.pending import Queue
from pychain.ledger.overlay import Overlay
from pychain.node.effects import Commit, Effect, VerifyBlocks
from pychain.node.inputs import BlocksVerified, Input, Tick
from pychain.node.requests import GetTemplate
from pychain.p2p.netaddress import NetAddress
from pychain.testing.chainspec import wire
from pychain.testing.chainspec.forge import forge, genesis
from pychain.testing.chainspec.keys import signer
from pychain.testing.chainspec.network import Network
from tests.support.operations import count_function_calls
from tests.support.puppet import NO_STOP, TRANSACTION, PeerHarness, forge_chain, message

SENDERS = [signer(f"sender {number}") for number in range(200)]
NETWORK = Network(max_block_bytes=4_000_000, allocations=tuple((sender.key, 10**9) for sender in SENDERS))
ROOT = genesis(NETWORK)
MAX_CALLS_PER_TURN = 60_000
"""Python calls of one turn: a few milliseconds on any current machine."""


def unsigned_transfers(count: int, first: int = 0) -> list[bytes]:
    """Returns transfers of all senders in turn, each to a new account. Their signatures are never checked."""
    raws = []
    for number in range(first, first + count):
        sender = SENDERS[number % len(SENDERS)]
        recipient = sha256(number.to_bytes(4, "big")).digest()
        body = wire.transfer_body(sender.key, number // len(SENDERS), recipient, 1, 1000)
        raws.append(body + bytes(64))
    return raws


class HarnessWithoutSignatureChecks(PeerHarness):
    """A harness whose workers accept every signature in a block."""

    def _execute_effect(self, effect: Effect) -> None:
        if isinstance(effect, VerifyBlocks):
            self._inbox.append(BlocksVerified(effect.job, tuple(map(decode_block, effect.raws))))
        else:
            super()._execute_effect(effect)


@contextmanager
def count_calls(harness: PeerHarness) -> Iterator[list[int]]:
    """Count the Python calls of each turn of the node while the context is open."""
    turns: list[int] = []
    handle = harness.node.handle

    def on_event(frame: FrameType, event: str, argument: object) -> None:
        if event == "call":
            turns[-1] += 1

    def counting(incoming: Input, now: Now) -> list[Effect]:
        turns.append(0)
        sys.setprofile(on_event)
        try:
            return handle(incoming, now)
        finally:
            sys.setprofile(None)

    harness.node.handle = counting  # type: ignore[method-assign]
    try:
        yield turns
    finally:
        harness.node.handle = handle  # type: ignore[method-assign]


def max_calls_per_turn(harness: PeerHarness, action: Callable[[], object]) -> int:
    """Run `action`. Returns the number of Python calls in the node's most expensive turn."""
    with count_calls(harness) as turns:
        action()
    return max(turns)


def test_accounts_of_large_blocks_are_read_in_slices(monkeypatch: pytest.MonkeyPatch) -> None:
    """The tip also moves to the first block before the second block is complete."""
    read, tips = [0], set[int]()
    account_rows = Overlay.account_rows

    def counting(self: Overlay, keys: bytes) -> bytes:
        read[-1] += len(keys) // 32
        tips.add(harness.node._ledger.tip.height)
        return account_rows(self, keys)

    monkeypatch.setattr(Overlay, "account_rows", counting)
    harness = HarnessWithoutSignatureChecks(NETWORK)
    first = forge(NETWORK, "large", ROOT, unsigned_transfers(4_000))
    block = forge(NETWORK, "larger", first, unsigned_transfers(count=20_000, first=4_000))
    assert len(block.raw) > 3_000_000
    harness.after_each_input(lambda: read.append(0))
    harness.connect_chain_peer([first, block])
    assert harness.node.queries.tip.hash == block.hash
    assert sum(read) >= 24_000
    assert max(read) <= 8_192
    assert tips == {0, 1}


def test_two_thousand_headers_are_checked_in_slices(monkeypatch: pytest.MonkeyPatch) -> None:
    checked = [0]
    check_and_append = HeaderIntake._check_and_append

    def counting(self: HeaderIntake, header: Header, branch: EntryBranch, wall_s: int) -> None:
        checked[-1] += 1
        check_and_append(self, header, branch, wall_s)

    monkeypatch.setattr(HeaderIntake, "_check_and_append", counting)
    harness = PeerHarness(NETWORK)
    blocks = forge_chain(NETWORK, ROOT, 2_000)
    harness.after_each_input(lambda: checked.append(0))
    harness.connect_peer().announce(*blocks)
    assert harness.node.queries.best_header.hash == blocks[-1].hash
    assert sum(checked) == 2_000
    assert max(checked) <= 100


@pytest.mark.parametrize("count", [2_000, 20_000])
def test_turn_cost_does_not_grow_with_block_size(count: int) -> None:
    harness = HarnessWithoutSignatureChecks(NETWORK)
    block = forge(NETWORK, "big", ROOT, unsigned_transfers(count))
    assert max_calls_per_turn(harness, lambda: harness.connect_chain_peer([block])) < 15_000
    assert harness.node.queries.tip.hash == block.hash


def mempool_txids(harness: PeerHarness) -> set[bytes]:
    return {entry.transfer.txid for entry in harness.node.queries.mempool.entries()}


def test_reorganisation_returns_transfers_in_slices_and_loses_none() -> None:
    """Twelve thousand transfers leave the chain, and five thousand are mined again in the same reorganisation."""
    raws = unsigned_transfers(12_000)
    harness = HarnessWithoutSignatureChecks(NETWORK)
    old = [forge(NETWORK, "old 1", ROOT, raws[:6_000])]
    old.append(forge(NETWORK, "old 2", old[0], raws[6_000:]))
    harness.connect_chain_peer(old).leave()
    new = [forge(NETWORK, "new 1", ROOT, raws[:5_000])]
    new += forge_chain(NETWORK, new[0], 2, "new")
    assert max_calls_per_turn(harness, lambda: harness.connect_chain_peer(new)) < MAX_CALLS_PER_TURN
    assert harness.node.queries.tip.hash == new[-1].hash
    assert mempool_txids(harness) == {wire.sha256d(raw) for raw in raws[5_000:12_000]}


def test_turn_cost_does_not_grow_with_mempool_size() -> None:
    """Ten thousand pending transfers are mined at once, with fifty peers listening."""
    raws = unsigned_transfers(10_000)
    harness = HarnessWithoutSignatureChecks(NETWORK)
    old = [forge(NETWORK, "old", ROOT, raws)]
    harness.connect_chain_peer(old).leave()
    fork = forge_chain(NETWORK, ROOT, 2, "fork")
    harness.connect_chain_peer(fork).leave()
    assert len(mempool_txids(harness)) == 10_000
    for _ in range(50):
        harness.connect_peer()
    mined_again = forge(NETWORK, "again", fork[-1], raws)
    assert max_calls_per_turn(harness, lambda: harness.connect_chain_peer([*fork, mined_again])) < MAX_CALLS_PER_TURN
    assert harness.node.queries.tip.hash == mined_again.hash
    assert mempool_txids(harness) == set()


def test_template_transfers_are_selected_in_slices(monkeypatch: pytest.MonkeyPatch) -> None:
    """Ten thousand are pending when a template is asked for."""
    ranked = [0]
    chunks_of = template.chunks_of

    def counting(queue: Queue, start: int = 0) -> list[template.Chunk]:
        ranked[-1] += len(queue) - start
        return chunks_of(queue, start)

    monkeypatch.setattr(template, "chunks_of", counting)
    harness = HarnessWithoutSignatureChecks(NETWORK)
    harness.connect_chain_peer([forge(NETWORK, "old", ROOT, unsigned_transfers(10_000))]).leave()
    harness.connect_chain_peer(forge_chain(NETWORK, ROOT, 2, "fork")).leave()
    assert len(mempool_txids(harness)) == 10_000
    harness.after_each_input(lambda: ranked.append(0))
    assert len(harness.request(GetTemplate()).transfers) == 10_000
    assert sum(ranked) == 10_000
    assert max(ranked) <= 2_500 + 64  # a slice ends only after a whole account's queue


@pytest.mark.wide
def test_deep_reorganisation_is_prepared_in_slices() -> None:
    harness = PeerHarness(NETWORK)
    harness.connect_chain_peer(forge_chain(NETWORK, ROOT, 2_000)).leave()
    deeper = forge_chain(NETWORK, ROOT, 2_001, "deeper")
    assert max_calls_per_turn(harness, lambda: harness.connect_chain_peer(deeper)) < MAX_CALLS_PER_TURN
    assert harness.node.queries.tip.hash == deeper[-1].hash


def test_many_stalling_peers_keep_turns_within_the_budget() -> None:
    harness = PeerHarness(NETWORK)
    chain = forge_chain(NETWORK, ROOT, 1_000)

    def join_and_stall() -> None:
        for _ in range(100):
            peer = harness.connect_chain_peer(chain, ready=False)
            peer.silent = {"want"}
            peer.greet()
        harness.wait(21)

    assert max_calls_per_turn(harness, join_and_stall) < MAX_CALLS_PER_TURN


def test_idle_peers_add_no_cost_to_a_turn() -> None:
    """Peers that have our chain and no pending requests cost nothing, neither in `poll` nor in `deadline`."""
    chain = forge_chain(NETWORK, ROOT, 3)

    def cost(peer_count: int) -> int:
        harness = PeerHarness(NETWORK)
        for _ in range(peer_count):
            harness.connect_chain_peer(chain)
        now = Now(harness.mono_ns, harness.wall_s)
        harness.node._parts.addresses.add(NetAddress("198.51.100.1", 8333), now)
        harness.node.handle(Tick(), now)  # this dials the address, and free slots remain
        return count_function_calls(lambda: (harness.node.handle(Tick(), now), harness.node.deadline()))

    assert cost(100) <= cost(10)


def hash_of(number: int) -> bytes:
    return sha256(number.to_bytes(4, "big")).digest()


@pytest.mark.wide
def test_duplicate_announcements_from_many_peers_keep_turns_within_budget() -> None:
    """A hundred peers announce the same two thousand objects, and none delivers any."""
    harness = PeerHarness(NETWORK)
    hashes = [hash_of(number) for number in range(2_000)]
    announcement = message("inv", TRANSACTION, hashes[:1000]) + message("inv", TRANSACTION, hashes[1000:])

    def announce() -> None:
        for _ in range(100):
            harness.connect_peer().send(announcement)

    assert max_calls_per_turn(harness, announce) < MAX_CALLS_PER_TURN
    assert max_calls_per_turn(harness, lambda: harness.wait(30)) < MAX_CALLS_PER_TURN


def test_large_commit_with_many_peers_keeps_turns_within_budget() -> None:
    harness = PeerHarness(NETWORK, held_back=(Commit,))
    for _ in range(100):
        harness.connect_peer()
    harness.connect_chain_peer(forge_chain(NETWORK, ROOT, 2_000))
    assert max_calls_per_turn(harness, harness.release) < 15_000
    assert harness.node.queries.tip.height == 2_000


READ_BYTES = 65_536
"""The daemon reads this much at once."""


FLOODS: dict[str, Callable[[], bytes]] = {
    "empty lists": lambda: message("inv", TRANSACTION, []) * 30_000,
    "unknown types": lambda: bytes([0, 0, 0, 1, 200]) * 30_000,
    "pings": lambda: message("ping", 1) * 30_000,
    "known blocks": lambda: message("block", ROOT.raw) * 3_000,
    "questions for headers": lambda: message("get_headers", [ROOT.hash], NO_STOP) * 3_000,
    "long locators": lambda: message("get_headers", [hash_of(n) for n in range(101)], NO_STOP) * 200,
    "wants for unknown blocks": lambda: message("want", 2, [hash_of(n) for n in range(1000)]) * 20,
    "unfunded transfers": lambda: message("txs", [unfunded_transfer(number) for number in range(800)]),
}


def unfunded_transfer(number: int) -> bytes:
    return wire.transfer_body(hash_of(number), 0, ROOT.hash, 1, 1000) + bytes(64)


@pytest.mark.parametrize("name", FLOODS)
def test_message_flood_keeps_turns_within_the_budget(name: str) -> None:
    harness = PeerHarness(NETWORK)
    harness.connect_chain_peer(forge_chain(NETWORK, ROOT, 50)).leave()
    data = FLOODS[name]()
    peer = harness.connect_peer()

    def flood() -> None:
        for start in range(0, len(data), READ_BYTES):
            peer.send(data[start : start + READ_BYTES])

    assert max_calls_per_turn(harness, flood) < MAX_CALLS_PER_TURN
