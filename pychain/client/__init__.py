"""Typed clients for a node's API: `BlockingClient`, and `Client` for asyncio. docs/topics/client.md is the guide.

with BlockingClient.connect("dev") as node:
    node.wait(node.pay(key, address, 1_000, memo="rent"))
"""

from typing import TYPE_CHECKING

from pychain.base.lazy_exports import lazy_exports

if TYPE_CHECKING:
    from pychain.client.apps import AppClient as AppClient, AsyncAppClient as AsyncAppClient
    from pychain.client.blocking import BlockingClient as BlockingClient
    from pychain.client.blocks import BlockEvent as BlockEvent, BlockInfo as BlockInfo, TransferInfo as TransferInfo
    from pychain.client.client import Call as Call, Client as Client, Event as Event
    from pychain.client.confirmations import TransferStatus as TransferStatus
    from pychain.client.endpoint import Endpoint as Endpoint, endpoint_of as endpoint_of, stratum_of as stratum_of
    from pychain.client.errors import (
        CallError as CallError,
        ClientError as ClientError,
        CursorError as CursorError,
        DroppedError as DroppedError,
        InvalidPaymentError as InvalidPaymentError,
        NoReceiptError as NoReceiptError,
        RefusedError as RefusedError,
        UnauthorizedError as UnauthorizedError,
        UnreachableError as UnreachableError,
    )
    from pychain.client.results import (
        Account as Account,
        ChainInfo as ChainInfo,
        ChainSpec as ChainSpec,
        ChainTip as ChainTip,
        FeeEstimate as FeeEstimate,
        Header as Header,
        HistoryEntry as HistoryEntry,
        Located as Located,
        MempoolEntry as MempoolEntry,
        MempoolInfo as MempoolInfo,
        MiningInfo as MiningInfo,
        NetworkInfo as NetworkInfo,
        Peer as Peer,
        PendingPayment as PendingPayment,
        Receipt as Receipt,
        SignedPayment as SignedPayment,
    )
else:
    __getattr__, __dir__ = lazy_exports(__name__)
