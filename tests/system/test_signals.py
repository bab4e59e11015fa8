"""Tests of which termination signals a program handles, and of what the first and the second signal do."""

from __future__ import annotations

import asyncio
import os
import signal
import subprocess
import sys
from collections.abc import Iterator

import pytest

from pychain.system.signals import ENDING, on_first_signal, unignored_signals


@pytest.fixture(autouse=True)
def _restore_signal_handlers() -> Iterator[None]:
    before = {number: signal.getsignal(number) for number in ENDING}
    yield
    for number, handler in before.items():
        signal.signal(number, handler)


def test_ignored_signals_stay_ignored_except_sigterm() -> None:
    for number in ENDING:
        signal.signal(number, signal.SIG_IGN)
    assert unignored_signals() == [signal.SIGTERM], "SIGTERM must be handled even if it was ignored"
    signal.signal(signal.SIGHUP, signal.SIG_DFL)
    assert unignored_signals() == [signal.SIGTERM, signal.SIGHUP]


def test_second_signal_has_the_default_action() -> None:
    """SIGINT is ignored, so SIGHUP is the first signal. After it, the handled signals have their default action."""
    signal.signal(signal.SIGINT, signal.SIG_IGN)
    signal.signal(signal.SIGHUP, signal.SIG_DFL)

    async def wait() -> None:
        stopped = asyncio.Event()
        on_first_signal(stopped.set)
        os.kill(os.getpid(), signal.SIGINT)
        os.kill(os.getpid(), signal.SIGHUP)
        await stopped.wait()
        assert [signal.getsignal(number) for number in ENDING] == [signal.SIG_IGN, signal.SIG_DFL, signal.SIG_DFL]

    asyncio.run(wait())


@pytest.mark.linux("PID namespaces")
@pytest.mark.needs("unshare")
def test_sigterm_ends_the_first_process_of_a_container() -> None:
    """The kernel ignores default signal actions for PID 1, so the program must handle SIGTERM itself."""
    container = ["unshare", "--map-root-user", "--pid", "--fork", "--kill-child"]
    if subprocess.run([*container, "true"], check=False).returncode != 0:
        pytest.skip("no PID namespace can be made here")
    program = """
import os, signal, pychain.cli.main
assert os.getpid() == 1
pychain.cli.main.main = lambda: os.kill(os.getpid(), signal.SIGTERM)
pychain.cli.begin()
"""
    assert subprocess.run([*container, sys.executable, "-c", program], check=False).returncode == 128 + signal.SIGTERM
