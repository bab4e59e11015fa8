"""REST resources for the node's status, peers and mining."""

from typing import Annotated, cast

from msgspec import UNSET, Meta, Struct, UnsetType, structs

from pychain.api.context import Context
from pychain.api.endpoint import Resources
from pychain.api.http.message import Audience
from pychain.api.methods import dev, mempool, mining, network
from pychain.api.methods.dev import AutomineView
from pychain.api.methods.mempool import MempoolInfo
from pychain.api.methods.mining import MiningInfo
from pychain.api.methods.network import NetworkInfo
from pychain.api.services.names import AccountName
from pychain.api.types import Address, Count, Difficulty, HashHex, Height, Share, UnixTime, Work
from pychain.api.views.members import MembersView
from pychain.api.views.peers import OutageName, PeerView, SyncProblemCode
from pychain.api.views.stratum import StratumInfo
from pychain.api.views.targets import difficulty, work_hex
from pychain.api.views.warnings import CodedWarnings, public_warning_views, warning_views
from pychain.base.time import NS
from pychain.base.version import __version__
from pychain.chain.address import encode_address
from pychain.chain.hashes import hash_hex
from pychain.ledger.template import template_on
from pychain.wallet.keys import dev_key

node_resources = Resources("Node and network")


class SyncView(Struct, kw_only=True):
    """The node's sync progress. While `behind` is true, the node accepts no transfers and does not mine."""

    behind: bool
    progress: Share
    seconds_left: Annotated[int | None, Meta(description="estimated seconds until the node is synced, null if unknown")]
    headers: Height
    blocks: Height
    in_flight: Count
    verifying: Count
    problem: SyncProblemCode


class Connections(Struct, kw_only=True):
    """The number of peers that have completed the handshake."""

    inbound: Count
    outbound: Count


class Development(Struct, kw_only=True):
    """Status fields that only development networks have. `time` is the node's clock, which may be shifted or frozen."""

    name: Annotated[str, Meta(description="the name of the data directory, which identifies the node locally")]
    time: UnixTime
    clock_offset: Annotated[int, Meta(description="the seconds that `dev_shiftclock` has set")]
    clock_frozen: Annotated[bool, Meta(description="whether `setmocktime` has frozen the clock")]
    clock_lag: Annotated[
        int, Meta(ge=0, description="the seconds that the clock must advance before a block can be valid, usually 0")
    ]
    automine: AutomineView
    payee: Annotated[Address, Meta(description="the default recipient of block rewards")]


class Status(Struct, kw_only=True):
    """A summary of the node's state."""

    version: str
    network: str
    genesis: HashHex
    dev: bool
    hrp: Annotated[str, Meta(description="the prefix of this network's addresses")]
    closed: Annotated[bool, Meta(description="whether only invited members can connect")]
    web: Annotated[bool, Meta(description="whether the node accepts transfers that browsers have signed")]
    site: Annotated[bool, Meta(description="whether the node serves its operator's pages at /site/")]
    node_id: str
    uptime: Annotated[int, Meta(ge=0, description="seconds")]
    height: Height
    tip: HashHex
    time: UnixTime
    mediantime: UnixTime
    difficulty: Difficulty
    chainwork: Work
    spacing: Annotated[int, Meta(description="the network's target seconds between blocks")]
    networkhashps: float
    sync: SyncView
    peer_outage: OutageName
    peers: Connections
    mempool: MempoolInfo
    mining: bool
    hashespersec: float
    warnings: Annotated[list[str], Meta(description="problems that need the operator's attention")]
    coded_warnings: CodedWarnings
    manifest_serial: Annotated[int, Meta(description="the serial of a closed network's manifest")] | UnsetType = UNSET
    mining_paused: Annotated[str, Meta(description="why the miner is paused, as text for people")] | UnsetType = UNSET
    development: Development | UnsetType = UNSET


def _hide_in_warnings(context: Context, view: Status) -> Status:
    public = public_warning_views(context.coded_warnings())
    return structs.replace(view, warnings=[each.text for each in public], coded_warnings=public)


@node_resources.get("/status", without_peers=_hide_in_warnings)
def status(context: Context) -> Status:
    """Returns a summary of the node's tip, sync progress, peers, mempool and mining."""
    queries, spec = context.queries, context.spec
    tip, sync = queries.tip, queries.sync()
    network_info, mining_info = network.getnetworkinfo(context), mining.getmininginfo(context)
    warnings = warning_views(context.coded_warnings())
    return Status(
        version=__version__,
        network=spec.name,
        genesis=hash_hex(spec.genesis_hash),
        dev=spec.dev,
        hrp=spec.hrp,
        closed=queries.member is not None,
        web=context.serves_web,
        site=context.serves_site,
        node_id=context.process.node_id,
        uptime=context.uptime_ns() // NS,
        height=tip.height,
        tip=hash_hex(tip.hash),
        time=tip.header.time,
        mediantime=queries.median_time(tip),
        difficulty=difficulty(tip.header.bits),
        chainwork=work_hex(tip.work),
        spacing=spec.spacing_s,
        networkhashps=mining_info.networkhashps,
        sync=SyncView(
            behind=sync.behind,
            progress=sync.progress,
            seconds_left=context.forecast.seconds_left(),
            headers=sync.headers,
            blocks=sync.blocks,
            in_flight=sync.in_flight,
            verifying=sync.verifying,
            problem=queries.sync_problem(),
        ),
        peer_outage=queries.peer_outage(),
        peers=Connections(inbound=network_info.connections_in, outbound=network_info.connections_out),
        mempool=mempool.working_mempool_info(context),
        mining=mining_info.mining,
        mining_paused=mining_info.paused,
        hashespersec=mining_info.hashespersec,
        warnings=[each.text for each in warnings],
        coded_warnings=warnings,
        manifest_serial=UNSET if queries.manifest_serial is None else queries.manifest_serial,
        development=_development(context) if spec.dev else UNSET,
    )


def _development(context: Context) -> Development:
    queries, backend = context.queries, context.backend
    payee = queries.mining_to or dev_key(0).public_key
    now_s = context.clock.now().wall_s
    return Development(
        name=context.process.name,
        time=now_s,
        clock_offset=backend.offset_s,
        clock_frozen=backend.mocked_s is not None,
        clock_lag=template_on(queries.rulebook, queries.tip, now_s).early_s,
        automine=dev.dev_automine(context),
        payee=encode_address(context.spec.hrp, payee),
    )


@node_resources.get("/peers", audience=Audience.PEERS)
def peers(context: Context) -> list[PeerView]:
    """Returns the state, traffic and latency of every peer connection."""
    return network.getpeerinfo(context)


@node_resources.get("/members", audience=Audience.OPERATOR)
def members(context: Context) -> MembersView:
    """Returns the members of a closed network. Other machines always need a login."""
    return network.getmembers(context)


@node_resources.get("/network", audience=Audience.PEERS)
def network_view(context: Context) -> NetworkInfo:
    """Returns the node's version, addresses and connection counts."""
    return network.getnetworkinfo(context)


@node_resources.get("/names")
def names(
    context: Context,
    revoked: Annotated[bool, Meta(description="append the revoked accounts whose keys have no other name")] = False,
) -> list[AccountName]:
    """Returns the named accounts of a closed network, sorted by name. The list is empty on other networks."""
    return cast("list[AccountName]", context.names.json(with_revoked=revoked))


@node_resources.get("/mining/stratum", audience=Audience.PEERS)
def stratum(context: Context) -> StratumInfo:
    """Returns the Stratum miners and their shares."""
    return context.stratum_info()


@node_resources.get("/mining")
def mining_view(context: Context) -> MiningInfo:
    """Returns the difficulty, the estimated network hash rate and the state of this node's miner."""
    return mining.getmininginfo(context)
