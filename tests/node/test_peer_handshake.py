"""The handshake with a node: which peers are accepted, why others are refused, and what may be sent before hello."""

from __future__ import annotations

import pytest

from pychain.node.config import NodeConfig
from pychain.node.effects import Dial
from pychain.node.events import PeerDown, PeerUp
from pychain.node.inputs import PortMapped
from pychain.p2p.endpoint import Endpoint
from pychain.p2p.netaddress import NetAddress
from pychain.testing.chainspec import wire
from pychain.testing.chainspec.forge import genesis
from pychain.testing.chainspec.network import Network
from tests.support import puppet
from tests.support.memory import peak_allocated_bytes
from tests.support.puppet import PeerHarness, Puppet

NETWORK = Network()
ROOT = genesis(NETWORK)
GENESIS_HASH = NETWORK.genesis_hash
FRAME_LIMIT_BEFORE_HELLO = 4096
"""Payload bytes allowed before hello (docs/wire.md)."""


@pytest.fixture
def harness() -> PeerHarness:
    return PeerHarness(NETWORK)


def node_nonce(peer: Puppet) -> int:
    """Returns the nonce in the node's hello."""
    return int(peer.all("hello")[0][8])


def peer_up_count(harness: PeerHarness) -> int:
    return sum(isinstance(event, PeerUp) for event in harness.events)


def test_both_sides_send_hello_without_waiting(harness: PeerHarness) -> None:
    peer = harness.connect_peer(ready=False)
    [fields] = peer.all("hello")
    # The fields begin with the protocol version, agent, genesis hash, time, tip height and tip work.
    assert fields[:1] == [1]
    assert fields[2:6] == [GENESIS_HASH, harness.wall_s, 0, puppet.chain_work([ROOT]).to_bytes(32, "big")]
    assert peer_up_count(harness) == 0
    peer.greet()
    assert peer_up_count(harness) == 1
    assert peer.all("ping")


def test_hello_carries_the_mapped_port(harness: PeerHarness) -> None:
    harness.feed(PortMapped(40_000))
    [fields] = harness.connect_peer(ready=False).all("hello")
    assert fields[6] == 40_000  # the listening port


def test_hello_carries_the_durable_tip(harness: PeerHarness) -> None:
    blocks = puppet.forge_chain(NETWORK, ROOT, 3)
    harness.connect_chain_peer(blocks)
    [fields] = harness.connect_peer(ready=False).all("hello")
    assert fields[4] == 3  # the tip's height, which is followed by its work
    assert int.from_bytes(fields[5], "big") == puppet.chain_work([ROOT, *blocks])


def test_wrong_network_goodbye_names_both_genesis_hashes(harness: PeerHarness) -> None:
    other_genesis_hash = Network(genesis_message="another chain").genesis_hash
    peer = harness.connect_peer(ready=False)
    peer.send(puppet.hello(other_genesis_hash))
    assert peer.farewell is not None
    code, text = peer.farewell
    assert code == "wrong_network"
    assert wire.display_hash(GENESIS_HASH) in text
    assert wire.display_hash(other_genesis_hash) in text
    assert peer.closed
    assert peer_up_count(harness) == 0


def test_wrong_network_is_reported_before_an_old_protocol(harness: PeerHarness) -> None:
    peer = harness.connect_peer(ready=False)
    peer.send(puppet.hello(bytes(32), protocol=0))
    assert peer.farewell is not None
    assert peer.farewell[0] == "wrong_network"


def test_old_protocol_is_refused_and_a_newer_one_accepted(harness: PeerHarness) -> None:
    old, new = harness.connect_peer(ready=False), harness.connect_peer(ready=False)
    old.greet(protocol=0)
    assert old.farewell == ("old_protocol", "protocol version 0 is too old, 1 or newer is needed")
    new.greet(protocol=7)
    assert new.closed is None
    assert peer_up_count(harness) == 1


def test_self_connection_is_refused_and_not_redialled() -> None:
    own = Endpoint(NetAddress("203.0.113.1", 30700))
    harness = PeerHarness(NETWORK, config=lambda rulebook: NodeConfig(rulebook, connect=(own,)))
    peer = harness.connect_peer(own.address.host, inbound=False, ready=False)
    peer.greet(nonce=node_nonce(peer))
    assert peer.farewell is not None
    assert peer.farewell[0] == "self_connection"
    dials = harness.effects.count(Dial(own))
    harness.wait(600)
    assert harness.effects.count(Dial(own)) == dials


def test_duplicate_dial_keeps_the_first_connection(harness: PeerHarness) -> None:
    first = harness.connect_peer("203.0.113.9", inbound=False, ready=False)
    first.greet(nonce=77)
    second = harness.connect_peer("203.0.113.9", inbound=False, ready=False)
    second.greet(nonce=77)
    assert second.farewell is not None
    assert second.farewell[0] == "duplicate"
    assert first.closed is None


@pytest.mark.parametrize("theirs_is_greater", [False, True])
def test_simultaneous_dials_keep_one_connection(harness: PeerHarness, theirs_is_greater: bool) -> None:
    """The node closes the connection that was dialled by the side with the greater nonce, whichever came first."""
    dialled = harness.connect_peer("203.0.113.9", inbound=False, ready=False)
    nonce = node_nonce(dialled) + (1 if theirs_is_greater else -1)
    dialled.greet(nonce=nonce)
    accepted = harness.connect_peer("203.0.113.9", inbound=True, ready=False)
    accepted.greet(nonce=nonce)
    loser, winner = (accepted, dialled) if theirs_is_greater else (dialled, accepted)
    assert loser.farewell is not None
    assert loser.farewell[0] == "duplicate"
    assert winner.closed is None


def test_nonce_copied_by_another_host_disconnects_no_peer(harness: PeerHarness) -> None:
    first = harness.connect_peer("203.0.113.9", ready=False)
    first.greet(nonce=77)
    mimic = harness.connect_peer("203.0.113.10", ready=False)
    mimic.greet(nonce=77)
    assert first.closed is None
    assert mimic.closed is None


def test_missing_hello_times_out_after_ten_seconds(harness: PeerHarness) -> None:
    peer = harness.connect_peer(ready=False)
    harness.wait(9.9)
    assert peer.closed is None
    harness.wait(0.2)
    assert peer.farewell == ("timeout", "no hello within 10 s")
    assert any(isinstance(event, PeerDown) and event.peer == peer.peer for event in harness.events)


def test_slowly_sent_hello_also_times_out_after_ten_seconds(harness: PeerHarness) -> None:
    peer = harness.connect_peer(ready=False)
    for byte in puppet.hello(GENESIS_HASH)[:-1]:
        peer.send(bytes([byte]))
        harness.wait(0.12)
    assert peer.farewell is not None
    assert peer.farewell[0] == "timeout"


def test_missing_pong_disconnects_the_peer(harness: PeerHarness) -> None:
    unresponsive = harness.connect_peer(ready=False)
    unresponsive.polite = False
    unresponsive.greet()
    responsive = harness.connect_peer()
    harness.wait(44)
    assert unresponsive.closed is None
    harness.wait(2)
    assert unresponsive.farewell == ("timeout", "no pong within 45 s")
    harness.wait(300)
    assert responsive.closed is None
    assert len(responsive.all("ping")) > 10


@pytest.mark.parametrize("length", [FRAME_LIMIT_BEFORE_HELLO + 1, 2**31, 2**32 - 1])
def test_oversized_frame_before_hello_is_refused_at_its_length(harness: PeerHarness, length: int) -> None:
    peer = harness.connect_peer(ready=False)
    assert peak_allocated_bytes(lambda: peer.send(length.to_bytes(4, "big"))) < 100_000
    assert peer.farewell is not None
    assert peer.farewell[0] == "protocol_error"
    assert peer.closed


@pytest.mark.parametrize("excess", [1, 2**31])
def test_oversized_frame_after_hello_is_refused_at_its_length(harness: PeerHarness, excess: int) -> None:
    peer = harness.connect_peer()
    assert peak_allocated_bytes(lambda: peer.send((harness.frame_limit + excess).to_bytes(4, "big"))) < 100_000
    assert peer.farewell is not None
    assert peer.farewell[0] == "protocol_error"
    assert peer.closed


def test_partial_frame_uses_memory_only_for_received_bytes(harness: PeerHarness) -> None:
    peer = harness.connect_peer()
    peer.send(harness.frame_limit.to_bytes(4, "big"))
    assert peak_allocated_bytes(lambda: peer.send(bytes([99]) * 1000)) < 100_000
    assert peer.closed is None


def test_large_frame_may_directly_follow_hello(harness: PeerHarness) -> None:
    peer = harness.connect_peer(ready=False)
    hashes = [wire.sha256d(bytes([n])) for n in range(200)]
    peer.send(puppet.hello(GENESIS_HASH) + puppet.message("inv", puppet.TRANSACTION, hashes))
    assert peer.closed is None
    assert peer.wanted(puppet.TRANSACTION) == hashes


@pytest.mark.parametrize("name", sorted(puppet.TYPES.keys() - {"hello", "goodbye"}))
def test_other_messages_before_hello_are_protocol_errors(harness: PeerHarness, name: str) -> None:
    peer = harness.connect_peer(ready=False)
    peer.send(WELL_FORMED[name])
    assert peer.farewell is not None
    assert peer.farewell[0] == "protocol_error"


def test_unknown_message_is_refused_before_hello_and_ignored_after(harness: PeerHarness) -> None:
    early, late = harness.connect_peer(ready=False), harness.connect_peer()
    early.send(puppet.frame(bytes([200])))
    assert early.farewell is not None
    assert early.farewell[0] == "protocol_error"
    late.send(puppet.frame(bytes([200])))
    assert late.closed is None


def test_second_hello_is_a_protocol_error(harness: PeerHarness) -> None:
    peer = harness.connect_peer()
    peer.greet()
    assert peer.farewell is not None
    assert peer.farewell[0] == "protocol_error"


@pytest.mark.parametrize("ready", [False, True])
def test_goodbye_closes_the_connection_and_its_reason_is_reported(harness: PeerHarness, ready: bool) -> None:
    peer = harness.connect_peer(ready=ready)
    peer.say("goodbye", "tea_time", "it is five\no'clock")
    assert peer.closed
    assert peer.farewell is None
    [down] = [event for event in harness.events if isinstance(event, PeerDown)]
    assert "tea_time" in down.reason
    assert down.reason.isprintable()


def test_bytes_after_a_refused_hello_are_ignored(harness: PeerHarness) -> None:
    peer = harness.connect_peer(ready=False)
    refused_hello = puppet.hello(GENESIS_HASH, protocol=0)
    peer.send(refused_hello + puppet.hello(GENESIS_HASH) + puppet.message("ping", 5))
    assert not peer.all("pong")
    assert peer_up_count(harness) == 0


WELL_FORMED: dict[str, bytes] = {
    "ping": puppet.message("ping", 1),
    "pong": puppet.message("pong", 1),
    "get_addrs": puppet.message("get_addrs"),
    "addrs": puppet.message("addrs", []),
    "inv": puppet.message("inv", puppet.BLOCK, []),
    "want": puppet.message("want", puppet.BLOCK, []),
    "missing": puppet.message("missing", puppet.BLOCK, []),
    "txs": puppet.message("txs", []),
    "block": puppet.message("block", NETWORK.genesis),
    "get_headers": puppet.message("get_headers", [], puppet.NO_STOP),
    "headers": puppet.message("headers", []),
    "compact_block": puppet.message("compact_block", NETWORK.genesis[:80], 0, b"", [[0, NETWORK.genesis[81:]]]),
    "get_block_txs": puppet.message("get_block_txs", bytes(32), [0]),
    "block_txs": puppet.message("block_txs", bytes(32), []),
    "fee_filter": puppet.message("fee_filter", 0),
    "push_blocks": puppet.message("push_blocks", True),
    "app_digests": puppet.message("app_digests", []),
    "manifest": puppet.message("manifest", b"", bytes(64)),
    "get_mempool": puppet.message("get_mempool"),
    "inv_ack": puppet.message("inv_ack", 1),
    "clock": puppet.message("clock", 1_800_000_000, False),
    "member_reports": puppet.message("member_reports", []),
    "fast_link": puppet.message("fast_link"),
    "mempool_end": puppet.message("mempool_end", 1),
    "observed": puppet.message("observed", "/ip4/192.0.2.1/tcp/1"),
}
