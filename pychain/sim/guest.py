"""A machine without a node: a program outside of the simulation speaks for it."""

from __future__ import annotations

from collections.abc import Callable
from typing import TYPE_CHECKING

from pychain.node.config import NodeConfig
from pychain.node.inputs import Input
from pychain.p2p.netaddress import NetAddress
from pychain.sim.host import Host

if TYPE_CHECKING:
    from pychain.sim.world import World


class Guest(Host):
    """A host without a node, on which code outside the simulation acts as a peer.

    Its inputs go to the callback `hear`.
    """

    def __init__(
        self,
        world: World,
        name: str,
        address: NetAddress,
        config: NodeConfig,
        hear: Callable[[Input], None],
    ) -> None:
        super().__init__(world, name, address, config, 0)
        self._on_input = hear

    def start(self) -> None:
        return

    def feed(self, incoming: Input) -> None:
        self._on_input(incoming)
