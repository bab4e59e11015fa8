"""Competing branches as a small tree: a row for each, its blocks below those of the same height in the active chain.

0─1─1─2─0─0  height 118, node0 node1
    └─2─2    height 117, node2
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import NamedTuple

from rich.text import Text

CELL = 2
"""Columns of a block: its sign, and the line to the next one."""
LABEL_COLUMNS = 40
"""Room on the right for the labels, on terminals that have it."""
MIN_BLOCKS = 4


class Block(NamedTuple):
    """A block of a drawn branch: one character, and its colour."""

    sign: str
    style: str = ""


class Row(NamedTuple):
    """A branch. height: that of its first block, whose parent is in the first row. label: what follows the last.
    is_used: somebody is on it, so it is shown even if all its blocks are too far left."""

    height: int
    blocks: Sequence[Block]
    label: str
    is_used: bool = False

    @property
    def top(self) -> int:
        """The height of its last block."""
        return self.height + len(self.blocks) - 1


def tree(chain: Row, branches: Sequence[Row], columns: int, most: int) -> Text:
    """The active chain, and below it at most `most` branches: those in use, then those that part last."""
    room = max(MIN_BLOCKS, (columns - min(LABEL_COLUMNS, columns // 2)) // CELL)
    top = max(row.top for row in (chain, *branches))
    first = max(top - room + 1, min(row.height for row in (chain, *branches)))
    there = [row for row in branches if row.is_used or row.top > first]
    shown = sorted(sorted(there, key=lambda row: (not row.is_used, -row.height))[:most], key=lambda row: -row.height)
    lines = [_line(chain, first, top, [], "")]
    for place, row in enumerate(shown):
        later = [each.height - 1 for each in shown[place + 1 :]]
        lines.append(_line(row, first, top, later, "├" if row.height - 1 in later else "└"))
    return Text("\n").join(lines)


def _line(row: Row, first: int, top: int, later: Sequence[int], joint: str) -> Text:
    """One row. later: the heights of the blocks from which branches further down start; a line leads there."""
    text = Text()
    if row.top < first:
        text.append("…".ljust(CELL * (top - first + 1)), style="dim")
        first = top + 1
    for height in range(first, top + 1):
        if row.height <= height <= row.top:
            block = row.blocks[height - row.height]
            text.append(block.sign, style=block.style)
            text.append("─" if height < row.top else " ", style="dim")
        elif joint and height == row.height - 1:
            text.append(joint + "─", style="dim")
        else:
            text.append("│ " if height in later else "  ", style="dim")
    text.append(f" {row.label}")
    return text
