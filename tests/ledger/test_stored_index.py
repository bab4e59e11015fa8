"""Restoring a tree from a store's index, which may be split into any slices, have any branches, or be damaged."""

from __future__ import annotations

import random
from collections.abc import Iterator, Sequence

import pytest

from pychain.chain.header import HEADER_BYTES
from pychain.ledger.store import IndexRecord, IndexSlice, Status
from pychain.ledger.tree import BlockTree, Entry
from tests.ledger.tree_model import BITS, LIGHT_BITS, grow, rulebook
from tests.support.header_index import packed
from tests.support.trees import entries, is_active

HAS_VERIFIED_BODY = Status.BODY | Status.VERIFIED


def forked_tree(seed: int) -> BlockTree:
    """Returns a tree with a chain of 60 blocks and 12 random branches. Some have bodies, and one block is invalid."""
    rng = random.Random(seed)
    tree = BlockTree(rulebook("most-work"))
    blocks: list[Entry] = grow(tree, tree.genesis, [LIGHT_BITS] * 60, bodies=True)
    tree.activate(blocks[-1])
    for number in range(12):
        fork = rng.choice([tree.genesis, *blocks])
        length = rng.randrange(1, 20)
        blocks += grow(tree, fork, [rng.choice(BITS)] * length, nonce=1 + number, bodies=rng.random() < 0.5)
    tree.invalidate(rng.choice([entry for entry in blocks if not is_active(tree, entry)]))
    while (target := tree.best_candidate()) is not None:
        tree.activate(target)
    return tree


def split_index(whole: IndexSlice, sizes: Iterator[int]) -> list[IndexSlice]:
    slices, start = [], 0
    while start < len(whole.statuses):
        end = start + next(sizes)
        slices.append(
            IndexSlice(
                whole.raw[HEADER_BYTES * start : HEADER_BYTES * end],
                whole.hashes[32 * start : 32 * end],
                whole.statuses[start:end],
            )
        )
        start = end
    return slices


def restore_tree(slices: Sequence[IndexSlice], tip_hash: bytes) -> BlockTree:
    tree = BlockTree(rulebook("most-work"))
    tree.restore(slices, tip_hash)
    return tree


@pytest.mark.parametrize("seed", range(20))
def test_restored_tree_equals_the_original(seed: int) -> None:
    tree = forked_tree(seed)
    index = packed(tree.headers.records(range(len(tree))))
    rng = random.Random(seed)
    restored = restore_tree(split_index(index, iter(lambda: rng.choice((1, 2, 7, 64)), 0)), tree.tip.hash)
    assert len(restored) == len(tree)
    heights = range(tree.tip.height + 1)
    assert [restored.tip.ancestor(height).hash for height in heights] == [
        tree.tip.ancestor(height).hash for height in heights
    ]
    for entry in entries(tree):
        other = restored.get(entry.hash)
        assert other is not None
        assert (other.header, other.height, other.work) == (entry.header, entry.height, entry.work)
        assert (other.status, other.linked, other.invalid) == (entry.status, entry.linked, entry.invalid)
        assert [one.hash for one in (other.parent,) if one] == [one.hash for one in (entry.parent,) if one]
        assert {child.hash for child in other.children} == {child.hash for child in entry.children}
    assert restored.tip.hash == tree.tip.hash
    assert restored.best_candidate() is None
    assert restored.best_header.work == tree.best_header.work
    assert {leaf.hash for leaf in restored.leaves()} == {leaf.hash for leaf in tree.leaves()}


def test_connected_block_stays_linked_after_pruning() -> None:
    """The bodies below height 5 are pruned. A new block must still be a candidate for the tip."""
    tree = BlockTree(rulebook("most-work"))
    chain = grow(tree, tree.genesis, [LIGHT_BITS] * 9, bodies=True)
    tree.activate(chain[-1])
    records = [
        IndexRecord.of(
            entry.header, entry.height, Status.CONNECTED if entry.height < 5 else HAS_VERIFIED_BODY | Status.CONNECTED
        )
        for entry in entries(tree)
    ]
    restored = restore_tree([packed(records)], tree.tip.hash)
    (next_block,) = grow(restored, restored.tip, [LIGHT_BITS], bodies=True)
    assert restored.best_candidate() is next_block


def test_restored_tree_leaves_a_chain_that_is_marked_invalid() -> None:
    """The node stopped after it had stored the invalid mark, but before it had stored the reorganisation."""
    tree = BlockTree(rulebook("most-work"))
    chain = grow(tree, tree.genesis, [LIGHT_BITS] * 9, bodies=True)
    competing = grow(tree, chain[1], [LIGHT_BITS] * 3, nonce=1, bodies=True)
    tree.activate(chain[-1])
    tree.invalidate(chain[3])
    restored = restore_tree([packed(tree.headers.records(range(len(tree))))], tree.tip.hash)
    assert restored.valid_tip.hash == chain[2].hash
    best = restored.best_candidate()
    assert best is not None
    assert best.hash == competing[-1].hash
    assert [restored.tip.ancestor(height).invalid for height in range(10)] == [False] * 4 + [True] * 6
    assert not restored.changed
    restored.reconsider(restored.tip)
    assert [record.hash for record in restored.pop_changes()] == [chain[3].hash]
    assert restored.best_candidate() is None


@pytest.mark.parametrize("seed", range(5))
def test_index_with_a_missing_header_is_reported_as_damaged(seed: int) -> None:
    tree = forked_tree(seed)
    records = tree.headers.records(range(len(tree)))
    for missing in random.Random(seed).sample(range(1, len(records)), 20):
        if list(entries(tree))[missing].children:
            rest = [record for number, record in enumerate(records) if number != missing]
            with pytest.raises(OSError, match="is damaged: "):
                restore_tree(split_index(packed(rest), iter(lambda: 16, 0)), tree.tip.hash)


def test_index_without_the_tip_is_reported_as_damaged() -> None:
    tree = forked_tree(0)
    with pytest.raises(OSError, match="is damaged: "):
        restore_tree([packed(tree.headers.records(range(len(tree))))], bytes(32))
    with pytest.raises(OSError, match="is damaged: "):
        restore_tree([], tree.tip.hash)
