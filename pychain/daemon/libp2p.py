"""How a daemon speaks libp2p: what it offers, and where it says that it listens."""

from __future__ import annotations

import time

from pychain import __version__
from pychain.daemon.listeners import outward_host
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
from pychain.p2p.advertised_addresses import Whereabouts
from pychain.p2p.channel import ChannelFactory
from pychain.p2p.libp2p_channel import PROTOCOL
from pychain.p2p.netaddress import NetAddress
from pychain.p2p.secure_channel import libp2p_channels


def libp2p_config(settings: Settings, bound: tuple[NetAddress, ...], identity: Identity) -> Libp2pConfig | None:
    """The node's part in libp2p; None where that is switched off. `bound`: where it listens."""
    if not settings.speaks_libp2p:
        return None
    addresses = () if settings.proxy is not None else tuple([Multiaddr.parse(str(each)) for each in own(bound)])
    return Libp2pConfig(
        identity,
        addresses,
        settings.bootstrap,
        settings.relays,
        settings.options.relay_server,
        settings.connect_relayed,
        Whereabouts(identity, addresses, int(time.time())),
    )


def libp2p_channel(config: Libp2pConfig, genesis_hash: bytes) -> ChannelFactory:
    """The connections, and what identify tells on them."""
    protocols = (PROTOCOL, *GOSSIPSUB, DHT, STOP, AUTONAT, DIAL_BACK, *([HOP] if config.serves_relay else []))
    version = network_name(genesis_hash)
    ours = About(agent=f"pychain/{__version__}", version=version, protocols=protocols)
    return libp2p_channels(config.identity, ours, config.whereabouts)


def dialable(bound: tuple[NetAddress, ...]) -> tuple[NetAddress, ...]:
    """As `own`, but loopback on a machine that reaches no others."""
    return own(bound) or tuple(map(from_this_machine, bound))


def from_this_machine(address: NetAddress) -> NetAddress:
    """An address to connect to from this machine: loopback instead of "all interfaces"."""
    host = {"0.0.0.0": "127.0.0.1", "::": "::1"}.get(address.host, address.host)
    return NetAddress(host, address.port)


def own(bound: tuple[NetAddress, ...]) -> tuple[NetAddress, ...]:
    """The addresses to dial. For a listener on all interfaces it is the one from which this machine reaches others."""
    hosts = [(address.host if address.is_usable else outward_host(address.host), address.port) for address in bound]
    return tuple([NetAddress(host, port) for host, port in hosts if host is not None])
