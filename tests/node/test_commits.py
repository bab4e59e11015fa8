"""Commits: a new block is one write to the disk."""

from __future__ import annotations

from pychain.consensus.rulebook import Rulebook
from pychain.ledger.store import Batch
from pychain.node.effects import Commit, Effect
from pychain.node.requests import SubmitBlock
from pychain.testing.chainspec.forge import forge, genesis
from pychain.testing.chainspec.network import Network
from tests.support.builder import spec_of
from tests.support.node_driver import LoneNode

NETWORK = Network()


class CommitRecordingNode(LoneNode):
    """A node that records the batches that it commits."""

    def __init__(self) -> None:
        self.batches: list[Batch] = []
        super().__init__(Rulebook(spec_of(NETWORK)), NETWORK.genesis_time + 1_000_000)

    def _execute_effect(self, effect: Effect) -> None:
        if isinstance(effect, Commit):
            self.batches.append(effect.batch)
        super()._execute_effect(effect)


def test_new_block_is_written_in_a_single_batch() -> None:
    node = CommitRecordingNode()
    node.batches.clear()
    block = forge(NETWORK, "first", genesis(NETWORK))
    assert node.request(SubmitBlock(block.raw)) is None
    (batch,) = node.batches
    assert batch.tip == block.hash
    assert list(batch.bodies) == [block.hash]
    assert [record.hash for record in batch.index] == [block.hash]
