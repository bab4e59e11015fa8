"""A sans-I/O libp2p stack: encrypted, multiplexed connections to any libp2p peer. It works without a blockchain."""

from typing import TYPE_CHECKING

from pychain.base.lazy_exports import lazy_exports

if TYPE_CHECKING:
    from pychain.base.entropy import Random as Random
    from pychain.base.errors import DecodeError as DecodeError
    from pychain.base.rate import TokenBucket as TokenBucket
    from pychain.libp2p.autonat import AutonatLink as AutonatLink
    from pychain.libp2p.connection import (
        Connected as Connected,
        Connection as Connection,
        Identified as Identified,
        PingAnswered as PingAnswered,
        StreamReady as StreamReady,
    )
    from pychain.libp2p.dcutr import HolePuncher as HolePuncher
    from pychain.libp2p.gossip_link import GossipLink as GossipLink
    from pychain.libp2p.gossipsub import Arrived as Arrived, Gossipsub as Gossipsub, Verdict as Verdict
    from pychain.libp2p.identify import About as About
    from pychain.libp2p.identity import Identity as Identity
    from pychain.libp2p.kademlia import Kademlia as Kademlia, key_of as key_of
    from pychain.libp2p.kademlia_link import KademliaLink as KademliaLink
    from pychain.libp2p.limits import OVERHEAD_RATE as OVERHEAD_RATE
    from pychain.libp2p.relay_client import (
        Refused as Refused,
        RelayClient as RelayClient,
        Relayed as Relayed,
        Reserved as Reserved,
    )
    from pychain.libp2p.relay_server import RelayServer as RelayServer
    from pychain.libp2p.yamux import Ended as Ended, Received as Received, Reset as Reset
else:
    __getattr__, __dir__ = lazy_exports(__name__)
