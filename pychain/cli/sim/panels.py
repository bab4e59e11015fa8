"""The plot panels that show series: propagation, reorganisations, difficulty, traffic and the fork tree.

This module must not import matplotlib, because the commands import it to list the panels in their help.
"""

from __future__ import annotations

import statistics
from collections.abc import Callable, Mapping, Sequence
from types import MappingProxyType
from typing import TYPE_CHECKING, NamedTuple

from pychain.sim.series import Found, Series
from pychain.sim.sweep.summary import margin

if TYPE_CHECKING:
    from matplotlib.axes import Axes

BAND = 0.2
"""The opacity of a confidence interval."""
MAX_LABELLED = 8
LEGEND_SIZE = 8.5


class Line(NamedTuple):
    """One line in a panel: the runs that have the same parameter values."""

    label: str
    runs: Sequence[Series]


class Panel(NamedTuple):
    """A panel that is drawn from series instead of from a single metric."""

    about: str
    draw: Callable[[Axes, Sequence[Line]], None]


class Band(NamedTuple):
    """Means over several runs, and the margins of their 95 % confidence intervals."""

    means: list[float]
    margins: list[float]


def band(columns: Sequence[Sequence[float]]) -> Band:
    """Returns the mean and confidence margin at each index of several runs' values, up to the shortest run's length."""
    samples = list(zip(*columns, strict=False))
    return Band([statistics.fmean(sample) for sample in samples], [margin(sample) or 0 for sample in samples])


def _plot_propagation(axes: Axes, lines: Sequence[Line]) -> None:
    """Plot the share of nodes that have a block against the time since it was found."""
    for label, runs in lines:
        means, margins = band([run.spread_ms for run in runs if run.spread_ms])
        percent = range(len(means))
        (drawn,) = axes.plot(means, percent, label=label, lw=1)
        low, high = _band_edges(means, margins)
        axes.fill_betweenx(percent, low, high, color=drawn.get_color(), alpha=BAND, lw=0)
    axes.set(xlabel="ms since a block was found", ylabel="% of nodes reached", xlim=(0, None))
    _add_legend(axes, lines)


def _plot_reorganisations(axes: Axes, lines: Sequence[Line]) -> None:
    """Plot the mean number of reorganisations per run for each depth."""
    deepest = max([len(run.depths) for _, runs in lines for run in runs], default=0)
    for index, (label, runs) in enumerate(lines):
        padded = [[*run.depths, *[0] * (deepest - len(run.depths))] for run in runs]
        means, margins = band(padded)
        # The bars of one depth stand side by side, centred on that depth.
        width = 0.8 / len(lines)
        depths = [depth + width * (index - (len(lines) - 1) / 2) for depth in range(1, deepest + 1)]
        axes.bar(depths, means, width, yerr=margins, label=label, error_kw={"lw": 0.8})
    axes.set(xlabel="depth in blocks", ylabel="reorganisations per run", xticks=range(1, min(deepest, 20) + 1))
    _add_legend(axes, lines)


def _plot_difficulty(axes: Axes, lines: Sequence[Line]) -> None:
    """Plot the mean difficulty of the final chain against the height."""
    for label, runs in lines:
        columns = [[block.difficulty for block in _blocks_by_height(run) if not block.stale] for run in runs]
        _plot_with_band(axes, label, range(1, 1 + min(map(len, columns), default=0)), band(columns))
    axes.set(xlabel="height", ylabel="difficulty, hashes", ylim=(0, None))
    _add_legend(axes, lines)


def _plot_traffic(axes: Axes, lines: Sequence[Line]) -> None:
    """Plot the mean traffic that a host sends, in kB/s, against virtual time."""
    for label, runs in lines:
        # Runs may have sampled at different intervals, so all are resampled to the longest interval.
        span_s = max([run.span_s for run in runs], default=1)
        columns = [_resample_traffic(run, span_s) for run in runs]
        means, margins = band(columns)
        times = [index * span_s for index in range(len(means))]
        _plot_with_band(axes, label, times, Band([each / 1000 for each in means], [each / 1000 for each in margins]))
    axes.set(xlabel="virtual seconds", ylabel="kB/s sent per host", ylim=(0, None))
    _add_legend(axes, lines)


def _plot_forks(axes: Axes, lines: Sequence[Line]) -> None:
    """Plot the block tree of the first run, with the final chain on one line and stale branches above it."""
    blocks = {block.hash: block for block in _blocks_by_height(lines[0].runs[0])}
    lanes: dict[str, int] = {}
    taken: dict[tuple[int, int], None] = {}
    for block in blocks.values():
        # A lane is a row of the plot. A stale block stays in its parent's lane, or moves up to the next free one.
        lane = max(1, lanes.get(block.parent, 0)) if block.stale else 0
        while (block.height, lane) in taken:
            lane += 1
        lanes[block.hash] = lane
        taken[block.height, lane] = None
        if block.parent in blocks:
            heights, between = (blocks[block.parent].height, block.height), (lanes[block.parent], lane)
            axes.plot(heights, between, color="#9ca3af", lw=0.8, zorder=1)
    for stale, color, label in ((False, "#2563eb", "in the chain"), (True, "#dc2626", "stale")):
        shown = [block for block in blocks.values() if block.stale == stale]
        coordinates = [block.height for block in shown], [lanes[block.hash] for block in shown]
        axes.scatter(*coordinates, s=9, color=color, label=label, zorder=2)
    axes.set(xlabel="height", ylabel="branch", yticks=range(max(lanes.values(), default=0) + 1))
    axes.legend(fontsize=LEGEND_SIZE, frameon=False)


SERIES_PANELS: Mapping[str, Panel] = MappingProxyType(
    {
        "propagation": Panel("share of nodes that a block reaches over time", _plot_propagation),
        "reorganisations": Panel("number of reorganisations by depth", _plot_reorganisations),
        "difficulty": Panel("by height", _plot_difficulty),
        "traffic": Panel("over time", _plot_traffic),
        "forks": Panel("the tree of blocks of the first run", _plot_forks),
    }
)


def _blocks_by_height(run: Series) -> list[Found]:
    """Returns a run's blocks sorted by height, so that parents come before their children."""
    return sorted(run.blocks, key=lambda block: (block.height, block.time_s))


def _resample_traffic(run: Series, span_s: float) -> list[float]:
    """Resample a run's traffic to intervals of `span_s`, which is a power-of-two multiple of the run's own interval."""
    several = round(span_s / run.span_s)
    return [sum(run.traffic[start : start + several]) / several for start in range(0, len(run.traffic), several)]


def _plot_with_band(axes: Axes, label: str, x_values: Sequence[float], values: Band) -> None:
    """Plot a line of means with a shaded confidence band."""
    (drawn,) = axes.plot(x_values, values.means, label=label, lw=1)
    low, high = _band_edges(*values)
    axes.fill_between(x_values, low, high, color=drawn.get_color(), alpha=BAND, lw=0)


def _band_edges(means: Sequence[float], margins: Sequence[float]) -> tuple[list[float], list[float]]:
    """Returns the lower and the upper edge of a confidence band."""
    pairs = list(zip(means, margins, strict=True))
    return [mean - half for mean, half in pairs], [mean + half for mean, half in pairs]


def _add_legend(axes: Axes, lines: Sequence[Line]) -> None:
    if 1 < len(lines) <= MAX_LABELLED:
        axes.legend(fontsize=LEGEND_SIZE, frameon=False)
