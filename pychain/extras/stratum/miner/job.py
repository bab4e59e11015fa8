"""Adapts the jobs of a Stratum server to the interface of the search threads."""

import threading
import time
from collections.abc import Callable, Iterator

from pychain import native
from pychain.base.time import NS
from pychain.extras.stratum.client import Assignment, Share
from pychain.mining.versions import rolled_versions

STOP_POLL_S = 0.1
"""How often a thread that waits to submit a share checks whether its job was stopped."""


class PoolJob:
    """One Stratum job for the search threads. Each unit of work uses the next extranonce2.

    numbers: the connection's extranonce2 counter. Jobs share it, so no header is searched twice if a job is repeated.
    room: acquired for each share, so that the threads wait while too many shares are unanswered.
    found: called with each share, on the thread that found it.
    expired: set once the job's shares are worthless. A job shares this flag with the jobs that refresh it.
    """

    def __init__(
        self,
        assignment: Assignment,
        numbers: Iterator[int],
        room: threading.Semaphore,
        found: Callable[[Share], None],
        expired: native.StopFlag,
    ) -> None:
        self.assignment = assignment
        self.target = assignment.target
        self.versions = rolled_versions(assignment.job.version, assignment.version_mask, native.MAX_VERSIONS)
        self.stop = native.StopFlag()
        self.expired = expired
        self._extranonce2_counter = numbers
        self._share_permits = room
        self._found = found
        self._begun_ns = time.monotonic_ns()

    def is_refreshed_by(self, later: Assignment) -> bool:
        """Returns True if the server still accepts this job's shares after it has sent the `later` one."""
        own = self.assignment
        return (
            not (self.expired.is_set() or later.job.clean)
            and later.job.prev_hash == own.job.prev_hash
            and (later.extranonce1, later.extranonce2_bytes) == (own.extranonce1, own.extranonce2_bytes)
            and later.version_mask == own.version_mask
        )

    def work(self) -> ExtranonceWork:
        """Returns a new unit of work with the next extranonce2."""
        size = self.assignment.extranonce2_bytes
        # The counter wraps around, because the server fixes the size of extranonce2.
        return ExtranonceWork(self, (next(self._extranonce2_counter) % (1 << 8 * size)).to_bytes(size, "big"))

    def time(self) -> int:
        """Returns the timestamp for a header: the job's time plus the seconds since the job arrived."""
        return (self.assignment.job.time + (time.monotonic_ns() - self._begun_ns) // NS) % 2**32

    def submit_share(self, share: Share) -> None:
        """Pass a share to the `found` callback, blocking while too many shares await the server's response.

        The share is dropped if the job has expired, or stops during that wait. A block ends the job.
        """
        while not self._share_permits.acquire(timeout=STOP_POLL_S):
            if self.stop.is_set():
                return
        if self.expired.is_set():
            self._share_permits.release()
            return
        # After a block the server sends a new job, so further work on this one would be wasted.
        if share.is_block:
            self.expired.set()
            self.stop.set()
        self._found(share)


class ExtranonceWork:
    """A unit of work: the headers that share one extranonce2, and so one Merkle root."""

    def __init__(self, job: PoolJob, extranonce2: bytes) -> None:
        self._pool_job = job
        self._extranonce2 = extranonce2
        assignment = job.assignment
        self._merkle_root = assignment.job.merkle_root(assignment.extranonce1 + extranonce2)
        self._time = 0

    def header(self) -> bytes:
        """Returns the header to search, with a fresh timestamp."""
        self._time = self._pool_job.time()
        job = self._pool_job.assignment.job
        return job.header(self._merkle_root, job.version, self._time)

    def found(self, header: bytes, nonce: int, version: int) -> None:
        """Turn a solution for the last header into a share, check whether it is also a block, and submit it."""
        assignment = self._pool_job.assignment
        solved = assignment.job.header(self._merkle_root, version, self._time, nonce)
        value = int.from_bytes(native.header_hash(solved), "little")
        is_block = value <= assignment.block_target
        self._pool_job.submit_share(Share(assignment, self._extranonce2, self._time, nonce, version, is_block))
