"""The node's metric families. Their names follow Prometheus conventions: base units, and `_total` for counters.

Prometheus sees an increase only between two samples. So a counter has a series of 0 for each label that is known in
advance, because its first events would otherwise be missing from every rate.
"""

import heapq
from collections.abc import Iterable, Iterator, Mapping
from http import HTTPStatus

from prometheus_client.core import (
    CounterMetricFamily,
    GaugeMetricFamily,
    HistogramMetricFamily,
    InfoMetricFamily,
    Metric,
)

from pychain import native
from pychain.api.backend import Stratum
from pychain.api.context import Context
from pychain.api.http.message import Counters
from pychain.api.meters import Distribution
from pychain.api.methods.mining import network_hash_rate
from pychain.api.views.targets import difficulty
from pychain.base.time import NS
from pychain.base.version import __version__
from pychain.base.warnings import WarningCode
from pychain.chain.hashes import hash_hex
from pychain.consensus.rules import Rule
from pychain.ledger.policy import Policy
from pychain.p2p.connections.peer import Traffic
from pychain.p2p.messages import MessageType, type_name

MAX_WORKERS_SHOWN = 100
"""Only this many of the fastest workers get their own series, because miners can invent any number of worker names."""


def families(
    context: Context, counters: Counters, *, names_workers: bool = True, methods: Iterable[str] = ()
) -> Iterator[Metric]:
    """Yields all metric families of the node, with their current values.

    names_workers: False to leave out the series of Stratum workers, whose names often say who mines.
    methods: the labels of the node's API methods and REST endpoints.
    """
    yield from _chain(context)
    yield _warnings(context)
    yield from _peers(context)
    yield from _mempool(context)
    yield from _work(context)
    yield from _mining(context)
    if (server := context.process.stratum) is not None:
        yield from _stratum(server)
        if names_workers:
            yield from _stratum_workers(server, context.clock.mono_ns())
    yield from _api(context, counters, methods)


def _chain(context: Context) -> Iterator[Metric]:
    """Yields the metrics for the build, the tip, sync progress and reorganisations."""
    queries, events = context.queries, context.events
    tip, sync = queries.tip, queries.sync()
    about = {
        "version": __version__,
        "network": queries.spec.name,
        "genesis": hash_hex(queries.spec.genesis_hash),
        "kernel": native.kernel,
    }
    yield InfoMetricFamily("pychain_build", "The node, its network and its kernels.", about)
    yield _gauge("pychain_uptime_seconds", "Time since the node started.", context.uptime_ns() / NS)
    yield _gauge("pychain_block_height", "Height of the durable tip.", tip.height)
    yield _gauge("pychain_header_height", "Height of the best header.", sync.headers)
    yield _gauge("pychain_tip_timestamp_seconds", "Time in the tip's header.", tip.header.time)
    yield _gauge("pychain_difficulty", "Difficulty relative to Bitcoin's easiest target.", difficulty(tip.header.bits))
    yield _gauge("pychain_sync_progress_ratio", "Share of the best chain's blocks that is connected.", sync.progress)
    yield _gauge("pychain_syncing", "1 while the tip is well behind the best header.", sync.behind)
    if (left := context.forecast.seconds_left()) is not None:
        yield _gauge("pychain_sync_remaining_seconds", "Estimated time until the node is synced.", left)
    yield _gauge("pychain_blocks_in_flight", "Blocks requested from peers and not yet received.", sync.in_flight)
    yield _gauge("pychain_blocks_verifying", "Blocks under verification.", sync.verifying)
    yield _counter("pychain_blocks_connected", "Blocks that joined the active chain.", events.connected)
    yield _counter("pychain_blocks_disconnected", "Blocks that left the active chain.", events.disconnected)
    refused = CounterMetricFamily("pychain_blocks_refused", "Blocks found invalid, by rule.", labels=["rule"])
    _add_counts(refused, events.refused, known=[rule.code for rule in Rule])
    yield refused
    depths = HistogramMetricFamily("pychain_reorg_depth_blocks", "Blocks disconnected by a reorganisation.")
    _add_histogram(depths, [], events.reorganisations, unit=1)
    yield depths


def _warnings(context: Context) -> Metric:
    """Returns the gauge of warnings. Every code has a series, so that a query can tell 0 from missing data."""
    gauge = GaugeMetricFamily("pychain_warnings", "Problems that need the operator's attention.", labels=["code"])
    codes = [each.code for each in context.coded_warnings()]
    for code in WarningCode:
        gauge.add_metric([code.value], codes.count(code))
    return gauge


def _peers(context: Context) -> Iterator[Metric]:
    """Yields the metrics for peer connections, traffic and bans."""
    queries = context.queries
    peers = GaugeMetricFamily("pychain_peers", "Peers whose handshake is complete.", labels=["direction"])
    ready = [peer for peer in queries.peers() if peer.hello is not None]
    inbound = sum(peer.inbound for peer in ready)
    peers.add_metric(["inbound"], inbound)
    peers.add_metric(["outbound"], len(ready) - inbound)
    yield peers
    transferred = CounterMetricFamily("pychain_peer_bytes", "Bytes exchanged with peers.", labels=["direction"])
    messages = CounterMetricFamily(
        "pychain_peer_messages", "Messages exchanged with peers.", labels=["direction", "type"]
    )
    traffic: Mapping[str, Traffic] = {"received": queries.received(), "sent": queries.sent()}
    for direction, counted in traffic.items():
        transferred.add_metric([direction], counted.bytes)
        for kind in sorted({*MessageType, *counted.messages}):
            messages.add_metric([direction, type_name(kind)], counted.messages.get(kind, 0))
    yield transferred
    yield messages
    refused = context.process.refused_connections
    yield _counter("pychain_peer_connections_refused", "Connections closed because no slot was free.", refused)
    yield _gauge("pychain_known_addresses", "Known addresses of nodes.", queries.known_addresses())
    yield _gauge("pychain_banned_networks", "Current bans.", len(queries.bans(context.clock.now())))


def _mempool(context: Context) -> Iterator[Metric]:
    """Yields the metrics for the mempool."""
    mempool, events = context.queries.mempool, context.events
    yield _gauge("pychain_mempool_transfers", "Transfers in the mempool.", len(mempool))
    yield _gauge("pychain_mempool_bytes", "Total size of the transfers in the mempool.", mempool.bytes)
    yield _gauge("pychain_mempool_fees", "Total fees of the transfers in the mempool, in base units.", mempool.fees)
    yield _gauge("pychain_mempool_limit_bytes", "Bytes that the mempool may hold.", mempool.limits.max_bytes)
    yield _counter("pychain_transfers_accepted", "Transfers that entered the mempool.", events.accepted)
    dropped = CounterMetricFamily(
        "pychain_transfers_dropped", "Transfers that left the mempool without being mined.", labels=["reason"]
    )
    _add_counts(dropped, events.dropped, known=[reason.value for reason in Policy])
    yield dropped


def _work(context: Context) -> Iterator[Metric]:
    """Yields the histograms for verification, commits, turns and event loop lag."""
    meters = context.process.meters
    checks = HistogramMetricFamily("pychain_verify_seconds", "Verification jobs on threads.", labels=["kind"])
    _add_histogram(checks, ["blocks"], meters.block_checks, NS)
    _add_histogram(checks, ["transfers"], meters.transfer_checks, NS)
    yield checks
    for name, text, distribution in (
        ("pychain_commit_seconds", "Durable commits to the store.", meters.commits),
        ("pychain_turn_seconds", "Turns of the node: one input and its effects.", meters.turns),
        ("pychain_loop_lag_seconds", "How late the event loop runs a timer.", meters.lag),
    ):
        family = HistogramMetricFamily(name, text)
        _add_histogram(family, [], distribution, NS)
        yield family


def _mining(context: Context) -> Iterator[Metric]:
    """Yields the metrics for the built-in miner and the network's hash rate."""
    miner = context.process.miner
    yield _gauge("pychain_mining_threads", "Threads that mine.", miner.threads if miner.template is not None else 0)
    yield _gauge("pychain_mining_hashes_per_second", "This node's hash rate.", miner.hash_rate())
    yield _counter("pychain_mining_hashes", "Hashes tried by this node.", miner.hashes)
    rate = network_hash_rate(context.queries.tip)
    yield _gauge("pychain_network_hashes_per_second", "The network's hash rate, from its last blocks.", rate)


def _stratum(server: Stratum) -> Iterator[Metric]:
    """Yields the metrics for the Stratum server as a whole."""
    total = server.registry.total
    yield _gauge("pychain_stratum_connections", "Connections of miners.", len(server.sessions))
    shares = CounterMetricFamily("pychain_stratum_shares", "Shares by result.", labels=["result"])
    shares.add_metric(["accepted"], total.accepted)
    for code, count in total.rejected.items():
        shares.add_metric([code.name.lower()], count)
    yield shares
    yield _counter("pychain_stratum_blocks", "Blocks found by miners that became the tip.", total.blocks)


def _stratum_workers(server: Stratum, now_ns: int) -> Iterator[Metric]:
    """Yields the metrics for the fastest Stratum workers."""
    rates = GaugeMetricFamily(
        "pychain_stratum_worker_hashes_per_second", "Hash rate of each worker, from its shares.", labels=["worker"]
    )
    by_worker = CounterMetricFamily(
        "pychain_stratum_worker_shares", "Shares of each worker.", labels=["worker", "result"]
    )
    measured = ((worker.tally.meter.rate(now_ns), worker) for worker in server.registry.workers)
    for rate, worker in heapq.nlargest(MAX_WORKERS_SHOWN, measured, key=lambda pair: pair[0]):
        rates.add_metric([worker.user], rate)
        by_worker.add_metric([worker.user, "accepted"], worker.tally.accepted)
        by_worker.add_metric([worker.user, "rejected"], sum(worker.tally.rejected.values()))
    yield rates
    yield by_worker


def _api(context: Context, counters: Counters, methods: Iterable[str]) -> Iterator[Metric]:
    """Yields the metrics for API calls, HTTP connections and event listeners."""
    calls = context.calls
    durations = HistogramMetricFamily(
        "pychain_api_request_seconds", "API calls and reads until the answer was ready.", labels=["method"]
    )
    # A method gets its histogram only at its first call, because all histograms would have over a thousand series.
    for name, distribution in calls.durations.items():
        _add_histogram(durations, [name], distribution, NS)
    yield durations
    failed = CounterMetricFamily("pychain_api_errors", "API calls and reads answered with an error.", labels=["method"])
    _add_counts(failed, calls.errors, known=methods)
    yield failed
    responses = CounterMetricFamily("pychain_http_responses", "HTTP responses by status.", labels=["code"])
    error_statuses = [str(status) for status in HTTPStatus if status >= HTTPStatus.BAD_REQUEST]
    _add_counts(responses, {str(status): count for status, count in counters.responses.items()}, known=error_statuses)
    yield responses
    yield _gauge("pychain_http_connections", "Open connections to the API.", len(counters.connections))
    yield _gauge("pychain_event_listeners", "Listeners of server-sent events.", len(context.broadcaster.listeners))


def _gauge(name: str, text: str, value: float) -> Metric:
    return GaugeMetricFamily(name, text, value=float(value))


def _counter(name: str, text: str, value: float) -> Metric:
    return CounterMetricFamily(name, text, value=float(value))


def _add_counts(family: CounterMetricFamily, counts: Mapping[str, int], *, known: Iterable[str]) -> None:
    """Add one series to `family` for each label and its count. A `known` label without a count gets 0."""
    for label in sorted({*known, *counts}):
        family.add_metric([label], counts.get(label, 0))


def _add_histogram(family: HistogramMetricFamily, labels: list[str], distribution: Distribution, unit: int) -> None:
    """Add a histogram to `family` as one series, dividing its bounds and sum by `unit`."""
    buckets = [("+Inf" if bound is None else str(bound / unit), count) for bound, count in distribution.cumulative()]
    family.add_metric(labels, buckets=buckets, sum_value=distribution.total / unit)
