"""Adds a devnet's link to a node whose `addnode` has no parameter `quiet`."""

from __future__ import annotations

from pychain.client import Client, RefusedError


async def add_link_before_0_8(client: Client, address: str) -> None:
    """Add a manual peer that causes no warning. 0.7 needs a prefix for that, and earlier releases never warn."""
    try:
        await client.call("addnode", f"/devnet-link/{address}", "add")
    except RefusedError:
        await client.call("addnode", address, "add")
