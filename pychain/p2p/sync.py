"""Sync: headers first from one peer (`header_sync`), then blocks from all peers in parallel, in a window that moves
with the chain.

The manager tracks peers and requests; `targets` chooses the branch to fetch. When a peer stalls, its blocks are
requested from others; a peer that keeps stalling is disconnected.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Mapping

from pychain.base.rate import TokenBucket
from pychain.base.rolling import RollingSet
from pychain.base.time import Now, earliest
from pychain.ledger.ledger import Ledger
from pychain.p2p import limits
from pychain.p2p.header_states import HeaderState
from pychain.p2p.header_sync import HeaderCheck, HeaderSync
from pychain.p2p.manager import Manager
from pychain.p2p.messages import GoodbyeCode, Kind, Want
from pychain.p2p.peer import Peer
from pychain.p2p.sources import Ranking, Source
from pychain.p2p.targets import Targets
from pychain.p2p.timers import Timers
from pychain.p2p.wire import Wire

_WINDOW = 2 * limits.SYNC_BLOCKS_MAX
"""Blocks planned ahead: enough that some are left to request while the maximum is in flight."""
_REMEMBERED_WHOLE = 64
_MAX_PASSED_OVER = 8
"""The search ends after this many planned blocks that no peer with room has."""


_MAX_ASKED_TOO = 8
"""Peers that are asked for a late block at the same time: each may send all of it."""


class SyncManager(Manager):
    """Decides which headers and blocks to request from which peer."""

    def __init__(
        self, wire: Wire, view: Ledger, spacing_s: int, max_block_bytes: int, on_synced: Callable[[Now], None]
    ) -> None:
        """`spacing_s`: seconds between blocks, which decide how long a peer has to deliver one. `on_synced` is called
        when the node is no longer behind, which can happen without a new tip."""
        self._on_synced = on_synced
        self._was_behind = False
        self._wire = wire
        self._view = view
        self._timeout_ns = limits.block_timeout_ns(spacing_s)
        self._patience_ns = limits.tip_patience_ns(spacing_s)
        self._peers: dict[int, Source] = {}
        self._busy: dict[int, Source] = {}
        """Peers with pending requests, now or before the last poll."""
        self._lacking: dict[int, Source] = {}
        """Peers that do not have some block."""
        self._headers = HeaderSync(wire, view, self._peers, self._busy)
        self._targets = Targets(view, self._peers, self._timeout_ns)
        self._hashes_allowed = TokenBucket(limits.WANT_BLOCKS_PACE, 0)
        self._rounds_allowed = TokenBucket(limits.WANT_MESSAGES_PACE, 0)
        self._allowed_ns: int | None = None
        """When there is a token for the next round of requests; None while there is one."""
        self._asked: dict[bytes, int] = {}
        self._patience: Timers[bytes] = Timers()
        """When another peer is asked for a new block too."""
        self._earlier: dict[bytes, list[Source]] = {}
        """New blocks that further peers were asked for -> those who were asked before, and may still deliver."""
        self._plan: list[bytes] = []
        """Missing blocks that are not requested yet, highest first, as of the last look at the chain."""
        self._plan_is_stale = True
        self._competing: dict[bytes, None] = {}
        """Blocks of competing branches, which may become the best one."""
        self._only_whole: RollingSet[bytes] = RollingSet(_REMEMBERED_WHOLE)
        """Blocks whose compact form did not help."""
        self._usual_size = max_block_bytes
        """Moving average of block sizes; starts with the maximum."""

    # --- peers

    def peer_ready(self, peer: Peer, now: Now) -> None:
        hello = peer.hello
        assert hello is not None
        claimed = self._view.claimed_weight(int.from_bytes(hello.tip_work, "big"), hello.tip_height)
        self._peers[peer.peer_id] = Source(peer, claimed)
        self._headers.reconsider()
        self.look()

    def peer_closed(self, peer: Peer, now: Now) -> None:
        """Release this peer's requests: the next poll asks others."""
        gone = self._peers.pop(peer.peer_id, None)
        self._busy.pop(peer.peer_id, None)
        self._lacking.pop(peer.peer_id, None)
        if gone is not None:
            for block_hash in gone.in_flight:
                if self._asked.get(block_hash) == peer.peer_id:
                    del self._asked[block_hash]
                elif block_hash in self._earlier:
                    self._earlier[block_hash].remove(gone)
            self.replan()

    def look(self) -> None:
        """Decide about requests at the end of this turn, because something relevant has changed."""
        self.wake(0)

    # --- headers

    def ask_headers(self, peer_id: int, now: Now) -> None:
        """Ask a peer for headers, because it announced something that does not connect to ours."""
        source = self._peers.get(peer_id)
        if source is not None:
            self._headers.ask(source, now)
            self.look()

    def best_announced(self, peer_id: int) -> bool:
        """A peer announced our best header; False where that may lead to requests, and is to be checked as other
        headers are. Most announcements are of this kind, since one peer brings a block and the others tell of it too.
        """
        source = self._peers.get(peer_id)
        if source is None or source.headers is not HeaderState.IDLE or self._competing:
            return False
        if not self._view.is_complete() and (source.lacks or not self._is_last_coming()):
            return False
        source.best, source.other = self._view.best_header(), None
        source.claimed_weight = max(source.claimed_weight, self._view.best_header_weight())
        return True

    def _is_last_coming(self) -> bool:
        """Whether at most one block is missing, and that one is requested."""
        missing = self._view.missing_blocks(2)
        return len(missing) < 2 and (not missing or missing[0] in self._asked) and not self._view.damaged_blocks()

    def headers_answered(self, peer_id: int) -> bool:
        """A headers message that may be an answer came; True if one was pending. `headers_checked` must follow."""
        source = self._peers.get(peer_id)
        return source is not None and self._headers.answered(source)

    def headers_checked(self, peer_id: int, result: HeaderCheck, now: Now) -> None:
        """A peer's headers have been checked."""
        source = self._peers.get(peer_id)
        if source is None:
            return
        self._headers.checked(source, result, now)
        if result.last is not None:
            source.lacks.clear()
            self.replan()
        self.look()

    # --- blocks

    def fetch(self, hashes: Iterable[bytes]) -> None:
        """Fetch these blocks too, although they do not lead to the best header."""
        self.look()
        for block_hash in hashes:
            self._competing[block_hash] = None
            if len(self._competing) > limits.SYNC_BLOCKS_A_PEER:
                del self._competing[next(iter(self._competing))]

    def was_asked(self, block_hash: bytes, peer_id: int) -> bool:
        """Whether a request for this block to this peer is pending, or has timed out without an answer."""
        source = self._peers.get(peer_id)
        return source is not None and (block_hash in source.in_flight or block_hash in source.late)

    def block_arrived(self, block_hash: bytes, size: int, peer_id: int) -> None:
        """A body came in: it is not requested while it is verified."""
        source = self._peers.get(peer_id)
        if source is not None and block_hash in source.in_flight:  # only blocks that this peer was asked for count
            self._usual_size += (size - self._usual_size) // 8
            source.delivered()
        elif source is not None:
            source.late.pop(block_hash, None)
        self._release(block_hash)
        self.look()

    def fetch_whole(self, block_hash: bytes, stalled: Iterable[int] = ()) -> None:
        """The compact form of this block did not help: request the whole block, from peers that did not stall if there
        are any."""
        for peer_id in stalled:
            source = self._peers.get(peer_id)
            if source is not None:
                source.stalls += 1
        self._only_whole.update((block_hash,))
        self._release(block_hash)
        self.replan()

    def blocks_missing(self, peer_id: int, hashes: Iterable[bytes]) -> None:
        """A peer does not have these blocks after all, or sent a wrong body: ask others."""
        source = self._peers.get(peer_id)
        if source is None:
            return
        for block_hash in hashes:
            if block_hash in source.in_flight or self._view.is_missing(block_hash):
                source.lacks_block(block_hash)
                self._lacking[peer_id] = source
            if block_hash in source.in_flight:
                self._release(block_hash)
        self.replan()

    def best_header_of(self, peer_id: int) -> bytes | None:
        """The heaviest known header that a peer has shown. Returns None if it has shown none."""
        source = self._peers.get(peer_id)
        return None if source is None else source.best

    @property
    def in_flight(self) -> int:
        """Number of pending block requests."""
        return len(self._asked)

    def warnings(self) -> list[str]:
        """Returns a line while the blocks of the heaviest known branch do not come."""
        return self._targets.warnings()

    def replan(self) -> None:
        """Drop the plan and look at the chain again, because other blocks may be needed."""
        self._plan.clear()
        self._plan_is_stale = True
        self._targets.reconsider()
        self._headers.reconsider()
        self.look()

    # --- time

    def poll(self, now: Now) -> None:
        """Give up requests that are overdue, then request what is needed next."""
        for peer_id, source in list(self._busy.items()) if self._busy else ():
            self._check_overdue(source, now)
            if not source.is_busy:
                self._busy.pop(peer_id, None)
        for peer_id, source in list(self._lacking.items()) if self._lacking else ():
            self._check_lacks(peer_id, source, now)
        if self._patience.live:
            self._ask_others(now)
        self._headers.send_delayed(now)
        self._headers.ask_best(now)
        self._update_target(now)
        self._ask_for_blocks(now)

    def _update_target(self, now: Now) -> None:
        before = self._targets.target
        self._targets.update(now)
        if self._targets.target is not before:
            self._plan.clear()
            self._plan_is_stale = True
        if self._targets.is_stalled:
            self._headers.ask_unknown(now)
        was_behind, self._was_behind = self._was_behind, self._view.is_behind()
        if was_behind and not self._was_behind:
            self._on_synced(now)

    def deadline(self) -> int | None:
        """When the first answer is overdue, or a peer may be asked again for blocks that it did not have."""
        due_ns = earliest(self._headers.deadline(), self._targets.deadline(), self._allowed_ns)
        if self._patience.live:
            due_ns = earliest(due_ns, self._patience.deadline())
        for source in self._busy.values():
            due_ns = earliest(due_ns, source.headers_due_ns, source.due_ns(self._timeout_ns))
        for source in self._lacking.values():
            due_ns = earliest(due_ns, source.asked_again_ns)
        return due_ns

    def _ask_others(self, now: Now) -> None:
        """New blocks that do not come soon are requested from another peer as well; and if neither of them is sending,
        from many at a time, so that a crowd that announces first and never serves delays them little."""
        for block_hash in self._patience.due(now.mono_ns):
            if block_hash not in self._asked:
                continue
            earlier = self._earlier.setdefault(block_hash, [])
            asked = [*earlier, self._peers[self._asked[block_hash]]]
            sending = [source for source in asked if source.is_sending()]
            if sending and earlier:
                self._patience.set(block_hash, now.mono_ns + self._patience_ns)
                continue
            able = [source for source in self._peers.values() if self._can_give(source, block_hash)]
            able.sort(key=lambda source: source.rank)
            batches: dict[int, list[bytes]] = {}
            for source in able[: _MAX_ASKED_TOO if earlier else 1]:
                earlier.append(self._peers[self._asked[block_hash]])
                self._assign(source, block_hash, batches, now)
            self._send_wants(batches)
            if not batches:
                self._patience.set(block_hash, now.mono_ns + self._patience_ns)

    def _check_lacks(self, peer_id: int, source: Source, now: Now) -> None:
        if source.asked_again_ns is None:
            source.asked_again_ns = now.mono_ns + limits.LACKS_NS
        elif now.mono_ns >= source.asked_again_ns:
            del self._lacking[peer_id]
            source.asked_again_ns = None
            source.lacks.clear()
            self.replan()

    def _check_overdue(self, source: Source, now: Now) -> None:
        self._headers.overdue(source, now)
        overdue = source.take_overdue(now.mono_ns, self._timeout_ns)
        if overdue:
            self._only_whole.update(overdue)
            for block_hash in overdue:
                self._release(block_hash)
            self.replan()
            if source.stalls >= limits.SYNC_STALLS_MAX:
                seconds = limits.SYNC_STALLS_MAX * self._timeout_ns // 10**9
                text = f"no block came within {seconds} s of being asked for"
                self._wire.hang_up(source.peer.peer_id, GoodbyeCode.TIMEOUT, text)

    def _ask_for_blocks(self, now: Now) -> None:
        self._allowed_ns = None
        if self._view.is_complete() and not self._competing:
            return
        apart = (*self._competing, *self._view.damaged_blocks(), *self._targets.probes)
        if not (apart or self._plan or self._plan_is_stale):  # all is requested
            return
        if self._view.is_congested() or not any(source.has_room for source in self._peers.values()):
            return
        if self._hashes_allowed.available(now.mono_ns) < 1:
            self._allowed_ns = self._hashes_allowed.next_token_ns(now.mono_ns)
            return
        if self._rounds_allowed.available(now.mono_ns) < 1:
            self._allowed_ns = self._rounds_allowed.next_token_ns(now.mono_ns)
        batches: dict[int, list[bytes]] = {}
        if apart:
            self._ask_apart(apart, batches, now)
        room = max(limits.SYNC_BLOCKS_MIN, limits.SYNC_BYTES_IN_FLIGHT // max(1, self._usual_size))
        room = min(room, limits.SYNC_BLOCKS_MAX) - len(self._asked)
        if room > 0:
            self._ask_for_planned(room, batches, now)
        if batches:
            self._rounds_allowed.take(1, now.mono_ns)
            self._hashes_allowed.spend(sum(map(len, batches.values())), now.mono_ns)
        self._send_wants(batches)

    def _send_wants(self, batches: Mapping[int, list[bytes]]) -> None:
        for peer_id, hashes in batches.items():
            is_compact = len(hashes) == 1 and hashes[0] not in self._only_whole and self._view.is_next(hashes[0])
            self._wire.send(peer_id, Want(Kind.COMPACT_BLOCK if is_compact else Kind.BLOCK, tuple(hashes)))

    def _ask_apart(self, hashes: Iterable[bytes], batches: dict[int, list[bytes]], now: Now) -> None:
        """Request blocks that do not lead to the target."""
        for block_hash in hashes:
            if self._is_wanted(block_hash):
                able = [source for source in self._peers.values() if self._can_give(source, block_hash)]
                if not able:
                    continue
                self._assign(min(able, key=lambda source: source.rank), block_hash, batches, now)
            self._competing.pop(block_hash, None)

    def _ask_for_planned(self, room: int, batches: dict[int, list[bytes]], now: Now) -> None:
        """Go through the plan from the lowest block, and request each from the best peer that has it."""
        ranked: Ranking | None = None
        passed_over: list[bytes] = []
        for block_hash in self._planned():
            if ranked is None:
                ranked = Ranking(self._reaching(self._view.height(block_hash)))
            source = ranked.take(block_hash, self._view.height(block_hash))
            if source is None:
                passed_over.append(block_hash)
            else:
                self._assign(source, block_hash, batches, now)
                ranked.put(source)
                room -= 1
            if room == 0 or not ranked or len(passed_over) == _MAX_PASSED_OVER:
                break
        self._plan.extend(reversed(passed_over))

    def _reaching(self, height: int) -> list[tuple[Source, int]]:
        """The sources with room that have the target's chain up to a height or further, and how far."""
        reaches: dict[bytes, int] = {}  # most have the same tip
        able = []
        for source in self._peers.values():
            reach = 0
            for tip in source.tips:
                if tip not in reaches:
                    reaches[tip] = self._view.reach(tip, self._targets.target)
                reach = max(reach, reaches[tip])
            if reach >= height and source.has_room and not (source.in_flight and self._allowed_ns is not None):
                able.append((source, reach))
        return able

    def _planned(self) -> Iterator[bytes]:
        """Take the wanted blocks out of the plan, lowest first. Where it is used up, plan the next window, but only
        once: another look in this turn would find the same."""
        has_looked = False
        while True:
            while self._plan:
                block_hash = self._plan.pop()
                if self._is_wanted(block_hash):
                    yield block_hash
            if has_looked or not self._plan_is_stale:
                return
            self._look_ahead()
            has_looked = True

    def _look_ahead(self) -> None:
        """Plan the next window."""
        target = self._targets.target
        window = self._view.missing_blocks(_WINDOW, target)
        self._plan = list(reversed(window))
        self._plan_is_stale = not window or window[-1] != (self._view.best_header() if target is None else target.hash)

    def _is_wanted(self, block_hash: bytes) -> bool:
        return block_hash not in self._asked and self._view.is_missing(block_hash)

    def _can_give(self, source: Source, block_hash: bytes) -> bool:
        has_it = any(self._view.is_on_chain(block_hash, tip) for tip in source.tips)
        return has_it and source.has_room and source.may_have(block_hash)

    def _assign(self, source: Source, block_hash: bytes, batches: dict[int, list[bytes]], now: Now) -> None:
        """Put a block into the next request to this peer."""
        source.asked(block_hash, now.mono_ns)
        self._busy[source.peer.peer_id] = source
        self._asked[block_hash] = source.peer.peer_id
        batches.setdefault(source.peer.peer_id, []).append(block_hash)
        if not self._view.is_behind():
            self._patience.set(block_hash, now.mono_ns + self._patience_ns)

    def _release(self, block_hash: bytes) -> None:
        """Drop the pending request for this block."""
        peer_id = self._asked.pop(block_hash, None)
        if peer_id is not None:
            self._peers[peer_id].in_flight.pop(block_hash, None)
        for source in self._earlier.pop(block_hash, ()):
            source.in_flight.pop(block_hash, None)
        self._patience.cancel(block_hash)
