"""Gives new files to the owner of a directory, so that a command run with `sudo` does not lock a service out."""

from __future__ import annotations

import os
from contextlib import suppress
from pathlib import Path


def give_to_owner(path: Path | int, directory: Path) -> None:
    """If we are root, give a file, a directory or an open descriptor to the owner of `directory`."""
    if os.geteuid() != 0:
        return
    owner = directory.stat()
    with suppress(PermissionError):  # a container's root may lack the right
        if isinstance(path, int):
            os.fchown(path, owner.st_uid, owner.st_gid)
        else:
            os.lchown(path, owner.st_uid, owner.st_gid)


def create_for_owner(path: Path, directory: Path) -> None:
    """If we are root, create a missing file, empty and private, for the owner of `directory`.

    Call this before code that would create the file for root, such as LMDB with its lock file.
    """
    if os.geteuid() != 0:
        return
    # The code that needs the file reports why it cannot be created.
    with suppress(OSError), os.fdopen(os.open(path, os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o600), "wb") as file:
        give_to_owner(file.fileno(), directory)
