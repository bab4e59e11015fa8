"""Where a backup may be written: a new file, an earlier backup of the same chain, or a pipe."""

from __future__ import annotations

import os
import stat
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import BinaryIO

from pychain.base.errors import PychainError
from pychain.daemon.backup.archive import ArchiveError, ArchiveReader, NoBackupError
from pychain.daemon.backup.contents import Contents
from pychain.system.files import STANDARD, atomic_replace, is_standard_output, open_output

_OTHER_NAME = "choose another name, or delete that file if you no longer need it"


def is_stream(path: Path) -> bool:
    """Returns True if `path` is standard output, a pipe or a character device, which cannot be replaced."""
    return is_standard_output(path) or path.is_fifo() or path.is_char_device()


def check_destination(path: Path, datadir: Path, contents: Contents, genesis: str, height: int | None = None) -> None:
    """Raises PychainError if a backup of the chain `genesis` may not be written to `path`. `height` is its tip's."""
    is_output = is_standard_output(path)
    if is_output and os.isatty(1):
        raise PychainError("a backup holds secret keys and is not text; give a file, or send it into a pipe")
    if _is_output_among(datadir, contents) if is_output else contents.includes(path) or contents.includes(path.parent):
        what = "standard output" if path == STANDARD else path
        raise PychainError(f"{what} is inside the data directory {datadir}; choose a file on another disk")
    if is_stream(path):
        return
    if not path.exists():
        directory = Path(os.path.realpath(path)).parent
        if not directory.is_dir():
            raise PychainError(f"{path} cannot be written, because there is no directory {directory}")
        return
    if not path.is_file():
        raise PychainError(f"{path} is not a file; give the name of the backup, such as {path / 'backup.tar'}")
    try:
        with path.open("rb") as file:
            earlier = ArchiveReader(file).description
    except NoBackupError:
        raise PychainError(f"{path} exists and is not a backup; {_OTHER_NAME}") from None
    except ArchiveError as error:
        raise PychainError(f"{path} is not replaced, because {error}; {_OTHER_NAME}") from None
    if earlier.genesis != genesis:
        raise PychainError(f"{path} is a backup of another chain, that of '{earlier.network}'; {_OTHER_NAME}")
    # Without its disk the node looks as if it had never run.
    if height == 0 and earlier.height:
        raise PychainError(
            f"{path} is not replaced, because it has the chain up to height {earlier.height:,}, and {datadir} has no "
            f"blocks. If their disk is missing, mount it. Otherwise {_OTHER_NAME}"
        )


def _is_output_among(datadir: Path, contents: Contents) -> bool:
    """Returns True if the shell has redirected standard output to one of the files to be saved."""
    output = os.fstat(1)
    for name in contents.names:
        with suppress(FileNotFoundError):
            if os.path.samestat((datadir / name).stat(), output):
                return True
    return False


@contextmanager
def open_destination(path: Path) -> Iterator[BinaryIO]:
    """Open a checked destination. A file is private, and appears only when the block ends without an error."""
    if not is_stream(path):
        with atomic_replace(Path(os.path.realpath(path))) as out:
            yield out
        return
    with open_output(path) as out:
        is_redirected = stat.S_ISREG(os.fstat(out.fileno()).st_mode)
        if is_redirected:
            with suppress(OSError):  # the file may belong to another user
                os.fchmod(out.fileno(), 0o600)
        yield out
        if is_redirected:
            out.flush()
            os.fsync(out.fileno())
