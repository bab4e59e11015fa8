"""Header sync: choosing which peer to ask for headers, and following its answers.

Headers are fetched from the peer that claims the most work, if that is more than ours; those that we dialled come
first. While it does not answer or show a better chain, more and more others are asked as well. Once the headers are
here, all others are asked, which shows how much of that chain they have. The pending request to each peer is a state of
the table in `header_states`.
"""

from __future__ import annotations

from collections.abc import Mapping, MutableMapping, Sequence
from typing import Final, Protocol

from msgspec import Struct

from pychain.base.time import Now, earliest
from pychain.p2p import limits
from pychain.p2p.header_states import HeaderEvent, HeaderState, next_state
from pychain.p2p.messages import GetHeaders
from pychain.p2p.sources import Source
from pychain.p2p.timers import Timers
from pychain.p2p.wire import Wire

_NO_STOP: Final = bytes(limits.HASH_BYTES)


class HeaderCheck(Struct, frozen=True):
    """The result of checking a peer's headers. Hashes are raw block hashes.

    answered: we had asked for them. last: the last one that is known and valid now, None if there is none. count: how
    many are valid. ended: the peer has no more that we would accept. resume: where to continue in a chain that is not
    stored yet: after the second hash, on a branch that leaves our chain at the first.
    """

    answered: bool
    last: bytes | None = None
    count: int = 0
    ended: bool = False
    resume: tuple[bytes, bytes] | None = None


class HeaderView(Protocol):
    """The chain as header sync sees it."""

    def best_header_weight(self) -> int:
        """Weight of the heaviest known chain of valid headers."""
        ...

    def locator(self, block_hash: bytes | None) -> Sequence[bytes]:
        """A locator from a known header; for None, from the parent of the best one, so that a peer that has the best
        header too shows it by its answer."""
        ...

    def weight(self, block_hash: bytes) -> int:
        """Weight of the chain up to a known header, 0 where it is invalid or can never become active."""
        ...


class HeaderSync:
    """Decides which peer to ask for headers, and tracks pending answers."""

    def __init__(
        self, wire: Wire, view: HeaderView, sources: Mapping[int, Source], busy: MutableMapping[int, Source]
    ) -> None:
        """`sources`: all peers, kept by the owner. `busy`: where a peer with a pending answer is put."""
        self._wire = wire
        self._view = view
        self._sources = sources
        self._busy = busy
        self._weighed: int | None = None
        """Our best weight at the last look for a peer to ask; None where the claims of peers have changed since."""
        self._known = 0
        """Our best weight when the present round began."""
        self._round_ns = 0
        self._more = 1
        """How many others are asked if this round does not lead to a better chain."""
        self._more_ns: int | None = None
        """When they are; None while no answer is pending."""
        self._delayed: dict[int, GetHeaders] = {}
        """Requests that wait because they would exceed the peer's rate, by peer."""
        self._delays: Timers[int] = Timers()

    def ask(self, source: Source, now: Now, after: bytes | None = None, beyond: tuple[bytes, ...] = ()) -> None:
        """Ask a peer for the headers after `after` (a known header; None: our best chain), or note to ask it later
        where an answer is pending. `beyond`: hashes of its chain that we do not keep, to continue from; newest first.
        """
        before = source.headers
        source.headers = next_state(before, HeaderEvent.ASK)
        if before is HeaderState.IDLE:
            source.headers_due_ns = now.mono_ns + limits.HEADERS_TIMEOUT_NS
            self._busy[source.peer.peer_id] = source
            self._send(source, GetHeaders((*beyond, *self._view.locator(after)), _NO_STOP), now)

    def _send(self, source: Source, request: GetHeaders, now: Now) -> None:
        peer_id = source.peer.peer_id
        if peer_id not in self._delayed and source.headers_allowance.take(1, now.mono_ns):
            self._wire.send(peer_id, request)
        else:
            self._delayed[peer_id] = request
            self._delays.set(peer_id, source.headers_allowance.next_token_ns(now.mono_ns))

    def send_delayed(self, now: Now) -> None:
        """Send the requests that had to wait."""
        for peer_id in self._delays.due(now.mono_ns) if self._delayed else ():
            request, source = self._delayed.pop(peer_id), self._sources.get(peer_id)
            if source is not None:
                self._send(source, request, now)

    def ask_unknown(self, now: Now) -> None:
        """Ask the peers whose chains are not known yet, whatever they claim. The blocks of the best header do not come,
        so a lighter chain may be the best one that can be fetched."""
        for source in self._sources.values():
            if source.best is None and source.claimed_weight > 0 and source.headers is HeaderState.IDLE:
                self.ask(source, now)

    def answered(self, source: Source) -> bool:
        """A headers message that may be an answer came; True if one was pending. `checked` must follow."""
        if source.headers is not HeaderState.ASKED or source.peer.peer_id in self._delayed:
            return False
        source.headers = next_state(source.headers, HeaderEvent.ANSWERED)
        source.headers_due_ns = None
        return True

    def checked(self, source: Source, result: HeaderCheck, now: Now) -> None:
        """A peer's headers have been checked."""
        ask_again = source.headers is HeaderState.CHECKING_ASK_AGAIN
        if result.answered:
            source.headers = next_state(source.headers, HeaderEvent.CHECKED)
            if self._more_ns is not None:
                self._wait(now)
        self.reconsider()
        if result.last is not None:
            self.shown(source, result.last)
        if result.resume is not None:
            start, after = result.resume
            self.ask(source, now, start, (after,))
        elif result.count == limits.MAX_HEADERS:
            self.ask(source, now, result.last)
        elif result.ended:
            if source.best is None and result.last is None and source.claimed_weight:
                self._shown_nothing(source)
            self._lower_claim(source)
        if ask_again and source.headers is HeaderState.IDLE:
            self.ask(source, now)

    def shown(self, source: Source, last: bytes) -> None:
        """A peer's chain reaches at least this known header. It replaces a heavier one that the peer lacks after all,
        perhaps since that block turned out invalid there."""
        weight, best = self._view.weight(last), source.best
        if best is None or best in source.lacks or weight >= source.claimed_weight or weight >= self._view.weight(best):
            source.best, source.other = last, None
        else:
            source.other = last
        source.claimed_weight = max(source.claimed_weight, weight)

    def _shown_nothing(self, source: Source) -> None:
        """A peer answered without a header: its chain ends with a block that we named. Which one, its claim says."""
        named = self._view.locator(None)
        source.best = next((each for each in named if self._view.weight(each) == source.claimed_weight), None)

    def overdue(self, source: Source, now: Now) -> None:
        """Give up on an answer that has timed out."""
        if source.headers_due_ns is not None and now.mono_ns >= source.headers_due_ns:
            source.headers = next_state(source.headers, HeaderEvent.OVERDUE)
            source.headers_due_ns = None
            self._lower_claim(source)
            self.reconsider()

    def reconsider(self) -> None:
        """Choose again which peer to ask: the claims of peers, or the validity of blocks, have changed."""
        self._weighed = None

    def ask_best(self, now: Now) -> None:
        """Ask the peer that claims the heaviest chain, if that is heavier than ours, and others if it takes too long.
        Peers with nothing new cost nothing."""
        known = self._view.best_header_weight()
        is_late = self._more_ns is not None and now.mono_ns >= self._more_ns
        if known == self._weighed and not is_late:
            return
        self._weighed = known
        if known > self._known:
            self._begin_round(known, 1, now)
            is_late = False
        for source in self._sources.values():
            if source.claimed_weight > known or source.best is None:
                break
        else:
            self._more_ns = None  # as nearly always, once all have been asked
            return
        peers = [source for source in self._sources.values() if source.peer.is_open]
        pending = [source for source in peers if source.headers is not HeaderState.IDLE]
        claimants = [source for source in peers if source.headers is HeaderState.IDLE and self._claim(source) > known]
        claimants.sort(key=lambda source: (source.peer.inbound, -source.claimed_weight))
        if not pending:
            self._begin_round(known, 1, now)
            chosen = claimants[:1] or [each for each in peers if each.best is None and each.claimed_weight > 0]
        elif is_late:
            chosen = claimants[: self._more]
            self._begin_round(known, 2 * self._more, now)
        elif all(source.peer.inbound for source in pending):
            chosen = [source for source in claimants[:1] if not source.peer.inbound]
        else:
            chosen = []
        for source in chosen:
            self.ask(source, now)
        if len(claimants) <= len(chosen):
            self._more_ns = None
        elif self._more_ns is None:  # somebody came while answers are pending
            self._begin_round(known, self._more, now)

    def _begin_round(self, known: int, more: int, now: Now) -> None:
        self._known, self._more, self._round_ns = known, more, now.mono_ns
        self._wait(now)

    def _wait(self, now: Now) -> None:
        """A question was asked or answered: have some patience, though not for ever."""
        self._more_ns = min(now.mono_ns + limits.HEADERS_PATIENCE_NS, self._round_ns + limits.PRESYNC_PATIENCE_NS)

    def deadline(self) -> int | None:
        """When others are asked as well, or a delayed request is sent."""
        return earliest(self._more_ns, self._delays.deadline()) if self._delayed else self._more_ns

    def _lower_claim(self, source: Source) -> None:
        source.claimed_weight = self._view.weight(source.best) if source.best is not None else 0

    def _claim(self, source: Source) -> int:
        """Weight that a peer's chain may have; 0 where it is known that we cannot follow it."""
        is_void = source.best is not None and self._view.weight(source.best) == 0
        return 0 if is_void else source.claimed_weight
