"""Stopping a shell command."""

import asyncio
import errno
import os

import pytest

from pychain.system.shell import start_command, stop_command


def test_command_that_has_just_exited_is_stopped_on_macos(monkeypatch: pytest.MonkeyPatch) -> None:
    def refuse(*_: int) -> None:
        raise PermissionError(errno.EPERM, "macOS sends no signal to a group that has only a zombie")

    monkeypatch.setattr(os, "killpg", refuse)
    process = start_command("exit 3")
    asyncio.run(stop_command(process))
    assert process.returncode == 3
