"""A recording: what has happened in a network, in order, as the page reads it.

Each happening is a JSON array: its kind, its time in seconds, and its fields in the order of their declaration. Nodes
and blocks are named by their numbers: that of a node is its place among the `node` happenings, that of a block its
place among the `block` ones.
"""

from __future__ import annotations

from html import escape
from importlib import import_module
from importlib.util import find_spec
from typing import Any, Literal

import msgspec

from pychain.base.errors import ConfigError

MAX_HAPPENINGS = 1_000_000
"""About 40 MB as JSON: an hour of fifty busy nodes. Then the older half is reduced to what later ones build on."""
DIGITS = 4
"""Of times: a tenth of a millisecond."""

FRAME_PX = 640
"""The height of the page in a notebook."""
_NODES = {"node", "finder", "source", "target", "one", "other"}
"""Fields that are numbers of nodes."""

LinkState = Literal["open", "cut", "closed"]
NodeState = Literal["running", "paused", "down"]


class Happening(msgspec.Struct, array_like=True, frozen=True, gc=False):
    """Base of all happenings."""

    at: float


class NodeAdded(Happening, tag="node", frozen=True, gc=False):
    """A node; url: of its explorer, empty if nobody serves it."""

    name: str
    url: str


class BlockKnown(Happening, tag="block", frozen=True, gc=False):
    """A block is first known. parent: its hash; finder: the node that found it, if that is known."""

    hash: str
    height: int
    parent: str
    finder: int | None


class TipChanged(Happening, tag="tip", frozen=True, gc=False):
    """A node has a new tip. left: blocks that it disconnected for it."""

    node: int
    block: int
    left: int


class Carried(Happening, tag="hop", frozen=True, gc=False):
    """A message has arrived that told a node of a block for the first time, or (block is None) of transfers."""

    sent: float
    source: int
    target: int
    block: int | None


class LinkChanged(Happening, tag="link", frozen=True, gc=False):
    """Two nodes are connected, cut off, or no longer connected."""

    one: int
    other: int
    state: LinkState


class NodeChanged(Happening, tag="state", frozen=True, gc=False):
    """A node runs, is paused, or is down."""

    node: int
    state: NodeState


class Traffic(Happening, tag="bytes", frozen=True, gc=False):
    """The bytes that all nodes have sent each other so far."""

    total: int


class _News(msgspec.Struct):
    """An answer to the page. count: of all happenings so far. whole: these are all that are kept, not only the new."""

    title: str
    live: bool
    now: float
    count: int
    whole: bool
    happenings: list[Happening]


class Recording:
    """A recording that grows."""

    def __init__(self, title: str, *, live: bool = False) -> None:
        """live: whether more may come after the page has been loaded."""
        self.title = title
        self.live = live
        self.now_s = 0.0
        self.count = 0
        """Of all happenings so far, also those that are no longer kept."""
        self._happenings: list[Happening] = []
        self._most = MAX_HAPPENINGS
        self._whole_from = 0
        """Whoever knows less than this many must read everything again."""
        self._blocks: dict[str, int] = {}

    def add(self, happening: Happening) -> None:
        """Add the latest happening."""
        self._happenings.append(happening)
        self.count += 1
        self.now_s = max(self.now_s, happening.at)
        if len(self._happenings) >= self._most:
            self._reduce()

    def knows(self, block_hash: str) -> bool:
        """Whether a block was added."""
        return block_hash in self._blocks

    def block(self, at_s: float, block_hash: str, height: int, parent: str, finder: int | None = None) -> int:
        """The number of a block, which is added if it is new."""
        number = self._blocks.get(block_hash)
        if number is None:
            number = self._blocks[block_hash] = len(self._blocks)
            self.add(BlockKnown(at_s, block_hash, height, parent, finder))
        return number

    def since(self, count: int) -> bytes:
        """All that has happened after the first `count` happenings, as JSON."""
        whole = not self._whole_from <= count <= self.count
        fresh = self._happenings if whole else self._happenings[len(self._happenings) - (self.count - count) :]
        return msgspec.json.encode(_News(self.title, self.live, self.now_s, self.count, whole or count == 0, fresh))

    def rows(self, kind: str) -> list[dict[str, Any]]:
        """All happenings of a kind (`tip`, `block`, `hop`, `link`, `state`, `bytes`) by the names of their fields, with
        nodes by name and blocks by height: a time series."""
        nodes = [each.name for each in self._happenings if isinstance(each, NodeAdded)]
        heights = [each.height for each in self._happenings if isinstance(each, BlockKnown)]
        found = [msgspec.structs.asdict(each) for each in self._happenings if each.__struct_config__.tag == kind]
        for row in found:
            for field in _NODES & row.keys():
                row[field] = None if row[field] is None else nodes[row[field]]
            if isinstance(row.get("block"), int):
                row["height"] = heights[row.pop("block")]
        return found

    def frame(self, kind: str) -> Any:
        """The same as a data frame of pandas or polars, whichever is installed."""
        for library in ("pandas", "polars"):
            if find_spec(library) is not None:
                return import_module(library).DataFrame(self.rows(kind))
        raise ConfigError("a data frame needs pandas or polars; `rows` gives plain rows")

    def _repr_html_(self) -> str:
        """The page itself, in a notebook."""
        from pychain.testing.netview.document import document  # only for pictures

        page = escape(document(self.since(0)).decode())
        return f'<iframe srcdoc="{page}" width="100%" height="{FRAME_PX}" style="border: 0"></iframe>'

    def __repr__(self) -> str:
        return f"<Recording of {self.title}, {self.now_s:g} s, {len(self._blocks)} blocks>"

    def _reduce(self) -> None:
        """Forget the journeys in the older half, and all tips there but each node's last."""
        half = len(self._happenings) // 2
        tips = {each.node: each for each in self._happenings[:half] if isinstance(each, TipChanged)}
        last = {id(tip) for tip in tips.values()}
        kept = [
            each
            for each in self._happenings[:half]
            if id(each) in last or not isinstance(each, (Carried, TipChanged, Traffic))
        ]
        self._whole_from = self.count - (len(self._happenings) - half)
        self._happenings[:half] = kept
        self._most = max(MAX_HAPPENINGS, 2 * len(self._happenings))


def rounded(seconds: float) -> float:
    """A time as recordings have it."""
    return round(seconds, DIGITS)
