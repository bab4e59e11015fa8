"""More knowledge from fewer runs: values that are compared seed by seed, and as many seeds as a precision needs."""

from __future__ import annotations

from collections.abc import Sequence
from math import ceil, inf

from pychain.base.errors import ConfigError
from pychain.sim.play import values
from pychain.sim.sweep.choice import Choice, choose
from pychain.sim.sweep.summary import Sweep

FIRST_SEEDS = 10
"""Fewer say little of how far figures scatter."""
MAX_GROWTH = 4
"""The scatter of a few runs is uncertain itself, so a round has at most this many times the runs before it."""
RESERVE = 1.1


def choose_against(
    scenario: str, grid: dict[str, list[str]], against: str | None, references: Sequence[str]
) -> tuple[Choice, str | None]:
    """The runs to play, and the parameter whose first value the others are compared with."""
    if against is None:
        return choose(scenario, grid, references), None
    name, equals, value = against.partition("=")
    if not equals or not name:
        raise ConfigError(f"--against needs KEY=VALUE, not '{against}'")
    others = [each for each in grid.get(name, []) if each != value]
    choice = choose(scenario, {**grid, name: [value, *others]}, references)
    if others:
        return choice, name
    usual = values(choice.scenario.parameters()).get(name)
    if values(choice.scenario.read(choice.given, choice.plugins)).get(name) == usual:
        raise ConfigError(f"--against {against} is the usual value: name others with --set {name}=...")
    return choice._replace(grid={**choice.grid, name: [*choice.grid[name], str(usual)]}), name


def widest(result: Sweep, figure: str) -> float:
    """The largest margin of a figure, or of its differences where rows are compared."""
    compared = [row for row in result.rows if row.difference]
    measures = [row.narrowest(figure) for row in compared or result.rows]
    return max([inf if measure is None or measure.margin is None else measure.margin for measure in measures])


def needed(seeds: int, margin: float, wanted: float) -> int:
    """How many seeds give this margin, after some gave another."""
    if margin <= wanted:
        return seeds
    return max(seeds + 1, ceil(min(RESERVE * (margin / wanted) ** 2, MAX_GROWTH) * seeds))
