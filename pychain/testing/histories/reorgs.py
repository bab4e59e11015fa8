"""The journey on which a payment's blocks are undone.

It undoes only blocks that it has mined itself, and at most `deepest_reorg` of them. A single node mines the rival
branch itself. With several nodes, a partition lets another node mine it.
"""

from collections.abc import Sequence
from contextlib import ExitStack, suppress
from random import Random
from typing import NamedTuple

from pychain.base.text import counted
from pychain.testing.changes import SignedTransfer
from pychain.testing.errors import RpcError
from pychain.testing.histories.journal import Step
from pychain.testing.histories.journeys import Moves, confirm
from pychain.testing.histories.stage import Stage
from pychain.testing.node import Node

LATE_SHARE = 0.3
"""The share of the undone transfers that the rival branch lacks, so that they are pending again."""


class _Rivalry(NamedTuple):
    """How the rival branch differs from the first one, which has the transfers `old`."""

    old: Sequence[SignedTransfer]
    late: Sequence[SignedTransfer]
    rivals: dict[SignedTransfer, str]

    @classmethod
    def draw(cls, stage: Stage, draw: Random, blocks: Sequence[str]) -> _Rivalry:
        old = stage.nodes.list_transfers(blocks)
        late = [each for each in old if draw.random() < LATE_SHARE]
        others = [each for each in old if each not in late]
        return cls(old, late, stage.payers.draw_rivals(draw, others) if draw.random() < 0.7 else {})

    def list_new_transfers(self) -> list[SignedTransfer]:
        """Returns the transfers for the rival branch. Some may be invalid without the late ones."""
        kept = [each for each in self.old if each not in self.late]
        return [next(filter(each.is_replaced_by, self.rivals), each) for each in kept]


def reorg(stage: Stage, draw: Random) -> Moves:
    nodes, deepest = stage.nodes, stage.bounds.deepest_reorg
    depth = draw.choice([1, deepest, draw.randint(1, deepest)])
    may_return = draw.random() < 0.5
    added = 1 if may_return else draw.choice([1, 2, stage.bounds.final_depth])
    with ExitStack() as fork:
        rival_miner = None
        if len(nodes.network) > 1:
            lone = nodes.draw_used(draw)
            rival_miner = nodes.draw_other(draw, lone)
            fork.enter_context(nodes.partitioned(lone, leader=lone))
            stage.journal.record(f"node {lone.index} is cut off")
        fork_height = nodes.leader.tip.height
        stage.is_on_fork = True
        fork.callback(setattr, stage, "is_on_fork", False)
        yield from _mine_first_branch(stage, draw, depth)

        first = nodes.list_last_blocks(nodes.leader.tip.height - fork_height)
        if len(first) != depth:
            raise ValueError("an action has mined a block, so a reorganisation would be too deep: let the history mine")
        rivalry = _Rivalry.draw(stage, draw, first)
        # This block lets the first branch draw level later. Only its tip can have a child mined.
        held = nodes.call("generateblock", stage.payers.draw_miner(draw), [], False)
        raw_first = [nodes.call("getblock", each, 0) for each in first]
        if rival_miner is None:
            late, rivals = [each.txid for each in rivalry.late], [each.hex for each in rivalry.rivals]
            nodes.leader.call("dev_reorg", depth, added, late, rivals)
            stage.journal.counts[Step.BLOCK] += depth + added
        else:
            _mine_rival_branch(stage, draw, rival_miner, rivalry, depth + added)
    _record(stage, rivalry, depth, nodes.list_last_blocks(nodes.leader.tip.height - fork_height))

    if may_return and depth + added <= deepest:
        yield  # no condition begins this late, so the rival branch does not grow
        nodes.changes.submit_blocks(raw_first)
        nodes.changes.replace_tip(held["hash"], held["hex"])
        stage.journal.counts[Step.BLOCK] += 1
        stage.journal.record("the first branch gets another block, and wins after all", Step.RETURN)
    yield
    yield from confirm(stage, draw)


def _mine_first_branch(stage: Stage, draw: Random, depth: int) -> Moves:
    """Mine `depth` blocks with the program's work, which is in the first block and sometimes also in a later one."""
    stage.work(draw)
    yield
    if depth > 1 and draw.random() < 0.5:
        stage.mine(draw, 1)
        stage.work(draw)
        yield
        depth -= 1
    stage.mine(draw, depth)
    yield


def _mine_rival_branch(stage: Stage, draw: Random, miner: Node, rivalry: _Rivalry, length: int) -> None:
    for transfer in rivalry.list_new_transfers():
        with suppress(RpcError):  # it depends on a transfer that is late or replaced
            miner.call("sendrawtransaction", transfer.hex, 0)
    stage.nodes.mine(length, stage.payers.draw_miner(draw), on=miner)


def _record(stage: Stage, rivalry: _Rivalry, depth: int, new_blocks: Sequence[str]) -> None:
    """Record what the reorganisation has really changed."""
    new = stage.nodes.list_transfers(new_blocks)
    rivals = [rival for rival in rivalry.rivals if rival in new]
    lost = [each for each in rivalry.old if each not in new]
    text = f"a reorganisation replaces {counted(depth, 'block')} with {len(new_blocks)}"
    stage.journal.record(f"{text}, which lack {len(lost)} of their {counted(len(rivalry.old), 'transfer')}", Step.REORG)
    for rival in rivals:
        stage.journal.record(f"in the new blocks, {rivalry.rivals[rival]}", Step.DOUBLE_SPEND)
