"""A progress bar for the benchmarks, shown on standard error if that is a terminal."""

from __future__ import annotations

import sys
from collections.abc import Callable, Iterator
from contextlib import contextmanager

from rich.console import Console
from rich.progress import BarColumn, MofNCompleteColumn, Progress, TextColumn, TimeRemainingColumn

from pychain.cli.bench.suites import Case


@contextmanager
def progress_bar(size: int) -> Iterator[Callable[[Case], None]]:
    """Show a progress bar for `size` cases. Yields a function to call when a case begins."""
    if not sys.stderr.isatty():
        yield lambda case: None
        return
    columns = (
        TextColumn("{task.description:<48}", markup=False),
        BarColumn(),
        MofNCompleteColumn(),
        TimeRemainingColumn(),
    )
    console = Console(stderr=True)
    # Drawn only between cases: a refreshing thread would take the interpreter's lock from the measured work.
    with Progress(*columns, console=console, transient=True, auto_refresh=False) as progress:
        task = progress.add_task("", total=size)
        begun = 0

        def begin(case: Case) -> None:
            nonlocal begun
            progress.update(task, description=f"{case.benchmark}: {case.name}", completed=begun, refresh=True)
            begun += 1

        yield begin
