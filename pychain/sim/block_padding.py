"""Bulk: blocks weigh as much as blocks of some size would, without a transfer for each of their bytes.

The nodes exchange real messages about small blocks. On the way, bytes that nobody reads go before each message that
would be larger: the whole block, its compact form, or the transactions that a node lacked. So links and queues are as
busy as with real ones, and a host needs as much time for a block whose transfers it has verified before.

A node that lacks transactions of a new block (`missing`) gets the compact form without the one transaction that it
cannot have, the coinbase. So it asks for what is missing by its own code, and waits a round trip. A node without any
pending transfers would ask for a new block whole; here it has them, so it asks for the compact form.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

import msgspec

from pychain import native
from pychain.base.rolling import RollingSet
from pychain.base.time import NS
from pychain.chain.transaction import TRANSFER_BYTES, transaction_ids
from pychain.p2p.compact import SHORT_ID_BYTES, sip_key
from pychain.p2p.framing import frame
from pychain.p2p.limits import LENGTH_BYTES
from pychain.p2p.messages import CompactBlock, Kind, MessageType, Want, decode, encode

if TYPE_CHECKING:
    from pychain.sim.host import Host

KNOWN_TRANSFER_NS = 12_000
"""For a transfer whose signature a node remembers: 24 ms for a block of 2,000, as on a fast core."""
MISSING_PERCENT = 1
"""What a node lacks of a block of which it lacks anything: the median that SimBlock draws from, in percent."""
MAX_ASKED = 100_000
"""More than a network of the largest size requests while a block is new."""
_KIND = LENGTH_BYTES
"""Where a frame has the type of its message."""


class Bulk:
    """The weight of the blocks of a run."""

    def __init__(self, seed: int, block_bytes: int, missing: float) -> None:
        """missing: the share of new blocks of which a node lacks transactions."""
        transfers = block_bytes // TRANSFER_BYTES
        self.cost_ns = transfers * KNOWN_TRANSFER_NS
        """How much longer a host takes for a block."""
        self._asked: RollingSet[bytes] = RollingSet(MAX_ASKED)
        """The blocks that were requested, with the hosts that did."""
        self._salt = seed.to_bytes(8, "big")
        self._bound = int(missing * NS)
        self._besides: dict[int, int] = {
            MessageType.BLOCK: block_bytes,
            MessageType.COMPACT_BLOCK: SHORT_ID_BYTES * transfers,
            MessageType.BLOCK_TXS: block_bytes * MISSING_PERCENT // 100,
        }

    def load(self, data: bytes, source: Host, target: Host) -> tuple[bytes, int]:
        """The bytes that really go from host to host in place of these frames, and how many go before them."""
        kinds, start = list[int](), 0
        while start + _KIND < len(data):
            kinds.append(data[start + _KIND])
            start += LENGTH_BYTES + int.from_bytes(data[start : start + LENGTH_BYTES], "big")
        besides = sum([self._besides.get(kind, 0) for kind in kinds])
        if kinds == [MessageType.WANT] or (self._bound and kinds == [MessageType.COMPACT_BLOCK]):
            message = decode(data[LENGTH_BYTES:])
            if isinstance(message, CompactBlock) and self._is_missing(message.header, target.name):
                data = frame(encode(_without_coinbase(message)))
            elif isinstance(message, Want) and self._is_for_next(message, source):
                data = frame(encode(Want(Kind.COMPACT_BLOCK, message.hashes)))
        return data, besides

    def _is_for_next(self, want: Want, host: Host) -> bool:
        """Whether a node asks for a whole block that follows those it has, for the first time. Participants get what
        they ask for."""
        entry = host.node.queries.entry(want.hashes[0]) if want.kind is Kind.BLOCK and len(want.hashes) == 1 else None
        if entry is None or entry.parent is None or not entry.parent.has_body or hasattr(host, "participant"):
            return False
        key = want.hashes[0] + host.name.encode()
        is_first = key not in self._asked
        self._asked.update((key,))
        return is_first

    def _is_missing(self, header: bytes, target: str) -> bool:
        """Whether a host lacks transactions of this block, whoever sends it."""
        drawn = native.sha256d(self._salt + header + target.encode())
        return int.from_bytes(drawn[:8], "big") % NS < self._bound


def _without_coinbase(message: CompactBlock) -> CompactBlock:
    """A compact block whose coinbase has a short id like the transactions that the receiver may have."""
    (first, *others), key = message.prefilled, sip_key(message.header, message.nonce)
    short_id = native.short_ids(key, transaction_ids([first.raw])[0])
    return msgspec.structs.replace(message, short_ids=short_id + message.short_ids, prefilled=tuple(others))
