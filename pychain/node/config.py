"""The settings of a node that its core needs."""

from __future__ import annotations

from collections.abc import Callable, Container, Sequence
from dataclasses import dataclass, field
from typing import Final

from msgspec import Struct

from pychain import __version__
from pychain.base.time import NS
from pychain.consensus.rulebook import Rulebook
from pychain.consensus.semantic import ReadTransfer, read_transfers
from pychain.ledger.mempool import MempoolLimits
from pychain.libp2p.identity import Identity
from pychain.libp2p.multiaddr import Multiaddr
from pychain.p2p.advertised_addresses import Whereabouts
from pychain.p2p.channel import ChannelFactory, plain_channel
from pychain.p2p.defences import ALL_DEFENCES, Defences
from pychain.p2p.endpoint import Endpoint, RelayedEndpoint
from pychain.p2p.limits import MAX_BLOCKS_ONLY, MAX_OUTBOUND, PING_INTERVAL_NS
from pychain.p2p.manager import ManagerFactory
from pychain.p2p.messages import STANDARD, Codec
from pychain.p2p.netaddress import NetAddress

AGENT: Final = f"/pychain:{__version__}/"
"""What nodes call themselves to their peers."""


class Libp2pConfig(Struct, frozen=True):
    """identity: signs what is published. addresses: where libp2p programs are told that this node listens. bootstrap:
    programs to stay connected with, for their DHT and gossipsub. relays: programs through which this node wants to be
    reached. serves_relay: whether it is a relay for others. connect: nodes behind relays, which are kept connected.
    whereabouts: what new connections tell of the addresses, if they can tell others than at the start."""

    identity: Identity
    addresses: tuple[Multiaddr, ...] = ()
    bootstrap: tuple[Endpoint, ...] = ()
    relays: tuple[Endpoint, ...] = ()
    serves_relay: bool = False
    connect: tuple[RelayedEndpoint, ...] = ()
    whereabouts: Whereabouts | None = None


@dataclass(frozen=True, slots=True)
class NodeConfig:
    """The settings of one node, fixed for its life.

    rulebook: the network's spec with its rules. listen_port: TCP port told to peers, 0 where nothing listens.
    connect: manual peers, which are kept connected; with `connect_only`, no others are dialled. seeds: `host:port` of
    nodes that help to find others when none are known or none answer. max_outbound, max_blocks_only: how many
    connections of each kind the node makes by itself. proxied: all dials go through a proxy, which resolves names: so
    seeds are dialled, and not resolved. ping_interval_s: mean seconds of silence before a peer is pinged. trickle: a
    factor on the delays that hide where transactions came from.
    channel: makes the layer between a peer's stream and its frames. other_channel: makes it for an address where
    `channel` was not understood, None for no second try. libp2p: how this node takes part in gossipsub and the
    DHT of libp2p programs, None for not at all. managers: further sub-protocols. mine_to: public
    key to mine to from the start, None for no mining. mine_interval_s: on dev networks, mean seconds between blocks
    that are mined here; 0: as they are found; None: a second where the difficulty is fixed (see `ledger.mining.Pace`).
    refreshes_template: whether the runtime's miner is told of better transfers as they come, and not only of a new tip;
    a runtime that knows when it will find a block asks for a template instead. mempool: bounds and fees of the mempool.
    verified: txids of transfers whose signatures are known to be valid, so that a `VerifyTransfers` would be in vain;
    the runtime adds to them. read_transfers: `semantic.read_transfers`, or what gives the same. defences: against
    eclipses; only simulations switch any off. external: where others reach this node, if the operator knows; else it
    learns that from its peers, unless it is `proxied`. codec: reads and writes messages, unless `managers` add some.
    """

    rulebook: Rulebook
    agent: str = AGENT
    listen_port: int = 0
    connect: tuple[Endpoint, ...] = ()
    connect_only: bool = False
    seeds: tuple[NetAddress, ...] = ()
    max_outbound: int = MAX_OUTBOUND
    max_blocks_only: int = MAX_BLOCKS_ONLY
    proxied: bool = False
    ping_interval_s: float = PING_INTERVAL_NS / NS
    trickle: float = 1.0
    channel: ChannelFactory = plain_channel
    other_channel: ChannelFactory | None = None
    libp2p: Libp2pConfig | None = None
    managers: tuple[ManagerFactory, ...] = ()
    mine_to: bytes | None = None
    mine_interval_s: float | None = None
    refreshes_template: bool = True
    mempool: MempoolLimits = field(default_factory=MempoolLimits)
    verified: Container[bytes] = ()
    read_transfers: Callable[[Sequence[bytes]], Sequence[ReadTransfer]] = read_transfers
    defences: Defences = ALL_DEFENCES
    external: tuple[NetAddress, ...] = ()
    codec: Codec = STANDARD
