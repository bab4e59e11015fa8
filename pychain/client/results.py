"""Results of the calls that have their own method in `Client`. Fields that a newer node adds are ignored.

Names and meanings are those of docs/api.md: amounts in base units, hashes in display order, times in Unix seconds.
"""

from __future__ import annotations

from typing import Any, Literal

from msgspec import Struct, field


class ChainInfo(Struct, frozen=True):
    """Result of `getblockchaininfo`."""

    chain: str
    genesis: str
    blocks: int
    headers: int
    bestblockhash: str
    bits: str
    difficulty: float
    time: int
    mediantime: int
    verificationprogress: float
    initialblockdownload: bool
    secondsleft: int | None
    chainwork: str
    pruneheight: int | None
    warnings: str = ""


class ChainTip(Struct, frozen=True):
    """A row of `getchaintips`."""

    height: int
    hash: str
    branchlen: int
    status: Literal["active", "valid-fork", "valid-headers", "headers-only", "invalid"]


class Header(Struct, frozen=True):
    """Result of `getblockheader`."""

    hash: str
    confirmations: int
    height: int
    time: int
    mediantime: int
    bits: str
    difficulty: float
    chainwork: str
    previousblockhash: str | None = None
    nextblockhash: str | None = None


class RawHeaders(Struct, frozen=True):
    """Result of `getblockheaders`."""

    start: int
    count: int
    headers: str


class Located(Struct, frozen=True):
    """The place of a transaction, from the result of `getrawtransaction`; in the mempool it has no block."""

    txid: str
    hex: str
    confirmations: int
    blockhash: str | None = None
    blockheight: int | None = None


class NextBlock(Struct, frozen=True):
    """The difficulty of the block after the tip."""

    height: int
    bits: str
    difficulty: float


class MiningInfo(Struct, frozen=True):
    """Result of `getmininginfo`; rates in hashes per second."""

    blocks: int
    difficulty: float
    networkhashps: float
    pooledtx: int
    next: NextBlock
    mining: bool
    threads: int
    hashespersec: float
    miningaddress: str | None = None


class Connections(Struct, frozen=True):
    """The part of `getnetworkinfo` that nodes of all versions answer alike."""

    connections: int
    connections_in: int
    connections_out: int
    networkactive: bool = True


class LocalAddress(Struct, frozen=True):
    """Where peers can connect."""

    address: str
    port: int


class NetworkInfo(Struct, frozen=True):
    """Result of `getnetworkinfo`."""

    version: int
    subversion: str
    node_id: str
    connections: int
    connections_in: int
    connections_out: int
    localaddresses: list[LocalAddress]
    relayfee: int
    networkactive: bool = True


class Peer(Struct, frozen=True):
    """A row of `getpeerinfo`."""

    id: int
    addr: str
    inbound: bool
    connection_type: str
    state: str
    conntime: int
    bytessent: int
    bytesrecv: int
    misbehaviour: int
    transport: str = ""
    pingtime: float | None = None
    subver: str | None = None
    startingheight: int | None = None
    timeoffset: int | None = None


class MempoolInfo(Struct, frozen=True):
    """Result of `getmempoolinfo`."""

    size: int
    bytes: int
    maxmempool: int
    minrelaytxfee: int


class MempoolEntry(Struct, frozen=True):
    """A value of `getrawmempool true`."""

    size: int
    fee: int
    feerate: int
    time: int
    sender: str
    sequence: int


class PagedEntry(MempoolEntry, frozen=True, kw_only=True):
    """A transfer of a `MempoolPage`."""

    txid: str


class MempoolPage(MempoolInfo, frozen=True, kw_only=True):
    """The resource `/mempool`."""

    transactions: list[PagedEntry]


class Account(Struct, frozen=True):
    """Result of `getaccount`."""

    address: str
    public_key: str
    balance: int
    available: int
    immature: int
    next_sequence: int
    pending_sequence: int
    pending: int
    incoming: int = 0


class HistoryEntry(Struct, frozen=True):
    """A row of `getaccounthistory`; a pending transfer has no block."""

    txid: str
    height: int | None
    blockhash: str | None
    time: int
    direction: Literal["in", "out", "self", "mined"]
    counterparty: str | None
    amount: int
    fee: int
    memo: str
    confirmations: int


class PendingPayment(Struct, frozen=True):
    """A row of `getaccountpending`."""

    txid: str
    time: int
    sequence: int
    recipient: str
    amount: int
    fee: int
    memo: str


class FeeEstimate(Struct, frozen=True):
    """Result of `estimatesmartfee`: base units per kilobyte, and the target in blocks."""

    feerate: int
    blocks: int


class ChainSpec(Struct, frozen=True):
    """Result of `getchainspec`. `upgrades` is None where the node is older than 0.4."""

    name: str
    genesis: str
    dev: bool
    canonical: str
    genesis_block: str
    p2p_port: int
    api_port: int
    seeds: list[str] = field(default_factory=list)
    upgrades: dict[str, Any] | None = None
