"""A simulated machine with one node, its disk and its miner.

A host does in virtual time what the daemon does with sockets and threads: it feeds inputs to the node, and executes the
effects that the node returns. Slow effects are completed by a scheduled action, never during `feed`.

A "life" is the time from one start of the node to its next stop or crash. Actions that were scheduled with `later`
belong to a life, and do not run in the next one.

The miner does not hash while time passes. It draws the time of its next block from an exponential distribution, and
searches for a real nonce only when that time has come.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from dataclasses import dataclass, replace
from functools import partial
from operator import attrgetter
from types import MappingProxyType
from typing import TYPE_CHECKING, Any, Final, get_args

from msgspec import structs

from pychain import native
from pychain.base.deadlines import NEVER
from pychain.base.entropy import exponential
from pychain.base.rolling import drop_oldest
from pychain.base.time import MAX_WALL_S, NS, Now, wall_time
from pychain.chain.block import Block, decode_block
from pychain.chain.target import work_from_target
from pychain.chain.transaction import Coinbase
from pychain.consensus.rulebook import Rulebook
from pychain.ledger.memory_store import MemoryStore
from pychain.ledger.mining import REFRESH_NS
from pychain.ledger.store import DamagedBlockError, StoreError
from pychain.ledger.template import BlockTemplate
from pychain.node.config import NodeConfig
from pychain.node.effects import (
    Commit,
    Dial,
    Effect,
    HangUp,
    Publish,
    ReadBlocks,
    Reply,
    Resolve,
    SaveManifest,
    Send,
    StartMining,
    StopMining,
    Stopped,
    VerifyBlocks,
    VerifyTransfers,
)
from pychain.node.events import Event, TransferAccepted
from pychain.node.inputs import (
    Asked,
    AskedTogether,
    BlockMined,
    BlocksRead,
    BlocksVerified,
    BodyDamaged,
    BytesDrained,
    BytesReceived,
    CommitDone,
    CommitFailed,
    DialFailed,
    Input,
    NameResolved,
    PeerOpened,
    Start,
    Stop,
    Tick,
    TransfersVerified,
)
from pychain.node.node import Node
from pychain.node.requests import Answer, GetTemplate, Request
from pychain.p2p.manager import Runtime
from pychain.p2p.netaddress import NetAddress
from pychain.sim.disk import Disk
from pychain.sim.entropy import SeededEntropy
from pychain.sim.events import FULL_LOG
from pychain.sim.processor import Processor
from pychain.sim.send_acks import SendAcks

if TYPE_CHECKING:
    from pychain.sim.api import HostApi
    from pychain.sim.world import World

VERIFY_BLOCK_NS = 1_000_000
VERIFY_TRANSFER_NS = 40_000
"""The simulated duration of one signature check (libsodium does 25,000 per second)."""
EXTRA_BYTES = 32
MAX_EVENTS = 256
"""A host keeps between this many and twice as many of its node's events, and this many unclaimed answers."""
_TICK: Final = Tick()


def _event_details(event: Event) -> object:
    """Returns what the trace records of a published event: the txid of an accepted transfer, or the whole event."""
    return event.transfer.txid if type(event) is TransferAccepted else event


_TRACE_DETAILS: Mapping[type[Input] | type[Effect], Callable[[Any], object]] = MappingProxyType(
    {
        BytesReceived: attrgetter("peer"),  # the bytes are traced when they are sent
        Publish: lambda published: _event_details(published.event),
        PeerOpened: lambda opened: (opened.peer, str(opened.endpoint)),
        DialFailed: lambda failed: str(failed.endpoint),
        NameResolved: lambda resolved: resolved.name,
        Dial: lambda dial: str(dial.endpoint),
        BlocksVerified: lambda verified: verified.job,
        BlocksRead: lambda read: read.job,
        Asked: lambda asked: asked.request_id,
        Commit: lambda commit: (commit.batch.tip, len(commit.batch.accounts)),
        Reply: lambda reply: reply.request_id,
        StartMining: lambda start: (start.template.prev_hash, start.template.coinbase_amount),
        VerifyBlocks: lambda verify: {"job": verify.job, "raws": verify.raws},
        AskedTogether: lambda together: len(together.asked),
    }
)
"""What the trace records of inputs and effects that have redundant fields, or fields that MessagePack cannot encode."""
TRACED: Final[dict[type[Input] | type[Effect], tuple[str, Callable[[Any], object] | None]]] = {
    kind: (kind.__name__, _TRACE_DETAILS.get(kind)) for kind in (*get_args(Input), *get_args(Effect))
}
"""Maps each input and effect type to its name in the trace, and to a function that extracts the data to record (None to
record the whole object).
"""


class WallClock:
    """The wall clock of a simulated machine, which may be offset or frozen.

    It is read for every input but changes only once a second, so `wall_s` caches the reading until `until_ns`.
    """

    __slots__ = ("_start_s", "mocked_s", "offset_s", "until_ns", "wall_s")

    def __init__(self, start_s: Callable[[], int]) -> None:
        """start_s: returns the correct Unix time at virtual time 0."""
        self._start_s = start_s
        self.offset_s = 0
        self.mocked_s: int | None = None
        self.wall_s = 0
        """The last reading."""
        self.until_ns = 0

    def set(self, offset_s: int, mocked_s: int | None) -> None:
        """Set the machine's clock offset and the node's frozen time (None for none), and invalidate the cache."""
        self.offset_s, self.mocked_s, self.until_ns = offset_s, mocked_s, 0

    def machine_s(self, now_ns: int) -> int:
        """Returns the machine's Unix time at a virtual time, ignoring `mocked_s`."""
        return self._start_s() + now_ns // NS + self.offset_s

    def read(self, now_ns: int) -> int:
        """Returns the node's Unix time at a virtual time, and caches it until the next full second."""
        wall_s = self.machine_s(now_ns) if self.mocked_s is None else self.mocked_s
        self.wall_s = wall_s if 0 <= wall_s <= MAX_WALL_S else wall_time(wall_s)
        self.until_ns = now_ns - now_ns % NS + NS
        return self.wall_s


@dataclass(frozen=True)
class _NonceSearch:
    """The target and hash rate of one nonce search.

    Searches are compared by identity, so this is not a tuple, which would lose its identity in a compiled build.
    """

    target: int
    hash_rate: float


class Host:
    """A machine in a simulation, created by `World.add`. Its node can crash and restart, and its disk survives that."""

    def __init__(self, world: World, name: str, address: NetAddress, config: NodeConfig, hash_rate: float) -> None:
        """hash_rate: hashes per second of virtual time, or 0 for a host that cannot mine."""
        # Fewer than 30 attributes: Python gives an object with more a dictionary of its own, which is slower.
        self.name = name
        self.address = address
        self.hash_rate = hash_rate
        """Hashes per second of virtual time. Use `set_hash_rate` to change it during a search."""
        self.disk = Disk(world.heap, world.seed, name)
        """The simulated disk, with methods to inject faults."""
        self.events: list[Event] = []
        """The latest events that the node published, oldest first, across restarts.

        At least `MAX_EVENTS` are kept. To see every event, add a watcher to the world.
        """
        self.answers: dict[int, Answer] = {}
        """The latest answers to `ask` calls without a callback, by request id."""
        self.fault: str | None = None
        """The error with which the node stopped itself, or None. It is cleared by `start`."""
        self.mined = 0
        """The number of blocks that this host has found."""
        self._clock = WallClock(lambda: world.start_wall_s)
        self.started_ns = 0
        """The virtual time of the node's last start."""
        self.processor: Processor | None = None
        """The CPU model for verification. With None, jobs run in parallel and never queue."""
        self.template: BlockTemplate | None = None
        """The block template that is being mined, or None."""
        self._events_before = 0
        self._mined_ns = 0
        """The time spent mining since the last start. While mining, the time at which mining began is subtracted."""
        self._api: HostApi | None = None
        self._replies: dict[int, Callable[[Answer], None]] = {}
        """The callback for each unanswered request, by request id."""
        self._world = world
        self._config = config
        self._node: Node | None = None
        self._life = 0
        """The number of starts. `later` uses it to discard actions that were scheduled before a restart."""
        self._mining: StartMining | None = None
        self._search: _NonceSearch | None = None
        """The search whose block time is scheduled. Actions scheduled for any other object are stale."""
        self._requests = 0
        self._tick_ns = NEVER
        """The time of the next scheduled tick."""
        self._deadline: int | None = None
        """The node's next deadline, as of its last input."""
        self.drains = SendAcks(self.later, lambda peer, count: self.feed(BytesDrained(peer, count)))
        """Batches the acknowledgements (`BytesDrained`) of bytes that the node has sent."""
        self._deferred: list[Callable[[], None]] | None = None
        """The actions that are deferred while the host is paused, or None if it is not paused."""
        self._send: Callable[[int, bytes], None] = world.send
        self._effect_handlers: dict[type[Effect], Callable[[Any], None]] = {
            Dial: self._dial,
            Resolve: lambda effect: world.resolve(self, effect.name, effect.port),
            HangUp: lambda effect: world.hang_up(self, effect.peer, effect.reason),
            SaveManifest: self._save_manifest,
            Commit: self._commit,
            VerifyBlocks: self._verify_blocks,
            VerifyTransfers: self._verify_transfers,
            ReadBlocks: self._read_blocks,
            StartMining: self._start_mining,
            StopMining: self._stop_mining,
            Reply: self._deliver_reply,
            Publish: self._publish,
            Stopped: self._on_stopped,
        }

    @property
    def node(self) -> Node:
        """The running node. Raises AssertionError if the host is down."""
        assert self._node is not None, f"{self.name} is not running"
        return self._node

    @property
    def store(self) -> MemoryStore:
        """The block and account store on this host's disk. It is also available while the node is down."""
        return self.disk.store

    @property
    def rulebook(self) -> Rulebook:
        """The consensus rules that this host's node is configured with."""
        return self._config.rulebook

    @property
    def has_todays_rules(self) -> bool:
        """True if this host uses the world's rulebook, and False if it has other rules, as before an upgrade."""
        return self._config.rulebook is self._world.rulebook

    def set_rulebook(self, rulebook: Rulebook) -> None:
        """Switch to other consensus rules, as in a software upgrade. The node uses them from its next start."""
        reconfigure(self, rulebook=rulebook)

    @property
    def is_running(self) -> bool:
        """True from `start` until the node stops or crashes. A paused node counts as running."""
        return self._node is not None

    @property
    def now(self) -> Now:
        """The current monotonic and wall-clock time as the node sees it."""
        now_ns = self._world.heap.now_ns
        return Now(now_ns, self._clock.read(now_ns), self._clock.mocked_s is not None)

    @property
    def machine_s(self) -> int:
        """The machine's Unix time in seconds. It includes `clock_offset_s` and ignores `mocked_s`."""
        return self._clock.machine_s(self._world.heap.now_ns)

    @property
    def clock_offset_s(self) -> int:
        """The seconds by which this machine's wall clock is ahead of the world's.

        It can be set, and may be negative.
        """
        return self._clock.offset_s

    @clock_offset_s.setter
    def clock_offset_s(self, offset_s: int) -> None:
        self._clock.set(offset_s, self._clock.mocked_s)

    @property
    def mocked_s(self) -> int | None:
        """The Unix time at which the node's wall clock is frozen (as by `setmocktime`), or None. `start` clears it."""
        return self._clock.mocked_s

    @mocked_s.setter
    def mocked_s(self, wall_s: int | None) -> None:
        self._clock.set(self._clock.offset_s, wall_s)

    @property
    def mining_ns(self) -> int:
        """The virtual time that the node has spent mining since its last start."""
        return self._mined_ns + (0 if self.template is None else self._world.heap.now_ns)

    @property
    def events_since_start(self) -> list[Event]:
        """The entries of `events` that were published since the node's last start."""
        return self.events[self._events_before :]

    @property
    def api(self) -> HostApi:
        """The node's JSON-RPC, REST and event API, as a daemon serves it. It is created on first use."""
        if self._api is None:
            from pychain.sim.api import HostApi  # imported late, because it is slow and many runs need no API

            self._api = HostApi(self, self._world)
        return self._api

    def _dial(self, dial: Dial) -> None:
        """Execute a `Dial` effect.

        A hole-punching dial in the listener's role fails, because the other side's dial is enough here.
        """
        if dial.as_listener:
            self.later(0, lambda: self.feed(DialFailed(dial.endpoint, "the other side dials")))
        else:
            self._world.dial(self, dial.endpoint)

    def _save_manifest(self, effect: SaveManifest) -> None:
        """Keep a closed network's new manifest for the node's next start."""
        membership = self._config.membership
        assert membership is not None
        self._config = replace(self._config, membership=structs.replace(membership, manifest=effect.manifest))

    # --- start and stop

    def start(self) -> None:
        """Start the node from the data on this host's disk."""
        self._life += 1
        self.started_ns = self._world.heap.now_ns
        self._events_before = len(self.events)
        self.mocked_s = None
        self._mined_ns = 0
        self.fault = None
        self._deferred = None
        self._tick_ns = NEVER
        self.drains.clear()
        self.disk.mount()
        entropy = SeededEntropy(self._world.seed, f"{self.name}/{self._life}")
        shared = self._world.shared
        # With a CPU model, each host must pay for its own signature checks, so it does not get the shared cache.
        verified = shared.verified if self.processor is None else ()
        # The time of the next block is known in advance, so the node need not refresh its template all the time.
        # `_refresh_template` asks for it once, shortly before the block is found.
        config = replace(
            self._config,
            verified=verified,
            read_transfers=shared.read_transfers,
            codec=shared.codec,
            refreshes_template=False,
            _runtime=Runtime(self._unix_s, self._interrupt),
        )
        self._node = Node(config, self.store, entropy)
        self._world.on_node_created(self)
        self.feed(Start())
        for damage in self.store.damaged:
            self.feed(BodyDamaged(damage.block_hash))
        if config.runs_apps:
            self.api.start_apps()

    def stop(self) -> None:
        """Ask the node to shut down cleanly. It may need some virtual time to finish."""
        self.feed(Stop())

    def crash(self) -> None:
        """Simulate a power failure. Uncommitted data is lost, and all connections are reset."""
        self._node = None
        self._end_search()
        self._set_template(None)
        self._replies.clear()
        if self._api is not None:
            self._api.crash()
        self.disk.crash()
        self._world.drop_connections(self)

    @property
    def is_paused(self) -> bool:
        """True between `pause` and `resume`."""
        return self._deferred is not None

    def pause(self) -> None:
        """Freeze the process, as SIGSTOP does. Its connections stay open, and its inputs are queued until `resume`."""
        if self._deferred is None and self.is_running:
            self._deferred = []

    def resume(self) -> None:
        """Unfreeze a paused process and deliver its queued inputs."""
        held, self._deferred = self._deferred or [], None
        # The miner did not search during the pause, so its block time is drawn again.
        self.set_hash_rate(self.hash_rate)
        for action in held:
            self.later(0, action)

    def ask(self, request: Request, then: Callable[[Answer], None] | None = None) -> int:
        """Send a request to the node, and return the request id.

        then: called with the answer. If it is None, the answer is stored in `answers` under the request id.
        """
        self._requests += 1
        if then is not None:
            self._replies[self._requests] = then
        self.feed(Asked(self._requests, request))
        return self._requests

    @property
    def read_ns(self) -> int:
        """The current duration of one disk read. It is longer while the disk is slow."""
        return self.disk.takes_ns(self.disk.read_ns)

    def body(self, block_hash: bytes) -> bytes | None:
        """Read a raw block from the disk. Returns None if it is not stored.

        Raises DamagedBlockError if it is corrupt, and then also reports the damage to the node.
        """
        try:
            return self.store.body(block_hash)
        except DamagedBlockError:
            self.later(self.read_ns, lambda: self.feed(BodyDamaged(block_hash)))
            raise

    def count_padding(self, peer_id: int, count: int) -> None:
        """Add `count` bytes of block padding to the receive statistics of a peer.

        The node never reads padding. It must still count it, or it would time out a peer that is sending a large block.
        """
        for peer in self._node.queries.peers() if self._node is not None else ():
            if peer.peer_id == peer_id:
                peer.received.bytes += count
                peer.last_received_ns = self._world.heap.now_ns

    # --- names of earlier releases

    def came(self, peer_id: int, count: int) -> None:
        """The old name of `count_padding`."""
        self.count_padding(peer_id, count)

    def go_by(self, rulebook: Rulebook) -> None:
        """The old name of `set_rulebook`."""
        self.set_rulebook(rulebook)

    @property
    def events_of_life(self) -> list[Event]:
        """The old name of `events_since_start`."""
        return self.events_since_start

    # --- the loop

    def feed(self, incoming: Input) -> None:
        """Pass one input to the node, execute the resulting effects, and schedule a tick for the node's next deadline.

        The input is dropped if the host is down, and queued if it is paused.
        """
        node = self._node
        if node is None:
            return
        if self._deferred is not None:
            self._deferred.append(partial(self.feed, incoming))
            return
        world, name, clock = self._world, self.name, self._clock
        # This is the hottest path of a simulation, so `Trace.record` and `self.now` are inlined.
        log, now_ns = world.trace.log, world.heap.now_ns
        what, detail = TRACED[type(incoming)]
        log += (now_ns, name, what, incoming if detail is None else detail(incoming))
        now = Now(now_ns, clock.wall_s if now_ns < clock.until_ns else clock.read(now_ns), clock.mocked_s is not None)
        for effect in node.handle(incoming, now):
            if type(effect) is Send:  # the most common effect
                log += (now_ns, name, "Send", effect)
                self._send(effect.peer, effect.data)
            else:
                what, detail = TRACED[type(effect)]
                log += (now_ns, name, what, effect if detail is None else detail(effect))
                self._effect_handlers[type(effect)](effect)
        # An effect may have stopped the node.
        if self._node is node:
            self._deadline = deadline = node.deadline()
            if deadline is not None and deadline < self._tick_ns:
                self._tick_ns = tick_ns = deadline if deadline > now_ns else now_ns
                world.heap.call_at(tick_ns, Host._tick, self)  # `_tick` ignores a tick that was scheduled for later
        if len(log) > FULL_LOG:
            world.trace.flush()

    def _tick(self) -> None:
        """Feed a `Tick` if the node's deadline has come, and reschedule the tick if the deadline has moved."""
        heap, deadline = self._world.heap, self._deadline
        if self._tick_ns != heap.now_ns or self._node is None:
            return  # an earlier tick has superseded this one, or the host is down
        self._tick_ns = NEVER
        # A paused host queues the tick, so that the node checks its deadlines when it resumes.
        if self._deferred is not None or (deadline is not None and deadline <= heap.now_ns):
            self.feed(_TICK)
        elif deadline is not None:
            self._tick_ns = deadline
            heap.call_at(deadline, Host._tick, self)

    def _unix_s(self) -> float:
        now = self.now
        return float(now.wall_s) if now.is_mocked else now.wall_s + now.mono_ns % NS / NS

    def _interrupt(self, action: Callable[[], None]) -> None:
        def run() -> None:
            action()
            self.feed(_TICK)

        self.later(0, run)

    def later(self, delay_ns: int, action: Callable[[], None]) -> None:
        """Run an action after `delay_ns` of virtual time.

        It is dropped if the node stops first, and deferred by a pause.
        """
        heap = self._world.heap
        heap.call_at(heap.now_ns + delay_ns, self._run_scheduled, (self._life, action))

    def _run_scheduled(self, planned: tuple[int, Callable[[], None]]) -> None:
        """Run an action that `later` scheduled, unless the node has stopped or restarted since."""
        life, action = planned
        if life == self._life and self._node is not None:
            if self._deferred is None:
                action()
            else:
                self._deferred.append(action)

    # --- effects

    def _commit(self, effect: Commit) -> None:
        """Begin writing a batch, and schedule its completion. A crash in between loses or tears the batch."""
        self.store.start(effect.batch)
        duration_ns = self.disk.takes_ns(self.disk.commit_ns) + self._world._stall_ns("disk", self.name)
        self.later(duration_ns, lambda: self._finish_commit(effect.job))

    def _finish_commit(self, job: int) -> None:
        """Make the pending batch durable, and feed the node `CommitDone` or `CommitFailed`."""
        try:
            self.store.finish()
        except StoreError as error:
            self.feed(CommitFailed(job, str(error)))
            return
        self.store.advance()
        self.feed(CommitDone(job))

    def _verify_blocks(self, effect: VerifyBlocks) -> None:
        """Verify blocks, and feed the node the results after the simulated CPU time."""
        # The results are computed now, and only their delivery is delayed.
        blocks = zip(effect.raws, effect.heights, strict=True)
        results = tuple([self._world.shared.verified_block(raw, height, self.rulebook.spec) for raw, height in blocks])
        count = sum([result.count if isinstance(result, Block) else 1 for result in results])
        cost_ns = len(results) * VERIFY_BLOCK_NS + count * VERIFY_TRANSFER_NS
        if self._world.bulk is not None:
            cost_ns += len(results) * self._world.bulk.cost_ns
        self._verify(cost_ns, lambda: self.feed(BlocksVerified(effect.job, results)))

    def _verify_transfers(self, effect: VerifyTransfers) -> None:
        """Check the signatures of transfers, and feed the node the results after the simulated CPU time."""
        valid = tuple(self._world.shared.is_signed(transfer) for transfer in effect.transfers)
        self._verify(len(valid) * VERIFY_TRANSFER_NS, lambda: self.feed(TransfersVerified(effect.job, valid)))

    def _verify(self, cost_ns: int, done: Callable[[], None]) -> None:
        """Call `done` when a job of `cost_ns` CPU time has finished, including its wait for a free core."""
        now_ns = self._world.heap.now_ns
        cost_ns += self._world._stall_ns("verify", self.name)
        self.later(cost_ns if self.processor is None else self.processor.queue_job(now_ns, cost_ns), done)

    def _read_blocks(self, effect: ReadBlocks) -> None:
        """Read blocks, and feed them to the node after the simulated disk time."""
        blocks = effect.blocks(self._read_block)
        duration_ns = self.disk.takes_ns(len(blocks) * self.disk.read_ns)
        self.later(duration_ns, lambda: self.feed(BlocksRead(effect.job, blocks)))

    def _read_block(self, block_hash: bytes, decoded: bool) -> Block | bytes | None:
        """Returns a stored block, decoded or raw. Returns None if it is missing or corrupt."""
        try:
            raw = self.body(block_hash)
        except DamagedBlockError:
            return None
        return decode_block(raw) if raw is not None and decoded else raw

    def set_hash_rate(self, hash_rate: float) -> None:
        """Change the hash rate immediately, in hashes per second.

        The time of the next block is drawn again. That does not bias it, because mining is memoryless.
        """
        self.hash_rate = hash_rate
        self._search = None
        if self.template is not None and self._mining is not None:
            # Not `self._start_mining`, because a `DrivenHost` would ask its participant to change the work a second
            # time.
            Host._start_mining(self, self._mining)

    def find_block(self) -> Block | None:
        """Mine a block immediately, whatever the hash rate, and submit it. Returns None if the node is not mining."""
        if self._mining is None or self.template is None:
            return None
        self._search = None
        request = self.ask(GetTemplate(), self._on_template)
        # Selecting from a large mempool takes several turns, which need no virtual time.
        while request in self._replies and not self.is_paused and self._is_due():
            self.feed(_TICK)
        return None if self._mining is None else self._solve(self._mining)

    def _is_due(self) -> bool:
        return self._deadline is not None and self._deadline <= self._world.heap.now_ns

    def _start_mining(self, effect: StartMining) -> None:
        """Mine on a template, and draw the time at which the block is found.

        Mining is memoryless, so the time already drawn stays valid if the target and the hash rate are unchanged.
        """
        self._set_template(effect.template)
        self._mining = effect
        target, rate = effect.template.target, self.hash_rate * effect.load
        search = _NonceSearch(target, rate)
        if search == self._search:
            return
        self._search = search
        if rate:
            random = self._world.random
            wait_ns = exponential(random, int(work_from_target(target) * NS / rate))
            self.later(max(0, wait_ns - random.below(REFRESH_NS)), partial(self._refresh_template, search))
            self.later(wait_ns, partial(self._finish_search, search))

    def _refresh_template(self, search: _NonceSearch) -> None:
        """Fetch the template for the block that is about to be found, unless the search is stale.

        This runs up to `REFRESH_NS` before the block, so the template is as old as it would be in a daemon.
        """
        if search is self._search:
            self.ask(GetTemplate(), self._on_template)

    def _on_template(self, answer: Answer) -> None:
        """Switch the running search to the template in an answer to `GetTemplate`."""
        if self._mining is not None and isinstance(answer, BlockTemplate):
            self._start_mining(StartMining(answer, self._mining.recipient, self._mining.load))

    def _finish_search(self, search: _NonceSearch) -> None:
        """Produce the block of a search whose drawn time has come, unless the search is stale."""
        if search is self._search and self._mining is not None:
            self._search = None
            self._solve(self._mining)

    def _solve(self, effect: StartMining) -> Block:
        """Find a real nonce for the template, notify the watchers, submit the block to the node, and return it."""
        template = effect.template
        time = template.time_at(self.now.wall_s)
        coinbase = self._coinbase(effect)
        nonce, _ = native.search(template.header_prefix(coinbase, time), template.target, 0, 2**32)
        assert nonce is not None, "simulated networks have targets that 2^32 nonces meet"
        self.mined += 1
        block = template.block(coinbase, time, nonce)
        self._world.found(self, block)
        self._submit_mined(block)
        return block

    def _coinbase(self, effect: StartMining) -> Coinbase:
        """Build a coinbase whose extra bytes are unique to this host and block, so that no two blocks are identical."""
        extra = self.mined.to_bytes(8, "little") + native.sha256d(self.name.encode())[: EXTRA_BYTES - 8]
        return effect.template.coinbase(effect.recipient, extra)

    def _submit_mined(self, block: Block) -> None:
        self.feed(BlockMined(block.raw))

    def _stop_mining(self, _: StopMining) -> None:
        self._end_search()
        self._set_template(None)

    def _end_search(self) -> None:
        self._mining = self._search = None

    def _set_template(self, template: BlockTemplate | None) -> None:
        """Set the template that is being mined (None for none), and keep `mining_ns` up to date."""
        # While mining, `_mined_ns` holds the total minus the current time, so adding the time later gives the new
        # total.
        self._mined_ns = self.mining_ns - (0 if template is None else self._world.heap.now_ns)
        self.template = template

    def _deliver_reply(self, effect: Reply) -> None:
        """Pass an answer to the callback of its request, or store it in `answers` if there is no callback."""
        if then := self._replies.pop(effect.request_id, None):
            then(effect.answer)
        else:
            self.answers[effect.request_id] = effect.answer
            drop_oldest(self.answers, keep=MAX_EVENTS)

    def _publish(self, effect: Publish) -> None:
        """Store an event in `events`, and pass it to the world's watchers and the API's subscribers."""
        self.events.append(effect.event)
        # Old events are removed in batches, because each removal shifts the whole list.
        if len(self.events) > 2 * MAX_EVENTS:
            del self.events[:MAX_EVENTS]
            self._events_before = max(0, self._events_before - MAX_EVENTS)
        self._world.published(self, effect.event)
        if self._api is not None:
            self._api.publish(effect.event)

    def _on_stopped(self, effect: Stopped) -> None:
        """Clean up after the node has stopped itself, cleanly or with a fault."""
        self.fault = effect.fault
        self.disk.unclean_stops += effect.fault is not None
        self._node = None
        self._set_template(None)
        self._replies.clear()
        if self._api is not None:
            self._api.end()
        self._world.drop_connections(self)


def reconfigure(host: Host, **changes: Any) -> None:
    """Replace fields of a host's `NodeConfig`. The node uses them from its next start."""
    host._config = replace(host._config, **changes)
