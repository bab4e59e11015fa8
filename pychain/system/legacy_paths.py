"""Refuses a relative path in a settings file that was probably written for the working directory.

Such a path starts at the file's directory, but up to 0.18 it started at the working directory. A node would silently
begin a new chain, or its notify command a new database.
"""

from __future__ import annotations

import os
import shlex
from collections.abc import Iterator
from contextlib import suppress
from glob import glob
from pathlib import Path

from pychain.base.errors import ConfigError
from pychain.system.layout import MEMBER_FILE, NETWORK_KEY_FILE, STORE_INDEX, WALLETS_DIRECTORY

_VALUABLE = (STORE_INDEX, f"{WALLETS_DIRECTORY}/*.json", NETWORK_KEY_FILE, MEMBER_FILE)
"""The patterns of a data directory's chain, wallets and keys."""
_BEFORE_PROGRAM = (";", "&", "&&", "|", "||", "(", "then", "else", "do")


def refuse_abandoned_datadir(config: Path, written: str, datadir: str) -> None:
    """Raises ConfigError if the working directory's `written` has a chain, a wallet or a key that `datadir` lacks."""
    with suppress(OSError, ValueError):  # there is no working directory, or the value is not a path
        old = os.path.abspath(os.path.expanduser(written))
        for name in (name for pattern in _VALUABLE for name in glob(pattern, root_dir=old)):
            if not os.path.lexists(os.path.join(datadir, name)):
                raise ConfigError(
                    f"{config}: datadir is relative to this file, so it means {datadir}, but {name} is only in {old}. "
                    "Write the absolute path of the directory that you mean"
                )


def refuse_abandoned_spec(config: Path, written: str, spec: str) -> None:
    """Raises ConfigError if `spec` is missing, and the working directory has the file `written`."""
    if os.path.exists(written) and not os.path.lexists(spec):
        raise ConfigError(
            f"{config}: network is relative to this file, and there is no file {spec}. "
            f"If you mean {os.path.abspath(written)}, write that path"
        )


def refuse_abandoned_files(setting: str, command: str, directory: Path) -> None:
    """Raises ConfigError if a command that runs in `directory` names a file which only the working directory has."""
    for word in _possible_paths(command):
        if os.path.exists(word) and not os.path.lexists(directory / word):
            raise ConfigError(
                f"{setting}: the command runs in its settings file's directory {directory}, but '{word}' is only in "
                f"{os.getcwd()}. Write absolute paths, or begin the command with `cd DIRECTORY;`"
            )


def _possible_paths(command: str) -> Iterator[str]:
    """Yields the words of a shell command before its first `cd`, except for programs that are found on the PATH."""
    words = shlex.shlex(command, posix=True, punctuation_chars=True)
    words.whitespace_split = True
    previous = ";"
    with suppress(ValueError):  # the shell reports a missing quote
        for word in words:
            is_program = previous in _BEFORE_PROGRAM
            if is_program and word == "cd":
                return
            if "/" in word or not is_program:
                yield word.rpartition("=")[2]  # as in `--database=credits.db`
            previous = word
