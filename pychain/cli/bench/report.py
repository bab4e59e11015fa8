"""The results of `pychain bench`, and how they are printed."""

import textwrap
from collections.abc import Iterable, Sequence
from itertools import groupby

import click
from msgspec import UNSET, Struct

from pychain import native
from pychain.cli.bench import labels
from pychain.cli.bench.builds import Outcome
from pychain.cli.bench.reliability import Result, choose_rows
from pychain.cli.bench.rows import Row
from pychain.cli.bench.verdicts import CONFIDENCE, Comparison
from pychain.cli.output import print_facts, print_lines, print_table, screen_width

COLUMNS = ["", "", "rate", "vs Python", "spread", "cycles"]
COMPARISON_COLUMNS = ["", "", "verdict", "speed", f"{CONFIDENCE:.0%} interval"]
FILE_WIDTH = 100


class Report(Struct):
    """The output of `--json`."""

    cpu: str
    features: list[str]
    compiler: str
    load: float | None
    rows: list[Row]
    sources: str | None
    """A digest of the sources from which the measured core was built, or None without the core."""
    python: str
    """The interpreter and its OpenSSL, which decide the speed of the fallback."""
    results: list[Result]
    caveat: str | None
    """Why rows are unreliable and how to settle unclear verdicts, or None if there are neither."""
    comparisons: list[Comparison]


def print_rates(report: Report, sentences: Iterable[str], *, has_all_rows: bool) -> None:
    """Print the table of rates, and the closing sentences."""
    facts = _list_facts(report)
    if has_all_rows or not native.compiled:
        facts.append(("in use", native.kernel if native.compiled else str(native.fallback_reason)))
    print_facts(facts)
    rows = report.rows if has_all_rows else _choose_summary(report)
    cells = [(row.benchmark, _format_row(row, report.rows)) for row in rows]
    print_table(COLUMNS, _label_groups(cells), right=COLUMNS[2:], spare=["spread", "cycles"])
    _print_sentences(sentences)


def print_builds(report: Report, outcome: Outcome) -> None:
    """Print the verdict on each kernel of two builds."""
    print_facts([*_list_facts(report), ("this build", outcome.this.package), ("other build", outcome.other.package)])
    click.echo()
    cells = [
        (each.benchmark, [each.name, each.verdict, f"{labels.format_ratio(each.ratio)}x", labels.format_interval(each)])
        for each in report.comparisons
    ]
    print_table(COMPARISON_COLUMNS, _label_groups(cells), right=["speed"])
    sentences = ["`speed` is the speed of this build, as a multiple of the other build's."]
    if unpaired := sorted({*outcome.this.kernels} ^ {*outcome.other.kernels}):
        sentences.append(f"Only one of the builds has {', '.join(unpaired)}.")
    _print_sentences([*sentences, *([report.caveat] if report.caveat else [])])


def _list_facts(report: Report) -> list[tuple[str, str]]:
    features = ", ".join(report.features) or "no instructions that the kernels use"
    load = "" if report.load is None else f", load {report.load:g}"
    core = f"{report.compiler}, sources {report.sources}" if native.compiled else "not built"
    return [("processor", f"{report.cpu} ({features}){load}"), ("python", report.python), ("C core", core)]


def _choose_summary(report: Report) -> list[Row]:
    """Returns the rows that fit one screen: one kernel for each benchmark, and Python's rows for a single suite."""
    is_one_suite = len(set(map(labels.find_suite, report.rows))) == 1
    return [
        row
        for row in choose_rows(report.rows, report.results)
        if is_one_suite
        or labels.row_kind(row) in (labels.C_CORE, labels.MINER)
        or (not native.compiled and row is labels.find_baseline(row, report.rows))
    ]


def _label_groups(cells: Sequence[tuple[str, list[str]]]) -> list[list[str]]:
    """Returns the lines of a table from each line's benchmark and cells. A benchmark is named on its first line."""
    return [
        [labels.short_label(benchmark) if position == 0 else "", *line]
        for benchmark, group in groupby(cells, key=lambda each: each[0])
        for position, (_, line) in enumerate(group)
    ]


def _format_row(row: Row, rows: list[Row]) -> list[str]:
    """Returns the table cells of one result, in the order of COLUMNS. A value that does not apply is left empty."""
    return [
        labels.row_label(row),
        f"{labels.format_si(row.median)} {row.unit}",
        f"{labels.format_factor(labels.speedup(row, rows))}x",
        f"{row.spread:.1%}",
        "" if row.cycles is UNSET else f"{row.cycles:,.0f}",
    ]


def _print_sentences(sentences: Iterable[str]) -> None:
    click.echo()
    width = screen_width() or FILE_WIDTH
    print_lines(*[line for each in sentences for line in textwrap.wrap(each, width, break_on_hyphens=False)])
