"""How many transactions the active chain has up to each height: counted from the bodies when first asked for, and
remembered."""

from __future__ import annotations

from array import array
from functools import partial

from pychain.api.backend import Backend
from pychain.base.codec import Reader
from pychain.chain.header import HEADER_BYTES
from pychain.ledger.tree import Entry

SLICE = 500
"""Blocks read between two looks at the chain: some tens of milliseconds on a thread."""


class TransactionCounts:
    """One per node; eight bytes per block."""

    def __init__(self, backend: Backend) -> None:
        self._backend = backend
        self._totals = array("Q", (1,))
        """Transactions up to each height; genesis has its coinbase."""
        self._last = backend.queries.tip.ancestor(0).hash
        """Hash of the last block that is counted; a development network may have forgotten it since."""

    async def up_to(self, entry: Entry) -> int | None:
        """The transactions from genesis to a block of the active chain, inclusive; None where bodies are missing. Takes
        some seconds per 100,000 blocks that were not counted before."""
        while True:
            counted = self._counted(entry)
            if counted == entry.height:
                return self._totals[counted]
            last = entry.ancestor(min(counted + SLICE, entry.height))
            hashes = [last.ancestor_hash(height) for height in range(counted + 1, last.height + 1)]
            counts = await self._backend.aside(partial(_counts, self._backend, hashes))
            if len(counts) < len(hashes):
                return None
            if self._counted(last) == counted:  # nobody else has counted them meanwhile
                del self._totals[counted + 1 :]
                for count in counts:
                    self._totals.append(self._totals[-1] + count)
                self._last = last.hash

    def _counted(self, entry: Entry) -> int:
        """The height up to which the blocks before an entry are counted."""
        queries = self._backend.queries
        last = queries.entry(self._last)
        return 0 if last is None else queries.fork_point(last, entry).height


def _counts(backend: Backend, hashes: list[bytes]) -> list[int]:
    """The number of transactions of each block, up to the first whose body is missing. It runs on a thread."""
    counts = []
    for block_hash in hashes:
        raw = backend.read_body(block_hash)
        if raw is None:
            break
        counts.append(Reader(raw, HEADER_BYTES).compact_size())
    return counts
