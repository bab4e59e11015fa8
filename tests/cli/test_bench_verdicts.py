"""How ratios of speeds become a verdict, and what an unclear verdict advises."""

import random
from math import comb, exp

import pytest

from pychain.cli.bench import verdicts
from pychain.cli.bench.verdicts import CONFIDENCE, Ratio, Side, Turn, advise, measure_pairs


def judge(ratios, seconds, slowdown=1):
    """Returns the judgement of ratios that load may have changed by the factor `slowdown`."""
    bounded = [Ratio(each, each / slowdown, each * slowdown) for each in ratios]
    return verdicts.judge("mining", "name", bounded, seconds, (1, 1))


def spread_evenly(ratio: float, width: float, count: int) -> list[float]:
    return [ratio + width * (index / (count - 1) - 0.5) for index in range(count)]


@pytest.mark.parametrize(
    ("ratio", "width", "count", "verdict"),
    [
        (1.025, 0.1, 400, "faster"),
        (0.975, 0.1, 400, "slower"),
        (1.0, 0.1, 400, "same"),
        (1.008, 0.001, 400, "same"),
        (0.992, 0.001, 400, "same"),
        (1.025, 0.5, 400, "unclear"),
        (1.0, 0.5, 400, "unclear"),
        (2.0, 0.1, 7, "unclear"),
        (2.0, 0.1, 8, "faster"),
    ],
)
def test_verdict_needs_a_clear_change_or_a_narrow_interval(
    ratio: float, width: float, count: int, verdict: str
) -> None:
    comparison, advised_s, _ = judge(spread_evenly(ratio, width, count), 1)

    assert (comparison.verdict, comparison.ratio) == (verdict, pytest.approx(ratio))
    assert (advised_s is not None) is (verdict == "unclear")


def test_interval_has_its_confidence_for_any_number_of_ratios() -> None:
    for count in range(8, 300):
        comparison, *_ = judge(range(1, count + 1), 1)
        # The interval misses the true median if fewer ratios than its rank are on one side of that median.
        missed = 2 * sum(comb(count, below) for below in range(int(comparison.low))) / 2**count
        assert (1 - CONFIDENCE) / 15 < missed <= 1 - CONFIDENCE, count


def test_pairs_have_a_random_order_and_their_number_does_not_depend_on_the_clock() -> None:
    order = []

    def make_side(name: str, nonces: int) -> Side:
        return lambda: order.append(name) or Turn(nonces, *[500_000] * 4)

    ratios = list(measure_pairs(make_side("judged", 200), make_side("other", 100), 0.15))

    assert ratios == [(2, 2, 2)] * 100  # each turn counts as three slices
    assert set(order[::2]) == {"judged", "other"}


def test_few_unlucky_copies_do_not_hide_a_change() -> None:
    assert judge([1.025] * 17 + [0.3] * 3, 1).comparison.verdict == "faster"


@pytest.mark.parametrize("ratio", [1.0, 1.025])
def test_advised_time_usually_settles_an_unclear_verdict(ratio: float) -> None:
    draw = random.Random(1)

    def measure(seconds: int):
        return judge([ratio * exp(draw.gauss(0, 0.1)) for _ in range(50 * seconds)], seconds)

    advised = [seconds for _ in range(100) if (seconds := measure(1).advised_s)]

    assert len(advised) > 50
    assert sum(measure(seconds).comparison.verdict != "unclear" for seconds in advised) >= 0.8 * len(advised)


def test_advice_names_the_longest_time_that_any_verdict_needs() -> None:
    clear, wide, hopeless = (judge(spread_evenly(1, width, 20), 1) for width in (0.01, 0.2, 1.9))

    assert advise([clear]) is None
    assert f"--seconds {wide.advised_s}." in advise([clear, wide])
    assert "--seconds 600, and close other programs" in advise([wide, hopeless])


def test_advice_ignores_the_range_of_too_few_ratios() -> None:
    assert judge([0.2, 1.0, 5.0], 0.005).advised_s == 1


@pytest.mark.parametrize(("ratio", "verdict"), [(0.5, "unclear"), (1, "unclear"), (2, "unclear"), (100, "faster")])
def test_verdict_allows_for_the_load_that_was_measured(ratio: float, verdict: str) -> None:
    judgement = judge(spread_evenly(ratio, 0.001, 400), 1, slowdown=4)

    comparison = judgement.comparison
    assert (comparison.verdict, comparison.high / comparison.low) == (verdict, pytest.approx(16, rel=0.01))
    assert advise([judgement]) == ("To settle what is unclear, close other programs." if verdict == "unclear" else None)
