"""Writing files: whole or not at all, without harm to what already is at their path.

`written` is for a path that a person has chosen: links are followed, devices and pipes are written to. `replaced` and
`open_own` are for files that the program keeps for itself in its directories: they never follow a link, which somebody
else may have put there.
"""

from __future__ import annotations

import errno
import fcntl
import os
import re
import stat
import sys
from collections.abc import Iterator
from contextlib import AbstractContextManager, contextmanager, suppress
from pathlib import Path
from typing import BinaryIO

from pychain.base.text import printable
from pychain.system.changes import put_in_place
from pychain.system.irreplaceable import refuse_irreplaceable

STANDARD = Path("-")
"""The path that stands for standard input or output."""
PART_SUFFIX = ".part"
"""Of a file that is being written."""
_MAX_LINKS = 40
"""As many links in a row as Linux follows."""
_DESCRIPTOR = re.compile(r"/(?:dev|proc/(?:self|thread-self))/fd/(\d{1,9})")
_NO_ROOM = "make room there, and try again"
_REMEDIES = {
    errno.ENOSPC: _NO_ROOM,
    errno.EDQUOT: _NO_ROOM,
    errno.EIO: "the disk may be failing, so try another one",
    errno.EINVAL: "its file system cannot do this, so try another one",
    errno.EROFS: "choose a directory elsewhere",
}
"""What helps, by the system's code for what went wrong."""
_NO_SYNC = (errno.EINVAL, errno.EBADF, errno.EACCES)
"""What file systems answer that cannot sync directories (CIFS, shared folders of virtual machines; NetBSD), and those
that may be written but not read. PostgreSQL forgives the same ones."""


@contextmanager
def written(path: Path, *, private: bool = False, update: bool = False) -> Iterator[BinaryIO]:
    """A file to write, which replaces the one at `path` when the block ends; after an exception that is as it was.

    A link stays, and the file that it points to is replaced. A device, a pipe, or a descriptor such as `/dev/stdout`
    (or `-`) gets the bytes as they are written. Only the owner can read a new private file; any other has the mode of
    the user's umask, or keeps that of the file before it.

    Raises FileExistsError instead of replacing a file that cannot be made again, such as a wallet. `update` turns this
    check off, for a caller that has read the file and keeps what matters of it.
    """
    try:
        with _opened(path, private, update) as out:
            yield out
    except OSError as error:
        if error.strerror and error.filename in (None, os.path.realpath(path)):
            error.filename = str(path)
        raise


def _opened(path: Path, private: bool, update: bool) -> AbstractContextManager[BinaryIO]:
    descriptor = _descriptor(path, standard=1)
    if descriptor is not None:
        return os.fdopen(os.dup(descriptor), "wb")
    target = Path(os.path.realpath(path))
    before = _status(target)
    if not update:
        refuse_irreplaceable(target)
    if before is None or (stat.S_ISREG(before.st_mode) and os.access(target.parent, os.W_OK)):
        return replaced(target, private=private, mode=None if before is None else stat.S_IMODE(before.st_mode))
    return target.open("wb")


@contextmanager
def replaced(path: Path, *, private: bool = True, mode: int | None = None) -> Iterator[BinaryIO]:
    """A file to write, which takes the place of whatever is at `path` when the block ends: atomically and durably.

    `mode`: the permissions of a file that is not private, if not those of the user's umask.
    """
    part = path.with_name(path.name + PART_SUFFIX)
    with _explained(part, path, "; nothing was changed"):
        part.unlink(missing_ok=True)  # of a process that was killed
        try:
            descriptor = os.open(part, os.O_WRONLY | os.O_CREAT | os.O_EXCL | os.O_CLOEXEC, 0o600 if private else 0o666)
            with os.fdopen(descriptor, "wb") as out:
                _keep_owner(descriptor, path)
                if mode is not None and not private:
                    os.fchmod(descriptor, mode)
                yield out
                out.flush()
                sync_file(descriptor)
                if not _is_at(descriptor, part):
                    raise OSError(errno.EBUSY, "another process writes this file too", str(path))
            put_in_place(part, path)
        except FileExistsError:  # the part of another process
            raise
        except BaseException:
            with suppress(OSError):
                part.unlink()
            raise
    try:
        sync_directory(path.parent)
    except OSError as error:
        import logging  # commands start without it

        text = f"{path} is written, but may not survive a power cut: {error.strerror}"
        logging.getLogger(__name__).warning("%s", printable(text))


def write_whole(path: Path, data: bytes, *, private: bool = True, update: bool = False) -> None:
    """`written` with all of its bytes."""
    with written(path, private=private, update=update) as out:
        out.write(data)


def open_input(path: Path, buffer_bytes: int = -1) -> BinaryIO:
    """A file to read: also a device, a pipe, or a descriptor such as `/dev/stdin` (or `-`)."""
    descriptor = _descriptor(path, standard=0)
    return open(path if descriptor is None else os.dup(descriptor), "rb", buffer_bytes)


def open_own(path: Path, flags: int) -> int:
    """The descriptor of a file of the program's own, created if it is missing. OSError if it is a link or no file."""
    try:
        with _explained(path, path):
            descriptor = os.open(path, flags | os.O_CREAT | os.O_NOFOLLOW | os.O_NONBLOCK | os.O_CLOEXEC, 0o600)
    except OSError as error:
        if error.errno != errno.ELOOP:
            raise
        raise OSError(errno.ELOOP, "this must be a file, not a link", str(path)) from None
    if not stat.S_ISREG(os.fstat(descriptor).st_mode):
        os.close(descriptor)
        raise OSError(errno.EINVAL, "this must be a file", str(path))
    return descriptor


def is_standard_output(path: Path) -> bool:
    """Whether what is written to `path` goes where this process prints."""
    if path == STANDARD:
        return True
    with suppress(OSError):
        return os.path.samestat(os.stat(path), os.fstat(1))
    return False


def make_directory(path: Path) -> None:
    """Create a directory and its missing parents for the owner alone, whatever the umask. Their names are durable."""
    if path.is_dir():
        return
    if not path.parent.exists():
        make_directory(path.parent)
    with _explained(path, path):
        path.mkdir(mode=0o700, exist_ok=True)
        sync_directory(path.parent)


def sync_file(descriptor: int) -> None:
    """Make a file's bytes durable."""
    if sys.platform != "darwin":
        os.fdatasync(descriptor)
        return
    try:
        fcntl.fcntl(descriptor, fcntl.F_FULLFSYNC)  # fsync stops at the drive's own cache
    except OSError:  # volumes that lack it, such as exFAT and SMB
        os.fsync(descriptor)


def sync_directory(path: Path) -> None:
    """Make the names in a directory durable, where its file system can do that."""
    try:
        descriptor = os.open(path, os.O_RDONLY | os.O_DIRECTORY)
        try:
            os.fsync(descriptor)
        finally:
            os.close(descriptor)
    except OSError as error:
        if error.errno not in _NO_SYNC:
            raise


@contextmanager
def _explained(opened: Path, path: Path, outcome: str = "") -> Iterator[None]:
    """Name the file that a person knows in an error, and say what helps."""
    try:
        yield
    except OSError as error:
        if error.strerror and error.filename in (None, str(opened)):
            error.filename, error.filename2 = str(path), None
            if error.errno in _REMEDIES:
                error.strerror += f"{outcome}: {_REMEDIES[error.errno]}"
        raise


def _descriptor(path: Path, *, standard: int) -> int | None:
    """The open descriptor that a path names, also through links. Opening it by its path would fail for a socket, and
    start again at the beginning of a file."""
    if path == STANDARD:
        return standard
    for _ in range(_MAX_LINKS):
        if match := _DESCRIPTOR.fullmatch(os.path.abspath(path)):
            return int(match[1])
        try:
            path = path.parent / os.readlink(path)
        except OSError:
            return None
    return None


def _status(path: Path) -> os.stat_result | None:
    try:
        return path.stat()
    except FileNotFoundError:
        return None


def _keep_owner(descriptor: int, path: Path) -> None:
    """Leave a file with its owner when root replaces it."""
    before = _status(path) if os.geteuid() == 0 else None
    if before is not None:
        with suppress(PermissionError):  # root of a container
            os.fchown(descriptor, before.st_uid, before.st_gid)


def _is_at(descriptor: int, path: Path) -> bool:
    with suppress(FileNotFoundError):
        return os.path.samestat(os.fstat(descriptor), path.lstat())
    return False
