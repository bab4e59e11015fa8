"""The lock around a simulation, which is single-threaded but is called from many threads."""

from __future__ import annotations

import threading
from collections.abc import Callable
from typing import TypeVar

from pychain.api.http.message import Request, Response
from pychain.sim.api import Pending
from pychain.sim.host import Host

T = TypeVar("T")

ANSWER_S = 60.0
"""The most virtual time that a request may run the simulation for its response.

Most responses take some hundredths of a second, and this is enough to mine thousands of blocks on demand.
"""


class WorldLock:
    """Lets one thread at a time use a simulation, and afterwards completes the open requests that have finished."""

    def __init__(self) -> None:
        self._lock = threading.RLock()
        self._callbacks: dict[Pending[Response], Callable[[Pending[Response]], None]] = {}

    def run(self, action: Callable[[], T]) -> T:
        """Call `action` while holding the lock and return its result.

        Then run the callbacks of all requests that have finished.
        """
        with self._lock:
            try:
                return action()
            finally:
                for pending in [pending for pending in self._callbacks if pending.done]:
                    self._callbacks.pop(pending)(pending)

    def serve(
        self, host: Host, request: Request, answered: Callable[[Pending[Response]], None], *, waits: bool
    ) -> Pending[Response]:
        """Forward an HTTP request to a simulated host and return the pending call. Raises HostDownError if the host is
        not running.

        answered: called with the pending call when it has finished.
        waits: the request is a long poll, so do not run the simulation for it.
        """

        def begin() -> Pending[Response]:
            pending = host.api.forward(request)
            self._callbacks[pending] = answered
            if not waits and not host.is_paused:
                host.api.run_for(lambda: pending.done, ANSWER_S)
            return pending

        return self.run(begin)

    def cancel(self, pending: Pending[Response]) -> None:
        """Cancel a pending request whose client has disconnected."""
        with self._lock:
            self._callbacks.pop(pending, None)
            pending.cancel()
