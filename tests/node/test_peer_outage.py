"""An outage lasts from the moment at which a node has no peers until it has caught up with new ones."""

from __future__ import annotations

from pychain.node.config import NodeConfig
from pychain.node.effects import Commit
from pychain.p2p.endpoint import Endpoint
from pychain.p2p.netaddress import NetAddress
from pychain.testing.chainspec.forge import genesis
from pychain.testing.chainspec.network import Network
from tests.support.puppet import Stage, grow

NETWORK = Network()
BLOCKS = grow(NETWORK, genesis(NETWORK), 3)


def outage_name(stage):
    return stage.node.queries.peer_outage()


def node_with_a_manual_peer():
    peer = Endpoint(NetAddress("203.0.113.1", 30700))
    return Stage(NETWORK, config=lambda rulebook: NodeConfig(rulebook, connect=(peer,)))


def silent_peer(stage, *ignored):
    """Connect a peer that claims three blocks, and does not answer the message types in `ignored`."""
    peer = stage.chain_puppet(BLOCKS, ready=False)
    peer.silent = set(ignored)
    peer.greet()
    return peer


def test_node_that_runs_alone_has_no_outage():
    stage = Stage(NETWORK)
    assert outage_name(stage) is None
    stage.puppet().leave()  # it claims no chain, like `pychain network join`
    assert outage_name(stage) is None


def test_outage_after_a_start_lasts_until_the_blocks_of_all_peers_are_durable():
    stage = node_with_a_manual_peer()
    first = outage_name(stage)
    assert first is not None
    slow = silent_peer(stage, "want")
    stage.chain_puppet()
    assert outage_name(stage) == first
    stage.held_back = (Commit,)
    for block in BLOCKS:
        slow.serve(block.hash)
    assert outage_name(stage) == first
    stage.release()
    assert outage_name(stage) is None


def test_each_loss_of_the_last_peer_begins_an_outage_with_a_new_name():
    stage, names = Stage(NETWORK), []
    for _ in range(2):
        peers = [stage.chain_puppet(BLOCKS) for _ in range(2)]
        for peer in peers:
            assert outage_name(stage) is None
            peer.leave()
        names.append(outage_name(stage))
    assert None not in names
    assert names[0] != names[1]


def test_false_claim_cannot_begin_an_outage():
    stage = node_with_a_manual_peer()
    stage.chain_puppet()
    silent_peer(stage, "get_headers")
    assert outage_name(stage) is None


def test_outage_ends_although_a_peer_withholds_its_headers_or_blocks():
    for ignored in ("get_headers", "want"):
        stage = node_with_a_manual_peer()
        silent_peer(stage, ignored)
        stage.chain_puppet()
        assert outage_name(stage) is not None
        stage.wait(180)
        assert outage_name(stage) is None
