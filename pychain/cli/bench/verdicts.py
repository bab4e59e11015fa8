"""Decides whether one search is faster than another, also on a busy machine.

Load changes a core's speed within milliseconds, so two runs that follow each other cannot show a small change. Here
the two sides take very short turns on one core. A pair has one turn of each side, and gives one ratio of their speeds.
A disturbance is as likely to hit either side, so it does not move the median of many such ratios.

The confidence interval of that median comes from the ranks of the ratios. It assumes no distribution, but the ratios
must be independent of each other.
"""

import random
from collections.abc import Callable, Iterator, Sequence
from math import floor, inf, log, sqrt
from statistics import NormalDist, median
from typing import Literal, NamedTuple

from msgspec import Struct

from pychain.base.time import NS
from pychain.cli.bench.turns import SLICES

SHORTEST_SLICE_NS = 400_000
"""A slice takes up to twice as long. A scheduler rarely interrupts that."""
CONFIDENCE = 0.99
FEWEST_RATIOS = 8
"""With fewer ratios, even their whole range is no interval of that confidence."""
SMALLEST_CHANGE = 1.01
"""Equal code can differ by a smaller factor for a whole run, because of its addresses in memory."""
LARGEST_SAME = 1.02
LONGEST_S = 600
"""The limit of `--seconds`."""
_STEADY_RATIOS = 12
"""With fewer ratios, the interval is their whole range."""
_ADVISED_S = (1, 2, 3, 5, 10, 20, 30, 60, 120, 300, LONGEST_S)

type Verdict = Literal["faster", "slower", "same", "unclear"]


class Side(NamedTuple):
    """One of two compared searches. `time_slice(nonces)` takes a turn, and returns its fastest slice in nanoseconds."""

    time_slice: Callable[[int], int]
    nonces: int


class Comparison(Struct):
    """The speed of a further miner over that of the first, or the speed of this build over that of the other."""

    benchmark: str
    name: str
    ratio: float
    low: float
    high: float
    verdict: Verdict


class Judgement(NamedTuple):
    """A comparison, and the value of `--seconds` that would probably settle it if it is unclear."""

    comparison: Comparison
    advised_s: int | None


def find_count(time_slice: Callable[[int], int], shortest_ns: int = SHORTEST_SLICE_NS) -> int:
    """Returns the nonces for a slice of at least `shortest_ns`. It is a power of two, so that it fills all lanes."""
    count = 1
    # A count must take long enough twice, because one slice may have been disturbed.
    while not all(time_slice(count) >= shortest_ns for _ in range(2)):
        count *= 2
    return count


def measure_pairs(judged: Side, other: Side, seconds: float, slices: int = SLICES) -> Iterator[float]:
    """Yields the speed of `judged` over that of `other` for each pair, until each side has had about `seconds`.

    A turn counts with the time that its `slices` would take undisturbed. So load makes a comparison longer, but leaves
    it enough pairs.
    """
    pairs, fastest_ns = 0, inf
    while not pairs or pairs * slices * fastest_ns < 2 * seconds * NS:
        # A random order keeps the turns out of step with the scheduler.
        if random.getrandbits(1):
            judged_ns, other_ns = judged.time_slice(judged.nonces), other.time_slice(other.nonces)
        else:
            other_ns, judged_ns = other.time_slice(other.nonces), judged.time_slice(judged.nonces)
        pairs, fastest_ns = pairs + 1, min(fastest_ns, judged_ns + other_ns)
        yield (judged.nonces / judged_ns) / (other.nonces / other_ns)


def judge(benchmark: str, name: str, ratios: Sequence[float], seconds: float) -> Judgement:
    """Returns the verdict on independent ratios, for which each side has run for `seconds`."""
    ranked, count = sorted(ratios), len(ratios)
    # The number of ratios below the true median is binomial. This is its normal approximation.
    outside = max(0, floor((count - 1 - NormalDist().inv_cdf((1 + CONFIDENCE) / 2) * sqrt(count)) / 2))
    ratio, low, high = (float(f"{each:.5g}") for each in (median(ranked), ranked[outside], ranked[-1 - outside]))
    verdict = _find_verdict(ratio, low, high) if count >= FEWEST_RATIOS else "unclear"
    comparison = Comparison(benchmark, name, ratio, low, high, verdict)
    return Judgement(comparison, _advise_seconds(comparison, count, seconds) if verdict == "unclear" else None)


def _find_verdict(ratio: float, low: float, high: float) -> Verdict:
    if low > 1 and ratio > SMALLEST_CHANGE:
        return "faster"
    if high < 1 and ratio < 1 / SMALLEST_CHANGE:
        return "slower"
    return "same" if low > 1 / LARGEST_SAME and high < LARGEST_SAME else "unclear"


def _advise_seconds(unclear: Comparison, count: int, seconds: float) -> int:
    """Returns twice the time after which the interval should exclude 1, or should be narrow enough for `same`."""
    change = abs(log(unclear.ratio))
    margin = max(log(unclear.high / unclear.ratio), log(unclear.ratio / unclear.low))
    wanted_margin = max(change, log(LARGEST_SAME) - change)
    # The margin shrinks with the square root of the time. With few ratios, it shows only the worst outlier.
    factor = _STEADY_RATIOS / count if count < _STEADY_RATIOS else max(1, (margin / wanted_margin) ** 2)
    needed_s = 2 * seconds * factor
    return next((each for each in _ADVISED_S if each >= needed_s), LONGEST_S)


def advise(judgements: Sequence[Judgement]) -> str | None:
    """Returns the sentence that says how to settle the unclear verdicts, or None if there are none."""
    advised_s = max((each.advised_s for each in judgements if each.advised_s), default=None)
    if advised_s is None:
        return None
    also = ", and close other programs" if advised_s == LONGEST_S else ""
    return f"To settle what is unclear, repeat the command with --seconds {advised_s}{also}."
