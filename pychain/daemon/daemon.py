"""The daemon: assembles a node with its store, sockets, threads and API, and starts and stops them in order.

`running_daemon` is the one sequence of start and stop. Every part registers its cleanup on one exit stack, so the parts
stop in reverse order: Stratum and the API first, then the node itself, its connections, the miner, the workers, and
finally the store.

A `Daemon` may run in somebody else's program. So it changes nothing in the process, prints nothing, and leaves no task
or thread behind. `run` adds what `pychain node` does to its own process: signals, limits, the log and the screen.
"""

from __future__ import annotations

import asyncio
import gc
import logging
import os
import signal
import socket
import time
from collections.abc import AsyncIterator, Callable
from contextlib import AsyncExitStack, ExitStack, asynccontextmanager, nullcontext, suppress
from pathlib import Path
from typing import TYPE_CHECKING, Any, TextIO

from pychain import __version__, native
from pychain.api.context import Context
from pychain.api.hub import EventHub
from pychain.api.meters import Meters
from pychain.base.errors import MISSING_CORE_REMEDY, ConfigError, PychainError, format_os_error
from pychain.base.warnings import NodeWarning, WarningBoard, WarningCode
from pychain.chain.block import Block
from pychain.chain.hashes import hash_hex
from pychain.daemon.backend import DaemonBackend, DaemonProcess, LoopSignal, prune_height_getter
from pychain.daemon.closed import is_closed
from pychain.daemon.datadir import DataDirectory, DirectoryInUseError, Ready
from pychain.daemon.discovery.service import find_local_peers, follow_addresses, map_port
from pychain.daemon.engine.engine import Engine, disk_limits
from pychain.daemon.engine.workers import default_verifiers
from pychain.daemon.identity import load_identity
from pychain.daemon.interpreter import DAEMON_TUNING
from pychain.daemon.libp2p import dialable_addresses, libp2p_channel, libp2p_config, wildcard_to_loopback
from pychain.daemon.loop import loop_factory
from pychain.daemon.miner import Miner
from pychain.daemon.net.listeners import Flags, bind_listeners
from pychain.daemon.net.resolver import resolve
from pychain.daemon.net.transport import Transport
from pychain.daemon.reporting.event_log import EventLog
from pychain.daemon.reporting.greeting import banner, startup_lines
from pychain.daemon.reporting.log import close_log, reopen_log, set_up_log
from pychain.daemon.reporting.shared_identity import SharedIdentityWarning
from pychain.daemon.reporting.warning_log import follow_warnings, log_new_warnings
from pychain.daemon.rlimit import descriptor_limit, raise_descriptor_limit
from pychain.daemon.settings import Settings, unknown_variables
from pychain.daemon.stopping import CleanupStack
from pychain.daemon.store.block_files import BlockFiles
from pychain.daemon.supervisor import Supervisor
from pychain.daemon.watchdog import LoopWatchdog
from pychain.daemon.web.api_ports import ApiPorts, local_host_port
from pychain.daemon.web.server import ApiServer
from pychain.ledger.revalidation import MissingUpgradeError
from pychain.libp2p.identity import Identity
from pychain.libp2p.keys import PeerId
from pychain.node.config import NodeConfig
from pychain.node.effects import (
    Dial,
    Effect,
    HangUp,
    Publish,
    Resolve,
    SaveManifest,
    Send,
    StartMining,
    StopMining,
)
from pychain.node.events import PeerUp
from pychain.node.inputs import BlockMined, BodyDamaged, Input, Start, Stop
from pychain.p2p.connections.secure_channel import channels
from pychain.p2p.endpoint import Endpoint
from pychain.p2p.limits import MAX_HALF_OPEN, MAX_INBOUND
from pychain.p2p.netaddress import NetAddress
from pychain.system.entropy import SystemEntropy
from pychain.system.layout import BLOCKS_DIRECTORY, LOG_FILE
from pychain.system.networks import is_spec_path
from pychain.system.proxy import ProxyClient
from pychain.system.signals import on_first_signal, unignored_signals
from pychain.system.terminal import is_drawable

if TYPE_CHECKING:
    from pychain.daemon.apps.service import AppService
    from pychain.daemon.reporting.live import LiveView
    from pychain.daemon.stratum.server import StratumServer
    from pychain.p2p.membership.manifest_set import ManifestSet
    from pychain.p2p.membership.roster import Membership

_log = logging.getLogger(__name__)

STOP_TIMEOUT_S = 60.0
"""Seconds that the node has to stop cleanly. This is ample for one commit on a slow disk."""
MAX_ACCEPTED = MAX_INBOUND + MAX_HALF_OPEN
"""The most inbound connections: the peer slots, plus connections that are still in their handshake."""
_STOP_SIGNALS = (signal.SIGINT, signal.SIGTERM)
"""Ctrl-C and `kill`. SIGHUP only reloads the log and the certificate, so a node outlives its terminal."""
STRATUM_SHARE = 4
"""Stratum connections may use at most a quarter of the file descriptors."""
API_SHARE = 2
"""API connections may use at most half of the file descriptors."""
COOKIE_BYTES = 32
"""The number of random bytes in the `.cookie` password, as in Bitcoin Core."""
RESERVED_DESCRIPTORS = 256
"""File descriptors reserved for the store, the log, the API, the event loop and outbound connections."""
ADDRESS_CHECK_S = 2.0
"""How often a node that serves its API to other machines checks whether its URL for them has changed."""
_NO_THREAD = "can't start new thread"
"""The message of Python's RuntimeError when the system's thread limit is reached."""


class AppSetupError(ConfigError):
    """The node cannot run one of its applications. Like an invalid setting, it is raised rather than logged."""


def run(settings: Settings) -> str | None:
    """Run a node until it stops. Returns None after a clean stop, or else a one-line error message.

    Raises AppSetupError if an application's file does not load, or needs blocks that have been pruned.
    """
    options = settings.options
    with ExitStack() as stack:
        try:
            require_core(settings)
            directory = DataDirectory(settings.datadir)
            stack.callback(directory.close)
            log = set_up_log(options.log_level, options.log_format, directory.path / LOG_FILE)
            stack.callback(close_log, log)
        except DirectoryInUseError as error:
            return f"{error}, or start a second node with its own --datadir, --p2p-port and --api-port"
        except PychainError as error:
            return str(error)
        except OSError as error:
            return format_os_error(error)
        fault = _run_event_loop(settings, directory, stack.enter_context(Supervisor(log)))
        if fault is not None:
            _log.error("%s", fault)
        return fault


def check_membership(settings: Settings) -> None:
    """Raises PychainError if the node would run a closed network as an open one, or lacks its files."""
    file, name = settings.spec_file, settings.options.network
    if is_closed(settings.datadir):
        from pychain.daemon.closed_start import check_start  # imported late, as open networks do not need it

        check_start(settings)
    # The name was found in its default directory, and the node is about to run in another one.
    elif file is not None and not is_spec_path(name) and is_closed(file.parent):
        raise ConfigError(
            f"'{name}' is a closed network, and {settings.datadir} has not joined it: ask its administrator for an "
            f"invitation, and run 'pychain network join --datadir {settings.datadir}'"
        )


def require_core(settings: Settings) -> None:
    """Raises ConfigError if the C core is missing, unless this is a development network or `allow_slow` is set."""
    if native.fallback_reason is None or settings.spec.dev or settings.options.allow_slow:
        return
    raise ConfigError(f"{native.fallback_reason}: {MISSING_CORE_REMEDY}; or run anyway with --allow-slow")


def _run_event_loop(settings: Settings, directory: DataDirectory, supervisor: Supervisor) -> str | None:
    """Run the node on a new event loop, also logging to standard error unless the live view is shown.

    Returns None after a clean stop, or else a one-line error message.
    """
    live = settings.options.live and is_drawable()
    log = None if live else set_up_log(settings.options.log_level, settings.options.log_format)
    try:
        DAEMON_TUNING.apply()
        with asyncio.Runner(loop_factory=loop_factory()) as runner:
            runner.run(_serve(settings, directory, supervisor, None if log is None else log.stream))
        return None
    except AppSetupError:
        raise
    except Exception as error:
        if (fault := describe_failure(error)) is None:
            raise
        return fault
    except KeyboardInterrupt:
        _log.info("stopped while it was starting")
        return None
    finally:
        if log is not None:
            close_log(log)


def describe_failure(error: Exception) -> str | None:
    """Returns the message for an error that has ended a daemon, or None if it is a bug, which keeps its traceback."""
    if isinstance(error, PychainError):
        return str(error)
    if isinstance(error, OSError):
        return format_os_error(error)
    if isinstance(error, MemoryError) or (isinstance(error, RuntimeError) and str(error) == _NO_THREAD):
        return "out of memory or threads: raise the limits of this process (see `ulimit -a`)"
    return None


async def _serve(settings: Settings, directory: DataDirectory, supervisor: Supervisor, console: TextIO | None) -> None:
    """Run a daemon that owns this process, until it must stop. Raises PychainError or OSError if it fails.

    console: the stream that shows the log, or None to show the live view.
    """
    loop = asyncio.get_running_loop()
    loop.set_exception_handler(_log_loop_exception)
    controls = Controls()
    _handle_hangups(loop, controls.reload_wanted, has_tls=settings.web.tls_port is not None)
    # Opening a long chain blocks the event loop for a while. Until then, let these signals raise KeyboardInterrupt, so
    # that the operator can abort the start.
    for number in unignored_signals(_STOP_SIGNALS):
        signal.signal(number, signal.default_int_handler)
    raise_descriptor_limit()

    def on_opened() -> None:
        on_first_signal(controls.stop_wanted.set, _STOP_SIGNALS)
        for name in unknown_variables():
            _log.warning("%s is set, but is not a setting of a node", name)
        # The loaded header index lives as long as the node. Scanning it in every full collection would stall the loop.
        gc.freeze()

    async with running_daemon(settings, directory, controls, on_opened, supervisor.report_stopping) as daemon:
        if console is not None and settings.options.log_format == "text" and _log.isEnabledFor(logging.INFO):
            print(*banner(settings), sep="\n", end="", file=console)
        supervisor.report_ready()
        async with daemon.live_view() if console is None else nullcontext():
            await daemon.wait_for_stop()


class Controls:
    """How its owner controls a daemon.

    is_embedded: True if the process belongs to another program. Lines about events then name this node, because other
        nodes may share the log, and notification commands end with the node.
    """

    def __init__(self, *, is_embedded: bool = False) -> None:
        self.is_embedded = is_embedded
        self.stop_wanted = asyncio.Event()
        """Ends `Daemon.wait_for_stop`."""
        self.reload_wanted = asyncio.Event()
        """Reloads the TLS certificate."""


@asynccontextmanager
async def running_daemon(
    settings: Settings,
    directory: DataDirectory,
    controls: Controls,
    on_opened: Callable[[], None] = lambda: None,
    on_stopping: Callable[[], None] = lambda: None,
) -> AsyncIterator[Daemon]:
    """Start a daemon on the running event loop, and stop it when the block ends. A cancellation waits for the stop.

    on_opened: called when the store is open, before the node starts.
    on_stopping: called before the first part stops, also if the start has failed.

    Raises PychainError or OSError if the start fails, and PychainError at the end if a fault has stopped the node.
    """
    async with CleanupStack() as stack:
        try:
            daemon = await _open(settings, directory, controls, stack)
            on_opened()
            await daemon.start()
            yield daemon
        finally:
            on_stopping()
        fault = await daemon.stop()
    if fault is not None:
        raise PychainError(fault)


async def _open(settings: Settings, directory: DataDirectory, controls: Controls, stack: AsyncExitStack) -> Daemon:
    """Create the daemon. On a closed network it keeps its previous spec if the published one rejects its chain."""
    try:
        return Daemon(settings, directory, controls, stack)
    except MissingUpgradeError:
        from pychain.daemon.closed_start import with_previous_spec

        previous = with_previous_spec(settings)
        if previous is None:
            raise
    await stack.aclose()
    return Daemon(previous, directory, controls, stack)


class Daemon:
    """All parts of one running node. Each registers its cleanup on `stack`."""

    def __init__(self, settings: Settings, directory: DataDirectory, controls: Controls, stack: AsyncExitStack) -> None:
        """Bind the ports and open the store. Raises ConfigError or OSError if that fails."""
        self._settings = settings
        self._directory = directory
        self._stack = stack
        self._loop = asyncio.get_running_loop()
        self._controls = controls
        check_membership(settings)  # under the directory's lock, which keeps `pychain network close` out
        start_warnings = _start_warnings(settings, directory)
        board = WarningBoard(lambda: start_warnings)
        log_new_warnings(board)  # first, because one may explain why the store fails to open
        identity = load_identity(directory.path, SystemEntropy())
        descriptors = descriptor_limit()
        self._max_api_connections = descriptors // API_SHARE
        # Ports are bound before the slow opening of the store, so that a port in use is reported at once.
        self._listeners = self._bind(settings.listen, settings.p2p_port, Flags("--listen", "--p2p-port"))
        self._api_ports = ApiPorts(settings, stack)
        self._stratum_listener = self._bind_stratum(settings)
        self._bound = tuple(NetAddress.observed(*listener.getsockname()[:2]) for listener in self._listeners)
        # The descriptors that inbound peers may use. Under a very low limit they still get half.
        room = max(descriptors - RESERVED_DESCRIPTORS, descriptors // 2)
        proxy = None if settings.proxy is None else ProxyClient(settings.proxy)
        self._transport = Transport(self._feed, min(MAX_ACCEPTED, room), proxy)
        meters = Meters()
        self._events = EventHub(LoopSignal)
        verifiers = settings.options.verify_threads or default_verifiers()
        config = _node_config(settings, self._bound, identity)
        limits = disk_limits(settings.options)
        engine = Engine(
            directory.path,
            config,
            verifiers,
            limits,
            stack,
            meters,
            self._execute_effect,
            DAEMON_TUNING,
            self._transport.set_congested,
        )
        stack.push_async_callback(engine.workers.close)
        for damage in engine.store.damaged:
            _log.warning("%s", damage)
        self._engine, self._driver = engine, engine.driver
        self._miner = Miner(settings.options.threads, engine.clock, self._on_block_mined, self._on_miner_failure)
        self._watchdog = LoopWatchdog(self._loop, meters.lag.observe)
        self._apps: AppService | None = None
        self._stratum = self._create_stratum_server(descriptors // STRATUM_SHARE)
        self._shared_identity = SharedIdentityWarning(identity.peer_id, engine.node.queries.peers)
        machine = DaemonProcess(
            name=settings.datadir.name,
            node_id=identity.peer_id,
            agent=config.agent,
            bound=self._bound,
            has_external=bool(settings.external),
            started_ns=time.monotonic_ns(),
            miner=self._miner,
            stratum=self._stratum,
            meters=meters,
            transport=self._transport,
            stop=controls.stop_wanted.set,
            invited=lambda: _invited(directory.path),
            prune_height=prune_height_getter(engine),
            block_file_bytes=BlockFiles(directory.path / BLOCKS_DIRECTORY).total_bytes,
            prune=engine.prune,
        )
        backend = DaemonBackend(engine, self._events, machine)
        stack.push_async_callback(backend.close)
        self.context = Context(backend, board)

    def _bind(self, hosts: tuple[str, ...], port: int, flags: Flags) -> list[socket.socket]:
        """Bind a listening socket on each host, and register it to be closed with the daemon."""
        listeners = bind_listeners(hosts, port, flags)
        for listener in listeners:
            self._stack.callback(listener.close)
        return listeners

    def _create_stratum_server(self, room: int) -> StratumServer | None:
        """Create the Stratum server for at most `room` connections. Returns None if no Stratum port is configured."""
        if self._stratum_listener is None:
            return None
        from pychain.daemon.stratum.server import StratumServer  # most nodes have none, and start faster

        engine = self._engine
        return StratumServer(engine.node.queries, engine.driver.ask, self._events, engine.clock, room)

    def _bind_stratum(self, settings: Settings) -> socket.socket | None:
        """Bind the Stratum listening socket. Returns None if no Stratum port is configured."""
        port = settings.options.stratum_port
        flags = Flags("--stratum-host", "--stratum-port")
        return None if port is None else self._bind((settings.options.stratum_host,), port, flags)[0]

    async def start(self) -> None:
        """Start the node, its listeners and its API, and then write `ready.json`."""
        self._apps = await self._load_apps()
        # The store has accepted the spec by now, so a spec of another chain never replaces the copy.
        if self._settings.spec_text is not None:
            self._directory.keep_spec(self._settings.spec_text)
        self._listen_to_events()
        self._watchdog.start()
        self._stack.callback(self._watchdog.stop)
        self._start_notifier()
        self._stack.callback(self._miner.close)
        self._stack.push_async_callback(self._transport.close, "this node is stopping")
        # Registered after the transport and the workers, so it runs before they close. The node needs them to send its
        # goodbyes and make its last commit.
        self._stack.push_async_callback(self.stop)
        self._driver.feed(Start())
        # The store found these blocks damaged while it opened, before there was a node to report them to.
        for damage in self._engine.store.damaged:
            self._driver.feed(BodyDamaged(damage.block_hash))
        if self._apps is not None:
            self.context.apps = self._apps.start()
        self._follow_warnings()
        await self._transport.serve(self._listeners)
        await self._start_discovery()
        cookie = os.urandom(COOKIE_BYTES).hex()
        self._directory.write_cookie(cookie)
        api = ApiServer(
            self._settings,
            self.context,
            self._api_ports,
            cookie,
            self._max_api_connections,
            self._transport.new_inbound,
        )
        await api.start()
        self._stack.push_async_callback(api.close)
        self._stack.callback(self._events.close)
        if self._stratum is not None and self._stratum_listener is not None:
            await self._stratum.start(self._stratum_listener)
            self._stack.push_async_callback(self._stratum.close)
        ready = self.ready_info()
        # This comes last, because other programs take `ready.json` as the sign that every port is served.
        self._directory.write_ready_file(ready)
        for line in startup_lines(ready, self._bound, self._directory.path):
            _log.info("%s", line)
        if self._api_ports.has_changing_address or self._api_ports.certificate is not None:
            self._stack.callback(self.context.backend.spawn(self._follow_api_ports(ready)).cancel)

    def _listen_to_events(self) -> None:
        """Log the node's events, and handle the events that follow a restore."""
        prefix = ""
        if self._controls.is_embedded:
            ready = self.ready_info()
            prefix = f"{ready.p2p or ready.api}: "
        self._event_log = EventLog(self._engine.node, self._events, prefix)
        self._stack.callback(self._event_log.close)
        self._events.listen(self._shared_identity.on_peer_up, PeerUp)
        if is_closed(self._directory.path):
            from pychain.daemon.closed_start import record_catch_up

            record_catch_up(self._directory.path, self._events)

    def _follow_warnings(self) -> None:
        """Add the daemon's sources of warnings to those of the API, and log each warning when it begins."""
        board = self.context.warning_board
        board.add(lambda: self._engine.warnings, self._api_ports.warnings, self._shared_identity.warnings)
        board.add(*[part.warnings for part in (self._apps, self._api_ports.certificate) if part is not None])
        log_new_warnings(board)
        self._stack.callback(self.context.backend.spawn(follow_warnings(board)).cancel)

    async def _follow_api_ports(self, ready: Ready) -> None:
        """Reload the certificate on SIGHUP. Keep it and the URLs current in `ready.json`, which commands read."""
        reload_wanted = self._controls.reload_wanted
        while True:
            with suppress(TimeoutError):
                async with asyncio.timeout(ADDRESS_CHECK_S):
                    await reload_wanted.wait()
            if reload_wanted.is_set() and self._api_ports.certificate is not None:
                self._api_ports.certificate.reload()
            reload_wanted.clear()
            before, ready = ready, self._api_ports.add_to(ready)
            if (ready.api_remote, ready.api_tls_remote) != (before.api_remote, before.api_tls_remote):
                _log.info("explorer from other machines: %s", ready.api_tls_remote or ready.api_remote or "no address")
            if ready != before:
                self._directory.write_ready_file(ready)

    async def _load_apps(self) -> AppService | None:
        """Load the applications in their child processes. Returns None if there are none."""
        if not self._settings.options.runs_apps:
            return None
        from pychain.daemon.apps.service import AppService  # a node without applications starts faster

        service = AppService(
            self.context.backend,
            self._directory.path,
            self._stack,
            runs_published=self._settings.options.published_apps,
        )
        try:
            await service.load(self._settings.options.apps)
        except ConfigError as error:
            raise AppSetupError(str(error)) from None
        return service

    async def _start_discovery(self) -> None:
        """Start tracking this host's addresses, and start port mapping and mDNS if they are enabled.

        None of this runs behind a proxy, because it would reveal the node's address.
        """
        options, machine = self._settings.options, self.context.process
        if self._settings.proxy is not None:
            for name in ("map_port", "mdns"):
                if getattr(options, name):
                    _log.warning("%s is ignored, because it would reveal a node that is behind a proxy", name)
            return
        await follow_addresses(self._bound, self._feed, self._stack)
        if options.map_port:
            await map_port(self._bound[0].port, self._feed, self._stack)
        if options.mdns:
            await find_local_peers(self._bound, PeerId(machine.node_id), self._feed, self._stack)

    def _start_notifier(self) -> None:
        """Start running the `blocknotify` and `walletnotify` commands, if either is configured."""
        options = self._settings.options
        if options.blocknotify is not None or options.walletnotify is not None:
            from pychain.daemon.notify import Notifier  # few nodes have any

            notifier = Notifier(
                self.context.backend,
                options.blocknotify,
                options.walletnotify,
                self._settings.watched,
                options.notify_timeout_s,
            )
            if self._controls.is_embedded:
                self._stack.push_async_callback(notifier.end_commands)
            self._stack.callback(notifier.close)

    def live_view(self) -> LiveView:
        """Create the terminal dashboard of this node."""
        from pychain.daemon.reporting.live import (
            LiveView,  # slow to import: a node without a terminal starts without it
        )

        log = self._directory.path / LOG_FILE
        interval_s = self.context.queries.mine_interval_s or 0
        return LiveView(self.context, self.ready_info(), log, interval_s, self._bound, self._event_log.recent)

    @property
    def ended(self) -> asyncio.Future[str | None]:
        """Completes when the node has stopped, with None after a clean stop or else an error message."""
        return self._driver.ended

    async def wait_for_stop(self) -> None:
        """Wait until a stop is requested, or the node has stopped by itself."""
        self._driver.ended.add_done_callback(lambda _: self._controls.stop_wanted.set())
        await self._controls.stop_wanted.wait()

    async def stop(self) -> str | None:
        """Stop the node cleanly, unless it has already stopped. Returns None, or an error message if it failed."""
        ended = self._driver.ended
        if not ended.done():
            _log.info("stopping")
            self._driver.feed(Stop())
            await asyncio.wait((ended,), timeout=STOP_TIMEOUT_S)
        if not ended.done():
            self._driver.fail(TimeoutError(f"the node did not stop within {STOP_TIMEOUT_S:.0f} s"))
        return ended.result()

    # --- the node's inputs and effects

    def _feed(self, event: Input) -> None:
        self._driver.feed(event)

    def _on_block_mined(self, block: Block) -> None:
        """Pass a mined block to the node. Called on a mining thread."""
        self._loop.call_soon_threadsafe(self._feed, BlockMined(block.raw))

    def _on_miner_failure(self, error: BaseException) -> None:
        """Stop the node after a bug in the miner. Called on a mining thread."""
        self._loop.call_soon_threadsafe(self._driver.fail, error)

    def _execute_effect(self, effect: Effect) -> None:
        """Execute a network, mining or event effect of the node."""
        match effect:
            case Send(peer, data):
                self._transport.send(peer, data)
            case Publish():
                self._events.publish(effect.event)
            case HangUp(peer, reason, at_once):
                self._transport.hang_up(peer, reason, at_once)
            case Dial(endpoint, from_listener, as_listener):
                self._transport.dial(endpoint, from_listener=from_listener, as_listener=as_listener)
            case Resolve(name, port):
                self._start_lookup(name, port)
            case StartMining(template, recipient, load):
                self._miner.start(template, recipient, load)
            case StopMining():
                self._miner.stop()
            case SaveManifest(manifest):
                self._save_manifest(manifest)
            case _:
                raise AssertionError("the driver and the engine handle the others")

    def _save_manifest(self, manifest: ManifestSet) -> None:
        """Store a closed network's new manifest. If that fails the node stops, or a restart would undo a revocation."""
        from pychain.daemon.closed.files import manifest_file, write_files

        try:
            write_files(self._directory.path, manifest_file(manifest))
        except OSError as error:
            self._driver.abort(format_os_error(error))
            return
        if self._apps is not None:
            self._apps.on_manifest(manifest)

    def _start_lookup(self, name: str, port: int) -> None:
        """Resolve a host name in the background, and feed the result to the node."""

        async def look_up() -> None:
            self._feed(await resolve(name, port))

        self.context.backend.spawn(look_up())

    def ready_info(self) -> Ready:
        """Returns the contents of `ready.json`."""
        machine = self.context.process
        listening = dialable_addresses(self._bound)
        if self._settings.web.public is not None:
            listening += (self._settings.web.public,)
        external = self._engine.node.config.external
        ready = Ready(
            pid=os.getpid(),
            version=__version__,
            network=self._settings.spec.name,
            genesis=hash_hex(self._settings.spec.genesis_hash),
            node_id=machine.node_id,
            p2p=wildcard_to_loopback(self._bound[0]).host_port if self._bound else "",
            api=self._api_ports.local_url,
            stratum=None if self._stratum_listener is None else local_host_port(self._stratum_listener),
            multiaddrs=tuple([str(Endpoint(each, PeerId(machine.node_id))) for each in (*external, *listening)]),
        )
        return self._api_ports.add_to(ready)


def _handle_hangups(loop: asyncio.AbstractEventLoop, reload_wanted: asyncio.Event, *, has_tls: bool) -> None:
    """Let SIGHUP reopen the log and set `reload_wanted`."""

    def on_hangup() -> None:
        reopen_log()
        reload_wanted.set()

    # A node with TLS needs the signal under `nohup` too, to reload its certificate.
    if has_tls or unignored_signals([signal.SIGHUP]):
        loop.add_signal_handler(signal.SIGHUP, on_hangup)


def _start_warnings(settings: Settings, directory: DataDirectory) -> list[NodeWarning]:
    """Returns warnings for the operator about a missing C core, an unsafe data directory or a closed network."""
    warnings = directory.warnings()
    if (reason := native.fallback_reason) is not None:
        text = f"{reason}: {MISSING_CORE_REMEDY}"
        warnings.insert(0, NodeWarning(WarningCode.CORE_MISSING, text, "the C core is not available"))
    if is_closed(settings.datadir):
        from pychain.daemon.closed_start import start_warnings

        warnings += start_warnings(settings)
    return warnings


def _invited(datadir: Path) -> list[str]:
    """Returns the names that were invited from a closed network's directory. `invite` may add some at any time."""
    from pychain.daemon.closed.files import read_invited

    return read_invited(datadir)


def _membership(settings: Settings, identity: Identity) -> Membership | None:
    """Returns the node's membership in a closed network, or None on an open network."""
    if not is_closed(settings.datadir):
        return None
    from pychain.daemon.closed_start import load_membership

    return load_membership(settings, identity.public_key.data)


def _node_config(settings: Settings, bound: tuple[NetAddress, ...], identity: Identity) -> NodeConfig:
    """Build the node's configuration from the settings, the bound P2P addresses and the node's key."""
    membership = _membership(settings, identity)
    accepts_plain = settings.spec.plain and membership is None
    libp2p = libp2p_config(settings, bound, identity)
    foreign = None if libp2p is None else libp2p_channel(libp2p, settings.spec.genesis_hash)
    return NodeConfig(
        rulebook=settings.load_rulebook(),
        listen_port=bound[0].port if bound else 0,
        connect=settings.connect,
        connect_only=settings.options.connect_only,
        ping_interval_s=settings.options.ping_interval_s,
        channel=channels(identity, accepts_plain=accepts_plain, dials_plain=settings.options.plain, libp2p=foreign),
        other_channel=foreign,
        libp2p=libp2p,
        seeds=settings.seeds,
        proxied=settings.proxy is not None,
        # An external address without a port gets the listening port.
        external=tuple([each if each.port else NetAddress(each.host, bound[0].port) for each in settings.external]),
        mine_to=settings.mine_to,
        mine_interval_s=settings.options.mine_interval_s,
        mine_load=settings.mine_load,
        mine_alone=settings.mine_alone,
        mempool=settings.mempool,
        runs_apps=settings.options.runs_apps,
        membership=membership,
        subprotocols=settings.load_subprotocols(),
    )


def _log_loop_exception(_: asyncio.AbstractEventLoop, context: dict[str, Any]) -> None:
    """Log an exception that the loop caught in a callback or a task."""
    _log.error(
        "in the event loop: %s", context.get("message", "an unhandled exception"), exc_info=context.get("exception")
    )
