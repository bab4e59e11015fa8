"""Limits the concurrent calls of an async client, because each of them needs a connection and so a file descriptor.

Calls start in order, `MAX_QUICK` at a time. Any call may turn out to be a long poll that only a later call ends, and
its name does not show that. So every `STALL_S` in which calls wait, the running ones count as slow and further calls
start, up to a share of the process's descriptors. Beyond that, only a call of a method that is not running may start.

All clients of a process use the same descriptors, so both limits shrink while other clients have running calls.

After a burst of calls, its connections stay open as spares for a moment. A loop of bursts would otherwise connect anew
for most calls. They do not stay longer, because a node limits the connections of each host.

The client cannot know that limit. If the node refuses a connection, its call waits again, ahead of the other waiting
calls. From then on the client starts only `MIN_QUICK` calls at once and keeps no spares, to leave room for others.
"""

from __future__ import annotations

import asyncio
import resource
from collections import OrderedDict
from collections.abc import AsyncIterator, Awaitable, Callable, Coroutine, Hashable
from contextlib import asynccontextmanager
from functools import partial
from weakref import WeakSet

MAX_QUICK = 128
"""How many calls start at once, as long as all clients together use less than half of one client's share."""
MIN_QUICK = 16
"""How many start at once otherwise. This is enough to keep a nearby node busy."""
PROCESS_SHARES = 1.75
"""All clients together may use this many times the share of one."""
MIN_CALLS = 4
"""How many calls a client may run even if the others have used up everything."""
STALL_S = 0.25
MAX_EXTRA = 8
"""How many calls of other methods may run while the share of descriptors is used up."""
SPARE_S = 2.0
"""The longest time for which a spare connection stays open."""

_ALL_RUNNING: WeakSet[asyncio.Event] = WeakSet()
"""The running calls of all clients, in any thread."""
_ALL_SPARE: WeakSet[object] = WeakSet()
"""The spare connections of all clients. Together they suffice for one burst."""

Requeue = Callable[[float], Awaitable[bool]]
"""`Slots._requeue` for one call."""


class Slots:
    """The running and the waiting calls of one client on one event loop."""

    def __init__(self, descriptor_share: float) -> None:
        self.loop = asyncio.get_running_loop()
        descriptors, _ = resource.getrlimit(resource.RLIMIT_NOFILE)
        self._share = float("inf") if descriptors == resource.RLIM_INFINITY else int(descriptors * descriptor_share)
        self._waiting: OrderedDict[asyncio.Event, Hashable] = OrderedDict()
        self._refused: dict[asyncio.Event, None] = {}
        """The waiting calls whose connection the node has refused, in order."""
        self._full_since_s: float | None = None
        """The time of the first refusal since a call was last answered."""
        self._last_refusal_s = 0.0
        self._max_quick = MAX_QUICK
        self._running: dict[asyncio.Event, Hashable] = {}
        self._slow: set[asyncio.Event] = set()
        self._extra: set[asyncio.Event] = set()
        self.starting: set[asyncio.Event] = set()
        """The calls that have a slot, and will take a connection as soon as their tasks resume."""
        self._stall: asyncio.TimerHandle | None = None
        self._expiry: asyncio.TimerHandle | None = None
        self._closing: asyncio.Task[None] | None = None

    @asynccontextmanager
    async def hold(self, method: Hashable) -> AsyncIterator[Requeue]:
        """Wait until a call of this method may start, and count it as running inside the context."""
        call = asyncio.Event()
        self._waiting[call] = method
        if not self._refused:  # otherwise each new call would send the refused ones to the full node again
            self._start_calls()
        try:
            await call.wait()
            self.starting.discard(call)
            yield partial(self._requeue, call, self.loop.time())
            self._full_since_s = None
        finally:
            self._waiting.pop(call, None)
            self._refused.pop(call, None)
            for calls in (self.starting, self._slow, self._extra, _ALL_RUNNING):
                calls.discard(call)
            if self._running.pop(call, None) is not None:
                self._start_calls()

    async def _requeue(self, call: asyncio.Event, started_s: float, limit_s: float) -> bool:
        """Give up the slot of a call whose connection the node has refused, and wait for another slot.

        started_s: the time of the call's first attempt.

        Returns False at once if the node has been full for `limit_s`, without answering any call.
        """
        self._max_quick = MIN_QUICK
        now_s = self.loop.time()
        # A refusal long before this call does not show that the node has been full ever since.
        if self._full_since_s is None or started_s - self._last_refusal_s >= limit_s:
            self._full_since_s = now_s
        self._last_refusal_s = now_s
        if now_s - self._full_since_s >= limit_s:
            return False
        for calls in (self._slow, self._extra, _ALL_RUNNING):
            calls.discard(call)
        self._waiting[call] = self._running.pop(call)
        self._refused[call] = None
        # No call takes the free slot now, because the node would refuse it too.
        self._schedule_stall()
        call.clear()
        await call.wait()
        self.starting.discard(call)
        return True

    def add_spare(self, connection: object, close_spares: Callable[[], Coroutine[None, None, None]]) -> bool:
        """Count a connection as a spare, and schedule `close_spares`. Returns False if there is no room for it."""
        if len(_ALL_SPARE) >= min(self._max_quick, self._share / 2) - MIN_QUICK:
            return False

        def on_expiry() -> None:
            self._expiry = None
            self._closing = self.loop.create_task(close_spares())  # the loop itself keeps no task alive

        _ALL_SPARE.add(connection)
        self._expiry = self._expiry or self.loop.call_later(SPARE_S, on_expiry)
        return True

    def discard_spare(self, connection: object) -> None:
        _ALL_SPARE.discard(connection)

    def _on_stall(self) -> None:
        self._slow, self._stall = set(self._running), None
        self._start_calls()

    def _start_calls(self) -> None:
        others = len(_ALL_RUNNING) - len(self._running)
        most = min(self._share, max(MIN_CALLS, self._share * PROCESS_SHARES - others - len(_ALL_SPARE)))
        quick = min(self._max_quick, max(MIN_QUICK, self._share / 2 - others))
        if len(self._running) < most:
            self._extra.clear()
        # The room doubles with each stall, so that a thousand long polls start within two seconds.
        room = min(most, len(self._slow) + max(quick, len(self._slow)))
        while self._waiting and len(self._running) < room:
            self._start(next(iter(self._refused or self._waiting)))
        if len(self._running) >= most and len(self._extra) < MAX_EXTRA:
            methods = set(self._running.values())
            if call := next((call for call, method in self._waiting.items() if method not in methods), None):
                self._extra.add(call)
                self._start(call)
        self._schedule_stall()

    def _schedule_stall(self) -> None:
        if self._waiting and self._stall is None:
            self._stall = self.loop.call_later(STALL_S, self._on_stall)

    def _start(self, call: asyncio.Event) -> None:
        self._running[call] = self._waiting.pop(call)
        self._refused.pop(call, None)
        self.starting.add(call)
        _ALL_RUNNING.add(call)
        call.set()
