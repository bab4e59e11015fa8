"""Peers that send too much, too little, or read nothing: each bound of docs/wire.md, at and beyond it."""

from __future__ import annotations

from collections.abc import Callable
from hashlib import sha256

import pytest

from pychain.node.effects import ReadBlocks
from pychain.testing.chainspec import wire
from pychain.testing.chainspec.forge import Forged, forge, genesis
from pychain.testing.chainspec.keys import signer
from pychain.testing.chainspec.network import Network
from tests.support.memory import peak_allocated_bytes
from tests.support.puppet import BLOCK, NO_STOP, TRANSACTION, PeerHarness, Puppet, forge_chain, frame, message

NETWORK = Network()
ROOT = genesis(NETWORK)
CHAIN = forge_chain(NETWORK, ROOT, 300)
UNKNOWN_HASHES = [sha256(number.to_bytes(4, "big")).digest() for number in range(20_000)]


@pytest.fixture(scope="module")
def synced_node() -> PeerHarness:
    """A node that has the whole chain."""
    harness = PeerHarness(NETWORK)
    harness.connect_chain_peer(CHAIN).leave()
    return harness


@pytest.fixture
def harness(synced_node: PeerHarness) -> PeerHarness:
    """A node that was just started on the chain: its bodies are on disk only."""
    return PeerHarness(NETWORK, store=synced_node.store)


def batched_messages(name: str, kind: int, hashes: list[bytes]) -> bytes:
    """Returns messages of type `name` with at most 1,000 hashes each, which is the protocol's limit."""
    return b"".join(message(name, kind, hashes[start : start + 1000]) for start in range(0, len(hashes), 1000))


def misbehaviour_score(harness: PeerHarness, peer: Puppet) -> int:
    return harness.node.queries.misbehaviour_points(peer.peer, harness.now)


# --- rates


def constant_message(name: str, *fields: object) -> Callable[[int], bytes]:
    return lambda number: message(name, *fields)


FLOOD_MESSAGES: dict[str, Callable[[int], bytes]] = {
    "ping": constant_message("ping", 1),
    "pong": constant_message("pong", 1),
    "get_addrs": constant_message("get_addrs"),
    "addrs": constant_message("addrs", []),
    "inv": constant_message("inv", TRANSACTION, []),
    "inv of a known block": constant_message("inv", BLOCK, [ROOT.hash]),
    "want": constant_message("want", TRANSACTION, []),
    "missing": constant_message("missing", BLOCK, []),
    "txs": constant_message("txs", []),
    "get_headers": constant_message("get_headers", [], NO_STOP),
    "headers": constant_message("headers", []),
    "a known header": constant_message("headers", [CHAIN[0].header]),
    "a known block": constant_message("block", CHAIN[0].raw),
    "fee_filter": constant_message("fee_filter", 5),
    "unknown types": lambda number: frame(bytes([150 + number % 100])),
}


@pytest.mark.parametrize("name", FLOOD_MESSAGES)
def test_flood_of_small_messages_disconnects_the_peer(harness: PeerHarness, name: str) -> None:
    """A peer that floods any kind of message is disconnected, and nothing of it is kept."""
    peer = harness.connect_peer()
    # The limit for all messages together allows a burst of 2,000.
    data = b"".join(FLOOD_MESSAGES[name](number) for number in range(2_100))
    peer.send(data)
    assert peer.farewell is not None
    assert peer.farewell[0] == "misbehaviour"
    assert "more messages than allowed" in peer.farewell[1]


@pytest.mark.parametrize("name", ["unknown types", "a known block", "a known header", "inv of a known block"])
def test_honest_message_rate_is_not_penalised(harness: PeerHarness, name: str) -> None:
    peer = harness.connect_peer()
    for second in range(20):
        peer.send(b"".join(FLOOD_MESSAGES[name](number) for number in range(90)))
        harness.wait(1)
        assert misbehaviour_score(harness, peer) == 0, second


def test_messages_over_the_rate_are_ignored_and_penalised(harness: PeerHarness) -> None:
    peer = harness.connect_peer()
    for _ in range(70):
        peer.say("ping", 9)
    # A burst of 60 pings is allowed. Each of the other ten costs two points.
    assert len(peer.all("pong")) == 60
    assert misbehaviour_score(harness, peer) == 2 * 10
    harness.wait(1)
    peer.say("ping", 9)
    assert len(peer.all("pong")) == 61


# --- announcements


def test_tracked_announcements_are_bounded(harness: PeerHarness) -> None:
    """For one peer, the node requests 256 transactions at a time and tracks at most 5,000."""
    peer = harness.connect_peer()
    peer.send(batched_messages("inv", TRANSACTION, UNKNOWN_HASHES[:10_000]))
    assert peer.wanted(TRANSACTION) == UNKNOWN_HASHES[:256]
    assert len(harness.node._parts.tracker) == 5_000
    more = [sha256(wanted).digest() for wanted in UNKNOWN_HASHES]
    assert peak_allocated_bytes(lambda: peer.send(batched_messages("inv", TRANSACTION, more))) < 4_000_000
    assert len(harness.node._parts.tracker) == 5_000
    assert peer.closed is None


def test_announcement_flood_does_not_block_other_peers(harness: PeerHarness, monkeypatch: pytest.MonkeyPatch) -> None:
    """Three peers fill the table of announced transactions. A fourth peer still gets its share."""
    monkeypatch.setattr("pychain.p2p.limits.MAX_OBJECTS_TRACKED", 3_000)
    for start in range(0, 3_000, 1_000):
        harness.connect_peer().send(batched_messages("inv", TRANSACTION, UNKNOWN_HASHES[start : start + 1_000]))
    assert len(harness.node._parts.tracker) == 3_000
    honest = harness.connect_peer()
    honest.say("inv", TRANSACTION, [wire.sha256d(b"news")])
    assert honest.wanted(TRANSACTION) == [wire.sha256d(b"news")]


def test_unknown_block_announcements_cause_one_header_request_at_a_time(harness: PeerHarness) -> None:
    peer = harness.connect_peer()
    for block_hash in UNKNOWN_HASHES[:200]:
        peer.say("inv", BLOCK, [block_hash])
    assert len(peer.all("get_headers")) == 1
    assert peer.wanted(BLOCK) == []


# --- wants


def test_wants_for_unknown_objects_get_one_missing_message(harness: PeerHarness) -> None:
    peer = harness.connect_peer()
    for kind in (TRANSACTION, BLOCK):
        peer.say("want", kind, UNKNOWN_HASHES[:1000])
        assert peer.take("missing") == [[kind, UNKNOWN_HASHES[:1000]]]


def test_wants_beyond_the_queue_limit_are_answered_as_missing(harness: PeerHarness) -> None:
    peer = harness.connect_peer()
    chain = forge_chain(NETWORK, CHAIN[-1], 4_700)
    harness.connect_chain_peer([*CHAIN, *chain]).leave()
    requested = [block.hash for block in (*CHAIN, *chain)]
    harness.held_back = (ReadBlocks,)
    peer.send(batched_messages("want", BLOCK, requested))
    refused = [block_hash for fields in peer.all("missing") for block_hash in fields[1]]
    # At most 2,000 requested blocks are queued for one peer.
    assert refused == requested[2_000:]
    harness.release()
    assert [wire.sha256d(fields[0][:80]) for fields in peer.all("block")] == requested[:2_000]
    assert peer.closed is None


def test_small_blocks_in_memory_are_served_in_portions(synced_node: PeerHarness) -> None:
    peer = synced_node.connect_peer()
    peer.reads = False
    peer.say("want", BLOCK, [block.hash for block in CHAIN])
    served = len(peer.all("block"))
    assert 0 < served < 300
    peer.read()
    assert [fields[0] for fields in peer.all("block")] == [block.raw for block in CHAIN]


def test_missing_and_present_blocks_are_answered_in_the_order_asked(harness: PeerHarness) -> None:
    peer = harness.connect_peer()
    requested = [
        UNKNOWN_HASHES[0],
        CHAIN[0].hash,
        UNKNOWN_HASHES[1],
        UNKNOWN_HASHES[2],
        CHAIN[1].hash,
        UNKNOWN_HASHES[3],
    ]
    peer.say("want", BLOCK, requested)
    answers = [received for received in peer.said if received.name in ("block", "missing")]
    answered = [
        [wire.sha256d(received.fields[0][:80])] if received.name == "block" else received.fields[1]
        for received in answers
    ]
    assert [block_hash for hashes in answered for block_hash in hashes] == requested


def test_missing_blocks_are_split_over_several_messages(harness: PeerHarness) -> None:
    """A thousand unknown blocks, twice, queued behind one that is read from disk."""
    harness.held_back = (ReadBlocks,)
    peer = harness.connect_peer()
    peer.say("want", BLOCK, [CHAIN[0].hash, *UNKNOWN_HASHES[:999]])
    peer.say("want", BLOCK, UNKNOWN_HASHES[1000:2000])
    assert peer.all("missing") == []
    harness.release()
    assert [len(fields[1]) for fields in peer.all("missing")] == [1000, 999]


# --- peers that do not read


ALICE = signer("alice")
FUNDED_NETWORK = Network(allocations=((ALICE.key, 10**9),))
PAUSE_BYTES = 1024 * 1024
"""The number of unsent bytes at which serving a peer pauses (docs/wire.md)."""


def large_blocks(count: int) -> list[Forged]:
    """Returns blocks of about 90 KB, filled with memos."""
    blocks: list[Forged] = []
    sequence = 0
    for number in range(count):
        transfers = [
            ALICE.transfer(FUNDED_NETWORK.genesis_hash, sequence + offset, ALICE.key, amount=0, fee=1, memo=bytes(512))
            for offset in range(135)
        ]
        sequence += len(transfers)
        blocks.append(
            forge(FUNDED_NETWORK, f"bulky {number}", blocks[-1] if blocks else genesis(FUNDED_NETWORK), transfers)
        )
    return blocks


def test_block_serving_pauses_until_the_peer_reads() -> None:
    """Serving stops at a megabyte; then each block is sent as the peer makes room for it."""
    blocks = large_blocks(20)
    harness = PeerHarness(FUNDED_NETWORK)
    harness.connect_chain_peer(blocks).leave()
    peer = harness.connect_peer()
    peer.reads = False
    peer.say("want", BLOCK, [block.hash for block in blocks])
    assert PAUSE_BYTES <= peer.unread < PAUSE_BYTES + 100_000
    served = len(peer.all("block"))
    peer.drain(90_000)
    assert len(peer.all("block")) == served + 1
    harness.wait(30)
    assert len(peer.all("block")) == served + 1
    peer.read()
    assert [fields[0] for fields in peer.all("block")] == [block.raw for block in blocks]
    assert peer.closed is None


def test_transactions_are_not_served_to_a_peer_that_does_not_read() -> None:
    blocks = large_blocks(14)
    harness = PeerHarness(FUNDED_NETWORK)
    harness.connect_chain_peer(blocks).leave()
    raw = ALICE.transfer(FUNDED_NETWORK.genesis_hash, 14 * 135, ALICE.key, amount=0, fee=1000)
    harness.connect_peer().say("txs", [raw])
    peer = harness.connect_peer()
    peer.reads = False
    peer.say("want", BLOCK, [block.hash for block in blocks])
    peer.say("want", TRANSACTION, [wire.sha256d(raw)])
    assert peer.all("missing") == [[TRANSACTION, [wire.sha256d(raw)]]]
    peer.read()
    peer.say("want", TRANSACTION, [wire.sha256d(raw)])
    assert peer.all("txs") == [[[raw]]]


def test_header_serving_pauses_until_the_peer_reads() -> None:
    """While the peer does not read, only its last request is kept."""
    harness = PeerHarness(NETWORK)
    harness.connect_chain_peer(forge_chain(NETWORK, ROOT, 2_000)).leave()
    peer = harness.connect_peer()
    peer.reads = False
    for _ in range(40):
        peer.say("get_headers", [ROOT.hash], NO_STOP)
    peer.say("get_headers", [harness.node.queries.tip.hash], NO_STOP)
    # One answer with 2,000 headers has about 165,000 bytes.
    assert PAUSE_BYTES <= peer.unread < PAUSE_BYTES + 170_000
    answered = len(peer.all("headers"))
    assert answered < 10
    peer.read()
    answers = peer.all("headers")
    assert len(answers) == answered + 1
    assert answers[-1] == [[]]
    assert peer.closed is None


def test_stalled_readers_are_disconnected_to_make_room_for_others() -> None:
    """Forty stalled peers would hold 45 MB. The last ones wait, and after two seconds the others are disconnected."""
    blocks = large_blocks(14)
    harness = PeerHarness(FUNDED_NETWORK)
    harness.connect_chain_peer(blocks).leave()
    requested = [block.hash for block in blocks]
    stalled = [harness.connect_peer() for _ in range(40)]
    for peer in stalled:
        peer.reads = False
        peer.say("want", BLOCK, requested)
    assert sum(peer.unread for peer in stalled) < 34 * PAUSE_BYTES
    honest = harness.connect_peer()
    honest.say("want", BLOCK, requested)
    assert honest.all("block") == []
    harness.wait(5)
    assert [fields[0] for fields in honest.all("block")] == [block.raw for block in blocks]
    assert all(peer.closed for peer in stalled[:30])


def test_reading_peer_gets_every_header_request_answered() -> None:
    harness = PeerHarness(NETWORK)
    harness.connect_chain_peer(forge_chain(NETWORK, ROOT, 2_000)).leave()
    peer = harness.connect_peer()
    for _ in range(20):
        peer.say("get_headers", [ROOT.hash], NO_STOP)
    assert [len(fields[0]) for fields in peer.all("headers")] == [2_000] * 20


# --- addresses


def address_entries(count: int, net: str = "198.51") -> list[list[object]]:
    seen = NETWORK.genesis_time + 1_000_000
    return [[f"/ip4/{net}.{number // 250}.{1 + number % 250}/tcp/30700", seen, 0] for number in range(count)]


def test_address_flood_fills_only_part_of_the_table(harness: PeerHarness) -> None:
    dialled = harness.connect_peer(inbound=False)
    assert dialled.all("get_addrs")
    for _ in range(20):
        dialled.say("addrs", [entry for group in range(100) for entry in address_entries(10, f"198.{group}")])
    # One source fills at most 8 buckets of 16 addresses. The peer's own address is known too.
    assert 100 <= harness.node.queries.known_addresses() <= 8 * 16 + 1
    assert dialled.closed is None


def test_unrequested_addresses_are_limited_to_one_in_ten_seconds(harness: PeerHarness) -> None:
    peer = harness.connect_peer()
    peer.say("addrs", address_entries(1000))
    assert harness.node.queries.known_addresses() == 1
    harness.wait(20)
    peer.say("addrs", address_entries(1000, "198.52"))
    assert harness.node.queries.known_addresses() == 3


def test_get_addrs_is_answered_once_and_only_for_inbound_peers(harness: PeerHarness) -> None:
    sender = harness.connect_peer(inbound=False)
    sender.say("addrs", [entry for group in range(10) for entry in address_entries(3, f"198.{group}")])
    requester = harness.connect_peer()
    requester.say("get_addrs")
    # The answer has the 30 addresses, and the address of their sender.
    assert [len(fields[0]) for fields in requester.all("addrs")] == [31]
    requester.say("get_addrs")
    assert len(requester.all("addrs")) == 1
    sender.say("get_addrs")
    assert sender.all("addrs") == []


def test_dns_local_and_malformed_addresses_are_ignored(harness: PeerHarness) -> None:
    sender = harness.connect_peer(inbound=False)
    known = harness.node.queries.known_addresses()
    unusable = ["/dns/example.org/tcp/1", "/ip4/0.0.0.0/tcp/1", "/ip4/127.0.0.1/tcp/1", "/ip4/10.0.0.1/tcp/1", "", "?"]
    sender.say("addrs", [[text, 1, 0] for text in unusable])
    assert harness.node.queries.known_addresses() == known
    assert sender.closed is None
