"""The daemon's libp2p configuration, and the addresses at which it can be dialled."""

from __future__ import annotations

import time
from collections.abc import Callable

from pychain import __version__
from pychain.daemon.net.listeners import outward_host, reachable_host
from pychain.daemon.settings import Settings
from pychain.libp2p.autonat import PROTOCOL as AUTONAT
from pychain.libp2p.autonat_v2 import BACK as DIAL_BACK
from pychain.libp2p.gossipsub import PROTOCOLS as GOSSIPSUB
from pychain.libp2p.identify import About
from pychain.libp2p.identity import Identity
from pychain.libp2p.multiaddr import Multiaddr
from pychain.libp2p.relay_messages import HOP, STOP
from pychain.node.config import Libp2pConfig
from pychain.node.libp2p.dht import PROTOCOL as DHT
from pychain.node.libp2p.dht import network_name
from pychain.p2p.connections.advertised_addresses import AdvertisedAddresses
from pychain.p2p.connections.channel import ChannelFactory
from pychain.p2p.connections.libp2p_channel import PROTOCOL
from pychain.p2p.connections.secure_channel import libp2p_channels
from pychain.p2p.netaddress import NetAddress


def libp2p_config(settings: Settings, bound: tuple[NetAddress, ...], identity: Identity) -> Libp2pConfig | None:
    """Build the node's libp2p configuration from its `bound` addresses. Returns None if libp2p is disabled."""
    if not settings.uses_libp2p:
        return None
    # Behind a proxy, advertising a local address would reveal the node.
    addresses = (
        () if settings.proxy is not None else tuple([Multiaddr.parse(str(each)) for each in local_addresses(bound)])
    )
    if settings.web.public is not None:
        addresses += (Multiaddr.parse(str(settings.web.public)),)
    return Libp2pConfig(
        identity,
        addresses,
        settings.bootstrap,
        settings.relays,
        settings.options.relay_server,
        settings.connect_relayed,
        AdvertisedAddresses(identity, addresses, int(time.time())),
    )


def libp2p_channel(config: Libp2pConfig, genesis_hash: bytes) -> ChannelFactory:
    """Returns the factory for libp2p connections, with the agent and protocols that identify advertises."""
    protocols = (PROTOCOL, *GOSSIPSUB, DHT, STOP, AUTONAT, DIAL_BACK, *([HOP] if config.serves_relay else []))
    version = network_name(genesis_hash)
    ours = About(agent=f"pychain/{__version__}", version=version, protocols=protocols)
    return libp2p_channels(config.identity, ours, config.whereabouts)


def dialable_addresses(bound: tuple[NetAddress, ...]) -> tuple[NetAddress, ...]:
    """Returns the addresses to show to people. A wildcard becomes loopback only if this machine is on no network."""
    return _replace_wildcards(bound, reachable_host) or tuple(map(wildcard_to_loopback, bound))


def wildcard_to_loopback(address: NetAddress) -> NetAddress:
    """Replace a wildcard host (0.0.0.0 or ::) with loopback, so that a local program can connect to the address."""
    host = {"0.0.0.0": "127.0.0.1", "::": "::1"}.get(address.host, address.host)
    return NetAddress(host, address.port)


def local_addresses(bound: tuple[NetAddress, ...]) -> tuple[NetAddress, ...]:
    """Returns the bound addresses, with each wildcard replaced by this machine's outgoing IP address.

    A wildcard is dropped if its address family has no route.
    """
    return _replace_wildcards(bound, outward_host)


def _replace_wildcards(bound: tuple[NetAddress, ...], find_host: Callable[[str], str | None]) -> tuple[NetAddress, ...]:
    hosts = [(address.host if address.is_usable else find_host(address.host), address.port) for address in bound]
    return tuple([NetAddress(host, port) for host, port in hosts if host is not None])
