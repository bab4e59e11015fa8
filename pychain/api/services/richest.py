"""The richest accounts: a scan of all accounts in small pieces on other threads, kept for a while.

There is no index by balance, which every block would have to update. A scan of five million accounts takes some seconds
of one thread; the next one begins only after fifty times as long, so that it costs a node two percent at the most.
"""

from __future__ import annotations

import heapq
from collections.abc import Iterator, Mapping
from typing import NamedTuple

from pychain.api.backend import Backend
from pychain.base.time import NS
from pychain.consensus.state import Account

MAX_RICHEST = 500
_KEPT = 2 * MAX_RICHEST
"""Accounts kept during a scan: some of them may have spent their coins at its end."""
REST = 50
"""The pause after a scan, as a multiple of its duration."""
MIN_REST_NS = NS
PAUSE_S = 0.001
"""Between two pieces: the interpreter runs one thread at a time, and the node comes first."""

Rich = tuple[int, bytes]
"""A balance and its key."""


class Ranking(NamedTuple):
    """The richest accounts in the state at `height`, highest balance first, and how many accounts there were."""

    height: int
    accounts: int
    richest: list[Rich]


class Richest:
    """One per node; it works only when it is asked."""

    def __init__(self, backend: Backend) -> None:
        self._backend = backend
        self._found: Ranking | None = None
        self._tip = b""
        self._rests_until_ns = 0
        self._is_scanning = False
        self._ended = backend.signal()

    async def ranking(self) -> Ranking:
        """The ranking, scanned again if the tip has moved and the last scan is long ago. Callers during a scan get the
        last ranking, or wait for the first."""
        while self._is_scanning:
            if self._found is not None:
                return self._found
            await self._ended.wait()
        is_fresh = self._tip == self._backend.queries.tip.hash or self._backend.clock.mono_ns() < self._rests_until_ns
        if self._found is None or not is_fresh:
            self._is_scanning = True
            self._ended.clear()
            try:
                self._found = await self._scan()
            finally:  # also if the caller disconnects
                self._is_scanning = False
                self._ended.set()
        return self._found

    async def _scan(self) -> Ranking:
        backend = self._backend
        began_ns, scan = backend.clock.mono_ns(), _Scan(backend.store.scan_accounts())
        while await backend.aside(scan.advance):
            await backend.clock.sleep(PAUSE_S)
        queries = backend.queries
        keys = [key for _, key in scan.best]
        now = [(account.balance, key) for account, key in zip(backend.store.accounts(keys), keys, strict=True)]
        ended_ns = backend.clock.mono_ns()
        self._tip = queries.tip.hash
        self._rests_until_ns = ended_ns + max(MIN_REST_NS, REST * (ended_ns - began_ns))
        return Ranking(queries.tip.height, scan.accounts, sorted(now, reverse=True)[:MAX_RICHEST])


class _Scan:
    """The richest of the accounts seen so far, highest balance first, and their number."""

    def __init__(self, pieces: Iterator[Mapping[bytes, Account]]) -> None:
        self._pieces = pieces
        self.best: list[Rich] = []
        self.accounts = 0

    def advance(self) -> bool:
        """Look at the next piece; False at the end. It runs on a thread."""
        piece = next(self._pieces, None)
        if piece is None:
            return False
        self.accounts += len(piece)
        bar = self.best[-1][0] if len(self.best) == _KEPT else 1
        richer = [(account.balance, key) for key, account in piece.items() if account.balance >= bar]
        if richer:
            self.best = heapq.nlargest(_KEPT, [*self.best, *richer])
        return True
