"""Accounts one by one, as objects, and by the thousand, as rows that only the C core reads.

A row is `32 key | u64 balance | u64 sequence`, little-endian: the same in memory, in undo records and in the store.
"""

from __future__ import annotations

import struct
from collections.abc import Callable, ItemsView, Iterable, Iterator, Mapping, Sequence
from typing import Protocol

import msgspec

from pychain import native
from pychain.chain.hashes import split_hashes

ROW = struct.Struct("<32sQQ")
_VALUES = struct.Struct("<32xQQ")


class Account(msgspec.Struct, frozen=True, gc=False):
    """Balance in base units, and the sequence (nonce) that the next transfer must have."""

    balance: int
    sequence: int


ABSENT = Account(0, 0)


class AccountReader(Protocol):
    """A source of accounts."""

    def account(self, key: bytes) -> Account:
        """The account of a 32-byte public key; `ABSENT` if there is none."""
        ...


class BulkAccountReader(AccountReader, Protocol):
    """A source of accounts that can read those of a whole block at once. One that keeps rows also has `account_rows`:
    see `rows_of`."""

    def accounts(self, keys: Sequence[bytes]) -> list[Account]:
        """`account` of each key, in order; cheaper than one by one."""
        ...


def rows_of(reader: BulkAccountReader, keys: bytes) -> bytes:
    """The row of each key, both back to back."""
    read: Callable[[bytes], bytes] | None = getattr(reader, "account_rows", None)
    if read is not None:
        return read(keys)
    wanted = split_hashes(keys)
    if len(wanted) < 2:  # for blocks without transfers any `AccountReader` will do
        return encode_rows([(key, reader.account(key)) for key in wanted])
    return encode_rows(zip(wanted, reader.accounts(wanted), strict=True))


def encode_rows(accounts: Iterable[tuple[bytes, Account]]) -> bytes:
    return b"".join([ROW.pack(key, account.balance, account.sequence) for key, account in accounts])


def decode_rows(rows: bytes) -> list[tuple[bytes, Account]]:
    return [(key, Account(balance, sequence)) for key, balance, sequence in ROW.iter_unpack(rows)]


def accounts_in(rows: bytes) -> list[Account]:
    return [Account(*values) for values in _VALUES.iter_unpack(rows)]


class AccountTable(Mapping[bytes, Account]):
    """Accounts by key, kept as rows in `table`. One thread at a time may write, while any others read."""

    __slots__ = ("table",)

    def __init__(self, rows: bytes = b"") -> None:
        self.table = native.Table(ROW.size, rows)

    def find(self, key: bytes) -> Account | None:
        row = self.table.get(key)
        return None if row is None else Account(*_VALUES.unpack(row))

    def update(self, accounts: Mapping[bytes, Account] | Iterable[tuple[bytes, Account]]) -> None:
        self.table.put(as_rows(accounts) if isinstance(accounts, Mapping) else encode_rows(accounts))

    def items(self) -> ItemsView[bytes, Account]:
        """As they are now."""
        return dict(decode_rows(self.table.rows())).items()

    def __getitem__(self, key: bytes) -> Account:
        account = self.find(key)
        if account is None:
            raise KeyError(key)
        return account

    def __setitem__(self, key: bytes, account: Account) -> None:
        self.update(((key, account),))

    def __iter__(self) -> Iterator[bytes]:
        return iter([key for key, _, _ in ROW.iter_unpack(self.table.rows())])

    def __len__(self) -> int:
        return self.table.count

    def __repr__(self) -> str:
        return f"AccountTable({dict(self.items())})"


def as_rows(accounts: Mapping[bytes, Account]) -> bytes:
    return accounts.table.rows() if type(accounts) is AccountTable else encode_rows(accounts.items())
