"""Finds nodes outside a devnet that can carry blocks around its faults, because their links bypass the relay."""

from __future__ import annotations

import asyncio
from collections.abc import Sequence

import msgspec

from pychain.client import Call, ClientError
from pychain.devnet.links import IDEAL, Link, reachable
from pychain.devnet.network import Devnet, DevnetNode
from pychain.devnet.observer import POLL_TIMEOUT_S


class _Peer(msgspec.Struct):
    """The fields of `getpeerinfo` that identify a peer. An unencrypted connection has no peer id."""

    addr: str
    state: str
    listens_on: str | None = None
    peerid: str | None = None


class _Network(msgspec.Struct):
    node_id: str


async def describe_bypass(devnet: Devnet, links: Sequence[Link]) -> list[str]:
    """Returns a warning if outside nodes are connected to both sides of a cut or a delay, and otherwise no line."""
    undelayed = [link for link in links if link.towards(link.one) == link.towards(link.other) == IDEAL]
    sides = reachable(undelayed, devnet.plan.count)
    if len(sides) == 1:
        return []
    outsiders = await _find_outsiders(devnet, links)
    # All outside nodes count as one, because we cannot see whether they are connected to each other.
    if sum(any(index in outsiders for index in side) for side in sides) < 2:
        return []
    addresses = sorted({address for found in outsiders.values() for address in found})
    subject = "the outside node at {} is" if len(addresses) == 1 else "the outside nodes at {} are"
    nodes = " ".join(f"node{index}" for index in outsiders)
    warning = (
        f"{subject.format(', '.join(addresses))} connected to {nodes}, so blocks can bypass partitions and lag; "
        "start an outside node with one --connect and with --connect-only"
    )
    return [warning]


async def _find_outsiders(devnet: Devnet, links: Sequence[Link]) -> dict[int, list[str]]:
    """Returns the addresses of the outside peers, by the index of each node that has some."""
    answers = await asyncio.gather(*map(_query, devnet.nodes))
    own_addresses = {node.p2p for node in devnet.nodes} | {link.dialled for link in links}
    # With the setting `external`, a node does not announce its real port.
    own_ids = {node_id for node_id, _ in answers if node_id is not None}
    outsiders: dict[int, list[str]] = {}
    for index, (_, peers) in enumerate(answers):
        for peer in peers:
            address = peer.listens_on or peer.addr
            if peer.state == "ready" and address not in own_addresses and peer.peerid not in own_ids:
                outsiders.setdefault(index, []).append(address)
    return outsiders


async def _query(node: DevnetNode) -> tuple[str | None, list[_Peer]]:
    """Returns a node's peer id and its peers, or None and no peers if it does not answer."""
    if not node.is_awake:
        return None, []
    try:
        calls = (Call("getnetworkinfo"), Call("getpeerinfo"))
        network, peers = await node.client.batch(calls, timeout_s=POLL_TIMEOUT_S)
        return msgspec.convert(network, _Network).node_id, msgspec.convert(peers, list[_Peer])
    except (ClientError, msgspec.ValidationError):
        return None, []
