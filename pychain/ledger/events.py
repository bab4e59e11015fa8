"""Events of the chain and the mempool, which a node publishes to its listeners. Frozen data; hashes are raw bytes."""

from __future__ import annotations

from typing import Literal

from msgspec import Struct

from pychain.chain.header import Header
from pychain.chain.transaction import Transfer


class NewTip(Struct, frozen=True, gc=False):
    """The durable tip changed. `disconnected` (old tip first) is empty except in a reorganisation; `connected` is
    lowest first.
    """

    header: Header
    height: int
    disconnected: tuple[bytes, ...]
    connected: tuple[bytes, ...]


class BlockRefused(Struct, frozen=True, gc=False):
    """A block or header is invalid."""

    block_hash: bytes
    code: str
    detail: str


class TransferAccepted(Struct, frozen=True, gc=False):
    """A transfer entered the mempool."""

    transfer: Transfer


class TransferDropped(Struct, frozen=True, gc=False):
    """A transfer left the mempool without being mined; the reason is one of the mempool's codes. A transfer that was
    submitted to this node is reported only when the node gives it up."""

    transfer: Transfer
    reason: str


class Notice(Struct, frozen=True, gc=False):
    """One line for the operator."""

    level: Literal["info", "warning", "error"]
    text: str
