"""The context of every call: the backend, and what the API keeps between calls."""

from __future__ import annotations

from pychain.api.backend import Backend
from pychain.api.dev.automine import Automine
from pychain.api.dev.faults import ApiFaults
from pychain.api.dev.snapshots import Snapshots
from pychain.api.events.broadcast import Broadcaster
from pychain.api.events.ring import Ring
from pychain.api.meters import CallMeter, EventMeter
from pychain.api.services.block_summaries import BlockContents
from pychain.api.services.fees import FeeEstimator
from pychain.api.services.forecast import SyncForecast
from pychain.api.services.projection import Projection
from pychain.api.services.records import Records
from pychain.api.services.richest import Richest
from pychain.api.services.search import Finder
from pychain.api.services.txcounts import TransactionCounts
from pychain.api.views.stratum import StratumInfo, stratum_info

RUN_ID_BYTES = 4
"""The length of the name that tells the events of one run from those of another."""


class Context:
    """One per node, the first argument of each method and resource."""

    def __init__(self, backend: Backend) -> None:
        self.backend = backend
        self.queries = backend.queries
        self.spec = backend.queries.spec
        self.machine = backend.machine
        self.clock = backend.clock
        self.ask = backend.ask
        self.calls = CallMeter()
        self.events = EventMeter()
        self.forecast = SyncForecast(backend.queries.sync, backend.clock.mono_ns)
        self.fees = FeeEstimator(backend)
        self.projection = Projection(backend)
        self.records = Records(backend)
        self.snapshots = Snapshots(backend, self.records)
        self.finder = Finder(backend)
        self.richest = Richest(backend)
        self.mined_on: bytes | None = None
        """The parent of the last template for an external miner: a block on it may be paced."""
        self.contents = BlockContents(backend)
        self.transactions = TransactionCounts(backend)
        self.automine = Automine(backend)
        self.faults = ApiFaults(backend)
        self.broadcaster = Broadcaster(backend, Ring(backend.entropy.bytes(RUN_ID_BYTES).hex()))
        backend.listen(self.events.note)
        backend.listen(self.forecast.note)

    def uptime_ns(self) -> int:
        """Time since the node started."""
        return self.clock.mono_ns() - self.machine.started_ns

    def warnings(self) -> list[str]:
        """Texts for the operator, a line each; the API and the live view show them."""
        return [*self.queries.warnings(), *self.machine.warnings]

    def stratum_info(self) -> StratumInfo:
        """The Stratum miners and their shares: a snapshot, empty if there is no server."""
        return stratum_info(self.machine.stratum, self.clock.now())

    def start(self) -> None:
        """Start sending events to listeners."""
        self.broadcaster.start()

    def close(self) -> None:
        """Stop the background tasks."""
        self.automine.close()
        self.broadcaster.close()
