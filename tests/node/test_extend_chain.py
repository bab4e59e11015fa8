"""`ExtendChain`, with which `generatetoaddress` connects a batch of empty blocks."""

from pychain.chain.block import decode_block
from pychain.ledger.extension import MAX_BATCH_BLOCKS
from pychain.ledger.jobs import Commit, VerifyBlocks
from pychain.node.events import NewTip
from pychain.node.requests import INCONCLUSIVE, ExtendChain
from tests.support.vocabulary import ACCEPTED, ALICE, NEWCOMER, SHOP, Blocks, NodeWithChain


def batch_up_to(blocks: Blocks, last: str) -> ExtendChain:
    return ExtendChain(tuple(decode_block(block.raw) for block in blocks.up_to(last)))


def test_batch_has_one_commit_and_an_event_for_each_block():
    last = f"a{MAX_BATCH_BLOCKS}"
    node, blocks = NodeWithChain(), Blocks(f"genesis - a1..{last}")

    node.hold(VerifyBlocks, Commit)
    request = node.start_request(batch_up_to(blocks, last))
    assert [job.batch.tip for job in node.held] == [blocks[last].hash]
    assert (node.answers, node.published_tips()) == ({}, [])
    assert not node.queries.sync().behind

    node.release()
    assert node.answers == {request: ACCEPTED}
    assert [tip.connected for tip in node.published(NewTip)] == [(block.hash,) for block in blocks.up_to(last)]


def test_batch_does_not_replace_a_block_that_came_first():
    node, batch = NodeWithChain(), batch_up_to(Blocks("genesis - a1..a3"), "a3")

    node.hold(VerifyBlocks)
    first = node.mine()
    assert node.request(batch) == INCONCLUSIVE

    node.release()
    assert node.request(batch) == INCONCLUSIVE
    assert node.queries.best_header.hash == first.hash


def test_batch_does_not_pass_a_pending_transfer():
    node = NodeWithChain()
    node.submit(ALICE.pay(SHOP))

    assert node.request(batch_up_to(Blocks("genesis - a1..a3"), "a3")) == INCONCLUSIVE
    assert node.height == 0


def test_transfer_outside_the_mempool_prevents_batches():
    """A reward that matures in the middle of a batch could fund it."""
    node, funding = NodeWithChain(), ALICE.pay(NEWCOMER, amount=5_000)
    node.defer(NEWCOMER.pay(SHOP), funded_by=funding)
    node.drop(funding)

    assert node.mempool() == []
    assert not node.queries.can_extend


def test_batch_ends_before_an_invalid_block():
    node, blocks = NodeWithChain(), Blocks("genesis - a1..a2")
    blocks.add("a3", on="a2", time=1)

    assert node.request(batch_up_to(blocks, "a3")) is ACCEPTED
    assert node.tip == blocks["a2"].hash
