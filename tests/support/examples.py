"""Sets how many examples a property test draws.

An ordinary run draws a quarter of them, with new seeds each time. pytest's option `--thorough` draws all.
"""

from __future__ import annotations

from typing import Any

import pytest
from hypothesis import settings

_THOROUGH = 100
"""Hypothesis' default number of examples, to which the other numbers are relative."""
_QUICK = 25
_MINIMUM = 10


def choose(*, thorough: bool) -> None:
    """Configure Hypothesis for all tests. Examples have no deadline, because machines differ in speed."""
    settings.register_profile("pychain", deadline=None, print_blob=True, max_examples=_THOROUGH if thorough else _QUICK)
    settings.load_profile("pychain")


def examples(count: int) -> int:
    """Returns the number of examples for this run, for a property that draws `count` in a thorough run."""
    return max(min(count, _MINIMUM), count * settings.default.max_examples // _THOROUGH)


def seeds(count: int, quick: int = 1) -> list[Any]:
    """Returns `count` seeds as pytest parameters. All but the first `quick` are marked `wide`."""
    return [pytest.param(seed, marks=[] if seed < quick else pytest.mark.wide) for seed in range(count)]
