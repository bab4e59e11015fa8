"""A recording: the events of a network in order, in the form that the network view reads.

Each event is a JSON array of its kind, its time in seconds, and its fields in declaration order. Nodes and blocks are
referred to by number. A node's number is its position among the `node` events, and a block's number is its position
among the `block` events.
"""

from html import escape
from importlib import import_module
from importlib.util import find_spec
from typing import Any, Literal

import msgspec

from pychain.base.errors import ConfigError
from pychain.netview.gaps import Gaps

MAX_HAPPENINGS = 1_000_000
"""The number of events at which the older half loses its hops.

It is about 40 MB of JSON, or an hour of fifty busy nodes.
"""
DIGITS = 4
"""The decimal places of a time in seconds, which gives a tenth of a millisecond."""

FRAME_PX = 640
"""The height of the page in a notebook."""
_NODES = {"node", "finder", "source", "target", "one", "other"}
"""The event fields that hold a node's number."""

type LinkState = Literal["open", "cut", "closed"]
type NodeState = Literal["running", "paused", "down"]


class RecordedEvent(msgspec.Struct, array_like=True, frozen=True, gc=False):
    """The base class of recorded events. `at` is the time in seconds."""

    at: float


class NodeAdded(RecordedEvent, tag="node", frozen=True, gc=False):
    """A node joined the recording. `url` is its explorer's URL, or empty if it is not served."""

    name: str
    url: str


class BlockKnown(RecordedEvent, tag="block", frozen=True, gc=False):
    """A block was seen for the first time.

    `parent` is the parent's hash. `finder` is the node that mined it, or in a devnet the first that reported it. It is
    None for a block from before the recording.
    """

    hash: str
    height: int
    parent: str
    finder: int | None


class TipChanged(RecordedEvent, tag="tip", frozen=True, gc=False):
    """A node has a new tip. `left` is the number of blocks that it disconnected."""

    node: int
    block: int
    left: int


class Carried(RecordedEvent, tag="hop", frozen=True, gc=False):
    """A message that `source` sent at time `sent` reached `target`.

    It brought a block that was new to `target`, or transfers if `block` is None. If it had to wait for a cut link or a
    stopped node, `sent` is the end of that wait.
    """

    sent: float
    source: int
    target: int
    block: int | None


class LinkChanged(RecordedEvent, tag="link", frozen=True, gc=False):
    """The link between two nodes was opened, cut or closed."""

    one: int
    other: int
    state: LinkState


class NodeChanged(RecordedEvent, tag="state", frozen=True, gc=False):
    """A node is now running, paused or down."""

    node: int
    state: NodeState


class Traffic(RecordedEvent, tag="bytes", frozen=True, gc=False):
    """The total bytes that all nodes have sent each other so far."""

    total: int


class _Update(msgspec.Struct):
    """A response to the page's poll.

    inferred: the hops were not observed, and `finder` need not be the miner.
    run: how often the recording has been cleared.
    count: the number of events recorded so far.
    whole: `happenings` holds all retained events, not only the new ones.
    """

    title: str
    live: bool
    inferred: bool
    run: int
    now: float
    count: int
    whole: bool
    happenings: list[RecordedEvent]


class Recording:
    """The growing list of a network's events. A notebook displays it as the network view."""

    def __init__(self, title: str, *, live: bool = False) -> None:
        """Create an empty recording. `live` means that more events may arrive after the page has loaded."""
        self.title = title
        self.live = live
        self.is_inferred = False
        """Whether the hops are inferred from the order in which the nodes have reported a block or transfer."""
        self.now_s = 0.0
        self._run = 0
        self.count = 0
        """The number of events recorded so far, including those that compaction has dropped."""
        self._events: list[RecordedEvent] = []
        self._compact_at = MAX_HAPPENINGS
        self._whole_from = 0
        """A reader that has seen fewer events than this must reload everything, because compaction has changed the
        list.
        """
        self._blocks: dict[str, int] = {}
        """The number of each block in the recording, by hex hash."""
        self.gaps = Gaps(self._blocks)
        self.links: dict[tuple[int, int], LinkState] = {}
        """The last state of each link, by its pair of node numbers."""
        self._states: dict[int, NodeState] = {}
        """The last state of each node, by its number."""
        self._usable_since: dict[int | tuple[int, int], float] = {}
        """When each link was last opened and each node last began to run, by the keys of `links` and `_states`."""

    def add(self, happening: RecordedEvent) -> None:
        """Append an event, and compact the recording if it has grown too large."""
        self._events.append(happening)
        self.count += 1
        self.now_s = max(self.now_s, happening.at)
        if len(self._events) >= self._compact_at:
            self._compact()

    def clear(self) -> None:
        """Forget all events, because another network is recorded from now on. Open pages start again."""
        self._run += 1
        self.now_s = 0.0
        self._whole_from = self.count
        for kept in (self._events, self._blocks, self.links, self._states, self._usable_since):
            kept.clear()
        self.gaps = Gaps(self._blocks)

    def update_link(self, at_s: float, pair: tuple[int, int], state: LinkState) -> None:
        """Record the state of the link between a pair of nodes, if it has changed."""
        if self.links.get(pair, "closed") != state:
            self.links[pair] = state
            self.add(LinkChanged(at_s, *pair, state))
            if state == "open":
                self._usable_since[pair] = at_s

    def update_node(self, at_s: float, node: int, state: NodeState) -> None:
        """Record the state of a node, if it has changed."""
        if self._states.get(node, "running") != state:
            self._states[node] = state
            self.add(NodeChanged(at_s, node, state))
            if state == "running":
                self._usable_since[node] = at_s

    def is_running(self, node: int) -> bool:
        """Returns True unless the node was last recorded as paused or down."""
        return self._states.get(node, "running") == "running"

    def add_hop(self, at_s: float, ready_s: float, source: int, target: int, block: int | None) -> None:
        """Record that a block, or transfers if `block` is None, reached `target`.

        ready_s: when `source` was ready to send them. They set out only once the link was open and both nodes ran.
        """
        pair = (min(source, target), max(source, target))
        usable_s = [self._usable_since.get(each, 0.0) for each in (pair, source, target)]
        # The states of nodes are polled, so a node can receive something before it is recorded as running again.
        sent_s = max(ready_s, *usable_s) if self.is_running(target) else at_s
        self.add(Carried(at_s, sent_s, source, target, block))

    def knows(self, block_hash: str) -> bool:
        """Returns True if the block has been recorded."""
        return block_hash in self._blocks

    def block(self, at_s: float, block_hash: str, height: int, parent: str, finder: int | None = None) -> int:
        """Returns a block's number in the recording. A new block is recorded first, with the given details."""
        number = self._blocks.get(block_hash)
        if number is None:
            number = self._blocks[block_hash] = len(self._blocks)
            self.gaps.on_block(block_hash, height, parent)
            self.add(BlockKnown(at_s, block_hash, height, parent, finder))
        return number

    def since(self, count: int) -> bytes:
        """Returns the events after the first `count` as JSON.

        Returns all retained events if `count` is out of range or was compacted.
        """
        whole = not self._whole_from <= count <= self.count
        fresh = self._events if whole else self._events[len(self._events) - (self.count - count) :]
        update = _Update(
            self.title, self.live, self.is_inferred, self._run, self.now_s, self.count, whole or count == 0, fresh
        )
        return msgspec.json.encode(update)

    def rows(self, kind: str) -> list[dict[str, Any]]:
        """Returns the events of one kind (`tip`, `block`, `hop`, `link`, `state` or `bytes`) as dictionaries, in order.

        Node numbers are replaced by names, and a block's number by its `height`.
        """
        nodes = [each.name for each in self._events if isinstance(each, NodeAdded)]
        heights = [each.height for each in self._events if isinstance(each, BlockKnown)]
        found = [msgspec.structs.asdict(each) for each in self._events if each.__struct_config__.tag == kind]
        for row in found:
            for field in _NODES & row.keys():
                row[field] = None if row[field] is None else nodes[row[field]]
            if isinstance(row.get("block"), int):
                row["height"] = heights[row.pop("block")]
        return found

    def frame(self, kind: str) -> Any:
        """Returns `rows(kind)` as a pandas or polars data frame. Raises ConfigError if neither library is installed."""
        for library in ("pandas", "polars"):
            if find_spec(library) is not None:
                return import_module(library).DataFrame(self.rows(kind))
        raise ConfigError("a data frame needs pandas or polars; `rows` gives plain rows")

    def _repr_html_(self) -> str:
        """Returns the network view in an iframe, which notebooks display."""
        from pychain.netview.document import document  # only notebooks need it

        page = escape(document(self.since(0)).decode())
        return f'<iframe srcdoc="{page}" width="100%" height="{FRAME_PX}" style="border: 0"></iframe>'

    def __repr__(self) -> str:
        return f"<Recording of {self.title}, {self.now_s:g} s, {len(self._blocks)} blocks>"

    def _compact(self) -> None:
        """Drop the hops of the older half of the events. The view needs all others to show the state at any time."""
        half = len(self._events) // 2
        kept = [each for each in self._events[:half] if not isinstance(each, Carried)]
        self._whole_from = self.count - (len(self._events) - half)
        self._events[:half] = kept
        # Raise the limit if little could be dropped, so that compaction does not run again on every event.
        self._compact_at = max(MAX_HAPPENINGS, 2 * len(self._events))


def round_time(seconds: float) -> float:
    """Round a time to the precision of recordings."""
    return round(seconds, DIGITS)
