"""The block tree's walks on long chains, its locators, and special cases of choosing the tip."""

from __future__ import annotations

from collections.abc import Iterator
from random import Random

import pytest
from hypothesis import given
from hypothesis import strategies as st

from pychain.chain.header import new_header
from pychain.consensus.branch import median_time_past
from pychain.ledger import tree as tree_module
from pychain.ledger.entry import EntryBranch, median_time
from pychain.ledger.packed import PackedHeaders
from pychain.ledger.tree import BlockTree, Entry
from tests.ledger.tree_model import BITS, HEAVY_BITS, LIGHT_BITS, child_header, grow, rulebook
from tests.support.builder import HeaderBranch
from tests.support.trees import add, is_active

LENGTH = 66_000
FORK_HEIGHTS = (0, 1, 777, 50_000, 65_536, 65_990)
MAX_STEPS = 110
"""In Bitcoin Core's simulations of the same skip list (`GetSkipHeight`), no walk among 2^18 blocks takes more steps."""


class CountedHeaders(PackedHeaders):
    """An index that counts the steps of its walks."""

    steps = 0

    def _step(self, row: int, own: int, height: int) -> int:
        CountedHeaders.steps += 1
        return super()._step(row, own, height)

    def _skip(self, row: int) -> int:
        CountedHeaders.steps += 1
        return super()._skip(row)


@pytest.fixture(scope="module", params=["in the base", pytest.param("beyond the base", marks=pytest.mark.wide)])
def long_tree(request: pytest.FixtureRequest) -> Iterator[BlockTree]:
    """A chain of 66,000 blocks with a branch at each of `FORK_HEIGHTS`.

    The base is the index's initial linear part, in which an ancestor is found in one step. In the second variant two
    stale blocks come first, so the chain lies beyond the base and lookups use the skip list.
    """
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(tree_module, "PackedHeaders", CountedHeaders)
        tree = BlockTree(rulebook("most-work"))
        if request.param == "beyond the base":
            grow(tree, tree.genesis, [LIGHT_BITS])
            grow(tree, tree.genesis, [LIGHT_BITS], nonce=9)
        entry = grow(tree, tree.genesis, [LIGHT_BITS] * LENGTH, nonce=2)[-1]
        for fork in FORK_HEIGHTS:
            grow(tree, entry.ancestor(fork), [LIGHT_BITS] * min(2_000, LENGTH - fork), nonce=1)
        yield tree


@pytest.fixture(scope="module")
def trunk(long_tree: BlockTree) -> list[Entry]:
    """The main chain of `long_tree`, by height."""
    path = []
    entry: Entry | None = long_tree.best_header
    while entry is not None:
        path.append(entry)
        entry = entry.parent
    return path[::-1]


# --- walks


def test_ancestor_lookup_on_a_long_chain_takes_few_steps(long_tree: BlockTree, trunk: list[Entry]) -> None:
    assert len(trunk) == LENGTH + 1
    most_steps = 0
    for start in (LENGTH, LENGTH - 1, 65_536, 65_535, 40_000, 17, 1, 0):
        for height in {*range(0, start + 1, 997), *range(min(40, start + 1)), start}:
            CountedHeaders.steps = 0
            assert trunk[start].ancestor(height) is trunk[height]
            most_steps = max(most_steps, CountedHeaders.steps)
    assert most_steps <= MAX_STEPS


def test_fork_point_lookup_on_a_long_chain_takes_few_steps(long_tree: BlockTree, trunk: list[Entry]) -> None:
    ends = [leaf for leaf in long_tree.leaves() if leaf.header.nonce == 1]  # the tips of the branches
    for end, fork in zip(ends, FORK_HEIGHTS, strict=True):
        for other in (trunk[-1], trunk[fork], trunk[min(fork + 5, LENGTH)]):
            CountedHeaders.steps = 0
            assert long_tree.fork_point(end, other) is long_tree.fork_point(other, end) is trunk[fork]
            assert CountedHeaders.steps <= 2 * 4 * MAX_STEPS


def test_descends_from_is_correct_on_a_long_chain(long_tree: BlockTree, trunk: list[Entry]) -> None:
    end = next(leaf for leaf in long_tree.leaves() if long_tree.fork_point(leaf, trunk[-1]) is trunk[777])
    assert trunk[-1].descends_from(trunk[-1])
    assert trunk[-1].descends_from(trunk[778])
    assert end.descends_from(trunk[777])
    assert not end.descends_from(trunk[778])
    assert not trunk[777].descends_from(trunk[778])


@given(st.lists(st.tuples(st.integers(0, 10**6), st.sampled_from(BITS)), max_size=40))
def test_ancestors_and_fork_points_match_a_naive_walk(parents: list[tuple[int, int]]) -> None:
    """Each pair of blocks in a random tree is compared with paths that are walked parent by parent."""
    tree = BlockTree(rulebook("most-work"))
    paths = [[tree.genesis]]
    for nonce, (pick, bits) in enumerate(parents):
        path = paths[pick % len(paths)]
        paths.append([*path, add(tree, child_header(path[-1].header, bits, nonce))])
    for path in paths:
        assert [path[-1].ancestor(height) for height in range(len(path))] == path
        for other in paths:
            common = [one for one, two in zip(path, other, strict=False) if one is two]
            assert tree.fork_point(path[-1], other[-1]) is common[-1]
            assert path[-1].descends_from(other[-1]) == (other[-1] in path)


@given(st.lists(st.integers(0, 100), max_size=30))
def test_median_time_of_an_entry_matches_its_headers(times: list[int]) -> None:
    tree = BlockTree(rulebook("most-work"))
    headers, entry = [tree.genesis.header], tree.genesis
    for nonce, time in enumerate(times):
        entry = add(tree, new_header(1, entry.hash, bytes(32), time, LIGHT_BITS, nonce))
        headers.append(entry.header)
        assert EntryBranch(entry).height == len(headers) - 1
        assert [EntryBranch(entry).header(height) for height in range(len(headers))] == headers
        assert median_time(entry) == median_time_past(HeaderBranch(headers))


# --- locators


@pytest.mark.parametrize("height", [0, 1, 9, 10, 11, 50, 1000, LENGTH])
def test_locators_step_back_at_doubling_distances(long_tree: BlockTree, trunk: list[Entry], height: int) -> None:
    heights = []
    for block_hash in long_tree.locator(trunk[height]):
        entry = long_tree.get(block_hash)
        assert entry is not None
        heights.append(entry.height)
    distances = [1] * 9 + [2 ** (step + 1) for step in range(20)]
    expected = [height]
    while expected[-1] - distances[len(expected) - 1] > 0:
        expected.append(expected[-1] - distances[len(expected) - 1])
    assert heights == (expected if height == 0 else [*expected, 0])


def test_locator_finds_a_block_near_the_fork_point(long_tree: BlockTree, trunk: list[Entry]) -> None:
    long_tree.activate(trunk[-1])
    unknown = b"\x07" * 32
    for end in long_tree.leaves():
        fork = long_tree.fork_point(end, trunk[-1])
        found = long_tree.find_locator([unknown, *long_tree.locator(end)])
        assert found.height <= fork.height
        assert found is trunk[found.height]
        assert end.height - found.height <= 2 * (end.height - fork.height) + 10
    assert long_tree.find_locator([]) is long_tree.genesis
    assert long_tree.find_locator([unknown]) is long_tree.genesis
    long_tree.activate(long_tree.genesis)


# --- fork choice


def test_tie_goes_to_the_branch_whose_bodies_arrived_first() -> None:
    """Of two branches with equal work, the one whose bodies were all stored first wins.

    genesis -> a1
           \\-> b1 -> b2      (b's headers came before c's, its bodies after)
           \\-> c1 -> c2
    """
    tree = BlockTree(rulebook("most-work"))
    (a1,) = grow(tree, tree.genesis, [LIGHT_BITS], bodies=True)
    tree.activate(a1)
    b1, b2 = grow(tree, tree.genesis, [LIGHT_BITS] * 2, nonce=1)
    c1, c2 = grow(tree, tree.genesis, [LIGHT_BITS] * 2, nonce=2)
    assert tree.best_header is b2
    assert tree.best_candidate() is None
    tree.mark_bodies_stored([c2.row, b1.row, c1.row])
    assert tree.best_candidate() is c2
    tree.mark_bodies_stored([b2.row])
    assert tree.best_candidate() is c2
    tree.activate(c2)
    assert tree.best_candidate() is None
    assert is_active(tree, c1)
    assert not is_active(tree, a1)


def test_branch_of_equal_weight_never_moves_the_tip() -> None:
    """Under the rule `longest`, three heavy blocks weigh as much as three light ones."""
    tree = BlockTree(rulebook("longest"))
    tree.activate(grow(tree, tree.genesis, [LIGHT_BITS] * 3, bodies=True)[-1])
    grow(tree, tree.genesis, [HEAVY_BITS] * 3, nonce=1, bodies=True)
    assert tree.best_candidate() is None


def test_longest_and_most_work_rules_choose_different_tips() -> None:
    """Three light blocks compete with two heavy ones."""
    chosen = {}
    for name in ("longest", "most-work"):
        tree = BlockTree(rulebook(name))
        light = grow(tree, tree.genesis, [LIGHT_BITS] * 3, bodies=True)[-1]
        heavy = grow(tree, tree.genesis, [HEAVY_BITS] * 2, nonce=1, bodies=True)[-1]
        chosen[name] = {light: "light", heavy: "heavy"}[tree.best_candidate() or tree.genesis]
    assert chosen == {"longest": "light", "most-work": "heavy"}


def test_invalidating_the_tip_falls_back_and_reconsidering_returns() -> None:
    tree = BlockTree(rulebook("most-work"))
    a = grow(tree, tree.genesis, [LIGHT_BITS] * 3, bodies=True)
    b = grow(tree, tree.genesis, [LIGHT_BITS] * 2, nonce=1, bodies=True)
    tree.activate(a[-1])
    tree.pop_changes()
    tree.invalidate(a[0])
    assert tree.pop_changes() == tree.headers.records([a[0].row])
    assert [entry.invalid for entry in a] == [True] * 3
    assert tree.valid_tip is tree.genesis
    assert tree.best_candidate() is b[-1]
    tree.activate(b[-1])
    tree.invalidate(b[0])
    assert tree.best_candidate() is tree.genesis
    tree.activate(tree.genesis)
    assert tree.best_candidate() is None
    tree.pop_changes()
    tree.reconsider(a[2])
    assert tree.pop_changes() == tree.headers.records([a[0].row])
    assert not tree.changed
    assert tree.best_candidate() is a[2]
    assert b[0].invalid


def test_child_of_an_invalid_block_is_invalid_when_added() -> None:
    tree = BlockTree(rulebook("most-work"))
    (a1,) = grow(tree, tree.genesis, [LIGHT_BITS], bodies=True)
    tree.invalidate(a1)
    (a2,) = grow(tree, a1, [LIGHT_BITS], bodies=True)
    assert a2.invalid
    assert tree.best_header is tree.genesis
    assert tree.best_candidate() is None
    tree.reconsider(a2)
    assert tree.best_header is a2
    assert tree.best_candidate() is a2


# --- forgetting


@pytest.mark.parametrize("seed", range(20))
def test_forgotten_headers_leave_no_trace_in_the_tree(seed: int) -> None:
    """The tree is compared with one that never got the headers, and again after both have grown the same branches."""
    random = Random(seed)
    reverted, other = BlockTree(rulebook("most-work")), BlockTree(rulebook("most-work"))

    def grow_random_branches(trees: list[BlockTree], nonce: int) -> None:
        for number in range(6):
            parent = trees[0].headers.hash(random.randrange(len(trees[0])))
            length = random.randrange(1, 40)
            for tree in trees:
                entry = tree.get(parent)
                assert entry is not None
                grow(tree, entry, [LIGHT_BITS] * length, nonce=100 * nonce + number, bodies=number % 3 > 0)

    grow_random_branches([reverted, other], 1)
    count = len(other)
    grow_random_branches([reverted], 2)
    forgotten = [reverted.headers.hash(row) for row in range(count, len(reverted))]
    assert [record.hash for record in reverted.forget(count)] == forgotten
    assert [reverted.get(each) for each in forgotten] == [None] * len(forgotten)
    for nonce in (3, 4):
        assert snapshot(reverted) == snapshot(other)
        grow_random_branches([reverted, other], nonce)


def snapshot(tree: BlockTree) -> object:
    """Returns everything about a tree that forgotten headers could affect, in a comparable form."""
    rows = range(len(tree))
    best = tree.best_candidate()
    return (
        [(tree.headers.hash(row), tree.headers.work(row), tree.headers.children(row)) for row in rows],
        [tree.headers.ancestor(row, tree.headers.height(row) // 3) for row in rows],
        sorted(tree.headers.leaves()),
        tree.best_header.hash,
        best and best.hash,
    )
