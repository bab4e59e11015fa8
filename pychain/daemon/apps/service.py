"""Starts a daemon's applications, and on a development network replaces each one whose file changes."""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from contextlib import AsyncExitStack
from functools import partial
from pathlib import Path

from pychain.api.apps.application import Applications, RunningApp
from pychain.api.backend import Backend
from pychain.apps.loader import AppFile, read_application
from pychain.base.errors import ConfigError
from pychain.daemon.apps.files import check_distinct
from pychain.daemon.apps.host import ChildHost
from pychain.daemon.log import log_event

DIRECTORY = "apps"
"""The directory of the applications' tables, in the data directory."""
WATCH_INTERVAL_S = 0.5


class AppService:
    """The applications of one daemon. Call `load` before the node starts, and `start` after it."""

    def __init__(self, backend: Backend, datadir: Path, stack: AsyncExitStack) -> None:
        self._backend = backend
        self._spec = backend.queries.spec
        self._datadir = datadir
        self._stack = stack
        self._hosts: list[ChildHost] = []
        self._running: list[RunningApp] = []

    async def load(self, paths: Sequence[str]) -> None:
        """Load each file in its child. Raises ConfigError if one does not load, or if the node has pruned blocks."""
        if self._backend.process.prune_height():
            raise ConfigError(
                f"{self._datadir} has pruned blocks, but an application needs all blocks; use a new data directory"
            )
        for path in paths:
            host = await self._load(read_application(path))
            self._stack.callback(host.close)
            self._hosts.append(host)
        check_distinct((host.description.name, host.file.path) for host in self._hosts)

    def start(self) -> list[RunningApp]:
        """Start following the chain, and return the running applications."""
        applications = Applications(self._backend, self._hosts, log_event)
        self._stack.callback(applications.close)
        self._running = applications.running
        if self._spec.dev:
            for app, host in zip(self._running, self._hosts, strict=True):
                self._stack.callback(self._backend.spawn(self._watch(app, host.file)).cancel)
        return self._running

    async def _load(self, file: AppFile) -> ChildHost:
        host = ChildHost(file, self._spec, self._datadir / DIRECTORY)
        try:
            await host.load()
        except BaseException:
            host.close()
            raise
        return host

    async def _watch(self, app: RunningApp, running: AppFile) -> None:
        """Poll an application's file, and run each new version that loads."""
        tried: AppFile | None = running
        while True:
            await asyncio.sleep(WATCH_INTERVAL_S)
            file = None
            try:
                # The contents are compared, because a quick edit may change neither the size nor the time of a file.
                file = await self._backend.run_in_thread(partial(read_application, running.path))
                if file == running:
                    app.load_error = None
                elif file != tried:
                    await self._replace(app, file)
                    running = file
            except ConfigError as error:
                if str(error) != app.load_error:
                    app.log("warning", f"its changed file does not load, so the previous one keeps running: {error}")
                app.load_error = str(error)
            tried = file

    async def _replace(self, app: RunningApp, file: AppFile) -> None:
        """Run a changed file. Raises ConfigError if it does not load, or has the name of another application."""
        host = await self._load(file)
        others = [(other.name, each.file.path) for other, each in zip(self._running, self._hosts, strict=True)]
        del others[self._running.index(app)]
        try:
            check_distinct([*others, (host.description.name, file.path)])
        except ConfigError:
            host.close()
            raise
        app.replace_file(host)
