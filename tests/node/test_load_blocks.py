"""`LoadBlocks`, with which an import and a reindex submit their blocks."""

from pychain.chain.header import decode_header
from pychain.ledger.jobs import VerifyBlocks
from pychain.node.requests import INCONCLUSIVE, LoadBlocks, SubmitBlock, SubmitHeader
from pychain.testing.chainspec.forge import genesis
from pychain.testing.chainspec.network import Network
from tests.support.puppet import PeerHarness, forge_chain

NETWORK = Network()


def test_answer_waits_for_earlier_blocks_although_the_last_one_is_stored():
    """An import stops the node after the answer, so an early one would drop those blocks."""
    harness, chain = PeerHarness(NETWORK), forge_chain(NETWORK, genesis(NETWORK), 3)
    for block in chain:
        harness.request(SubmitHeader(decode_header(block.raw[:80])))
    assert harness.request(SubmitBlock(chain[-1].raw)) in (INCONCLUSIVE, "duplicate-inconclusive")
    harness.answers.clear()
    harness.held_back = (VerifyBlocks,)
    harness.start_request(LoadBlocks(tuple(block.raw for block in chain)))
    assert not harness.answers
    harness.release()
    assert list(harness.answers.values()) == [None]
    assert harness.node.queries.tip.height == 3
