"""Finds the directories of installed packages that this process passes on to its children.

An isolated Python searches only its own directories, so it misses what `pip install --target`, pex or shiv installed.
It must not get the whole import path either, because a stray `msgspec.py` there would receive a wallet's keys. So a
directory is passed on only if all of this holds:

- An installer has left a `*.dist-info` in it.
- The user or the installer has chosen it. Python and pytest also add the folders of scripts and of tests.
- It is not the working directory under any name, and was not when pychain was imported or in the user's shell.
"""

import os
import site
import sys
from contextlib import suppress
from glob import glob
from itertools import dropwhile
from pathlib import Path

from pychain.system.first_directory import FIRST_WORKING_DIRECTORY

ROOT = os.path.realpath(Path(__file__).parents[2])
"""The directory from which pychain was imported."""


def list_passed_directories() -> list[str]:
    """Returns the directories that a child must search, in the order of the import path.

    There are none if Python's own directories suffice, as in a virtual environment. There are also none for a clone,
    which may lack the C core that the installed pychain has.
    """
    if not _is_installed() or _is_working_directory(ROOT):
        return []
    chosen = _find_chosen_directories()
    searched = [_resolve(entry) for entry in sys.path if isinstance(entry, str)]
    directories = [
        each
        for each in dict.fromkeys([*searched, ROOT])
        if each in chosen and glob("*.dist-info", root_dir=each) and not _is_working_directory(each)
    ]
    is_in_own_directory = ROOT in map(_resolve, site.getsitepackages())
    has_user_packages = site.ENABLE_USER_SITE and _resolve(site.getusersitepackages()) in directories
    return [] if is_in_own_directory and not has_user_packages else directories


def is_installed_in_working_directory() -> bool:
    """Returns True if pychain is installed where children must not search, as by `pip install --target .`."""
    return _is_working_directory(ROOT) and _is_installed()


def _is_installed() -> bool:
    return bool(glob("pychain_node-*.dist-info", root_dir=ROOT))


def _find_chosen_directories() -> set[str]:
    """Returns pychain's directory, those of PYTHONPATH, and those behind the standard library on the import path."""
    library = os.path.dirname(os.__file__)
    behind = [entry for entry in dropwhile(lambda entry: entry != library, sys.path) if isinstance(entry, str)]
    named = os.environ.get("PYTHONPATH", "").split(os.pathsep)
    # Whoever can write to the working directory decides what a relative entry holds. Python has made those of
    # PYTHONPATH absolute, and they can be behind the standard library if PYTHONPATH names that too.
    relative = {_resolve(entry) for entry in named if not os.path.isabs(entry)}
    entries = [*named, *(entry for entry in behind if _resolve(entry) not in relative)]
    return {ROOT, *(_resolve(entry) for entry in entries if os.path.isabs(entry))}


def _resolve(entry: str) -> str:
    """Returns a path that means the same directory in every process, because it is absolute and has no links."""
    return os.path.realpath(os.path.join(FIRST_WORKING_DIRECTORY, entry))


def _is_working_directory(path: str) -> bool:
    # Only the shell's PWD remembers a directory that the program left before it imported pychain.
    for directory in (os.curdir, FIRST_WORKING_DIRECTORY, os.environ.get("PWD", os.curdir)):
        with suppress(OSError):  # it may be deleted, or inaccessible after `sudo -u`
            if os.path.samefile(path, directory):
                return True
    return False
