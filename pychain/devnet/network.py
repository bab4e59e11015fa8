"""The network: start, connect, partition, slow, kill, pause, restart and stop nodes, all by their processes, their API,
and the relay that carries their links.

    devnet = Devnet(plan)           # or Devnet.attach(directory, spec): one that runs already, from any shell
    await devnet.start()
    await devnet.partition([[0, 1], [2, 3]])
    ...
    await devnet.heal()
"""

from __future__ import annotations

import asyncio
import os
from collections.abc import AsyncIterator, Awaitable, Iterable, Iterator, Mapping, Sequence
from contextlib import asynccontextmanager, contextmanager
from dataclasses import dataclass, field
from pathlib import Path

import msgspec

from pychain.chain.spec import ChainSpec
from pychain.client import ClientError
from pychain.client.errors import RefusedError
from pychain.devnet import links as wiring
from pychain.devnet.control import RelayProcess, find_relay, set_links
from pychain.devnet.directory import clear, make_room, running_nodes, stopped
from pychain.devnet.errors import DevnetError
from pychain.devnet.identity import identify
from pychain.devnet.keys import node_address
from pychain.devnet.links import Link, Quality
from pychain.devnet.node import DevnetNode as DevnetNode
from pychain.devnet.node import Refreshed
from pychain.devnet.ports import Ports
from pychain.devnet.processes import DETACHED, NodeProcess
from pychain.devnet.programs import Program
from pychain.devnet.record import NodeRecord, Record, change_record, exclusive, the_record, write_record
from pychain.devnet.topology import Links, named_links
from pychain.system.files import make_directory
from pychain.system.processes import ParentPipe, open_parent_pipe

PARENT_PIPE = "session.pipe"
"""Open until the process ends that the devnet belongs to; absent if it is detached."""
MAX_NODES = 64
"""Nodes on one machine: each takes 60 MB, and the miners share its cores."""
KILL_TIMEOUT_S = 30.0
NUDGE_TIMEOUT_S = 5.0
"""Time for a node to take a hint to dial; it would find its peers again without it."""
ALREADY_ADDED = -23
"""The API's code for a manual peer that was already added."""


@dataclass(frozen=True, slots=True)
class Plan:
    """The plan of a devnet. `network` is a name or a file, as for `pychain node`; `spec` is what it means.

    threads: mining threads per node. options: more options for every node. programs: nodes of other installations;
    a command of another shell restarts them with its own.
    """

    directory: Path
    network: str
    spec: ChainSpec
    count: int
    topology: str = "mesh"
    threads: int = 1
    options: tuple[str, ...] = ()
    programs: Mapping[int, Program] = field(default_factory=dict)

    def __post_init__(self) -> None:
        if not 1 <= self.count <= MAX_NODES:
            raise DevnetError(f"a devnet has 1 to {MAX_NODES} nodes, not {self.count}")
        object.__setattr__(self, "directory", self.directory.absolute())  # its processes have another working directory

    @property
    def links(self) -> Links:
        return named_links(self.topology, self.count)


class Devnet:
    """A network. `start` it and always `stop` it; or `attach` to a running one and `leave` it."""

    def __init__(self, plan: Plan) -> None:
        self.plan = plan
        self.nodes: list[DevnetNode] = []
        self._relay: RelayProcess | None = None
        self._parent_pipe: ParentPipe | None = None
        self._ports = Ports()

    @classmethod
    def attach(cls, directory: Path, spec: ChainSpec) -> Devnet:
        """The devnet in a directory, whichever process started it. DevnetError if there is none."""
        record = the_record(directory)
        options = tuple(record.options)
        plan = Plan(directory, record.network, spec, len(record.nodes), record.topology, record.threads, options)
        devnet = cls(plan)
        for index, node in enumerate(record.nodes):
            if node.process is None:
                raise DevnetError(f"no devnet runs in {directory}")
            process = NodeProcess(node.process, directory / node.directory, node.log_start)
            devnet.nodes.append(DevnetNode(index, process, node))
        return devnet

    @property
    def record(self) -> Record:
        """The record that all shells share."""
        return the_record(self.plan.directory)

    # --- life cycle

    async def start(self, *, fresh: bool = False, detached: bool = False) -> None:
        """Start all nodes on free ports and connect them by the topology; mining does not start yet.

        fresh: remove what an earlier devnet has left in the directory. All processes end with this one, even if it is
        killed, unless they are `detached`. DevnetError if a devnet runs there.
        """
        directory = self.plan.directory
        make_directory(directory)
        async with exclusive(directory):
            await make_room(directory)
            if fresh:
                clear(directory)
            (directory / PARENT_PIPE).unlink(missing_ok=True)  # of a killed session
            if not detached:
                self._parent_pipe = ParentPipe(directory / PARENT_PIPE)
            processes: list[NodeProcess] = []
            try:
                await self._start(processes)
            except BaseException:
                await self._stop_all(processes)
                await self.leave()
                raise

    async def _start(self, processes: list[NodeProcess]) -> None:
        plan = self.plan
        records = [NodeRecord(_node_directory(index)) for index in range(plan.count)]
        owner = identify(os.getpid())
        options = [*plan.options]
        write_record(
            plan.directory,
            Record(plan.network, plan.topology, records, threads=plan.threads, options=options, owner=owner),
        )
        for index in range(plan.count):
            self._ports.of(index)  # the relay keeps them too, so that they are held as long as the devnet is there
        relay = self._start_relay()
        await self._start_nodes(range(plan.count), processes)
        await relay.ready(plan.directory)
        await self._connect(plan.links)

    async def _start_nodes(self, indexes: Sequence[int], processes: list[NodeProcess]) -> None:
        """Start new nodes; `processes` gets them at once, to be stopped if one fails."""
        processes += [self._spawn(index, *self._ports.of(index)) for index in indexes]
        for index, process in zip(indexes, processes, strict=True):
            ready = await process.ready()
            record = self._record_node(index, p2p=ready.p2p, api=ready.api, stratum=ready.stratum or "")
            self.nodes.append(DevnetNode(index, process, record))

    async def stop(self) -> None:
        """Stop every node cleanly, and then the relay."""
        async with exclusive(self.plan.directory):
            await self.refresh()
            await self.leave()
            await self._stop_all([node.process for node in self.nodes])

    async def detach(self) -> None:
        """Let the nodes run on when this process ends; `take_down` ends them."""
        change_record(self.plan.directory, lambda record: msgspec.structs.replace(record, owner=None))
        await self.leave()

    async def leave(self) -> None:
        """Close the connections to the nodes; `attach` returns to them."""
        for node in self.nodes:
            await node.close()
        self._ports.close()

    def kill_all(self) -> None:
        """Kill everything at once."""
        relay = self._find_relay()
        for process in [*running_nodes(self.plan.directory), *([] if relay is None else [relay])]:
            process.kill()

    def close_to_others(self) -> None:
        """From now on, commands from other shells change nothing."""
        change_record(self.plan.directory, lambda record: msgspec.structs.replace(record, ending=True))

    def refresh(self) -> Refreshed:
        """Learn what commands from other shells have changed. Await it for the record."""
        self._find_relay()
        record = self.record
        return Refreshed(record, [node for node, now in zip(self.nodes, record.nodes, strict=True) if node.follow(now)])

    @asynccontextmanager
    async def _turn(self) -> AsyncIterator[None]:
        """Change the processes or the links, while no other command does. DevnetError if the devnet was stopped."""
        async with exclusive(self.plan.directory):
            record = await self.refresh()
            if record.ending or not any(node.process for node in record.nodes):
                raise DevnetError(f"the devnet in {self.plan.directory} was stopped")
            yield

    # --- links

    async def links(self) -> list[Link]:
        """All links as they are now. DevnetError if the relay is gone."""
        return await set_links(self.plan.directory)

    async def link(self, one: int, other: int) -> None:
        """Connect two nodes: make a link, or restore theirs."""
        async with self._turn():
            await self._revive_relay()
            await self._connect(((min(one, other), max(one, other)),))

    async def cut(self, one: int, other: int) -> None:
        """Cut the link of two nodes. DevnetError if they have none."""
        async with self._turn():
            await self._revive_relay()
            link = wiring.find(await self.links(), one, other)
            await self._wire([msgspec.structs.replace(link, cut=True)])

    async def partition(self, groups: Iterable[Iterable[int]]) -> wiring.Groups:
        """Cut all links between groups of nodes, and restore those within each; unnamed nodes are one more group.
        Returns all groups. WrongNodesError if they overlap or name a node that does not exist."""
        whole = wiring.complete(groups, self.plan.count)
        async with self._turn():
            await self._revive_relay()
            before = await self.links()
            await self._change(before, wiring.partition(before, whole))
        return whole

    async def heal(self) -> bool:
        """Restore all links and remove all lag; False if there was nothing to do. Paused or killed nodes stay so."""
        async with self._turn():
            await self._revive_relay()
            before = await self.links()
            after = wiring.heal(before)
            await self._change(before, after)
        return after != before

    async def shape(self, quality: Quality, pairs: Sequence[tuple[int, int]] | None = None) -> None:
        """Give all links a quality, or only those from one node to another. WrongNodesError if it is out of range."""
        for index in (index for pair in pairs or () for index in pair):
            wiring.check_index(index, self.plan.count)
        async with self._turn():
            await self._revive_relay()
            await self._wire(wiring.shape(await self.links(), quality, pairs))

    async def lag(self, lag_ms: float, jitter_ms: float = 0.0, between: tuple[int, int] | None = None) -> None:
        """Delay all links, or that of two nodes, in both directions: `shape` for programs of version 0.1."""
        await self.shape(Quality(lag_ms, jitter_ms), None if between is None else (between, between[::-1]))

    # --- mining

    async def mine(self, indexes: Sequence[int] | None = None) -> None:
        """Let nodes mine, each to its own key; by default all running nodes."""
        awake = [node.index for node in self.nodes if node.is_awake]
        for index in awake if indexes is None else indexes:
            await self.nodes[index].client.call("setmining", node_address(self.plan.spec, index))
            self._record_node(index, mines=True)

    async def rest(self) -> None:
        """Stop all mining."""
        for node in self.nodes:
            self._record_node(node.index, mines=False)
        await asyncio.gather(*(node.client.call("setmining", None) for node in self.nodes if node.is_awake))

    # --- faults

    async def kill(self, index: int) -> None:
        """Kill one node, as a power cut would. DevnetError if it does not run."""
        async with self._turn():
            node = self._running(index)
            await node.close()
            self._record_node(index, absent="killed")
            node.process.kill()
            await node.process.wait(KILL_TIMEOUT_S)

    async def pause(self, index: int) -> None:
        """Pause one node; its connections stay open. DevnetError if it does not run."""
        async with self._turn():
            node = self._running(index)
            await self._revive_relay()  # only the relay can resume the node if the devnet's owner is killed
            await node.process.pause()

    async def resume(self, index: int) -> None:
        """Resume a paused node. DevnetError if it does not run."""
        async with self._turn():
            self._running(index).process.resume()

    async def restart(self, index: int) -> None:
        """Restart a node on its old data, ports and links, mining if it did; one that still runs is stopped cleanly
        first."""
        async with self._turn():
            node = self._node(index)
            await node.close()
            self._record_node(index, absent="restarting")
            await node.process.stop()
            await self._revive_relay()
            await self._start_again(node)
            links = [link for link in await self.links() if index in link.nodes]
            await self._dial(link for link in links if link.other == index)
            await self._nudge(link for link in links if link.one == index)
            if node.record.mines:
                await self.mine([index])

    async def _start_again(self, node: DevnetNode) -> None:
        """Start a node that has ended, on its old ports."""
        ports = [each.rpartition(":")[2] or "0" for each in (node.p2p, node.api, node.stratum)]
        node.process = self._spawn(node.index, *ports)
        await node.process.ready()

    # --- the parts

    def _node(self, index: int) -> DevnetNode:
        wiring.check_index(index, self.plan.count)
        return self.nodes[index]

    def _running(self, index: int) -> DevnetNode:
        node = self._node(index)
        if not node.process.is_running:
            raise DevnetError(f"node{index} does not run; `restart` starts it")
        return node

    def _spawn(self, index: int, p2p_port: str, api_port: str, stratum_port: str) -> NodeProcess:
        plan = self.plan
        options = [
            *("--connect-only", "--allow-slow"),
            *("--listen", "127.0.0.1", "--p2p-port", p2p_port),
            *("--api-port", api_port, "--stratum-port", stratum_port),
            *("--threads", str(plan.threads)),
            *plan.options,
        ]
        with self._open_parent_pipe() as pipe:
            datadir, program = plan.directory / _node_directory(index), plan.programs.get(index)
            process = NodeProcess.start(datadir, plan.network, options, pipe, program)
        self._record_node(index, process=process.identity, log_start=process.log.start, absent=None)
        return process

    def _record_node(self, index: int, **changes: object) -> NodeRecord:
        """Record what has changed about a node."""
        record = change_record(self.plan.directory, lambda record: record.with_node(index, **changes)).nodes[index]
        if index < len(self.nodes):
            self.nodes[index].record = record
        return record

    def _start_relay(self) -> RelayProcess:
        with self._open_parent_pipe() as pipe:
            relay = self._relay = RelayProcess.start(self.plan.directory, pipe, self._ports.descriptors)
        change_record(self.plan.directory, lambda record: msgspec.structs.replace(record, relay=relay.identity))
        return relay

    @contextmanager
    def _open_parent_pipe(self) -> Iterator[int]:
        """The pipe with which the process ends that the devnet belongs to, wherever that runs."""
        try:
            pipe = open_parent_pipe(self.plan.directory / PARENT_PIPE)
        except FileNotFoundError:
            yield DETACHED
            return
        try:
            yield pipe
        finally:
            os.close(pipe)

    def _find_relay(self) -> RelayProcess | None:
        """The running relay: another shell may have started a new one."""
        if self._relay is None or not self._relay.is_running:
            self._relay = find_relay(self.plan.directory, self.record.relay)
        return self._relay

    async def _revive_relay(self) -> None:
        """If the relay is gone, start another on its ports, with the links as they were."""
        if self._find_relay() is not None:
            return
        await self._start_relay().ready(self.plan.directory)
        await set_links(self.plan.directory, self.record.links)

    async def _wire(self, links: Iterable[Link]) -> list[Link]:
        """Set links on the relay; returns all links."""
        after = await set_links(self.plan.directory, links)
        change_record(self.plan.directory, lambda record: msgspec.structs.replace(record, links=after))
        return after

    async def _connect(self, pairs: Links) -> None:
        """Make or restore links, and let the nodes dial them."""
        there = {link.nodes: link for link in await self.links()}
        wanted = [there.get(pair) or Link(*pair, target=self.nodes[pair[0]].p2p) for pair in pairs]
        after = await self._wire(msgspec.structs.replace(link, cut=False) for link in wanted)
        await self._dial(link for link in after if link.nodes in pairs)
        await self._nudge(there[pair] for pair in pairs if pair in there)

    async def _change(self, before: Sequence[Link], after: Sequence[Link]) -> None:
        """Change links, and let the nodes dial those that are no longer cut at once."""
        await self._wire(after)
        await self._nudge(link for link, was in zip(after, before, strict=True) if was.cut and not link.cut)

    async def _dial(self, links: Iterable[Link]) -> None:
        """Make nodes keep connections over these links."""
        for link in links:
            await _unless(ALREADY_ADDED, self.nodes[link.other].client.call("addnode", link.dialled, "add"))

    async def _nudge(self, links: Iterable[Link]) -> None:
        """Make nodes dial these links now: by themselves they wait longer after each failure, up to half a minute."""
        for index in dict.fromkeys(link.other for link in links):
            node = self.nodes[index]
            if not node.is_awake:
                continue
            try:
                async with asyncio.timeout(NUDGE_TIMEOUT_S):
                    if (await node.client.connections()).networkactive:
                        await node.client.call("setnetworkactive", True)
            except (ClientError, TimeoutError):
                continue

    async def _stop_all(self, processes: Sequence[NodeProcess]) -> None:
        await asyncio.gather(*(process.stop() for process in processes))
        if self._relay is not None:
            await self._relay.stop()
        if self._parent_pipe is not None:
            self._parent_pipe.close()
            self._parent_pipe = None
        change_record(self.plan.directory, stopped)


def _node_directory(index: int) -> str:
    return f"node{index}"


async def _unless(code: int, call: Awaitable[object]) -> None:
    """Make a call; the given error code means that it was not needed."""
    try:
        await call
    except RefusedError as error:
        if error.code != code:
            raise
