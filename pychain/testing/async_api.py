"""The asyncio API of the test kit: proxies of the usual objects, whose methods and properties are awaited.

The blocking calls run one at a time in a worker thread, so the event loop keeps running while a node answers.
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
NON_BLOCKING = {"address", "index", "network", "nodes", "rpc", "seed", "spec", "wallet", "world"}
"""The attributes that need no call to a node. They are used without `await`."""


class WorkerThread:
    """Runs blocking functions in order, on one worker thread."""

    def __init__(self) -> None:
        self._thread = ThreadPoolExecutor(1, "pychain-waiting")

    async def run(self, function: Callable[..., T], *arguments: Any, **named: Any) -> T:
        """Call `function` on the worker thread and return its result."""
        return await asyncio.get_running_loop().run_in_executor(self._thread, partial(function, *arguments, **named))

    def wrap(self, value: Any) -> Any:
        """Wrap an object of the test kit, or each such object in a list, in an `AsyncProxy`.

        Other values are returned unchanged.
        """
        if isinstance(value, WRAPPED):
            return AsyncProxy(self, value)
        return [self.wrap(each) for each in value] if isinstance(value, list) else value

    def close(self) -> None:
        """Wait for the queued calls and stop the thread."""
        self._thread.shutdown()


class Events:
    """An event subscription for asyncio: `async with net[0].events("tip") as events: async for event in events:
    ...`.
    """

    def __init__(self, waiting: WorkerThread, make: Callable[[], Listener]) -> None:
        self._worker = waiting
        self._make = make
        self._listener: Listener | None = None

    async def __aenter__(self) -> Events:
        self._listener = await self._worker.run(self._make)
        return self

    async def __aexit__(self, *_: object) -> None:
        if self._listener is not None:
            await self._worker.run(self._listener.close)

    def __aiter__(self) -> Events:
        return self

    async def __anext__(self) -> Event:
        """Wait for the next event."""
        if self._listener is None:
            self._listener = await self._worker.run(self._make)
        # Wait on another thread than the worker, so that the test can still make the call that causes the event.
        event: Event | None = await asyncio.to_thread(next, self._listener, None)
        if event is None:
            raise StopAsyncIteration
        return event


class AsyncProxy:
    """Makes an object of the test kit usable from asyncio: `await net[0].mine(2)`, `await net[0].tip`."""

    def __init__(self, waiting: WorkerThread, plain: Any) -> None:
        self._worker = waiting
        self._plain = plain

    def __getattr__(self, name: str) -> Any:
        """Returns an attribute of the wrapped object, in awaitable form if using it may block."""
        waiting, plain = self._worker, self._plain
        # Inspect the class, because reading a property from the instance would already make the blocking call.
        if isinstance(getattr(type(plain), name, None), property) and name not in NON_BLOCKING:
            return self._call_in_thread(lambda: getattr(plain, name))
        value = getattr(plain, name)
        if name == "events":
            return lambda *arguments, **named: Events(waiting, partial(value, *arguments, **named))
        # Plain values and objects of the kit need no call to a node, so they are not awaited.
        if not callable(value) or isinstance(value, WRAPPED):
            return waiting.wrap(value)
        if name in NON_BLOCKING:
            return lambda *arguments, **named: waiting.wrap(value(*arguments, **named))
        return lambda *arguments, **named: self._call_in_thread(value, *arguments, **named)

    async def _call_in_thread(self, function: Callable[..., Any], *arguments: Any, **named: Any) -> Any:
        """Call `function` on the worker thread, unwrapping proxies in its arguments and wrapping the result."""
        keywords = {name: self._unwrap(value) for name, value in named.items()}
        return self._worker.wrap(await self._worker.run(function, *map(self._unwrap, arguments), **keywords))

    @classmethod
    def _unwrap(cls, value: Any) -> Any:
        """Returns the object behind a proxy, also for the items of a plain collection or an iterator."""
        if isinstance(value, AsyncProxy):
            return value._plain
        if type(value) in (list, tuple, set, frozenset):
            return type(value)(map(cls._unwrap, value))
        return map(cls._unwrap, value) if isinstance(value, Iterator) else value

    def __getitem__(self, index: Any) -> Any:
        return self._worker.wrap(self._plain[index])

    def __len__(self) -> int:
        return len(self._plain)

    def __iter__(self) -> Iterator[Any]:
        return map(self._worker.wrap, self._plain)

    def __repr__(self) -> str:
        return f"<{type(self._plain).__name__} whose methods are awaited>"  # the real repr may block on a node
