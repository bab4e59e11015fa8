"""A sans-I/O libp2p stack: encrypted, multiplexed connections to any libp2p peer. It works without a blockchain."""

from __future__ import annotations

from typing import TYPE_CHECKING

from pychain import lazy_exports

if TYPE_CHECKING:
    from pychain.base.entropy import Random
    from pychain.base.errors import DecodeError
    from pychain.base.rate import TokenBucket
    from pychain.libp2p.autonat import AutonatLink
    from pychain.libp2p.connection import Connected, Connection, Identified, PingAnswered, StreamReady
    from pychain.libp2p.dcutr import HolePuncher
    from pychain.libp2p.gossip_link import GossipLink
    from pychain.libp2p.gossipsub import Arrived, Gossipsub, Verdict
    from pychain.libp2p.identify import About
    from pychain.libp2p.identity import Identity
    from pychain.libp2p.kademlia import Kademlia, key_of
    from pychain.libp2p.kademlia_link import KademliaLink
    from pychain.libp2p.limits import OVERHEAD_RATE
    from pychain.libp2p.relay_client import Refused, RelayClient, Relayed, Reserved
    from pychain.libp2p.relay_server import RelayServer
    from pychain.libp2p.yamux import Ended, Received, Reset
else:
    __getattr__, __dir__ = lazy_exports(
        __name__,
        {
            "pychain.base.entropy": "Random",
            "pychain.base.errors": "DecodeError",
            "pychain.base.rate": "TokenBucket",
            "pychain.libp2p.autonat": "AutonatLink",
            "pychain.libp2p.connection": "Connected Connection Identified PingAnswered StreamReady",
            "pychain.libp2p.dcutr": "HolePuncher",
            "pychain.libp2p.gossip_link": "GossipLink",
            "pychain.libp2p.gossipsub": "Arrived Gossipsub Verdict",
            "pychain.libp2p.identify": "About",
            "pychain.libp2p.identity": "Identity",
            "pychain.libp2p.kademlia": "Kademlia key_of",
            "pychain.libp2p.kademlia_link": "KademliaLink",
            "pychain.libp2p.limits": "OVERHEAD_RATE",
            "pychain.libp2p.relay_client": "Refused RelayClient Relayed Reserved",
            "pychain.libp2p.relay_server": "RelayServer",
            "pychain.libp2p.yamux": "Ended Received Reset",
        },
    )

__all__ = [
    "OVERHEAD_RATE",
    "About",
    "Arrived",
    "AutonatLink",
    "Connected",
    "Connection",
    "DecodeError",
    "Ended",
    "GossipLink",
    "Gossipsub",
    "HolePuncher",
    "Identified",
    "Identity",
    "Kademlia",
    "KademliaLink",
    "PingAnswered",
    "Random",
    "Received",
    "Refused",
    "RelayClient",
    "RelayServer",
    "Relayed",
    "Reserved",
    "Reset",
    "StreamReady",
    "TokenBucket",
    "Verdict",
    "key_of",
]
