"""Finds the blocks from before a recording that it needs in order to be one tree."""

from bisect import insort
from collections.abc import Container


class Gaps:
    """The blocks that are known to exist, and that a recording lacks.

    A recording begins at some height, so one parent is always missing. If more are, nobody can tell how their branches
    are related. Reading the highest one back each time joins the branches at their fork.
    """

    def __init__(self, recorded: Container[str]) -> None:
        self._recorded = recorded
        self._parents: dict[str, int] = {}
        """The height of each missing parent, by hash."""
        self._stale_tips: list[tuple[int, str]] = []
        """The heights and hashes of the branches' tips that nodes have left, the highest last."""

    def on_block(self, block_hash: str, height: int, parent: str) -> None:
        """Note that a block has been recorded."""
        self._parents.pop(block_hash, None)
        if parent not in self._recorded:
            self._parents[parent] = height - 1

    def add_stale_tip(self, block_hash: str, height: int) -> None:
        """Note a branch that a node has left. It is wanted as soon as the recording includes its tip's height."""
        insort(self._stale_tips, (height, block_hash))

    def find_wanted(self) -> str | None:
        """Returns the hash of the block to record next, or None if there is no gap."""
        if len(self._parents) > 1:
            return max(self._parents, key=self._parents.__getitem__)
        while self._stale_tips and self._stale_tips[-1][1] in self._recorded:
            self._stale_tips.pop()
        if self._stale_tips and any(self._stale_tips[-1][0] > height for height in self._parents.values()):
            return self._stale_tips[-1][1]
        return None
