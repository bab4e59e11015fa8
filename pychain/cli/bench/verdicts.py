"""Decides whether one search is faster than another, also on a busy machine.

Load changes a core's speed within milliseconds, so two runs that follow each other cannot show a small change. Here
the two sides take very short turns on one core. A pair has one turn of each side, and gives one ratio of their speeds.
A disturbance is as likely to hit either side, so it does not move the median of many such ratios.

The confidence interval of that median comes from the ranks of the ratios. It assumes no distribution, but the ratios
must be independent of each other.

Load does move that median if it slows most turns, or if it slows one side more, as it does a miner with workers. So
each ratio has bounds that allow for the load that was measured, and the interval comes from those bounds.
"""

import random
from collections.abc import Callable, Iterator, Sequence
from decimal import ROUND_CEILING, ROUND_FLOOR, ROUND_HALF_EVEN, Context
from math import floor, inf, log, sqrt
from statistics import NormalDist, median
from typing import Literal, NamedTuple

from msgspec import Struct

from pychain.base.time import NS
from pychain.cli.bench.turns import SLICES

CONFIDENCE = 0.99
FEWEST_RATIOS = 8
"""With fewer ratios, even their whole range is no interval of that confidence."""
SMALLEST_CHANGE = 1.01
"""Equal code can differ by a smaller factor for a whole run, because of its addresses in memory."""
LARGEST_SAME = 1.02
LONGEST_S = 600
"""The limit of `--seconds`."""
STEADY_RATIOS = 12
"""With fewer ratios, the interval is their whole range."""
_ADVISED_S = (1, 2, 3, 5, 10, 20, 30, 60, 120, 300, LONGEST_S)

type Verdict = Literal["faster", "slower", "same", "unclear"]


class Turn(NamedTuple):
    """The time that a side took for some nonces, and the bounds of that time on an idle machine.

    cost_ns: the undisturbed time of one slice, including any call whose time was subtracted.
    """

    nonces: int
    elapsed_ns: float
    least_ns: float
    most_ns: float
    cost_ns: float


class Ratio(NamedTuple):
    """One measurement of a ratio of speeds, and its bounds on an idle machine."""

    measured: float
    least: float
    most: float


type Side = Callable[[], Turn]
"""Lets one of two compared searches take a turn."""


class Comparison(Struct):
    """The speed of a further miner over that of the first, or the speed of this build over that of the other."""

    benchmark: str
    name: str
    ratio: float
    low: float
    high: float
    verdict: Verdict
    slice_nonces: int
    """The nonces of each timed call of the further miner, or of this build."""
    other_slice_nonces: int


class Judgement(NamedTuple):
    """A comparison, and what would probably settle it if it is unclear.

    advised_s: a higher value of `--seconds`.
    needs_idle_machine: whether other programs must be closed.
    """

    comparison: Comparison
    advised_s: int | None = None
    needs_idle_machine: bool = False


def measure_pairs(judged: Side, other: Side, seconds: float, slices: int = SLICES, fewest: int = 1) -> Iterator[Ratio]:
    """Yields the speed of `judged` over that of `other` for each pair, until each side has had about `seconds`.

    A turn counts with the time that its `slices` would take undisturbed. So load makes a comparison longer, but leaves
    it enough pairs.

    fewest: the number of pairs that are measured even if they take longer.
    """
    pairs, fastest_ns = 0, inf
    while pairs < fewest or pairs * slices * fastest_ns < 2 * seconds * NS:
        # A random order keeps the turns out of step with the scheduler.
        if random.getrandbits(1):
            ours, theirs = judged(), other()
        else:
            theirs, ours = other(), judged()
        pairs += 1
        fastest_ns = min(fastest_ns, ours.cost_ns + theirs.cost_ns)
        work = ours.nonces / theirs.nonces
        yield Ratio(
            measured=work * theirs.elapsed_ns / ours.elapsed_ns,
            least=work * theirs.least_ns / ours.most_ns,
            most=work * theirs.most_ns / ours.least_ns,
        )


def judge(benchmark: str, name: str, ratios: Sequence[Ratio], seconds: float, nonces: tuple[int, int]) -> Judgement:
    """Returns the verdict on independent ratios.

    seconds: how long each side has run.
    nonces: the nonces in a slice of each side.
    """
    count = len(ratios)
    measured, leasts, mosts = map(sorted, zip(*ratios, strict=True))
    # The number of ratios below the true median is binomial. This is its normal approximation.
    outside = max(0, floor((count - 1 - NormalDist().inv_cdf((1 + CONFIDENCE) / 2) * sqrt(count)) / 2))
    ratio = _round(median(measured), ROUND_HALF_EVEN)
    low, high = _round(leasts[outside], ROUND_FLOOR), _round(mosts[-1 - outside], ROUND_CEILING)
    verdict = _find_verdict(ratio, low, high) if count >= FEWEST_RATIOS else "unclear"
    comparison = Comparison(benchmark, name, ratio, low, high, verdict, *nonces)
    if comparison.verdict != "unclear":
        return Judgement(comparison)
    if _find_verdict(comparison.ratio, median(leasts), median(mosts)) == "unclear":  # even with endless pairs
        return Judgement(comparison, needs_idle_machine=True)
    advised_s = _advise_seconds(comparison, count, seconds)
    return Judgement(comparison, advised_s, needs_idle_machine=advised_s == LONGEST_S)


def _round(ratio: float, rounding: str) -> float:
    return float(Context(prec=5, rounding=rounding).create_decimal(repr(ratio)))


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
    factor = STEADY_RATIOS / count if count < STEADY_RATIOS else max(1, (margin / wanted_margin) ** 2)
    needed_s = 2 * seconds * factor
    return next((each for each in _ADVISED_S if each >= needed_s), LONGEST_S)


def advise(judgements: Sequence[Judgement]) -> str | None:
    """Returns the sentence that says how to settle the unclear verdicts, or None if there are none."""
    advised_s = max(each.advised_s or 0 for each in judgements) if judgements else 0
    steps = [
        *([f"repeat the command with --seconds {advised_s}"] if advised_s else []),
        *(["close other programs"] if any(each.needs_idle_machine for each in judgements) else []),
    ]
    return f"To settle what is unclear, {', and '.join(steps)}." if steps else None
