"""Distributes the node's events to synchronous listeners and to async subscriptions."""

from __future__ import annotations

from collections import deque
from collections.abc import Callable
from types import TracebackType
from typing import Any, get_args

from pychain.api.runtime import Signal
from pychain.node.events import Event

SUBSCRIPTION_EVENTS = 4096
"""The queue limit of one subscription, a few hundred kilobytes. A reader that falls further behind is unsubscribed."""


class Subscription:
    """An async iterator over the node's events, oldest first.

    It ends when it or the hub is closed, or when the reader falls `SUBSCRIPTION_EVENTS` behind, which sets `lagged`.
    Events that are already queued are still delivered.
    """

    def __init__(self, hub: EventHub, kinds: tuple[type[Event], ...], wakeup: Signal) -> None:
        self._hub = hub
        self._kinds = kinds
        self._queue: deque[Event] = deque()
        self._wakeup = wakeup
        self._ended = False
        self.lagged = False

    def __aiter__(self) -> Subscription:
        return self

    async def __anext__(self) -> Event:
        event = await self.next()
        if event is None:
            raise StopAsyncIteration
        return event

    async def next(self, timeout_s: float | None = None) -> Event | None:
        """Returns the next event, or None if the subscription has ended. Raises TimeoutError after `timeout_s`."""
        while not self._queue:
            if self._ended:
                return None
            self._wakeup.clear()
            if not await self._wakeup.wait(timeout_s):
                raise TimeoutError
        return self._queue.popleft()

    def __enter__(self) -> Subscription:
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, traceback: TracebackType | None
    ) -> None:
        self.close()

    def close(self) -> None:
        """Receive no more events."""
        self._hub.unsubscribe(self)
        self._ended = True
        self._wakeup.set()

    def push(self, event: Event) -> None:
        """Queue an event if it is of a subscribed kind. Closes the subscription if its queue is full."""
        if self._kinds and not isinstance(event, self._kinds):
            return
        if len(self._queue) < SUBSCRIPTION_EVENTS:
            self._queue.append(event)
            self._wakeup.set()
        else:
            self.lagged = True
            self.close()


class EventHub:
    """Publishes the events of one node to its listeners and subscriptions."""

    def __init__(self, signal: Callable[[], Signal]) -> None:
        """Create a hub. `signal` is the runtime's factory for signals."""
        self._signal = signal
        self._listeners: dict[type[Event], list[Callable[[Event], None]]] = {kind: [] for kind in get_args(Event)}
        self._subscriptions: dict[Subscription, None] = {}
        self._closed = False

    def listen(self, listener: Callable[[Any], None], *kinds: type[Event]) -> None:
        """Call `listener` synchronously with the events of these kinds, or with all if no kind is given.

        The listener must return quickly. There is an event for every transfer, so name only the kinds that it needs.
        """
        for kind in kinds or self._listeners:
            self._listeners[kind].append(listener)

    def subscribe(self, *kinds: type[Event]) -> Subscription:
        """Subscribe to future events of the given kinds, or to all events if no kind is given.

        Use the subscription as a context manager, or close it.
        """
        subscription = Subscription(self, kinds, self._signal())
        if self._closed:
            subscription.close()
        else:
            self._subscriptions[subscription] = None
        return subscription

    def unsubscribe(self, subscription: Subscription) -> None:
        """Stop passing events to a subscription."""
        self._subscriptions.pop(subscription, None)

    def publish(self, event: Event) -> None:
        """Pass an event to the listeners of its kind, and then to every subscription."""
        for listener in self._listeners[type(event)]:
            listener(event)
        if self._subscriptions:
            # Iterate over a copy, because a subscription removes itself when its queue is full.
            for subscription in list(self._subscriptions):
                subscription.push(event)

    def close(self) -> None:
        """End every subscription."""
        self._closed = True
        for subscription in list(self._subscriptions):
            subscription.close()
