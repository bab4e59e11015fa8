"""Collects what a program under test prints.

The program writes to a pipe, as it does under systemd or Docker, and a thread copies that into a file. If the program
had the file itself, a script's `> /dev/stderr` would empty it, and a full disk would break the program's log too.
"""

import fcntl
import os
import selectors
import signal
import sys
import tempfile
import threading
import weakref
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

from pychain.system.thread_lock import Lock

PIPE_BYTES = 2**20
"""The most that a pipe holds on Linux, unless root has allowed more."""
TAIL_BYTES = 16_384


class ProgramOutput:
    """The standard output and error of all starts of one program.

    The file is deleted with this object, unless `keep` was called.
    """

    def __init__(self, folder: Path | None) -> None:
        """folder: where to create the file. The default is the temporary directory."""
        descriptor, name = tempfile.mkstemp(prefix="pychain-program-", suffix=".log", dir=folder)
        self._path = Path(name)
        self._file = os.fdopen(descriptor, "wb")
        self._deletion = weakref.finalize(self, _delete, self._path, os.getpid())
        self._lock = Lock()
        self._read_end, self.write_end = os.pipe()
        os.set_blocking(self._read_end, False)
        self._stop_read_end, self._stop_write_end = os.pipe()
        self._thread = threading.Thread(target=self._copy_until_stopped, name="pychain-program-output", daemon=True)
        self._thread.start()

    def _copy_until_stopped(self) -> None:
        with selectors.DefaultSelector() as selector:
            selector.register(self._read_end, selectors.EVENT_READ)
            selector.register(self._stop_read_end, selectors.EVENT_READ)
            while all(key.fd == self._read_end for key, _ in selector.select()):
                self._copy_waiting_bytes()

    def _copy_waiting_bytes(self) -> None:
        """Copy all that the program has written so far."""
        # Besides an empty pipe, the error can be a full disk, which must not make the program wait for ever.
        with self._lock, suppress(OSError):
            if not self._file.closed:
                self._file.write(os.read(self._read_end, PIPE_BYTES))
                self._file.flush()

    def read(self) -> str:
        self._copy_waiting_bytes()
        return self._path.read_bytes().decode(errors="replace")

    def read_lines(self, position: int) -> Iterator[tuple[str, int]]:
        """Yields each line from a position in bytes, with its line break if it has one, and the position after it."""
        self._copy_waiting_bytes()
        with self._path.open("rb") as file:
            file.seek(position)
            for line in file:
                position += len(line)
                yield line.decode(errors="replace"), position

    def read_tail(self, count: int) -> tuple[list[str], bool]:
        """Returns at most `count` last lines, and whether they are the whole output."""
        self._copy_waiting_bytes()
        with self._path.open("rb") as file:
            start = file.seek(max(0, file.seek(0, os.SEEK_END) - TAIL_BYTES))
            lines = file.read(TAIL_BYTES).decode(errors="replace").splitlines()
        return lines[-count:], start == 0 and len(lines) <= count

    @contextmanager
    def stopping_writers(self, group: int) -> Iterator[None]:
        """Let the kernel stop a process group as soon as anything is printed, until the block ends. It needs Linux."""
        assert sys.platform == "linux"
        flags = fcntl.fcntl(self._read_end, fcntl.F_GETFL)
        fcntl.fcntl(self._read_end, fcntl.F_SETOWN, -group)
        fcntl.fcntl(self._read_end, fcntl.F_SETSIG, signal.SIGSTOP)
        try:
            fcntl.fcntl(self._read_end, fcntl.F_SETFL, flags | os.O_ASYNC)
            yield
        finally:
            fcntl.fcntl(self._read_end, fcntl.F_SETFL, flags)
            with suppress(OSError):
                os.killpg(group, signal.SIGCONT)

    def keep(self) -> Path:
        """Returns the file's path, and leaves the file for the user to read."""
        self._deletion.detach()
        return self._path

    def close(self) -> None:
        """Stop collecting. The output can still be read."""
        os.write(self._stop_write_end, b"\0")
        self._thread.join()
        self._copy_waiting_bytes()
        with self._lock, suppress(OSError):
            for descriptor in (self._read_end, self.write_end, self._stop_read_end, self._stop_write_end):
                os.close(descriptor)
            self._file.close()


def _delete(path: Path, owner_pid: int) -> None:
    if os.getpid() == owner_pid:  # a forked child also runs this when it exits
        path.unlink(missing_ok=True)
