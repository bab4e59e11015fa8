"""`open_node`: the daemon inside another program's event loop.

One private task starts, runs and stops the node. Callers only ask it to stop and wait for it, so a cancelled caller
interrupts neither the start nor the stop. The task never cancels a caller, because notebooks and fixtures enter and
leave a block in different tasks.
"""

from __future__ import annotations

import asyncio
import logging
import tempfile
from collections.abc import Awaitable, Callable, Generator, Mapping
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import Any, NamedTuple, Self
from weakref import WeakSet

from pychain.base.errors import ConfigError, PychainError
from pychain.client.client import Client
from pychain.client.connection import Connection, Response
from pychain.client.endpoint import Endpoint, endpoint_of
from pychain.client.errors import UnreachableError
from pychain.daemon.closed import is_closed
from pychain.daemon.daemon import Controls, running_daemon
from pychain.daemon.datadir import DataDirectory, DirectoryInUseError
from pychain.daemon.failures import describe_failure, require_core
from pychain.daemon.settings import Settings, check_keyword_names, from_keywords, load_settings
from pychain.daemon.stopping import CleanupStack, finish_despite_cancel
from pychain.daemon.web.server import check_web_files
from pychain.system.layout import CONFIG_FILE, SPEC_FILE
from pychain.system.networks import data_directory, is_spec_path, read_config

_log = logging.getLogger(__name__)

_DEFAULTS = {"network": "dev", "listen": ["127.0.0.1"], "p2p_port": 0, "api_port": 0}
_COMMAND_SETTINGS = ("live", "log_level", "log_format")
_NOT_STARTED = "this node has not started; use `async with open_node() as node` or `node = await open_node()`"
_tasks: set[asyncio.Task[None]] = set()
"""The tasks of the open nodes, because the loop itself does not keep tasks alive."""


class NodeError(PychainError):
    """A node of `open_node` could not start, has failed, or is used while it is not running."""


def open_node(**settings: Any) -> RunningNode:
    """Run a node in the current event loop: `async with open_node() as node`, or `node = await open_node()`.

    settings: those of `pychain.toml`. They may be paths, and `plugins` may also list classes. They take precedence
        over the file in `datadir`. The defaults are the network `dev`, loopback, free ports and a temporary directory.

    Raises TypeError for an unknown setting. The start raises NodeError if it fails.
    """
    check_keyword_names(settings)
    for name in _COMMAND_SETTINGS:
        if name in settings:
            raise TypeError(f"'{name}' is only for `pychain node`; configure the logger 'pychain' instead")
    return RunningNode(settings)


class _Started(NamedTuple):
    """What is known about a node once it has started."""

    client: _OwnClient
    p2p: str
    api: str
    datadir: Path


class RunningNode:
    """A node in this process, which `open_node` returns. Use it only on the event loop that has started it."""

    def __init__(self, keywords: Mapping[str, Any]) -> None:
        self._keywords = keywords
        self._controls = Controls(is_embedded=True)
        self._task: asyncio.Task[None] | None = None
        self._started: _Started | None = None
        self._start_ended = asyncio.Event()
        self._error: NodeError | None = None
        self._has_raised = False

    @property
    def client(self) -> Client:
        """A client of this node. Its calls raise NodeError once the node has stopped."""
        return self._require_started().client

    @property
    def p2p(self) -> str:
        """The `host:port` at which peers connect. It is empty if the node does not listen."""
        return self._require_started().p2p

    @property
    def api(self) -> str:
        """The URL of the API and the explorer."""
        return self._require_started().api

    @property
    def datadir(self) -> Path:
        """The data directory. A temporary one is deleted when the node stops."""
        return self._require_started().datadir

    def __await__(self) -> Generator[Any, None, Self]:
        return self.__aenter__().__await__()

    async def __aenter__(self) -> Self:
        if self._controls.stop_wanted.is_set():
            raise NodeError("this node has been closed; call `open_node` again")
        if self._task is None:
            self._task = asyncio.create_task(self._run(), name="pychain node")
            _tasks.add(self._task)
            self._task.add_done_callback(_tasks.discard)
            self._task.add_done_callback(lambda _: self._start_ended.set())
        try:
            await self._start_ended.wait()
        except asyncio.CancelledError:
            await self._stop()
            raise
        self._raise_error()
        return self

    async def __aexit__(self, kind: object, error: BaseException | None, traceback: object) -> None:
        # A fault must not replace a cancellation or Ctrl-C. It is in the log in any case.
        if isinstance(error, Exception | None):
            await self.close()
        else:
            await self._stop()

    async def close(self) -> None:
        """Stop the node cleanly, and wait for that even if this task is cancelled. It may be called again.

        Raises NodeError if a fault has stopped the node, unless `close` or `wait_closed` has raised it already.
        """
        await self._stop()
        if not self._has_raised:
            self._raise_error()

    async def wait_closed(self) -> None:
        """Wait until the node has stopped. Raises NodeError if a fault has stopped it."""
        if self._task is None:
            raise NodeError(_NOT_STARTED)
        await asyncio.wait([self._task])
        self._raise_error()

    def _require_started(self) -> _Started:
        if self._started is None:
            raise NodeError(_NOT_STARTED)
        return self._started

    def _raise_error(self) -> None:
        if self._error is not None:
            self._has_raised = True
            raise self._error

    async def _stop(self) -> None:
        self._controls.stop_wanted.set()
        if self._task is not None and not self._task.done():
            await finish_despite_cancel(partial(asyncio.wait, [self._task]))

    async def _run(self) -> None:
        """The private task. It keeps its failure for the callers."""
        try:
            async with CleanupStack() as stack:
                await self._serve(stack)
        except Exception as error:
            text = describe_failure(error)
            self._error = NodeError(_one_line(text or f"internal error: {error!r}"))
            self._error.__cause__ = None if text else error
            if self._started is not None:  # the program may not look at the node for a long time
                _log.error("%s: %s", self.p2p or self.api, self._error)

    async def _serve(self, stack: CleanupStack) -> None:
        """Run the node until it must stop. `stack` gets the cleanups that follow the daemon's own."""
        keywords = dict(self._keywords)
        is_temporary = keywords.get("datadir") is None
        if is_temporary:
            keywords["datadir"] = stack.enter_context(tempfile.TemporaryDirectory(prefix="pychain-node-"))
        settings = _load_settings(keywords)
        if is_temporary:
            _refuse_closed_network(settings)
        require_core(settings)
        check_web_files(settings.web)
        try:
            directory = DataDirectory(settings.datadir)
        except DirectoryInUseError as error:
            raise NodeError(f"{error}, or with `await node.close()` if this program has opened it") from None
        stack.callback(directory.close)
        async with running_daemon(settings, directory, self._controls) as daemon:
            client = _OwnClient(endpoint_of(directory.path), daemon.ended)
            stack.push_async_callback(client.close_all)
            ready = daemon.ready_info()
            self._started = _Started(client, ready.p2p, ready.api.rstrip("/"), directory.path)
            self._start_ended.set()
            await daemon.wait_for_stop()


def _load_settings(keywords: Mapping[str, object]) -> Settings:
    """Combine the keywords, the directory's `pychain.toml` and the defaults. Raises ConfigError for a bad value."""
    given, classes = from_keywords(keywords)
    datadir = data_directory(given["datadir"], "")
    written = set(read_config(datadir / CONFIG_FILE, required=False))
    if (datadir / SPEC_FILE).is_file():
        written.add("network")
    defaults = {name: value for name, value in _DEFAULTS.items() if name not in written}
    return replace(load_settings(defaults | given, environ={}), plugin_classes=classes)


def _refuse_closed_network(settings: Settings) -> None:
    """Raises ConfigError if the settings name a closed network, whose keys a temporary directory lacks."""
    file, name = settings.spec_file, settings.options.network
    if file is not None and not is_spec_path(name) and is_closed(file.parent):
        raise ConfigError(f"'{name}' is a closed network, so it needs a member's keys; add datadir='{file.parent}'")


def _one_line(text: str) -> str:
    return " ".join(line.strip() for line in text.splitlines())


class _OwnClient(Client):
    """A client that raises NodeError instead of waiting for a restart, because its node never restarts."""

    def __init__(self, endpoint: Endpoint, ended: asyncio.Future[str | None]) -> None:
        super().__init__(endpoint)
        self._ended = ended
        self._connections: WeakSet[Connection] = WeakSet()

    async def close_all(self) -> None:
        """Close every connection, also that of an event stream which the program has stopped reading."""
        await asyncio.gather(*[each.close() for each in self._connections], return_exceptions=True)

    def _raise_if_ended(self) -> None:
        if self._ended.done():
            raise NodeError(_one_line(self._ended.result() or "the node has stopped")) from None

    async def _open_connection(self) -> Connection:
        self._raise_if_ended()
        connection = await super()._open_connection()
        self._connections.add(connection)
        return connection

    async def _request(self, ask: Callable[[Connection], Awaitable[Response]], timeout_s: float | None) -> Response:
        self._raise_if_ended()
        try:
            response = await super()._request(ask, timeout_s)
        except UnreachableError:
            self._raise_if_ended()
            raise
        # After a fault, a response does not name the cause. After a clean stop it is valid, for example for `stop`.
        if self._ended.done() and self._ended.result() is not None:
            self._raise_if_ended()
        return response
