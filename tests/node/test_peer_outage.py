"""An outage lasts from the moment at which a node has no peers until it has caught up with new ones."""

from __future__ import annotations

from pychain.node.config import NodeConfig
from pychain.node.effects import Commit
from pychain.p2p.endpoint import Endpoint
from pychain.p2p.netaddress import NetAddress
from pychain.testing.chainspec.forge import genesis
from pychain.testing.chainspec.network import Network
from tests.support.puppet import PeerHarness, forge_chain

NETWORK = Network()
BLOCKS = forge_chain(NETWORK, genesis(NETWORK), 3)


def outage_name(harness):
    return harness.node.queries.peer_outage()


def node_with_a_manual_peer():
    peer = Endpoint(NetAddress("203.0.113.1", 30700))
    return PeerHarness(NETWORK, config=lambda rulebook: NodeConfig(rulebook, connect=(peer,)))


def silent_peer(harness, *ignored):
    """Connect a peer that claims three blocks, and does not answer the message types in `ignored`."""
    peer = harness.connect_chain_peer(BLOCKS, ready=False)
    peer.silent = set(ignored)
    peer.greet()
    return peer


def test_node_that_runs_alone_has_no_outage():
    harness = PeerHarness(NETWORK)
    assert outage_name(harness) is None
    harness.connect_peer().leave()  # it claims no chain, like `pychain network join`
    assert outage_name(harness) is None


def test_outage_after_a_start_lasts_until_the_blocks_of_all_peers_are_durable():
    harness = node_with_a_manual_peer()
    first = outage_name(harness)
    assert first is not None
    slow = silent_peer(harness, "want")
    harness.connect_chain_peer()
    assert outage_name(harness) == first
    harness.held_back = (Commit,)
    for block in BLOCKS:
        slow.serve(block.hash)
    assert outage_name(harness) == first
    harness.release()
    assert outage_name(harness) is None


def test_each_loss_of_the_last_peer_begins_an_outage_with_a_new_name():
    harness, names = PeerHarness(NETWORK), []
    for _ in range(2):
        peers = [harness.connect_chain_peer(BLOCKS) for _ in range(2)]
        for peer in peers:
            assert outage_name(harness) is None
            peer.leave()
        names.append(outage_name(harness))
    assert None not in names
    assert names[0] != names[1]


def test_false_claim_cannot_begin_an_outage():
    harness = node_with_a_manual_peer()
    harness.connect_chain_peer()
    silent_peer(harness, "get_headers")
    assert outage_name(harness) is None


def test_outage_ends_although_a_peer_withholds_its_headers_or_blocks():
    for ignored in ("get_headers", "want"):
        harness = node_with_a_manual_peer()
        silent_peer(harness, ignored)
        harness.connect_chain_peer()
        assert outage_name(harness) is not None
        harness.wait(180)
        assert outage_name(harness) is None
