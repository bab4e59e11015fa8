"""Fetches the manifest from a member's node, for `pychain network join`."""

from __future__ import annotations

import asyncio
import time
from contextlib import suppress
from typing import Final

from pychain.base.errors import DecodeError
from pychain.client.errors import UnreachableError
from pychain.daemon.connection import describe_network_error
from pychain.node.config import AGENT
from pychain.p2p.membership.invitation import Invitation
from pychain.p2p.membership.joining import JoinConnection, JoinRefusedError
from pychain.p2p.membership.manifest import VerifiedManifest
from pychain.p2p.netaddress import NO_PROXY, AddressError, NetAddress
from pychain.system.entropy import SystemEntropy
from pychain.system.proxy import Proxy, ProxyClient

JOIN_TIMEOUT_S: Final = 15.0
RETRY_S: Final = 1.0
"""The pause after a failed attempt. The other node may be starting or restarting."""
_READ_BYTES: Final = 1 << 16


def fetch_manifest(invitation: Invitation, proxy: Proxy | None = None) -> VerifiedManifest:
    """Connect to the invitation's address, through `proxy` if there is one, and return the verified manifest.

    Raises JoinRefusedError if a node answers without it, and UnreachableError if none answers in `JOIN_TIMEOUT_S`.
    """
    if invitation.address.is_onion and proxy is None:
        raise AddressError(NO_PROXY)
    try:
        return asyncio.run(_keep_trying(invitation, None if proxy is None else ProxyClient(proxy)))
    except JoinRefusedError as error:
        raise JoinRefusedError(f"cannot join through the node at {invitation.address.host_port}: {error}") from None


async def _keep_trying(invitation: Invitation, proxy: ProxyClient | None) -> VerifiedManifest:
    reason = "timed out"
    with suppress(TimeoutError):
        async with asyncio.timeout(JOIN_TIMEOUT_S):
            while True:
                try:
                    return await _fetch(invitation, proxy)
                except (OSError, UnicodeError) as error:  # UnicodeError: a name that IDNA cannot encode
                    reason = describe_network_error(error)
                except DecodeError:
                    reason = "another program answers there"
                await asyncio.sleep(RETRY_S)
    raise UnreachableError(
        f"no node answers at {invitation.address.host_port} within {JOIN_TIMEOUT_S:.0f} s ({reason}). Check that it "
        "runs and that no firewall blocks its port, or name another member's node with --host"
    )


async def _fetch(invitation: Invitation, proxy: ProxyClient | None) -> VerifiedManifest:
    """Make one attempt. Raises OSError if the connection fails, and otherwise like `JoinConnection.receive`."""
    connection = JoinConnection(invitation.credentials, AGENT, int(time.time()), SystemEntropy())
    reader, writer = await _connect(invitation.address, proxy)
    try:
        writer.write(connection.output())
        while connection.manifest is None:
            data = await reader.read(_READ_BYTES)
            if not data:
                raise OSError("the connection was closed")
            connection.receive(data)
            writer.write(connection.output())
        return connection.manifest
    finally:
        writer.close()


async def _connect(address: NetAddress, proxy: ProxyClient | None) -> tuple[asyncio.StreamReader, asyncio.StreamWriter]:
    if proxy is None:
        return await asyncio.open_connection(address.host, address.port)
    return await asyncio.open_connection(sock=await proxy.connect(address.host, address.port))
