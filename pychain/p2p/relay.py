"""Relay: which peer knows which transactions and blocks, and announcing new ones to each peer once.

Blocks are announced at once, by their headers. Transactions are batched with a random delay, so that the order in which
peers hear of one says little about where it came from. It is drawn for each outbound peer and batch, and for all
inbound peers together: a monitor with many connections learns no more than with one (as in Bitcoin Core). All peers
share one list, in which each has its position, so a new transaction costs the same with one peer or a hundred. A peer
is told of no more than it can remember, until it has asked for the earlier ones.
"""

from __future__ import annotations

from collections.abc import Collection, Container, Iterable, Mapping, Sequence
from operator import itemgetter
from typing import Final, NamedTuple

from pychain.base.deadlines import NEVER
from pychain.base.entropy import WAIT_BITS, Random
from pychain.base.rolling import RollingSet
from pychain.base.time import Now
from pychain.p2p import limits
from pychain.p2p.manager import Handler, Manager
from pychain.p2p.messages import FeeFilter, Fields, Headers, Inv, Kind
from pychain.p2p.peer import Peer
from pychain.p2p.wire import Wire

_BATCHES_A_TURN: Final = 16
"""Announcements made in one turn: a few milliseconds even at full length."""
_TOLD_KEPT: Final = 256
"""Transactions that may be in the list until it is cleared of those that all peers have been told of."""
_INBOUND: Final = -1
"""Key of the timer that all inbound peers share; those of outbound peers have the numbers of the peers."""
_WAITS_AT_ONCE: Final = 64
"""Delays that are drawn together: a few kilobytes, for a dozen transactions."""
_TRANSACTION: Final = Kind.TRANSACTION
_TXID: Final = itemgetter(0)


class NewBlock(NamedTuple):
    """A block that joined our active chain."""

    block_hash: bytes
    header: bytes
    """80 bytes."""


def _announcement(blocks: Sequence[NewBlock]) -> tuple[Fields, list[bytes]]:
    """The message that tells of some blocks, and their hashes."""
    hashes = [block.block_hash for block in blocks]
    if len(blocks) > limits.MAX_ANNOUNCED_HEADERS:
        return Inv(Kind.BLOCK, (hashes[-1],)), hashes
    return Headers(tuple([block.header for block in blocks])), hashes


class _Listener:
    """One peer as a receiver of announcements."""

    __slots__ = ("bit", "blocks", "delay_ns", "fee_filter", "full_until_ns", "place", "resume_ns", "timer", "untaken")

    def __init__(self, timer: int, delay_ns: int, bit: int, place: int) -> None:
        self.timer = timer
        """The key of its timer."""
        self.delay_ns = delay_ns
        """The mean delay of what it is told."""
        self.bit = bit
        """Its bit among the holders of transactions."""
        self.fee_filter = 0
        self.blocks: RollingSet[bytes] = RollingSet(limits.KNOWN_BLOCKS)
        """Those that it has."""
        self.place = place
        """Number of the first transaction that it has not been told of."""
        self.untaken = 0
        """Transactions that it was told of and has not asked for."""
        self.resume_ns = 0
        """When it is told of more, whether it asks or not."""
        self.full_until_ns = 0
        """Until when it would forget more that it is told of."""

    def told(self, count: int, mono_ns: int) -> None:
        self.untaken = untaken = count + self.untaken if mono_ns < self.resume_ns else count
        self.resume_ns = mono_ns + limits.UNTAKEN_NS
        if untaken >= limits.MAX_UNTAKEN:
            self.full_until_ns = self.resume_ns


class _News:
    """The latest transactions, numbered, with their fees per kilobyte, oldest first: those of one account stay in the
    order of their sequences (the account's nonces)."""

    def __init__(self) -> None:
        self.first = 0
        """The number of the oldest one."""
        self._news: list[tuple[bytes, int]] = []
        self.end = 0
        """The number of the next transaction."""
        self.last = b""
        """The latest one."""

    def add(self, news: Sequence[tuple[bytes, int]]) -> None:
        """Append at least one, and drop the oldest in excess."""
        self._news += news
        self.end += len(news)
        self.last = news[-1][0]
        if len(self._news) >= 2 * limits.MAX_ANNOUNCE_QUEUE:
            self.drop(self.end - limits.MAX_ANNOUNCE_QUEUE)

    def drop(self, before: int) -> None:
        """Drop those before a number, which nobody has still to be told of."""
        if before > self.first:
            del self._news[: before - self.first]
            self.first = before

    def since(self, place: int, count: int) -> tuple[list[tuple[bytes, int]], int]:
        """Up to `count` from number `place` on, or from the oldest that is left; and the number after them."""
        if place >= self.first and self.end - place <= count:  # it keeps up
            return self._news[place - self.first :], self.end
        start = max(place, self.first, self.end - limits.MAX_ANNOUNCE_QUEUE)
        return self._news[start - self.first : start - self.first + count], min(start + count, self.end)


class RelayManager(Manager):
    """Makes the node's announcements, and filters those of peers."""

    talks = frozenset((FeeFilter,))
    polls_to_talk = True

    def __init__(
        self, wire: Wire, random: Random, pending: Container[bytes], *, hides_origins: bool = True, trickle: float = 1
    ) -> None:
        """pending: the transactions that peers can get from us. hides_origins: announce them after random delays, so
        that nobody can tell where they came from. trickle: a factor on these delays."""
        self._wire = wire
        self._random = random
        self._waits: list[int] = []
        """The next delays, last first, as `Random.waits` gives them."""
        self._pending = pending
        self._hides_origins = hides_origins
        self._trickle = trickle
        self._listeners: dict[int, _Listener] = {}
        self._holders = Holders(limits.KNOWN_TXS)
        self._news = _News()
        self._timers: dict[int, int] = {}
        """When announcements are due, by the keys of their timers: too few for a heap."""

    def handlers(self) -> Mapping[type[Fields], Handler]:
        return {FeeFilter: self.on_fee_filter}

    def peer_ready(self, peer: Peer, now: Now) -> None:
        timer, delay_ns = peer.peer_id, limits.TRICKLE_OUTBOUND_NS
        if peer.inbound:
            timer, delay_ns = _INBOUND, limits.TRICKLE_INBOUND_NS
        delay_ns = round(delay_ns * self._trickle) if self._hides_origins else limits.TRICKLE_DEV_NS
        listener = self._listeners[peer.peer_id] = _Listener(timer, delay_ns, self._holders.join(), self._news.end)
        if not peer.role.relays:
            listener.fee_filter = limits.NO_TRANSACTIONS

    def peer_closed(self, peer: Peer, now: Now) -> None:
        listener = self._listeners.pop(peer.peer_id, None)
        if listener is not None:
            self._holders.leave(listener.bit)
            self._timers.pop(peer.peer_id, None)

    def learned_blocks(self, peer_id: int, hashes: Iterable[bytes]) -> None:
        """The peer has these blocks: it sent or named them. They are not announced to it."""
        listener = self._listeners.get(peer_id)
        if listener is not None:
            listener.blocks.update(hashes)

    def learned(self, peer_id: int, txids: Collection[bytes]) -> None:
        """The same of transactions."""
        listener = self._listeners.get(peer_id)
        if listener is None:
            return
        self._holders.add(txids, listener.bit)
        if self._news.last in txids and listener.place == self._news.end - 1:
            listener.place += 1  # it has the one that waits for it; where more wait, it is not worth looking
            if listener.timer != _INBOUND:
                self._timers.pop(listener.timer, None)

    def knows(self, peer_id: int, block_hash: bytes) -> bool:
        """Whether the peer is known to have this block."""
        listener = self._listeners.get(peer_id)
        return listener is not None and block_hash in listener.blocks

    def on_fee_filter(self, peer: Peer, message: FeeFilter, now: Now) -> None:
        """The peer wants no announcements of transactions that pay less."""
        listener = self._listeners.get(peer.peer_id)
        if listener is not None and peer.role.relays:
            listener.fee_filter = message.fee_per_kb

    def announce_transactions(self, news: Iterable[tuple[bytes, int]], now: Now) -> None:
        """Announce transactions, given with their fees per kilobyte, to the peers that do not know them: after a random
        delay, or at once where they fill a message, which hides their origin as well.
        """
        news = list(news)
        if not (self._listeners and news):
            return
        before = self._news.end
        self._news.add(news)
        end = self._news.end
        if end - self._news.first >= _TOLD_KEPT:
            self._news.drop(min(before, *[listener.place for listener in self._listeners.values()]))
        know_all = self._holders.of_all(map(_TXID, news))
        timers, mono_ns, fills_a_message = self._timers, now.mono_ns, end - limits.MAX_INV
        for listener in self._listeners.values():
            if listener.bit & know_all and listener.place == before:
                listener.place = end
            elif listener.timer not in timers or listener.place <= fills_a_message:
                self._plan(listener, mono_ns)
        if timers:
            self.wake(min(timers.values()))

    def tell(self, peer_id: int, txids: Sequence[bytes], now: Now) -> bool:
        """Announce transactions to one peer at once; False if it is too busy with earlier ones."""
        listener = self._listeners.get(peer_id)
        if listener is None or now.mono_ns < listener.full_until_ns:
            return False
        for start in range(0, len(txids), limits.MAX_INV):
            self._wire.send(peer_id, Inv(_TRANSACTION, tuple(txids[start : start + limits.MAX_INV])))
        self._holders.add(txids, listener.bit)
        listener.told(len(txids), now.mono_ns)
        return True

    def taken(self, peer_id: int, count: int) -> None:
        """A peer has asked for so many transactions: it has room for others."""
        listener = self._listeners.get(peer_id)
        if listener is None:
            return
        was_full = listener.untaken >= limits.MAX_UNTAKEN
        listener.untaken = listener.untaken - count if listener.untaken > count else 0
        if was_full:
            if listener.untaken < limits.MAX_UNTAKEN:
                listener.full_until_ns = 0
            if listener.place < self._news.end:
                self._timers[listener.timer] = 0
                self.wake(0)

    def mined(self, txids: Iterable[bytes]) -> None:
        """These are in a block, so nobody is told of them any more, unless that is disconnected."""
        self._holders.forget(txids)

    def announce_blocks(self, blocks: Sequence[NewBlock]) -> None:
        """Announce the blocks that just joined our active chain to all peers at once, oldest first, the new tip last.
        Of more than `MAX_ANNOUNCED_HEADERS`, only the tip is announced.
        """
        announcements: dict[int, tuple[Fields, list[bytes]]] = {}  # by the first block that a peer lacks
        for peer_id, listener in self._listeners.items():
            known = listener.blocks
            # A peer that has a block has its ancestors.
            first = len(blocks)
            while first and blocks[first - 1].block_hash not in known:
                first -= 1
            if first < len(blocks):
                if first not in announcements:
                    announcements[first] = _announcement(blocks[first:])
                message, hashes = announcements[first]
                self._wire.send(peer_id, message)
                known.update(hashes)

    def poll(self, now: Now) -> None:
        """Send the transaction announcements that are due."""
        timers, left, mono_ns = self._timers, _BATCHES_A_TURN, now.mono_ns
        for key in tuple(timers):
            if timers[key] <= mono_ns and left > 0:
                del timers[key]
                if key == _INBOUND:
                    left -= self._announce_inbound(left, mono_ns)
                else:
                    self._announce(key, self._listeners[key], mono_ns)
                    left -= 1

    def _announce_inbound(self, most: int, mono_ns: int) -> int:
        """Tell up to `most` inbound peers of transactions; returns how many are behind. Those that are full are looked
        at again later."""
        behind: list[tuple[int, _Listener]] = []
        end, timers = self._news.end, self._timers
        for peer_id, each in self._listeners.items():
            if each.timer == _INBOUND and each.place < end:
                if mono_ns < each.full_until_ns:
                    timers[_INBOUND] = min(timers.get(_INBOUND, NEVER), each.full_until_ns)
                else:
                    behind.append((peer_id, each))
        for peer_id, each in behind[:most]:
            self._announce(peer_id, each, mono_ns)
        if len(behind) > most:
            timers[_INBOUND] = mono_ns
        return len(behind)

    def _announce(self, peer_id: int, listener: _Listener, mono_ns: int) -> None:
        """Tell a peer of the next transactions, without those that it knows or that have left the mempool."""
        if mono_ns >= listener.full_until_ns:
            news, listener.place = self._news.since(listener.place, limits.MAX_INV)
            wanted = []
            for txid, fee_per_kb in news:
                if fee_per_kb >= listener.fee_filter and txid in self._pending:
                    wanted.append(txid)
            if batch := self._holders.add(wanted, listener.bit):
                self._wire.send(peer_id, Inv(_TRANSACTION, tuple(batch)))
                listener.told(len(batch), mono_ns)
        if listener.place < self._news.end:
            self._plan(listener, mono_ns)

    def deadline(self) -> int | None:
        return min(self._timers.values()) if self._timers else None

    def _plan(self, listener: _Listener, mono_ns: int) -> None:
        """Plan the next announcement to a peer: at once if it fills a message, and later if the peer is full.

        Exponential delays are memoryless, so a timer that runs only while something is queued looks from outside like
        one that always runs.
        """
        if mono_ns < listener.full_until_ns:
            self._timers.setdefault(listener.timer, listener.full_until_ns)
        elif self._news.end - listener.place >= limits.MAX_INV:
            self._timers[listener.timer] = mono_ns
        elif listener.timer not in self._timers:
            if not self._waits:
                self._waits = self._random.waits(_WAITS_AT_ONCE)[::-1]
            self._timers[listener.timer] = mono_ns + (listener.delay_ns * self._waits.pop() >> WAIT_BITS)


# Holders: which peers have which of the latest transactions.
#
# A transaction has one number, in which each peer is a bit. So it takes the same memory with one peer that has it as
# with a hundred, and whoever has all of some transactions is found by a few operations on integers.


class Holders:
    """Remembers at least the last `capacity` transactions, and at most twice as many, in two generations."""

    __slots__ = ("_capacity", "_old", "_used", "_young")

    def __init__(self, capacity: int) -> None:
        self._capacity = capacity
        self._young: dict[bytes, int] = {}
        self._old: dict[bytes, int] = {}
        self._used = 0
        """The bits of all peers."""

    def __len__(self) -> int:
        return len(self._young) + len(self._old)

    def join(self) -> int:
        """The bit of a new peer, which has nothing yet."""
        bit = ~self._used & (self._used + 1)
        self._used |= bit
        return bit

    def leave(self, bit: int) -> None:
        """A peer is gone; another one may get its bit."""
        self._used &= ~bit
        for generation in (self._young, self._old):
            for txid, holders in generation.items():
                if holders & bit:
                    generation[txid] = holders ^ bit

    def add(self, txids: Iterable[bytes], bit: int) -> list[bytes]:
        """A peer has these. Returns those that it was not known to have, each once."""
        young, new = self._young, []
        for txid in txids:
            if txid in young:
                holders = young[txid]
            else:
                if len(young) >= self._capacity:
                    self._old = young
                    self._young = young = {}
                holders = young[txid] = self._old.pop(txid, 0)
            if not holders & bit:
                young[txid] = holders | bit
                new.append(txid)
        return new

    def forget(self, txids: Iterable[bytes]) -> None:
        """These are not announced any more."""
        for txid in txids:
            if self._young.pop(txid, None) is None:
                self._old.pop(txid, None)

    def of(self, txid: bytes) -> int:
        """The bits of the peers that have a transaction."""
        holders = self._young.get(txid)
        return self._old.get(txid, 0) if holders is None else holders

    def of_all(self, txids: Iterable[bytes]) -> int:
        """The bits of the peers that have all of these."""
        holders = self._used
        for txid in txids:
            holders &= self._young.get(txid) or self.of(txid)
            if not holders:
                break
        return holders
