"""`maxfeerate`: the caller's own limit, so that a slip of the fee does not cost a fortune."""

from __future__ import annotations

from functools import lru_cache
from typing import Annotated

from msgspec import Meta

from pychain.api.errors import Code, RpcError, out_of_range
from pychain.base.errors import DecodeError
from pychain.base.units import COIN, format_coins, parse_coins
from pychain.chain.transaction import Transfer
from pychain.ledger.pending import fee_rate

MaxFeeRate = Annotated[
    float | str | bool | None,
    Meta(
        description="the highest fee rate to accept, in coins per kilobyte as in Core; 0 and null for no limit. True, "
        "which old clients send here to allow high fees, means null, and false the default"
    ),
]
DEFAULT_MAX_FEE_RATE = 0.1
"""Coins per kilobyte, as in Core: some thousand times what an ordinary transfer pays."""
EXCEEDED = "max-fee-exceeded"


def check_fee_rate(transfer: Transfer, limit: MaxFeeRate) -> None:
    """Raise an error if a transfer pays more than its sender wants."""
    highest = _base_units(limit)
    rate = fee_rate(transfer)
    if highest and rate > highest:
        text = (
            f"the fee rate is {format_coins(rate)} coins per kilobyte, maxfeerate is {format_coins(highest)}; "
            "0 allows any"
        )
        raise RpcError(Code.VERIFY_ERROR, f"{EXCEEDED}: {text}")


@lru_cache(64, typed=True)  # nearly all calls have the same limit, and 1.0 is not True
def _base_units(limit: MaxFeeRate) -> int:
    """The limit in base units per kilobyte, 0 for none."""
    if limit is None or limit is True:
        return 0
    if limit is False:
        limit = DEFAULT_MAX_FEE_RATE
    try:
        rate = parse_coins(limit if isinstance(limit, str) else f"{limit:.8f}")
    except DecodeError as error:
        raise out_of_range(f"maxfeerate: {error}") from None
    if rate >= COIN:
        raise out_of_range("maxfeerate is below 1 coin per kilobyte: it is in coins, not in base units")
    return rate
