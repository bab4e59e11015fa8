"""A port kept forwarded for the life of a node: asked for at the first way that works, renewed, and given back."""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable, Sequence
from contextlib import suppress
from typing import Final, Protocol

from pychain.daemon.discovery.mapping import LIFETIME_S, Mapping, MappingError

_log = logging.getLogger(__name__)

RENEWAL_S: Final = 60.0
"""Between two requests, whatever lifetime a router grants: one that was restarted has forgotten the mapping, and its
answer brings a new address. Both RFCs let a client find that out by an epoch; asking again needs none."""
MAX_FAILURES: Final = 2
"""Requests in a row that fail before the mapping counts as lost: a router takes a minute to restart."""
GIVE_BACK_S: Final = 2.0
"""For the last request, when the node stops; the mapping ends by itself too."""


class Way(Protocol):
    """A router to which one port of this machine can be mapped."""

    async def map(self, external_port: int, lifetime_s: int) -> Mapping: ...


class Forwarding:
    """Keeps one port forwarded. `mapped` gets the external address and port when they are new, and no address with our
    own port where they are lost."""

    def __init__(self, port: int, ways: Sequence[Way], mapped: Callable[[str, int], None]) -> None:
        self._port = port
        self._ways = ways
        self._mapped = mapped
        self._way: Way | None = None
        self._mapping: Mapping | None = None
        """The last one, which we want again."""
        self._failures = 0
        """In a row."""
        self._task: asyncio.Task[None] | None = None

    def start(self) -> None:
        """Begin, on the running loop."""
        self._task = asyncio.get_running_loop().create_task(self._run())

    async def close(self) -> None:
        """Stop, and have the router forward the port no longer."""
        if self._task is not None:
            self._task.cancel()
            await asyncio.wait((self._task,))
        if self._way is not None and self._mapping is not None:
            with suppress(MappingError, TimeoutError):
                await asyncio.wait_for(self._way.map(self._mapping.port, 0), GIVE_BACK_S)

    async def _run(self) -> None:
        while True:
            await self._renew()
            await asyncio.sleep(RENEWAL_S)

    async def _renew(self) -> None:
        """Ask all ways in turn, first the one that worked last."""
        wanted = self._port if self._mapping is None else self._mapping.port
        reasons = []
        for way in sorted(self._ways, key=lambda way: way is not self._way):
            try:
                mapping = await way.map(wanted, LIFETIME_S)
            except MappingError as error:
                reasons.append(str(error))
                continue
            self._way = way
            if self._mapping is None or mapping[:2] != self._mapping[:2] or self._failures >= MAX_FAILURES:
                _log.info("the router forwards %s port %d to this node", mapping.host, mapping.port)
                self._mapped(mapping.host, mapping.port)
            self._mapping = mapping
            self._failures = 0
            return
        self._failures += 1
        if self._failures == (1 if self._mapping is None else MAX_FAILURES):
            _log.warning("port %d is not forwarded: %s", self._port, "; ".join(reasons))
            if self._mapping is not None:
                self._mapped("", self._port)
