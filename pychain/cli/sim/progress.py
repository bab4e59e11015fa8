"""Shows the progress of runs and sweeps on standard error.

A terminal gets one line that is redrawn in place. Otherwise a sweep logs one line per minute.

    race, seed 7 ━━━━━━━━━━ 42% height 12 of 30, virtual 0:01:02, 12,345 events, 0:00:05 left
"""

from __future__ import annotations

import sys
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from datetime import timedelta

import click

from pychain.base.text import printable
from pychain.base.time import NS
from pychain.sim.chronicle import Progress
from pychain.sim.play import Report

REDRAW_S = 0.1
LOG_INTERVAL_S = 60
MIN_BAR_COLUMNS = 100
"""Minimum terminal width for showing the bar."""

ProgressCallback = Callable[[int, int, float, int], None]
"""A progress callback. Its arguments are (done, total, virtual seconds, events)."""


@contextmanager
def run_progress(what: str) -> Iterator[Progress]:
    """Show the progress of one run. Yields the callback for `play`, which redraws at most every REDRAW_S."""
    drawn = 0.0
    with _progress_bar(what, "height") as on_progress:

        def progress(now_ns: int, events: int, height: int, goal: int) -> None:
            nonlocal drawn
            if time.monotonic() >= drawn + REDRAW_S:
                drawn = time.monotonic()
                on_progress(height, max(goal, height, 1), now_ns / NS, events)

        yield progress


@contextmanager
def sweep_progress(what: str, runs: int) -> Iterator[Callable[[Report], None]]:
    """Show the progress of a sweep. Yields a function to call with the report of each finished run."""
    reports: list[Report] = []
    with _progress_bar(what, "run") if sys.stderr.isatty() else _log_progress(what) as on_progress:

        def done(report: Report) -> None:
            reports.append(report)
            on_progress(
                len(reports), runs, sum(each.virtual_s for each in reports), sum(each.events for each in reports)
            )

        on_progress(0, runs, 0, 0)
        yield done


@contextmanager
def _log_progress(what: str) -> Iterator[ProgressCallback]:
    """Yields a progress callback that logs at most one line per minute."""
    begin = logged_at = time.monotonic()

    def on_progress(done: int, total: int, virtual_s: float, events: int) -> None:
        nonlocal logged_at
        now = time.monotonic()
        if done and now >= logged_at + LOG_INTERVAL_S:
            logged_at = now
            left_s = (now - begin) / done * (total - done)
            click.echo(f"{what}: run {done:,} of {total:,}, {events:,} events, {duration(left_s)} left", err=True)

    yield on_progress


@contextmanager
def _progress_bar(what: str, unit: str) -> Iterator[ProgressCallback]:
    """Yields a progress callback that draws a bar, or does nothing if standard error is not a terminal."""
    if not sys.stderr.isatty():
        yield lambda done, total, virtual_s, events: None
        return
    from rich.console import Console
    from rich.progress import BarColumn, Progress, TaskProgressColumn, TextColumn, TimeRemainingColumn

    console = Console(stderr=True)
    columns = (
        TextColumn("{task.description}", markup=False),
        *([BarColumn(None)] if console.width >= MIN_BAR_COLUMNS else []),
        TaskProgressColumn(),
        TextColumn(unit + " {task.completed:,} of {task.total:,}, virtual {task.fields[virtual]},"),
        TextColumn("{task.fields[events]:,} events,"),
        TimeRemainingColumn(compact=True),
        TextColumn("left"),
    )
    with Progress(*columns, console=console, transient=True) as bar:
        task = bar.add_task(printable(what), total=1, virtual=duration(0), events=0)

        def on_progress(done: int, total: int, virtual_s: float, events: int) -> None:
            bar.update(task, completed=done, total=total, virtual=duration(virtual_s), events=events)

        yield on_progress


def duration(virtual_s: float) -> str:
    """Format seconds as H:MM:SS."""
    return str(timedelta(seconds=round(virtual_s)))
