"""Selects a sample of the tests' cases, and says how to run the tests that the default selection has left out."""

from collections import Counter, defaultdict
from random import Random

import pytest

OPTIONAL_SETS = ("long", "foreign", "wide")
"""The markers that `addopts` in pyproject.toml excludes. A test with several of them counts for the first."""


class LeftOutTests:
    """A pytest plugin that counts the deselected tests of each optional set, and reports them at the end."""

    def __init__(self, config):
        self._config = config
        self._counts = Counter()

    def pytest_deselected(self, items):
        for item in items:
            self._counts.update([name for name in OPTIONAL_SETS if item.get_closest_marker(name)][:1])

    def pytest_sessionfinish(self):
        if hasattr(self._config, "workeroutput"):
            self._config.workeroutput["left_out"] = dict(self._counts)

    @pytest.hookimpl(optionalhook=True)
    def pytest_testnodedown(self, node):
        """With `-n`, only the workers collect tests, and each of them collects all."""
        self._counts = Counter(getattr(node, "workeroutput", {}).get("left_out", self._counts))

    def pytest_terminal_summary(self, terminalreporter):
        is_default = self._config.option.markexpr == "not foreign and not long and not wide"
        if is_default and self._counts:
            sets = ", ".join(f"{count} with `-m {name}`" for name, count in sorted(self._counts.items()))
            terminalreporter.write_line(f"Further tests were left out. Run {sets}, or all with `-m ''`.")
            terminalreporter.write_line("Some of them need `pip install -e '.[test]'`.")


class SampledCases:
    """A pytest plugin that keeps at most `limit` of the selected cases of each function, chosen by `--seed`."""

    def __init__(self, limit):
        self._limit = limit

    @pytest.hookimpl(trylast=True)  # after `-m` and `-k`
    def pytest_collection_modifyitems(self, config, items):
        functions = defaultdict(list)
        for item in items:
            functions[item.nodeid.partition("[")[0]].append(item)
        dropped = set()
        for name, cases in functions.items():
            # Each function has its own generator, so a run of one folder draws the same cases as a run of all.
            Random(f"{config.getoption('--seed')} {name}").shuffle(cases)
            dropped.update(cases[self._limit :])
        config.hook.pytest_deselected(items=[item for item in items if item in dropped])
        items[:] = [item for item in items if item not in dropped]
