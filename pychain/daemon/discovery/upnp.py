"""A port mapped by UPnP, with miniupnpc: for routers that speak neither PCP nor NAT-PMP."""

from __future__ import annotations

import asyncio
import secrets
from typing import Any, Final

from pychain.daemon.discovery.mapping import Mapping, MappingError

DISCOVER_MS: Final = 1000
"""How long to wait for routers to answer the search."""
NAME: Final = "pychain"
"""How the mapping is called in the router's own list."""
OTHER_PORTS: Final = 3
"""External ports that are tried where the wanted one is taken."""
LEAST_PORT: Final = 10_000
"""The least of them: below are those of other services."""
_TAKEN: Final = "ConflictInMappingEntry"
"""Error 718 in the words of miniupnpc."""
_PERMANENT: Final = "OnlyPermanentLeasesSupported"
"""Error 725, of routers after version 1 of the specification."""


class UpnpRouter:
    """One TCP port at the router that answers a search, or whose description is at `url`."""

    def __init__(self, port: int, url: str | None = None) -> None:
        self._port = port
        self._url = url
        self._router: Any = None
        self._only_permanent = False
        """The router knows no mappings that end by themselves."""

    async def map(self, external_port: int, lifetime_s: int) -> Mapping:
        """As `Router.map`."""
        return await asyncio.to_thread(self._map, external_port, lifetime_s)

    def _map(self, external_port: int, lifetime_s: int) -> Mapping:
        """On a thread: the library waits for the network."""
        try:
            if self._router is None:
                self._router = self._find()
            if lifetime_s:
                external_port = self._add(external_port, lifetime_s)
            else:
                self._router.deleteportmapping(external_port, "TCP")
            return Mapping(self._router.externalipaddress(), external_port, lifetime_s)
        except Exception as error:  # the library raises nothing more specific
            self._router = None
            if isinstance(error, MappingError):
                raise
            raise MappingError(f"no router maps the port by UPnP: {error}") from None

    def _add(self, wanted: int, lifetime_s: int) -> int:
        """Have a port forwarded, and return it: another one where the wanted one is taken, as by a second node."""
        others = [LEAST_PORT + secrets.randbelow(1 + 65535 - LEAST_PORT) for _ in range(OTHER_PORTS)]
        for port in (wanted, *others):
            entry = self._router.getspecificportmapping(port, "TCP")
            if entry is not None and entry[:2] != (self._router.lanaddr, self._port):  # some routers would replace it
                continue
            try:
                self._forward(port, lifetime_s)
            except Exception as error:
                if _TAKEN not in str(error):
                    raise
            else:
                return port
        raise MappingError(f"port {wanted} and {OTHER_PORTS} others are taken")

    def _forward(self, port: int, lifetime_s: int) -> None:
        arguments = port, "TCP", self._router.lanaddr, self._port, NAME, ""
        if not self._only_permanent:
            try:
                self._router.addportmapping(*arguments, lifetime_s)
                return
            except Exception as error:
                if _PERMANENT not in str(error):
                    raise
                self._only_permanent = True
        self._router.addportmapping(*arguments, 0)

    def _find(self) -> Any:
        try:
            import miniupnpc  # an extra, and only for this
        except ImportError:
            raise MappingError("for UPnP, install pychain-node[discovery]") from None
        router = miniupnpc.UPnP()
        if self._url is None:
            router.discoverdelay = DISCOVER_MS
            try:
                router.discover()
            except Exception:  # it finds none, or cannot send
                raise MappingError("no router answers UPnP") from None
            router.selectigd()
        else:
            router.selectigd(self._url)
        return router
