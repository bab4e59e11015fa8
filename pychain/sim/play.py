"""Plays a scenario: one run from a seed and parameters to a report and the marks of its trace."""

from __future__ import annotations

import inspect
import traceback
from collections.abc import Callable, Iterable, Mapping
from functools import partial
from typing import Any, NamedTuple

from msgspec import Struct

from pychain import __version__
from pychain.base.errors import ConfigError, ImpureError
from pychain.base.registry import Origin, Plugin
from pychain.base.text import printable
from pychain.base.time import NS
from pychain.sim.checkers import DISTANCE_S
from pychain.sim.chronicle import Figures, Progress
from pychain.sim.events import Mark, Trace
from pychain.sim.host import Host
from pychain.sim.scenario import Parameters, Scenario
from pychain.sim.stage import Stage
from pychain.sim.world import World

MAX_SEED = 2**63 - 1
Value = int | float | str


class Report(Struct, kw_only=True):
    """The result of a run. failures: a line for each violation; figures: None if the run was aborted. The rest
    identifies the run and its plug-ins, and has its virtual time and a digest of its events.
    """

    scenario: str
    seed: int
    parameters: dict[str, Value]
    plugins: list[Origin]
    version: str
    failures: list[str]
    virtual_s: float
    events: int
    digest: str
    figures: Figures | None


class Run(NamedTuple):
    """A run that has ended."""

    report: Report
    marks: list[Mark]


def play(
    scenario: Scenario[Any],
    seed: int,
    given: Mapping[str, Value],
    progress: Progress = lambda now_ns, events, height, goal: None,
    plugins: Iterable[Plugin] = (),
    watch: Callable[[World], None] = lambda world: None,
    distance_s: float = DISTANCE_S,
    *,
    tell: Callable[[int, int, int], None] | None = None,
) -> Run:
    """Play a scenario to its end. Exceptions in it are not raised but reported as failures of the run. `plugins`: what
    parameters name and is neither built in nor installed. `watch` and `distance_s`: as in `Stage`. tell: the `progress`
    of version 0.1, without the events."""
    if tell is not None or not _accepts_events(progress):
        progress = partial(_tell, tell or progress)
    if not 0 <= seed <= MAX_SEED:
        raise ConfigError(f"seed {seed} is not in 0 to 2^63 - 1")
    plugins = tuple(plugins)
    parameters = scenario.read(given, plugins)
    stage = Stage(seed, progress, plugins, watch, distance_s)
    figures = None
    try:
        returned = scenario.play(stage, parameters)
        figures = returned if isinstance(returned, Figures) else None
        if figures is None or not stage.is_open:
            stage.fail("the scenario opened no world" if figures else f"the scenario returned {returned!r}, no figures")
    except ConfigError:
        raise
    except Exception as error:  # finding bugs of nodes is the simulator's purpose: report them with the seed
        if stage.is_open:
            stage.examine()  # a run gets stuck because of something: that comes first
        stage.fail(told(error))
    virtual_ns, trace = (stage.world.heap.now_ns, stage.world.trace) if stage.is_open else (0, Trace())
    return Run(
        Report(
            scenario=scenario.name,
            seed=seed,
            parameters=values(parameters),
            plugins=[plugin.origin for plugin in plugins if plugin.origin is not None],
            version=__version__,
            failures=stage.failures,
            virtual_s=round(virtual_ns / NS, 3),
            events=trace.events,
            digest=trace.hexdigest(),
            figures=figures,
        ),
        trace.marks,
    )


def _accepts_events(progress: Progress) -> bool:
    """Whether a callback accepts four arguments. Programs for version 0.1 pass one with three in its position."""
    try:
        inspect.signature(progress).bind(0, 0, 0, 0)
    except TypeError:
        return False
    except ValueError:  # some built-in functions have no signature
        pass
    return True


def _tell(tell: Callable[..., None], now_ns: int, events: int, height: int, goal: int) -> None:
    tell(now_ns, height, goal)


def values(parameters: Parameters) -> dict[str, Value]:
    """Parameters by name."""
    return {name: getattr(parameters, name) for name in parameters.names()}


def told(error: Exception) -> str:
    """An exception in one line, with the place where it was raised, and the host whose node raised it."""
    if isinstance(error, ImpureError):
        return str(error)
    frames = [*traceback.walk_tb(error.__traceback__)]
    hosts = [owner.name for frame, _ in frames if isinstance(owner := frame.f_locals.get("self"), Host)]
    who = f"{hosts[-1]}: " if hosts else ""
    frame, line = frames[-1]
    top, *folders = (frame.f_globals.get("__package__") or "").split(".")
    file = "/".join([*(folders if top == "pychain" else []), frame.f_code.co_filename.rpartition("/")[2]])
    return printable(f"{who}{type(error).__name__} in {file}:{line}: {str(error).partition(chr(10))[0]}")
