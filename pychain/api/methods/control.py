"""The node itself: help, uptime and stop. It imports all other groups, since `help` lists them."""

from __future__ import annotations

from typing import Annotated, Any

from msgspec import Meta, Struct

from pychain.api.context import Context
from pychain.api.errors import Code, RpcError, granted
from pychain.api.method import Group, table
from pychain.api.methods import accounts, blockchain, dev, fees, mempool, mining, network
from pychain.api.render import rendered
from pychain.api.types import Height
from pychain.api.unknown_methods import substitute
from pychain.base.text import MAX_NAME
from pychain.base.time import NS
from pychain.node.requests import AwaitRest

group = Group("control", "The node")

GROUPS = (blockchain.group, mempool.group, fees.group, mining.group, network.group, accounts.group, group, dev.group)
"""All groups, in the order of the documentation."""


class ActiveCall(Struct, kw_only=True):
    """A call that is being executed."""

    method: str
    duration: Annotated[int, Meta(ge=0, description="microseconds so far")]


class RpcInfo(Struct, kw_only=True):
    """The state of the JSON-RPC server."""

    active_commands: list[ActiveCall]


class IndexInfo(Struct, kw_only=True):
    """An index of the chain."""

    synced: bool
    best_block_height: Height


@group.method(errors={Code.METHOD_NOT_FOUND: "there is no such method"}, example=("getblock",))
def help(context: Context, command: str | None = None) -> str:
    """All methods, or one with its parameters, result and errors."""
    from pychain.api.reference.describe import method_text, overview_text  # most nodes are never asked

    methods = table(GROUPS, dev=context.spec.dev)
    if not command:
        return overview_text(GROUPS, methods)
    if command not in methods:
        instead = substitute(command, methods)
        raise RpcError(Code.METHOD_NOT_FOUND, f"help: unknown method '{command[:MAX_NAME]}': {instead}")
    return method_text(methods[command])


@group.method(name="rpc.discover")
async def discover(context: Context) -> dict[str, Any]:
    """An OpenRPC document of all methods, from the definitions that serve them."""
    return await rendered(context.backend, lambda: openrpc(context.spec.dev))


def openrpc(dev: bool) -> dict[str, Any]:
    """The OpenRPC document of a node, with or without the methods of dev networks. Takes some 20 ms: use a thread."""
    from pychain.api.reference.openrpc import document  # most nodes are never asked

    return document(table(GROUPS, dev=dev))


@group.method()
def getrpcinfo(context: Context) -> RpcInfo:
    """The calls that are being executed, this one included."""
    now_ns = context.clock.mono_ns()
    running = [
        ActiveCall(method=name, duration=(now_ns - began_ns) // 1000) for name, began_ns in context.calls.running()
    ]
    return RpcInfo(active_commands=[*running, ActiveCall(method="getrpcinfo", duration=0)])


@group.method()
def getindexinfo(context: Context, index_name: str | None = None) -> dict[str, IndexInfo]:
    """The index of transactions, which every node has and which is always up to date.

    Its name is `txindex`. For any other `index_name` the result is empty.
    """
    if index_name and index_name != "txindex":
        return {}
    return {"txindex": IndexInfo(synced=True, best_block_height=context.queries.tip.height)}


@group.method()
async def syncwithvalidationinterfacequeue(context: Context) -> None:
    """Wait until no block is being processed and everything is durable; for tests, as in Core."""
    granted(await context.ask(AwaitRest()))


@group.method()
def uptime(context: Context) -> int:
    """Seconds since the node started."""
    return context.uptime_ns() // NS


@group.method()
def stop(context: Context) -> str:
    """Stop the node cleanly; returns at once."""
    context.machine.stop()
    return "pychain stopping"
