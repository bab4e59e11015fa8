"""Cleanups that always finish, because the process and its event loop may outlive a node.

Three things can disturb a cleanup. A cancellation arrives at an `await`, and anyio repeats it in every turn of the
loop. An interrupt, which is KeyboardInterrupt or SystemExit from a signal handler, arrives anywhere. And the loop may
be closed, so that nothing can wait any more.
"""

import asyncio
import os
import threading
from collections.abc import Awaitable, Callable
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import AbstractContextManager, AsyncExitStack, suppress
from functools import partial
from typing import Any, Literal, NamedTuple

from pychain.base.log import get_logger
from pychain.base.shortage import is_shortage
from pychain.system.interrupts import INTERRUPTS
from pychain.system.thread_lock import Lock

_log = get_logger(__name__)

MAX_ATTEMPTS = 3
"""How often an interrupted cleanup is started. The limit is for a cleanup that raises the interrupt itself."""


def describe_interrupt(error: BaseException) -> str:
    """Returns the fault of a node that an interrupt has stopped."""
    return f"{type(error).__name__} has interrupted the node, so it has stopped at its last commit; open it again"


async def finish_despite_cancel(step: Callable[[], Awaitable[object]]) -> None:
    """Run `step` to its end, and start it again if this task is cancelled. The cancellation is raised afterwards.

    `step` must not wait once its work is done, or a repeated cancellation would never let it end.
    """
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


class _Cleanup(NamedTuple):
    run: Callable[[], Any]
    is_async: bool


class CleanupStack(AsyncExitStack):
    """An exit stack whose callbacks finish despite a cancellation or an interrupt. They must be repeatable.

    `asyncio.shield` would not be enough, because `asyncio.run` cancels every task when it ends. In a forked child no
    callback runs, because the resources belong to the parent. Only the three methods below register a cleanup.
    """

    def __init__(self) -> None:
        super().__init__()
        self._pid = os.getpid()
        self._cleanups: list[_Cleanup] = []
        """A cleanup stays here while it runs, so that `close_now` finds one that was cut short."""

    def callback[**P, T](self, callback: Callable[P, T], /, *args: P.args, **kwds: P.kwargs) -> Callable[P, T]:
        self._cleanups.append(_Cleanup(partial(callback, *args, **kwds), is_async=False))
        return callback

    def push_async_callback[**P, T](
        self, callback: Callable[P, Awaitable[T]], /, *args: P.args, **kwds: P.kwargs
    ) -> Callable[P, Awaitable[T]]:
        self._cleanups.append(_Cleanup(partial(callback, *args, **kwds), is_async=True))
        return callback

    def enter_context[T](self, cm: AbstractContextManager[T, Any]) -> T:
        entered = cm.__enter__()
        self.callback(cm.__exit__, None, None, None)
        return entered

    async def __aexit__(self, kind: object, error: BaseException | None, traceback: object) -> Literal[False]:
        """Run all cleanups, the latest first. Raises the last error, but no error replaces an interrupt."""
        raised, attempts = error, 0
        while self._cleanups and os.getpid() == self._pid:
            cleanup, attempts = self._cleanups[-1], attempts + 1
            try:
                if cleanup.is_async:
                    await finish_despite_cancel(cleanup.run)
                else:
                    cleanup.run()
            except INTERRUPTS as interrupt:
                raised = interrupt
                if attempts < MAX_ATTEMPTS:
                    continue
            except (Exception, asyncio.CancelledError) as failure:
                raised = raised if isinstance(raised, INTERRUPTS) else failure
            if cleanup not in self._cleanups:  # `close_now` has taken over, and this coroutine is being collected
                return False
            self._cleanups.remove(cleanup)
            attempts = 0
        if raised is not None and raised is not error:
            raise raised
        return False

    def close_now(self) -> list[Exception]:
        """Run the remaining cleanups that need no event loop, and drop the others. Returns their errors."""
        errors = []
        while self._cleanups and os.getpid() == self._pid:
            try:
                if not self._cleanups[-1].is_async:
                    self._cleanups[-1].run()
            except Exception as error:
                errors.append(error)
            self._cleanups.pop()
        return errors


class Pool(ThreadPoolExecutor):
    """A thread pool that runs nothing in a forked child, and still takes jobs after the main thread has ended.

    After `start`, a shortage of threads fails no job. The jobs wait for the threads that the pool already has.
    """

    def __init__(self, threads: int | None, name: str) -> None:
        super().__init__(threads, name)
        self._shutdown_lock = Lock()  # type: ignore[assignment]
        """Replaces the plain lock of the base class, which an interrupt in `submit` could leave locked."""
        self._pid = os.getpid()
        self._max_threads = threads
        self._is_closed = False
        """True after `shutdown`. At its exit, Python shuts a pool down without that method."""
        self.is_inline = False
        """True once Python has ended the threads of all pools. A job then runs in the thread that submits it."""
        self._unassigned = 0
        """The number of jobs for which the base class has neither started a thread nor counted an idle one as busy."""
        self._warned_at_threads = 0
        """How many threads the pool had at its last warning, so that one shortage is logged once."""
        self._queued: set[Future[Any]] = set()
        """The futures from `_enqueue` whose jobs have not begun."""

    def start(self) -> None:
        """Start the first thread. Raises RuntimeError if that fails."""
        self.submit(lambda: None)

    def shutdown(self, wait: bool = True, *, cancel_futures: bool = False) -> None:
        self._is_closed = True
        if cancel_futures:
            super().shutdown(wait=False, cancel_futures=True)  # first, so that no further job is queued or begins
            for result in self._queued.copy():
                result.cancel()
        super().shutdown(wait)

    def submit[**P, T](self, fn: Callable[P, T], /, *args: P.args, **kwargs: P.kwargs) -> Future[T]:
        if os.getpid() != self._pid:
            return Future()
        try:
            if len(self._threads) == self._max_threads:  # no thread must start, so a shortage cannot fail this job
                return super().submit(fn, *args, **kwargs)
            return self._enqueue(partial(fn, *args, **kwargs))
        except RuntimeError as error:
            if self._is_closed or "shutdown" not in str(error):
                raise
        self.is_inline = True
        super().shutdown()  # waits for the queued jobs, which must come first
        result: Future[T] = Future()
        try:
            result.set_result(fn(*args, **kwargs))
        except Exception as error:
            result.set_exception(error)
        return result

    def _enqueue[T](self, job: Callable[[], T]) -> Future[T]:
        """Queue a job with a future of our own.

        If no thread can start, the base class queues the job, but raises instead of returning its future. We handle
        that here and not in one of its hooks, because those run under a lock that `os.fork` and all other pools need.
        """
        # A thread counts as idle once more after each unassigned job, which would keep the pool from growing.
        while self._unassigned > 0 and self._idle_semaphore.acquire(blocking=False):
            self._unassigned -= 1
        result: Future[T] = Future()
        self._queued.add(result)
        try:
            super().submit(self._run, job, result)
        except RuntimeError as error:
            if not (is_shortage(error) and self._threads):
                self._queued.discard(result)
                raise
            self._unassigned += 1
            if self._warned_at_threads != len(self._threads):
                self._warned_at_threads = len(self._threads)
                _log.warning(
                    "cannot create a thread, so some work takes longer. "
                    "Raise the limit on threads (`ulimit -u`, or TasksMax in systemd)."
                )
        return result

    def _run[T](self, job: Callable[[], T], result: Future[T]) -> None:
        self._queued.discard(result)
        if not result.set_running_or_notify_cancel():
            return
        try:
            value = job()
        except BaseException as error:
            result.set_exception(error)
            del result  # the error's traceback holds this frame, so they would form a cycle
        else:
            result.set_result(value)


async def join_pools(*pools: ThreadPoolExecutor) -> None:
    """Shut down the pools in order, and wait until their threads have ended, even if this task is cancelled.

    The wait has a thread of its own, because a thread of the loop's default executor would stay.
    """
    loop = asyncio.get_running_loop()
    is_done = asyncio.Event()

    def join() -> None:
        for pool in pools:
            pool.shutdown()
        with suppress(RuntimeError):  # the loop has been closed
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
