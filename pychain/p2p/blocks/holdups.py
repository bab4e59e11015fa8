"""Finds the peers that hold up a block download, long before their requests time out.

A slow peer does no harm while the others have blocks to fetch. It holds them up once the window or the limit on blocks
in flight is used up, and at the end of the chain. A request cannot be withdrawn, so each block that moves to another
peer is downloaded twice. A peer therefore loses its requests only if both of these hold:

- Another peer has waited for it for `SYNC_HOLDUP_NS`, at a stretch or in frequent short waits.
- That peer alone has shown a much higher rate than all peers together had meanwhile. If our own link is the limit,
  no peer has.

Waits are counted in regular checks. So they cost nothing for each block, and a pause of this node is one check.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping
from typing import Final

from msgspec import Struct

from pychain.base.time import NS
from pychain.p2p import limits
from pychain.p2p.blocks.sources import Source

_CHECK_NS: Final = limits.SYNC_HOLDUP_NS // 5
_GAIN: Final = 1.5
"""The waiting peer must have shown this many times the rate of all peers together."""
_BURST_BYTES: Final = 16 * 1024
"""Data arrives in bursts, so this much more may be about to arrive. Without it, any slow link would seem silent."""
_FADING: Final = 15 / 16
"""What remains of a holdup after a check without a wait. Waits add up if they take about a quarter of the time."""


class _Holdup(Struct):
    """How long others have waited for a peer, and the bytes that it and all peers have sent meanwhile."""

    waited_ns: float = 0
    own_bytes: float = 0
    all_bytes: float = 0

    def fade(self) -> None:
        self.waited_ns *= _FADING
        self.own_bytes *= _FADING
        self.all_bytes *= _FADING

    def rate(self, size: float) -> int:
        return int(size * NS / self.waited_ns)

    def is_outpaced_by(self, other: Source, more_bytes: int = 0) -> bool:
        """Whether `other` would have done much better, even if the peer had sent `more_bytes` as well."""
        return other.pace.bytes_per_s > _GAIN * self.rate(self.all_bytes + more_bytes)


class Holdups:
    """Counts how long peers wait for each other's blocks."""

    def __init__(self, sources: Mapping[int, Source], can_deliver: Callable[[Source, bytes], bool]) -> None:
        """Create the counter, with its checks stopped.

        sources: all peers, in a table that `SyncManager` owns.
        can_deliver: whether a peer can be asked for a block now.
        """
        self._sources = sources
        self._can_deliver = can_deliver
        self._holdups: dict[int, _Holdup] = {}
        self._received: dict[int, int] = {}
        """The bytes that had arrived from each peer at the last check."""
        self.due_ns: int | None = None
        """When to check next, or None while the checks are stopped."""

    def start(self, mono_ns: int) -> None:
        """Start the checks, unless they are running."""
        if self.due_ns is None:
            self._holdups.clear()
            self._begin_interval(mono_ns)
            for source in self._sources.values():
                if not source.in_flight:  # nobody has noticed when its last response arrived
                    source.pace.timed_block = None

    def stop(self) -> None:
        self.due_ns = None

    def _begin_interval(self, mono_ns: int) -> None:
        self.due_ns = mono_ns + _CHECK_NS
        self._received = {peer_id: source.peer.received.bytes for peer_id, source in self._sources.items()}

    def check(self, awaited: list[Source], mono_ns: int, *, is_all_requested: bool) -> Iterator[tuple[Source, Source]]:
        """Count the waits since the last check. Yields each peer that must give way, with the faster peer.

        awaited: the peers for whose blocks the download may be waiting.
        is_all_requested: whether the window has no block left to request.
        """
        before = self._received
        self._begin_interval(mono_ns)
        sizes = {peer_id: size - before.get(peer_id, size) for peer_id, size in self._received.items()}
        all_bytes = sum(sizes.values())
        waiting = self._list_waiting(mono_ns, is_all_requested=is_all_requested)
        self._holdups = {peer_id: each for peer_id, each in self._holdups.items() if peer_id in sizes}
        for peer_id, slow in self._sources.items():
            fast = self._find_waiter(slow, waiting, mono_ns) if slow in awaited else None
            holdup = self._holdups.setdefault(peer_id, _Holdup())
            if fast is None:
                holdup.fade()
                continue
            holdup.waited_ns += _CHECK_NS
            holdup.own_bytes += sizes[peer_id]
            holdup.all_bytes += all_bytes
            if holdup.waited_ns < limits.SYNC_HOLDUP_NS:
                continue
            if holdup.is_outpaced_by(fast, _BURST_BYTES):
                del self._holdups[peer_id]
                slow.pace.set_rate(holdup.rate(holdup.own_bytes), mono_ns)
                yield slow, fast
            elif not holdup.is_outpaced_by(fast):
                del self._holdups[peer_id]

    def _list_waiting(self, mono_ns: int, *, is_all_requested: bool) -> list[Source]:
        """Returns the peers that could deliver more than they are asked for, fastest first."""
        waiting = []
        for source in self._sources.values():
            source.pace.update(mono_ns)
            # While the window creeps forward, a fast peer is never idle, because it gets each block that enters.
            keeps_up = is_all_requested and source.request_age_ns(mono_ns) < source.pace.long_ns
            if source.is_reliable and source.has_delivered and (source.is_idle or keeps_up):
                waiting.append(source)
        return sorted(waiting, key=lambda source: -source.pace.bytes_per_s)

    def _find_waiter(self, slow: Source, waiting: list[Source], mono_ns: int) -> Source | None:
        """Returns the fastest peer that waits for the oldest block of `slow`, or None."""
        oldest = next(iter(slow.in_flight))
        fast = next((each for each in waiting if each.is_reliable and self._can_deliver(each, oldest)), None)
        return fast if fast is not None and slow.request_age_ns(mono_ns) > fast.pace.patience_ns else None
