"""The branches of the chain as resources: the block tree, its tips, reorganisations."""

from __future__ import annotations

from bisect import bisect_right
from itertools import chain, islice
from typing import Annotated

from msgspec import UNSET, Meta, Struct, UnsetType, structs

from pychain.api.context import Context
from pychain.api.endpoint import Resources
from pychain.api.events.views import ReorgEvent, reorg_view
from pychain.api.methods import blockchain
from pychain.api.methods.blockchain import ChainTipView
from pychain.api.types import HashHex, Height, UnixTime
from pychain.api.views.blocks import previous
from pychain.chain.hashes import hash_hex
from pychain.ledger.tree import Entry
from pychain.node.queries import BranchStatus, Queries

branches = Resources("Branches")

MAX_TREE_BLOCKS = 2_000
"""Blocks in a tree; beyond it the oldest are left out."""
LATEST = 3
"""Heights below the tip that every tree shows."""
TIPS_A_HEIGHT = 16
"""The search for older forks looks at this many tips for each height that is wanted."""


class TreeBlock(Struct, kw_only=True):
    """A block of the tree. `status` is that of the block itself, in the words for tips (see `getchaintips`)."""

    hash: HashHex
    previousblockhash: HashHex | UnsetType = UNSET
    height: Height
    time: UnixTime
    status: BranchStatus


class TreeView(Struct, kw_only=True):
    """The upper part of the block tree, all branches, from the lowest height up."""

    tip: HashHex
    blocks: list[TreeBlock]


class PastReorg(ReorgEvent, kw_only=True):
    """A reorganisation, as in the event `reorg`, and when the node told of it."""

    time: UnixTime


@branches.get("/tips")
def tips(context: Context) -> list[ChainTipView]:
    """The ends of all branches, the active one first."""
    return blockchain.getchaintips(context)


@branches.get("/tree")
def tree(
    context: Context,
    depth: Annotated[int, Meta(ge=1, le=500, description="heights below the tip")] = 50,
    forks: Annotated[
        bool, Meta(description="leave out the heights without branches, so that older forks are among them")
    ] = False,
) -> TreeView:
    """The upper part of the block tree with all its branches, for drawing it."""
    queries = context.queries
    tip = queries.tip
    heights = _forked(queries, depth) if forks else range(max(0, tip.height - depth), tip.height + 1)
    floor = heights[0]
    active = [queries.at(height) for height in heights]
    found = {each.hash: each for each in active if each is not None}
    for end in islice(queries.other_tips(floor), MAX_TREE_BLOCKS):
        entry, lowest = end.entry, max(floor, end.entry.height - end.branch_length + 1)
        above = range(entry.height, tip.height, -1)
        within = (heights[at] for at in range(bisect_right(heights, entry.height) - 1, -1, -1))
        for height in chain(above, within):
            if height < lowest or len(found) >= MAX_TREE_BLOCKS:
                break
            entry = entry.ancestor(height)
            if entry.hash in found:
                break
            found[entry.hash] = entry
    ordered = sorted(found.values(), key=lambda each: (each.height, hash_hex(each.hash)))
    return TreeView(tip=hash_hex(tip.hash), blocks=[_block(queries, entry) for entry in ordered])


def _block(queries: Queries, entry: Entry) -> TreeBlock:
    return TreeBlock(
        hash=hash_hex(entry.hash),
        previousblockhash=previous(entry),
        height=entry.height,
        time=entry.header.time,
        status=queries.status(entry),
    )


def _forked(queries: Queries, count: int) -> list[int]:
    """About so many heights: the latest, and those of the highest branches, each with the block where it begins and the
    height after its end."""
    tip = queries.tip
    wanted = set(range(max(0, tip.height - LATEST), tip.height + 1))
    for end in islice(queries.other_tips(), count * TIPS_A_HEIGHT):
        if len(wanted) > count:
            break
        last = min(end.entry.height + 1, tip.height)
        first = max(end.entry.height - end.branch_length, last - count)
        wanted.update(range(first, last + 1))
    return sorted(wanted)


@branches.get("/reorgs")
def reorgs(context: Context) -> list[PastReorg]:
    """The last reorganisations since the node started, newest first, at most a hundred."""
    return [
        PastReorg(**structs.asdict(reorg_view(change, fork)), time=time)
        for time, change, fork in reversed(context.records.reorganisations)
    ]
