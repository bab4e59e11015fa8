"""Requests from the API that change a node or need its core, and their answers.

Plain reads are no requests: `Node.queries` serves them at once, from the durable state.
"""

from __future__ import annotations

from msgspec import Struct

from pychain.chain.header import Header
from pychain.ledger.jobs import Answer as Answer
from pychain.ledger.jobs import Refused as Refused
from pychain.p2p.endpoint import Endpoint, RelayedEndpoint
from pychain.p2p.netaddress import NetAddress

INCONCLUSIVE = "inconclusive"
"""Answer for a block that is valid so far, but not on the best chain (BIP 22)."""


class SubmitBlock(Struct, frozen=True):
    """Submit a raw block as if mined here. Answer: None once it is the durable tip, or a string as in BIP 22: a rule's
    code, "duplicate", "duplicate-invalid", "inconclusive" (valid so far, but not on the best chain).

    is_paced: it comes from an external miner, so on a development network it may have to wait until it is due. Another
    one on the same parent is "inconclusive" meanwhile."""

    raw: bytes
    is_paced: bool = False


class LoadBlocks(Struct, frozen=True):
    """Submit raw blocks of a chain, at least one, each the parent of the next. Answer: None once the last one is on the
    durable chain; otherwise a rule's code, or "inconclusive" where it is not on the best chain."""

    raws: tuple[bytes, ...]


class AwaitRest(Struct, frozen=True):
    """Wait until no block is being processed and everything is durable. Answer: None."""


class SubmitTransfer(Struct, frozen=True):
    """Submit a raw transfer to the mempool and announce it, again if it is pending already. The node keeps it until it
    is deep in the chain or dropped. Answer: its txid, or `Refused`."""

    raw: bytes


class TestTransfer(Struct, frozen=True):
    """Check whether `SubmitTransfer` would accept a transfer; nothing changes. Answer: its txid, or `Refused`."""

    __test__ = False  # not a test class, whatever its name begins with

    raw: bytes


class GetTemplate(Struct, frozen=True):
    """Get a template on the current tip. Answer: a `BlockTemplate`, or `Refused` while the clock is so far behind the
    chain that no block can be valid."""


class SetMining(Struct, frozen=True):
    """Mine to this public key, or stop mining for None. Answer: None."""

    recipient: bytes | None


class InvalidateBlock(Struct, frozen=True):
    """Mark a block and its descendants invalid, as Bitcoin Core's invalidateblock. Answer: None once the resulting tip
    is durable, or `Refused`: "final" for a block that can no longer be disconnected."""

    block_hash: bytes


class ReconsiderBlock(Struct, frozen=True):
    """Revoke `InvalidateBlock` for a block, its ancestors and descendants. Answers as there."""

    block_hash: bytes


class PreciousBlock(Struct, frozen=True):
    """Prefer a block to others with the same work until the node stops, as Bitcoin Core's preciousblock. Answers as
    there."""

    block_hash: bytes


class ForgetBlocks(Struct, frozen=True):
    """Forget all headers but the first `count` that became known, and their blocks, as if they had never come. Answer:
    None once that is durable, or `Refused`: "busy" while there are peers, blocks in processing, or a later tip."""

    count: int


class SubmitHeader(Struct, frozen=True):
    """Submit a header without its block. Answer: None where it is valid, or `Refused` with a rule's code."""

    header: Header


class AddPeer(Struct, frozen=True):
    """Add a manual peer: keep a connection to an endpoint from now on. Answer: None, or `Refused` where its address was
    added already."""

    endpoint: Endpoint


class ReachPeer(Struct, frozen=True):
    """Keep a connection with a peer that a relay leads to, or no longer. Answer: None, or `Refused`."""

    endpoint: RelayedEndpoint
    wanted: bool


class RemovePeer(Struct, frozen=True):
    """Remove a manual peer (an open connection stays). Answer: None, or `Refused`."""

    address: NetAddress


class TryPeer(Struct, frozen=True):
    """Dial an endpoint once. Answer: None."""

    endpoint: Endpoint


class DisconnectPeer(Struct, frozen=True):
    """Close one connection. Answer: None, or `Refused` where there is no such peer."""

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
    """Switch networking on, or off: then all peers are disconnected. Answer: None."""

    active: bool


class DropTransfers(Struct, frozen=True):
    """Drop pending transfers, of up to `accounts` accounts at a time, and all transfers on the way into the mempool
    except those whose signatures are being checked. The node forgets which unmined transfers were submitted to it.
    Answer: None; the mempool's length tells whether to repeat it."""

    accounts: int


class DropTransfer(Struct, frozen=True):
    """Drop a pending transfer, and the later ones of its account. Answer: None, or `Refused` where there is none."""

    txid: bytes


Request = (
    SubmitBlock
    | LoadBlocks
    | AwaitRest
    | SubmitTransfer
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
    | DropTransfers
    | DropTransfer
)
