"""Reads of the journal and the large tables together: accounts, places of transactions, histories.

Reads look in the memtable first, then in the cache of accounts, then in the newest state of the tables. That state is
never ahead of the memtable, since a sweep writes only what reads see (`memtable` explains why the order is correct).
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping, Sequence
from functools import partial

import lmdb

from pychain.chain.hashes import split_hashes
from pychain.chain.transaction import KEY_BYTES
from pychain.consensus.accounts import ROW, decode_rows
from pychain.consensus.state import ABSENT, Account
from pychain.daemon.store.cache import AccountCache
from pychain.daemon.store.environment import Environment
from pychain.daemon.store.history import MAX_ENTRY, places, stored_entries
from pychain.daemon.store.memtable import Layer, Memtable
from pychain.daemon.store.records import decode_account, decode_entry, entry_of, keyed_accounts, number_key
from pychain.daemon.store.schema import Databases
from pychain.ledger.store import TransactionPlace
from pychain.native import look_up

_PREFETCHED = 4_096 * KEY_BYTES
"""Keys looked up at a time: those that miss hold the interpreter's lock for less than a millisecond."""

_SCANNED = 2_048
"""Accounts in a piece of a scan, about a millisecond."""


class State:
    """The large tables of one store, and the changes waiting to be written there."""

    def __init__(self, environment: Environment, databases: Databases, recovered: Layer, cached_accounts: int) -> None:
        """recovered: the journal's content. cached_accounts: how many the cache may keep."""
        self._environment = environment
        self._databases = databases
        self.memtable = Memtable(recovered)
        self.cache = AccountCache(cached_accounts)

    def account(self, key: bytes) -> Account:
        for layer in self.memtable.layers:
            if layer.accounts.table.count and (account := layer.accounts.find(key)) is not None:
                return account
        for cached in self.cache.generations:
            if cached.table.count and (account := cached.find(key)) is not None:
                return account
        row = self._environment.newest.get(self._databases.accounts, key)
        return ABSENT if row is None else decode_account(row)

    def account_rows(self, keys: bytes) -> bytes:
        """As `rows_of`; accounts read from the table are cached."""
        return self._rows(keys, self._environment.newest.get_many)

    def scan(self, prefix: bytes) -> Iterator[Mapping[bytes, Account]]:
        """As `scan_accounts` in `Store`: what is in memory first, then the table without it."""
        seen: list[dict[bytes, Account]] = []
        for layer in self.memtable.layers:
            waiting, accounts = layer.accounts.table.rows(), {}  # at once, while other threads change the layer
            for at in range(0, len(waiting), _SCANNED * ROW.size):
                piece = dict(decode_rows(waiting[at : at + _SCANNED * ROW.size]))
                accounts.update(piece)
                yield _selected(piece, prefix, seen)
            seen.append(accounts)
        start = prefix or b"\0"
        while rows := self._environment.newest.rows(self._databases.accounts, start, _SCANNED):
            keys, values = zip(*rows, strict=True)
            yield _selected(dict(decode_rows(keyed_accounts(keys, values))), prefix, seen)
            if not keys[-1].startswith(prefix):
                return
            start = rows[-1][0] + b"\0"

    def prefetch(self, keys: Sequence[bytes]) -> None:
        """As in `WritableStore`."""
        joined = b"".join(keys)
        for start in range(0, len(joined), _PREFETCHED):
            self._rows(joined[start : start + _PREFETCHED], self._environment.read_beside)

    def transaction(self, txid: bytes) -> TransactionPlace | None:
        entry = self._entry(txid)
        return None if entry is None else next(places((entry,), 1, self._block_of), None)

    def history(self, key: bytes, limit: int, before: bytes | None) -> list[TransactionPlace]:
        end = MAX_ENTRY
        if before is not None:
            entry = self._entry(before)
            if entry is None or self._block_of(entry >> 32) is None:
                return []
            end = entry
        return list(places(self._entries(key, end), limit, self._block_of))

    def swept(self) -> None:
        """Retire the frozen layer, as its sweep has ended."""
        layer = self.memtable.frozen
        assert layer is not None
        self.cache.swept(layer.accounts.table.rows())
        self.memtable.retire()

    def forget(self) -> None:
        """Drop everything in memory, as the store is closed."""
        self.memtable.replace(Layer())
        self.cache.clear()

    # --- inside

    def _rows(self, keys: bytes, read: Callable[[lmdb._Database, Sequence[bytes]], list[bytes | None]]) -> bytes:
        epoch = self.cache.epoch

        def stored(missing: bytes) -> bytes:
            wanted = split_hashes(missing)
            rows = keyed_accounts(wanted, read(self._databases.accounts, wanted))
            self.cache.put(rows, epoch)
            return rows

        in_memory = [*[layer.accounts for layer in self.memtable.layers], *self.cache.generations]
        return look_up(keys, [accounts.table for accounts in in_memory], stored)

    def _entry(self, txid: bytes) -> int | None:
        """The last place of a transaction, whether or not its block is still connected."""
        for layer in self.memtable.layers:
            place = layer.places.get(txid)
            if place is not None:
                return decode_entry(place[len(txid) :])
        row = self._environment.newest.get(self._databases.transactions, txid)
        return None if row is None else decode_entry(row)

    def _entries(self, key: bytes, before: int) -> Iterator[int]:
        """The entries of an account's history below one, newest first."""
        for members in self.memtable.blocks():
            if members.number <= before >> 32:
                first = entry_of(members.number, 0)
                yield from (entry for entry in (first + p for p in members.positions(key)) if entry < before)
            before = min(before, entry_of(members.number, 0))
        rows_before = partial(self._environment.newest.rows_before, self._databases.history)
        yield from stored_entries(rows_before, key, before)

    def _block_of(self, number: int) -> bytes | None:
        """The block connected under a number, as of the last `advance`."""
        return self._environment.pinned.get(self._databases.connections, number_key(number))


def _selected(
    piece: Mapping[bytes, Account], prefix: bytes, newer: Sequence[Mapping[bytes, Account]]
) -> dict[bytes, Account]:
    """The accounts of a piece under a prefix, without those that are gone or have a newer state elsewhere."""
    return {
        key: account
        for key, account in piece.items()
        if key.startswith(prefix) and account != ABSENT and not any(key in accounts for accounts in newer)
    }
