"""Compares programs in alternating rounds, so that a change in the machine's load affects them all."""

import tempfile
from collections.abc import Callable, Sequence
from pathlib import Path
from statistics import median
from typing import Protocol

type Results = dict[str, float]
"""The measurements of one round, by name."""


class Named(Protocol):
    name: str


def compare[Side: Named](sides: Sequence[Side], measure: Callable[[Side, Path], Results], rounds: int) -> None:
    """Measure each side `rounds` times, each time in a new directory, and print the medians.

    A ratio is the quotient of a side's median and the first side's. Its range is that of the ratios within the rounds.
    """
    if rounds < 1:
        raise SystemExit(f"--rounds must be at least 1, not {rounds}")
    measured: list[list[Results]] = [[] for _ in sides]
    for number in range(rounds):
        for side, results in list(zip(sides, measured, strict=True))[:: -1 if number % 2 else 1]:
            with tempfile.TemporaryDirectory() as directory:
                results.append(measure(side, Path(directory)))
    for name in measured[0][0]:
        print(name)
        for side, results in zip(sides, measured, strict=True):
            values = [result[name] for result in results]
            line = f"  {side.name:<15}{_describe(median(values), values):<36}"
            firsts = [result[name] for result in measured[0]]
            if results is not measured[0] and all(firsts):
                ratios = [value / first for value, first in zip(values, firsts, strict=True)]
                line += f"{_describe(median(values) / median(firsts), ratios)} of {sides[0].name}"
            print(line.rstrip(), flush=True)


def _describe(result: float, rounds: Sequence[float]) -> str:
    return f"{result:9,.2f} ({min(rounds):,.2f} to {max(rounds):,.2f})"
