"""Serves miners on the Stratum port."""

import socket
from typing import TYPE_CHECKING, Final

from msgspec.structs import replace

from pychain.daemon.datadir import Ready
from pychain.daemon.net.listeners import Flags, bind_listeners
from pychain.daemon.rlimit import descriptor_limit
from pychain.daemon.service import Service
from pychain.daemon.stratum.server import StratumServer
from pychain.daemon.web.api_ports import local_host_port
from pychain.libp2p.identity import Identity
from pychain.node.config import NodeConfig
from pychain.p2p.netaddress import NetAddress

if TYPE_CHECKING:
    from pychain.daemon.daemon import Daemon

STRATUM_SHARE: Final = 4
"""Stratum connections may use at most a quarter of the file descriptors."""


class StratumService(Service):
    """Binds the port before the store opens, and accepts miners once the API is served."""

    def configure(self, config: NodeConfig, identity: Identity, bound: tuple[NetAddress, ...]) -> NodeConfig:
        host, port = self.settings.options.stratum_host, self.settings.options.stratum_port
        assert port is not None
        (self._listener,) = bind_listeners((host,), port, Flags("--stratum-host", "--stratum-port"), self.stack)
        return config

    async def load(self, daemon: Daemon) -> None:
        self._runtime = daemon.runtime
        self._create_server()

    def _create_server(self) -> None:
        backend, room = self._runtime.backend, descriptor_limit() // STRATUM_SHARE
        self._server = StratumServer(backend.queries, backend.ask, self._runtime.events, backend.clock, room)
        backend.process.stratum = self._server

    async def serve(self, ready: Ready) -> Ready:
        self.stack.push_async_callback(self._close_server)
        await self._server.start(self._listener)
        return replace(ready, stratum=local_host_port(self._listener))

    async def move_miners(self, listener: socket.socket) -> None:
        await self._close_server()
        self._create_server()
        await self._server.start(listener)

    async def _close_server(self) -> None:
        await self._server.close()
