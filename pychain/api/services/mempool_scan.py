"""Caches the result of a slow computation over the whole mempool."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from typing import Generic, TypeVar

from pychain.api.backend import Backend

T = TypeVar("T")


class MempoolScan(Generic[T]):
    """Runs `scan` on demand, one run at a time.

    Its result is reused unless the mempool has changed and the result is at least `fresh_ns` old.
    """

    def __init__(self, backend: Backend, scan: Callable[[], Awaitable[T]], fresh_ns: int) -> None:
        self._backend = backend
        self._scan = scan
        self._fresh_ns = fresh_ns
        self._last: tuple[int, int, T] | None = None
        """The mempool's revision and the time (monotonic ns) at the start of the last finished scan, and its result."""
        self._is_scanning = False
        self._scan_ended = backend.signal()

    async def result(self) -> T:
        """Returns the cached result if it is fresh, or else that of a new scan. Concurrent callers share one scan."""
        asked_ns = self._backend.clock.mono_ns()
        while self._is_scanning:
            await self._scan_ended.wait()
        revision = self._backend.queries.mempool.revision
        if self._last is not None:
            last_revision, at_ns, result = self._last
            if last_revision == revision or asked_ns - at_ns < self._fresh_ns:
                return result
        self._is_scanning, began_ns = True, self._backend.clock.mono_ns()
        self._scan_ended.clear()
        try:
            result = await self._scan()
        finally:
            self._is_scanning = False
            self._scan_ended.set()
        self._last = (revision, began_ns, result)
        return result
