"""The node: a state machine without I/O that joins peer protocol, ledger and consensus.

    effects = node.handle(input, now)    # one input at a time, then execute the effects in order
    node.deadline()                      # monotonic ns at which it wants a `Tick`, or None

The same code runs in the daemon, in tests and in the simulator; runtimes differ only in how they execute the effects.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from pychain import lazy_exports

if TYPE_CHECKING:
    from pychain.base.time import NS, Now
    from pychain.ledger.memory_store import MemoryStore
    from pychain.ledger.template import BlockTemplate
    from pychain.node.config import NodeConfig
    from pychain.node.effects import Commit, Effect, Publish, ReadBlocks, StartMining, Stopped, VerifyBlocks
    from pychain.node.events import BlockRefused, Event, NewTip
    from pychain.node.inputs import BlockMined, BlocksRead, BlocksVerified, CommitDone, Input, Start, Stop, Tick
    from pychain.node.node import Node
    from pychain.node.queries import Queries
    from pychain.node.requests import SetMining, SubmitTransfer
    from pychain.p2p.limits import MAX_OUTBOUND
    from pychain.p2p.manager import Manager
    from pychain.p2p.messages import Fields, Headers
    from pychain.p2p.subprotocol import Subprotocol
else:
    __getattr__, __dir__ = lazy_exports(
        __name__,
        {
            "pychain.base.time": "NS Now",
            "pychain.ledger.memory_store": "MemoryStore",
            "pychain.ledger.template": "BlockTemplate",
            "pychain.node.config": "NodeConfig",
            "pychain.node.effects": "Commit Effect Publish ReadBlocks StartMining Stopped VerifyBlocks",
            "pychain.node.events": "BlockRefused Event NewTip",
            "pychain.node.inputs": "BlockMined BlocksRead BlocksVerified CommitDone Input Start Stop Tick",
            "pychain.node.node": "Node",
            "pychain.node.queries": "Queries",
            "pychain.node.requests": "SetMining SubmitTransfer",
            "pychain.p2p.limits": "MAX_OUTBOUND",
            "pychain.p2p.manager": "Manager",
            "pychain.p2p.messages": "Fields Headers",
            "pychain.p2p.subprotocol": "Subprotocol",
        },
    )

__all__ = [
    "MAX_OUTBOUND",
    "NS",
    "BlockMined",
    "BlockRefused",
    "BlockTemplate",
    "BlocksRead",
    "BlocksVerified",
    "Commit",
    "CommitDone",
    "Effect",
    "Event",
    "Fields",
    "Headers",
    "Input",
    "Manager",
    "MemoryStore",
    "NewTip",
    "Node",
    "NodeConfig",
    "Now",
    "Publish",
    "Queries",
    "ReadBlocks",
    "SetMining",
    "Start",
    "StartMining",
    "Stop",
    "Stopped",
    "SubmitTransfer",
    "Subprotocol",
    "Tick",
    "VerifyBlocks",
]
