"""A node's settings. Flags take precedence over environment variables, then `pychain.toml`, then the defaults.

`load_settings` is the entry point. An invalid value raises ConfigError with one line that says where it came from.
"""

from __future__ import annotations

import os
from collections.abc import Container, Iterable, Iterator, Mapping
from contextlib import contextmanager
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Any, Literal

import msgspec

from pychain.api.http.guard import Credential, parse_credential
from pychain.base.errors import ConfigError, DecodeError
from pychain.base.input import clean_pasted, explain_value_error, strip_invisible
from pychain.base.text import did_you_mean
from pychain.base.time import NS
from pychain.chain.address import decode_address
from pychain.chain.spec import PACKAGED_NETWORKS, ChainSpec, MineLoad, packaged_spec, parse_spec
from pychain.consensus.rulebook import Rulebook
from pychain.daemon.closed import holds_network_key, is_closed
from pychain.daemon.web_settings import WebSettings, parse_web_settings
from pychain.ledger.mempool import DEFAULT_MAX_BYTES, MempoolLimits, network_limits
from pychain.ledger.mempool.pool import DEFAULT_MAX_IDEMPOTENCY_KEYS
from pychain.p2p.endpoint import Endpoint, RelayedEndpoint, is_relayed
from pychain.p2p.limits import MAX_APPS, PING_INTERVAL_NS
from pychain.p2p.netaddress import NO_PROXY, NO_WEBSOCKET, AddressError, NetAddress
from pychain.system.layout import CONFIG_FILE
from pychain.system.networks import (
    Location,
    UnnamedSpecError,
    data_directory,
    find_network,
    is_spec_path,
    locate,
    read_config,
    resolve_relative_path,
)
from pychain.system.reading import prefix_errors

if TYPE_CHECKING:
    from pychain.daemon.plugins import NodePlugins
    from pychain.p2p.subprotocol import Subprotocol

if TYPE_CHECKING:
    from pychain.system.proxy import Proxy

ENVIRONMENT_PREFIX = "PYCHAIN_"
OTHER_VARIABLES = frozenset({"PYCHAIN_CONFIG", "PYCHAIN_KERNEL", "PYCHAIN_PASSWORD"})
"""PYCHAIN_ variables that are valid, although they are not node settings."""
LOOPBACK = ("127.0.0.1",)
EVERYWHERE = ("0.0.0.0", "::")
"""All interfaces, in both families."""
NOWHERE = ()
"""The default behind a proxy, as in Bitcoin Core. Listening would reveal that this machine runs a node."""
MAX_THREADS = 1024
COOKIE_USER = "__cookie__"
"""The user name in the data directory's `.cookie`, as in Bitcoin Core."""

Port = Annotated[int, msgspec.Meta(ge=0, le=65535)]
Text = Annotated[str, msgspec.Meta(min_length=1, max_length=4096)]
Texts = Annotated[list[Text], msgspec.Meta(max_length=256)]
Accounts = Annotated[list[Text], msgspec.Meta(max_length=10_000)]
"""A list of addresses, long enough for all accounts of ten wallets."""
AppFiles = Annotated[list[Text], msgspec.Meta(max_length=MAX_APPS)]
Threads = Annotated[int, msgspec.Meta(ge=1, le=MAX_THREADS)]


class Options(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """The settings as the operator wrote them, named as in `pychain.toml`.

    An environment variable has the name in capitals after `PYCHAIN_`, and separates list items with commas. A flag has
    hyphens for underscores. The field docstrings are published in docs/settings.md.
    """

    network: Text = "main"
    """The network to join: `main`, `test`, `race`, `dev`, the name of one of your private networks, or the path of a
    chain spec file.

    If the data directory has a `spec.toml`, that network is the default.
    """
    plugins: Texts = []
    """Python files that define subprotocols, or rules that the chain spec names, as `FILE.py` or `FILE.py:NAME`.

    The node executes them, so use only files that you trust.
    """
    apps: AppFiles = []
    """The applications to run, each as a Python file or a version directory. Their tables are stored under `apps/`.

    The node executes them without a sandbox, so use only files that you trust. It cannot prune blocks then.
    """
    published_apps: bool = False
    """Run every application that this closed network's administrator publishes, without a sandbox.

    Whoever has the network key can then run any code with the rights of the node's user. The node cannot prune blocks.
    """
    datadir: Text | None = None
    """The directory for the chain, the log and the node's key.

    Default: a directory named after the network, in your user data directory.
    """
    listen: Texts | None = None
    """The local addresses on which to accept peers.

    An empty list disables inbound connections. Default: all interfaces, but only loopback on dev networks and none
    behind a proxy.
    """
    p2p_port: Port | None = None
    """The port for peer connections. 0 picks a free port. Default: the port in the chain spec."""
    api_host: Text = "127.0.0.1"
    """The local address on which the API and the explorer listen. They always listen on loopback too."""
    api_port: Port | None = None
    """The port of the API and the explorer. 0 picks a free port. Default: the port in the chain spec."""
    api_allowed_hosts: Texts = []
    """Host names or IP addresses, in addition to loopback, that API requests may have in their Host header.

    The IP address on which a request arrives is always allowed, so this is needed only for names and behind NAT.
    """
    api_users: Texts = []
    """API users in addition to the cookie file, each as `name:salt$hmac`.

    Generate an entry with `pychain rpc-auth NAME`.
    """
    api_readers: Texts = []
    """API users that can only read, in the format of `api_users`.

    Generate an entry with `pychain rpc-auth NAME --read-only`.
    """
    api_open_reads: bool = True
    """Allow GET requests (REST, events, metrics and the explorer) without a password. RPC calls always need one."""
    api_hide_peers: bool = False
    """Hide the member names and addresses of peers and miners from other machines, unless they have an API password."""
    api_tls_port: Port | None = None
    """Also serve the API by HTTPS, on this port. 0 picks a free port.

    TLS is also on with `api_tls_cert`, and with `web` if `api_host` is not loopback and no proxy serves HTTPS. The
    default is then `api_port` + 1, or 0 if that is 0.
    """
    api_tls_cert: Text | None = None
    """A PEM file with the certificate for HTTPS, followed by its chain. It is read at the start and on SIGHUP.

    Default: a self-signed certificate, which the node keeps as `api.crt` in the data directory.
    """
    api_tls_key: Text | None = None
    """A PEM file with the private key of `api_tls_cert`, without a password."""
    api_trusted_proxies: Texts = []
    """The IP addresses of TLS proxies. Their requests count as secure, so browsers can log in through them."""
    public_url: Text | None = None
    """The URL at which others reach the API's port, such as a tunnel's. Peers can connect there by WebSocket.

    Invitations and links lead there. If it is https, no request counts as local, not even one from this machine.
    """
    websocket_origins: Texts = []
    """Origins whose web pages may connect as peers, in addition to the origin of `public_url`. `*` allows all."""
    web: bool = False
    """Accept transfers that browsers have signed, without the API password.

    On a closed network, the sender must be a named account.
    """
    web_dir: Text | None = None
    """A directory with an `index.html`, to serve to anyone at `/site/`. It implies `web`."""
    web_views: Texts = []
    """Views of applications that anyone may read with any arguments, each as `APP.VIEW`. It implies `web`."""
    api_rate_limit: Annotated[int, msgspec.Meta(ge=0, le=1_000_000)] = 200
    """The most API requests per second from one remote address. 0 means no limit. Loopback is never limited."""
    api_allowed_origins: Texts = []
    """Dev networks only.

    Origins whose web pages may use the API (CORS), such as `http://localhost:5173`. Their RPC calls still need a
    password.
    """
    api_faults: Text = ""
    """Dev networks only. Faults to inject into the API for testing clients, such as `rpc_errors=0.1,latency_ms=50`."""
    stratum_port: Port | None = None
    """Run a Stratum server for miners on this port. 0 picks a free port. Default: no Stratum server."""
    stratum_host: Text = "127.0.0.1"
    """The local address on which the Stratum server listens."""
    connect: Texts = []
    """Peers to stay connected to, each as `host:port`, a URL or a multiaddr. A multiaddr may go through a relay."""
    connect_only: bool = False
    """Dial only the peers in `connect` and those added later with `addnode`."""
    proxy: Text | None = None
    """Make all outbound peer connections and DNS lookups through this proxy, given as
    `socks5://[user:password@]host:port`, or the same with `http://`.

    The node then does not listen on a public interface unless you set `listen`.
    """
    external: Texts = []
    """The public addresses of this node, as `host` or `host:port`, for example its router's address or its onion
    service.

    Default: detected from the router and from peers, and none behind a proxy.
    """
    map_port: bool = False
    """Ask the router to forward the peer port, using PCP, NAT-PMP or UPnP."""
    mdns: bool = False
    """Discover nodes in the local network, and announce this one, with multicast DNS.

    Needs `pychain-node[discovery]`.
    """
    plain: bool = False
    """Dial peers without encryption. The chain spec must allow this with `plain = true` under `[node]`."""
    libp2p: bool = True
    """Also support libp2p on the peer port. A chain spec can disable it with `libp2p = false` under `[node]`."""
    bootstrap: Texts = []
    """Multiaddrs of libp2p peers to stay connected to. They are used for gossipsub and for finding nodes in the DHT."""
    relay: Texts = []
    """Multiaddrs of libp2p relays through which others can reach this node.

    Use this if it cannot accept inbound connections.
    """
    relay_server: bool = False
    """Act as a libp2p relay for other nodes, with limits on what they can use."""
    ping_interval_s: Annotated[float, msgspec.Meta(ge=1, le=3600)] = PING_INTERVAL_NS / NS
    """The average number of seconds that a peer may be silent before the node pings it."""
    mine: Text | None = None
    """Mine, and pay the rewards to this address. Default: no mining."""
    mine_interval_s: Annotated[float, msgspec.Meta(ge=0, le=1e6)] | None = None
    """Dev networks only.

    The average number of seconds between blocks mined through this node, including by external miners. 0 means no
    delay. Default: 1 if the difficulty is fixed, otherwise 0.
    """
    mine_load: MineLoad | None = None
    """The share of the time in which each mining thread searches, from 0.01 to 1.

    After three block times on the same tip, the threads search without rest until the tip changes. Default: `mine_load`
    under `[node]` in the chain spec, or else 1.
    """
    mine_alone: bool | None = None
    """Let the mining threads search while the node has no peer.

    Default: false on a closed network's nodes that do not hold the network key, and true everywhere else. After a
    restore, an administrator with members does not mine until the node has caught up with one, unless this is set to
    true.
    """
    threads: Annotated[int, msgspec.Meta(ge=0, le=MAX_THREADS)] = 1
    """The number of mining threads.

    With 0, the node only serves work to external miners, which pay to the `mine` address.
    """
    verify_threads: Threads | None = None
    """The number of threads that verify blocks and signatures. Default: the number of cores minus one."""
    cache_mb: Annotated[int, msgspec.Meta(ge=1, le=2**20)] = 256
    """Memory in MiB for cached accounts and for state changes that are not yet in the database's tables.

    A larger cache speeds up syncing a chain with millions of accounts.
    """
    prune_mb: Annotated[int, msgspec.Meta(ge=0, le=2**30)] = 0
    """Delete old blocks to keep the block files within this many MiB.

    The last 288 blocks always stay. 0 disables pruning. Pruned blocks cannot be served to peers, shown in the explorer,
    or undone in a reorganisation.
    """
    blocknotify: Text | None = None
    """A shell command to run for each new tip. `%s` is replaced by the block hash."""
    walletnotify: Text | None = None
    """A shell command to run when a transaction of an address in `watch` enters the mempool, and again when it is
    mined.

    `%s` is replaced by the txid.
    """
    watch: Accounts = []
    """The addresses whose transactions trigger `walletnotify`."""
    notify_timeout_s: Annotated[float, msgspec.Meta(ge=1, le=1e7)] = 3600
    """Seconds after which a `blocknotify` or `walletnotify` command is killed."""
    max_mempool_bytes: Annotated[int, msgspec.Meta(ge=1_000_000, le=2**40)] = DEFAULT_MAX_BYTES
    """The size limit of the mempool in bytes.

    When it is full, the transfers with the lowest fee rate are evicted first.
    """
    max_idempotency_keys: Annotated[int, msgspec.Meta(ge=1, le=10**7)] = DEFAULT_MAX_IDEMPOTENCY_KEYS
    """How many idempotency keys of its callers the node keeps, each for 72 hours.

    Beyond that, it refuses payments with a new key. A key needs about 350 bytes of memory.
    """
    min_relay_fee: Annotated[int, msgspec.Meta(ge=0, le=10**12)] | None = None
    """The lowest fee rate that the mempool accepts, in base units per 1,000 bytes.

    Default: 1,000, but 0 on dev networks and where the spec's `free_transfers` has an effect.
    """
    log_level: Literal["debug", "info", "warning", "error"] = "info"
    """The least severe level that is logged: `debug`, `info`, `warning` or `error`."""
    log_format: Literal["text", "json"] = "text"
    """The log format: `text`, or `json` for one object per line."""
    allow_slow: bool = False
    """Allow running without the C core, which by default only dev networks do.

    This is unsafe on a public network, because a crafted signature then takes 10 ms to check.
    """
    live: bool = True
    """On a terminal, show a live dashboard in place of the log. The log is always written to the data directory too."""

    @property
    def runs_apps(self) -> bool:
        """True if the node runs applications, or will as soon as one is published."""
        return bool(self.apps) or self.published_apps


@dataclass(frozen=True, slots=True)
class Settings:
    """The options after validation, with addresses parsed and the network's defaults filled in.

    `mine_to` and `watched` hold public keys.
    """

    options: Options
    spec: ChainSpec
    spec_text: str | None
    """The text of the chain spec, or None for a packaged network. On a closed network it is the manifest's."""
    spec_file: Path | None
    """The file that has selected the network, or None for a packaged network."""
    datadir: Path
    listen: tuple[str, ...]
    p2p_port: int
    api_port: int
    connect: tuple[Endpoint, ...]
    connect_relayed: tuple[RelayedEndpoint, ...]
    bootstrap: tuple[Endpoint, ...]
    relays: tuple[Endpoint, ...]
    seeds: tuple[NetAddress, ...]
    external: tuple[NetAddress, ...]
    """The configured public addresses. Port 0 stands for the port on which the node listens."""
    proxy: Proxy | None
    mine_to: bytes | None
    mine_load: float
    mine_alone: bool
    watched: tuple[bytes, ...]
    mempool: MempoolLimits
    api_users: Mapping[str, Credential]
    given: frozenset[str] = frozenset()
    """The names of the options that the operator has set explicitly."""
    api_readers: Mapping[str, Credential] = field(default_factory=dict)
    web: WebSettings = field(default_factory=WebSettings)
    plugin_classes: tuple[type, ...] = ()
    """The plug-ins that a program has given as classes, in addition to the files in `options.plugins`."""

    @property
    def uses_libp2p(self) -> bool:
        # Gossipsub delivers blocks without a hello, so it would bypass the check of membership.
        return self.spec.libp2p and self.options.libp2p and not is_closed(self.datadir)

    def check_spec(self, spec: ChainSpec) -> None:
        """Raises ConfigError if a node could not start with `spec`, because of an unknown rule or an invalid seed."""
        _parse_seeds(spec, has_proxy=True)
        replace(self, spec=spec).load_rulebook()

    def load_rulebook(self) -> Rulebook:
        """Load the network's consensus rules, executing the plug-in files if there are any.

        Raises ConfigError if the chain spec names an unknown rule, or if a plug-in is broken.
        """
        plugins = self._load_plugins()
        return Rulebook(self.spec, plugins.rules if plugins else ())

    def load_subprotocols(self) -> tuple[type[Subprotocol], ...]:
        """Returns the classes of the node's sub-protocols. Raises ConfigError if a plug-in is broken."""
        plugins = self._load_plugins()
        return plugins.subprotocols if plugins else ()

    def _load_plugins(self) -> NodePlugins | None:
        if not (self.options.plugins or self.plugin_classes):
            return None
        from pychain.daemon.plugins import load_node_plugins  # few nodes have any: the others start faster without it

        return load_node_plugins(self.options.plugins, self.plugin_classes)


_TYPES: dict[str, Any] = {each.name: each.type for each in msgspec.structs.fields(Options)}


def load_settings(
    flags: Mapping[str, object] | None = None, environ: Mapping[str, str] = os.environ, config: Path | None = None
) -> Settings:
    """Combine flags, environment variables and the configuration file into a node's settings.

    flags: command-line values by option name. None means that the flag was not given.
    config: the file to read. Default: PYCHAIN_CONFIG, or else `pychain.toml` in the data directory if it exists.

    Raises ConfigError if a value is invalid.
    """
    given = _from_flags(flags or {})
    # A variable that a flag overrides is left out, so that an error in that flag is not blamed on the variable.
    variables = {name: value for name, value in _from_environment(environ).items() if name not in given}
    chosen = {**variables, **given}
    if config is None and environ.get("PYCHAIN_CONFIG"):
        config = Path(environ["PYCHAIN_CONFIG"])
    with _errors_name_variables(variables), _explain_unnamed_spec():
        location = locate(chosen.get("network"), chosen.get("datadir"), config, {})
        written = _from_file(config or location.datadir / CONFIG_FILE, required=config is not None)
        settings = resolve(Options(**{"network": location.name, **written, **chosen}), location)
    return replace(settings, given=frozenset(written | chosen))


def load_proxy(datadir: str | None, config: str | None, environ: Mapping[str, str] = os.environ) -> Proxy | None:
    """Returns the setting `proxy` without looking for a network, for a command that connects before it has one.

    Returns None if no proxy is set.
    """
    config = config or environ.get("PYCHAIN_CONFIG")
    written = {}
    if config or datadir:
        written = _from_file(Path(config) if config else data_directory(datadir, "") / CONFIG_FILE, required=False)
    url = (written | _from_environment(environ)).get("proxy")
    return None if url is None else _parse_proxy(url)


def unknown_variables(environ: Mapping[str, str] = os.environ) -> list[str]:
    """Returns the PYCHAIN_ environment variables that are not known, and so are probably typos."""
    known = OTHER_VARIABLES.union(_variable_name(name) for name in _TYPES)
    return sorted(name for name in environ if name.startswith(ENVIRONMENT_PREFIX) and name not in known)


def resolve(options: Options, location: Location | None = None) -> Settings:
    """Load the chain spec, validate the options against it and each other, and fill in its defaults.

    location: the network that the options select, if the caller has found it already.

    Raises ConfigError for the first invalid option.
    """
    location = location or find_network(options.network, options.datadir)
    if is_closed(location.datadir):
        from pychain.daemon.closed.spec import with_manifest_spec  # imported late, as open networks do not need it

        location = with_manifest_spec(location)
    spec = _parse_spec_at(location)
    _check_features(options, spec)
    if options.published_apps and not is_closed(location.datadir):
        raise ConfigError(
            f"published_apps is only for closed networks, and '{spec.name}' is not closed in {location.datadir}; "
            "select your network with --network, or give the files with --app"
        )
    proxy = None if options.proxy is None else _parse_proxy(options.proxy)
    connect, relayed = _parse_manual_peers(options.connect, spec)
    seeds = _parse_seeds(spec, has_proxy=proxy is not None)
    if proxy is None:
        _refuse_onion_peers(connect, relayed)
    bootstrap = tuple(_parse_endpoint("bootstrap", text, spec) for text in options.bootstrap)
    relays = tuple(_parse_tcp_endpoint("relay", text, spec) for text in options.relay)
    _check_libp2p(options, spec, has_relayed_peers=bool(relayed))
    listen = _listen_hosts(options, spec)
    _check_allowed_hosts(options.api_allowed_hosts)
    api_port = spec.api_port if options.api_port is None else options.api_port
    users = _parse_users("api_users", options.api_users)
    return Settings(
        options=options,
        spec=spec,
        spec_text=location.spec_text,
        spec_file=location.spec_file,
        datadir=location.datadir,
        listen=listen,
        p2p_port=spec.p2p_port if options.p2p_port is None else options.p2p_port,
        api_port=api_port,
        connect=connect,
        connect_relayed=relayed,
        bootstrap=bootstrap,
        relays=relays,
        seeds=seeds,
        external=tuple(_parse_external(text) for text in options.external),
        proxy=proxy,
        mine_to=None if options.mine is None else _parse_account("mine", spec, options.mine),
        mine_load=spec.mine_load if options.mine_load is None else options.mine_load,
        mine_alone=_mines_alone(options, location.datadir),
        watched=tuple(_parse_account("watch", spec, address) for address in options.watch),
        mempool=_mempool_limits(options, spec, location.datadir),
        api_users=users,
        api_readers=_parse_users("api_readers", options.api_readers, taken=users),
        web=parse_web_settings(options, api_port),
    )


def _check_features(options: Options, spec: ChainSpec) -> None:
    """Raises ConfigError if a feature is enabled that the network does not allow, or that is configured wrongly."""
    if options.mine_interval_s and not spec.dev:
        raise ConfigError(
            f"mine_interval_s is only for dev networks, and '{spec.name}' is not one; "
            "use --mine, and --mine-load to limit the CPU time"
        )
    if (options.walletnotify is not None) != bool(options.watch):
        raise ConfigError("set both walletnotify (the command) and watch (the addresses), or neither")
    if options.runs_apps and options.prune_mb:
        raise ConfigError("prune_mb: a node with an application cannot prune, because a rebuild needs all blocks")
    if options.plain and not spec.plain:
        raise ConfigError(f"plain: the chain spec of '{spec.name}' allows encrypted connections only")
    if options.api_faults:
        _check_faults(options.api_faults, spec)
    if options.api_allowed_origins:
        _check_origins(options.api_allowed_origins, spec)


def _parse_manual_peers(texts: list[str], spec: ChainSpec) -> tuple[tuple[Endpoint, ...], tuple[RelayedEndpoint, ...]]:
    """Parse the `connect` entries. Returns the peers to dial directly, and the peers to dial through a relay."""
    direct = tuple(_parse_endpoint("connect", text, spec) for text in texts if not is_relayed(text))
    return direct, tuple(_parse_relayed_endpoint(text) for text in texts if is_relayed(text))


def _parse_seeds(spec: ChainSpec, *, has_proxy: bool) -> tuple[NetAddress, ...]:
    """Parse the chain spec's seeds. Onion seeds are skipped if there is no proxy to reach them."""
    seeds = [_parse_tcp_endpoint("the chain spec's seeds", text, spec).address for text in spec.seeds]
    return tuple(seed for seed in seeds if has_proxy or not seed.is_onion)


def _refuse_onion_peers(direct: Iterable[Endpoint], relayed: Iterable[RelayedEndpoint]) -> None:
    """Raises ConfigError if a manual peer or its relay has an onion address, which needs a proxy."""
    if any(each.address.is_onion for each in (*direct, *[peer.relay for peer in relayed])):
        raise ConfigError(f"connect: {NO_PROXY}")


def _check_libp2p(options: Options, spec: ChainSpec, *, has_relayed_peers: bool) -> None:
    """Raises ConfigError if an option needs libp2p, but the options or the chain spec disable it."""
    if not (spec.libp2p and options.libp2p):
        refuse_libp2p_options(options, has_relayed_peers, "libp2p is switched off")


def refuse_libp2p_options(options: Options, has_relayed_peers: bool, reason: str) -> None:
    """Raises ConfigError, with the option's name and `reason`, if an option is set that needs libp2p."""
    needs_libp2p = {
        "bootstrap": options.bootstrap,
        "relay": options.relay,
        "relay_server": options.relay_server,
        "connect": has_relayed_peers,
    }
    for name, value in needs_libp2p.items():
        if value:
            raise ConfigError(f"{name}: {reason}")


def _listen_hosts(options: Options, spec: ChainSpec) -> tuple[str, ...]:
    """Returns the hosts on which to accept peers. Raises ConfigError if there are none but an option needs one."""
    hosts: tuple[str, ...]
    if options.listen is not None:
        hosts = tuple(options.listen)
    elif spec.dev:
        hosts = LOOPBACK
    else:
        hosts = EVERYWHERE if options.proxy is None else NOWHERE
    for name in ("map_port", "external"):
        if getattr(options, name) and not hosts:
            raise ConfigError(f"{name}: this node accepts no connections; set listen too")
    return hosts


def _mines_alone(options: Options, datadir: Path) -> bool:
    """Returns whether the node mines without peers.

    By default a member of a closed network does not, because a laptop that mined at home all night would undo the
    network's latest blocks in the morning. The administrator's node does, so that a new network can start.
    """
    if options.mine_alone is not None:
        return options.mine_alone
    return not is_closed(datadir) or holds_network_key(datadir)


def _check_allowed_hosts(hosts: Iterable[str]) -> None:
    """Raises ConfigError if one entry of `api_allowed_hosts` lists several hosts, because it would never match."""
    for host in hosts:
        if len(host.replace(",", " ").replace(";", " ").split()) > 1:
            raise ConfigError(f'api_allowed_hosts: \'{host}\' is not one host; list them separately, as in ["a", "b"]')


def _mempool_limits(options: Options, spec: ChainSpec, datadir: Path) -> MempoolLimits:
    """Returns the mempool's limits: the network's defaults, with the operator's size limit and minimum fee rate."""
    limits = network_limits(spec, is_closed=is_closed(datadir), runs_apps=options.runs_apps)
    relay_fee = limits.relay_fee if options.min_relay_fee is None else options.min_relay_fee
    return msgspec.structs.replace(
        limits,
        max_bytes=options.max_mempool_bytes,
        relay_fee=relay_fee,
        max_idempotency_keys=options.max_idempotency_keys,
    )


def _check_faults(faults: str, spec: ChainSpec) -> None:
    """Raises ConfigError if `api_faults` is malformed, or this is not a dev network."""
    from pychain.api.dev.faults import parse_misbehaviour  # imported late, because few nodes need it

    if not spec.dev:
        raise ConfigError(f"api_faults is only for dev networks, and '{spec.name}' is not one")
    try:
        parse_misbehaviour(faults)
    except ConfigError as error:
        raise ConfigError(f"api_faults: {error}") from None


def _check_origins(origins: Iterable[str], spec: ChainSpec) -> None:
    """Raises ConfigError if an entry of `api_allowed_origins` is malformed, or this is not a dev network."""
    from pychain.api.http.origins import parse_origin

    if not spec.dev:
        raise ConfigError(f"api_allowed_origins is only for dev networks, and '{spec.name}' is not one")
    for origin in origins:
        with prefix_errors("api_allowed_origins"):
            parse_origin(origin)


def load_spec(network: str) -> ChainSpec:
    """Load the chain spec of a network, given by its name or by the path of a file."""
    if network in PACKAGED_NETWORKS:  # these need no home directory
        return packaged_spec(network)
    with _explain_unnamed_spec():
        return _parse_spec_at(find_network(network, os.curdir if is_spec_path(network) else None))


def _parse_spec_at(location: Location) -> ChainSpec:
    if location.spec_text is None:
        return packaged_spec(location.name)
    with prefix_errors(str(location.spec_file)):
        return parse_spec(location.spec_text)


@contextmanager
def _explain_unnamed_spec() -> Iterator[None]:
    """Replace an UnnamedSpecError by the full parser's error, which lists all that is missing from the file."""
    try:
        yield
    except UnnamedSpecError as error:
        with prefix_errors(error.file):
            parse_spec(error.text)
        raise


# --- sources of values


def check_keyword_names(names: Iterable[str]) -> None:
    """Raises TypeError if a keyword that a program has given is not a setting."""
    for name in names:
        if name not in _TYPES:
            raise TypeError(f"'{name}' is not a setting{did_you_mean(name, _TYPES)}")


def from_keywords(keywords: Mapping[str, object]) -> tuple[dict[str, Any], tuple[type, ...]]:
    """Type-check the settings that a program has given. Paths become text, and None stands for the default.

    Returns the values by option name, and the classes that were among the `plugins`.
    Raises ConfigError for a bad value.
    """
    values: dict[str, Any] = {name: _without_paths(value) for name, value in keywords.items() if value is not None}
    classes: tuple[type, ...] = ()
    if isinstance(plugins := values.get("plugins"), list):
        classes = tuple([each for each in plugins if isinstance(each, type)])
        values["plugins"] = [each for each in plugins if not isinstance(each, type)]
        for each in values["plugins"]:
            if not isinstance(each, str):
                raise ConfigError(f"plugins: expected a file or a class, not an instance of {type(each).__name__}")
    return {name: _convert(name, value, name, strict=True) for name, value in values.items()}, classes


def _without_paths(value: object) -> object:
    if isinstance(value, list | tuple):
        return [_without_paths(each) for each in value]
    return os.fspath(value) if isinstance(value, os.PathLike) else value


def _from_flags(flags: Mapping[str, object]) -> dict[str, Any]:
    """Type-check the flags that were given, and return them by option name."""
    return {
        name: _convert(name, value, "--" + name.replace("_", "-"), strict=True)
        for name, value in flags.items()
        if value is not None
    }


def _from_environment(environ: Mapping[str, str]) -> dict[str, Any]:
    """Returns the options that are set in non-empty environment variables, converted to their types."""
    values = {}
    for name in _TYPES:
        variable = _variable_name(name)
        if text := environ.get(variable):
            is_list = _TYPES[name] in (Texts, Texts | None, Accounts, AppFiles)
            value: object = [each.strip() for each in text.split(",") if each.strip()] if is_list else text
            values[name] = _convert(name, value, variable, strict=False)
    return values


@contextmanager
def _errors_name_variables(names: Container[str]) -> Iterator[None]:
    """Rewrite a ConfigError about one of the options in `names`, so that it names the environment variable."""
    try:
        yield
    except ConfigError as error:
        # An error about one option begins with that option's name and a colon.
        name, _, line = str(error).partition(": ")
        if name not in names:
            raise
        raise ConfigError(f"{_variable_name(name)}: {line}") from None


def _from_file(path: Path, *, required: bool) -> dict[str, Any]:
    """Read and type-check the options in a TOML file. A missing file is an error only if it is `required`."""
    table = read_config(path, required=required)
    values = {name: _convert(name, value, f"{path}: {name}", strict=True) for name, value in table.items()}
    for name in values.keys() & ("network", "api_tls_cert", "api_tls_key"):
        values[name] = resolve_relative_path(path, values[name])
    if "web_dir" in values and not os.path.exists(values["web_dir"]) and (path.parent / values["web_dir"]).is_dir():
        values["web_dir"] = str(path.parent / values["web_dir"])
    for name in values.keys() & ("plugins", "apps"):
        values[name] = [resolve_relative_path(path, each) for each in values[name]]
    return values


def _convert(name: str, value: object, label: str, *, strict: bool) -> Any:
    """Convert a value to the type of option `name`. Raises ConfigError, starting with `label`, if that fails.

    strict: if False, text is also parsed into numbers and booleans.
    """
    if name not in _TYPES:
        raise ConfigError(f"{label} is not a setting")
    try:
        return msgspec.convert(value, _TYPES[name], strict=strict)
    except msgspec.ValidationError as error:
        advice = "; put the value in square brackets" if str(error).startswith("Expected `array") else ""
        raise ConfigError(f"{label}: {explain_value_error(error, _TYPES[name])}{advice}") from None


def _variable_name(name: str) -> str:
    """Returns the name of the environment variable for an option."""
    return ENVIRONMENT_PREFIX + name.upper()


# --- parsers of single values


def _parse_users(label: str, lines: list[str], taken: Container[str] = ()) -> dict[str, Credential]:
    """Parse entries of the form `name:salt$hmac` into credentials by user name. Errors begin with `label`.

    taken: the names in `api_users`, which another list must not repeat.
    """
    users = {}
    for text in lines:
        name, colon, kept = text.strip().removeprefix("rpcauth=").partition(":")  # as in bitcoin.conf
        if not colon or not name or name == COOKIE_USER:
            raise ConfigError(f"{label}: expected name:salt$hmac, with a name other than {COOKIE_USER}")
        if name in taken:
            raise ConfigError(f"{label}: {name} is also in api_users; remove one of the two entries")
        try:
            users[name] = parse_credential(kept)
        except ConfigError as error:
            raise ConfigError(f"{label}: {name}: {error}") from None
    return users


def _parse_endpoint(label: str, text: str, spec: ChainSpec) -> Endpoint:
    """Parse a peer address, defaulting to the network's port. Raises ConfigError starting with `label`."""
    try:
        return Endpoint.parse(strip_invisible(text).strip(), spec.p2p_port or None)
    except AddressError as error:
        raise ConfigError(f"{label}: {error}") from None


def _parse_tcp_endpoint(label: str, text: str, spec: ChainSpec) -> Endpoint:
    """Like `_parse_endpoint`, but a WebSocket's address is refused."""
    endpoint = _parse_endpoint(label, text, spec)
    if endpoint.address.scheme:
        raise ConfigError(f"{label}: {NO_WEBSOCKET}")
    return endpoint


def _parse_external(text: str) -> NetAddress:
    """Parse an `external` address, with port 0 if it has none. Raises ConfigError if peers could not dial it."""
    try:
        address = NetAddress.parse(strip_invisible(text).strip(), 0)
    except AddressError as error:
        raise ConfigError(f"external: {error}") from None
    # Port 1 stands in for a missing port, so that only the host is checked.
    if not NetAddress(address.host, 1).is_usable:
        raise ConfigError(f"external: nobody can connect to {address.host}")
    return address


def _parse_relayed_endpoint(text: str) -> RelayedEndpoint:
    try:
        return RelayedEndpoint.parse(strip_invisible(text).strip())
    except AddressError as error:
        raise ConfigError(f"connect: {error}") from None


def _parse_proxy(url: str) -> Proxy:
    from pychain.system.proxy import Proxy  # every command reads the settings, and few have a proxy

    try:
        return Proxy.parse(url)
    except ConfigError as error:
        raise ConfigError(f"proxy: {error}") from None


def _parse_account(name: str, spec: ChainSpec, address: str) -> bytes:
    """Decode the address in option `name` to a public key. Raises ConfigError if it is invalid."""
    try:
        return decode_address(spec.hrp, clean_pasted(address))
    except DecodeError as error:
        raise ConfigError(f"{name}: {error}") from None
