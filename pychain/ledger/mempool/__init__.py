"""The mempool, and the path of a transfer into it and out of it. Start reading at `admission`."""

from __future__ import annotations

from pychain.ledger.mempool.eviction import QueueEnds
from pychain.ledger.mempool.indexes import PackedTxids, Recipients
from pychain.ledger.mempool.pending import Pending, Queue, fee_rate
from pychain.ledger.mempool.pool import (
    DEFAULT_EXPIRY_S,
    DEFAULT_MAX_BYTES,
    DEFAULT_RELAY_FEE,
    LARGEST_TRANSFER_BYTES,
    MAX_PENDING_PER_ACCOUNT,
    MAX_PENDING_WITH_APPS,
    UNINDEXED,
    Change,
    Mempool,
    MempoolLimits,
    MempoolReader,
    network_limits,
    relay_cost,
)
from pychain.ledger.policy import Policy, PolicyError

__all__ = [
    "DEFAULT_EXPIRY_S",
    "DEFAULT_MAX_BYTES",
    "DEFAULT_RELAY_FEE",
    "LARGEST_TRANSFER_BYTES",
    "MAX_PENDING_PER_ACCOUNT",
    "MAX_PENDING_WITH_APPS",
    "UNINDEXED",
    "Change",
    "Mempool",
    "MempoolLimits",
    "MempoolReader",
    "PackedTxids",
    "Pending",
    "Policy",
    "PolicyError",
    "Queue",
    "QueueEnds",
    "Recipients",
    "fee_rate",
    "network_limits",
    "relay_cost",
]
