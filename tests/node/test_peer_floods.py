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
from tests.support.memory import peak_of
from tests.support.puppet import BLOCK, NO_STOP, TRANSACTION, Puppet, Stage, frame, grow, message

NETWORK = Network()
ROOT = genesis(NETWORK)
CHAIN = grow(NETWORK, ROOT, 300)
UNKNOWN_HASHES = [sha256(number.to_bytes(4, "big")).digest() for number in range(20_000)]


@pytest.fixture(scope="module")
def synced_node() -> Stage:
    """A node that has the whole chain."""
    stage = Stage(NETWORK)
    stage.chain_puppet(CHAIN).leave()
    return stage


@pytest.fixture
def stage(synced_node: Stage) -> Stage:
    """A node that was just started on the chain: its bodies are on disk only."""
    return Stage(NETWORK, store=synced_node.store)


def batched_messages(name: str, kind: int, hashes: list[bytes]) -> bytes:
    """Returns messages of type `name` with at most 1,000 hashes each, which is the protocol's limit."""
    return b"".join(message(name, kind, hashes[start : start + 1000]) for start in range(0, len(hashes), 1000))


def misbehaviour_score(stage: Stage, peer: Puppet) -> int:
    return stage.node.queries.points(peer.peer, stage.now)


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
def test_flood_of_small_messages_disconnects_the_peer(stage: Stage, name: str) -> None:
    """A peer that floods any kind of message is disconnected, and nothing of it is kept."""
    peer = stage.puppet()
    # The limit for all messages together allows a burst of 2,000.
    data = b"".join(FLOOD_MESSAGES[name](number) for number in range(2_100))
    peer.send(data)
    assert peer.farewell is not None
    assert peer.farewell[0] == "misbehaviour"
    assert "more messages than allowed" in peer.farewell[1]


@pytest.mark.parametrize("name", ["unknown types", "a known block", "a known header", "inv of a known block"])
def test_honest_message_rate_is_not_penalised(stage: Stage, name: str) -> None:
    peer = stage.puppet()
    for second in range(20):
        peer.send(b"".join(FLOOD_MESSAGES[name](number) for number in range(90)))
        stage.wait(1)
        assert misbehaviour_score(stage, peer) == 0, second


def test_messages_over_the_rate_are_ignored_and_penalised(stage: Stage) -> None:
    peer = stage.puppet()
    for _ in range(70):
        peer.say("ping", 9)
    # A burst of 60 pings is allowed. Each of the other ten costs two points.
    assert len(peer.all("pong")) == 60
    assert misbehaviour_score(stage, peer) == 2 * 10
    stage.wait(1)
    peer.say("ping", 9)
    assert len(peer.all("pong")) == 61


# --- announcements


def test_tracked_announcements_are_bounded(stage: Stage) -> None:
    """For one peer, the node requests 256 transactions at a time and tracks at most 5,000."""
    peer = stage.puppet()
    peer.send(batched_messages("inv", TRANSACTION, UNKNOWN_HASHES[:10_000]))
    assert peer.wanted(TRANSACTION) == UNKNOWN_HASHES[:256]
    assert len(stage.node._parts.tracker) == 5_000
    more = [sha256(wanted).digest() for wanted in UNKNOWN_HASHES]
    assert peak_of(lambda: peer.send(batched_messages("inv", TRANSACTION, more))) < 4_000_000
    assert len(stage.node._parts.tracker) == 5_000
    assert peer.closed is None


def test_announcement_flood_does_not_block_other_peers(stage: Stage, monkeypatch: pytest.MonkeyPatch) -> None:
    """Three peers fill the table of announced transactions. A fourth peer still gets its share."""
    monkeypatch.setattr("pychain.p2p.limits.MAX_OBJECTS_TRACKED", 3_000)
    for start in range(0, 3_000, 1_000):
        stage.puppet().send(batched_messages("inv", TRANSACTION, UNKNOWN_HASHES[start : start + 1_000]))
    assert len(stage.node._parts.tracker) == 3_000
    honest = stage.puppet()
    honest.say("inv", TRANSACTION, [wire.sha256d(b"news")])
    assert honest.wanted(TRANSACTION) == [wire.sha256d(b"news")]


def test_unknown_block_announcements_cause_one_header_request_at_a_time(stage: Stage) -> None:
    peer = stage.puppet()
    for block_hash in UNKNOWN_HASHES[:200]:
        peer.say("inv", BLOCK, [block_hash])
    assert len(peer.all("get_headers")) == 1
    assert peer.wanted(BLOCK) == []


# --- wants


def test_wants_for_unknown_objects_get_one_missing_message(stage: Stage) -> None:
    peer = stage.puppet()
    for kind in (TRANSACTION, BLOCK):
        peer.say("want", kind, UNKNOWN_HASHES[:1000])
        assert peer.take("missing") == [[kind, UNKNOWN_HASHES[:1000]]]


def test_wants_beyond_the_queue_limit_are_answered_as_missing(stage: Stage) -> None:
    peer = stage.puppet()
    chain = grow(NETWORK, CHAIN[-1], 4_700)
    stage.chain_puppet([*CHAIN, *chain]).leave()
    requested = [block.hash for block in (*CHAIN, *chain)]
    stage.held_back = (ReadBlocks,)
    peer.send(batched_messages("want", BLOCK, requested))
    refused = [block_hash for fields in peer.all("missing") for block_hash in fields[1]]
    # At most 2,000 requested blocks are queued for one peer.
    assert refused == requested[2_000:]
    stage.release()
    assert [wire.sha256d(fields[0][:80]) for fields in peer.all("block")] == requested[:2_000]
    assert peer.closed is None


def test_small_blocks_in_memory_are_served_in_portions(synced_node: Stage) -> None:
    peer = synced_node.puppet()
    peer.reads = False
    peer.say("want", BLOCK, [block.hash for block in CHAIN])
    served = len(peer.all("block"))
    assert 0 < served < 300
    peer.read()
    assert [fields[0] for fields in peer.all("block")] == [block.raw for block in CHAIN]


def test_missing_and_present_blocks_are_answered_in_the_order_asked(stage: Stage) -> None:
    peer = stage.puppet()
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


def test_missing_blocks_are_split_over_several_messages(stage: Stage) -> None:
    """A thousand unknown blocks, twice, queued behind one that is read from disk."""
    stage.held_back = (ReadBlocks,)
    peer = stage.puppet()
    peer.say("want", BLOCK, [CHAIN[0].hash, *UNKNOWN_HASHES[:999]])
    peer.say("want", BLOCK, UNKNOWN_HASHES[1000:2000])
    assert peer.all("missing") == []
    stage.release()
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
            ALICE.transfer(FUNDED_NETWORK.genesis_hash, sequence + offset, ALICE.key, 0, 1, bytes(512))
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
    stage = Stage(FUNDED_NETWORK)
    stage.chain_puppet(blocks).leave()
    peer = stage.puppet()
    peer.reads = False
    peer.say("want", BLOCK, [block.hash for block in blocks])
    assert PAUSE_BYTES <= peer.unread < PAUSE_BYTES + 100_000
    served = len(peer.all("block"))
    peer.drain(90_000)
    assert len(peer.all("block")) == served + 1
    stage.wait(30)
    assert len(peer.all("block")) == served + 1
    peer.read()
    assert [fields[0] for fields in peer.all("block")] == [block.raw for block in blocks]
    assert peer.closed is None


def test_transactions_are_not_served_to_a_peer_that_does_not_read() -> None:
    blocks = large_blocks(14)
    stage = Stage(FUNDED_NETWORK)
    stage.chain_puppet(blocks).leave()
    raw = ALICE.transfer(FUNDED_NETWORK.genesis_hash, 14 * 135, ALICE.key, 0, 1000)
    stage.puppet().say("txs", [raw])
    peer = stage.puppet()
    peer.reads = False
    peer.say("want", BLOCK, [block.hash for block in blocks])
    peer.say("want", TRANSACTION, [wire.sha256d(raw)])
    assert peer.all("missing") == [[TRANSACTION, [wire.sha256d(raw)]]]
    peer.read()
    peer.say("want", TRANSACTION, [wire.sha256d(raw)])
    assert peer.all("txs") == [[[raw]]]


def test_header_serving_pauses_until_the_peer_reads() -> None:
    """While the peer does not read, only its last request is kept."""
    stage = Stage(NETWORK)
    stage.chain_puppet(grow(NETWORK, ROOT, 2_000)).leave()
    peer = stage.puppet()
    peer.reads = False
    for _ in range(40):
        peer.say("get_headers", [ROOT.hash], NO_STOP)
    peer.say("get_headers", [stage.node.queries.tip.hash], NO_STOP)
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
    stage = Stage(FUNDED_NETWORK)
    stage.chain_puppet(blocks).leave()
    requested = [block.hash for block in blocks]
    stalled = [stage.puppet() for _ in range(40)]
    for peer in stalled:
        peer.reads = False
        peer.say("want", BLOCK, requested)
    assert sum(peer.unread for peer in stalled) < 34 * PAUSE_BYTES
    honest = stage.puppet()
    honest.say("want", BLOCK, requested)
    assert honest.all("block") == []
    stage.wait(5)
    assert [fields[0] for fields in honest.all("block")] == [block.raw for block in blocks]
    assert all(peer.closed for peer in stalled[:30])


def test_reading_peer_gets_every_header_request_answered() -> None:
    stage = Stage(NETWORK)
    stage.chain_puppet(grow(NETWORK, ROOT, 2_000)).leave()
    peer = stage.puppet()
    for _ in range(20):
        peer.say("get_headers", [ROOT.hash], NO_STOP)
    assert [len(fields[0]) for fields in peer.all("headers")] == [2_000] * 20


# --- addresses


def address_entries(count: int, net: str = "198.51") -> list[list[object]]:
    seen = NETWORK.genesis_time + 1_000_000
    return [[f"/ip4/{net}.{number // 250}.{1 + number % 250}/tcp/30700", seen, 0] for number in range(count)]


def test_address_flood_fills_only_part_of_the_table(stage: Stage) -> None:
    dialled = stage.puppet(inbound=False)
    assert dialled.all("get_addrs")
    for _ in range(20):
        dialled.say("addrs", [entry for group in range(100) for entry in address_entries(10, f"198.{group}")])
    # One source fills at most 8 buckets of 16 addresses. The peer's own address is known too.
    assert 100 <= stage.node.queries.known_addresses() <= 8 * 16 + 1
    assert dialled.closed is None


def test_unrequested_addresses_are_limited_to_one_in_ten_seconds(stage: Stage) -> None:
    peer = stage.puppet()
    peer.say("addrs", address_entries(1000))
    assert stage.node.queries.known_addresses() == 1
    stage.wait(20)
    peer.say("addrs", address_entries(1000, "198.52"))
    assert stage.node.queries.known_addresses() == 3


def test_get_addrs_is_answered_once_and_only_for_inbound_peers(stage: Stage) -> None:
    sender = stage.puppet(inbound=False)
    sender.say("addrs", [entry for group in range(10) for entry in address_entries(3, f"198.{group}")])
    requester = stage.puppet()
    requester.say("get_addrs")
    # The answer has the 30 addresses, and the address of their sender.
    assert [len(fields[0]) for fields in requester.all("addrs")] == [31]
    requester.say("get_addrs")
    assert len(requester.all("addrs")) == 1
    sender.say("get_addrs")
    assert sender.all("addrs") == []


def test_dns_local_and_malformed_addresses_are_ignored(stage: Stage) -> None:
    sender = stage.puppet(inbound=False)
    known = stage.node.queries.known_addresses()
    unusable = ["/dns/example.org/tcp/1", "/ip4/0.0.0.0/tcp/1", "/ip4/127.0.0.1/tcp/1", "/ip4/10.0.0.1/tcp/1", "", "?"]
    sender.say("addrs", [[text, 1, 0] for text in unusable])
    assert stage.node.queries.known_addresses() == known
    assert sender.closed is None
