"""How the client pays through nodes of 0.3 and 0.4.

Neither has idempotency keys. So a refusal proves nothing about an earlier attempt, and `delivery` treats a transfer in
doubt as it does after a forgotten key. A node of 0.3 also lacks `sendnewtransaction` and `gettransferstatus`.
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any, TypeVar

import msgspec

from pychain.client.errors import METHOD_NOT_FOUND, RefusedError
from pychain.client.waiting import Caller

T = TypeVar("T")

UNPROTECTED_KEY = f"pychain-0-{0:032x}"
"""The key in the error of a call whose node may have its transfer, but has no keys. It is too old for any node, so a
repeated call is refused even if the node was upgraded in between."""
SEQUENCE_TAKEN_IN_0_3 = ("txn-already-in-mempool", "insufficient-fee", "conflict")
"""The reasons with which a node of 0.3 refuses a transfer because another one has its sequence."""


class WithFallbacks:
    """Passes calls on to a node, and makes up for the methods that a node of 0.3 lacks."""

    def __init__(self, node: Caller) -> None:
        self._node = node

    async def call(self, method: str, *params: Any, result: type[T], **limit: Any) -> T:
        """Call a method as `Caller` does. `limit` is the argument `timeout_s`, if the caller has given one."""
        try:
            return await self._node.call(method, *params, result=result, **limit)
        except RefusedError as error:
            if error.code != METHOD_NOT_FOUND or method not in ("gettransferstatus", "sendnewtransaction"):
                raise
        if method == "gettransferstatus":
            return msgspec.convert({"status": "unknown"}, result)
        # Both methods begin with the transfer and the fee limit. The key and its origin come one place later here.
        keyed = [None, *params[2:4]] if params[2:] else []
        return await self._node.call("sendrawtransaction", *params[:2], *keyed, result=result, **limit)


@contextmanager
def explaining_missing_keys() -> Iterator[None]:
    """Reword the error of a node that cannot look up an idempotency key."""
    try:
        yield
    except RefusedError as error:
        if error.code != METHOD_NOT_FOUND:
            raise
        raise RefusedError(error.code, "idempotency keys need a node of version 0.5, so nothing was sent") from None
