"""Requests from the API that change a node or need a turn, and their answers.

Plain reads need no request, because `Node.queries` serves them at once from the durable state.
"""

from __future__ import annotations

from msgspec import Struct

from pychain.chain.block import Block
from pychain.chain.header import Header
from pychain.ledger.idempotency_key import IdempotencyKey
from pychain.ledger.jobs import Answer as Answer
from pychain.ledger.jobs import Refused as Refused
from pychain.p2p.endpoint import Endpoint, RelayedEndpoint
from pychain.p2p.messages import AppDigest, Manifest
from pychain.p2p.netaddress import NetAddress

INCONCLUSIVE = "inconclusive"
"""Answer for a block that is valid so far, but not on the best chain (BIP 22)."""


class SubmitBlock(Struct, frozen=True):
    """Submit a serialised block as if it had been mined here.

    The answer is None once the block is on the durable chain. Otherwise it is a string as in BIP 22: a rule's code,
    "duplicate", "duplicate-invalid", "duplicate-inconclusive", or "inconclusive" (valid so far, but not on the best
    chain).

    is_paced: whether the block comes from an external miner. On a development network it may then be held until it is
        due, and another block on the same parent is "inconclusive" in the meantime.
    is_external: whether another program has made the block, so that the log does not report it as mined here.
    """

    raw: bytes
    is_paced: bool = False
    is_external: bool = False


class LoadBlocks(Struct, frozen=True):
    """Submit raw blocks of a chain, at least one, each the parent of the next. Answer: None once the last one is on the
    durable chain; otherwise a rule's code, or "inconclusive" if it is not on the best chain."""

    raws: tuple[bytes, ...]


class ExtendChain(Struct, frozen=True):
    """Connect a batch of empty blocks that were mined on the tip (see `pychain.ledger.extension`).

    The answer is None once its valid blocks are durable. It is "inconclusive" if none was connected, for example
    because a block or a transfer came first.
    """

    blocks: tuple[Block, ...]


class AwaitRest(Struct, frozen=True):
    """Wait until no block is being processed and everything is durable. Answer: None."""


class SubmitTransfer(Struct, frozen=True):
    """Submit a raw transfer to the mempool and announce it, again if it is pending already. The node keeps it until it
    is deep in the chain or dropped. Answer: its txid, or `Refused`.

    is_new: refuse the transfer ("sequence-pending") if any transfer with its sender and sequence is pending.
    key: an idempotency key to store with the transfer if it is accepted. The caller must have checked that it is new.
    """

    raw: bytes
    is_new: bool = False
    key: IdempotencyKey | None = None


class SubmitTransfers(Struct, frozen=True):
    """Submit one or more transfers in order, so that they share a signature batch and a write to the disk.

    Answer: a list with the answer to each `SubmitTransfer`, or one `Refused` for all if the node is stopping.

    stops_at_refusal: refuse all transfers after the first one that is refused.
    """

    transfers: tuple[SubmitTransfer, ...]
    stops_at_refusal: bool = False


class TestTransfer(Struct, frozen=True):
    """Check whether `SubmitTransfer` would accept a transfer; nothing changes. Answer: its txid, or `Refused`."""

    __test__ = False  # not a test class, whatever its name begins with

    raw: bytes


class GetTemplate(Struct, frozen=True):
    """Get a template on the current tip. Answer: a `BlockTemplate`, or `Refused` while the clock is so far behind the
    chain that no block can be valid."""


class SetMining(Struct, frozen=True):
    """Start mining to the public key `recipient`, or stop mining if it is None. Answer: None."""

    recipient: bytes | None


class InvalidateBlock(Struct, frozen=True):
    """Mark a block and its descendants invalid, as Bitcoin Core's invalidateblock. Answer: None once the resulting tip
    is durable, or `Refused`: "final" for a block that can no longer be disconnected."""

    block_hash: bytes


class ReconsiderBlock(Struct, frozen=True):
    """Undo `InvalidateBlock` for a block, its ancestors and its descendants.

    Answer: None once the resulting tip is durable, or `Refused` if the block is unknown.
    """

    block_hash: bytes


class PreciousBlock(Struct, frozen=True):
    """Prefer a block to others with the same work until the node stops, like Bitcoin Core's preciousblock.

    Answer: None once the resulting tip is durable, or `Refused` if the block is unknown.
    """

    block_hash: bytes


class ForgetBlocks(Struct, frozen=True):
    """Forget all headers except the first `count` that became known, and their blocks.

    Answer: None once that is durable. It is `Refused` ("busy") if peers are connected, blocks are being processed, or
        the tip would be forgotten.
    """

    count: int


class SubmitHeader(Struct, frozen=True):
    """Submit a header without its block. Answer: None if it is valid, or `Refused` with a rule's code."""

    header: Header


class AddPeer(Struct, frozen=True):
    """Add a manual peer: keep a connection to an endpoint from now on. Answer: None, or `Refused` if its address was
    added already."""

    endpoint: Endpoint


class ReachPeer(Struct, frozen=True):
    """Add (`wanted`) or remove a peer behind a relay that is kept connected. Answer: None, or `Refused`."""

    endpoint: RelayedEndpoint
    wanted: bool


class RemovePeer(Struct, frozen=True):
    """Remove a manual peer (an open connection stays). Answer: None, or `Refused`."""

    address: NetAddress


class TryPeer(Struct, frozen=True):
    """Dial an endpoint once. Answer: None, or `Refused` if networking is off or a proxy is needed."""

    endpoint: Endpoint


class DisconnectPeer(Struct, frozen=True):
    """Close one connection. Answer: None, or `Refused` if there is no such peer."""

    peer: int


class Ban(Struct, frozen=True):
    """Ban a host or network for `duration_s` seconds; 0 lifts the ban. Answer: None, or `Refused`."""

    host: str
    duration_s: int


class ClearBans(Struct, frozen=True):
    """Lift all bans. Answer: None."""


class PingPeers(Struct, frozen=True):
    """Ping all peers now, for fresh round-trip times. Answer: None, before the pongs."""


class SetNetworking(Struct, frozen=True):
    """Switch networking on or off. Switching it off disconnects all peers. Answer: None."""

    active: bool


class SubmitManifest(Struct, frozen=True):
    """Submit a closed network's new manifest. Answer: None once it is stored, or `Refused` ("bad-manifest")."""

    manifest: Manifest


class ForgetUnusedKeys(Struct, frozen=True):
    """Forget the idempotency keys of all transfers that are neither pending nor mined. Answer: None."""


class DropTransfers(Struct, frozen=True):
    """Drop the pending transfers of up to `accounts` accounts, and all transfers on their way into the mempool.

    Transfers whose signatures are being verified are not dropped. The node forgets which unmined transfers were
    submitted to it. Answer: None. Repeat the request until the mempool is empty.
    """

    accounts: int


class DropTransfer(Struct, frozen=True):
    """Drop a pending transfer and the later ones of its account. Answer: None, or `Refused` if it is not pending."""

    txid: bytes


class AnnounceApps(Struct, frozen=True):
    """Send peers these digests of the applications. It needs `NodeConfig.runs_apps`. Answer: None."""

    digests: tuple[AppDigest, ...]


class CallSubprotocol(Struct, frozen=True):
    """Call `rpc_METHOD` of a sub-protocol. Answer: its result as JSON, or `Refused` if it raised an exception."""

    name: str
    method: str
    arguments: tuple[object, ...]


Request = (
    SubmitBlock
    | LoadBlocks
    | ExtendChain
    | AwaitRest
    | SubmitTransfer
    | SubmitTransfers
    | TestTransfer
    | GetTemplate
    | SetMining
    | InvalidateBlock
    | ReconsiderBlock
    | PreciousBlock
    | ForgetBlocks
    | SubmitHeader
    | AddPeer
    | ReachPeer
    | RemovePeer
    | TryPeer
    | DisconnectPeer
    | Ban
    | ClearBans
    | PingPeers
    | SetNetworking
    | SubmitManifest
    | DropTransfers
    | ForgetUnusedKeys
    | DropTransfer
    | AnnounceApps
    | CallSubprotocol
)
