"""The test suite itself: what its commands select, and that it leaves the user's home alone."""

import subprocess
import sys
import warnings
from collections import Counter
from pathlib import Path

import pytest

from tests.testing.runtimes import run_pytest

ROOT = Path(__file__).parents[2]
UNFRIENDLY = [sys.executable, ROOT / ".ci" / "unfriendly.py"]
MANY_CASES = """
import pytest

@pytest.mark.parametrize("number", range(100))
def test_many(number): ...

def test_single(): ...
"""


def test_quick_list_covers_each_package_with_code():
    paths = (ROOT / "tests" / "quick.txt").read_text().split()
    packages = {file.parent.name for file in ROOT.glob("pychain/*/*.py") if file.name != "__init__.py"}
    assert [path for path in paths if not (ROOT / path).exists()] == []
    assert packages - {path.split("/")[1] for path in paths} == set()


@pytest.mark.parametrize(
    ("script", "code", "output"),
    [
        ("mkdir ~/.cache && touch ~/.cache/fonts", 0, ""),
        ("exit 3", 3, ""),
        ('echo >> "$HISTFILE"', 1, "The command changed ~/history.\n"),
        ('touch "$PYCHAIN_DATADIR/key"', 1, "The command changed ~/node/key.\n"),
        ("rm ~/.bash_history", 1, "The command changed ~/.bash_history.\n"),
    ],
)
def test_unfriendly_shell_reports_each_change_but_caches(script, code, output):
    done = subprocess.run([*UNFRIENDLY, "sh", "-c", script], capture_output=True, text=True, check=False)
    assert (done.returncode, done.stdout) == (code, output)


@pytest.mark.wide
def test_max_cases_draws_from_the_selected_cases_by_the_seed(tmp_path, monkeypatch):
    monkeypatch.setenv("PYTHONPATH", str(ROOT))
    (tmp_path / "test_cases.py").write_text(MANY_CASES)

    def collect(seed):
        options = ["-ptests.conftest", "-ppytest_timeout", "--collect-only", "-q", "--max-cases=3", f"--seed={seed}"]
        lines = run_pytest(tmp_path, *options, "-k", "many[9 or single").stdout.splitlines()
        return [line.partition("::")[2] for line in lines if "::" in line]

    first = collect(1)
    assert Counter(name.partition("[")[0] for name in first) == {"test_many": 3, "test_single": 1}
    assert collect(1) == first != collect(2)


@pytest.mark.wide
@pytest.mark.parametrize("has_failed", [True, False])
def test_only_a_failed_run_without_the_c_core_says_how_to_build_it(tmp_path, monkeypatch, has_failed):
    monkeypatch.setenv("PYTHONPATH", str(ROOT))
    test = f"from pychain import native\n\ndef test_one():\n    native.compiled = False\n    assert {not has_failed}\n"
    (tmp_path / "test_one.py").write_text(test)

    done = run_pytest(tmp_path, "-ptests.conftest", "-ppytest_timeout", "--cold")

    assert (done.returncode, "without the C core" in done.stdout) == (int(has_failed), has_failed)


def test_warning_of_a_free_threaded_python_about_lmdb_is_no_error():
    text = "The global interpreter lock (GIL) has been enabled to load module 'lmdb.cpython'"
    warnings.warn(text, RuntimeWarning, stacklevel=1)
