"""The transfers that were submitted here: told to one peer first, and repeated until they are mined.

Who sees a transfer first from us can guess that it began here. So one outbound peer hears of it first, the same one for
some minutes (as in Dandelion++, arXiv:1805.11060), and the others after a random time, or once one of them has
announced it itself. This hides its origin from peers that only listen, not from that one peer, and not from who sees
all our traffic.
"""

from __future__ import annotations

from collections import OrderedDict
from collections.abc import Iterable, Sequence
from typing import Annotated, Final

from msgspec import Meta, msgpack

from pychain.base.entropy import Random, exponential, spread
from pychain.base.time import NS, Now, earliest
from pychain.ledger.mempool import MempoolReader
from pychain.p2p import limits, saved
from pychain.p2p.manager import Manager
from pychain.p2p.peers import Peers
from pychain.p2p.relay import RelayManager
from pychain.p2p.states import Role

HEAD_START_NS = 2 * NS
"""Mean time that the first peer has before the others."""
FIRST_PEER_NS = 600 * NS
"""Mean time until another one is chosen: with a new one each time, a listener among our peers would soon be one of
them."""
FIRST_REPEAT_NS = 30 * NS
"""After the start: the network may have forgotten what was pending when this node stopped."""
REPEAT_NS = 600 * NS
"""Mean time between two announcements of what is not mined yet."""
MAX_OWN = 10_000
"""Transfers repeated; of more, the oldest are left to the network."""

_MAGIC: Final = b"pychain own transfers 1\n"
_Txid = Annotated[bytes, Meta(min_length=limits.HASH_BYTES, max_length=limits.HASH_BYTES)]
_DECODER: Final = msgpack.Decoder(Annotated[tuple[_Txid, ...], Meta(max_length=MAX_OWN)])


class OwnTransfers(Manager):
    """Announces them, and remembers them over a restart."""

    def __init__(
        self, peers: Peers, relay: RelayManager, mempool: MempoolReader, random: Random, *, hides_origins: bool
    ) -> None:
        """`hides_origins`: whether one peer hears of them first. On development networks nobody has to hide."""
        self._hides_origins = hides_origins
        self._peers = peers
        self._relay = relay
        self._mempool = mempool
        self._random = random
        self._own: OrderedDict[bytes, None] = OrderedDict()
        self._first: int | None = None
        """The peer that hears of them first."""
        self._first_until_ns = 0
        self.held: dict[bytes, int] = {}
        """Those that only this peer knows of, with their fees per kilobyte."""
        self._release_ns: int | None = None
        self._repeat_ns: int | None = None

    def start(self, now: Now) -> None:
        """The node runs: repeat what is left from the last run soon."""
        if self._own:
            self._repeat_at(now.mono_ns + FIRST_REPEAT_NS)

    def submitted(self, news: Sequence[tuple[bytes, int]], now: Now) -> None:
        """These were submitted here and are in the mempool: txids with their fees per kilobyte, in order."""
        for txid, _ in news:
            self._own[txid] = None
        while len(self._own) > MAX_OWN:
            self._own.popitem(last=False)
        if self._repeat_ns is None:
            self._repeat_at(now.mono_ns + spread(self._random, REPEAT_NS))
        if not (self._hides_origins and self._tell_first([txid for txid, _ in news], now)):
            if self.held:  # those of one account go in order
                self._release(now)
            self._relay.announce_transactions(news, now)
            return
        self.held.update(news)
        if self._release_ns is None:
            self._release_ns = now.mono_ns + exponential(self._random, HEAD_START_NS)
            self.wake(self._release_ns)

    def heard(self, peer_id: int, txids: Iterable[bytes], now: Now) -> None:
        """A peer announced these. What comes from another one than the first is on its way."""
        if peer_id != self._first and any(txid in self.held for txid in txids):
            self._release(now)

    def _release(self, now: Now) -> None:
        held, self.held, self._release_ns = self.held, {}, None
        self._relay.announce_transactions(held.items(), now)

    def _tell_first(self, txids: Sequence[bytes], now: Now) -> bool:
        """Announce transfers to the first peer; False where there is none, or too many of them."""
        peer = None if self._first is None else self._peers.get(self._first)
        if peer is None or not peer.is_open or now.mono_ns >= self._first_until_ns:
            able = [peer.peer_id for peer in self._peers.all() if peer.role is Role.OUTBOUND and peer.hello is not None]
            able = [peer_id for peer_id in able if peer_id != self._first] or able
            self._first = able[self._random.below(len(able))] if able else None
            self._first_until_ns = now.mono_ns + spread(self._random, FIRST_PEER_NS)
        return self._first is not None and self._relay.tell(self._first, txids, now)

    # --- time

    def poll(self, now: Now) -> None:
        """Tell the others, and repeat what is still pending, where it is time."""
        if self._release_ns is not None and now.mono_ns >= self._release_ns:
            self._release(now)
        if self._repeat_ns is not None and now.mono_ns >= self._repeat_ns:
            self._own = OrderedDict.fromkeys([txid for txid in self._own if txid in self._mempool])
            self._repeat_ns = None
            if self._own:
                self._tell_first(list(self._own), now)
                self._repeat_at(now.mono_ns + spread(self._random, REPEAT_NS))

    def _repeat_at(self, at_ns: int) -> None:
        self._repeat_ns = at_ns
        self.wake(at_ns)

    def deadline(self) -> int | None:
        return earliest(self._release_ns, self._repeat_ns)

    # --- persistence

    def dump(self) -> bytes:
        """The txids of those that are pending, for the disk."""
        return saved.dump(_MAGIC, [txid for txid in self._own if txid in self._mempool])

    def load(self, data: bytes) -> None:
        """Go on with those of the last run too. Raises `DecodeError` on any damage, and then changes nothing."""
        self._own = OrderedDict.fromkeys([*saved.load(_MAGIC, data, _DECODER), *self._own][-MAX_OWN:])
