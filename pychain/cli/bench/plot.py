"""Plots benchmark results with matplotlib: bars on a logarithmic scale, one panel per unit."""

from __future__ import annotations

import re
from itertools import groupby
from pathlib import Path

from matplotlib.axes import Axes
from matplotlib.figure import Figure
from matplotlib.patches import Patch
from matplotlib.ticker import FuncFormatter, NullLocator

from pychain.cli.bench import labels
from pychain.cli.bench.labels import format_si
from pychain.cli.bench.rows import Row
from pychain.cli.picture import save

WIDTH_IN, LINE_IN, MARGIN_IN = 8.5, 0.24, 0.5
COLOURS = {labels.C_CORE: "#2f6db3", labels.FALLBACK: "#e08a2e", labels.OTHER: "#b4bac4"}
GRID, INK, FAINT = "#b4bac4", "#1f2430", "#6b7280"
SMALL = 8.5


def draw(path: Path, rows: list[Row], title: str) -> None:
    """Save a bar chart of the results to `path`, with one panel per unit."""
    panels = {unit: _lines(list(group)) for unit, group in groupby(rows, key=lambda row: row.unit)}
    heights = [len(lines) * LINE_IN for lines in panels.values()]
    figure = Figure(figsize=(WIDTH_IN, sum(heights) + MARGIN_IN * (2 + len(panels))), layout="constrained")
    figure.suptitle(title, fontsize=10, color=FAINT)
    grid = figure.subplots(len(panels), 1, squeeze=False, height_ratios=heights)
    for (unit, lines), axes in zip(panels.items(), grid[:, 0], strict=True):
        _draw_panel(axes, unit, lines)
    kinds = [kind for kind in COLOURS if any(labels.row_kind(row) == kind for row in rows)]
    legend = [Patch(color=COLOURS[kind], label=kind) for kind in kinds]
    figure.legend(handles=legend, loc="outside lower center", ncols=len(legend), frameon=False, fontsize=SMALL)
    save(figure, path)


def _lines(rows: list[Row]) -> list[Row | str]:
    """Returns the lines of a panel from top to bottom: each benchmark's name, followed by its rows."""
    return [line for benchmark, group in groupby(rows, key=lambda row: row.benchmark) for line in (benchmark, *group)]


def _draw_panel(axes: Axes, unit: str, lines: list[Row | str]) -> None:
    """Draw one panel: a bar with an error range for each row, and a heading for each benchmark name."""
    rows = {position: line for position, line in enumerate(lines) if isinstance(line, Row)}
    rates = [row.median for row in rows.values()]
    errors = [[row.median - row.min for row in rows.values()], [row.max - row.median for row in rows.values()]]
    colours = [COLOURS[labels.row_kind(row)] for row in rows.values()]
    axes.barh(list(rows), rates, height=0.74, color=colours, xerr=errors, error_kw={"ecolor": INK, "elinewidth": 1})
    axes.set_yticks(list(rows), [labels.row_label(row) for row in rows.values()])
    axes.set_ylabel("implementation", fontsize=SMALL, color=FAINT)
    axes.set_ylim(len(lines) - 0.4, -0.6)
    axes.set_xscale("log")
    axes.set_xlim(min(rates) / 2, max(rates) * 40)  # room for the label behind the longest bar
    axes.set_xlabel(
        f"{unit.removesuffix('/s')} per second (logarithmic scale; higher is faster)", fontsize=SMALL, color=FAINT
    )
    axes.xaxis.set_major_formatter(FuncFormatter(lambda rate, _: re.sub(r"\.0+(?=\D|$)", "", format_si(rate))))
    axes.xaxis.set_minor_locator(NullLocator())
    axes.tick_params(axis="both", length=0, labelcolor=INK, labelsize=SMALL)
    axes.grid(axis="x", color=GRID, linewidth=0.5, alpha=0.6)
    axes.set_axisbelow(True)
    axes.spines[:].set_visible(False)
    for position, row in rows.items():
        text = format_si(row.median)
        if labels.row_kind(row) == labels.C_CORE:
            text += f", {labels.format_factor(labels.speedup(row, list(rows.values())))}x the fallback"
        axes.annotate(
            text, (row.max, position), (6, 0), textcoords="offset points", va="center", fontsize=SMALL, color=INK
        )
    heading = {"transform": axes.get_yaxis_transform(), "va": "center", "weight": "bold", "fontsize": 9.5, "color": INK}
    for position, line in enumerate(lines):
        if not isinstance(line, Row):
            axes.text(0, position, labels.benchmark_label(line).replace("\n", " "), heading)
