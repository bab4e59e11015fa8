"""Typed clients for a node's API: `BlockingClient`, and `Client` for asyncio. docs/topics/client.md is the guide.

with BlockingClient.connect("dev") as node:
    node.wait(node.pay(key, address, 1_000, memo="rent"))
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from pychain import lazy_exports

if TYPE_CHECKING:
    from pychain.client.apps import AppClient, AsyncAppClient, Receipt
    from pychain.client.blocking import BlockingClient
    from pychain.client.blocks import BlockEvent, BlockInfo, TransferInfo
    from pychain.client.client import Call, Client, Event
    from pychain.client.endpoint import Endpoint, endpoint_of, stratum_of
    from pychain.client.errors import (
        CallError,
        ClientError,
        CursorError,
        DroppedError,
        InvalidPaymentError,
        NoReceiptError,
        RefusedError,
        UnauthorizedError,
        UnreachableError,
    )
    from pychain.client.results import (
        Account,
        ChainInfo,
        ChainSpec,
        ChainTip,
        FeeEstimate,
        Header,
        HistoryEntry,
        Located,
        MempoolEntry,
        MempoolInfo,
        MiningInfo,
        NetworkInfo,
        Peer,
        PendingPayment,
    )
else:
    __getattr__, __dir__ = lazy_exports(
        __name__,
        {
            "pychain.client.apps": "AppClient AsyncAppClient Receipt",
            "pychain.client.blocking": "BlockingClient",
            "pychain.client.blocks": "BlockEvent BlockInfo TransferInfo",
            "pychain.client.client": "Call Client Event",
            "pychain.client.endpoint": "Endpoint endpoint_of stratum_of",
            "pychain.client.errors": "CallError ClientError CursorError DroppedError InvalidPaymentError "
            "NoReceiptError RefusedError UnauthorizedError UnreachableError",
            "pychain.client.results": "Account ChainInfo ChainSpec ChainTip FeeEstimate Header HistoryEntry Located "
            "MempoolEntry MempoolInfo MiningInfo NetworkInfo Peer PendingPayment",
        },
    )

__all__ = [
    "Account",
    "AppClient",
    "AsyncAppClient",
    "BlockEvent",
    "BlockInfo",
    "BlockingClient",
    "Call",
    "CallError",
    "ChainInfo",
    "ChainSpec",
    "ChainTip",
    "Client",
    "ClientError",
    "CursorError",
    "DroppedError",
    "Endpoint",
    "Event",
    "FeeEstimate",
    "Header",
    "HistoryEntry",
    "InvalidPaymentError",
    "Located",
    "MempoolEntry",
    "MempoolInfo",
    "MiningInfo",
    "NetworkInfo",
    "NoReceiptError",
    "Peer",
    "PendingPayment",
    "Receipt",
    "RefusedError",
    "TransferInfo",
    "UnauthorizedError",
    "UnreachableError",
    "endpoint_of",
    "stratum_of",
]
