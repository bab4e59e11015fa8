"""Being found on request: a forwarded port, and other nodes of the local network, as inputs of the node."""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable, Sequence
from contextlib import AsyncExitStack
from typing import Final

from pychain.base.errors import ConfigError
from pychain.base.text import printable
from pychain.daemon.libp2p import own
from pychain.libp2p.keys import PeerId
from pychain.node.inputs import Input, Moved, NameResolved, PortMapped
from pychain.p2p.endpoint import Endpoint
from pychain.p2p.netaddress import AddressError, NetAddress

_log = logging.getLogger(__name__)

LOOK_S: Final = 10.0
"""Time between two looks at this machine's addresses: some microseconds each."""


async def map_port(port: int, feed: Callable[[Input], None], stack: AsyncExitStack) -> None:
    """Have the router forward a port to this node until the stack closes."""
    from pychain.daemon.discovery.forwarding import Forwarding  # few nodes ask for it: the others start without it
    from pychain.daemon.discovery.router import Router
    from pychain.daemon.discovery.upnp import UpnpRouter

    def mapped(host: str, external: int) -> None:
        feed(PortMapped(external, host))

    forwarding = Forwarding(port, (Router(port), UpnpRouter(port)), mapped)
    forwarding.start()
    stack.push_async_callback(forwarding.close)


async def follow_addresses(bound: tuple[NetAddress, ...], feed: Callable[[Input], None], stack: AsyncExitStack) -> None:
    """Tell the node when this machine gets other addresses, until the stack closes. Nothing is sent for that."""

    async def follow() -> None:
        known = own(bound)
        while True:
            await asyncio.sleep(LOOK_S)
            if (found := own(bound)) != known:
                known = found
                feed(Moved(found))

    task = asyncio.get_running_loop().create_task(follow())
    stack.callback(task.cancel)


async def find_local_peers(
    listening: Sequence[NetAddress], peer_id: PeerId, feed: Callable[[Input], None], stack: AsyncExitStack
) -> None:
    """Announce this node in the local network, and learn of others there, until the stack closes. ConfigError if the
    extra is not installed."""
    try:
        from pychain.daemon.discovery.mdns import EVERY_HOST, LocalPeers, own_hosts
    except ImportError:
        raise ConfigError("mdns needs another package: install pychain-node[discovery]") from None

    def found(multiaddrs: list[str]) -> None:
        addresses = []
        for text in multiaddrs:
            try:
                endpoint = Endpoint.parse(text)
            except AddressError:  # of another transport
                continue
            if endpoint.peer_id != peer_id and endpoint.address.ip is not None:
                addresses.append(endpoint.address)
        feed(NameResolved("mdns", tuple(addresses)))

    try:
        hosts = own_hosts([address.host for address in listening])
        own = [str(Endpoint(NetAddress(host, listening[0].port), peer_id)) for host in hosts]
        peers = LocalPeers(hosts or own_hosts([EVERY_HOST]), own, found)
        await peers.start()
    except OSError as error:
        _log.warning("no nodes are searched in the local network: %s", printable(str(error)))
        return
    stack.push_async_callback(peers.close)
