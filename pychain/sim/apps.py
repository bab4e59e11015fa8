"""Applications on a simulated host. They run in the simulation's process, without time limits, on tables in memory."""

from __future__ import annotations

from collections.abc import Callable, Sequence

from pychain.api.apps.application import Applications
from pychain.api.apps.jobs import Connect, Failure, Found, Moved, Read, Rewind
from pychain.api.apps.worker import Worker, describe
from pychain.api.backend import Backend
from pychain.apps.definition import Definition
from pychain.apps.executor import Executor
from pychain.apps.storage import Head, MemoryStorage
from pychain.node.events import Notice

JOB_S = 0.001
"""The virtual time that a job takes."""

LoadApps = Callable[[Callable[[str], None]], Sequence[Definition]]
"""Loads a new copy of each application of a node. Its argument receives the lines that their code prints."""


class HostApps:
    """The applications of a simulated host. Their tables survive a crash, and their files load at each start."""

    def __init__(self, load: LoadApps) -> None:
        self._load = load
        self._stored: dict[str, tuple[str, MemoryStorage]] = {}
        """For each application's name, the hash of its file and the tables that this file has computed."""

    def start(self, backend: Backend, notify: Callable[[Notice], None]) -> Applications:
        """Load the applications, and run them behind a node that has just started. `notify` writes to its log."""
        definitions = self._load(lambda line: notify(Notice("info", line)))
        hosts = [_DirectHost(backend, each, *self._storage_for(each)) for each in definitions]
        return Applications(backend, hosts, notify)

    def _storage_for(self, definition: Definition) -> tuple[MemoryStorage, Head | None]:
        """Returns an application's storage, and the head of the tables that were discarded if its file has changed."""
        file_sha256, storage = self._stored.get(definition.name, ("", MemoryStorage()))
        if file_sha256 == definition.file_sha256:
            return storage, None
        empty = MemoryStorage()
        self._stored[definition.name] = definition.file_sha256, empty
        return empty, storage.head()


class _DirectHost:
    """A `WorkerHost` that calls its worker directly."""

    def __init__(self, backend: Backend, definition: Definition, storage: MemoryStorage, replaced: Head | None) -> None:
        genesis_hash = backend.queries.spec.genesis_hash
        self.description = describe(definition, genesis_hash)
        self.is_open = False
        self._clock = backend.clock
        self._worker = Worker(Executor(definition, genesis_hash, storage))
        self._replaced = replaced

    async def open(self, on_end: Callable[[], None]) -> Moved:
        self.is_open = True
        return self._worker.opened(self._replaced)

    async def move(self, job: Connect | Rewind) -> Moved:
        # The job runs before the wait, so a crash during the wait leaves blocks stored but not reported.
        moved = self._worker.move(job)
        await self._clock.sleep(JOB_S)
        return moved

    async def read(self, jobs: list[Read]) -> list[Found | Failure]:
        result = self._worker.read(jobs[0])
        await self._clock.sleep(JOB_S)
        return [result]

    def close(self) -> None:
        self.is_open = False
