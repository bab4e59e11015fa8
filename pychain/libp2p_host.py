"""libp2p on asyncio: a host that listens, dials and serves protocols, on top of `pychain.libp2p`."""

from typing import TYPE_CHECKING

from pychain.base.lazy_exports import lazy_exports

if TYPE_CHECKING:
    from pychain.extras.libp2p.host.dht import Dht as Dht
    from pychain.extras.libp2p.host.gossip import Gossip as Gossip
    from pychain.extras.libp2p.host.host import Host as Host
else:
    __getattr__, __dir__ = lazy_exports(__name__)
