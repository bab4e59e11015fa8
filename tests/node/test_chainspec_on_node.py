"""The executable chain specification, run on the real node and the reference: both give the same answers."""

from __future__ import annotations

import pytest

from pychain.testing.chainspec.cases import CASES
from pychain.testing.chainspec.story import Case, play
from tests.support.differential import DifferentialDriver


@pytest.mark.parametrize("case", CASES, ids=lambda case: case.name)
def test_case(case: Case) -> None:
    play(case.make(), DifferentialDriver)
