"""Collects the files to stamp from names, directories and a list file."""

from __future__ import annotations

import os
from codecs import BOM_UTF8
from collections.abc import Iterator, Sequence
from pathlib import Path

import click

from pychain.cli.output import note
from pychain.system.reading import read_bytes

MAX_LIST_BYTES = 128_000_000
"""Room for the most files that a stamp can have, with paths of 120 bytes."""


def collect_files(names: Sequence[str], list_file: str | None) -> list[Path]:
    """Returns the files to stamp, without duplicates. The order is deterministic, because the stamp depends on it."""
    if not names and list_file is None:
        raise click.UsageError("missing argument 'FILE...'")
    if list_file is not None:
        lines = read_bytes(list_file, MAX_LIST_BYTES).removeprefix(BOM_UTF8).splitlines()
        # No file name has a zero byte, but a list that was saved as UTF-16 has many.
        if any(0 in line for line in lines):
            raise click.UsageError(f"{list_file} is not a list of names: save it as UTF-8, with one name on each line")
        names = [*names, *[os.fsdecode(line) for line in lines if line.strip()]]
    paths = [Path(name) for name in dict.fromkeys(names)]
    files = [file for path in paths for file in (_walk_files(path) if path.is_dir() else [path])]
    if not files:
        raise click.UsageError("there is no file to stamp: name a FILE, or a directory that has files")
    return list(dict.fromkeys(files))


def _walk_files(directory: Path) -> Iterator[Path]:
    """Yields the regular files below a directory in sorted order, and reports hidden and special files as skipped."""
    for path in sorted(directory.iterdir()):
        if path.name.startswith("."):
            note(f"Left out {path}, because it is hidden.")
        elif path.is_file():
            yield path
        elif path.is_dir() and not path.is_symlink():
            yield from _walk_files(path)
        else:
            note(f"Left out {path}, because it is not a regular file.")
