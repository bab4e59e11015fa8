"""Finds blocks, transactions and accounts by an abbreviated hash or address, with bounded work.

An abbreviation is a prefix with an optional suffix, such as `3f9a…07c2`.

- Blocks: all headers are searched, in slices so that the node keeps running.
- Transactions: only the mempool and recent blocks are searched, because the index supports only whole txids.
- Accounts: the state is ordered by key, so an address prefix selects a range of it. The recipients of pending
  transfers and of immature rewards are searched too.
"""

from functools import partial
from itertools import chain, islice
from typing import NamedTuple

from pychain.api.backend import Backend
from pychain.api.consistency import wait_until_consistent
from pychain.api.render import compute_once
from pychain.base.errors import DecodeError
from pychain.chain.address import key_prefix
from pychain.chain.address_tables import cached_address
from pychain.chain.block import decode_block
from pychain.chain.hashes import HASH_BYTES, hash_hex, search_hashes
from pychain.ledger.tree import Entry

MIN_HEX_DIGITS = 4
MIN_ADDRESS_CHARACTERS = 4
"""The minimum length of an address prefix, not counting the network's prefix and the separator 1."""
MAX_MATCHES = 8
HEADERS_PER_SLICE = 100_000
"""The number of headers searched between two yields, a millisecond or two of work."""
RECENT_BLOCKS = 1_000
RECENT_TRANSACTIONS = 100_000
"""The approximate limit on cached txids of recent blocks, about 3 MB."""
BLOCKS_PER_READ = 32
MAX_CANDIDATES = 64
"""The maximum number of byte-level matches that are then compared as hex, which checks any odd digit."""


class Abbreviation(NamedTuple):
    """An abbreviated hash or address, as a lower-case prefix and a suffix that may be empty."""

    beginning: str
    end: str

    def matches(self, name: str) -> bool:
        """Returns True if `name` has this prefix and suffix."""
        return name.startswith(self.beginning) and name.endswith(self.end)

    @property
    def whole_bytes(self) -> tuple[bytes, int]:
        """The bytes that every matching hash contains, and their offset in it. Hex shows hashes in reverse order."""
        if len(self.end) >= MIN_HEX_DIGITS:  # Prefer the suffix, because block hashes all start with zeros.
            # Two hex digits make a byte, so an odd digit at the inner end is left out. `matches` checks it later.
            return bytes.fromhex(self.end[len(self.end) % 2 :])[::-1], 0
        begins = bytes.fromhex(self.beginning[: len(self.beginning) // 2 * 2])[::-1]
        return begins, HASH_BYTES - len(begins)


class AbbreviationSearch:
    """Searches one node by abbreviated hashes and addresses. It caches the txids of recent blocks."""

    def __init__(self, backend: Backend) -> None:
        self._backend = backend
        self._recent: dict[bytes, bytes] = {}
        """Maps the hashes of recent blocks to their concatenated txids, newest block first."""

    async def blocks(self, part: Abbreviation) -> list[Entry]:
        """Returns up to `MAX_MATCHES` blocks on any branch whose hashes match."""
        queries, clock = self._backend.queries, self._backend.clock
        found: list[Entry] = []
        for stop in range(queries.known_headers, 0, -HEADERS_PER_SLICE):
            start = max(0, stop - HEADERS_PER_SLICE)
            entries = queries.entries_like(*part.whole_bytes, MAX_CANDIDATES, start, stop)
            found += [entry for entry in entries if part.matches(hash_hex(entry.hash))]
            if len(found) >= MAX_MATCHES:
                break
            await clock.sleep(0)
        return found[:MAX_MATCHES]

    async def transactions(self, part: Abbreviation) -> list[bytes]:
        """Returns up to `MAX_MATCHES` matching txids from the mempool and recent blocks."""
        await wait_until_consistent(self._backend)  # The caller may have awaited something since its own check.
        pending = self._backend.queries.unconfirmed_entries()
        await self._update_recent_txids()
        mined = list(self._recent.values())
        join = partial(self._backend.run_in_thread, lambda: b"".join([each.transfer.txid for each in pending]))
        pending_txids = await compute_once(self._backend, pending, "packed txids", join)

        def search() -> list[bytes]:
            joined = b"".join([pending_txids, *mined])
            numbers = search_hashes(joined, *part.whole_bytes, MAX_CANDIDATES)
            txids = [joined[HASH_BYTES * number : HASH_BYTES * (number + 1)] for number in numbers]
            return [txid for txid in dict.fromkeys(txids) if part.matches(hash_hex(txid))][:MAX_MATCHES]

        return await self._backend.run_in_thread(search)

    async def accounts(self, part: Abbreviation) -> list[str]:
        """Returns up to `MAX_MATCHES` matching addresses of accounts that have coins, or will get some."""
        hrp = self._backend.queries.spec.hrp
        if len(part.beginning) < len(hrp) + 1 + MIN_ADDRESS_CHARACTERS:
            return []
        try:
            prefix = key_prefix(hrp, part.beginning)
        except DecodeError:
            return []
        await wait_until_consistent(self._backend)  # The caller may have awaited something since its own check.
        pieces = self._backend.store.scan_accounts(prefix)
        pending, miners = self._backend.queries.unconfirmed_entries(), self._backend.queries.immature_recipients()

        def search() -> list[str]:
            recipients = (each.transfer.recipient for each in pending)
            expecting = {key for key in chain(miners, recipients) if key.startswith(prefix)}
            stored = (key for piece in pieces for key in piece if key not in expecting)
            addresses = (cached_address(hrp, key) for key in chain(stored, sorted(expecting)))
            return list(islice((address for address in addresses if part.matches(address)), MAX_MATCHES))

        return await self._backend.run_in_thread(search)

    async def _update_recent_txids(self) -> None:
        """Update the cache of recent txids to the current tip, reading uncached blocks in batches."""
        entry: Entry | None = self._backend.queries.tip
        recent: dict[bytes, bytes] = {}
        size = 0
        while entry is not None and len(recent) < RECENT_BLOCKS and size < HASH_BYTES * RECENT_TRANSACTIONS:
            hashes: list[bytes] = []
            while entry is not None and len(hashes) < BLOCKS_PER_READ:
                hashes.append(entry.hash)
                entry = entry.parent
            missing = [block_hash for block_hash in hashes if block_hash not in self._recent]
            known = self._recent | (await self._backend.run_in_thread(partial(self._txids, missing)) if missing else {})
            for block_hash in hashes:
                recent[block_hash] = txids = known.get(block_hash, b"")
                size += len(txids)
        self._recent = recent

    def _txids(self, hashes: list[bytes]) -> dict[bytes, bytes]:
        """Returns the concatenated txids of each stored block, by block hash. Runs on a worker thread."""
        raws = {block_hash: self._backend.read_body(block_hash) for block_hash in hashes}
        return {block_hash: decode_block(raw).txids for block_hash, raw in raws.items() if raw is not None}
