"""Plots simulation results, with one panel per metric or series.

A metric is plotted against the first swept parameter. Results of several seeds are shown as a mean with its 95 %
confidence interval.
"""

from __future__ import annotations

import hashlib
from collections.abc import Callable, Mapping, Sequence
from pathlib import Path
from types import MappingProxyType

from matplotlib.axes import Axes
from matplotlib.figure import Figure
from msgspec import Struct

from pychain.cli.picture import save
from pychain.cli.sim.panels import SERIES_PANELS, Line
from pychain.sim.play import Report, Value
from pychain.sim.series import Series
from pychain.sim.sweep.results import format_value
from pychain.sim.sweep.summary import Measure, Row, Sweep

PANEL_IN = (6.4, 2.6)
FAINT = "#6b7280"
SMALL = 8.5
TINY = 6
DRAWERS: Mapping[str, Callable[[Axes, Sequence[Line]], None]] = MappingProxyType(
    {name: panel.draw for name, panel in SERIES_PANELS.items()}
)


class Drawing(Struct, frozen=True):
    """The results to plot. `series` holds the runs' series for each row of the sweep, if a panel needs them."""

    sweep: Sweep
    reports: Sequence[Report]
    series: Sequence[Sequence[Series]] = ()


def draw(path: Path, drawing: Drawing, panels: Sequence[str]) -> None:
    """Save a plot with the given panels, each of which names a metric or an entry of SERIES_PANELS."""
    sweep, rows = drawing.sweep, drawing.sweep.rows
    width, height = PANEL_IN
    figure = Figure(figsize=(width, height * len(panels)), layout="constrained")
    first, last = sweep.seeds
    seeds = f"seed {first}" if first == last else f"{rows[0].runs} seeds each, {first} to {last}"
    figure.suptitle(f"{sweep.scenario}: {seeds}", fontsize=10, color=FAINT)
    grid = figure.subplots(len(panels), 1, squeeze=False)[:, 0]
    for name, axes in zip(panels, grid, strict=True):
        if name in DRAWERS:
            labels = [
                ", ".join([f"{key} {format_value(value)}" for key, value in row.parameters.items()]) for row in rows
            ]
            DRAWERS[name](axes, [Line(*each) for each in zip(labels, drawing.series, strict=True)])
        else:
            _plot_metric(axes, name, rows)
        _style(axes)
    source = _describe_source(drawing)
    # The last word of the source text is the digest of all runs.
    figure.supxlabel(f"pychain {drawing.reports[0].version}, runs {source.rpartition(' ')[2][:16]}", fontsize=TINY)
    save(figure, path, f"{sweep.scenario}: {seeds}", source)


def _describe_source(drawing: Drawing) -> str:
    """Returns the text that identifies a plot's source: version, parameters, plugins and a digest of all runs."""
    report = drawing.reports[0]
    swept = drawing.sweep.rows[0].parameters
    settings = [f"{name}={value}" for name, value in report.parameters.items() if name not in swept]
    for name in swept:
        values = dict.fromkeys([str(row.parameters[name]) for row in drawing.sweep.rows])
        settings.append(f"{name}={','.join(values)}")
    files = [f"{origin}#{origin.digest}" for origin in report.plugins]
    digest = hashlib.sha256("".join([each.digest for each in drawing.reports]).encode()).hexdigest()
    return " ".join([f"pychain {report.version} {report.scenario}", *settings, *files, digest])


def _plot_metric(axes: Axes, name: str, rows: Sequence[Row]) -> None:
    """Plot a metric against the first swept parameter, with one line per combination of the other parameters."""
    lines: dict[str, list[Row]] = {}
    for row in rows:
        rest = list(row.parameters.items())[1:]
        lines.setdefault(", ".join([f"{key} {format_value(value)}" for key, value in rest]), []).append(row)
    for label, line in lines.items():
        drawn = [row for row in line if name in row.figures]
        measures: list[Measure] = [row.figures[name] for row in drawn]
        x_values = [_x_value(row) for row in drawn]
        # Names have no order, so their points are not joined by a line.
        joined = "none" if any(isinstance(value, str) for value in x_values) else "-"
        means, bars = [each.mean for each in measures], [each.margin or 0 for each in measures]
        axes.errorbar(x_values, means, yerr=bars, label=label, marker="o", ms=4, ls=joined, lw=1, capsize=2)
    axes.set_xlabel(next(iter(rows[0].parameters), ""))
    axes.set_ylabel(name.replace("_", " "))
    if len(lines) > 1:
        axes.legend(fontsize=SMALL, frameon=False)


def _style(axes: Axes) -> None:
    axes.xaxis.label.set(fontsize=SMALL, color=FAINT)
    axes.yaxis.label.set(fontsize=SMALL)
    axes.tick_params(labelsize=SMALL)
    axes.grid(linewidth=0.5, alpha=0.5)
    axes.spines[["top", "right"]].set_visible(False)


def _x_value(row: Row) -> Value:
    """Returns a row's position on the horizontal axis, which is the value of its first parameter."""
    return next(iter(row.parameters.values()), "")
