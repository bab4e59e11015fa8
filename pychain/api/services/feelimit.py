"""The `maxfeerate` parameter, which protects callers from paying a huge fee by mistake."""

from functools import lru_cache
from typing import Annotated

from msgspec import Meta

from pychain.api.errors import Code, RpcError, out_of_range
from pychain.base.errors import DecodeError
from pychain.base.units import COIN, format_coins, parse_coins
from pychain.chain.transaction import Transfer
from pychain.ledger.mempool.pending import fee_rate
from pychain.wallet.payment import MAX_FEE_RATE

MaxFeeRate = Annotated[
    float | str | bool | None,
    Meta(
        description="the highest fee rate to accept, in coins per kilobyte as in Bitcoin Core, or 0 or null for no "
        "limit. For old clients that send `allowhighfees` here, true means no limit and false means the default"
    ),
]
DEFAULT_MAX_FEE_RATE = MAX_FEE_RATE / COIN
"""In coins per kilobyte, as in Bitcoin Core. It is thousands of times the rate of an ordinary transfer."""
EXCEEDED = "max-fee-exceeded"


def check_fee_rate(transfer: Transfer, limit: MaxFeeRate) -> None:
    """Raises RpcError if the transfer's fee rate exceeds `limit`, or if the limit is invalid."""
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
    """Convert `maxfeerate` to base units per kilobyte, where 0 means no limit. Raises RpcError if it is invalid."""
    if limit is None or limit is True:
        return 0
    if limit is False:
        limit = DEFAULT_MAX_FEE_RATE
    try:
        rate = parse_coins(limit if isinstance(limit, str) else f"{limit:.8f}")
    except DecodeError as error:
        raise out_of_range(f"maxfeerate: {error}") from None
    if rate >= COIN:
        raise out_of_range("maxfeerate must be below 1 coin per kilobyte: it is in coins, not in base units")
    return rate
