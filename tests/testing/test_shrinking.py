"""Planted bugs: found by a swarm of fault schedules, shrunk, and written as tests that fail until the bug is gone."""

from __future__ import annotations

from itertools import count
from typing import Any

import pytest

from pychain.testing.schedule import Schedule
from pychain.testing.session import run
from pychain.testing.shrinking import Failing, as_test, shrink
from tests.testing.planted import BUGS, drawn

QUICK = "an account that is not restored"
"""The bug that the wide tests look for. The others take minutes to find."""


def _fails_in_full(schedule: Schedule) -> bool:
    """Whether all steps happen and the run fails. A drawn reorganisation may be deeper than the chain."""
    report = run(schedule)
    return bool(report.failures) and not report.missed


@pytest.mark.parametrize(
    "name", [pytest.param(name, marks=pytest.mark.wide if name == QUICK else pytest.mark.long) for name in BUGS]
)
def test_planted_bug_shrinks_to_a_small_failing_test(name: str, monkeypatch: pytest.MonkeyPatch) -> None:
    bug = BUGS[name]
    fails = Failing(run)

    with monkeypatch.context() as patch:
        patch.setattr(bug.owner, bug.name, bug.planted)
        smallest = shrink(next(filter(_fails_in_full, map(drawn, count()))), fails)
        assert smallest.nodes <= 4
        assert len(smallest.at) <= 6
        test: dict[str, Any] = {}
        exec(as_test(smallest, name), test)
        with pytest.raises(AssertionError):
            test["test_the_schedule_holds"]()
    test["test_the_schedule_holds"]()


def test_random_schedules_pass_without_a_planted_bug() -> None:
    for seed in range(4):
        report = run(drawn(seed))
        assert report.failures == report.missed
