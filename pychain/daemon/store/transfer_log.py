"""The write-ahead log of locally submitted transfers, with one file per segment (see `ledger.store.TransferLog`).

An append survives a crash of the process at once, and a power failure after about `SYNC_DELAY_S`.
"""

from __future__ import annotations

import os
import re
import threading
from contextlib import suppress
from pathlib import Path
from typing import Final

from pychain.ledger.store import StoreError
from pychain.system.files import open_internal, sync_directory, sync_file

SYNC_DELAY_S: Final = 0.5
"""Seconds from an append until a timer thread syncs it. Otherwise the OS could keep it in memory for 30 s."""

_NAME: Final = "own-transfers-v1.{}.log"
"""The file name includes the format version, so that this version ignores the files of a later one."""
_NAME_PATTERN: Final = re.compile(r"own-transfers-v1\.(\d{1,18})\.log")


class FileLog:
    """A `TransferLog` whose segments are files in one directory."""

    def __init__(self, directory: Path) -> None:
        self._directory = directory
        self._open: tuple[int, int] | None = None
        """The number and the file descriptor of the segment that was last appended to."""
        self._lock = threading.Lock()
        self._unsynced: dict[int, None] = {}
        """The segments that `_timer` will sync. Guarded by `_lock`."""
        self._timer: threading.Timer | None = None

    def segments(self) -> dict[int, bytes]:
        """Returns the contents of all segments by number. Raises StoreError if one cannot be read."""
        try:
            return {number: self._path(number).read_bytes() for number in self._numbers()}
        except OSError as error:
            raise self._failure("read", error) from error

    def append(self, segment: int, data: bytes) -> None:
        """Append bytes to a segment, and schedule a sync. Raises StoreError if the write fails."""
        try:
            if self._open is None or self._open[0] != segment:
                self._close_file()
                self._open = segment, open_internal(self._path(segment), os.O_WRONLY | os.O_APPEND)
            # `os.write` may write only a part of the data.
            while data:
                data = data[os.write(self._open[1], data) :]
        except OSError as error:
            raise self._failure("write", error) from error
        with self._lock:
            # Only the first append since the last sync starts a timer. Later appends share that sync.
            if not self._unsynced:
                self._timer = threading.Timer(SYNC_DELAY_S, self._sync)
                self._timer.start()
            self._unsynced[segment] = None

    def discard(self, before: int) -> None:
        """Delete the segments with numbers below `before`. Raises StoreError if that fails."""
        try:
            if self._open is not None and self._open[0] < before:
                self._close_file()
            for number in self._numbers():
                if number < before:
                    self._path(number).unlink()
        except OSError as error:
            raise self._failure("shorten", error) from error

    def close(self) -> None:
        """Sync what is left, and close the file."""
        if self._timer is not None:
            self._timer.cancel()
            self._timer.join()
        self._sync()
        self._close_file()

    def _sync(self) -> None:
        """Sync the segments that were written since the last sync. Errors are ignored."""
        with self._lock:
            segments, self._unsynced = self._unsynced, {}
        for segment in segments:
            # The segment may have been discarded. A failing disk stops the node at its next commit.
            with suppress(OSError), self._path(segment).open("rb") as file:
                sync_file(file.fileno())
                sync_directory(self._directory)

    def _close_file(self) -> None:
        if self._open is not None:
            (_, descriptor), self._open = self._open, None
            os.close(descriptor)

    def _path(self, segment: int) -> Path:
        return self._directory / _NAME.format(segment)

    def _numbers(self) -> list[int]:
        """Returns the numbers of the existing segment files in ascending order."""
        matches = map(_NAME_PATTERN.fullmatch, os.listdir(self._directory))
        return sorted([int(match[1]) for match in matches if match])

    def _failure(self, verb: str, error: OSError) -> StoreError:
        text = f"cannot {verb} the log of local transfers in {self._directory}: {error.strerror}"
        return StoreError(text, error.errno)
