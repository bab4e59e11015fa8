"""A scenario that is served: it moves its own world, but only as far as it is told."""

from __future__ import annotations

import threading
from collections.abc import Callable

from pychain.base.errors import ConfigError
from pychain.base.time import seconds
from pychain.sim.world import World

Watch = Callable[[World], None]


class _Closed(BaseException):
    """Ends the scenario's thread; no handler of errors may take it for one."""


class Gate:
    """Runs a scenario in a thread of its own, which waits wherever the time ends that it was given. It never runs at
    the same time as its caller, so the same calls give the same run."""

    def __init__(self, play: Callable[[Watch], object]) -> None:
        """`play` plays the whole scenario, and calls its argument with the world before that has any hosts. Returns
        when the hosts have started."""
        self._world: World | None = None
        self._allowed_ns = 0
        self._has_ended = False
        self._is_closed = False
        self._go, self._back = threading.Semaphore(0), threading.Semaphore(0)
        self._thread = threading.Thread(target=self._play, args=(play,), name="scenario", daemon=True)
        self._thread.start()
        self._back.acquire()

    @property
    def world(self) -> World:
        """The world of the scenario. ConfigError if it has made none."""
        if self._world is None:
            raise ConfigError("the scenario opened no world")
        return self._world

    def pass_for(self, duration_s: float) -> None:
        """Let time pass, for the scenario as long as it lasts."""
        self._allowed_ns = self.world.heap.now_ns + seconds(duration_s)
        if not self._has_ended:
            self._go.release()
            self._back.acquire()
        while self.world.heap.step(self._allowed_ns):
            pass

    def close(self) -> None:
        """End the scenario where it is."""
        self._is_closed = True
        self._go.release()
        self._thread.join()

    def _play(self, play: Callable[[Watch], object]) -> None:
        try:
            play(self._opened)
        except _Closed:
            pass
        finally:
            self._has_ended = True
            self._back.release()

    def _opened(self, world: World) -> None:
        self._world = world
        world.step = self._step

    def _step(self, until_ns: int) -> bool:
        """As `EventHeap.step`, once that much time is allowed."""
        heap = self.world.heap
        while min(until_ns, until_ns if heap.next_ns is None else heap.next_ns) > self._allowed_ns:
            heap.step(self._allowed_ns)
            self._back.release()
            self._go.acquire()
            if self._is_closed:
                raise _Closed
        return heap.step(until_ns)
