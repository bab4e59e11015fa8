"""Turns: a simulation is one thread's work, and its callers come from many."""

from __future__ import annotations

import threading
from collections.abc import Callable
from typing import TypeVar

from pychain.api.http.message import Request, Response
from pychain.sim.api import Pending
from pychain.sim.host import Host

T = TypeVar("T")

ANSWER_S = 60.0
"""Virtual time that a call may run the world for its answer: any answer of a node that need not wait comes within
some hundredths of a second, thousands of blocks on demand within this."""


class Turns:
    """Lets one thread at a time move a world, and answers the calls that wait when it has moved."""

    def __init__(self) -> None:
        self._lock = threading.RLock()
        self._open: dict[Pending[Response], Callable[[Pending[Response]], None]] = {}

    def take(self, action: Callable[[], T]) -> T:
        """Do something with the world."""
        with self._lock:
            try:
                return action()
            finally:
                for pending in [pending for pending in self._open if pending.done]:
                    self._open.pop(pending)(pending)

    def serve(
        self, host: Host, request: Request, answered: Callable[[Pending[Response]], None], *, waits: bool
    ) -> Pending[Response]:
        """Put a request to a host; `answered` is called with the call once it is done. HostDownError if the host does
        not run. waits: leave it to others to move the world."""

        def begin() -> Pending[Response]:
            pending = host.api.forward(request)
            self._open[pending] = answered
            if not waits:
                host.api.run_for(lambda: pending.done, ANSWER_S)
            return pending

        return self.take(begin)

    def cancel(self, pending: Pending[Response]) -> None:
        """The caller has gone."""
        with self._lock:
            self._open.pop(pending, None)
            pending.cancel()
