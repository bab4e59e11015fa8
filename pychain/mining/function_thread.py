"""The nonce search with a user's function, in place of the C core's kernels."""

import time
from collections.abc import Callable
from typing import Protocol

from pychain import native
from pychain.mining.threads import NONCES, Job, SearchThreads


class SearchFunction(Protocol):
    """A search that cannot be stopped within a call, and that does not roll versions."""

    @property
    def name(self) -> str:
        """The name by which the user knows the function."""
        ...

    @property
    def call_nonces(self) -> int:
        """The number of nonces that each call searches."""
        ...

    def search(self, header: bytes, target: int, start: int, abandon: native.StopFlag) -> tuple[int | None, int]:
        """Search `call_nonces` nonces. Returns a nonce that meets the target, or None, and the number of nonces tried.

        abandon: once this flag is set, the method soon returns without a result. It must not be called again then.
        """
        ...


class FunctionThread(SearchThreads):
    """One mining thread that calls a search function. The function decides how many cores or devices it uses."""

    def __init__(self, function: SearchFunction, fail: Callable[[BaseException], None]) -> None:
        super().__init__(1, fail)
        self._function = function
        self._abandon = native.StopFlag()

    def close(self) -> None:
        """End the thread, without waiting for the result of a running call."""
        self.stop()
        self._abandon.set()
        super().close()

    def _scan(self, job: Job, slice_nonces: int) -> int:
        """Search one new unit of work, until its nonces run out or the job is stopped. The slice size is not used."""
        work, count = job.work(), self._function.call_nonces
        # The rest of a range is skipped after a solution, because the function may have searched it already.
        for start in range(0, NONCES - count + 1, count):
            if job.stop.is_set():
                break
            header = work.header()
            nonce, hashes = self._function.search(header, job.target, start, self._abandon)
            self._meter.add(hashes, time.monotonic_ns())
            if nonce is not None:
                work.found(header, nonce, int.from_bytes(header[:4], "little"))
        return slice_nonces
