"""A simulated host: one node, its disk and its miner; it carries out the node's effects in virtual time."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass, replace
from functools import partial
from typing import TYPE_CHECKING, Any, Final

from pychain import native
from pychain.base.deadlines import NEVER
from pychain.base.entropy import exponential
from pychain.base.time import NS, Now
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
    Send,
    StartMining,
    StopMining,
    Stopped,
    VerifyBlocks,
    VerifyTransfers,
)
from pychain.node.events import Event
from pychain.node.inputs import (
    Asked,
    BlockMined,
    BlocksRead,
    BlocksVerified,
    BodyDamaged,
    BytesDrained,
    CommitDone,
    CommitFailed,
    DialFailed,
    Input,
    Start,
    Stop,
    Tick,
    TransfersVerified,
)
from pychain.node.node import Node
from pychain.node.requests import Answer, GetTemplate, Request
from pychain.p2p.netaddress import NetAddress
from pychain.sim.clock import WallClock
from pychain.sim.disk import Disk
from pychain.sim.entropy import SeededEntropy
from pychain.sim.events import FULL_LOG
from pychain.sim.processor import Processor
from pychain.sim.send_acks import Drains
from pychain.sim.traced import TRACED

if TYPE_CHECKING:
    from pychain.sim.api import HostApi
    from pychain.sim.world import World

VERIFY_BLOCK_NS = 1_000_000
VERIFY_TRANSFER_NS = 40_000
"""Modelled time of a signature check (libsodium does 25,000 a second)."""
EXTRA_BYTES = 32
MAX_EVENTS = 256
"""Events of a node that are kept, and at most as many again; so are answers."""
_TICK: Final = Tick()


@dataclass(frozen=True)
class Odds:
    """Those of one search. Not a tuple, which would lose its identity in a compiled build."""

    target: int
    hash_rate: float


class Host:
    """A machine in the simulation. It can crash and start again; its disk survives its node."""

    def __init__(self, world: World, name: str, address: NetAddress, config: NodeConfig, hash_rate: float) -> None:
        """`hash_rate` in hashes a second of virtual time, 0 for none."""
        # Fewer than 30 attributes: Python gives an object with more a dictionary of its own, which is slower.
        self.name = name
        self.address = address
        self.hash_rate = hash_rate
        self.disk = Disk(world.heap, world.seed, name)
        self.events: list[Event] = []
        """The last events that the node published, oldest first: at least `MAX_EVENTS` if there were so many. A watcher
        of the world hears all."""
        self.answers: dict[int, Answer] = {}
        """The last answers to requests for which nobody waited (see `ask`)."""
        self.fault: str | None = None
        self.mined = 0
        self._clock = WallClock(lambda: world.start_wall_s)
        self.started_ns = 0
        """When the present life began."""
        self.processor: Processor | None = None
        """What verifies; None verifies everything at once."""
        self.template: BlockTemplate | None = None
        """What is being mined, None while nothing is."""
        self._events_before = 0
        self._mined_ns = 0
        """How long this life has been mining; while it is, less the present time."""
        self._api: HostApi | None = None
        self._replies: dict[int, Callable[[Answer], None]] = {}
        self._world = world
        self._config = config
        self._node: Node | None = None
        self._life = 0
        """Counts starts: what was planned for an earlier life does not reach the next."""
        self._searched: StartMining | None = None
        self._odds: Odds | None = None
        """Those for which the next block's time is drawn. A time that was drawn for another object does not count."""
        self._requests = 0
        self._tick_ns = NEVER
        """When the next tick is planned."""
        self._deadline: int | None = None
        """The node's, after its last input."""
        self.drains = Drains(self.later, lambda peer, count: self.feed(BytesDrained(peer, count)))
        """The bytes that have left, of which the node has yet to hear."""
        self._held: list[Callable[[], None]] | None = None
        """What has happened to this machine since it was paused; None while it is not."""
        self._send: Callable[[int, bytes], None] = world.send
        self._carriers: dict[type[Effect], Callable[[Any], None]] = {
            Dial: self._dial,
            Resolve: lambda effect: world.resolve(self, effect.name, effect.port),
            HangUp: lambda effect: world.hang_up(self, effect.peer, effect.reason),
            Commit: self._commit,
            VerifyBlocks: self._verify_blocks,
            VerifyTransfers: self._verify_transfers,
            ReadBlocks: self._read_blocks,
            StartMining: self._start_mining,
            StopMining: self._stop_mining,
            Reply: self._take_reply,
            Publish: self._publish,
            Stopped: self._ended,
        }

    @property
    def node(self) -> Node:
        assert self._node is not None, f"{self.name} is not running"
        return self._node

    @property
    def store(self) -> MemoryStore:
        """The content of the disk."""
        return self.disk.store

    @property
    def rulebook(self) -> Rulebook:
        """The rules by which it judges."""
        return self._config.rulebook

    @property
    def has_todays_rules(self) -> bool:
        """Whether it judges by the rules of the world."""
        return self._config.rulebook is self._world.rulebook

    def go_by(self, rulebook: Rulebook) -> None:
        """Judge by these rules from the next start on."""
        self._config = replace(self._config, rulebook=rulebook)

    @property
    def is_running(self) -> bool:
        return self._node is not None

    @property
    def now(self) -> Now:
        """The node's clock."""
        now_ns = self._world.heap.now_ns
        return Now(now_ns, self._clock.read(now_ns))

    @property
    def machine_s(self) -> int:
        """The machine's wall clock, whatever the node's is."""
        return self._clock.machine_s(self._world.heap.now_ns)

    @property
    def clock_offset_s(self) -> int:
        """How far this machine's wall clock is ahead of the world's."""
        return self._clock.offset_s

    @clock_offset_s.setter
    def clock_offset_s(self, offset_s: int) -> None:
        self._clock.set(offset_s, self._clock.mocked_s)

    @property
    def mocked_s(self) -> int | None:
        """Where the node's wall clock stands still, until its next life."""
        return self._clock.mocked_s

    @mocked_s.setter
    def mocked_s(self, wall_s: int | None) -> None:
        self._clock.set(self._clock.offset_s, wall_s)

    @property
    def mining_ns(self) -> int:
        """How long this life has been mining."""
        return self._mined_ns + (0 if self.template is None else self._world.heap.now_ns)

    @property
    def events_of_life(self) -> list[Event]:
        """Those of `events` that the node published in its present life."""
        return self.events[self._events_before :]

    @property
    def api(self) -> HostApi:
        """The API of the node, as a daemon serves it. It serves from its first use on."""
        if self._api is None:
            from pychain.sim.api import HostApi  # a world that never asks starts sooner without

            self._api = HostApi(self, self._world)
        return self._api

    def _dial(self, dial: Dial) -> None:
        """Where both sides dial, the packets of one only open a way for the other's: here all are open."""
        if dial.as_listener:
            self.later(0, lambda: self.feed(DialFailed(dial.endpoint, "the other side dials")))
        else:
            self._world.dial(self, dial.endpoint)

    # --- life

    def start(self) -> None:
        """Start the node on what the disk holds."""
        self._life += 1
        self.started_ns = self._world.heap.now_ns
        self._events_before = len(self.events)
        self.mocked_s = None
        self._mined_ns = 0
        self.fault = None
        self._held = None
        self._tick_ns = NEVER
        self.drains.clear()
        self.disk.mount()
        entropy = SeededEntropy(self._world.seed, f"{self.name}/{self._life}")
        shared = self._world.shared
        # Where verification takes a processor's time, every host does its own.
        verified = shared.verified if self.processor is None else ()
        # The time of the next block is known here, so the one template that counts is asked for shortly before.
        config = replace(
            self._config,
            verified=verified,
            read_transfers=shared.read_transfers,
            codec=shared.codec,
            refreshes_template=False,
        )
        self._node = Node(config, self.store, entropy)
        self.feed(Start())
        for damage in self.store.damaged:
            self.feed(BodyDamaged(damage.block_hash))

    def stop(self) -> None:
        """Ask the node to end in order."""
        self.feed(Stop())

    def crash(self) -> None:
        """Cut the power: data that was not durable is lost, and connections break."""
        self._node = None
        self._end_search()
        self._mine(None)
        self._replies.clear()
        if self._api is not None:
            self._api.crash()
        self.disk.crash()
        self._world.drop_connections(self)

    @property
    def is_paused(self) -> bool:
        return self._held is not None

    def pause(self) -> None:
        """Stop the process where it is, as SIGSTOP does: its connections stay open, and what comes waits."""
        if self._held is None and self.is_running:
            self._held = []

    def resume(self) -> None:
        """Let a paused process go on with what has come. Its miner did not search meanwhile."""
        held, self._held = self._held or [], None
        self.set_hash_rate(self.hash_rate)
        for action in held:
            self.later(0, action)

    def ask(self, request: Request, then: Callable[[Answer], None] | None = None) -> int:
        """Put a request to the node; `then` is called with the answer. Without it the answer goes to `answers`, under
        the id returned."""
        self._requests += 1
        if then is not None:
            self._replies[self._requests] = then
        self.feed(Asked(self._requests, request))
        return self._requests

    @property
    def read_ns(self) -> int:
        """How long a read from the disk takes now."""
        return self.disk.takes_ns(self.disk.read_ns)

    def body(self, block_hash: bytes) -> bytes | None:
        """A stored block. DamagedBlockError if it is damaged, and then the node is told."""
        try:
            return self.store.body(block_hash)
        except DamagedBlockError:
            self.later(self.read_ns, lambda: self.feed(BodyDamaged(block_hash)))
            raise

    def came(self, peer_id: int, count: int) -> None:
        """Bytes have come that the node does not read. It counts them all the same: a peer that is sending a large
        block is not late."""
        for peer in self._node.queries.peers() if self._node is not None else ():
            if peer.peer_id == peer_id:
                peer.received.bytes += count
                peer.last_received_ns = self._world.heap.now_ns

    # --- the loop

    def feed(self, incoming: Input) -> None:
        """Hand the node one input, carry out its effects, and plan its next deadline."""
        node = self._node
        if node is None:
            return
        if self._held is not None:
            self._held.append(partial(self.feed, incoming))
            return
        world, name, clock = self._world, self.name, self._clock
        log, now_ns = world.trace.log, world.heap.now_ns
        what, detail = TRACED[type(incoming)]
        log += (now_ns, name, what, incoming if detail is None else detail(incoming))
        now = Now(now_ns, clock.wall_s if now_ns < clock.until_ns else clock.read(now_ns))
        for effect in node.handle(incoming, now):
            if type(effect) is Send:  # as most are
                log += (now_ns, name, "Send", effect)
                self._send(effect.peer, effect.data)
            else:
                what, detail = TRACED[type(effect)]
                log += (now_ns, name, what, effect if detail is None else detail(effect))
                self._carriers[type(effect)](effect)
        if self._node is node:
            self._deadline = deadline = node.deadline()
            if deadline is not None and deadline < self._tick_ns:
                self._tick_ns = tick_ns = deadline if deadline > now_ns else now_ns
                world.heap.call_at(tick_ns, Host._tick, self)  # one that is planned for later is left over
        if len(log) > FULL_LOG:
            world.trace.take_in()

    def _tick(self) -> None:
        heap, deadline = self._world.heap, self._deadline
        if self._tick_ns != heap.now_ns or self._node is None:
            return  # another one was planned for an earlier time, or the machine went down
        self._tick_ns = NEVER
        if self._held is not None or (deadline is not None and deadline <= heap.now_ns):
            self.feed(_TICK)
        elif deadline is not None:
            self._tick_ns = deadline
            heap.call_at(deadline, Host._tick, self)

    def later(self, delay_ns: int, action: Callable[[], None]) -> None:
        """Run an action after a delay, unless the host goes down before."""
        heap = self._world.heap
        heap.call_at(heap.now_ns + delay_ns, self._happen, (self._life, action))

    def _happen(self, planned: tuple[int, Callable[[], None]]) -> None:
        life, action = planned
        if life == self._life and self._node is not None:
            if self._held is None:
                action()
            else:
                self._held.append(action)

    # --- effects

    def _commit(self, effect: Commit) -> None:
        self.store.start(effect.batch)
        self.later(self.disk.takes_ns(self.disk.commit_ns), lambda: self._committed(effect.job))

    def _committed(self, job: int) -> None:
        try:
            self.store.finish()
        except StoreError as error:
            self.feed(CommitFailed(job, str(error)))
            return
        self.store.advance()
        self.feed(CommitDone(job))

    def _verify_blocks(self, effect: VerifyBlocks) -> None:
        blocks = zip(effect.raws, effect.heights, strict=True)
        results = tuple([self._world.shared.verified_block(raw, height, self.rulebook.spec) for raw, height in blocks])
        count = sum([result.count if isinstance(result, Block) else 1 for result in results])
        cost_ns = len(results) * VERIFY_BLOCK_NS + count * VERIFY_TRANSFER_NS
        if self._world.bulk is not None:
            cost_ns += len(results) * self._world.bulk.cost_ns
        self._verify(cost_ns, lambda: self.feed(BlocksVerified(effect.job, results)))

    def _verify_transfers(self, effect: VerifyTransfers) -> None:
        valid = tuple(self._world.shared.is_signed(transfer) for transfer in effect.transfers)
        self._verify(len(valid) * VERIFY_TRANSFER_NS, lambda: self.feed(TransfersVerified(effect.job, valid)))

    def _verify(self, cost_ns: int, done: Callable[[], None]) -> None:
        now_ns = self._world.heap.now_ns
        self.later(cost_ns if self.processor is None else self.processor.takes_ns(now_ns, cost_ns), done)

    def _read_blocks(self, effect: ReadBlocks) -> None:
        blocks = effect.blocks(self._block_read)
        duration_ns = self.disk.takes_ns(len(blocks) * self.disk.read_ns)
        self.later(duration_ns, lambda: self.feed(BlocksRead(effect.job, blocks)))

    def _block_read(self, block_hash: bytes, decoded: bool) -> Block | bytes | None:
        try:
            raw = self.body(block_hash)
        except DamagedBlockError:
            return None
        return decode_block(raw) if raw is not None and decoded else raw

    def set_hash_rate(self, hash_rate: float) -> None:
        """Change the hash rate at once. The time to the next block is drawn again, which is right, as a search has no
        memory."""
        self.hash_rate = hash_rate
        self._odds = None
        if self.template is not None and self._searched is not None:
            Host._start_mining(self, self._searched)

    def find_block(self) -> Block | None:
        """Let the miner find its block now, whatever its hash rate; None while it does not mine."""
        if self._searched is None or self.template is None:
            return None
        self._odds = None
        self.ask(GetTemplate(), self._take_template)
        return self._solve(self._searched)

    def _start_mining(self, effect: StartMining) -> None:
        """Search on this template. A search has no memory: where it is as hard as the one before, and as fast, the time
        drawn for that still holds."""
        self._mine(effect.template)
        self._searched = effect
        target, rate = effect.template.target, self.hash_rate
        odds = Odds(target, rate)
        if odds == self._odds:
            return
        self._odds = odds
        if rate:
            random = self._world.random
            wait_ns = exponential(random, int(work_from_target(target) * NS / rate))
            self.later(max(0, wait_ns - random.below(REFRESH_NS)), partial(self._refresh, odds))
            self.later(wait_ns, partial(self._found, odds))

    def _refresh(self, odds: Odds) -> None:
        """Ask for the template on which the block of this search will be found: up to `REFRESH_NS` earlier, as if
        the node had refreshed it all the time."""
        if odds is self._odds:
            self.ask(GetTemplate(), self._take_template)

    def _take_template(self, answer: Answer) -> None:
        if self._searched is not None and isinstance(answer, BlockTemplate):
            self._start_mining(StartMining(answer, self._searched.recipient))

    def _found(self, odds: Odds) -> None:
        """The time drawn for a search is over."""
        if odds is self._odds and self._searched is not None:
            self._odds = None
            self._solve(self._searched)

    def _solve(self, effect: StartMining) -> Block:
        """Find a real nonce, as the block must convince real nodes."""
        template = effect.template
        time = template.time_at(self.now.wall_s)
        coinbase = self._coinbase(effect)
        nonce, _ = native.search(template.header_prefix(coinbase, time), template.target, 0, 2**32)
        assert nonce is not None, "simulated networks have targets that 2^32 nonces meet"
        self.mined += 1
        block = template.block(coinbase, time, nonce)
        self._world.found(self, block)
        self._hand_in(block)
        return block

    def _coinbase(self, effect: StartMining) -> Coinbase:
        """Its extra makes every block of every host another one."""
        extra = self.mined.to_bytes(8, "little") + native.sha256d(self.name.encode())[: EXTRA_BYTES - 8]
        return effect.template.coinbase(effect.recipient, extra)

    def _hand_in(self, block: Block) -> None:
        self.feed(BlockMined(block.raw))

    def _stop_mining(self, _: StopMining) -> None:
        self._end_search()
        self._mine(None)

    def _end_search(self) -> None:
        self._searched = self._odds = None

    def _mine(self, template: BlockTemplate | None) -> None:
        """This is being mined from now on."""
        self._mined_ns = self.mining_ns - (0 if template is None else self._world.heap.now_ns)
        self.template = template

    def _take_reply(self, effect: Reply) -> None:
        if then := self._replies.pop(effect.request_id, None):
            then(effect.answer)
        else:
            self.answers[effect.request_id] = effect.answer
            if len(self.answers) > MAX_EVENTS:
                del self.answers[next(iter(self.answers))]

    def _publish(self, effect: Publish) -> None:
        self.events.append(effect.event)
        if len(self.events) > 2 * MAX_EVENTS:
            del self.events[:MAX_EVENTS]
            self._events_before = max(0, self._events_before - MAX_EVENTS)
        self._world.published(self, effect.event)
        if self._api is not None:
            self._api.publish(effect.event)

    def _ended(self, effect: Stopped) -> None:
        self.fault = effect.fault
        self._node = None
        self._mine(None)
        self._replies.clear()
        if self._api is not None:
            self._api.end()
        self._world.drop_connections(self)
