"""Cleanups that always finish, because the process and its event loop may outlive a node."""

from __future__ import annotations

import asyncio
import threading
from collections.abc import Awaitable, Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import AsyncExitStack
from functools import partial
from typing import ParamSpec, TypeVar

P = ParamSpec("P")
T = TypeVar("T")


async def finish_despite_cancel(step: Callable[[], Awaitable[object]]) -> None:
    """Run `step` to its end, and start it again if this task is cancelled. The cancellation is raised afterwards."""
    task = asyncio.current_task()
    assert task is not None
    cancelled = None
    while True:
        requests = task.cancelling()
        try:
            await step()
            break
        except asyncio.CancelledError as error:
            # Without a new request, the error is either one that was pending or the step's own, which would repeat.
            if task.cancelling() == requests and cancelled is not None:
                raise
            cancelled = error
    if cancelled is not None:
        raise cancelled


class CleanupStack(AsyncExitStack):
    """An exit stack whose asynchronous callbacks finish even if the task is cancelled. They must be repeatable.

    `asyncio.shield` would not be enough, because `asyncio.run` cancels every task when it ends.
    """

    def push_async_callback(
        self, callback: Callable[P, Awaitable[T]], /, *args: P.args, **kwds: P.kwargs
    ) -> Callable[P, Awaitable[T]]:
        super().push_async_callback(finish_despite_cancel, partial(callback, *args, **kwds))
        return callback


async def join_pools(*pools: ThreadPoolExecutor) -> None:
    """Shut down the pools in order, and wait until their threads have ended, even if this task is cancelled.

    The wait has a thread of its own, because a thread of the loop's default executor would stay.
    """
    loop = asyncio.get_running_loop()
    is_done = asyncio.Event()

    def join() -> None:
        for pool in pools:
            pool.shutdown()
        loop.call_soon_threadsafe(is_done.set)

    thread = threading.Thread(target=join, name="join")
    try:
        thread.start()
    except RuntimeError:  # the thread limit is reached, so the loop has to wait
        join()
        return
    try:
        await finish_despite_cancel(is_done.wait)
    finally:
        thread.join()
