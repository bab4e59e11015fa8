"""Locks between processes, by the operating system: they end with their holder, however it ends."""

from __future__ import annotations

import fcntl
import os
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from pychain.system.files import make_directory, open_own
from pychain.wallet.keystore.errors import KeystoreError

LOCK_WAIT_S = 30.0
"""How long a process waits for another: opening a wallet may take a second or two."""
_POLL_S = 0.05


@contextmanager
def exclusive(path: Path, what: str) -> Iterator[None]:
    """Hold the lock on a file, which is created if missing; `what` names it in the error when the wait is too long."""
    make_directory(path.parent)
    descriptor = open_own(path, os.O_RDWR)
    try:
        _wait(descriptor, what)
        yield
    finally:
        os.close(descriptor)  # which releases the lock


def _wait(descriptor: int, what: str) -> None:
    give_up = time.monotonic() + LOCK_WAIT_S
    while True:
        try:
            fcntl.flock(descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            if time.monotonic() > give_up:
                raise KeystoreError(f"another process holds {what}") from None
            time.sleep(_POLL_S)
        except OSError as error:
            line = f"{what} cannot be locked ({error.strerror}): the data directory needs a file system with locks"
            raise KeystoreError(line) from None
        else:
            return
