"""The performance page describes this release, and agrees with itself and with the guide's sample."""

from __future__ import annotations

import ast
import re

import pytest

from tests.project.measurements import GUIDE, MINING_SAMPLE, NUMBER, PAGE, RELEASE, ROOT, read_table


def test_guide_sample_is_of_the_run_on_the_performance_page():
    rows = read_table("Hashing")
    python_plain, python_rolling = map(float, rows.pop("Python fallback"))
    # The first half of a row is without version rolling, and the second half with it.
    plain = max(float(numbers[0]) for numbers in rows.values())
    rolling = max(float(numbers[len(numbers) // 2]) for numbers in rows.values())

    rate, *ratios = map(float, NUMBER.findall(MINING_SAMPLE.search(GUIDE)[0]))
    assert rate == pytest.approx(rolling, rel=0.005)
    assert ratios == pytest.approx([rolling / python_rolling, plain / python_plain], abs=1)


def test_ratios_to_other_projects_follow_from_the_results():
    ours, theirs = map(float, read_table("Mining")["million hashes per CPU second"])
    expected = [ours / theirs]
    for work in ("sync them from one peer", "import the blocks from disk"):
        ours_s, theirs_s = map(float, read_table("Compared with Bitcoin Knots")[work])
        expected.append(theirs_s / ours_s)

    ratios, *_ = read_table("Compared with other projects").values()
    # The median of the rounds' ratios is not exactly the ratio of the medians.
    assert list(map(float, ratios)) == pytest.approx(expected, rel=0.1)


def test_performance_page_describes_this_release():
    assert f"results of pychain {RELEASE}," in PAGE, "measure the page again, as CONTRIBUTING.md describes"


def test_release_command_runs_the_programs_of_the_performance_page():
    source = (ROOT / "bench" / "release.py").read_text("utf-8")
    sections = ast.literal_eval(re.search(r"(?ms)^SECTIONS = (\{.*?^\})", source)[1])
    programs = {command for commands in sections.values() for command in commands if command.startswith("bench/")}

    assert set(re.findall(r"`(bench/.*?)`", PAGE)) == programs
