"""Serving: answering the requests of peers, in order, no faster than they read."""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Iterable, Mapping, Sequence
from itertools import islice, takewhile
from typing import Final

from pychain.base.time import Now
from pychain.chain.block import Block
from pychain.ledger.jobs import ReadBlocks
from pychain.ledger.ledger import Ledger
from pychain.ledger.tree import Entry
from pychain.p2p import limits
from pychain.p2p.manager import Handler, Manager
from pychain.p2p.messages import Block as BlockMessage
from pychain.p2p.messages import (
    CompactBlock,
    Fields,
    GetHeaders,
    GoodbyeCode,
    Headers,
    Kind,
    Missing,
    Want,
    batched_transactions,
)
from pychain.p2p.peer import Peer
from pychain.p2p.peers import Peers
from pychain.p2p.transfer_announcer import TransferAnnouncer

READ_BYTES = 512 * 1024
READ_BLOCKS = 64
"""Read from disk for one peer at once: small blocks share a job, a large one has its own."""
MAX_READS = 4
"""Pending reads for all peers: each holds a block of the largest size at most, beside small ones."""
MAX_QUEUED_BLOCKS = 2 * limits.MAX_INV
"""Blocks queued per peer; further requests are answered with `missing`."""
BLOCKS_A_TURN = 128
"""Small blocks sent to one peer in one turn, about a millisecond; large ones fill its send queue earlier. The next are
sent when it has drained some."""


STALLED_BYTES = 64 * 1024
"""A peer that takes nothing is left alone while it holds less memory than this."""
_TRANSACTION: Final = Kind.TRANSACTION


class Serving(Manager):
    """Answers `want` and `get_headers`. Blocks are sent one by one as the peer drains those before, and all peers share
    the memory that this takes."""

    talks = frozenset((Want, GetHeaders))

    def __init__(
        self,
        ledger: Ledger,
        peers: Peers,
        compact: Callable[[Block], CompactBlock],
        pushed: Callable[[bytes], Block | None],
        announcer: TransferAnnouncer,
    ) -> None:
        """compact: makes the compact form of a block. pushed: a block that was pushed lately, by its hash: peers may
        ask for it before it is verified here."""
        self._tree = ledger.tree
        self._bodies = ledger.bodies
        self._pending = ledger.mempool.by_txid
        self._outbox = ledger.outbox
        self._compact = compact
        self._pushed = pushed
        self._announcer = announcer
        self._peers = peers
        self._queues: dict[int, deque[bytes]] = {}
        self._headers: dict[int, GetHeaders] = {}
        """The last unanswered request of each peer for headers."""
        self._reads: dict[int, int] = {}
        """Pending reads: job -> peer. A peer has one at a time."""
        self._reading: dict[int, None] = {}
        self._held: dict[int, None] = {}
        """Peers whose blocks wait for room in the shared memory."""
        self._served: dict[int, int] = {}
        """Bytes of blocks that each peer got since room became short: who got least is served next."""
        self._taken: dict[int, int] = {}
        """Bytes that each peer had taken when room was last short."""
        self._check_ns: int | None = None
        """When to look again for peers that take nothing, while others wait."""

    def handlers(self) -> Mapping[type[Fields], Handler]:
        return {Want: self._on_want, GetHeaders: self._on_get_headers}

    def peer_closed(self, peer: Peer, now: Now) -> None:
        peer_id = peer.peer_id
        self._queues.pop(peer_id, None)
        self._headers.pop(peer_id, None)
        self._reading.pop(peer_id, None)
        self._held.pop(peer_id, None)
        self._served.pop(peer_id, None)
        self._resume_held()

    def _on_want(self, peer: Peer, want: Want, now: Now) -> None:
        if want.kind is _TRANSACTION:
            self._serve_transactions(peer, want.hashes, now)
            return
        if peer.header_gap and want.hashes and (last := self._tree.get(want.hashes[-1])) is not None:
            peer.has_header_at(last.height)
        if want.kind is Kind.BLOCK:
            self._serve_blocks(peer.peer_id, tuple(dict.fromkeys(want.hashes)))
        else:
            self._serve_compact(peer, want.hashes)

    def _serve_compact(self, peer: Peer, hashes: Sequence[bytes]) -> None:
        """Send recent blocks in their compact form, and others whole."""
        for block_hash in hashes:
            block = self._bodies.recent(block_hash)
            if block is None or self._peers.is_paused(peer):
                self._serve_blocks(peer.peer_id, (block_hash,))
            else:
                self._peers.send(peer.peer_id, self._compact(block))

    def _serve_blocks(self, peer_id: int, hashes: Sequence[bytes]) -> None:
        queue = self._queues.setdefault(peer_id, deque())
        room = MAX_QUEUED_BLOCKS - len(queue)
        queue.extend(hashes[:room])
        if hashes[room:]:
            self._peers.send(peer_id, Missing(Kind.BLOCK, tuple(hashes[room:])))
        self.resume(peer_id)

    def _on_get_headers(self, peer: Peer, request: GetHeaders, now: Now) -> None:
        self._headers[peer.peer_id] = request
        self._send_headers(peer)

    def _send_headers(self, peer: Peer) -> None:
        """Answer the last request for headers once the peer reads: those of our chain after the first hash of the
        locator that is on it."""
        if peer.peer_id not in self._headers or self._peers.is_paused(peer):
            return
        request = self._headers.pop(peer.peer_id)
        tip = self._tree.tip
        fork = self._tree.fork_point(self._tree.find_locator(request.locator), tip)
        last = tip.ancestor(min(tip.height, fork.height + limits.MAX_HEADERS))
        index = self._tree.headers
        stop = self._tree.get(request.stop)
        if stop is not None and fork.height < stop.height and last.descends_from(stop):
            last = stop
        self._peers.send(peer.peer_id, Headers(tuple(map(index.raw, index.path(fork.row, last.row)))))
        if last is tip:
            peer.header_gap = 0

    def waits_for(self, peer_id: int) -> bool:
        """Whether something can be served once this peer has drained some bytes."""
        has_blocks = bool(self._queues.get(peer_id)) and peer_id not in self._reading
        return has_blocks or peer_id in self._headers or bool(self._held)

    def resume(self, peer_id: int) -> None:
        """Serve a peer, as far as it has drained earlier answers and the disk has answered, then those that wait for
        room."""
        peer = self._peers.get(peer_id)
        if peer is not None:
            self._send_headers(peer)
            self._send_blocks(peer)
        self._resume_held()

    def _resume_held(self) -> None:
        while self._held and self._has_room:
            peer_id = min(self._held, key=lambda held: self._served.get(held, 0))
            del self._held[peer_id]
            peer = self._peers.get(peer_id)
            if peer is not None:
                self._send_blocks(peer)

    @property
    def _has_room(self) -> bool:
        """Whether the memory for all peers has room for more blocks."""
        return len(self._reads) < MAX_READS and self._peers.unsent < limits.SERVING_BYTES

    def _send_blocks(self, peer: Peer) -> None:
        peer_id = peer.peer_id
        queue = self._queues.get(peer_id)
        if not queue or peer_id in self._reading:
            return
        for _ in range(BLOCKS_A_TURN):
            self._send_missing(peer_id, queue)
            if not queue or not peer.is_open or self._peers.is_paused(peer):
                return
            if not self._has_room:
                self._hold(peer_id)
                return
            entry = self._tree.get(queue[0])
            assert entry is not None
            raw = self._raw(entry)
            if raw is None:
                hashes = tuple(takewhile(self._is_on_disk, islice(queue, READ_BLOCKS)))
                job = self._outbox.new_job()
                self._reads[job] = peer_id
                self._reading[peer_id] = None
                self._outbox.emit(ReadBlocks(job, hashes, decoded=False, most_bytes=READ_BYTES))
                return
            queue.popleft()
            self._send(peer_id, raw)

    def _send(self, peer_id: int, raw: bytes) -> None:
        self._served[peer_id] = self._served.get(peer_id, 0) + len(raw)
        self._peers.send(peer_id, BlockMessage(raw))

    def _is_on_disk(self, block_hash: bytes) -> bool:
        entry = self._tree.get(block_hash)
        return entry is not None and self._has(block_hash) and self._raw(entry) is None

    def _raw(self, entry: Entry) -> bytes | None:
        """A block that need not be read from the disk."""
        pushed = self._pushed(entry.hash)
        return self._bodies.raw(entry) if pushed is None else pushed.raw

    def _send_missing(self, peer_id: int, queue: deque[bytes]) -> None:
        """Answer the next blocks in the queue that are not here with `missing`."""
        missing = []
        while queue and not self._has(queue[0]):
            missing.append(queue.popleft())
        for start in range(0, len(missing), limits.MAX_INV):
            self._peers.send(peer_id, Missing(Kind.BLOCK, tuple(missing[start : start + limits.MAX_INV])))

    def _has(self, block_hash: bytes) -> bool:
        entry = self._tree.get(block_hash)
        if entry is None or entry.invalid:
            return False
        return entry.has_body or self._pushed(block_hash) is not None

    def read(self, job: int, blocks: Sequence[Block | bytes | None]) -> bool:
        """Process the result of a read; False where the job is not one of ours."""
        peer_id = self._reads.pop(job, None)
        if peer_id is None:
            return False
        queue = self._queues.get(peer_id)
        if peer_id in self._reading and queue:
            del self._reading[peer_id]
            missing = []
            for raw in blocks:
                block_hash = queue.popleft()
                if isinstance(raw, bytes):
                    self._send(peer_id, raw)
                else:
                    missing.append(block_hash)
            if missing:
                self._peers.send(peer_id, Missing(Kind.BLOCK, tuple(missing)))
        self.resume(peer_id)
        return True

    # --- who takes nothing while others wait

    def _hold(self, peer_id: int) -> None:
        self._held[peer_id] = None
        if self._check_ns is None:
            self._served.clear()
            self.wake(0)

    def poll(self, now: Now) -> None:
        """Disconnect the peers that hold memory and take nothing, while others wait for it."""
        if not self._held:
            self._check_ns = None
            return
        if self._check_ns is not None:
            if now.mono_ns < self._check_ns:
                return
            for peer in list(self._peers.all()):
                if peer.unsent() >= STALLED_BYTES and _taken(peer) == self._taken.get(peer.peer_id):
                    text = f"{peer.unsent()} bytes wait to be read, and others wait for the memory"
                    self._peers.hang_up(peer.peer_id, GoodbyeCode.TOO_SLOW, text)
        self._taken = {peer.peer_id: _taken(peer) for peer in self._peers.all()}
        self._check_ns = now.mono_ns + limits.SERVING_STALL_NS
        self.wake(self._check_ns)

    def deadline(self) -> int | None:
        return self._check_ns

    # --- transactions

    def _serve_transactions(self, peer: Peer, txids: Iterable[bytes], now: Now) -> None:
        peer_id, is_paused = peer.peer_id, self._peers.is_paused(peer)
        missing, found = [], []
        wanted = dict.fromkeys(txids)
        self._announcer.on_requested(peer_id, len(wanted), now)
        if is_paused:  # the peer will take our `missing` for final
            self._announcer.replay(peer_id, now)
        for txid in wanted:
            pending = self._pending.get(txid)
            if pending is None or is_paused:
                missing.append(txid)
            else:
                found.append(pending.transfer.raw)
        for message in batched_transactions(found):
            self._peers.send(peer_id, message)
        if missing:
            self._peers.send(peer_id, Missing(_TRANSACTION, tuple(missing)))


def _taken(peer: Peer) -> int:
    """Bytes that have left for the peer's network."""
    return peer.sent.bytes - peer.unsent()
