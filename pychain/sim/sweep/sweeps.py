"""Sweeps: one scenario with many seeds and parameters, in several processes."""

import itertools
import math
import signal
from collections.abc import Callable, Iterator, Mapping, Sequence
from concurrent.futures import BrokenExecutor, ProcessPoolExecutor, as_completed
from contextlib import contextmanager
from multiprocessing import get_context, parent_process
from types import MappingProxyType

from msgspec import Struct

from pychain.base.errors import ConfigError
from pychain.base.registry import Origin
from pychain.sim.chronicle import Progress
from pychain.sim.play import MAX_SEED, Report, Run, Value, play, values
from pychain.sim.registries import REGISTRIES
from pychain.sim.scenarios import SCENARIOS
from pychain.sim.series import Series, SeriesRecorder
from pychain.sim.sweep.choice import Choice
from pychain.sim.sweep.results import RunFailedError, parse_assignments
from pychain.sim.world import World
from pychain.system.plugins import Source, reload_plugin
from pychain.system.processes import isolated_workers, stop_on_eof

MAX_RUNS = 100_000
"""A bound on memory, since all reports are kept until the end."""


class Cell(Struct, frozen=True):
    """One run of a sweep."""

    scenario: str
    seed: int
    parameters: dict[str, Value]
    plugins: tuple[Origin, ...]
    detailed: bool = False
    """Whether to record the run's time series."""


class Outcome(Struct, frozen=True):
    """The result of one run. `series` is None unless the cell is `detailed`."""

    report: Report
    series: Series | None = None


def parse_seeds(text: str) -> range:
    """Parse a single seed or an inclusive range `A..B`. Raises ConfigError if it is malformed, empty or too large."""
    first, dots, last = text.partition("..")
    try:
        seeds = range(int(first), int(last if dots else first) + 1)
    except ValueError:
        raise ConfigError(f"--seeds needs A..B, not '{text}'") from None
    if not seeds or seeds.start < 0:
        raise ConfigError(f"--seeds {text}: the range is empty")
    if seeds[-1] > MAX_SEED or seeds[-1] - seeds.start >= MAX_SEED:
        raise ConfigError(f"--seeds {text}: a range has fewer than 2^63 seeds, and the largest seed is 2^63 - 1")
    return seeds


def parse_grid(settings: tuple[str, ...], shorthands: Mapping[str, object]) -> dict[str, list[str]]:
    """Parse `KEY=V1,V2,...` settings and shorthand options into the list of values of each parameter."""
    return {name: listed.split(",") for name, listed in parse_assignments(settings, shorthands).items()}


def cells_of(choice: Choice, seeds: range, detailed: bool = False) -> list[Cell]:
    """Returns a cell for each combination of parameter values and each seed. Raises ConfigError above `MAX_RUNS`."""
    scenario, grid, plugins = choice
    count = len(seeds) * math.prod([len(several) for several in grid.values()])
    if count > MAX_RUNS:
        raise ConfigError(f"a sweep of {count:,} runs is too large: at most {MAX_RUNS:,} are allowed")
    all_given = [dict(zip(grid, chosen, strict=True)) for chosen in itertools.product(*grid.values())]
    parameters = [values(scenario.read(given, plugins)) for given in all_given]
    origins = tuple(plugin.origin for plugin in plugins if plugin.origin is not None)
    return [Cell(scenario.name, seed, each, origins, detailed) for each in parameters for seed in seeds]


def run_all(cells: Sequence[Cell], jobs: int, done: Callable[[Report], None]) -> list[Outcome]:
    """Run all cells in up to `jobs` local processes, and return their outcomes in the order of the cells.

    `done` is called with each report as it arrives.
    """
    if jobs == 1 or len(cells) == 1:
        outcomes = []
        for cell in cells:
            outcomes.append(run_cell(cell))
            done(outcomes[-1].report)
        return outcomes
    with worker_pool(min(jobs, len(cells))) as pool:
        with starting_workers():
            futures = [pool.submit(run_cell, cell) for cell in cells]
        for future in as_completed(futures):
            done(future.result().report)
    return [future.result() for future in futures]


@contextmanager
def worker_pool(count: int) -> Iterator[ProcessPoolExecutor]:
    """Provide a pool of worker processes that exit with this process. Submit tasks inside `starting_workers`.

    Raises RunFailedError if a worker is killed.
    """
    with ProcessPoolExecutor(count, get_context("spawn"), _begin_worker) as pool:
        try:
            yield pool
        except BrokenExecutor:
            raise RunFailedError("a worker process was killed, perhaps for lack of memory: try fewer --jobs") from None
        except BaseException:
            pool.terminate_workers()  # they ignore Ctrl-C, so this process notices it first
            raise


@contextmanager
def starting_workers() -> Iterator[None]:
    """Workers that start in this block are isolated, and delay Ctrl-C until `_begin_worker` has run."""
    signal.pthread_sigmask(signal.SIG_BLOCK, {signal.SIGINT})
    try:
        with isolated_workers():
            yield
    finally:
        signal.pthread_sigmask(signal.SIG_UNBLOCK, {signal.SIGINT})


def run_cell(
    cell: Cell, sources: Mapping[str, Source] = MappingProxyType({}), progress: Progress = lambda *now: None
) -> Outcome:
    """Run one cell in this process, and return its report and, if requested, its time series.

    sources: the contents of users' files that exist only on another machine.
    """
    recorders: list[SeriesRecorder] = []

    def watch(world: World) -> None:
        if cell.detailed:
            recorders.append(SeriesRecorder(world))

    report = play_cell(cell, watch, sources, progress).report
    return Outcome(report, recorders[0].series() if recorders else None)


def play_cell(
    cell: Cell,
    watch: Callable[[World], None],
    sources: Mapping[str, Source] = MappingProxyType({}),
    progress: Progress = lambda *now: None,
) -> Run:
    """Load a cell's plug-ins again and run its scenario. Raises ConfigError if a plug-in's file has changed."""
    plugins = [reload_plugin(origin, *REGISTRIES, given=sources.get(origin.file)) for origin in cell.plugins]
    return play(SCENARIOS.named(cell.scenario, plugins), cell.seed, cell.parameters, progress, plugins, watch)


def _begin_worker() -> None:
    """Make a worker ignore Ctrl-C, which the main process handles, and exit if the main process dies."""
    main_process = parent_process()
    assert main_process is not None
    stop_on_eof(main_process.sentinel)
    signal.signal(signal.SIGINT, signal.SIG_IGN)
    signal.pthread_sigmask(signal.SIG_UNBLOCK, {signal.SIGINT})
