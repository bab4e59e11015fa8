"""Keeps `git add -A` from staging the secrets that pychain writes.

The patterns name only those files, because the directory may be a user's project. They go into the directory's
`.gitignore`, whose first line shows that pychain has written it. A user's own `.gitignore` is never changed, so there
the patterns go into `.git/info/exclude` of the repository around the directory.
"""

from __future__ import annotations

import os
import re
from collections.abc import Iterable
from pathlib import Path

from pychain.base.errors import format_os_error
from pychain.system.files import make_directory, open_internal, sync_directory, sync_file
from pychain.system.layout import IGNORE_FILE, SECRETS

_HEADING = b"# pychain has added these lines, because the files hold secrets."
_MAX_BYTES = 1_000_000
"""How much of an existing file is read."""


def hide_from_git(directory: Path, patterns: Iterable[str] = SECRETS) -> None:
    """Make git ignore files in an existing directory. Call it before they are written.

    patterns: paths that are relative to the directory, with `*` as a wildcard. Default: a data directory's secrets.

    A failure is only logged, because most directories are in no repository.
    """
    try:
        file, prefix = directory / IGNORE_FILE, b"/"
        if _is_users(file):
            real = directory.resolve()
            top = next((each for each in (real, *real.parents) if os.path.exists(each / ".git")), None)
            if top is None:
                return
            file = _find_git_directory(top) / "info" / "exclude"
            prefix += b"".join(_escape(part) + b"/" for part in real.relative_to(top).parts)
            make_directory(file.parent)
        _add_lines(file, [prefix + os.fsencode(pattern) for pattern in patterns])
    except OSError as error:
        from pychain.base.log import get_logger  # imported late, to keep commands quick to start

        get_logger(__name__).warning("git may not ignore the secrets in %s: %s", directory, format_os_error(error))


def is_generated_ignore_file(path: Path) -> bool:
    """Returns True if `path` is a `.gitignore` with nothing but what pychain writes into a data directory."""
    if path.name != IGNORE_FILE or not os.path.lexists(path):
        return False
    try:
        return not _is_users(path) and {_HEADING, *(f"/{each}".encode() for each in SECRETS)} >= {*_read_lines(path)}
    except OSError:
        return False


def _is_users(file: Path) -> bool:
    """Returns True if something other than pychain's file has this path. A crash can leave that file empty."""
    if not os.path.lexists(file):
        return False
    return file.is_symlink() or not file.is_file() or _read_lines(file)[:1] not in ([], [_HEADING])


def _find_git_directory(top: Path) -> Path:
    """Returns the directory of a working tree's repository. A submodule or a further working tree only points to it."""
    directory = top / ".git"
    if directory.is_file():
        directory = top / os.fsdecode(directory.read_bytes().removeprefix(b"gitdir:").strip())
    if (directory / "commondir").is_file():
        directory /= os.fsdecode((directory / "commondir").read_bytes().strip())
    (directory / "HEAD").lstat()  # raises unless it is a repository, so that nothing is written elsewhere
    return directory


def _escape(name: str) -> bytes:
    """Returns the pattern that matches a directory's name. A pattern cannot hold a line break."""
    return re.sub(rb"[\r\n]", b"?", re.sub(rb"([*?\[\\])", rb"\\\1", os.fsencode(name)))


def _read_lines(file: Path) -> list[bytes]:
    try:
        with file.open("rb") as opened:
            return [line for line in opened.read(_MAX_BYTES).splitlines() if line]
    except FileNotFoundError:
        return []


def _add_lines(file: Path, lines: list[bytes]) -> None:
    """Append the lines that a file lacks. One write does it, so two processes can at worst repeat the lines."""
    present = _read_lines(file)
    missing = [line for line in dict.fromkeys([_HEADING, *lines]) if line not in present]
    if not missing:
        return
    with open(open_internal(file, os.O_WRONLY | os.O_APPEND), "wb") as out:
        # The last line of an edited file may lack its end.
        out.write((b"\n" if present else b"") + b"".join(line + b"\n" for line in missing))
        out.flush()
        sync_file(out.fileno())
    sync_directory(file.parent)
