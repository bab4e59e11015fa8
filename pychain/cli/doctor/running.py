"""Checks of a running node: its API, its version, its warnings, its peers, and its clock offset from them."""

from __future__ import annotations

from collections.abc import Iterator
from statistics import median

from pychain.base.errors import PychainError
from pychain.cli.context import Context
from pychain.cli.doctor.finding import Finding, failed_finding, ok_finding
from pychain.cli.status import describe_sync
from pychain.client import Client
from pychain.client.results import ChainInfo, Peer

MAX_OFFSET_S = 600
"""Largest accepted clock offset from the peers. Blocks may be two hours ahead, so this warns well in time."""


def check_node(context: Context) -> Iterator[Finding]:
    """Query the running node, and yield the findings."""

    async def ask(node: Client) -> tuple[ChainInfo, list[Peer]]:
        return await node.chain_info(), await node.peers()

    try:
        chain, peers = context.query_node(ask)
    except PychainError as error:
        yield failed_finding("node", f"it runs, but {error}", "`pychain logs` shows its log")
        return
    if outdated := context.outdated_node_warning():
        yield failed_finding("version", outdated, "run `pychain stop`, then `pychain node`")
    yield ok_finding("node", f"it runs at height {chain.blocks:,}; sync: {describe_sync(chain)}")
    if chain.warnings:
        yield failed_finding("node", "it has warnings", chain.warnings)
    if peers:
        yield ok_finding("peers", f"{len(peers)}")
        yield from _check_clock_offsets([peer.timeoffset for peer in peers if peer.timeoffset is not None])
    elif not context.spec.dev:
        yield failed_finding("peers", "none", "`pychain peers add HOST:PORT` connects one")


def _check_clock_offsets(offsets: list[int]) -> Iterator[Finding]:
    """Check the median of the peers' clock offsets.

    The median keeps one peer with a wrong clock from causing a warning.
    """
    if not offsets:
        return
    offset = round(median(offsets))
    if abs(offset) <= MAX_OFFSET_S:
        yield ok_finding("peers' clocks", f"within {abs(offset)} s of this machine's")
    else:
        direction = "behind" if offset > 0 else "ahead of"
        yield failed_finding(
            "peers' clocks", f"this machine is {abs(offset):,} s {direction} them", "set the clock, or enable NTP"
        )
