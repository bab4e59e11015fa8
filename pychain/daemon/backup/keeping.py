"""Keeps the archive that a backup would replace, if it holds something that the new archive lacks.

The earlier archive gets the name `FILE.kept-N`. The new archive has none of these names, so the next backup of the
same node replaces it as usual.

Nodes that alternate on one file name would add a kept archive with every backup. So an archive takes the name of a kept
one that it supersedes, which means that it is intact, has all its keys, and continues its block files. A node that
prunes quickly cannot show the last of these, so its first and its latest kept archive stay.

A node that gets a new identity every day still adds an archive with every backup. So at most `MAX_KEPT` kept archives
have a chain. Beyond that, the oldest whose chain another archive matches loses its store, and keeps all other files.
"""

from __future__ import annotations

import logging
import os
import re
import tarfile
from collections.abc import Iterable, Iterator
from contextlib import suppress
from dataclasses import dataclass, field
from pathlib import Path
from typing import Final, NamedTuple

import msgspec

from pychain.base.errors import PychainError
from pychain.base.text import printable
from pychain.daemon.backup.archive import LAST_MEMBER, ArchiveError, ArchiveReader, Description, Member, write_archive
from pychain.daemon.backup.keys import MAX_KEY_FILE_BYTES, is_key_file, list_boxes, list_keys
from pychain.daemon.backup.store_copy import is_store_file
from pychain.system.changes import commit_rename, ignore_termination
from pychain.system.files import PART_SUFFIX, atomic_replace, sync_directory
from pychain.system.layout import BLOCKS_DIRECTORY

MAX_KEPT: Final = 20
"""The most kept archives of one file name that have a chain."""
HEIGHT_MARGIN: Final = 6
"""A chain is clearly longer if it has more than this many additional blocks. A reorganisation can remove a few."""

_KEPT_SUFFIX: Final = ".kept-"
_BLOCK_FILE: Final = re.compile(BLOCKS_DIRECTORY + r"/blk([0-9]{1,18})\.dat")
_COMPARED_BYTES: Final = 1 << 20


class Kept(NamedTuple):
    """An earlier archive under its new name. `only_there` describes what it has and the new archive lacks."""

    file: Path
    only_there: list[str]


@dataclass
class _Inventory:
    """What an archive holds.

    keys, boxes: as `list_keys` and `list_boxes` return them.
    block_files: the offset in the archive and the size of each block file that is not empty, by its number.
    is_complete: False if damage hides some of the members.
    """

    path: Path
    description: Description
    keys: dict[str, str] = field(default_factory=dict)
    boxes: dict[bytes, str] = field(default_factory=dict)
    block_files: dict[int, tuple[int, int]] = field(default_factory=dict)
    is_complete: bool = False

    @property
    def height(self) -> int:
        return self.description.height or 0

    @property
    def has_chain(self) -> bool:
        return bool(self.height or self.block_files)

    def read_blocks(self, number: int, start: int, end: int) -> bytes:
        """Read a range of a block file, or as much of it as the file has."""
        offset, size = self.block_files.get(number, (0, 0))
        with self.path.open("rb") as file:
            file.seek(offset + start)
            return file.read(max(0, min(end, size) - start))


def keep_earlier(path: Path, new: Path) -> Kept | None:
    """Keep the archive `path` if it has something that the archive `new` lacks. Returns None if it may be replaced.

    Raises PychainError if too many archives are kept already.
    """
    link = path.with_name(path.name + _KEPT_SUFFIX + "new" + PART_SUFFIX)
    link.unlink(missing_ok=True)  # left behind by a killed process
    earlier, later = _read_inventory(path), _read_inventory(new)
    only_there = _list_losses(earlier, later)
    if not only_there:
        return None
    kept = Kept(_choose_name(earlier, later, only_there), only_there)
    ignore_termination()
    # With a second link, `path` exists at every moment. FAT has no hard links, so there the archive is renamed.
    try:
        os.link(path, link)
    except OSError:
        commit_rename(path, kept.file)
    else:
        try:
            commit_rename(link, kept.file)
        finally:
            link.unlink(missing_ok=True)  # a rename does nothing if both names are links to one file
    sync_directory(path.parent)  # the new name must be durable before another file gets the old one
    return kept


def _read_inventory(path: Path) -> _Inventory:
    """Read the headers and the key files, and skip all else. Raises ArchiveError if the description is unreadable."""
    with path.open("rb") as file:
        found = _Inventory(path, ArchiveReader(file).description)
        file.seek(0)
        with suppress(tarfile.TarError, ValueError, OverflowError), tarfile.open(fileobj=file, mode="r:") as tar:
            for info in tar:
                found.is_complete = info.name == LAST_MEMBER
                if is_key_file(info.name) and info.isreg() and (content := tar.extractfile(info)):
                    data = content.read(MAX_KEY_FILE_BYTES + 1)
                    found.keys |= list_keys(info.name, data)
                    found.boxes |= list_boxes(data)
                elif (match := _BLOCK_FILE.fullmatch(info.name)) and info.size:
                    found.block_files[int(match[1])] = info.offset_data, info.size
    return found


def _list_losses(earlier: _Inventory, later: _Inventory) -> list[str]:
    """Describes what would be lost if `later` replaced `earlier`."""
    losses = list(dict.fromkeys(what for key, what in earlier.keys.items() if key not in later.keys))
    if any(later.boxes.get(end, digest) != digest for end, digest in earlier.boxes.items()):
        losses.append("another copy of a wallet's encrypted keys (one of the two is damaged)")
    losses += _list_chain_losses(earlier, later)
    if not earlier.is_complete:
        losses.append("a damaged part, which may hold keys")
    return losses


def _list_chain_losses(earlier: _Inventory, later: _Inventory) -> list[str]:
    if earlier.description.genesis != later.description.genesis:
        return [f"the chain of '{earlier.description.network}'"]
    if earlier.height > (later.height + HEIGHT_MARGIN if later.height else 0):
        return [f"the chain up to height {earlier.height:,}"]
    if earlier.height and 0 in earlier.block_files and 0 not in later.block_files:
        return ["the unpruned chain"]
    return []


def _choose_name(earlier: _Inventory, later: _Inventory, only_there: list[str]) -> Path:
    """Returns the name of a kept archive that `earlier` supersedes. Otherwise makes room, and returns a new name."""
    directory, prefix = earlier.path.parent, earlier.path.name + _KEPT_SUFFIX
    pattern = re.compile(re.escape(prefix) + "([1-9][0-9]*)", re.IGNORECASE)  # FAT ignores the case of names
    taken = sorted((int(match[1]), path) for path in directory.iterdir() if (match := pattern.fullmatch(path.name)))
    archives = []
    for _, path in taken:
        with suppress(ArchiveError, OSError):  # what cannot be compared stays
            if path.is_file():
                archives.append(_read_inventory(path))
    with suppress(ArchiveError, OSError):
        if (superseded := _find_superseded(earlier, archives)) is not None:
            _verify(earlier.path)
            return superseded.path
    large = len(taken) - sum(not each.has_chain for each in archives)
    if large >= MAX_KEPT and not _remove_one_chain(archives, [earlier, *reversed(archives), later]):
        raise PychainError(
            f"{earlier.path} is not replaced, because only it has {only_there[0]}, and {large} earlier archives "
            f"are kept as {prefix}N already, which may be damaged. Check the disk, and move those archives elsewhere"
        )
    return directory / f"{prefix}{taken[-1][0] + 1 if taken else 1}"


def _find_superseded(later: _Inventory, archives: list[_Inventory]) -> _Inventory | None:
    """Returns the last of the kept `archives` that `later` may replace, or None."""
    pruned = []
    for kept in reversed(archives):
        if _list_losses(kept, later) or not _has_as_much_chain(later, kept):
            continue
        if not kept.block_files:
            return kept
        # The height is not enough, because a restored node grows another history. Block files are only appended to, so
        # the same history has the same bytes where the kept files end.
        last = max(kept.block_files)
        _, end = kept.block_files[last]
        start = max(0, end - _COMPARED_BYTES)
        if later.read_blocks(last, start, end) == kept.read_blocks(last, start, end):
            return kept
        if last < min(later.block_files, default=0):
            pruned.append(kept)
    return pruned[0] if len(pruned) > 1 else None


def _has_as_much_chain(other: _Inventory, kept: _Inventory) -> bool:
    """Returns True if the chain of `other` is not shorter than that of `kept`, and is not pruned or damaged instead."""
    is_worse = bool(other.description.damage) and not kept.description.damage
    return other.height >= kept.height and not is_worse and not _list_chain_losses(kept, other)


def _remove_one_chain(archives: list[_Inventory], others: list[_Inventory]) -> bool:
    """Remove the store from the first of `archives` whose chain one of `others` matches. Returns False if none has."""
    for kept in filter(lambda each: each.has_chain and not each.path.is_symlink(), archives):
        for other in filter(lambda each: each is not kept and _has_as_much_chain(each, kept), others):
            with suppress(ArchiveError):
                _verify(other.path)
                break
        else:
            continue
        # The reader checks the digests after the last member, so a damaged archive stays as it is.
        with suppress(ArchiveError):
            with atomic_replace(kept.path) as out, kept.path.open("rb") as file:
                reader = ArchiveReader(file)
                description = msgspec.structs.replace(reader.description, height=0, damage=[])
                write_archive(out, description, _without_store(reader.members()))
            text = (
                f"removed the chain from {kept.path}, because {MAX_KEPT} archives are kept already, and another one "
                "has as long a chain. It still has its keys and all other files"
            )
            logging.getLogger(__name__).warning("%s", printable(text))
            return True
    return False


def _without_store(members: Iterable[Member]) -> Iterator[Member]:
    for member in members:
        if is_store_file(member.name):
            for _ in member.chunks or ():  # the reader cannot skip
                pass
        else:
            yield member


def _verify(path: Path) -> None:
    """Read a whole archive. Raises ArchiveError unless it matches its digests."""
    with path.open("rb") as file:
        for member in ArchiveReader(file).members():
            for _ in member.chunks or ():
                pass
