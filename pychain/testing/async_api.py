"""The asynchronous twin of a network: the same objects, whose methods and properties are awaited.

They run one after the other in a thread of their own, so the event loop goes on while a node answers.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from typing import Any, TypeVar

from pychain.client import Event
from pychain.testing.listening import Listener
from pychain.testing.networks import Network
from pychain.testing.node import Node
from pychain.testing.rpc import Rpc
from pychain.testing.wallet import Wallet

T = TypeVar("T")

WRAPPED = (Network, Node, Rpc, Wallet)
AT_ONCE = {"address", "index", "network", "nodes", "rpc", "seed", "spec", "wallet", "world"}
"""What no node has to be asked for."""


class Waiting:
    """Runs plain functions in order, on one thread."""

    def __init__(self) -> None:
        self._thread = ThreadPoolExecutor(1, "pychain-waiting")

    async def run(self, function: Callable[..., T], *arguments: Any, **named: Any) -> T:
        """The function's result."""
        return await asyncio.get_running_loop().run_in_executor(self._thread, partial(function, *arguments, **named))

    def wrap(self, value: Any) -> Any:
        """The twin of an object of the kit; anything else is itself."""
        if isinstance(value, WRAPPED):
            return Twin(self, value)
        return [self.wrap(each) for each in value] if isinstance(value, list) else value

    def close(self) -> None:
        """End the thread."""
        self._thread.shutdown()


class Events:
    """A listener for asyncio: `async with net[0].events("tip") as events: async for event in events: ...`."""

    def __init__(self, waiting: Waiting, make: Callable[[], Listener]) -> None:
        self._waiting = waiting
        self._make = make
        self._listener: Listener | None = None

    async def __aenter__(self) -> Events:
        self._listener = await self._waiting.run(self._make)
        return self

    async def __aexit__(self, *_: object) -> None:
        if self._listener is not None:
            await self._waiting.run(self._listener.close)

    def __aiter__(self) -> Events:
        return self

    async def __anext__(self) -> Event:
        """The next event. It is awaited in another thread than calls, which go on meanwhile."""
        if self._listener is None:
            self._listener = await self._waiting.run(self._make)
        event: Event | None = await asyncio.to_thread(next, self._listener, None)
        if event is None:
            raise StopAsyncIteration
        return event


class Twin:
    """An object of the kit for asyncio: `await net[0].mine(2)`, `await net[0].tip`."""

    def __init__(self, waiting: Waiting, plain: Any) -> None:
        self._waiting = waiting
        self._plain = plain

    def __getattr__(self, name: str) -> Any:
        waiting, plain = self._waiting, self._plain
        if isinstance(getattr(type(plain), name, None), property) and name not in AT_ONCE:
            return self._later(lambda: getattr(plain, name))
        value = getattr(plain, name)
        if name == "events":
            return lambda *arguments, **named: Events(waiting, partial(value, *arguments, **named))
        if not callable(value) or isinstance(value, WRAPPED):
            return waiting.wrap(value)
        if name in AT_ONCE:
            return lambda *arguments, **named: waiting.wrap(value(*arguments, **named))
        return lambda *arguments, **named: self._later(value, *arguments, **named)

    async def _later(self, function: Callable[..., Any], *arguments: Any, **named: Any) -> Any:
        plain = [each._plain if isinstance(each, Twin) else each for each in arguments]
        return self._waiting.wrap(await self._waiting.run(function, *plain, **named))

    def __getitem__(self, index: Any) -> Any:
        return self._waiting.wrap(self._plain[index])

    def __len__(self) -> int:
        return len(self._plain)

    def __iter__(self) -> Iterator[Any]:
        return map(self._waiting.wrap, self._plain)

    def __repr__(self) -> str:
        return f"<{type(self._plain).__name__} whose methods are awaited>"  # its own may have to ask a node
