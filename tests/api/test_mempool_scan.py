"""Callers of a mempool scan share one run, and never get the result of a run that did not finish."""

from __future__ import annotations

import asyncio
from types import SimpleNamespace
from typing import Any

from pychain.api.services.mempool_scan import MempoolScan


def test_waiting_callers_share_one_new_scan_after_a_cancelled_one() -> None:
    backend: Any = SimpleNamespace(
        signal=asyncio.Event,
        clock=SimpleNamespace(mono_ns=lambda: 0),
        queries=SimpleNamespace(mempool=SimpleNamespace(revision=1)),
    )
    runs = 0

    async def scan() -> int:
        nonlocal runs
        runs += 1
        await asyncio.sleep(0)
        return runs

    async def results() -> list[int]:
        cache = MempoolScan(backend, scan, 1)
        first, *others = [asyncio.create_task(cache.result()) for _ in range(3)]
        await asyncio.sleep(0)
        first.cancel()
        return await asyncio.gather(*others)

    # The first run was cancelled, so both other callers get the result of the second.
    assert asyncio.run(results()) == [2, 2]
