"""The old names of modules, which keep importing in every later release (docs/promises.md).

Python asks the finder in `pychain/__init__.py` last, so this file is loaded only when no file has the requested name.
To move, rename or merge a module, add a row to `MOVED`. A row for a package covers every module in it, and the target
of a row may be an old name itself.
"""

from __future__ import annotations

import sys
from importlib import import_module
from importlib.abc import Loader
from importlib.machinery import ModuleSpec
from importlib.util import find_spec
from types import CodeType, MappingProxyType, ModuleType

MOVED = MappingProxyType(
    {
        "api.apps.history": "apps.history",
        "api.apps.jobs": "apps.jobs",
        "api.blockstats": "api.services.blockstats",
        "api.contents": "api.services.block_summaries",
        "api.describe": "api.reference.describe",
        "api.feelimit": "api.services.feelimit",
        "api.fees": "api.services.fees",
        "api.finder": "api.services.search",
        "api.forecast": "api.services.forecast",
        "api.methods.lookups": "api.lookups",
        "api.methods.submissions": "api.submissions",
        "api.openapi": "api.reference.openapi",
        "api.openrpc": "api.reference.json_schemas",
        "api.projection": "api.services.projection",
        "api.proposal": "api.services.proposal",
        "api.records": "api.services.records",
        "api.reference.schema": "api.reference.type_descriptions",
        "api.reference.schemas": "api.reference.json_schemas",
        "api.rest.resources": "api.route_table",
        "api.richest": "api.services.richest",
        "api.schema": "api.reference.type_descriptions",
        "api.schemas": "api.reference.json_schemas",
        "api.search": "api.services.generate",
        "api.settling": "api.consistency",
        "api.site": "api.route_table",
        "api.statehash": "api.services.statehash",
        "api.substitutes": "api.unknown_methods",
        "api.txcounts": "api.services.block_index",
        "api.verify": "api.services.verify",
        "api.waiting": "api.services.waiting",
        "apps.addresses": "chain.address_tables",
        "chain.genesis": "chain.spec",
        "cli.app.checking": "apps.checking",
        "cli.app.comparison": "daemon.apps.comparison",
        "cli.app.loading": "daemon.apps.loading",
        "cli.proofs": "stamps.fetch",
        "cli.sim.choice": "sim.sweep.choice",
        "cli.sim.cluster": "sim.sweep.cluster",
        "cli.sim.precision": "sim.sweep.precision",
        "cli.sim.repeatable": "sim.sweep.repeatable",
        "cli.sim.sources": "sim.sweep.sources",
        "cli.sim.summary": "sim.sweep.summary",
        "cli.sim.sweeps": "sim.sweep.sweeps",
        "cli.wallet.conditions": "wallet.conditions",
        "cli.wallet.further": "cli.wallet.account_discovery",
        "cli.wallet.keeping": "cli.wallet.backup",
        "cli.wallet.making": "cli.wallet.create",
        "client.lines": "client.transport",
        "daemon.api": "api",
        "daemon.api.door": "api.http.router",
        "daemon.api.rest.context": "api.context",
        "daemon.api.rest.endpoint": "api.endpoint",
        "daemon.api.rest.openapi": "api.reference.openapi",
        "daemon.apps.copies": "apps.copies",
        "daemon.apps.files": "apps.version_loader",
        "daemon.apps.lists": "apps.version_lists",
        "daemon.apps.storage": "apps.sqlite_storage",
        "daemon.dev": "api.dev",
        "daemon.entropy": "system.entropy",
        "daemon.eta": "api.services.forecast",
        "daemon.explorer": "api.explorer",
        "daemon.fees": "api.services.fees",
        "daemon.files": "system.files",
        "daemon.http": "api.http",
        "daemon.hub": "api.hub",
        "daemon.keystore": "wallet.keystore",
        "daemon.metrics": "api.metrics",
        "daemon.metrics.meters": "api.meters",
        "daemon.metrics.sources": "api.metrics.families",
        "daemon.search": "api.services.generate",
        "daemon.services": "daemon.backend",
        "daemon.store.history": "daemon.store.runs",
        "daemon.store.members": "daemon.store.block_accounts",
        "daemon.store.places": "daemon.store.memtable",
        "daemon.stratum": "mining.stratum.server",
        "daemon.stratum.views": "api.views.stratum",
        "devnet.traffic": "devnet.load",
        "discovery": "daemon.discovery",
        "http": "api.http",
        "keystore": "wallet.keystore",
        "ledger.account_queue": "ledger.mempool.account_queue",
        "ledger.adoption": "ledger.revalidation",
        "ledger.arrivals": "ledger.mempool.arrivals",
        "ledger.ends": "ledger.mempool.eviction",
        "ledger.eviction": "ledger.mempool.eviction",
        "ledger.feerates": "api.services.fees",
        "ledger.hash_table": "ledger.packed",
        "ledger.holding": "ledger.mempool.held",
        "ledger.known": "ledger.mempool.signature_cache",
        "ledger.mempool_indexes": "ledger.mempool.indexes",
        "ledger.next_block": "ledger.mempool.next_block",
        "ledger.orphans": "ledger.mempool.orphans",
        "ledger.own": "ledger.mempool.local",
        "ledger.parties": "ledger.memory_store",
        "ledger.pending": "ledger.mempool.pending",
        "ledger.presync": "ledger.headers",
        "ledger.recipients": "ledger.mempool.indexes",
        "ledger.reorg": "ledger.activation",
        "ledger.returning": "ledger.mempool.disconnected",
        "ledger.signature_cache": "ledger.mempool.signature_cache",
        "ledger.signature_checks": "ledger.mempool.signature_checks",
        "ledger.transfers": "ledger.mempool.intake",
        "ledger.txids": "ledger.mempool.indexes",
        "ledger.waiting": "ledger.mempool.orphans",
        "miner": "mining",
        "miner.meter": "mining.threads",
        "miner.priority": "system.threads",
        "miner.puzzle": "mining.job",
        "mining.figures": "mining.formatting",
        "netview": "testing.netview",
        "node.activation": "ledger.activation",
        "node.arrivals": "ledger.mempool.arrivals",
        "node.bodies": "ledger.bodies",
        "node.commits": "ledger.commits",
        "node.compact_blocks": "p2p.blocks.compact",
        "node.desk": "node.request_handlers",
        "node.dht": "node.libp2p.dht",
        "node.dialogue": "p2p.blocks.gossip",
        "node.finality": "ledger.activation",
        "node.gossip": "p2p.blocks.gossip",
        "node.gossip_bridge": "node.libp2p.gossip_bridge",
        "node.guests": "p2p.libp2p_peers",
        "node.headers": "ledger.headers",
        "node.mining": "ledger.mining",
        "node.outbox": "ledger.outbox",
        "node.outcomes": "ledger.outcomes",
        "node.own_table": "node.local_table",
        "node.own_transfers": "p2p.transfers.local_announcer",
        "node.pace": "ledger.mining",
        "node.peer_protocol": "p2p.protocol",
        "node.peers": "p2p.connections.peers",
        "node.punching": "node.libp2p.relays",
        "node.reachability": "node.libp2p.reachability",
        "node.relay_service": "node.libp2p.relay_service",
        "node.relays": "node.libp2p.relays",
        "node.returning": "ledger.mempool.disconnected",
        "node.seeds": "p2p.slots",
        "node.serving": "p2p.blocks.serving",
        "node.transfers": "ledger.mempool.intake",
        "node.view": "ledger.ledger",
        "node.withheld": "p2p.health.network_warnings",
        "p2p.address_relay": "p2p.discovery.addresses",
        "p2p.address_table": "p2p.discovery.address_table",
        "p2p.addresses": "p2p.discovery.addresses",
        "p2p.adoption": "p2p.health.upgrade_signalling",
        "p2p.advertised_addresses": "p2p.connections.advertised_addresses",
        "p2p.anchors": "p2p.slots",
        "p2p.announcement_log": "p2p.transfers.announcement_log",
        "p2p.block_runs": "p2p.connections.block_runs",
        "p2p.buckets": "p2p.connections.buckets",
        "p2p.channel": "p2p.connections.channel",
        "p2p.clocks": "p2p.health.clocks",
        "p2p.compact": "p2p.blocks.compact",
        "p2p.deep_reorganisations": "p2p.health.deep_reorganisations",
        "p2p.defences": "p2p.discovery.defences",
        "p2p.dialects": "p2p.protocol",
        "p2p.draws": "base.entropy",
        "p2p.eviction": "p2p.slots",
        "p2p.external": "p2p.discovery.external",
        "p2p.fees": "p2p.transfers.fee_filter",
        "p2p.framing": "p2p.connections.framing",
        "p2p.future_blocks": "p2p.health.future_blocks",
        "p2p.gossip": "p2p.blocks.gossip",
        "p2p.guests": "p2p.libp2p_peers",
        "p2p.half_open": "p2p.slots",
        "p2p.header_states": "p2p.blocks.header_states",
        "p2p.header_sync": "p2p.blocks.header_sync",
        "p2p.holders": "p2p.transfers.announcement_log",
        "p2p.inv_window": "p2p.transfers.inv_window",
        "p2p.isolation": "p2p.health.network_warnings",
        "p2p.large_answers": "p2p.connections.peer",
        "p2p.legacy_channel": "p2p.connections.legacy_channel",
        "p2p.legacy_peers": "p2p.health.legacy_peers",
        "p2p.legacy_upgrades": "p2p.health.legacy_upgrades",
        "p2p.libp2p_channel": "p2p.connections.libp2p_channel",
        "p2p.network_warnings": "p2p.health.network_warnings",
        "p2p.outage": "p2p.blocks.outage",
        "p2p.own_transfers": "p2p.transfers.local_announcer",
        "p2p.peer": "p2p.connections.peer",
        "p2p.peers": "p2p.connections.peers",
        "p2p.presence": "p2p.health.presence",
        "p2p.refusals": "p2p.health.refusals",
        "p2p.relay": "p2p.blocks.relay",
        "p2p.requests": "p2p.transfers.requests",
        "p2p.saved_addresses": "p2p.discovery.saved_addresses",
        "p2p.secure_channel": "p2p.connections.secure_channel",
        "p2p.serving": "p2p.blocks.serving",
        "p2p.sources": "p2p.blocks.sources",
        "p2p.states": "p2p.connections.states",
        "p2p.streams": "p2p.connections.streams",
        "p2p.sync": "p2p.blocks.sync",
        "p2p.targets": "p2p.blocks.targets",
        "p2p.tip_announcer": "p2p.blocks.tip_announcer",
        "p2p.transfer_announcer": "p2p.transfers.announcer",
        "p2p.transfer_gossip": "p2p.transfers.gossip",
        "p2p.transfer_recovery": "p2p.transfers.recovery",
        "p2p.upgrade_signalling": "p2p.health.upgrade_signalling",
        "p2p.whereabouts": "p2p.connections.advertised_addresses",
        "plugins": "system.plugins",
        "served": "testing.sim_server",
        "sim.bulk": "sim.block_padding",
        "sim.checkers.decoding": "consensus.specification.transactions",
        "sim.checkers.difficulty": "consensus.specification.headers",
        "sim.checkers.rest": "sim.checkers.convergence",
        "sim.clock": "sim.host",
        "sim.drains": "sim.send_acks",
        "sim.guest": "sim.world",
        "sim.memory_store": "ledger.memory_store",
        "sim.served": "sim.api",
        "sim.surroundings": "sim.world",
        "sim.traced": "sim.host",
        "sim.traces": "sim.hashrate_profiles",
        "store": "daemon.store",
        "store.places": "daemon.store.memtable",
        "stratum": "mining.stratum",
        "terminal": "system.terminal",
        "testing.ledger": "testing.workload",
        "testing.lines": "testing.peer_connections",
        "testing.picture": "testing.fork_tree",
        "testing.sim_server.turns": "testing.sim_server.world_lock",
        "testing.specification": "consensus.specification",
        "testing.topologies": "base.topology",
        "testing.waiting": "testing.async_api",
    }
)
"""Maps an old name to the current one, both without the prefix `pychain.`."""


def find_alias(name: str) -> ModuleSpec | None:
    """Returns the spec of an alias if `name` is the old name of an existing module, and None otherwise."""
    prefix, rest = name.removeprefix("pychain."), ""
    while prefix not in MOVED and "." in prefix:
        prefix, _, last = prefix.rpartition(".")
        rest = f".{last}{rest}"
    target = find_spec(f"pychain.{MOVED[prefix]}{rest}") if prefix in MOVED else None
    if target is None:
        return None
    return ModuleSpec(name, _AliasLoader(target.name), is_package=target.submodule_search_locations is not None)


class _AliasLoader(Loader):
    """Makes an old name refer to the current module, without running that module's code a second time."""

    def __init__(self, target: str) -> None:
        self._target = target

    def get_code(self, name: str) -> CodeType:
        """Returns the program that `python -m` runs for the old name."""
        return compile(f"import runpy; runpy.run_module({self._target!r}, run_name='__main__')", name, "exec")

    def exec_module(self, module: ModuleType) -> None:
        target = import_module(self._target)
        if hasattr(target, "__path__"):
            # A package gets a proxy with an empty path. With the real path, Python would find the package's files
            # under the old name as well, and every class in them would exist twice.
            vars(module).update(
                __doc__=target.__doc__, __getattr__=lambda name: getattr(target, name), __dir__=lambda: dir(target)
            )
        else:
            sys.modules[module.__name__] = target
