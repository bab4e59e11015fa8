"""Reads the results on the performance page, for the tests of the pages that repeat them."""

from __future__ import annotations

import re
from pathlib import Path

import pychain

ROOT = Path(__file__).parents[2]
PAGE = (ROOT / "docs" / "reference" / "performance.md").read_text("utf-8")
GUIDE = (ROOT / "docs" / "guides" / "benchmark.md").read_text("utf-8")
RELEASE = ".".join(pychain.__version__.split(".")[:2])
NUMBER = re.compile(r"(?<![\w-])\d+(?:[.,]\d+)*")
MINING_SAMPLE = re.compile(r"Mining in the C core: .*")


def read_section(page, heading):
    return page.partition(f"\n## {heading}\n")[2].partition("\n## ")[0]


def read_table(heading):
    """Returns the first table of a section of the performance page, as the numbers of each row by the row's label."""
    table = re.search(r"(?m)^\|---.*\n((?:\|.*\n)+)", read_section(PAGE, heading))[1]
    return {label: NUMBER.findall(cells) for label, cells in re.findall(r"(?m)^\| (.*?) \|(.*)", table)}
