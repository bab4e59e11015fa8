"""What a test allows its history to do."""

from collections.abc import Sequence
from dataclasses import dataclass
from enum import StrEnum, auto
from numbers import Integral

from pychain.api.dev.reorg import MAX_DEPTH
from pychain.base.text import counted, did_you_mean
from pychain.chain.transaction import MAX_MEMO_BYTES
from pychain.client.arguments import check_type
from pychain.testing.wallet import Wallet

MAX_CONFIRMATIONS = MAX_DEPTH
SHOWN_ACCOUNTS = 3
SHOWN_ADDRESS = 16

type Account = Wallet | str


class Fault(StrEnum):
    """The kinds of fault, by the names that `without` accepts."""

    REORG = auto()
    REWARD = auto()
    BUMP = auto()
    DROP = auto()
    LEAVE_OUT = auto()
    FLOOD = auto()
    DRAIN = auto()
    BAD_CALLS = auto()
    LAGGING = auto()
    OUTAGE = auto()
    PARTITION = auto()
    KILL = auto()
    PAUSE = auto()
    FULL_DISK = auto()


@dataclass(frozen=True)
class Bounds:
    """The arguments of `History`, which describes them. The test may add to `watch` and `memos` during the run."""

    watch: Sequence[Account]
    memos: Sequence[str | bytes]
    spend_from: Sequence[Wallet]
    drain: Sequence[Wallet]
    refill: Sequence[Account]
    confirmations: int
    deepest_reorg: int
    without: Sequence[str]
    load_balanced: bool
    supervised: bool

    def __post_init__(self) -> None:
        accounts = "wallets or addresses"
        _check_items("watch", self.watch, (Wallet, str), accounts)
        _check_items("refill", self.refill, (Wallet, str), accounts)
        _check_items("spend_from", self.spend_from, (Wallet,), "wallets, whose keys sign")
        _check_items("drain", self.drain, (Wallet,), "wallets, whose keys sign")
        _check_items("memos", self.memos, (str, bytes), "texts or bytes")
        _check_items("without", self.without, (str,), "names of faults")
        check_range("confirmations", self.confirmations, 1, MAX_CONFIRMATIONS)
        check_range("deepest_reorg", self.deepest_reorg, 0, MAX_DEPTH)
        for memo in self.memos:
            encode_memo(memo)
        for name in self.without:
            if name not in Fault:
                raise ValueError(
                    f"`without` has '{name}', but the faults are {', '.join(Fault)}{did_you_mean(name, Fault)}"
                )

    @property
    def final_depth(self) -> int:
        """The confirmations after which the program counts a transfer, and no reorganisation can undo it."""
        return max(self.confirmations, self.deepest_reorg + 1)

    def describe(self) -> str:
        parts = [counted(self.confirmations, "confirmation"), f"reorganisations up to depth {self.deepest_reorg}"]
        roles = {"pays": self.watch, "spends from": self.spend_from, "drains": self.drain, "refills": self.refill}
        parts += [f"{role} {_name_accounts(accounts)}" for role, accounts in roles.items() if accounts]
        if self.load_balanced:
            parts.append("behind a load balancer")
        if self.supervised:
            parts.append("restarts after an exit")
        if self.without:
            parts.append(f"without {', '.join(self.without)}")
        return "; ".join(parts)


def name_account(account: Account) -> str:
    """Returns the name that the test has given to a wallet, or the start of an address."""
    if isinstance(account, str):
        return f"{account[:SHOWN_ADDRESS]}..."
    return f"wallet {account.index}" if isinstance(account.index, int) else account.index


def encode_memo(memo: str | bytes) -> bytes:
    """Returns a memo as bytes. Raises ValueError if no transfer can have it."""
    check_type("memo", memo, (str, bytes), "text or bytes")
    encoded = memo.encode() if isinstance(memo, str) else memo
    if len(encoded) > MAX_MEMO_BYTES:
        raise ValueError(f"a memo has {len(encoded):,} bytes, but the limit is {MAX_MEMO_BYTES}")
    return encoded


def check_range(name: str, value: int, lowest: int, highest: int) -> None:
    check_type(name, value, Integral, "a whole number")
    if not lowest <= value <= highest:
        raise ValueError(f"`{name}` must be from {lowest} to {highest:,}, not {value}")


def _name_accounts(accounts: Sequence[Account]) -> str:
    names = ", ".join(map(name_account, accounts[:SHOWN_ACCOUNTS]))
    return names if len(accounts) <= SHOWN_ACCOUNTS else f"{names} and {len(accounts) - SHOWN_ACCOUNTS:,} more"


def _check_items(name: str, items: object, kinds: tuple[type, ...], what: str) -> None:
    # A set is refused, because its order differs between runs, and so would the history.
    if not isinstance(items, (list, tuple)):
        raise TypeError(f"`{name}` must be a list of {what}, not a {type(items).__name__}")
    for item in items:
        if not isinstance(item, kinds):
            raise TypeError(f"`{name}` must be a list of {what}, but has a {type(item).__name__}")
