"""Flow control for the announcements of transactions to one peer.

A peer remembers `MAX_ANNOUNCED_BY_PEER` announced transactions and ignores further ones, and it disconnects a sender of
too many messages. The sender therefore keeps to a window and to a rate. The window opens only on proof that the peer
has worked through earlier announcements. A timer is no proof, because the peer may be paused.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Final

from pychain.base.deadlines import NEVER
from pychain.base.rate import TokenBucket
from pychain.base.time import Now, seconds
from pychain.p2p import limits
from pychain.p2p.peer import Peer
from pychain.p2p.transfer_recovery import supports_recovery

_TOKEN_NS: Final = limits.INV_SEND_RATE.period_ns // limits.INV_SEND_RATE.tokens
_RETRY_NS: Final = seconds(0.2)
"""Between two checks whether a peer has read its bytes, or answered a ping."""


class InvWindow:
    """Decides when the next `inv` may be sent to a peer."""

    __slots__ = ("_acknowledged", "_acks", "_active_ns", "_bucket", "_peer", "_ping", "_pinged_at", "_sent")

    def __init__(self, peer: Peer, ping: Callable[[int, Now], None], now: Now) -> None:
        self._peer = peer
        self._ping = ping
        self._acks = supports_recovery(peer)
        """Whether the peer sends `inv_ack`. Otherwise its requests count as acknowledgements."""
        self._bucket = TokenBucket(limits.INV_SEND_RATE, now.mono_ns)
        self._sent = 0
        self._acknowledged = 0
        self._active_ns = 0
        """The time of our last announcement or of the peer's last request."""
        self._pinged_at: int | None = None
        """The bytes that had come from the peer when it was pinged for the window."""

    def closed_until(self, now: Now) -> int | None:
        """None if an `inv` may be sent now. Otherwise when to ask again: NEVER if a message of the peer has to come."""
        if self._sent - self._acknowledged >= limits.MAX_UNACKNOWLEDGED:
            retry_ns = NEVER if self._acks else self._probe(now)
            if retry_ns is not None:
                return retry_ns
        if self._peer.unsent() >= limits.UNSENT_ANNOUNCEMENTS:
            return now.mono_ns + _RETRY_NS
        return None if self._bucket.available(now.mono_ns) else now.mono_ns + _TOKEN_NS

    def _probe(self, now: Now) -> int | None:
        """Find out whether a peer without acknowledgements needs none of the transactions, or is only not running."""
        if now.mono_ns < self._active_ns + limits.UNREQUESTED_NS:
            return self._active_ns + limits.UNREQUESTED_NS
        if self._pinged_at is None:
            self._pinged_at = self._peer.received.bytes
            self._ping(self._peer.peer_id, now)
        elif self._peer.received.bytes > self._pinged_at:
            self._acknowledged, self._pinged_at = self._sent, None
            return None
        return now.mono_ns + _RETRY_NS

    def on_sent(self, count: int, now: Now) -> None:
        """An `inv` with so many transactions was sent."""
        self._sent += count
        self._active_ns = now.mono_ns
        self._bucket.take(1, now.mono_ns)

    def on_acknowledged(self, total: int) -> None:
        """An `inv_ack` has come. The peer gets no credit for what was not sent yet."""
        self._acknowledged = min(total, self._sent)

    def on_requested(self, count: int, now: Now) -> None:
        """The peer has requested so many transactions."""
        if not self._acks:
            self.on_acknowledged(self._acknowledged + count)
            self._active_ns, self._pinged_at = now.mono_ns, None
