"""pytest loads our plugin at each start, so the plugin must not break a version that is older than it supports."""

import sys

import pytest

from tests.testing.runtimes import install_pytest, run_pytest

TESTS = """
def test_unrelated():
    assert 1 + 1 == 2

def test_unrelated_failure():
    assert 1 + 1 == 3

def test_node(pychain_node):
    assert pychain_node.mine()
"""


@pytest.mark.foreign
@pytest.mark.skipif(sys.version_info >= (3, 14), reason="these versions of pytest do not run on Python 3.14")
@pytest.mark.parametrize(
    ("version", "option", "expected"),
    [
        ("6.2.5", "--pychain-world=virtual", ["1 failed, 1 passed", "fixture needs pytest 7 or newer, not 6.2.5"]),
        ("6.2.5", "--pychain-explore=2", ["--pychain-explore needs pytest 7 or newer, not 6.2.5"]),
        ("7.0.1", "--pychain-world=virtual", ["1 failed, 2 passed"]),
        ("7.0.1", "--pychain-explore=2", ["1 failed, 2 passed"]),
    ],
)
def test_older_pytest_runs_a_test_or_names_the_version_that_it_needs(tmp_path, monkeypatch, version, option, expected):
    monkeypatch.setenv("PYTHONPATH", str(install_pytest(version)))
    (tmp_path / "test_mixed.py").write_text(TESTS)

    done = run_pytest(tmp_path, option)

    for text in expected:
        assert text in done.stdout + done.stderr
