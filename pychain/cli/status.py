"""`pychain status`: a node at a glance."""

from __future__ import annotations

import time
from typing import Any

import click

from pychain.base.text import format_hash_rate, format_span
from pychain.cli.context import Context, common_options, pass_context
from pychain.cli.output import print_facts, print_json
from pychain.client import Client
from pychain.client.endpoint import remote_url_of
from pychain.client.results import ChainInfo, Connections, MempoolInfo, MiningInfo


@click.command("status")
@common_options
@pass_context
def command(context: Context) -> None:
    """Show the node's height, sync, peers, mining, mempool and warnings.

    \b
        pychain status
        pychain status --json
    """

    async def ask(node: Client) -> tuple[ChainInfo, Connections, MiningInfo, MempoolInfo]:
        return await node.chain_info(), await node.connections(), await node.mining_info(), await node.mempool_info()

    chain, network, mining, mempool = context.query_node(ask)
    warnings = "; ".join(filter(None, [context.outdated_node_warning(), chain.warnings]))
    explorer, remote = context.endpoint().url, remote_url_of(context.datadir)
    if context.json:
        facts = _status_json(chain, network, mining, mempool)
        print_json(
            facts | {"warnings": warnings, "explorer": explorer, "remote": remote, "datadir": str(context.datadir)}
        )
    else:
        age = max(0, int(time.time()) - chain.time)
        print_facts(
            [
                ("network", chain.chain),
                ("height", f"{chain.blocks:,}, last block {format_span(age)} ago"),
                ("sync", describe_sync(chain)),
                ("peers", f"{network.connections_out} out, {network.connections_in} in"),
                ("mining", _describe_mining(mining, network)),
                ("mempool", f"{mempool.size:,} transfers, {mempool.bytes:,} bytes"),
                ("explorer", explorer if remote is None else f"{explorer}, from other machines {remote}"),
                ("warnings", warnings or "none"),
            ]
        )


def describe_sync(chain: ChainInfo) -> str:
    """Returns the sync progress as text, or "done" after the initial sync."""
    if not chain.initialblockdownload:
        return "done"
    left = "" if chain.secondsleft is None else f", {format_span(chain.secondsleft)} left"
    return f"{chain.verificationprogress:.2%}, block {chain.blocks:,} of {chain.headers:,}{left}"


def _describe_mining(mining: MiningInfo, network: Connections) -> str:
    if mining.miningaddress is None:
        return "off"
    if not mining.mining and not network.connections:
        return f"paused, with no peer; to {mining.miningaddress}"
    how = format_hash_rate(mining.hashespersec) if mining.threads else "by other programs"
    return f"{how}, to {mining.miningaddress}"


def _status_json(chain: ChainInfo, network: Connections, mining: MiningInfo, mempool: MempoolInfo) -> dict[str, Any]:
    return {
        "network": chain.chain,
        "height": chain.blocks,
        "headers": chain.headers,
        "tip": chain.bestblockhash,
        "time": chain.time,
        "synced": not chain.initialblockdownload,
        "progress": chain.verificationprogress,
        "seconds_left": chain.secondsleft,
        "peers": {"out": network.connections_out, "in": network.connections_in},
        "mining": {"address": mining.miningaddress, "hashes_per_s": mining.hashespersec, "threads": mining.threads},
        "mempool": {"transfers": mempool.size, "bytes": mempool.bytes},
    }
