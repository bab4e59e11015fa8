"""The next blocks as miners would make them now, from the mempool alone."""

from __future__ import annotations

from collections.abc import Iterable
from typing import NamedTuple

from pychain.api.backend import Backend
from pychain.base.time import seconds
from pychain.ledger.pending import Pending, fee_rate
from pychain.ledger.template import Selection

MAX_BLOCKS = 8
FRESH_NS = seconds(2)
"""How long one projection is used: selecting from a full mempool takes a while on a thread."""
RECENT_BLOCKS = 24
"""Blocks whose mean interval tells when the next ones may come."""
_SLICE = 2_500


class Projected(NamedTuple):
    """One block to come. Rates are base units per 1,000 bytes."""

    transfers: int
    size: int
    fees: int
    least_rate: int
    best_rate: int


class Projection:
    """One per node; it keeps the last result."""

    def __init__(self, backend: Backend) -> None:
        self._backend = backend
        self._blocks: list[Projected] = []
        self._places: dict[bytes, int] = {}
        self._made: tuple[int, int] | None = None
        """The mempool's revision at the last selection, and its time (monotonic ns)."""

    def interval_s(self) -> float:
        """Mean seconds between the last blocks by their own times; the network's target while there are too few."""
        queries = self._backend.queries
        tip = queries.tip
        blocks = min(RECENT_BLOCKS, tip.height - 1)  # the time of genesis does not tell how long block 1 took
        if blocks < 1:
            return float(queries.spec.spacing_s)
        return max(0, tip.header.time - tip.ancestor(tip.height - blocks).header.time) / blocks

    async def place(self, txid: bytes) -> int | None:
        """The number of the block that will have a pending transfer, 1 for the next; None if it is none of them."""
        await self.blocks()
        return self._places.get(txid)

    async def blocks(self) -> list[Projected]:
        """Up to `MAX_BLOCKS` blocks, the next one first."""
        mempool, now_ns = self._backend.queries.mempool, self._backend.clock.mono_ns()
        if self._made is not None:
            revision, at_ns = self._made
            if revision == mempool.revision or now_ns - at_ns < FRESH_NS:
                return self._blocks
        self._made = (mempool.revision, now_ns)
        entries, room = list(mempool.entries()), self._backend.queries.next_rules.max_block_bytes
        self._blocks, self._places = await self._backend.aside(lambda: project(entries, room))
        return self._blocks


def project(entries: Iterable[Pending], max_block_bytes: int) -> tuple[list[Projected], dict[bytes, int]]:
    """The next blocks by the selection that templates use, and the block's number (from 1) by txid."""
    queues: dict[bytes, list[Pending]] = {}
    for pending in entries:
        queues.setdefault(pending.transfer.sender, []).append(pending)
    for queue in queues.values():
        queue.sort(key=lambda pending: pending.transfer.sequence)
    blocks: list[Projected] = []
    places: dict[bytes, int] = {}
    while queues and len(blocks) < MAX_BLOCKS:
        selection = Selection([tuple(queue) for queue in queues.values()], max_block_bytes)
        while not selection.advance(_SLICE):
            pass
        transfers = selection.transfers
        if not transfers:
            break
        rates = [fee_rate(transfer) for transfer in transfers]
        size = sum(len(transfer.raw) for transfer in transfers)
        blocks.append(Projected(len(transfers), size, selection.fees, min(rates), max(rates)))
        places.update(dict.fromkeys([transfer.txid for transfer in transfers], len(blocks)))
        taken: dict[bytes, int] = {}
        for transfer in transfers:
            taken[transfer.sender] = taken.get(transfer.sender, 0) + 1
        queues = {sender: left for sender, queue in queues.items() if (left := queue[taken.get(sender, 0) :])}
    return blocks, places
