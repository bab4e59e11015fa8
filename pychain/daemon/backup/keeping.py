"""Keeps the archive that a backup would replace, if it holds something that the new archive lacks.

The earlier archive is renamed to `FILE.kept-N`. The new archive has none of these names, so the next backup of the
same node replaces it as usual.

Nodes that alternate on one file name would add a kept archive with every backup. So an archive takes the name of a kept
one that it supersedes, which means that it is intact, has all its keys, and continues its block files. No other kept
archive is ever replaced. If there are `MAX_KEPT` of them nevertheless, the backup fails.
"""

from __future__ import annotations

import re
import tarfile
from contextlib import suppress
from dataclasses import dataclass, field
from pathlib import Path
from typing import Final, NamedTuple

from pychain.base.errors import PychainError
from pychain.daemon.backup.archive import LAST_MEMBER, ArchiveError, ArchiveReader, Description
from pychain.daemon.backup.keys import MAX_KEY_FILE_BYTES, is_key_file, list_boxes, list_keys
from pychain.system.changes import commit_rename
from pychain.system.files import sync_directory
from pychain.system.layout import BLOCKS_DIRECTORY

MAX_KEPT: Final = 20
"""The most kept archives of one file name."""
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

    def read_blocks(self, number: int, start: int, end: int) -> bytes:
        """Read a range of a block file, or as much of it as the file has."""
        offset, size = self.block_files.get(number, (0, 0))
        with self.path.open("rb") as file:
            file.seek(offset + start)
            return file.read(max(0, min(end, size) - start))


def keep_earlier(path: Path, new: Path) -> Kept | None:
    """Rename the archive `path` if it has something that the archive `new` lacks. Returns None if it may be replaced.

    Raises PychainError if too many archives are kept already.
    """
    earlier = _read_inventory(path)
    only_there = _list_losses(earlier, _read_inventory(new))
    if not only_there:
        return None
    kept = Kept(_choose_name(earlier, only_there), only_there)
    # FAT has no hard links, so this is a rename. It must be durable before another file gets the name.
    commit_rename(path, kept.file)
    sync_directory(path.parent)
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
    if earlier.description.genesis != later.description.genesis:
        losses.append(f"the chain of '{earlier.description.network}'")
    elif earlier.height > (later.height + HEIGHT_MARGIN if later.height else 0):
        losses.append(f"the chain up to height {earlier.height:,}")
    elif earlier.height and 0 in earlier.block_files and 0 not in later.block_files:
        losses.append("the unpruned chain")
    if not earlier.is_complete:
        losses.append("a damaged part, which may hold keys")
    return losses


def _choose_name(earlier: _Inventory, only_there: list[str]) -> Path:
    """Returns the name of the last kept archive that `earlier` supersedes, or else an unused name."""
    directory, prefix = earlier.path.parent, earlier.path.name + _KEPT_SUFFIX
    pattern = re.compile(re.escape(prefix) + "([1-9][0-9]*)", re.IGNORECASE)  # FAT ignores the case of names
    taken = sorted((int(match[1]), path) for path in directory.iterdir() if (match := pattern.fullmatch(path.name)))
    for _, path in reversed(taken):
        with suppress(ArchiveError, OSError):  # what cannot be compared stays
            if path.is_file() and _supersedes(earlier, _read_inventory(path)):
                _verify(earlier.path)
                return path
    if len(taken) >= MAX_KEPT:
        raise PychainError(
            f"{earlier.path} is not replaced, because only it has {only_there[0]}, and {len(taken)} earlier archives "
            f"are kept as {prefix}N already. Give each node its own file name, or move those archives elsewhere"
        )
    return directory / f"{prefix}{taken[-1][0] + 1 if taken else 1}"


def _supersedes(later: _Inventory, kept: _Inventory) -> bool:
    """Returns True if `later` has all that `kept` has, and its chain has grown from that of `kept`."""
    if _list_losses(kept, later) or later.height < kept.height:
        return False
    if later.description.damage and not kept.description.damage:
        return False
    if not kept.block_files:
        return True
    # The height is not enough, because a restored node grows another history. Block files are only appended to, so
    # the same history has the same bytes where the kept files end. If that file is pruned, the kept archive stays.
    last = max(kept.block_files)
    _, end = kept.block_files[last]
    start = max(0, end - _COMPARED_BYTES)
    return later.read_blocks(last, start, end) == kept.read_blocks(last, start, end)


def _verify(path: Path) -> None:
    """Read a whole archive. Raises ArchiveError unless it matches its digests."""
    with path.open("rb") as file:
        for member in ArchiveReader(file).members():
            for _ in member.chunks or ():
                pass
