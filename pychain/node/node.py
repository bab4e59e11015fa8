"""The node: one input at a time, a turn of the pipeline, effects out.

    input ──> the part that handles it
                 │
    headers ──> bodies ──> activation ──> transfers      the pipeline: each stage does a bounded piece of work and
                 │                                       leaves its results as outcomes
    peers, mining, requests <── outcomes                 the parts that act on outcomes, in this order
                 │
    timers ──> commit ──> answers                        the end of the turn

Data flows in this direction only, never back within a turn. `assembly` connects the parts.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

from pychain.base.deadlines import NEVER
from pychain.base.entropy import Entropy
from pychain.base.time import Now
from pychain.ledger.store import Store
from pychain.node.assembly import Parts
from pychain.node.config import NodeConfig
from pychain.node.effects import Effect, StopMining, Stopped
from pychain.node.events import Notice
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
    Moved,
    NameResolved,
    PeerClosed,
    PeerOpened,
    PortMapped,
    Start,
    Stop,
    Tick,
    TransfersVerified,
)
from pychain.p2p.messages import GoodbyeCode
from pychain.p2p.netaddress import NetAddress

MOVING = frozenset((Tick, BlocksVerified, BlocksRead, CommitDone))
"""The inputs in whose turn the tip may move. Other inputs are small requests of peers and callers, many of which can be
served in the time that it takes to connect one block."""


class Node:
    """One node of the network as a state machine: inputs in, effects out."""

    def __init__(self, config: NodeConfig, store: Store, entropy: Entropy) -> None:
        """Raises `ConfigError` where the store holds another chain."""
        self.config = config
        self._parts = parts = Parts(config, store, entropy)
        self._ledger = parts.ledger
        self.queries = parts.queries
        # What every message needs is at hand: looking it up among so many parts takes longer.
        self._protocol, self._outbox = parts.protocol, parts.outbox
        self._deadlines, self._talk_deadlines = parts.deadlines, parts.talk_deadlines
        self._turn_ns: int | None = None
        """The time of the last turn, if it left work that can be done without waiting for a result."""
        self._stopping = False
        self._stopped = False
        self._handlers = self._table()

    def _table(self) -> dict[type[Input], Callable[[Any, Now], object]]:
        """The handler of each input."""
        parts = self._parts
        return {
            Start: self._on_start,
            Stop: self._on_stop,
            PeerOpened: self._on_peer_opened,
            DialFailed: self._on_dial_failed,
            NameResolved: self._on_name_resolved,
            PortMapped: self._on_port_mapped,
            Moved: self._on_moved,
            PeerClosed: lambda i, now: parts.protocol.closed(i.peer, i.reason, now),
            BlocksVerified: self._on_blocks_verified,
            TransfersVerified: self._ledger.take,
            BlocksRead: self._on_blocks_read,
            BodyDamaged: self._on_body_damaged,
            CommitDone: self._on_commit_done,
            CommitFailed: lambda i, now: self._fail(i.reason),
            BlockMined: lambda i, now: parts.blocks.take_block(i.raw, None),
            Asked: self._on_asked,
            AskedTogether: self._on_asked_together,
        }

    # --- the contract

    def handle(self, incoming: Input, now: Now) -> list[Effect]:
        """Take one input, do a bounded piece of work, and return the effects for the runtime to carry out, in order."""
        if self._stopped:
            if isinstance(incoming, (Asked, AskedTogether)):
                for asked in (incoming,) if isinstance(incoming, Asked) else incoming.asked:
                    self._parts.requests.refuse(asked.request_id)
            return self._outbox.take()
        mono_ns = now.mono_ns
        try:
            if type(incoming) is BytesReceived:
                needs_turn = self._protocol.received(incoming.peer, incoming.data, now)
            elif type(incoming) is Tick:  # where nothing is due, a clock may have been set
                needs_turn = self._turn_ns is not None or self._talk_deadlines.next > mono_ns
            elif type(incoming) is BytesDrained:
                parts = self._parts
                parts.peers.drained(incoming.peer, incoming.count, now)
                if not parts.serving.waits_for(incoming.peer):
                    return []
                parts.serving.resume(incoming.peer)
                needs_turn = True
            else:
                self._handlers[type(incoming)](incoming, now)
                needs_turn = True
            if needs_turn or self._stopping or self._deadlines.next <= mono_ns:
                self._turn(now, type(incoming) in MOVING)
            elif self._talk_deadlines.next <= mono_ns:
                self._talk_deadlines.poll(now)
        except OSError as error:  # the disk could not read something that the node needs
            self._fail(str(error))
        return self._outbox.take()

    def deadline(self) -> int | None:
        """Monotonic ns at which the node needs a `Tick` unless another input comes first, None for never."""
        if self._stopping:
            return None
        if self._turn_ns is not None:
            return self._turn_ns
        next_ns, talk_ns = self._deadlines.next, self._talk_deadlines.next
        if talk_ns < next_ns:
            next_ns = talk_ns
        return None if next_ns == NEVER else next_ns

    def _turn(self, now: Now, moving: bool) -> None:
        parts, ledger = self._parts, self._ledger
        outcomes = ledger.outcomes
        if not self._stopping:
            checked = ledger.check_headers(now)
            if checked:
                parts.gossip.take_bodies(checked, now)
            ledger.work(now, moving=moving)
        # Submitted transfers are on the disk before their requests are answered and before peers hear of them.
        parts.tables.own.write_log()
        if outcomes:
            if outcomes.tips:
                self._update_hello()
            if outcomes.headers or outcomes.invalid or outcomes.tips:
                parts.isolation.watch()
            if outcomes.tips:
                parts.adoption.watch(now)
            parts.gossip.react(outcomes, now)
            parts.transfer_gossip.react(outcomes, now)
            if parts.bridge is not None:
                parts.bridge.on_outcomes(outcomes, now)
            parts.mining.on_outcomes(outcomes, now)
            parts.requests.on_outcomes(outcomes, now)
            ledger.on_outcomes(outcomes, now)
        if not self._stopping:
            self._deadlines.poll(now)
            self._talk_deadlines.poll(now)
        parts.tables.on_outcomes(outcomes, now)
        ledger.commit(at_once=self._stopping)
        if not self._stopping:
            parts.blocks.on_outcomes(outcomes, now)
        elif ledger.commits.idle:
            self._end(None)
        self._turn_ns = now.mono_ns if ledger.wants_turn else None

    # --- start and stop

    def _on_start(self, _: Start, now: Now) -> None:
        parts, config = self._parts, self.config
        for notice in parts.tables.load(now):
            parts.outbox.publish(Notice("warning", notice))
        self._update_hello()
        self._ledger.finality.check_best_header()
        parts.sync.look()
        parts.fees.set_floor(config.mempool.relay_fee, now)
        parts.mining.start(now)
        parts.seeds.start(now)
        parts.isolation.start(now)
        behind_relays = config.libp2p is not None and config.libp2p.connect
        if not (config.connect or behind_relays or config.seeds or len(parts.addresses)):
            text = "no peers are configured or known: add one with --connect or `pychain peers add HOST:PORT`"
            parts.outbox.publish(Notice("info", text))

    def _on_stop(self, _: Stop, now: Now) -> None:
        if self._stopping:
            return
        self._stopping = True
        self._ledger.activation.abandon()
        self._parts.outbox.emit(StopMining())
        self._part_from_peers()
        self._parts.tables.save()

    def _fail(self, reason: str) -> None:
        """Stop after a local fault that the node cannot recover from; the durable tip is intact."""
        self._parts.outbox.emit(StopMining())
        self._part_from_peers()
        self._end(reason)

    def _part_from_peers(self) -> None:
        peers = self._parts.peers
        for peer in list(peers.all()):
            peers.hang_up(peer.peer_id, GoodbyeCode.SHUTTING_DOWN, "this node is stopping")

    def _end(self, fault: str | None) -> None:
        self._stopping = self._stopped = True
        self._parts.requests.close(self._ledger.outcomes)
        self._ledger.publish_events()
        self._parts.outbox.emit(Stopped(fault))

    # --- inputs that concern several parts

    def _on_peer_opened(self, opened: PeerOpened, now: Now) -> None:
        endpoint, inbound, relays, called_back = opened.endpoint, opened.inbound, self._parts.relays, False
        if inbound and relays is not None:
            called_back = relays.punching.calls_back(endpoint.address)
            met = relays.punching.met(endpoint.address, now)
            endpoint, inbound = met or endpoint, met is None
        self._parts.protocol.opened(opened.peer, endpoint, inbound, now, called_back=called_back)
        if self._stopping:  # the connection was opened meanwhile
            self._part_from_peers()

    def _on_dial_failed(self, failed: DialFailed, now: Now) -> None:
        address, guests = failed.endpoint.address, self._parts.guests
        if self._parts.relays is not None and self._parts.relays.punching.calls_back(address):
            return
        if self._parts.isolation.is_farewell(address):
            return
        (guests if guests.is_dialling(address) else self._parts.slots).dial_failed(address, now)

    def _on_asked(self, asked: Asked, now: Now) -> None:
        if self._stopping:
            self._parts.requests.refuse(asked.request_id)
        else:
            self._parts.requests.asked(asked.request_id, asked.request, now)

    def _on_asked_together(self, together: AskedTogether, now: Now) -> None:
        for asked in together.asked:
            self._on_asked(asked, now)

    def _on_name_resolved(self, resolved: NameResolved, now: Now) -> None:
        for address in resolved.addresses:
            self._parts.addresses.add(address, now)

    def _on_port_mapped(self, mapped: PortMapped, now: Now) -> None:
        address = NetAddress(mapped.host, mapped.port) if mapped.host else None
        self._parts.external.mapped(address, mapped.port, now)

    def _on_moved(self, moved: Moved, now: Now) -> None:
        self._parts.external.new_line(now)
        if self._parts.announcer is not None:
            self._parts.announcer.set_own(moved.addresses, now)

    def _on_blocks_verified(self, verified: BlocksVerified, now: Now) -> None:
        self._ledger.take(verified, now)
        self._parts.sync.look()

    def _on_blocks_read(self, read: BlocksRead, now: Now) -> None:
        if not self._ledger.take(read, now):
            self._parts.serving.read(read.job, read.blocks)

    def _on_body_damaged(self, damaged: BodyDamaged, now: Now) -> None:
        """Fetch the body again, even if this node does not need it: other peers may request it later."""
        if self._ledger.repair(damaged.block_hash):
            self._parts.sync.look()

    def _on_commit_done(self, done: CommitDone, now: Now) -> None:
        self._parts.sync.look()
        self._ledger.take(done, now)
        self._parts.tables.on_committed()

    def _update_hello(self) -> None:
        """Update the tip in our hello to new peers."""
        tip = self._ledger.tip
        ours = self._parts.handshake.ours
        ours.tip_height = tip.height
        ours.tip_work = tip.work
