"""A devnet is a local network of real nodes, each with its own process and data directory.

This package starts daemons and controls them through their API. It does not import the daemon's code.

- `network.Devnet` starts the network and injects faults, and `processes` manages the processes.
- `record` and `directory` let commands in other shells find a running devnet.
- `links` describes the links as data, `relay` is the process that forwards their bytes, and `control` is its client.
- `observer` polls the nodes, `view` renders their state continuously, and `status` reports it once.
- `load` sends transfers, `session` runs a devnet in the foreground, and `audit` checks it at the end.
"""

from typing import TYPE_CHECKING

from pychain.base.lazy_exports import lazy_exports

if TYPE_CHECKING:
    from pychain.devnet.errors import DevnetError as DevnetError
    from pychain.devnet.keys import node_address as node_address
    from pychain.devnet.network import Devnet as Devnet, DevnetNode as DevnetNode, Plan as Plan
else:
    __getattr__, __dir__ = lazy_exports(__name__)
