"""A node follows its network's fork choice, also where the longer chain has far less work than its own."""

from __future__ import annotations

from dataclasses import replace

import pytest

from pychain.chain.header import decode_header
from pychain.consensus.specification.encoding import Reader
from pychain.consensus.specification.headers import read_header
from pychain.consensus.specification.retarget import next_bits
from pychain.node.libp2p.gossip_bridge import topics
from pychain.node.requests import SubmitHeader
from pychain.testing.conformance.forge import Forged, forge, genesis
from pychain.testing.conformance.network import GENESIS_TIME, Network
from tests.node.test_gossip_bridge import GossipGuest, bridge_node, gossip_message
from tests.support.vocabulary import NodeWithChain

LONGEST = Network(fork_choice="longest", retarget="asert", half_life_s=60, max_future_s=60, genesis_bits=0x2007FFFF)
CLOCK = GENESIS_TIME + 3000


def forge_chain(network: Network, length: int, *, is_light: bool) -> list[Forged]:
    """Returns a chain without genesis. A light one is late from block 2 on, which lowers its difficulty 16-fold."""
    chain = [genesis(network)]
    headers = []
    for height in range(1, length + 1):
        headers.append(read_header(Reader(chain[-1].header)))
        time = GENESIS_TIME + height * network.spacing_s + (300 if is_light and height > 1 else 0)
        chain.append(forge(network, f"{is_light}", chain[-1], time=time, bits=next_bits(network, headers)))
    return chain[1:]


@pytest.mark.parametrize(("fork_choice", "is_followed"), [("longest", True), ("most-work", False)])
def test_far_lighter_chain_is_stored_only_if_its_length_wins(fork_choice: str, is_followed: bool) -> None:
    network = replace(LONGEST, fork_choice=fork_choice)
    heavy, light = forge_chain(network, 170, is_light=False), forge_chain(network, 171, is_light=True)
    node = NodeWithChain(network, wall_s=CLOCK)
    node.sync(heavy)

    node.connect_chain_peer(light, ready=False).greet(work=2**250, height=171)
    node.wait(5)

    assert node.tip == (light if is_followed else heavy)[-1].hash
    assert (node.queries.entry(light[0].hash) is not None) == is_followed


def test_sync_is_not_complete_while_a_longer_chain_with_less_work_is_missing() -> None:
    node = NodeWithChain(LONGEST, wall_s=CLOCK)
    node.sync(forge_chain(LONGEST, 5, is_light=False))

    for block in forge_chain(LONGEST, 10, is_light=True):
        node.request(SubmitHeader(decode_header(block.header)))

    assert node.queries.sync().progress == 0.5


def test_gossipsub_guest_can_complete_a_longer_chain_with_less_work() -> None:
    node = bridge_node(LONGEST)
    node.wait(400)  # until the last block's time
    *earlier, last = forge_chain(LONGEST, 6, is_light=True)
    node.submit_blocks([*forge_chain(LONGEST, 5, is_light=False), *earlier])
    blocks_topic, _ = topics(LONGEST.genesis_hash)

    GossipGuest(node).publish(blocks_topic, gossip_message(last))

    assert node.queries.entry(last.hash) is not None
