"""Streams: what the peer protocol asks of the runtime, each beside the inputs that answer it. Frozen data."""

from __future__ import annotations

from msgspec import Struct

from pychain.p2p.endpoint import Endpoint
from pychain.p2p.netaddress import NetAddress


class Dial(Struct, frozen=True):
    """Open a connection; `PeerOpened` or `DialFailed` follows.

    from_listener: from the port where this node listens, if that can be done. So a router shows the port to the other
    side under which it lets packets in. as_listener: the other side dials at the same time (a simultaneous open), and
    `PeerOpened` calls the connection inbound.
    """

    endpoint: Endpoint
    from_listener: bool = False
    as_listener: bool = False


class PeerOpened(Struct, frozen=True):
    """A connection is open. `peer` is an id that the runtime never reuses; `endpoint` is the remote end (for an
    outbound connection, the endpoint as dialled).
    """

    peer: int
    endpoint: Endpoint
    inbound: bool


class DialFailed(Struct, frozen=True):
    """A `Dial` failed."""

    endpoint: Endpoint
    reason: str


class Resolve(Struct, frozen=True):
    """Resolve a host name; `NameResolved` follows. `port` is for the addresses found."""

    name: str
    port: int


class NameResolved(Struct, frozen=True):
    """Result of `Resolve`: the addresses of the name, none where it could not be resolved."""

    name: str
    addresses: tuple[NetAddress, ...]


class PortMapped(Struct, frozen=True):
    """A router forwards a port to this node. host: the router's public address, empty if that is unknown."""

    port: int
    host: str = ""


class Moved(Struct, frozen=True):
    """The machine has other addresses than before. addresses: where this node listens now."""

    addresses: tuple[NetAddress, ...]


class BytesReceived(Struct, frozen=True, gc=False):
    """Bytes of the stream, cut anywhere."""

    peer: int
    data: bytes


class Send(Struct, frozen=True, gc=False, array_like=True):
    """Write bytes to a peer's stream, in the order of the `Send`s; report them by `BytesDrained` as they leave."""

    peer: int
    data: bytes


class BytesDrained(Struct, frozen=True, gc=False):
    """`count` bytes of earlier `Send`s have left our memory."""

    peer: int
    count: int


class HangUp(Struct, frozen=True):
    """Close a connection once what was sent has left (or a short time has passed), or `at_once`; `PeerClosed`
    follows."""

    peer: int
    reason: str
    at_once: bool = False


class PeerClosed(Struct, frozen=True):
    """The connection is gone, whoever ended it."""

    peer: int
    reason: str


class PeerUp(Struct, frozen=True, gc=False):
    """A peer's handshake is complete."""

    peer: int
    address: str
    inbound: bool
    agent: str


class PeerDown(Struct, frozen=True, gc=False):
    """A connection ended."""

    peer: int
    address: str
    reason: str
