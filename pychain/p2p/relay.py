"""Block relay: which peer has which blocks, and announcing each new block at once to the peers that lack it."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from typing import NamedTuple

from pychain.base.rolling import RollingSet
from pychain.base.time import Now
from pychain.p2p import limits
from pychain.p2p.manager import Manager
from pychain.p2p.messages import Fields, Headers, Inv, Kind
from pychain.p2p.peer import Peer
from pychain.p2p.wire import Wire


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


class RelayManager(Manager):
    """Announces blocks. `transfer_announcer` announces transactions."""

    def __init__(self, wire: Wire) -> None:
        self._wire = wire
        self._known: dict[int, RollingSet[bytes]] = {}
        """The blocks that each peer has."""

    def peer_ready(self, peer: Peer, now: Now) -> None:
        self._known[peer.peer_id] = RollingSet(limits.KNOWN_BLOCKS)

    def peer_closed(self, peer: Peer, now: Now) -> None:
        self._known.pop(peer.peer_id, None)

    def learned_blocks(self, peer_id: int, hashes: Iterable[bytes]) -> None:
        """The peer has these blocks: it sent or named them. They are not announced to it."""
        known = self._known.get(peer_id)
        if known is not None:
            known.update(hashes)

    def knows(self, peer_id: int, block_hash: bytes) -> bool:
        """Whether the peer is known to have this block."""
        return block_hash in self._known.get(peer_id, ())

    def announce_blocks(self, blocks: Sequence[NewBlock]) -> None:
        """Announce the blocks that just joined our active chain to all peers at once, oldest first, the new tip last.
        Of more than `MAX_ANNOUNCED_HEADERS`, only the tip is announced.
        """
        announcements: dict[int, tuple[Fields, list[bytes]]] = {}  # by the first block that a peer lacks
        for peer_id, known in self._known.items():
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
