"""The state as one hash: over all accounts, so the same on every node with the same tip.

SHA-256 over the accounts in the order of their keys, each as `32 key | u64 balance | u64 sequence`, little-endian:
what Bitcoin Core's `gettxoutsetinfo` does for unspent outputs. The coins are added up on the way.
"""

from __future__ import annotations

import struct
from hashlib import sha256
from typing import NamedTuple

from pychain.api.backend import Backend
from pychain.base.errors import PychainError
from pychain.ledger.store import Store

_ACCOUNT = struct.Struct("<32sQQ")
_PREFIXES = 256
"""The accounts are read by the first byte of their keys: a part of them at a time is sorted in memory."""
_PREFIXES_A_PIECE = 8
PAUSE_S = 0.0
"""Between two pieces: the node comes first."""
MAX_SCANS = 20
"""A chain that moves during each of so many scans is not at rest."""


class MovingError(PychainError):
    """New blocks keep coming."""


class StateHash(NamedTuple):
    """The state after a tip: its hash, the number of accounts, and the sum of their balances."""

    tip: bytes
    digest: bytes
    accounts: int
    balance: int


async def state_hash(backend: Backend) -> StateHash:
    """Scan the state, again if the tip has moved meanwhile. MovingError if it always does."""
    for _ in range(MAX_SCANS):
        tip, scan = backend.queries.tip, _Scan(backend.store)
        while await backend.aside(scan.advance):
            await backend.clock.sleep(PAUSE_S)
        if backend.queries.tip is tip:
            return StateHash(tip.hash, scan.hashed.digest(), scan.accounts, scan.balance)
    raise MovingError("new blocks keep coming: stop mining first")


class _Scan:
    """All accounts, some prefixes at a time."""

    def __init__(self, store: Store) -> None:
        self._store = store
        self._prefix = 0
        self.hashed = sha256()
        self.accounts = self.balance = 0

    def advance(self) -> bool:
        """Read the next piece; False at the end. It runs on a thread."""
        for prefix in range(self._prefix, self._prefix + _PREFIXES_A_PIECE):
            found = {
                key: account for piece in self._store.scan_accounts(bytes((prefix,))) for key, account in piece.items()
            }
            rows = [_ACCOUNT.pack(key, found[key].balance, found[key].sequence) for key in sorted(found)]
            self.hashed.update(b"".join(rows))
            self.accounts += len(found)
            self.balance += sum([account.balance for account in found.values()])
        self._prefix += _PREFIXES_A_PIECE
        return self._prefix < _PREFIXES
