"""Records a devnet from its nodes' event streams.

The links are encrypted, so the path of a block or transfer is inferred: a node is assumed to have received it from the
neighbour that reported it first. A block does not show who has mined it.
"""

import asyncio
import time
from contextlib import suppress
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from pychain.base.errors import PychainError
from pychain.base.rolling import drop_oldest
from pychain.chain.spec import ChainSpec
from pychain.client import Call, Client, ClientError, RefusedError
from pychain.client.errors import NOT_FOUND
from pychain.daemon.settings import load_spec
from pychain.devnet.directory import find_usable_network, is_up
from pychain.devnet.errors import DevnetError
from pychain.devnet.network import Devnet, DevnetNode
from pychain.devnet.record import require_record
from pychain.netview.recording import NodeAdded, NodeState, Recording, TipChanged, Traffic, round_time
from pychain.system.sleeping import sleep

POLL_S = 0.5
"""The interval for polling the links, the nodes' processes and their traffic counters."""
MAX_FOLLOWED = 5_000
"""The most blocks and transfers whose propagation is tracked. Older ones have long since reached all nodes."""
FIRST_BLOCKS = 50
"""The blocks that are fetched from before the start of the recording, unless a fork needs more."""
HEADER_TIMEOUT_S = 5.0
"""How long a node may take for an earlier header, before the next node is asked."""


async def record_devnets(directory: Path, spec: ChainSpec, recording: Recording) -> None:
    """Record the devnet in a directory until the task is cancelled. A later devnet there replaces its recording."""
    recorder = DevnetRecorder(directory, spec, recording)
    while True:
        await recorder.run()
        while (started := _find_started_devnet(directory)) is None:
            recorder.advance_time()
            await sleep(POLL_S)
        recording.clear()
        recording.title = f"devnet {started.name}"
        recorder = DevnetRecorder(directory, started, recording)


def _find_started_devnet(directory: Path) -> ChainSpec | None:
    """Returns the spec of the devnet in a directory once all its nodes have started, and otherwise None."""
    with suppress(PychainError):  # the directory may be deleted or replaced at this moment
        record = require_record(directory)
        if is_up(directory) and not record.ending and all(node.p2p for node in record.nodes):
            return load_spec(find_usable_network(directory, record.network))
    return None


@dataclass
class _Spread:
    """How far a block or transfer has spread.

    reached: the time at which each node had it, by index. All but the first have a recorded hop.
    unexplained: the nodes that have it, although no neighbour is known to. Each node's events arrive on a connection
        of their own, so they can overtake those of the neighbour.
    parent: the hash of a block's parent.
    """

    reached: dict[int, float]
    unexplained: list[int] = field(default_factory=list)
    parent: str = ""

    def has_reached(self, index: int) -> bool:
        return index in self.reached or index in self.unexplained


class DevnetRecorder:
    """Records one run of the devnet in a directory, whichever process started it."""

    def __init__(self, directory: Path, spec: ChainSpec, recording: Recording) -> None:
        self._devnet = Devnet.attach(directory, spec)
        self._recording = recording
        self._begun = time.monotonic()
        recording.is_inferred = True
        self._addresses = [node.p2p for node in self._devnet.nodes]
        """The nodes' addresses identify this run, because they stay the same until the devnet is stopped."""
        self._spreads: dict[str, _Spread] = {}
        """The spread of each recent block and transfer, by hash."""
        self._first_reporters: dict[str, int] = {}
        """The node that was first to report each block that is still being fetched."""
        self._lowest_height: int | None = None
        """The height below which a tip's ancestors are left to `_fill_gaps`. The first tip sets it."""
        self._followed: set[int] = set()
        """The nodes whose first tip is recorded, so that their further blocks are new ones."""
        self._sent: dict[int, int] = {}
        """The total bytes that each node had sent at the last poll, by node index."""
        self._bytes = 0

    @property
    def _now_s(self) -> float:
        return round_time(time.monotonic() - self._begun)

    async def run(self) -> None:
        """Record until the task is cancelled or the devnet is stopped."""
        for node in self._devnet.nodes:
            self._recording.add(NodeAdded(self._now_s, f"node{node.index}", node.api))
        try:
            async with asyncio.TaskGroup() as tasks:
                tasks.create_task(self._poll())
                tasks.create_task(self._fill_gaps())
                for node in self._devnet.nodes:
                    tasks.create_task(self._listen(node))
        except* DevnetError:
            for pair in self._recording.links:
                self._recording.update_link(self._now_s, pair, "closed")
            for node in self._devnet.nodes:
                self._recording.update_node(self._now_s, node.index, "down")
        finally:
            await self._devnet.leave()

    def advance_time(self) -> None:
        """Let the view's time go on, although nothing happens."""
        self._recording.now_s = self._now_s

    # --- one node

    async def _listen(self, node: DevnetNode) -> None:
        """Record a node's events until cancelled, reconnecting whenever the node comes back."""
        while True:
            if node.is_awake:
                with suppress(ClientError):  # it has ended, or is being restarted
                    await self._follow(node.index, node.client)
            await sleep(POLL_S)

    async def _follow(self, index: int, client: Client) -> None:
        """Record a node's current tip, and then its new tips and accepted transfers until its event stream ends."""
        # The subscription comes first, because a tip that changes before it has no event.
        async with client.events("tip", "tx", reconnect_s=0) as events:
            active, *others = await client.call("getchaintips")
            for tip in others:
                if tip["status"] == "valid-fork":
                    self._recording.gaps.add_stale_tip(tip["hash"], tip["height"])
            await self._record_tip(index, client, active["hash"], left=0)
            self._followed.add(index)
            async for kind, data in events:
                if kind == "tip":
                    await self._record_tip(index, client, data["hash"], data["disconnected"])
                elif kind == "tx" and data["status"] == "accepted":
                    self._record_arrival(self._now_s, index, data["txid"], block=None)

    async def _record_tip(self, index: int, client: Client, block_hash: str, left: int) -> None:
        """Record that node `index` has a new tip, for which it disconnected `left` blocks."""
        is_news = index in self._followed
        if is_news and not self._recording.knows(block_hash):
            self._first_reporters.setdefault(block_hash, index)
        blocks = await self._fetch_unknown_blocks(client, block_hash)
        self._record_links()  # a link may have been cut or restored since the last poll
        # All events get the same time, so that the view has no moment with a block that no node has.
        now_s = self._now_s
        for block in blocks:
            self._record_block(now_s, index, block, is_news)
        # One event can stand for many blocks, as after a partition.
        arrived, wanted = [], block_hash
        while (spread := self._spreads.get(wanted)) is not None and not spread.has_reached(index):
            arrived.append(wanted)
            wanted = spread.parent
        for each in reversed(arrived):
            if is_news:
                self._record_arrival(now_s, index, each, self._number_of(each))
            else:  # the block has arrived before the recording
                self._spreads[each].reached[index] = now_s
        self._recording.add(TipChanged(now_s, index, self._number_of(block_hash), left))

    def _number_of(self, block_hash: str) -> int:
        """Returns the number of a block that is recorded already, so that its height and parent are ignored."""
        return self._recording.block(self._now_s, block_hash, 0, "")

    async def _fetch_unknown_blocks(self, client: Client, block_hash: str) -> list[dict[str, Any]]:
        """Returns a block and its ancestors, as far as they are not recorded yet, oldest first."""
        blocks: list[dict[str, Any]] = []
        wanted: str | None = block_hash
        while wanted is not None and not self._recording.knows(wanted):
            blocks.append(await client.call("getblockheader", wanted))
            if self._lowest_height is None:
                self._lowest_height = blocks[-1]["height"] - FIRST_BLOCKS + 1
            wanted = blocks[-1].get("previousblockhash") if blocks[-1]["height"] > self._lowest_height else None
        return blocks[::-1]

    def _record_block(self, at_s: float, index: int, block: dict[str, Any], is_news: bool) -> None:
        """Record a block that was fetched from node `index`. Unless it `is_news`, it is older than the recording."""
        first = self._first_reporters.pop(block["hash"], index)
        if self._recording.knows(block["hash"]):  # another node's task has fetched it meanwhile
            return
        parent = block.get("previousblockhash", "")
        self._recording.block(at_s, block["hash"], block["height"], parent, first if is_news else None)
        self._begin_spread(at_s, first, block["hash"], parent)

    async def _fill_gaps(self) -> None:
        """Record the earlier blocks that join all branches, whenever a running node has them."""
        while True:
            wanted = self._recording.gaps.find_wanted()
            if wanted is not None and (block := await self._fetch_from_any_node(wanted)) is not None:
                self._recording.block(self._now_s, wanted, block["height"], block.get("previousblockhash", ""))
            else:
                await sleep(POLL_S)

    async def _fetch_from_any_node(self, block_hash: str) -> dict[str, Any] | None:
        """Returns a header, or None if a node that may have it does not answer.

        Raises DevnetError if all nodes have forgotten it, as after `dev_revert`, because only a new recording can then
        be one tree.
        """
        refusals = 0
        for node in self._devnet.nodes:
            if not node.is_awake:
                continue
            try:
                header: dict[str, Any] = await node.client.call(
                    "getblockheader", block_hash, timeout_s=HEADER_TIMEOUT_S
                )
            except ClientError as error:
                refusals += isinstance(error, RefusedError) and error.code == NOT_FOUND
            else:
                return header
        if refusals == len(self._devnet.nodes):
            raise DevnetError("the devnet has forgotten the beginning of the recording")
        return None

    def _is_open(self, one: int, other: int) -> bool:
        """Returns True if two nodes have a link that is not cut."""
        return self._recording.links.get((min(one, other), max(one, other))) == "open"

    def _begin_spread(self, at_s: float, index: int, what: str, parent: str = "") -> None:
        """Note that node `index` is the first to have the block or transfer with hash `what`."""
        self._spreads[what] = _Spread({index: at_s}, parent=parent)
        drop_oldest(self._spreads, keep=MAX_FOLLOWED)

    def _record_arrival(self, at_s: float, index: int, what: str, block: int | None) -> None:
        """Note that node `index` has the block or transfer with hash `what`, and record the hops that this explains.

        block: the block's number in the recording, or None for a transfer.
        """
        spread = self._spreads.get(what)
        if spread is None:
            self._begin_spread(at_s, index, what)
        elif not spread.has_reached(index):
            spread.unexplained.append(index)
            while (hop := self._find_hop(spread)) is not None:
                source, target = hop
                spread.unexplained.remove(target)
                spread.reached[target] = at_s
                self._recording.add_hop(at_s, spread.reached[source], source, target, block)

    def _find_hop(self, spread: _Spread) -> tuple[int, int] | None:
        """Returns the source and the target of a hop to an unexplained node, from the neighbour that was first."""
        # They are in the order of their times. A stopped node comes last, because it may have been resumed just now.
        sources = sorted(spread.reached, key=lambda source: not self._recording.is_running(source))
        for target in spread.unexplained:
            for source in sources:
                if self._is_open(source, target):
                    return source, target
        return None

    # --- state that has no events and must be polled

    def _record_links(self) -> None:
        """Record the links that have changed. Raises DevnetError if the devnet was stopped or replaced."""
        record = self._devnet.record
        if [node.p2p for node in record.nodes] != self._addresses:
            raise DevnetError("the devnet was stopped")
        for link in record.links:
            self._recording.update_link(self._now_s, link.nodes, "cut" if link.cut else "open")

    async def _poll(self) -> None:
        """Poll and record the links, the nodes' states and the traffic.

        Raises DevnetError when the devnet is stopped.
        """
        while True:
            self._record_links()
            await self._devnet.refresh()
            for node in self._devnet.nodes:
                is_paused = node.process.identity.is_paused
                state: NodeState = "paused" if is_paused else "running" if node.process.is_running else "down"
                self._recording.update_node(self._now_s, node.index, state)
            await asyncio.gather(*map(self._count_sent_bytes, self._devnet.nodes))
            self._recording.add(Traffic(self._now_s, self._bytes))
            await sleep(POLL_S)

    async def _count_sent_bytes(self, node: DevnetNode) -> None:
        """Add the bytes that a node has sent since the last poll to the total. A restarted node counts from zero."""
        if not node.is_awake:
            return
        try:
            (totals,) = await node.client.batch([Call("getnettotals")], timeout_s=POLL_S)
        except ClientError:
            return
        if isinstance(totals, dict):
            sent, before = totals["totalbytessent"], self._sent.get(node.index, 0)
            self._bytes += sent - before if sent >= before else sent
            self._sent[node.index] = sent
