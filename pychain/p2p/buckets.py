"""Message rates: what a peer may send of each kind of message."""

from __future__ import annotations

from typing import Final

from pychain.base.rate import Pace, Rate
from pychain.libp2p.limits import OVERHEAD_RATE
from pychain.p2p import limits
from pychain.p2p.messages import (
    STANDARD,
    Block,
    BlockTxs,
    CompactBlock,
    Fields,
    Inv,
    MessageType,
    Missing,
    Txs,
    Want,
)

MESSAGE_RATES: Final[dict[int, Rate]] = {
    MessageType.PING: limits.PING_RATE,
    MessageType.PONG: limits.PING_RATE,
    MessageType.GET_ADDRS: limits.GET_ADDRS_RATE,
    MessageType.ADDRS: limits.ADDRS_MESSAGE_RATE,
    MessageType.INV: limits.INV_RATE,
    MessageType.WANT: limits.WANT_RATE,
    MessageType.MISSING: limits.WANT_RATE,
    MessageType.TXS: limits.TXS_RATE,
    MessageType.GET_HEADERS: limits.GET_HEADERS_RATE,
    MessageType.HEADERS: limits.HEADERS_RATE,
    MessageType.GET_BLOCK_TXS: limits.GET_BLOCK_TXS_RATE,
    MessageType.FEE_FILTER: limits.FEE_FILTER_RATE,
    MessageType.PUSH_BLOCKS: limits.PUSH_BLOCKS_RATE,
    MessageType.OBSERVED: limits.OBSERVED_RATE,
}
"""The state table lets hello and goodbye come only once. Blocks in any form are bounded by our requests; unrequested
ones are charged to the bucket of all kinds."""

_CHARGED_BY_HANDLER: Final = frozenset((Block, CompactBlock, BlockTxs))

_ALL: Final = Pace(limits.MESSAGE_RATE)
"""Of all kinds of messages together."""
_OVERHEAD: Final = Pace(OVERHEAD_RATE)
"""Of the work that a channel makes beside carrying messages."""
_PACES: Final[dict[type, Pace]] = {
    message: Pace(MESSAGE_RATES[number]) for message, number in STANDARD.types.items() if number in MESSAGE_RATES
}


def cost(message: Fields) -> int:
    """The tokens that a message costs: the number of objects it names or carries, where each means work for us."""
    if type(message) is Inv or type(message) is Want or type(message) is Missing:
        return len(message.hashes)
    return len(message.transactions) if type(message) is Txs else 1


class MessageLimiter:
    """The token buckets of all peers. A message over its rate is to be ignored and counted as flooding.

    As each message is charged twice, a bucket is one number (`Pace`).
    """

    def __init__(self) -> None:
        self._full_at: dict[int, dict[Pace, int]] = {}
        """Each peer's buckets."""

    def allows(self, peer_id: int, message: Fields | None, mono_ns: int) -> bool:
        """Charge a message that just came (None: of an unknown type); False when it exceeds the rate of its kind, or of
        all kinds, which no honest peer does.
        """
        pace = _PACES.get(type(message))
        if pace is None and type(message) in _CHARGED_BY_HANDLER:
            return True
        buckets = self._full_at.get(peer_id)
        if buckets is None:
            buckets = self._full_at[peer_id] = {}
        if not _ALL.take(buckets, 1, mono_ns):
            return False
        # Those of an unknown or private type are charged to the bucket of all kinds alone.
        return message is None or pace is None or pace.take(buckets, cost(message), mono_ns)

    def allows_overhead(self, peer_id: int, count: int, mono_ns: int) -> bool:
        """Charge the overhead of a peer's channel (`Channel.take_overhead`)."""
        return _OVERHEAD.take(self._full_at.setdefault(peer_id, {}), count, mono_ns)

    def peer_closed(self, peer_id: int) -> None:
        self._full_at.pop(peer_id, None)
