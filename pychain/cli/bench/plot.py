"""Plots benchmark results with matplotlib: one kernel, the user's miners and Python, as bars on a linear scale."""

import re
import textwrap
from collections.abc import Iterable, Sequence
from itertools import groupby
from pathlib import Path

from matplotlib.axes import Axes
from matplotlib.figure import Figure
from matplotlib.ticker import FuncFormatter

from pychain.cli.bench import labels
from pychain.cli.bench.labels import format_si
from pychain.cli.bench.reliability import Result, choose_rows
from pychain.cli.bench.rows import Row
from pychain.cli.picture import default_style, save

WIDTH_IN, LINE_IN, MARGIN_IN = 9.0, 0.27, 0.5
COLOURS = {labels.C_CORE: "#2f6db3", labels.MINER: "#3f9a5c", labels.FALLBACK: "#e08a2e", labels.OTHER: "#b4bac4"}
GRID, INK, FAINT = "#b4bac4", "#1f2430", "#6b7280"
SMALL = 8.5
LINE_CHARACTERS = 100
LABEL_CHARACTERS, CHARACTER_IN = 30, 0.07
"""A longer label, such as a miner's path, widens the picture, so that the bars keep their room."""


@default_style()
def draw(path: Path, rows: list[Row], results: Sequence[Result], notes: Sequence[str]) -> None:
    """Save a bar chart to `path`, with the sentences of the results above it, and the notes below it."""
    suites = groupby(choose_rows(rows, results), key=lambda row: (row.benchmark.partition(",")[0], row.unit))
    panels = [(unit, _lines(list(group))) for (_, unit), group in suites]
    headlines = _wrap(dict.fromkeys(result.text for result in reversed(results)))
    footnotes = _wrap(notes)
    heights = [len(lines) * LINE_IN for _, lines in panels]
    text_in = LINE_IN * (len(headlines) + len(footnotes))
    width_in = WIDTH_IN + CHARACTER_IN * max(0, *(len(labels.row_label(row)) - LABEL_CHARACTERS for row in rows))
    figure = Figure(figsize=(width_in, sum(heights) + text_in + MARGIN_IN * len(panels)), layout="constrained")
    figure.suptitle("\n".join(headlines), fontsize=10, weight="bold", color=INK, linespacing=1.5)
    figure.supxlabel("\n".join(footnotes), fontsize=SMALL, color=FAINT)
    grid = figure.subplots(len(panels), 1, squeeze=False, height_ratios=heights)
    for (unit, lines), axes in zip(panels, grid[:, 0], strict=True):
        _draw_panel(axes, unit, lines)
    save(figure, path)


def _wrap(sentences: Iterable[str]) -> list[str]:
    return [line for each in sentences for line in textwrap.wrap(each, LINE_CHARACTERS, break_on_hyphens=False)]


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
    axes.set_xlim(0, max(row.max for row in rows.values()) * 1.35)  # room for the label behind the longest bar
    axes.set_xlabel(f"{unit.removesuffix('/s')} per second (higher is faster)", fontsize=SMALL, color=FAINT)
    axes.xaxis.set_major_formatter(FuncFormatter(lambda rate, _: re.sub(r"\.0+(?=\D|$)", "", format_si(rate))))
    axes.tick_params(axis="both", length=0, labelcolor=INK, labelsize=SMALL)
    axes.grid(axis="x", color=GRID, linewidth=0.5, alpha=0.6)
    axes.set_axisbelow(True)
    axes.spines[:].set_visible(False)
    for position, row in rows.items():
        text = format_si(row.median)
        if labels.row_kind(row) in (labels.C_CORE, labels.MINER):
            text += f", {labels.format_factor(labels.speedup(row, list(rows.values())))}x Python"
        axes.annotate(
            text, (row.max, position), (6, 0), textcoords="offset points", va="center", fontsize=SMALL, color=INK
        )
    heading = {"transform": axes.get_yaxis_transform(), "va": "center", "weight": "bold", "fontsize": 9.5, "color": INK}
    for position, line in enumerate(lines):
        if not isinstance(line, Row):
            axes.text(0, position, labels.benchmark_label(line), heading)
