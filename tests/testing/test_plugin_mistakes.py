"""A plugin's exception fails the test whatever the warning filters are, and so does a hook that is surely misspelt."""

import subprocess
import sys
import warnings
from collections.abc import Callable
from pathlib import Path

import pytest

from pychain.testing import Network, network
from tests.testing.runtimes import TIMEOUT_S, in_both_runtimes
from tests.testing.test_late_verdicts import list_failures
from tests.testing.test_mistakes import write_plugin

RAISING_HOOK = "on_connect(self, peer): raise KeyError(peer)"
FILTERED = """
import warnings, pytest
from pychain.testing import network

def run():
    with network(2, world="virtual", settings={"plugins": ["chat.py"]}):
        pass

@pytest.fixture
def always():
    warnings.simplefilter("always")

@pytest.fixture
def ignore():
    with warnings.catch_warnings(action="ignore"):
        yield

def test_always(always):
    run()

def test_always_with_a_fixture(always, pychain_network):
    pychain_network(2, settings={"plugins": ["chat.py"]})

def test_always_in_the_test():
    with warnings.catch_warnings(action="always"):
        run()

@pytest.mark.filterwarnings("ignore:.+")
def test_any_text():
    run()

def test_always_and_another_warning(always):
    with pytest.warns(UserWarning):
        warnings.warn("another")
        run()

def test_ignore_and_another_warning(ignore):
    with pytest.warns(UserWarning):
        warnings.warn("another")
        run()

def test_meant(always):
    with pytest.warns(RuntimeWarning, match="exception in node"):
        run()

def test_meant_and_recorded(recwarn, ignore_nothing):
    run()
    assert recwarn.pop(RuntimeWarning) and recwarn.pop(RuntimeWarning)

@pytest.fixture
def ignore_nothing():
    pass
"""


def test_exception_in_a_hook_fails_under_every_filter_of_pytest(tmp_path: Path) -> None:
    write_plugin(tmp_path, RAISING_HOOK)

    assert list_failures(tmp_path, FILTERED, "--pychain-world=virtual") == {
        "always",
        "always_with_a_fixture",
        "always_in_the_test",
        "any_text",
        "always_and_another_warning",
        "ignore_and_another_warning",
    }


def test_exception_in_a_hook_fails_under_the_option_w_always(tmp_path: Path) -> None:
    settings = write_plugin(tmp_path, RAISING_HOOK)
    script = f"from pychain.testing import network\nwith network(2, world='virtual', settings={settings}): pass"

    done = subprocess.run(
        [sys.executable, "-Wa", "-c", script], capture_output=True, text=True, check=False, timeout=TIMEOUT_S
    )

    assert (done.returncode, "RuntimeWarning: exception in node" in done.stderr) == (1, True)


@in_both_runtimes
@pytest.mark.usefixtures("_world")
@pytest.mark.filterwarnings("ignore::RuntimeWarning")
def test_misspelt_hook_fails(pychain_network: Callable[..., Network], tmp_path: Path) -> None:
    settings = write_plugin(tmp_path, "on_mesage(self, peer, message): ...  # on_mesage is called by the node")

    with pytest.raises(RuntimeWarning, match=r"never calls Chat\.on_mesage"):
        pychain_network(1, settings=settings)


@pytest.mark.parametrize(
    "use",
    [
        "on_connect(self, peer): self.on_first_connect(peer)",
        "on_connect(self, peer): self.call_later(1, lambda: self.on_first_connect(peer))",
        "on_connect(self, peer, kind='first_connect'): getattr(self, f'on_{kind}')(peer)",
        "on_connect(self, peer, kind='first_connect'): getattr(self, 'on_%s' % kind)(peer)",
        "on_connect(self, peer): self.STEPS[0](self, peer)\n    STEPS = [on_first_connect]",
        "on_connect(self, peer): greet(self, peer)\ndef greet(chat, peer): chat.on_first_connect(peer)",
    ],
)
def test_helper_that_is_named_nearly_like_a_hook_passes(use: str, tmp_path: Path) -> None:
    settings = write_plugin(tmp_path, "on_first_connect(self, peer): self.publish('greeted')", use)

    with warnings.catch_warnings(action="ignore"), network(2, world="virtual", settings=settings) as net:
        assert net[0].wait_log("greeted")
