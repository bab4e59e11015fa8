"""Prints the report and the speed of a simulation run."""

from __future__ import annotations

import time
from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager

import click
from msgspec.structs import asdict

from pychain.cli.output import print_facts, warn
from pychain.cli.sim.progress import duration
from pychain.sim.conditions import Conditions
from pychain.sim.hashrate_profiles import HASH_TRACES
from pychain.sim.play import Report, values
from pychain.sim.sweep.choice import Choice
from pychain.sim.sweep.results import format_value


def print_report(report: Report) -> None:
    """Print a run's report. Network conditions that have their default value are omitted."""
    usual = values(Conditions())
    figures = {} if report.figures is None else asdict(report.figures)
    print_facts(
        [
            ("scenario", report.scenario),
            ("seed", report.seed),
            *[(origin.kind, f"{origin.name} from {origin}") for origin in report.plugins],
            *[(name, format_value(value)) for name, value in report.parameters.items() if usual.get(name) != value],
            ("", ""),
            *[(name.replace("_", " "), format_value(value)) for name, value in figures.items()],
            ("", ""),
            ("virtual time", duration(report.virtual_s)),
            ("events", f"{report.events:,}"),
            ("digest", report.digest),
            ("checks", "all passed" if not report.failures else f"{len(report.failures)} failed"),
            *[("", line) for line in report.failures],
        ]
    )


@contextmanager
def speed_reporter() -> Iterator[Callable[[int, float], None]]:
    """Start a timer. Yields a function that takes the events and virtual seconds run, and prints the speed."""
    begin = time.monotonic()

    def progress(events: int, virtual_s: float) -> None:
        took = max(time.monotonic() - begin, 1e-6)
        rates = f"{events / took:,.0f} events/s, {virtual_s / took:,.0f} virtual seconds per second"
        click.echo(f"{events:,} events in {took:.1f} s: {rates}", err=True)

    yield progress


def warn_of_unreached_traces(choice: Choice, reports: Iterable[Report]) -> None:
    """Warn if runs ended before the first step of their hash-rate trace, which then had no effect on them."""
    parameters = [name for name, registry in choice.scenario.registries().items() if registry is HASH_TRACES]
    shortest_s: dict[str, float] = {}
    for report in reports:
        for name in [str(report.parameters[parameter]) for parameter in parameters]:
            shortest_s[name] = min(report.virtual_s, shortest_s.get(name, report.virtual_s))
    for name, ended_s in shortest_s.items():
        first_s = HASH_TRACES.named(name, choice.plugins).first_change_s
        if first_s is not None and first_s > ended_s:
            times = f"it begins at {first_s:g} s, and a run ended at {ended_s:g} s"
            warn(f"no step of hash-rate trace '{name}' was reached: {times}")
