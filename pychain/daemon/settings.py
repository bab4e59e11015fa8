"""Settings: the operator's choices, from flags, the environment, `pychain.toml` and defaults, in this order.

`load_settings` is the entry point. Any mistake raises `ConfigError` with one line that names the source of the value.
"""

from __future__ import annotations

import os
from collections.abc import Container, Iterable, Iterator, Mapping
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Any, Literal

import msgspec

from pychain.api.http.guard import Credential, parse_credential
from pychain.base.errors import ConfigError, DecodeError
from pychain.base.input import expected, pasted, toml_of, visible
from pychain.base.time import NS
from pychain.chain.address import decode_address
from pychain.chain.spec import MAX_SPEC_BYTES, PACKAGED_NETWORKS, ChainSpec, packaged_spec, parse_spec
from pychain.consensus.fork_choice import FORK_CHOICE_RULES
from pychain.consensus.retarget import RETARGET_RULES
from pychain.consensus.rulebook import Rulebook
from pychain.ledger.mempool import DEFAULT_MAX_BYTES, DEFAULT_RELAY_FEE, MempoolLimits
from pychain.p2p.endpoint import Endpoint, RelayedEndpoint, is_relayed
from pychain.p2p.limits import PING_INTERVAL_NS
from pychain.p2p.netaddress import NO_PROXY, AddressError, NetAddress
from pychain.system.reading import NoFileError, naming, read_text, user_directory

if TYPE_CHECKING:
    from pychain.system.proxy import Proxy

APP_NAME = "pychain"
CONFIG_FILE = "pychain.toml"
MAX_CONFIG_BYTES = 1_000_000
"""A larger file is refused before it is parsed."""
ENVIRONMENT_PREFIX = "PYCHAIN_"
OTHER_VARIABLES = frozenset({"PYCHAIN_CONFIG", "PYCHAIN_KERNEL", "PYCHAIN_PASSWORD"})
"""Variables of the project that are not settings of a node."""
LOOPBACK = ("127.0.0.1",)
EVERYWHERE = ("0.0.0.0", "::")
"""All interfaces, in both families."""
NOWHERE = ()
"""Behind a proxy: who connects to the machine's own address learns that a node is there (as Core)."""
MAX_THREADS = 1024
COOKIE_USER = "__cookie__"
"""The user of the data directory's `.cookie`, as in Core."""

Port = Annotated[int, msgspec.Meta(ge=0, le=65535)]
Text = Annotated[str, msgspec.Meta(min_length=1, max_length=4096)]
Texts = Annotated[list[Text], msgspec.Meta(max_length=256)]
Accounts = Annotated[list[Text], msgspec.Meta(max_length=10_000)]
"""As many as ten wallets can have."""
Threads = Annotated[int, msgspec.Meta(ge=1, le=MAX_THREADS)]


class Options(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """The options as written, under their names in `pychain.toml`; in the environment they are in capitals after
    `PYCHAIN_`, with lists separated by commas, and on the command line they have hyphens."""

    network: Text = "main"
    """A packaged network's name, or the path of a chain spec."""
    plugins: Texts = []
    """Files with rules that the network's spec names, `FILE.py` or `FILE.py:NAME`. They are executed."""
    datadir: Text | None = None
    """Default: the user's data directory (platformdirs), and in it one for each network."""
    listen: Texts | None = None
    """Hosts to listen on for peers; an empty list for none. Default: all interfaces, on dev networks only loopback."""
    p2p_port: Port | None = None
    """0 is any free port. Default: the network's."""
    api_host: Text = "127.0.0.1"
    """Address that the API listens on."""
    api_port: Port | None = None
    """0 is any free port. Default: the network's."""
    api_allowed_hosts: Texts = []
    """Names, besides loopback's, that are allowed in the Host header of requests to the API."""
    api_users: Texts = []
    """`name:salt$hmac` of users of the API besides the cookie; `pychain rpc-auth NAME` writes such lines."""
    api_open_reads: bool = True
    """Whether reads by GET (REST, events, metrics, explorer) need no password; calls always need one."""
    api_rate_limit: Annotated[int, msgspec.Meta(ge=0, le=1_000_000)] = 200
    """Requests per second allowed per remote address, 0 for no limit; loopback is not counted."""
    api_allowed_origins: Texts = []
    """On dev networks: origins whose web pages may use the API, such as `http://localhost:5173`. Calls need a password
    from them, too."""
    api_faults: Text = ""
    """On dev networks: faults of the API, to test client programs, such as `rpc_errors=0.1,latency_ms=50`."""
    stratum_port: Port | None = None
    """Port for miners; 0 is any free port. Default: no Stratum server."""
    stratum_host: Text = "127.0.0.1"
    """Host that the Stratum server listens on."""
    connect: Texts = []
    """Manual peers, `host:port` or multiaddr, which may lead through a relay."""
    connect_only: bool = False
    """Dial only the peers in `connect` and those that `addnode` adds later."""
    proxy: Text | None = None
    """`socks5://[user:password@]host:port`: dial peers and seeds only through this proxy, which also resolves their
    names. The node then listens on no public interface unless `listen` says so."""
    external: Texts = []
    """Where others reach this node, `host` or `host:port`: its address at a router or in a cloud, or its onion service.
    Default: what the router and several peers say; behind a proxy nothing."""
    map_port: bool = False
    """Ask the router to forward the port for peers, by PCP, NAT-PMP or UPnP."""
    mdns: bool = False
    """Find other nodes in the local network, and be found there, by multicast DNS. Needs the extra `discovery`."""
    plain: bool = False
    """Dial peers without encryption. Only where the network's spec allows it (`plain = true` under `[node]`)."""
    libp2p: bool = True
    """Speak libp2p too, on the same port. Off also where the network's spec says so (`libp2p = false` under `[node]`).
    """
    bootstrap: Texts = []
    """libp2p programs to stay connected with, as multiaddrs: for gossipsub, and to search for nodes in their DHT."""
    relay: Texts = []
    """libp2p relays through which this node is reached, as multiaddrs: for nodes that nobody can dial."""
    relay_server: bool = False
    """Be such a relay for others, within bounds."""
    ping_interval_s: Annotated[float, msgspec.Meta(ge=1, le=3600)] = PING_INTERVAL_NS / NS
    """Mean seconds of silence before a peer is pinged."""
    mine: Text | None = None
    """The address to mine to; without one the node does not mine."""
    mine_interval_s: Annotated[float, msgspec.Meta(ge=0, le=1e6)] | None = None
    """On dev networks: mean seconds between blocks mined here, also by external miners; 0: as they are found. Default:
    1 where the difficulty is fixed, else 0."""
    threads: Annotated[int, msgspec.Meta(ge=0, le=MAX_THREADS)] = 1
    """Mining threads; with 0, external programs that request templates mine to `mine`."""
    verify_threads: Threads | None = None
    """Threads that verify blocks and signatures. Default: one fewer than there are cores."""
    cache_mb: Annotated[int, msgspec.Meta(ge=1, le=2**20)] = 256
    """Megabytes (2^20 bytes) for state changes not yet flushed to the disk's tables, and for cached accounts. More
    makes a sync with millions of accounts faster."""
    prune_mb: Annotated[int, msgspec.Meta(ge=0, le=2**30)] = 0
    """Megabytes of block files to keep, and always the last 288 blocks; 0 for all. Pruned blocks cannot be served,
    shown or disconnected."""
    blocknotify: Text | None = None
    """A shell command for each new tip; `%s` in it is the block's hash."""
    walletnotify: Text | None = None
    """A shell command for each transaction of the accounts in `watch`, when it enters the mempool and when it is mined;
    `%s` in it is the txid."""
    watch: Accounts = []
    """Addresses of accounts for `walletnotify`."""
    notify_timeout_s: Annotated[float, msgspec.Meta(ge=1, le=1e7)] = 3600
    """Seconds after which a command of `blocknotify` or `walletnotify` is ended."""
    max_mempool_bytes: Annotated[int, msgspec.Meta(ge=1_000_000, le=2**40)] = DEFAULT_MAX_BYTES
    """Bytes of pending transfers; those that pay least per byte leave first."""
    min_relay_fee: Annotated[int, msgspec.Meta(ge=0, le=10**12)] | None = None
    """Base units per 1,000 bytes. Default: 1,000, on dev networks 0."""
    log_level: Literal["debug", "info", "warning", "error"] = "info"
    """`debug`, `info`, `warning` or `error`."""
    log_format: Literal["text", "json"] = "text"
    """`text` or `json`."""
    allow_slow: bool = False
    """Run without the C core, which only dev networks do by themselves: signatures made to be slow cost it 10 ms
    each."""
    live: bool = True
    """On a terminal, show the live view and write the log to the data directory; otherwise print the log."""


@dataclass(frozen=True, slots=True)
class Settings:
    """The options, checked and resolved for one network. `listen`, `connect` and `proxy` are in the transport's form;
    `mine_to` and `watched` are public keys."""

    options: Options
    spec: ChainSpec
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
    """Port 0 is that of `listen`."""
    proxy: Proxy | None
    mine_to: bytes | None
    watched: tuple[bytes, ...]
    mempool: MempoolLimits
    api_users: Mapping[str, Credential]

    @property
    def speaks_libp2p(self) -> bool:
        return self.spec.libp2p and self.options.libp2p

    def load_rulebook(self) -> Rulebook:
        """The network's rules. ConfigError if one is not built in, installed or in a file of `plugins`, or if such a
        file is broken. The files are executed here, so that this happens only if the rules are needed."""
        if not self.options.plugins:
            return Rulebook(self.spec)
        from pychain.system.plugins import load_plugins  # few nodes have any: the others start faster without it

        return Rulebook(self.spec, load_plugins(self.options.plugins, RETARGET_RULES, FORK_CHOICE_RULES))


_TYPES: dict[str, Any] = {field.name: field.type for field in msgspec.structs.fields(Options)}


def load_settings(
    flags: Mapping[str, object] | None = None, environ: Mapping[str, str] = os.environ, config: Path | None = None
) -> Settings:
    """The settings of one node. `flags` are values from the command line by option name, None for not given;
    `config` is the file to read, else PYCHAIN_CONFIG's, else `pychain.toml` in the data directory if there is one."""
    given = _from_flags(flags or {})
    variables = {name: value for name, value in _from_environment(environ).items() if name not in given}
    chosen = {**variables, **given}
    if config is None and environ.get("PYCHAIN_CONFIG"):
        config = Path(environ["PYCHAIN_CONFIG"])
    with _naming_variables(variables):
        if config is not None:
            return resolve(Options(**{**_from_file(config, required=True), **chosen}))
        settings = resolve(Options(**chosen))
        place = settings.datadir
        if written := _from_file(place / CONFIG_FILE, required=False):
            settings = resolve(Options(**{**written, **chosen}))
    if settings.datadir != place:
        raise ConfigError(
            f"{place / CONFIG_FILE} sets another data directory, {settings.datadir}: use the flag for that"
        )
    return settings


def unknown_variables(environ: Mapping[str, str] = os.environ) -> list[str]:
    """Variables that look like settings but are not: probably mistyped."""
    known = OTHER_VARIABLES.union(_variable(name) for name in _TYPES)
    return sorted(name for name in environ if name.startswith(ENVIRONMENT_PREFIX) and name not in known)


def resolve(options: Options) -> Settings:
    """Look the network up and check each option against it and the others."""
    spec = load_spec(options.network)
    if options.mine_interval_s and not spec.dev:
        raise ConfigError(f"mine_interval_s is only for dev networks, and '{spec.name}' is not one")
    if (options.walletnotify is None) is not (not options.watch):
        raise ConfigError("walletnotify and watch belong together: the command, and the accounts that it is for")
    if options.plain and not spec.plain:
        raise ConfigError(f"plain: the chain spec of '{spec.name}' allows encrypted connections only")
    if options.api_faults:
        _check_faults(options.api_faults, spec)
    if options.api_allowed_origins:
        _check_origins(options.api_allowed_origins, spec)
    proxy = None if options.proxy is None else _proxy(options.proxy)
    connect = tuple(_endpoint("connect", text, spec) for text in options.connect if not is_relayed(text))
    relayed = tuple(_relayed_endpoint(text) for text in options.connect if is_relayed(text))
    seeds = tuple(_endpoint("the chain spec's seeds", text, spec).address for text in spec.seeds)
    if proxy is None:
        if any(each.address.is_onion for each in (*connect, *[each.relay for each in relayed])):
            raise ConfigError(f"connect: {NO_PROXY}")
        seeds = tuple(seed for seed in seeds if not seed.is_onion)
    bootstrap = tuple(_endpoint("bootstrap", text, spec) for text in options.bootstrap)
    relays = tuple(_endpoint("relay", text, spec) for text in options.relay)
    parts = {"bootstrap": bootstrap, "relay": relays, "relay_server": options.relay_server, "connect": relayed}
    for name, value in parts.items():
        if value and not (spec.libp2p and options.libp2p):
            raise ConfigError(f"{name}: libp2p is switched off")
    listen = options.listen
    if listen is None:
        listen = list(LOOPBACK if spec.dev else EVERYWHERE if proxy is None else NOWHERE)
    for name in ("map_port", "external"):
        if getattr(options, name) and not listen:
            raise ConfigError(f"{name}: this node accepts no connections; set listen too")
    for host in options.api_allowed_hosts:
        if len(host.replace(",", " ").replace(";", " ").split()) > 1:
            raise ConfigError(f'api_allowed_hosts: \'{host}\' is not one host; list each by itself, as in ["a", "b"]')
    relay_fee = options.min_relay_fee
    if relay_fee is None:
        relay_fee = 0 if spec.dev else DEFAULT_RELAY_FEE
    return Settings(
        options=options,
        spec=spec,
        datadir=_datadir(options.datadir, spec.name),
        listen=tuple(listen),
        p2p_port=spec.p2p_port if options.p2p_port is None else options.p2p_port,
        api_port=spec.api_port if options.api_port is None else options.api_port,
        connect=connect,
        connect_relayed=relayed,
        bootstrap=bootstrap,
        relays=relays,
        seeds=seeds,
        external=tuple(_external(text) for text in options.external),
        proxy=proxy,
        mine_to=None if options.mine is None else _account("mine", spec, options.mine),
        watched=tuple(_account("watch", spec, address) for address in options.watch),
        mempool=MempoolLimits(max_bytes=options.max_mempool_bytes, relay_fee=relay_fee),
        api_users=_users(options.api_users),
    )


def _check_faults(faults: str, spec: ChainSpec) -> None:
    from pychain.api.dev.faults import parse_misbehaviour  # few nodes misbehave

    if not spec.dev:
        raise ConfigError(f"api_faults is only for dev networks, and '{spec.name}' is not one")
    try:
        parse_misbehaviour(faults)
    except ConfigError as error:
        raise ConfigError(f"api_faults: {error}") from None


def _check_origins(origins: Iterable[str], spec: ChainSpec) -> None:
    from pychain.api.http.origins import parse_origin

    if not spec.dev:
        raise ConfigError(f"api_allowed_origins is only for dev networks, and '{spec.name}' is not one")
    for origin in origins:
        with naming("api_allowed_origins"):
            parse_origin(origin)


def load_spec(network: str) -> ChainSpec:
    """The chain spec of a packaged network, or of a file if `network` looks like a path."""
    if network in PACKAGED_NETWORKS or not ("/" in network or network.endswith(".toml")):
        return packaged_spec(network)
    text = read_text(Path(network), MAX_SPEC_BYTES)
    with naming(network):
        return parse_spec(text)


# --- sources of values


def _from_flags(flags: Mapping[str, object]) -> dict[str, Any]:
    return {
        name: _convert(name, value, "--" + name.replace("_", "-"), strict=True)
        for name, value in flags.items()
        if value is not None
    }


def _from_environment(environ: Mapping[str, str]) -> dict[str, Any]:
    """The settings in variables that are not empty; text is converted to the option's type."""
    values = {}
    for name in _TYPES:
        variable = _variable(name)
        if text := environ.get(variable):
            is_list = _TYPES[name] in (Texts, Texts | None, Accounts)
            value: object = [each.strip() for each in text.split(",") if each.strip()] if is_list else text
            values[name] = _convert(name, value, variable, strict=False)
    return values


@contextmanager
def _naming_variables(names: Container[str]) -> Iterator[None]:
    """An error about one of these settings names its variable."""
    try:
        yield
    except ConfigError as error:
        name, _, line = str(error).partition(": ")
        if name not in names:
            raise
        raise ConfigError(f"{_variable(name)}: {line}") from None


def _from_file(path: Path, *, required: bool) -> dict[str, Any]:
    try:
        table = toml_of(read_text(path, MAX_CONFIG_BYTES))
    except NoFileError:
        if required:
            raise
        return {}
    except DecodeError as error:
        raise ConfigError(f"{path}: {error}") from None
    values = {name: _convert(name, value, f"{path}: {name}", strict=True) for name, value in table.items()}
    if "network" in values:
        values["network"] = _beside(path, values["network"])
    if "plugins" in values:
        values["plugins"] = [_beside(path, each) for each in values["plugins"]]
    return values


def _beside(config: Path, named: str) -> str:
    """`FILE` or `FILE:NAME` in a settings file: from the working directory, or else from where the settings are, since
    a node may be started elsewhere."""
    file = named.partition(":")[0]
    is_there = "." in file and not os.path.exists(file) and (config.parent / file).is_file()
    return str(config.parent / named) if is_there else named


def _convert(name: str, value: object, label: str, *, strict: bool) -> Any:
    if name not in _TYPES:
        raise ConfigError(f"{label} is not a setting")
    try:
        return msgspec.convert(value, _TYPES[name], strict=strict)
    except msgspec.ValidationError as error:
        raise ConfigError(f"{label}: {expected(error, _TYPES[name])}") from None


def _variable(name: str) -> str:
    return ENVIRONMENT_PREFIX + name.upper()


# --- meanings of values


def _datadir(chosen: str | None, network: str) -> Path:
    if chosen is None:
        return user_directory(APP_NAME, "--datadir") / network
    try:
        return Path(chosen).expanduser().absolute()
    except (RuntimeError, ValueError, OSError) as error:
        raise ConfigError(f"datadir {chosen!r} is not a path: {error}") from None


def _users(lines: list[str]) -> dict[str, Credential]:
    users = {}
    for text in lines:
        name, colon, kept = text.strip().removeprefix("rpcauth=").partition(":")  # a line of bitcoin.conf
        if not colon or not name or name == COOKIE_USER:
            raise ConfigError(f"api_users: a user is name:salt$hmac, and the name is not {COOKIE_USER}")
        try:
            users[name] = parse_credential(kept)
        except ConfigError as error:
            raise ConfigError(f"api_users: {name}: {error}") from None
    return users


def _endpoint(label: str, text: str, spec: ChainSpec) -> Endpoint:
    try:
        return Endpoint.parse(visible(text).strip(), spec.p2p_port or None)
    except AddressError as error:
        raise ConfigError(f"{label}: {error}") from None


def _external(text: str) -> NetAddress:
    try:
        address = NetAddress.parse(visible(text).strip(), 0)
    except AddressError as error:
        raise ConfigError(f"external: {error}") from None
    if not NetAddress(address.host, 1).is_usable:
        raise ConfigError(f"external: nobody can connect to {address.host}")
    return address


def _relayed_endpoint(text: str) -> RelayedEndpoint:
    try:
        return RelayedEndpoint.parse(visible(text).strip())
    except AddressError as error:
        raise ConfigError(f"connect: {error}") from None


def _proxy(url: str) -> Proxy:
    from pychain.system.proxy import Proxy  # every command reads the settings, and few have a proxy

    try:
        return Proxy.parse(url)
    except ConfigError as error:
        raise ConfigError(f"proxy: {error}") from None


def _account(name: str, spec: ChainSpec, address: str) -> bytes:
    try:
        return decode_address(spec.hrp, pasted(address))
    except DecodeError as error:
        raise ConfigError(f"{name}: {error}") from None
