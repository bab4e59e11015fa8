"""Decides which results of a benchmark are unreliable, and marks the sentences that give them."""

import re
import sys
import time
from collections import defaultdict
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from itertools import groupby, pairwise
from typing import NamedTuple

from msgspec import Struct

from pychain.cli.bench.labels import (
    C_CORE,
    Conclusion,
    benchmark_label,
    conclusions,
    find_baseline,
    find_fallback,
    row_kind,
    row_label,
    speedup,
)
from pychain.cli.bench.rows import Row

LEAST_RELIABLE_S = 0.1
"""Shorter rows have too few turns to find undisturbed slices, and starting threads takes much of each run."""
MOST_RELIABLE_SPREAD = 0.25
NAMED_ROWS = 2
"""The caveat names this many noisy rows, because a busy machine can disturb dozens."""
LEAST_RELIABLE_CPU_SHARE = 0.8
SHORTEST_SAMPLE_S = 0.1
"""In a shorter time, a thread can have a whole core even on a busy machine."""


class _Clocks(NamedTuple):
    wall_s: float
    cpu_s: float


class LoadMeter:
    """Finds out whether other programs competed for this thread's core during a whole suite.

    The spread does not show such a load, because the load can slow all slices alike. It interrupts each long slice, and
    it keeps the core's other hyper-thread busy.
    """

    def __init__(self) -> None:
        self._samples: defaultdict[str, list[_Clocks]] = defaultdict(list)
        self._skipped = _Clocks(0, 0)

    def sample(self, suite: str) -> None:
        samples, now = self._samples[suite], self._read_clocks()
        if not samples or now.wall_s - samples[-1].wall_s >= SHORTEST_SAMPLE_S:
            samples.append(now)

    @contextmanager
    def paused(self) -> Iterator[None]:
        """Stop the clocks inside the block. A miner's thread may wait for its own workers, which shows no load."""
        began = self._read_clocks()
        yield
        self._skipped = _Clocks(time.monotonic() - began.wall_s, time.thread_time() - began.cpu_s)

    def _read_clocks(self) -> _Clocks:
        return _Clocks(time.monotonic() - self._skipped.wall_s, time.thread_time() - self._skipped.cpu_s)

    def was_busy(self) -> bool:
        return any(_best_cpu_share(samples) < LEAST_RELIABLE_CPU_SHARE for samples in self._samples.values())


def _best_cpu_share(samples: list[_Clocks]) -> float:
    shares = [(end.cpu_s - start.cpu_s) / (end.wall_s - start.wall_s) for start, end in pairwise(samples)]
    return max(shares, default=1.0)


def find_doubt(seconds: float, load: LoadMeter) -> str | None:
    """Returns why all results are unreliable, with the remedy, or None."""
    is_monitored = any(map(sys.monitoring.get_tool, range(6)))  # tools have the ids 0 to 5
    if sys.gettrace() or sys.getprofile() or is_monitored:
        return "a tracer slows Python, but not C. Run the benchmark without coverage, profilers and debuggers"
    if seconds < LEAST_RELIABLE_S:
        return f"each row ran for {seconds:g} s. Increase --seconds to at least {LEAST_RELIABLE_S:g}"
    return "the machine is busy. Close other programs" if load.was_busy() else None


class Result(Struct):
    """A speedup that a closing sentence gives. `benchmark` and `name` identify its row."""

    benchmark: str
    name: str
    ratio: float
    """The speedup over the fastest Python row, which the sentence gives."""
    baseline: str
    """The name of that row."""
    ratio_to_fallback: float
    reliable: bool
    text: str


def find_caveat(rows: Sequence[Row], doubt: str | None) -> str | None:
    """Returns the sentences that say which rows are unreliable and why, or None. `doubt` comes from `find_doubt`."""
    if doubt:
        return f"These results are unreliable: {doubt}."
    noisy = [row for row in rows if row.spread > MOST_RELIABLE_SPREAD]
    if not noisy:
        return None
    names = "; ".join(f"{row_label(row)} ({benchmark_label(row.benchmark)})" for row in noisy[:NAMED_ROWS])
    if len(noisy) > NAMED_ROWS:
        names += f"; and {len(noisy) - NAMED_ROWS} more"
    return f"The spread exceeds {MOST_RELIABLE_SPREAD:.0%} for {names}. Close other programs, or increase --seconds."


def _is_reliable(conclusion: Conclusion, doubt: str | None) -> bool:
    return not any(doubt or row.spread > MOST_RELIABLE_SPREAD for row in conclusion.rows)


def _mark(conclusion: Conclusion, doubt: str | None) -> str:
    """Returns the sentence of a conclusion. People quote a single sentence, so each says if it is unreliable."""
    if _is_reliable(conclusion, doubt):
        return conclusion.text
    # The mark replaces a detail, so that it fits on the line.
    return re.sub(r"( \([^()]*\))?\.$", " (unreliable).", conclusion.text)


def closing_sentences(rows: Sequence[Row], doubt: str | None) -> Iterator[str]:
    """Yields the caveat, if there is one, and then the conclusions."""
    if caveat := find_caveat(rows, doubt):
        yield caveat
    for conclusion in conclusions(rows):
        yield _mark(conclusion, doubt)


def list_results(rows: Sequence[Row], doubt: str | None) -> list[Result]:
    """Returns the speedups of the closing sentences. The last one is the headline."""
    return [
        Result(
            benchmark=row.benchmark,
            name=row.name,
            ratio=float(f"{speedup(row, rows):.4g}"),
            baseline=find_baseline(row, rows).name,
            ratio_to_fallback=float(f"{row.median / find_fallback(row, rows).median:.4g}"),
            reliable=_is_reliable(each, doubt),
            text=_mark(each, doubt),
        )
        for each in conclusions(rows)
        for row in reversed(each.compared)
    ]


def choose_rows(rows: Sequence[Row], results: Sequence[Result]) -> Iterator[Row]:
    """Yields the rows with only one kernel for each benchmark: the kernel that a result names, or else the fastest."""
    named = {(result.benchmark, result.name) for result in results}
    for _, group in groupby(rows, key=lambda row: row.benchmark):
        candidates = list(group)
        kernels = [row for row in candidates if row_kind(row) == C_CORE]
        chosen = max(kernels, key=lambda row: ((row.benchmark, row.name) in named, row.median), default=None)
        yield from (row for row in candidates if row is chosen or row_kind(row) != C_CORE)
