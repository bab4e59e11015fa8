"""`LoadBlocks`, with which an import and a reindex submit their blocks."""

from pychain.chain.header import decode_header
from pychain.ledger.jobs import VerifyBlocks
from pychain.node.requests import INCONCLUSIVE, LoadBlocks, SubmitBlock, SubmitHeader
from tests.support.vocabulary import ACCEPTED, Blocks, NodeWithChain


def test_answer_waits_for_earlier_blocks_although_the_last_one_is_stored():
    """An import stops the node after the answer, so an early one would drop those blocks."""
    node, blocks = NodeWithChain(), Blocks("genesis - a1..a3")

    # The node has all three headers, but only the body of a3, which it cannot connect yet.
    for block in blocks.up_to("a3"):
        node.request(SubmitHeader(decode_header(block.header)))
    assert node.request(SubmitBlock(blocks["a3"].raw)) in (INCONCLUSIVE, "duplicate-inconclusive")

    # There is no answer while a1 and a2 wait for their verification.
    node.hold(VerifyBlocks)
    request = node.start_request(LoadBlocks(tuple(block.raw for block in blocks.up_to("a3"))))
    assert node.answers == {}

    node.release()
    assert node.answers == {request: ACCEPTED}
    assert node.height == 3
