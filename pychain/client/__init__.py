"""A typed async client for a node's API.

async with Client(endpoint_of(datadir)) as node:
    height = await node.call("getblockcount", result=int)
    info = await node.chain_info()
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from pychain import lazy_exports

if TYPE_CHECKING:
    from pychain.client.client import Call, Client, Event
    from pychain.client.endpoint import Endpoint, endpoint_of, stratum_of
    from pychain.client.errors import ClientError, RefusedError, UnauthorizedError, UnreachableError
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
            "pychain.client.client": "Call Client Event",
            "pychain.client.endpoint": "Endpoint endpoint_of stratum_of",
            "pychain.client.errors": "ClientError RefusedError UnauthorizedError UnreachableError",
            "pychain.client.results": "Account ChainInfo ChainSpec ChainTip FeeEstimate Header HistoryEntry Located "
            "MempoolEntry MempoolInfo MiningInfo NetworkInfo Peer PendingPayment",
        },
    )

__all__ = [
    "Account",
    "Call",
    "ChainInfo",
    "ChainSpec",
    "ChainTip",
    "Client",
    "ClientError",
    "Endpoint",
    "Event",
    "FeeEstimate",
    "Header",
    "HistoryEntry",
    "Located",
    "MempoolEntry",
    "MempoolInfo",
    "MiningInfo",
    "NetworkInfo",
    "Peer",
    "PendingPayment",
    "RefusedError",
    "UnauthorizedError",
    "UnreachableError",
    "endpoint_of",
    "stratum_of",
]
