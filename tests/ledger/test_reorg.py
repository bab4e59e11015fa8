"""Reorganisation plans in specific cases. Random cases are in test_tree_model.py."""

from __future__ import annotations

import pytest

from pychain.ledger.activation import EXTENSION_STEP, plan_reorg
from pychain.ledger.tree import BlockTree, Entry
from tests.ledger.tree_model import HEAVY_BITS, LIGHT_BITS, grow, rulebook


@pytest.fixture
def tree() -> BlockTree:
    return BlockTree(rulebook("most-work"))


def test_plan_to_the_current_tip_is_empty(tree: BlockTree) -> None:
    plan = plan_reorg(tree, tree.tip)
    assert (plan.fork, plan.disconnect, plan.connect) == (tree.genesis, (), ())


@pytest.mark.parametrize("length", [1, EXTENSION_STEP, EXTENSION_STEP + 1, 200])
def test_extension_is_planned_in_steps(tree: BlockTree, length: int) -> None:
    chain = grow(tree, tree.genesis, [LIGHT_BITS] * length, bodies=True)
    connected: list[Entry] = []
    while (target := tree.best_candidate()) is not None:
        plan = plan_reorg(tree, target)
        assert plan.fork is tree.tip
        assert plan.disconnect == ()
        assert 1 <= len(plan.connect) <= EXTENSION_STEP
        connected += plan.connect
        tree.activate(plan.connect[-1])
    assert connected == chain


def test_reorganisation_plan_ends_where_it_outweighs_the_tip(tree: BlockTree) -> None:
    """The plan disconnects three blocks, so the fourth new block is the first with more work than the old tip."""
    old = grow(tree, tree.genesis, [LIGHT_BITS] * 5, bodies=True)
    tree.activate(old[-1])
    new = grow(tree, old[1], [LIGHT_BITS] * 100, nonce=1, bodies=True)
    target = tree.best_candidate()
    assert target is new[-1]
    plan = plan_reorg(tree, target)
    assert plan.fork is old[1]
    assert plan.disconnect == (old[4], old[3], old[2])
    assert plan.connect == tuple(new[:4])


def test_plan_connects_enough_light_blocks_to_outweigh_heavy_ones(tree: BlockTree) -> None:
    """A heavy block has twice the work, so 81 light blocks are needed. That is more than `EXTENSION_STEP`."""
    old = grow(tree, tree.genesis, [HEAVY_BITS] * 40, bodies=True)
    tree.activate(old[-1])
    new = grow(tree, tree.genesis, [LIGHT_BITS] * 100, nonce=1, bodies=True)
    plan = plan_reorg(tree, new[-1])
    assert plan.disconnect == tuple(reversed(old))
    assert plan.connect == tuple(new[:81])


def test_plan_after_invalidation_stops_at_the_last_valid_block(tree: BlockTree) -> None:
    old = grow(tree, tree.genesis, [LIGHT_BITS] * 5, bodies=True)
    tree.activate(old[-1])
    tree.invalidate(old[2])
    target = tree.best_candidate()
    assert target is old[1]
    plan = plan_reorg(tree, target)
    assert plan.fork is old[1]
    assert plan.disconnect == (old[4], old[3], old[2])
    assert plan.connect == ()


def test_plan_after_invalidation_keeps_the_first_commit_small(tree: BlockTree) -> None:
    """One block of the competing branch already outweighs the valid rest of the old chain, so the plan ends there."""
    old = grow(tree, tree.genesis, [LIGHT_BITS] * 60, bodies=True)
    tree.activate(old[-1])
    new = grow(tree, old[9], [LIGHT_BITS] * 40, nonce=1, bodies=True)
    tree.invalidate(old[10])
    target = tree.best_candidate()
    assert target is new[-1]
    plan = plan_reorg(tree, target)
    assert len(plan.disconnect) == 50
    assert plan.connect == (new[0],)
