"""Runs a sweep on a Dask cluster, sending users' plug-in files along with the runs.

Results are comparable only if all workers have the same code as this process. That is checked before the first run, and
again in every run, because workers may join later. If a worker dies, another repeats its run. If no worker is left and
none joins, the sweep fails.
"""

from __future__ import annotations

import logging
import re
import time
from collections.abc import Callable, Mapping, Sequence
from concurrent.futures import CancelledError
from threading import Lock
from typing import TYPE_CHECKING

from pychain.base.errors import ConfigError, PychainError
from pychain.sim.play import Report
from pychain.sim.registries import REGISTRIES
from pychain.sim.sweep.results import RunFailedError
from pychain.sim.sweep.sources import Code, own_code
from pychain.sim.sweep.sweeps import Cell, Outcome, run_cell
from pychain.system.plugins import Source, reload_plugin, source_of
from pychain.system.sleeping import sleep_blocking

if TYPE_CHECKING:
    from distributed import Client, as_completed

CONNECT_S = 10
"""Time for the scheduler to answer, and for a worker to join a cluster that has none."""
_LOADING = Lock()
"""Ensures that a user's file is executed once, even on a worker with several threads."""
CHECK_S = 1.0
"""A worker checks this often whether its run is still wanted, and a sweep whether the cluster still has workers."""
_POLL_S = 0.02


class OtherCodeError(PychainError):
    """A worker has different pychain code than the process that sent it a run."""


class _RunCancelledError(BaseException):
    """The run was cancelled. This is not an Exception, because `play` would report that as a failure of the run."""


def check_scheduler(scheduler: str) -> None:
    """Raises ConfigError if `scheduler` is not a valid scheduler address, or if Dask is not installed."""
    if re.fullmatch(r"(tcp|tls)://[^/\s]+:\d+", scheduler) is None:
        raise ConfigError(f"--scheduler needs tcp://HOST:PORT, not '{scheduler}'")
    try:
        import distributed  # noqa: F401
    except ImportError as error:
        raise ConfigError(f"--scheduler needs Dask (pip install 'pychain-node[sim]'): {error}") from None


def run_on_cluster(scheduler: str, cells: Sequence[Cell], done: Callable[[Report], None]) -> list[Outcome]:
    """Run all cells on a Dask cluster, and return their outcomes in the order of the cells.

    `done` is called with each report as it arrives. Raises RunFailedError if the cluster is unreachable or unusable.
    """
    from distributed import Client

    logging.disable()  # Dask logs what it also raises, and the exception is reported in one line
    try:
        with Client(scheduler, timeout=CONNECT_S, set_as_default=False) as client:
            _check_workers(client, scheduler)
            return _run_all(client, cells, done)
    except (CancelledError, OSError) as error:
        raise RunFailedError(f"no Dask scheduler answers at {scheduler}: {error}") from None
    finally:
        logging.disable(logging.NOTSET)


def _run_all(client: Client, cells: Sequence[Cell], done: Callable[[Report], None]) -> list[Outcome]:
    """Submit all cells and collect their outcomes in order. Unfinished runs are cancelled on an error."""
    from distributed import as_completed
    from distributed.scheduler import KilledWorker

    # All cells of a sweep have the same plug-ins, so the first cell names all files.
    sources = {origin.file: source_of(origin) for cell in cells[:1] for origin in cell.plugins}
    futures = client.map(run_on_worker, cells, sources=sources, code=own_code(), pure=False)
    waited = {future.key: (index, future) for index, future in enumerate(futures)}
    results = as_completed(futures, loop=client.loop)
    del futures  # workers keep results while their futures exist, and recompute them if a worker dies
    finished: dict[int, Outcome] = {}
    try:
        while waited:
            if not _wait_for_result(client, results):
                raise RunFailedError(
                    f"the last worker of the Dask cluster has died after {len(finished)} of {len(cells)} runs, and no "
                    f"other joined within {CONNECT_S} s: start a worker and run the sweep again"
                )
            future = next(results)
            index, _ = waited.pop(future.key)
            outcome = finished[index] = future.result()
            done(outcome.report)
    except KilledWorker as error:
        raise RunFailedError(f"several workers died in one run, perhaps for lack of memory: {error}") from None
    finally:
        client.cancel([future for _, future in waited.values()])
    return [finished[index] for index in range(len(cells))]


def _wait_for_result(client: Client, results: as_completed) -> bool:
    """Wait until a run has ended. Returns False if the cluster has lost all its workers, because Dask would wait for
    ever."""
    check_at = time.monotonic() + CHECK_S
    while not results.has_ready():
        sleep_blocking(_POLL_S)
        if time.monotonic() >= check_at:
            if not _wait_for_worker(client):
                return False
            check_at = time.monotonic() + CHECK_S
    return True


def _wait_for_worker(client: Client) -> bool:
    """Returns True as soon as the cluster has a worker, and False if none joins in time."""
    try:
        client.wait_for_workers(1, timeout=CONNECT_S)
    except TimeoutError:
        return False
    return True


def _check_workers(client: Client, scheduler: str) -> None:
    """Raises RunFailedError if the cluster has no workers, or if a worker has different code than this process."""
    if not _wait_for_worker(client):
        raise RunFailedError(f"the Dask cluster at {scheduler} has no workers")
    mine = own_code()
    for worker, code in sorted(client.run(own_code, on_error="return").items()):
        if code != mine:
            found = str(code) if isinstance(code, Code) else f"no pychain that supports sweeps ({code})"
            raise RunFailedError(f"worker {worker} has {found}, not {mine}: install the same on all machines")


def run_on_worker(cell: Cell, sources: Mapping[str, Source], code: Code) -> Outcome:
    """Run one cell on a Dask worker, and abort if its task is cancelled.

    sources: the contents of the user's plug-in files, by file name.
    code: the pychain version and source digest of the process that sent the cell.

    Raises OtherCodeError if this worker has other code.
    """
    from distributed import get_worker
    from distributed.worker import thread_state

    if code != own_code():
        raise OtherCodeError(f"a worker has {own_code()}, not {code}: install the same on all machines")
    with _LOADING:
        for origin in cell.plugins:
            reload_plugin(origin, *REGISTRIES, given=sources[origin.file])
    tasks, key = get_worker().state.tasks, thread_state.key
    checked_at = time.monotonic()

    # Dask cannot interrupt a running task, so the progress callback checks whether the task is still wanted.
    def progress(now_ns: int, events: int, height: int, goal: int) -> None:
        nonlocal checked_at
        if time.monotonic() >= checked_at + CHECK_S:
            checked_at = time.monotonic()
            if key not in tasks or tasks[key].state != "executing":
                raise _RunCancelledError

    return run_cell(cell, sources, progress)
