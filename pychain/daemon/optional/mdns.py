"""Finds peers in the local network by mDNS."""

import asyncio
import time
from collections.abc import Callable, Sequence
from contextlib import AsyncExitStack
from typing import TYPE_CHECKING

from pychain.base.errors import ConfigError
from pychain.base.log import get_logger
from pychain.base.text import printable
from pychain.daemon.discovery.service import ADDRESS_POLL_S
from pychain.daemon.service import Service
from pychain.libp2p.keys import PeerId
from pychain.node.inputs import Input, NameResolved
from pychain.p2p.endpoint import Endpoint
from pychain.p2p.netaddress import AddressError, NetAddress
from pychain.system.sleeping import sleep

if TYPE_CHECKING:
    from pychain.daemon.daemon import Daemon

_log = get_logger(__name__)

ANNOUNCE_INTERVAL_S = 180
"""How often a node repeats its announcement, so that the nodes of a network that was split find each other."""


class MdnsService(Service):
    """Announces the node in the local network, and feeds it the addresses of the others."""

    def start(self, daemon: Daemon) -> None:
        peer_id = PeerId(daemon.context.process.node_id)
        find_local_peers(daemon.bound, peer_id, daemon.runtime.feed, self.stack)


def find_local_peers(
    listening: Sequence[NetAddress], peer_id: PeerId, feed: Callable[[Input], None], stack: AsyncExitStack
) -> None:
    """Announce this node by mDNS and feed the addresses of other local nodes, until `stack` closes.

    mDNS starts again whenever this host's addresses change, because its sockets and its announcement depend on them.
    Raises ConfigError if the `discovery` extra is not installed, or cannot be imported.
    """
    try:
        from pychain.daemon.discovery.mdns import EVERY_HOST, LocalPeers, local_ipv4_hosts
    except ImportError as error:
        if error.name == "_ctypes":
            raise ConfigError("mdns needs a Python with ctypes; turn it off, or build Python with libffi") from None
        raise ConfigError("mdns needs another package: install pychain-node[discovery]") from None

    def found(multiaddrs: list[str]) -> None:
        """Feed the IP addresses among a peer's multiaddrs to the node, skipping our own."""
        addresses = []
        for text in multiaddrs:
            try:
                endpoint = Endpoint.parse(text)
            except AddressError:  # a transport that we do not support
                continue
            if endpoint.peer_id != peer_id and endpoint.address.ip is not None and not endpoint.address.scheme:
                addresses.append(endpoint.address)
        feed(NameResolved("mdns", tuple(addresses)))

    def read_hosts() -> tuple[list[str], list[str]]:
        """Returns the hosts to announce, and those of the interfaces to search on."""
        hosts = sorted(local_ipv4_hosts([address.host for address in listening]))
        # A node that listens on no IPv4 address announces nothing, but still searches on all interfaces.
        return hosts, hosts or sorted(local_ipv4_hosts([EVERY_HOST]))

    async def run_until_moved() -> None:
        """Run mDNS on the current addresses, and return when they change. Raises OSError if it cannot run."""
        known = announced, searched = read_hosts()
        own = [str(Endpoint(NetAddress(host, listening[0].port), peer_id)) for host in announced]
        peers = LocalPeers(searched, own, found)
        try:
            if searched:  # otherwise no network is up yet
                await peers.start()
            announced_s = time.monotonic()
            while read_hosts() == known:  # no portable event reports a new address
                await sleep(ADDRESS_POLL_S)
                if time.monotonic() >= announced_s + ANNOUNCE_INTERVAL_S:
                    announced_s = time.monotonic()
                    await peers.announce_again()
        finally:
            await peers.close()

    async def follow() -> None:
        reported = None
        while True:
            try:
                await run_until_moved()
                reported = None
            except OSError as error:
                if str(error) != reported:
                    reported = str(error)
                    _log.warning("mDNS discovery in the local network could not start: %s", printable(reported))
                await sleep(ADDRESS_POLL_S)

    task = asyncio.get_running_loop().create_task(follow())
    # The stack first cancels the task, and then waits until the task has withdrawn the announcement.
    stack.push_async_callback(asyncio.wait, [task])
    stack.callback(task.cancel)
