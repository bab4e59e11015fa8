"""The report of a fault schedule: the same from both runtimes, so that they can be compared."""

from __future__ import annotations

from collections.abc import Mapping, Sequence

import msgspec

from pychain.devnet.load import Latency
from pychain.testing.runtime import World


class Happening(msgspec.Struct, frozen=True):
    """One thing that was done to the network, and when, in seconds after the start."""

    at_s: float
    what: str


class Miner(msgspec.Struct, frozen=True):
    """The blocks that a node has found, and those of them on the final chain."""

    node: int
    found: int
    kept: int


class Report(msgspec.Struct, frozen=True):
    """The outcome of a run. failures: a line for each expectation that did not come true.

    tips: which nodes were on which tip at the end. down: nodes that did not run then, or were paused. mined, stale:
    blocks, and those of them that are not on the final chain; miners: the same by node. reorganisations, deepest: over
    all nodes. propagation_ms: from a block's finder to each other node's tip. confirmation_ms: from sending a transfer
    to its first block. lost: transfers that are on no chain at the end. missed: those failures that are about a step
    that never happened.
    """

    world: World
    seed: int
    seconds: float
    height: int
    tips: dict[str, list[int]]
    down: list[int]
    mined: int
    stale: int
    miners: list[Miner]
    reorganisations: int
    deepest: int
    propagation_ms: Latency | None
    transfers: int
    lost: int
    confirmation_ms: Latency | None
    converged_s: float | None
    supply_exact: bool
    failures: list[str]
    happenings: list[Happening]
    missed: list[str] = []

    def __str__(self) -> str:
        tips = "; ".join(f"{tip[:16]} on {', '.join(map(str, nodes))}" for tip, nodes in self.tips.items())
        miners = ", ".join(f"node {each.node} {each.kept} of {each.found}" for each in self.miners)
        converged = "never" if self.converged_s is None else f"after {self.converged_s:.2f} s"
        return "\n".join(
            [
                *(f"{each.at_s:8.2f} s  {each.what}" for each in self.happenings),
                f"world            {self.world}, seed {self.seed}, {self.seconds:.1f} s",
                f"tips             {tips}",
                *([f"down             {', '.join(map(str, self.down))}"] if self.down else []),
                f"blocks           {self.mined} mined, {self.stale} stale, height {self.height}",
                f"on the chain     {miners}",
                f"reorganisations  {self.reorganisations}, deepest {self.deepest}",
                f"propagation      {_latency(self.propagation_ms)}",
                f"transfers        {self.transfers} sent, {self.lost} lost; mined {_latency(self.confirmation_ms)}",
                f"one tip          {converged}",
                f"supply           {'exact' if self.supply_exact else 'wrong'}",
                *(f"FAILED           {failure}" for failure in self.failures),
            ]
        )


def _latency(latency: Latency | None) -> str:
    return "not measured" if latency is None else f"after {latency.p50:.0f} ms, 90% after {latency.p90:.0f} ms"


class Range(msgspec.Struct, frozen=True):
    """The lowest and the highest value of several runs."""

    low: float
    high: float


class Difference(msgspec.Struct, frozen=True):
    """One figure in both runtimes. `differs`: by more than the seeds differ among themselves."""

    figure: str
    real: Range
    virtual: Range
    differs: bool


TOLERANCE: Mapping[str, float] = {"mined": 2, "stale": 2, "reorganisations": 4, "deepest": 2, "lost": 0, "failures": 0}
"""What a few runs may differ by beyond their ranges: the figures are small numbers of rare events."""


def compare(real: Sequence[Report], virtual: Sequence[Report]) -> list[Difference]:
    """Where two runtimes differ: the ranges of a figure are further apart than their own widths and its tolerance."""
    found = []
    for figure, tolerance in TOLERANCE.items():
        here, there = _range(real, figure), _range(virtual, figure)
        gap = max(here.low - there.high, there.low - here.high)
        spread = max(here.high - here.low, there.high - there.low)
        found.append(Difference(figure, here, there, differs=gap > max(spread, tolerance)))
    return found


def _range(reports: Sequence[Report], figure: str) -> Range:
    values = [getattr(report, figure) for report in reports]
    numbers = [float(len(value)) if isinstance(value, list) else float(value) for value in values]
    return Range(min(numbers), max(numbers))
