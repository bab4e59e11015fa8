"""The network: peers, manual connections, bans."""

from __future__ import annotations

from typing import Annotated, Literal, get_args

from msgspec import Meta, Struct

from pychain import __version__
from pychain.api.context import Context
from pychain.api.errors import Code, RpcError, granted
from pychain.api.method import Group
from pychain.api.types import Bytes, Count, FeeRate, UnixTime, Warnings
from pychain.api.views.peers import AddressNetwork, PeerId, PeerView, network_of, peer_view, time_offset
from pychain.base.entropy import Random
from pychain.node.requests import (
    AddPeer,
    Ban,
    ClearBans,
    DisconnectPeer,
    PingPeers,
    ReachPeer,
    RemovePeer,
    Request,
    SetNetworking,
    TryPeer,
)
from pychain.p2p.address_table import Known
from pychain.p2p.endpoint import Endpoint, RelayedEndpoint, is_relayed
from pychain.p2p.limits import DEFAULT_BAN_S, PROTOCOL_VERSION
from pychain.p2p.netaddress import AddressError
from pychain.p2p.peer import Peer

group = Group("network", "Peers")

PeerText = Annotated[str, Meta(max_length=512, description="host:port or a multiaddr; the port is optional")]
_Command = Literal["add", "remove", "onetry"]
HostText = Annotated[str, Meta(max_length=512, description="an IP address, or a subnet like 192.0.2.0/24")]


class LocalAddress(Struct, kw_only=True):
    """Where peers can connect: where this node listens, and last the address at which several peers see it. It is
    never a wildcard such as 0.0.0.0. `score` has no meaning here: all are equal."""

    address: str
    port: int
    score: int = 0


DialledNetwork = Literal["ipv4", "ipv6", "onion"]


class NetworkView(Struct, kw_only=True):
    """A kind of address, and whether this node can dial it."""

    name: DialledNetwork
    limited: bool
    reachable: bool
    proxy: Annotated[str, Meta(description="host:port of the proxy through which peers are dialled, if any")]
    proxy_randomize_credentials: bool = False


class NetworkInfo(Struct, kw_only=True):
    """This node in the network."""

    version: Annotated[int, Meta(description="10000 * major + 100 * minor + patch, as in Core; at `/` Core's own")]
    subversion: str
    protocolversion: int
    localrelay: Annotated[bool, Meta(description="whether transfers are relayed: always")] = True
    timeoffset: Annotated[int, Meta(description="seconds that the clocks of peers are ahead of this one, the median")]
    networks: list[NetworkView]
    node_id: Annotated[str, Meta(description="libp2p peer id")]
    networkactive: bool
    connections: Count
    connections_in: Count
    connections_out: Count
    localaddresses: list[LocalAddress]
    relayedaddresses: Annotated[list[str], Meta(description="multiaddrs by which relays lead to this node")]
    addednodes: Annotated[list[str], Meta(description="manual peers, host:port")]
    knownaddresses: Annotated[int, Meta(description="known addresses of nodes")]
    relayfee: FeeRate
    incrementalfee: FeeRate
    warnings: Warnings


class NetTotals(Struct, kw_only=True):
    """Traffic with peers."""

    totalbytesrecv: Bytes
    totalbytessent: Bytes
    timemillis: Annotated[int, Meta(description="the machine's clock, Unix milliseconds")]


class AddedNodeConnection(Struct, kw_only=True):
    """A connection with a manual peer."""

    address: str
    connected: Literal["inbound", "outbound"]


class AddedNode(Struct, kw_only=True):
    """A manual peer."""

    addednode: Annotated[str, Meta(description="its address as it was added")]
    connected: bool
    addresses: list[AddedNodeConnection]


class NodeAddress(Struct, kw_only=True):
    """A known address of a node."""

    time: Annotated[int, Meta(ge=0, description="when it was last seen, Unix time")]
    services: Count
    address: str
    port: int
    network: AddressNetwork


class BanView(Struct, kw_only=True):
    """A banned address or subnet."""

    address: str
    ban_created: UnixTime
    banned_until: UnixTime
    ban_duration: Annotated[int, Meta(description="seconds")]
    time_remaining: Annotated[int, Meta(description="seconds")]


@group.method()
def getnetworkinfo(context: Context) -> NetworkInfo:
    """This node in the network. Connections count once the handshake is complete."""
    queries, machine = context.queries, context.machine
    ready = [peer for peer in queries.peers() if peer.hello is not None]
    inbound = sum(peer.inbound for peer in ready)
    addresses = dict.fromkeys([*machine.addresses, *queries.external_addresses()])
    offsets = sorted([offset for peer in ready if (offset := time_offset(peer)) is not None]) or [0]
    return NetworkInfo(
        version=version_number(__version__),
        subversion=machine.agent,
        protocolversion=PROTOCOL_VERSION,
        timeoffset=offsets[(len(offsets) - 1) // 2],
        networks=[_network_view(name, machine.proxy) for name in get_args(DialledNetwork)],
        node_id=machine.node_id,
        networkactive=queries.networking,
        connections=len(ready),
        connections_in=inbound,
        connections_out=len(ready) - inbound,
        localaddresses=[LocalAddress(address=each.host, port=each.port) for each in addresses],
        relayedaddresses=[str(each) for each in queries.relayed_addresses()],
        addednodes=[*[each.host_port for each in queries.manual_peers()], *map(str, queries.relayed_peers())],
        knownaddresses=queries.known_addresses(),
        relayfee=queries.mempool.limits.relay_fee,
        incrementalfee=queries.mempool.limits.relay_fee,
        warnings="; ".join(context.warnings()),
    )


@group.method()
def getconnectioncount(context: Context) -> Count:
    """The number of peers whose handshake is complete."""
    return sum(peer.hello is not None for peer in context.queries.peers())


@group.method(example=(True,))
async def setnetworkactive(context: Context, state: bool) -> bool:
    """Switch networking with peers on or off; returns the new state."""
    await context.ask(SetNetworking(state))
    return context.queries.networking


@group.method()
def getnettotals(context: Context) -> NetTotals:
    """Bytes exchanged with peers since the node started, over all connections."""
    queries = context.queries
    return NetTotals(
        totalbytesrecv=queries.received().bytes,
        totalbytessent=queries.sent().bytes,
        timemillis=context.clock.unix_ms(),
    )


@group.method()
def getpeerinfo(context: Context) -> list[PeerView]:
    """All connections."""
    queries, now = context.queries, context.clock.now()
    return [peer_view(peer, queries, now) for peer in queries.peers()]


@group.method()
async def ping(context: Context) -> None:
    """Ping all peers now; `getpeerinfo` shows the round-trip times a moment later, as `pingtime`."""
    await context.ask(PingPeers())


@group.method(errors={Code.NODE_NOT_ADDED: "it was not added"}, example=())
def getaddednodeinfo(context: Context, node: PeerText | None = None) -> list[AddedNode]:
    """The manual peers, or one of them, and whether they are connected."""
    queries = context.queries
    ready = [peer for peer in queries.peers() if peer.hello is not None]
    found = []
    sought = None if node is None or not is_relayed(node) else _relayed_endpoint(node)
    if sought is None:
        wanted = None if node is None else _endpoint(context, node).address
        for each in queries.manual_peers():
            if wanted in (None, each.address):
                found.append(
                    _added_node(each.host_port, [peer for peer in ready if peer.listen_address == each.address])
                )
    for relayed in queries.relayed_peers():
        if node is None or relayed == sought:
            found.append(_added_node(str(relayed), [peer for peer in ready if peer.identity == relayed.peer_id]))
    if not found and node is not None:
        raise RpcError(Code.NODE_NOT_ADDED, "Error: Node has not been added.")
    return found


@group.method(example=(5,))
def getnodeaddresses(
    context: Context,
    count: Annotated[int, Meta(ge=0, description="the most to return, 0 for all")] = 1,
    network: AddressNetwork | None = None,
) -> list[NodeAddress]:
    """Known addresses of nodes, drawn at random."""
    random = Random(int.from_bytes(context.backend.entropy.bytes(8), "big"))
    known = [_node_address(each) for each in context.queries.addresses()]
    found = random.shuffled([each for each in known if network in (None, each.network)])
    return found[: count or None]


@group.method(
    errors={
        Code.INVALID_PARAMETER: "no address",
        Code.NODE_ALREADY_ADDED: "it was already added",
        Code.NODE_NOT_ADDED: "it was not added",
        Code.NETWORK_DISABLED: "networking is switched off",
    },
    example=("192.0.2.1:30700", "add"),
)
async def addnode(context: Context, node: PeerText, command: _Command, v2transport: bool | None = None) -> None:
    """Add or remove a manual peer, or try to connect once. `v2transport` is ignored, for compatibility.

    The address may lead through a relay, `/ip4/.../p2p/RELAY/p2p-circuit/p2p/NODE`.
    """
    request = _relayed_request(node, command) if is_relayed(node) else _peer_request(_endpoint(context, node), command)
    codes = {
        "already-added": Code.NODE_ALREADY_ADDED,
        "not-found": Code.NODE_NOT_ADDED,
        "networking-off": Code.NETWORK_DISABLED,
        "no-proxy": Code.INVALID_PARAMETER,
        "no-libp2p": Code.INVALID_PARAMETER,
    }
    granted(await context.ask(request), codes)


def _peer_request(endpoint: Endpoint, command: _Command) -> Request:
    match command:
        case "add":
            return AddPeer(endpoint)
        case "remove":
            return RemovePeer(endpoint.address)
        case "onetry":
            return TryPeer(endpoint)


def _relayed_request(node: PeerText, command: _Command) -> Request:
    if command == "onetry":
        raise RpcError(Code.INVALID_PARAMETER, "A peer behind a relay can be added or removed, and not tried once.")
    return ReachPeer(_relayed_endpoint(node), wanted=command == "add")


@group.method(
    errors={
        Code.INVALID_PARAMETER: "give exactly one of address and id",
        Code.NODE_NOT_CONNECTED: "no such connection",
    },
    example=("192.0.2.1:30700",),
)
async def disconnectnode(context: Context, address: PeerText | None = None, nodeid: PeerId | None = None) -> None:
    """Disconnect a peer, given by its `addr` or its `id` in `getpeerinfo`."""
    if (address is None or address == "") == (nodeid is None):
        raise RpcError(Code.INVALID_PARAMETER, "Only one of address and nodeid should be provided.")
    if nodeid is None:
        nodeid = next((peer.peer_id for peer in context.queries.peers() if peer.address.host_port == address), None)
    if nodeid is None:
        raise RpcError(Code.NODE_NOT_CONNECTED, "Node not found in connected nodes")
    granted(await context.ask(DisconnectPeer(nodeid)), {"not-found": Code.NODE_NOT_CONNECTED})


@group.method(
    errors={
        Code.INVALID_IP_OR_SUBNET: "not an address or a subnet, or not banned",
        Code.INVALID_PARAMETER: "absolute time in the past",
    },
    example=("192.0.2.0/24", "add", 3600),
)
async def setban(
    context: Context,
    subnet: HostText,
    command: Literal["add", "remove"],
    bantime: UnixTime = 0,
    absolute: bool = False,
) -> None:
    """Ban an address or subnet for `bantime` seconds (0: a day) from now on, or remove a ban.

    `absolute` means that `bantime` is a Unix time. Existing connections are closed. A second ban of the same subnet
    replaces the first, even if it is shorter.
    """
    duration_s = 0
    if command == "add":
        duration_s = bantime - context.clock.now().wall_s if absolute else bantime or DEFAULT_BAN_S
        if duration_s <= 0:
            raise RpcError(Code.INVALID_PARAMETER, "Error: Absolute timestamp is in the past")
    codes = {"bad-host": Code.INVALID_IP_OR_SUBNET, "not-found": Code.INVALID_IP_OR_SUBNET}
    granted(await context.ask(Ban(subnet, duration_s)), codes)


@group.method()
async def clearbanned(context: Context) -> None:
    """Lift all bans."""
    await context.ask(ClearBans())


@group.method()
def listbanned(context: Context) -> list[BanView]:
    """The current bans."""
    now = context.clock.now()
    return [
        BanView(
            address=str(ban.network),
            ban_created=ban.created,
            banned_until=ban.until,
            ban_duration=ban.until - ban.created,
            time_remaining=ban.until - now.wall_s,
        )
        for ban in context.queries.bans(now)
    ]


def version_number(version: str) -> int:
    """A version as Bitcoin Core counts: 10203 for 1.2.3."""
    major, minor, patch = (int(part) for part in version.split(".")[:3])
    return 10_000 * major + 100 * minor + patch


def _network_view(name: DialledNetwork, proxy: str) -> NetworkView:
    is_reachable = name != "onion" or proxy != ""
    return NetworkView(name=name, limited=not is_reachable, reachable=is_reachable, proxy=proxy)


def _endpoint(context: Context, node: PeerText) -> Endpoint:
    try:
        return Endpoint.parse(node, context.spec.p2p_port or None)
    except AddressError as error:
        raise RpcError(Code.INVALID_PARAMETER, str(error)) from None


def _relayed_endpoint(node: PeerText) -> RelayedEndpoint:
    try:
        return RelayedEndpoint.parse(node)
    except AddressError as error:
        raise RpcError(Code.INVALID_PARAMETER, str(error)) from None


def _added_node(address: str, peers: list[Peer]) -> AddedNode:
    return AddedNode(
        addednode=address,
        connected=bool(peers),
        addresses=[
            AddedNodeConnection(address=peer.address.host_port, connected="inbound" if peer.inbound else "outbound")
            for peer in peers
        ],
    )


def _node_address(known: Known) -> NodeAddress:
    address = known.address
    return NodeAddress(
        time=known.last_seen,
        services=known.services,
        address=address.host,
        port=address.port,
        network=network_of(address),
    )
