"""Helper processes: started so that nothing of their surroundings gets into them, and ended with the process that they
belong to, however that ends.

The latter is a pipe: the parent holds its write end until it ends, and the helper, which has the read end as its
standard input, stops at end of file. A forked child of the parent closes its copy of the write end, because the helpers
would otherwise live as long as that child.
"""

from __future__ import annotations

import os
import signal
import site
import sys
import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from functools import cache
from pathlib import Path

STOP_ON_EOF = "--stop-on-eof"
"""The option of our programs with which they end with their standard input."""
_READ_BYTES = 4096
_WRITE_ENDS: set[int] = set()
"""The write ends of the pipes that this process has made for its helpers."""


def isolated_python(module: str) -> list[str]:
    """The command that runs a module of this package in a process of its own. Python's isolated mode ignores the
    working directory, PYTHONPATH and its kin, so no file there is imported by mistake or by malice."""
    return [sys.executable, *(["-E", "-P"] if _is_in_user_site() else ["-I"]), "-m", module]


def bare_environment() -> dict[str, str]:
    """The environment of a process that holds secrets: nothing, but what its interpreter may need to start."""
    libraries = f"{sys.base_prefix}/lib"
    found = libraries in os.environ.get("LD_LIBRARY_PATH", "").split(":")
    return {"LD_LIBRARY_PATH": libraries} if found else {}


@contextmanager
def isolated_workers() -> Iterator[None]:
    """Within this block, `multiprocessing` starts its processes as `isolated_python` does. They get the import path of
    this process afterwards."""
    before = {name: os.environ.pop(name, None) for name in ("PYTHONPATH", "PYTHONSAFEPATH")}
    os.environ["PYTHONSAFEPATH"] = "1"
    try:
        yield
    finally:
        del os.environ["PYTHONSAFEPATH"]
        os.environ.update({name: value for name, value in before.items() if value is not None})


@cache
def parent_pipe() -> int:
    """The read end of a pipe that stays open until this process ends: the standard input of its helpers."""
    read_end, write_end = os.pipe()
    _WRITE_ENDS.add(write_end)
    return read_end


class ParentPipe:
    """The same under a name, so that other processes can start helpers that end with this one."""

    def __init__(self, path: Path) -> None:
        path.unlink(missing_ok=True)  # of a killed process
        os.mkfifo(path, 0o600)
        self._path = path
        reader = open_parent_pipe(path)  # without one, opening the other end would fail
        self._write_end = os.open(path, os.O_WRONLY | os.O_CLOEXEC)
        _WRITE_ENDS.add(self._write_end)
        self._owner = os.getpid()
        os.close(reader)

    def close(self) -> None:
        """End the helpers that still run. Does nothing in a forked child."""
        if os.getpid() == self._owner:
            self._path.unlink(missing_ok=True)
            _WRITE_ENDS.remove(self._write_end)
            os.close(self._write_end)


def _close_inherited_pipes() -> None:
    while _WRITE_ENDS:
        os.close(_WRITE_ENDS.pop())
    parent_pipe.cache_clear()


os.register_at_fork(after_in_child=_close_inherited_pipes)


def open_parent_pipe(path: Path) -> int:
    """The read end of a `ParentPipe`. FileNotFoundError if there is none."""
    descriptor = os.open(path, os.O_RDONLY | os.O_NONBLOCK | os.O_NOFOLLOW | os.O_CLOEXEC)
    os.set_blocking(descriptor, True)
    return descriptor


def stop_on_eof(descriptor: int = 0, clean_up: Callable[[], None] = lambda: None) -> None:
    """Stop this process in order, by SIGTERM, once `descriptor` is at its end. `clean_up` runs first, on a thread."""

    def wait() -> None:
        with suppress(OSError):
            while os.read(descriptor, _READ_BYTES):
                pass
        try:
            clean_up()
        finally:
            os.kill(os.getpid(), signal.SIGTERM)

    threading.Thread(target=wait, name="stop-on-eof", daemon=True).start()


def _is_in_user_site() -> bool:
    """Whether this package was installed for one user (`pip install --user`), where isolated mode does not look."""
    return bool(site.ENABLE_USER_SITE) and any(Path(site.getusersitepackages()).glob("*pychain*"))
