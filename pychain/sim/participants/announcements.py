"""Recognises block announcements in all their message types, so that participants need not know these types."""

from __future__ import annotations

from pychain import native
from pychain.chain.header import HEADER_BYTES
from pychain.p2p.messages import Block, CompactBlock, Fields, GetHeaders, Headers, Inv, Kind, Want


def announced_block(message: Fields) -> bytes | None:
    """Returns the hash of the last block that a message announces or contains, or None if it has no block."""
    match message:
        case Headers(headers=(*_, last)):
            return native.sha256d(last)
        case CompactBlock():
            return native.sha256d(message.header)
        case Block():
            return native.sha256d(message.raw[:HEADER_BYTES])
        case Inv(kind=Kind.BLOCK, hashes=(*_, last)):
            return last
    return None


class PeerRequests:
    """Tracks the unanswered requests of peers, to distinguish responses from unsolicited announcements."""

    def __init__(self) -> None:
        self._headers: dict[str, int] = {}
        """The number of unanswered `GetHeaders` requests of each peer."""
        self._blocks: dict[tuple[str, bytes], None] = {}
        """The set of (peer name, block hash) pairs of announced blocks."""

    def record_request(self, peer: str, message: Fields) -> None:
        """Record a peer's message if it requests headers or blocks."""
        if isinstance(message, GetHeaders):
            self._headers[peer] = self._headers.get(peer, 0) + 1
        elif isinstance(message, Want) and message.kind is not Kind.TRANSACTION:
            self._blocks.update(dict.fromkeys([(peer, block_hash) for block_hash in message.hashes]))

    def match_response(self, peer: str, message: Fields) -> bool:
        """Returns True if an outgoing message answers a request of the peer, and then forgets that request."""
        if isinstance(message, Headers):
            due = self._headers.get(peer, 0)
            self._headers[peer] = max(0, due - 1)
            return due > 0
        if isinstance(message, (Block, CompactBlock)):
            # Recorded requests have the value None, so `message` as the default means that there was no request.
            return self._blocks.pop((peer, announced_block(message) or b""), message) is None
        return False
