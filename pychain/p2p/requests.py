"""Requests for announced transactions: one announcer is asked at a time, the next one when it does not deliver.

After Bitcoin Core's `txrequest`. For each transaction the announcers are ranked; the best one is asked, and when it
times out, says `missing`, or disconnects, the next one is. Announcers whose last request did not time out come first,
then outbound before inbound (an attacker can choose to connect to us), then in a secret order, another one for each
transaction: announcing early, or from many connections, does not help. So a lying
peer delays a transaction by one timeout, once, and is asked last from then on. Unlike in Core, requests to inbound
peers are not delayed: on a small network that only costs time. (`sync` requests blocks.)

Tens of thousands of transactions per second pass through here, nearly all announced by one peer, which is asked at once
and delivers: this path is short, and data for the other cases is allocated lazily.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Iterable
from itertools import islice
from typing import Final

from msgspec import Struct

from pychain.base.entropy import Random
from pychain.base.rate import TokenBucket
from pychain.base.time import Now, earliest, seconds
from pychain.p2p import limits
from pychain.p2p.manager import Manager
from pychain.p2p.messages import Kind, Want
from pychain.p2p.peer import Peer
from pychain.p2p.timers import Timers
from pychain.p2p.wire import Wire

_MAX_OVERDUE_A_TURN = 250
"""Timed-out transactions handled in one turn, plus the rest of the last request: some milliseconds if each has a
hundred more announcers."""
_THROTTLE_NS: Final = seconds(0.05)
"""How long a peer is not asked once the requests to it have used up `WANT_SEND_RATE`."""
_TRANSACTION: Final = Kind.TRANSACTION


class _Request(Struct, eq=False):
    """The transactions that one peer was asked for at one time. left: those neither delivered nor given up."""

    peer: int
    until_ns: int
    txids: list[bytes]
    left: int = 0


class _Wanted(Struct, eq=False):
    """A transaction that we do not have: its current request, the announcers left to ask, and those tried."""

    request: _Request | None = None
    waiting: dict[int, None] | None = None
    """Announcers not asked yet, in the order of announcement."""
    tried: dict[int, None] | None = None
    """Announcers that did not deliver; announcing again does not help them."""


class _Announcer:
    """A peer as a source of transactions."""

    __slots__ = ("announced", "bucket", "idle", "in_flight", "is_throttled", "outbound", "salt", "slow")

    def __init__(self, outbound: bool, salt: int, now: Now) -> None:
        self.bucket = TokenBucket(limits.WANT_SEND_RATE, now.mono_ns)
        self.is_throttled = False
        self.outbound = outbound
        self.salt = salt
        """64 secret bits, which order it among others."""
        self.slow = False
        """Whether its last request timed out."""
        self.announced: dict[bytes, None] = {}
        """All transactions that it is, or may be, asked for."""
        self.in_flight = 0
        """Number of transactions that it is asked for."""
        self.idle: dict[bytes, None] = {}
        """Transactions that no peer is asked for because all their announcers, this one included, are busy."""

    @property
    def room(self) -> int:
        """How many more transactions it may be asked for now."""
        return 0 if self.is_throttled else limits.MAX_REQUESTS_IN_FLIGHT - self.in_flight


class RequestTracker(Manager):
    """Sends `want` messages for announced transactions. The owner reports which arrived and which did not."""

    polls_to_talk = True

    def __init__(self, wire: Wire, random: Random, timeout_ns: int) -> None:
        """`timeout_ns`: how long one announcer has to deliver."""
        self._random = random
        self._wire = wire
        self._timeout_ns = timeout_ns
        self.on_missed: Callable[[int, Now], None] = lambda peer_id, now: None
        """Called with a peer whose announcement was ignored, or whose delivery timed out."""
        self._throttled: Timers[int] = Timers()
        self._wanted: dict[bytes, _Wanted] = {}
        self._announcers: dict[int, _Announcer] = {}
        self._requests: deque[_Request] = deque()
        """Oldest first, which is the order in which they time out."""

    def __len__(self) -> int:
        """Number of known transactions that we do not have."""
        return len(self._wanted)

    def in_flight(self, peer_id: int) -> int:
        """Pending requests to this peer."""
        announcer = self._announcers.get(peer_id)
        return 0 if announcer is None else announcer.in_flight

    def tracked(self, peer_id: int) -> int:
        """The transactions that this peer has announced, and that were neither received nor given up."""
        announcer = self._announcers.get(peer_id)
        return 0 if announcer is None else len(announcer.announced)

    def peer_ready(self, peer: Peer, now: Now) -> None:
        self._announcers[peer.peer_id] = _Announcer(not peer.inbound, self._random.u64(), now)

    def peer_closed(self, peer: Peer, now: Now) -> None:
        """Ask others for what this peer was asked for."""
        peer_id = peer.peer_id
        announcer = self._announcers.pop(peer_id, None)
        if announcer is None:
            return
        self._throttled.cancel(peer_id)
        orphaned: list[bytes] = []
        for txid in announcer.announced:
            wanted = self._wanted[txid]
            if wanted.waiting is not None:
                wanted.waiting.pop(peer_id, None)
            if wanted.request is not None and wanted.request.peer == peer_id:
                wanted.request.left -= 1
                wanted.request = None
            if wanted.request is None:
                orphaned.append(txid)
        self._assign(orphaned, now)
        self._drop_answered()

    def announced(self, peer_id: int, txids: Iterable[bytes], now: Now) -> None:
        """A peer announced these transactions, which we do not have. Those beyond the bounds are ignored."""
        announcer = self._announcers.get(peer_id)
        if announcer is None:
            return
        request = _Request(peer_id, now.mono_ns + self._timeout_ns, [])
        unasked: list[bytes] = []
        is_full = False
        # Earlier ones go first: transfers of one account come in order.
        room = 0 if announcer.idle else announcer.room
        for txid in txids:
            most = limits.MAX_ANNOUNCED_BY_PEER
            if len(self._wanted) >= limits.MAX_OBJECTS_TRACKED:
                most = min(most, limits.MAX_OBJECTS_TRACKED // len(self._announcers))
            if len(announcer.announced) >= most:
                is_full = True
                break
            wanted = self._wanted.get(txid)
            if wanted is None:
                wanted = self._wanted[txid] = _Wanted()
            elif txid in announcer.announced or (wanted.tried is not None and peer_id in wanted.tried):
                continue
            announcer.announced[txid] = None
            if wanted.request is None and wanted.waiting is None and room > 0:  # its only announcer
                room -= 1
                wanted.request = request
                request.txids.append(txid)
                continue
            if wanted.waiting is None:
                wanted.waiting = {}
            wanted.waiting[peer_id] = None
            if wanted.request is None and room > 0:
                room -= 1
                unasked.append(txid)
            elif wanted.request is None:  # its other announcers are busy too
                announcer.idle[txid] = None
        if request.txids:
            announcer.in_flight += len(request.txids)
            self._send(request, now)
        if unasked:
            self._assign(unasked, now)
        if is_full:
            self.on_missed(peer_id, now)

    def received(self, txids: Iterable[bytes], now: Now) -> None:
        """These have arrived, from any peer, or are not wanted any more: drop their requests."""
        freed: dict[int, None] = {}
        for txid in txids:
            wanted = self._wanted.pop(txid, None)
            if wanted is None:
                continue
            if wanted.request is not None:
                wanted.request.left -= 1
                announcer = self._announcers[wanted.request.peer]
                announcer.slow = False
                announcer.in_flight -= 1
                del announcer.announced[txid]
                if announcer.idle:
                    freed[wanted.request.peer] = None
            if wanted.waiting:
                self._forget_waiting(txid, wanted)
        if freed:
            self._refill(freed, now)
        self._drop_answered()

    def missing(self, peer_id: int, txids: Iterable[bytes], now: Now) -> None:
        """This peer does not have these after all, or sent something unusable: ask the next announcers."""
        announcer = self._announcers.get(peer_id)
        if announcer is None:
            return
        unasked: list[bytes] = []
        for txid in txids:
            if txid not in announcer.announced:
                continue
            wanted = self._wanted[txid]
            self._give_up(txid, wanted, peer_id)
            if wanted.request is None:
                unasked.append(txid)
        self._assign(unasked, now)
        self._refill({peer_id: None}, now)
        self._drop_answered()

    def poll(self, now: Now) -> None:
        """Ask the next announcers where requests have timed out, in bounded steps."""
        unasked: list[bytes] = []
        freed: dict[int, None] = {}
        while self._requests and self._requests[0].until_ns <= now.mono_ns and len(unasked) < _MAX_OVERDUE_A_TURN:
            request = self._requests.popleft()
            if request.left == 0:
                continue
            freed[request.peer] = None
            self._announcers[request.peer].slow = True
            for txid in request.txids:
                wanted = self._wanted.get(txid)
                if wanted is not None and wanted.request is request:
                    self._give_up(txid, wanted, request.peer)
                    unasked.append(txid)
        resumed = list(self._throttled.due(now.mono_ns))
        for peer_id in resumed:
            self._announcers[peer_id].is_throttled = False
        self._assign(unasked, now)
        self._refill([*freed, *resumed], now)
        self._drop_answered()
        for peer_id in freed:
            self.on_missed(peer_id, now)

    def deadline(self) -> int | None:
        return earliest(self._requests[0].until_ns if self._requests else None, self._throttled.deadline())

    def _drop_answered(self) -> None:
        """Forget the oldest requests once nothing of them is left, and with them their txids."""
        while self._requests and self._requests[0].left == 0:
            self._requests.popleft()

    def _give_up(self, txid: bytes, wanted: _Wanted, peer_id: int) -> None:
        """Drop this peer's request for a transaction, and never ask it for that again."""
        announcer = self._announcers[peer_id]
        announcer.announced.pop(txid, None)
        announcer.idle.pop(txid, None)
        if wanted.waiting is not None:
            wanted.waiting.pop(peer_id, None)
        if wanted.tried is None:
            wanted.tried = {}
        wanted.tried[peer_id] = None
        if wanted.request is not None and wanted.request.peer == peer_id:
            announcer.in_flight -= 1
            wanted.request.left -= 1
            wanted.request = None

    def _forget_waiting(self, txid: bytes, wanted: _Wanted) -> None:
        """Drop all announcements of this transaction."""
        for peer_id in wanted.waiting or ():
            announcer = self._announcers[peer_id]
            del announcer.announced[txid]
            announcer.idle.pop(txid, None)

    def _assign(self, txids: Iterable[bytes], now: Now) -> None:
        """For transactions that no peer is asked for: ask the best announcer, wait for a free one, or give up."""
        requests: dict[int, _Request] = {}
        for txid in txids:
            wanted = self._wanted[txid]
            if not wanted.waiting:
                del self._wanted[txid]
                continue
            chosen = self._best_announcer(txid, wanted.waiting)
            if chosen is None:
                for peer_id in wanted.waiting:
                    self._announcers[peer_id].idle[txid] = None
                continue
            request = requests.get(chosen)
            if request is None:
                request = requests[chosen] = _Request(chosen, now.mono_ns + self._timeout_ns, [])
            for peer_id in wanted.waiting:
                self._announcers[peer_id].idle.pop(txid, None)
            del wanted.waiting[chosen]
            wanted.request = request
            request.txids.append(txid)
            self._announcers[chosen].in_flight += 1
        for request in requests.values():
            self._send(request, now)

    def _send(self, request: _Request, now: Now) -> None:
        """Send a request and start its timeout."""
        txids = tuple(request.txids)
        request.left = len(txids)
        if not self._requests:
            self.wake(request.until_ns)
        self._requests.append(request)
        self._wire.send(request.peer, Want(_TRANSACTION, txids))
        announcer = self._announcers[request.peer]
        announcer.bucket.spend(1, now.mono_ns)
        if not announcer.bucket.available(now.mono_ns):
            announcer.is_throttled = True
            self._throttled.set(request.peer, now.mono_ns + _THROTTLE_NS)
            self.wake(now.mono_ns + _THROTTLE_NS)

    def _refill(self, peer_ids: Iterable[int], now: Now) -> None:
        """Ask peers whose requests were answered or given up for what waited for them.

        This is done when they are half idle, so that requests are sent in batches however the answers come in.
        """
        for peer_id in peer_ids:
            announcer = self._announcers.get(peer_id)
            if announcer is None or announcer.in_flight > limits.MAX_REQUESTS_IN_FLIGHT // 2:
                continue
            while announcer.idle and announcer.room > 0:
                # Some may go to a better announcer that became free too, hence the loop; each round asks for some.
                self._assign(list(islice(announcer.idle, announcer.room)), now)

    def _best_announcer(self, txid: bytes, waiting: Iterable[int]) -> int | None:
        best: tuple[bool, bool, int] | None = None
        place = int.from_bytes(txid[:8], "big")
        chosen: int | None = None
        for peer_id in waiting:
            announcer = self._announcers[peer_id]
            rank = (announcer.slow, not announcer.outbound, announcer.salt ^ place)
            if announcer.room > 0 and (best is None or rank < best):
                best, chosen = rank, peer_id
        return chosen
