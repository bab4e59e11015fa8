"""The state transition: accounts in, accounts and an undo record out, exactly reversible.

State is `account -> (balance, sequence)`; an absent account is (0, 0). The sequence is the account's nonce: the number
that its next transfer must have. Connecting block h applies its transfers in order and then credits the coinbase of
block h - maturity on the same branch, so a reward can first be spent in the next block.
"""

from __future__ import annotations

from typing import NamedTuple

from pychain import native
from pychain.base.codec import Reader, compact_size
from pychain.base.errors import DecodeError
from pychain.chain.block import Block
from pychain.chain.hashes import index_in
from pychain.chain.spec import ChainSpec
from pychain.chain.transaction import KEY_BYTES, Coinbase
from pychain.consensus.accounts import ABSENT as ABSENT
from pychain.consensus.accounts import ROW, AccountTable, decode_rows, rows_of
from pychain.consensus.accounts import Account as Account
from pychain.consensus.accounts import AccountReader as AccountReader
from pychain.consensus.accounts import BulkAccountReader as BulkAccountReader
from pychain.consensus.rules import Rule, RuleError
from pychain.consensus.semantic import coinbase_of
from pychain.consensus.subsidy import subsidy

_NO_ROW, _ONE_ROW = compact_size(0), compact_size(1)


class Reward(NamedTuple):
    """A coinbase that has not matured."""

    recipient: bytes
    amount: int


Undo = tuple[tuple[bytes, Account], ...]
"""The accounts that a block touched, as they were before it, in the order of first touch."""


def reward_of(coinbase: Coinbase) -> Reward:
    return Reward(coinbase.recipient, coinbase.amount)


def maturing_height(spec: ChainSpec, height: int) -> int | None:
    """The height whose coinbase is credited when block `height` connects, None if nothing matures."""
    matures = height - spec.maturity
    return matures if matures >= 1 else None


def genesis_accounts(spec: ChainSpec) -> dict[bytes, Account]:
    """The state at height 0."""
    return {key: Account(amount, 0) for key, amount in spec.allocations if amount}


class BlockConnection:
    """One block being applied to a state. Its accounts are read in slices, since they may come from a disk; then the C
    core applies all transfers at once.

    Call `advance` until it returns True; then `changes` has the touched accounts as they are after the block and `undo`
    as they were before. A RuleError leaves the state unchanged: nothing is written until the caller takes `changes`.
    The block's transfers must have passed level 2.
    """

    def __init__(
        self, spec: ChainSpec, block: Block, height: int, accounts: BulkAccountReader, matured: Reward | None
    ) -> None:
        """`matured` is the reward of the block at `maturing_height`; with maturity 0 the block's own reward is used."""
        self.coinbase = _coinbase_at(block, height)
        self._spec = spec
        self._accounts = accounts
        self._credit = _credit(spec, self.coinbase, matured)
        self._columns, self._transfers = block.columns, block.count - 1
        self._keys = self._columns.keys
        if self._credit is not None and index_in(self._keys, self._credit.recipient) < 0:
            self._keys += self._credit.recipient
        self._before = b""
        self.rows = b""
        """`changes` as rows."""

    @property
    def changes(self) -> AccountTable:
        return AccountTable(self.rows)

    @property
    def undo(self) -> Undo:
        return tuple(decode_rows(self._before))

    @property
    def undo_record(self) -> bytes:
        """`undo` encoded."""
        return compact_size(self.work_done) + self._before

    @property
    def work_done(self) -> int:
        """Accounts read so far."""
        return len(self._before) // ROW.size

    def advance(self, budget: int) -> bool:
        """Read up to `budget` accounts; True when they were the last ones, and the whole block is applied."""
        start, end = KEY_BYTES * self.work_done, KEY_BYTES * (self.work_done + budget)
        self._before += rows_of(self._accounts, self._keys[start:end])
        if end < len(self._keys):
            return False
        rows, applied, fees = native.apply_transfers(self._before, self._columns.transfers)
        if applied < self._transfers:
            raise self._fault(rows, applied)
        _check_amount(self._spec, self.coinbase, fees)
        if self._credit is not None:
            at = ROW.size * index_in(self._keys, self._credit.recipient)
            key, balance, sequence = ROW.unpack_from(rows, at)
            rows = b"".join((rows[:at], ROW.pack(key, balance + self._credit.amount, sequence), rows[at + ROW.size :]))
        self.rows = rows
        return True

    def _fault(self, rows: bytes, applied: int) -> RuleError:
        """Why the next transfer cannot be applied to these accounts."""
        sender, _, sequence, amount, fee = self._columns.move(applied)
        _, balance, due = ROW.unpack_from(rows, ROW.size * sender)
        if sequence != due:
            return RuleError(Rule.TX_SEQUENCE, f"transfer {applied + 1} has {sequence}, its account is at {due}")
        return RuleError(Rule.TX_BALANCE, f"transfer {applied + 1} costs {amount + fee}, its account has {balance}")


def connect_block(
    spec: ChainSpec, block: Block, height: int, accounts: BulkAccountReader, matured: Reward | None
) -> BlockConnection:
    """A completed `BlockConnection`."""
    connection = BlockConnection(spec, block, height, accounts, matured)
    connection.advance(2 * block.count)
    return connection


class EmptyBlocks:
    """Consecutive blocks without transfers being applied to a state, as `BlockConnection` would, at a fraction of its
    cost. `changes` has the accounts that they have credited."""

    def __init__(self, spec: ChainSpec, accounts: AccountReader) -> None:
        self._spec = spec
        self._accounts = accounts
        self.changes: dict[bytes, Account] = {}

    def connect(self, block: Block, height: int, matured: Reward | None) -> bytes:
        """Apply the next block. Returns its undo record."""
        coinbase = _coinbase_at(block, height)
        _check_amount(self._spec, coinbase, 0)
        credit = _credit(self._spec, coinbase, matured)
        if credit is None:
            return _NO_ROW
        key, amount = credit
        before = self.changes.get(key) or self._accounts.account(key)
        self.changes[key] = Account(before.balance + amount, before.sequence)
        return _ONE_ROW + ROW.pack(key, before.balance, before.sequence)


def _coinbase_at(block: Block, height: int) -> Coinbase:
    coinbase = coinbase_of(block)
    if coinbase.height != height:
        raise RuleError(Rule.COINBASE_HEIGHT, f"it names {coinbase.height}, the block is at {height}")
    return coinbase


def _check_amount(spec: ChainSpec, coinbase: Coinbase, fees: int) -> None:
    due = subsidy(spec, coinbase.height) + fees
    if coinbase.amount != due:
        raise RuleError(Rule.COINBASE_AMOUNT, f"it claims {coinbase.amount} where {due} is due")


def _credit(spec: ChainSpec, coinbase: Coinbase, matured: Reward | None) -> Reward | None:
    """The reward that a block credits; one of nothing touches no account."""
    reward = reward_of(coinbase) if spec.maturity == 0 else matured
    return reward if reward is not None and reward.amount else None


def decode_undo(data: bytes) -> Undo:
    """The undo record in `data`; DecodeError if it is damaged."""
    return tuple(decode_rows(rows_of_undo(data)))


def rows_of_undo(data: bytes) -> bytes:
    """The accounts of an undo record, as rows; DecodeError if it is damaged."""
    reader = Reader(data)
    count = reader.compact_size()
    if count * ROW.size != reader.remaining:
        raise DecodeError(f"an undo record of {count} accounts has {reader.remaining} bytes")
    return reader.take(reader.remaining)
