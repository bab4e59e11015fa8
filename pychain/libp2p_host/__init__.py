"""libp2p on asyncio: a host that listens, dials and serves protocols, on top of `pychain.libp2p`."""

from __future__ import annotations

from typing import TYPE_CHECKING

from pychain import lazy_exports

if TYPE_CHECKING:
    from pychain.libp2p_host.dht import Dht
    from pychain.libp2p_host.gossip import Gossip
    from pychain.libp2p_host.host import Host
else:
    __getattr__, __dir__ = lazy_exports(
        __name__,
        {
            "pychain.libp2p_host.dht": "Dht",
            "pychain.libp2p_host.gossip": "Gossip",
            "pychain.libp2p_host.host": "Host",
        },
    )

__all__ = ["Dht", "Gossip", "Host"]
