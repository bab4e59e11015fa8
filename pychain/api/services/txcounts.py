"""Counts the transactions of the active chain up to each height, for `getchaintxstats`."""

from __future__ import annotations

from array import array
from functools import partial

from pychain.api.backend import Backend
from pychain.base.codec import Reader
from pychain.chain.header import HEADER_BYTES
from pychain.ledger.tree import Entry

SLICE = 500
"""The number of blocks read in one job on a worker thread, which takes some tens of milliseconds."""


class TransactionCounts:
    """A cache of cumulative transaction counts by height. It is filled on demand and uses eight bytes per block."""

    def __init__(self, backend: Backend) -> None:
        self._backend = backend
        self._totals = array("Q", (1,))
        """The cumulative count at each height. Genesis has one transaction, its coinbase."""
        self._last = backend.queries.tip.ancestor(0).hash
        """The hash of the last counted block. After a `dev_revert` the node may no longer know it."""

    async def up_to(self, entry: Entry) -> int | None:
        """Returns the number of transactions from genesis up to and including an active block.

        Returns None if a required block is not stored. Takes a few seconds per 100,000 blocks that are not cached yet.
        """
        while True:
            counted = self._valid_height(entry)
            if counted == entry.height:
                return self._totals[counted]
            last = entry.ancestor(min(counted + SLICE, entry.height))
            hashes = [last.ancestor_hash(height) for height in range(counted + 1, last.height + 1)]
            counts = await self._backend.run_in_thread(partial(_read_counts, self._backend, hashes))
            if len(counts) < len(hashes):
                return None
            if self._valid_height(last) == counted:  # nobody else has counted them meanwhile
                # Counts above the fork point belong to a branch that is no longer active.
                del self._totals[counted + 1 :]
                for count in counts:
                    self._totals.append(self._totals[-1] + count)
                self._last = last.hash

    def _valid_height(self, entry: Entry) -> int:
        """Returns the height up to which the cached counts are valid for the chain that ends at `entry`."""
        queries = self._backend.queries
        last = queries.entry(self._last)
        return 0 if last is None else queries.fork_point(last, entry).height


def _read_counts(backend: Backend, hashes: list[bytes]) -> list[int]:
    """Returns each block's transaction count, stopping at the first missing body. Runs on a worker thread."""
    counts = []
    for block_hash in hashes:
        raw = backend.read_body(block_hash)
        if raw is None:
            break
        counts.append(Reader(raw, HEADER_BYTES).compact_size())
    return counts
