"""Finding blocks, transactions and accounts by a part of their names, with bounded work.

A part is the beginning of a hash or an address, and optionally its end: `3f9a…07c2`, as programs shorten them.

- Blocks: all headers, in slices between which the node works on.
- Transactions: those of the mempool, and of the last blocks. The index of older ones is by whole ids.
- Accounts: those with an entry in the state. Its order is that of the keys, and so of the addresses.
"""

from __future__ import annotations

from functools import partial
from itertools import islice
from typing import NamedTuple

from pychain.api.backend import Backend
from pychain.api.settling import settled
from pychain.base.errors import DecodeError
from pychain.chain.address import encode_address, key_prefix
from pychain.chain.block import decode_block
from pychain.chain.hashes import HASH_BYTES, hash_hex, matching
from pychain.ledger.tree import Entry

MIN_HEX_DIGITS = 4
MIN_ADDRESS_CHARACTERS = 4
"""After the network's prefix and the 1."""
MAX_MATCHES = 8
HEADERS_A_SLICE = 100_000
"""A millisecond or two."""
RECENT_BLOCKS = 1_000
RECENT_TRANSACTIONS = 100_000
"""In the last blocks together: 3 MB of ids."""
BLOCKS_A_READ = 32
MAX_CANDIDATES = 64
"""Hashes that are compared as text, since only whole bytes are searched for."""


class Part(NamedTuple):
    """The beginning and the end of a name in lower case; the end may be empty."""

    beginning: str
    end: str

    def fits(self, name: str) -> bool:
        return name.startswith(self.beginning) and name.endswith(self.end)

    @property
    def whole_bytes(self) -> tuple[bytes, int]:
        """Raw bytes that every hash has which fits, and their offset. Hex shows a hash reversed."""
        if len(self.end) >= MIN_HEX_DIGITS:  # proof of work makes all beginnings alike
            return bytes.fromhex(self.end[len(self.end) % 2 :])[::-1], 0
        begins = bytes.fromhex(self.beginning[: len(self.beginning) // 2 * 2])[::-1]
        return begins, HASH_BYTES - len(begins)


class Finder:
    """One per node; it keeps the ids of the last blocks' transactions."""

    def __init__(self, backend: Backend) -> None:
        self._backend = backend
        self._recent: dict[bytes, bytes] = {}
        """Block hash -> joined txids, newest block first."""

    async def blocks(self, part: Part) -> list[Entry]:
        """Up to `MAX_MATCHES` blocks of any branch."""
        queries, clock = self._backend.queries, self._backend.clock
        found: list[Entry] = []
        for stop in range(queries.known_headers, 0, -HEADERS_A_SLICE):
            start = max(0, stop - HEADERS_A_SLICE)
            entries = queries.entries_like(*part.whole_bytes, MAX_CANDIDATES, start, stop)
            found += [entry for entry in entries if part.fits(hash_hex(entry.hash))]
            if len(found) >= MAX_MATCHES:
                break
            await clock.sleep(0)
        return found[:MAX_MATCHES]

    async def transactions(self, part: Part) -> list[bytes]:
        """Up to `MAX_MATCHES` txids."""
        await settled(self._backend)  # here, since the caller may have waited for something else since its beginning
        pending = list(self._backend.queries.mempool.entries())
        await self._follow_tip()
        mined = list(self._recent.values())

        def search() -> list[bytes]:
            joined = b"".join([*(each.transfer.txid for each in pending), *mined])
            numbers = matching(joined, *part.whole_bytes, MAX_CANDIDATES)
            txids = [joined[HASH_BYTES * number : HASH_BYTES * (number + 1)] for number in numbers]
            return [txid for txid in dict.fromkeys(txids) if part.fits(hash_hex(txid))][:MAX_MATCHES]

        return await self._backend.aside(search)

    async def accounts(self, part: Part) -> list[str]:
        """Up to `MAX_MATCHES` addresses."""
        hrp = self._backend.queries.spec.hrp
        if len(part.beginning) < len(hrp) + 1 + MIN_ADDRESS_CHARACTERS:
            return []
        try:
            prefix = key_prefix(hrp, part.beginning)
        except DecodeError:
            return []
        pieces = self._backend.store.scan_accounts(prefix)

        def search() -> list[str]:
            addresses = (encode_address(hrp, key) for piece in pieces for key in piece)
            return list(islice((address for address in addresses if part.fits(address)), MAX_MATCHES))

        return await self._backend.aside(search)

    async def _follow_tip(self) -> None:
        """Read the ids of the last blocks that are new here, some blocks at a time."""
        entry: Entry | None = self._backend.queries.tip
        recent: dict[bytes, bytes] = {}
        size = 0
        while entry is not None and len(recent) < RECENT_BLOCKS and size < HASH_BYTES * RECENT_TRANSACTIONS:
            hashes: list[bytes] = []
            while entry is not None and len(hashes) < BLOCKS_A_READ:
                hashes.append(entry.hash)
                entry = entry.parent
            missing = [block_hash for block_hash in hashes if block_hash not in self._recent]
            known = self._recent | (await self._backend.aside(partial(self._txids, missing)) if missing else {})
            for block_hash in hashes:
                recent[block_hash] = txids = known.get(block_hash, b"")
                size += len(txids)
        self._recent = recent

    def _txids(self, hashes: list[bytes]) -> dict[bytes, bytes]:
        """The joined txids of stored blocks. It runs on a thread."""
        raws = {block_hash: self._backend.read_body(block_hash) for block_hash in hashes}
        return {block_hash: decode_block(raw).txids for block_hash, raw in raws.items() if raw is not None}
