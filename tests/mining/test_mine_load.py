"""Tests of limiting the CPU load of mining threads."""

from __future__ import annotations

import threading
import time

import pytest

from pychain import native
from pychain.mining.threads import SearchThreads


class UnsolvableJob:
    """A job without a solution. At each slice it records the thread's CPU time and the elapsed time."""

    target = 1
    versions = (1,)

    def __init__(self) -> None:
        self.stop = native.StopFlag()
        self.slices: list[tuple[float, float]] = []
        self.used_enough_cpu = threading.Event()

    def work(self) -> UnsolvableJob:
        return self

    def header(self) -> bytes:
        self.slices.append((time.thread_time(), time.monotonic()))
        if self.slices[-1][0] - self.slices[0][0] > 0.1:
            self.used_enough_cpu.set()
        return bytes(80)

    def found(self, header: bytes, nonce: int, version: int) -> None:
        raise AssertionError("no hash is below 2")


def test_thread_uses_no_more_than_its_share_of_a_core(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("pychain.mining.threads.lower_priority", lambda: None)  # it would starve on a busy machine
    job, failures = UnsolvableJob(), list[BaseException]()
    threads = SearchThreads(1, failures.append)
    threads.start(job, 0.1)  # a tenth of a core
    try:
        assert job.used_enough_cpu.wait(120)
    finally:
        threads.close()
    (first_cpu, first), (last_cpu, last) = job.slices[0], job.slices[-1]
    # A busy machine can only lower this share.
    assert (last_cpu - first_cpu) / (last - first) <= 0.15
    assert failures == []
