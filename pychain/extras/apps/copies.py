"""The copies of applications' lists in a data directory. All kinds are version directories.

    apps/NAME               the list that the node runs, for `pychain app diff`
    previous-apps/NAME      the list before a change, until a rebuild gives its results again or the operator deletes it
    set-aside/DIGEST/NAME   any list that has lost a version, until the operator deletes it

In the first two, a hidden file holds what the names of the versions cannot. A directory appears, moves and disappears
by renaming, so a crash never leaves a part of a list.

The data directory may be a user's project, and a user may add to a copy or edit it. So a directory is replaced or
removed only if the hidden file accounts for all that it holds. Otherwise it stays, and the copy goes to `NAME.1`,
`NAME.2` and so on. The copy with the highest number counts.
"""

import os
import re
import shutil
from collections.abc import Mapping
from contextlib import suppress
from hashlib import sha256
from pathlib import Path

import msgspec

from pychain.base.errors import ConfigError, DecodeError, format_os_error
from pychain.base.formats import decode_document, encode_document
from pychain.base.log import get_logger
from pychain.extras.apps.jobs import Discarded
from pychain.extras.apps.storage import Head
from pychain.extras.apps.version_lists import VersionList, read_versions, version_file_name, write_versions
from pychain.system.absence import list_directory
from pychain.system.files import PART_SUFFIX, atomic_replace, make_directory, sync_directory
from pychain.system.gitignore import hide_output_from_git
from pychain.system.guards import require_own
from pychain.system.layout import APPS_DIRECTORY, PREVIOUS_APPS_DIRECTORY, SET_ASIDE_DIRECTORY
from pychain.system.reading import expand_home, read_bytes

_log = get_logger(__name__)

_ABOUT_FILE, _FORMAT = ".copy.json", "pychain-app-copy"
_MAX_ABOUT_BYTES = 1_000_000


class _About(msgspec.Struct, frozen=True, kw_only=True):
    """The hidden file of a copy.

    paths: the absolute path that each version had, because its code may read a data file beside it.
    digests: the SHA-256 of each version as the node has written it. Copies of older releases have none.
    heads, has_other_results: see `PreviousList`. The running list has neither.
    """

    format: str = _FORMAT
    version: int = 1
    is_published: bool
    paths: dict[int, str]
    digests: dict[int, str] = {}
    heads: list[Head] = []
    has_other_results: bool = False


def store_running(datadir: Path, name: str, source: VersionList) -> None:
    """Make `apps/NAME` a copy of the list that the node runs. Raises OSError if the disk fails."""
    paths = {
        height: file.path if source.is_published else os.path.abspath(expand_home(Path(file.path)))
        for height, file in source.files.items()
    }
    # JSON cannot hold the name of a directory that is not UTF-8.
    paths = {height: path.encode(errors="replace").decode() for height, path in paths.items()}
    about = _About(is_published=source.is_published, paths=paths, digests=_hash_versions(source.contents))
    directory = _find_copy(datadir / APPS_DIRECTORY, name)
    if _read_about(directory) != about or _read_contents(directory) != source.contents:
        _write_copy(directory, name, source.contents, about)
    hide_output_from_git(_find_copy(datadir / APPS_DIRECTORY, name))  # by its name, because `apps` may be the user's


def read_running(datadir: Path, name: str) -> VersionList | None:
    """Returns the copy of the list that a node runs, with the paths that its files had. Returns None if it has none."""
    directory = _find_copy(datadir / APPS_DIRECTORY, name)
    about = _read_about(directory)
    if about is None:
        return None
    files = read_versions(directory).files
    files = {height: file._replace(path=about.paths.get(height, file.path)) for height, file in files.items()}
    return VersionList(str(directory), files, name)


def set_aside(datadir: Path, name: str, contents: Mapping[int, bytes]) -> Path:
    """Save a list that is about to lose a version, and return its directory. Raises OSError if the disk fails.

    The path depends only on the list, so a command and its node save one copy between them.
    """
    directory = datadir / SET_ASIDE_DIRECTORY / _digest_list(contents) / name
    # Somebody may have edited an earlier copy, and that work must stay too.
    while os.path.lexists(directory):
        if _read_contents(directory) == contents:
            return directory
        directory = directory.parent.with_name(f"{directory.parent.name}+") / name
    new = directory.with_name(f".{name}.{os.getpid()}")
    _remove(new)
    make_directory(new)
    write_versions(new, name, contents)
    try:
        new.rename(directory)
    except OSError:  # Another process may have saved the same list meanwhile.
        _remove(new)
        if _read_contents(directory) != contents:
            raise
    sync_directory(directory.parent)
    return directory


def is_untouched_set_aside(directory: Path) -> bool:
    """Returns True if a directory holds nothing but the list that `set_aside` has saved there."""
    contents = _read_contents(directory)
    if contents is None or directory.parent.name.rstrip("+") != _digest_list(contents):
        return False
    return set(os.listdir(directory)) == {version_file_name(directory.name, height) for height in contents}


def _digest_list(contents: Mapping[int, bytes]) -> str:
    return sha256(msgspec.msgpack.encode(dict(contents))).hexdigest()[:12]


def set_aside_running(datadir: Path, name: str, new: VersionList) -> None:
    """Save the copy of the running list if `new` lacks one of its versions. Raises OSError if the disk fails."""
    running = _find_copy(datadir / APPS_DIRECTORY, name)
    about, contents = _read_about(running), _read_contents(running)
    # A published list is saved when the manifest changes. A directory without the hidden file is never replaced.
    if about is None or (about.is_published and new.is_published):
        return
    if contents is not None and not contents.items() <= new.contents.items():
        set_aside(datadir, name, contents)


def list_unpublished(datadir: Path) -> list[Path]:
    """Returns the copies of the running lists that came from the operator's files, and not from a manifest."""
    names = {path.name.partition(".")[0] for path in (datadir / APPS_DIRECTORY).glob("[!.]*")}
    copies = [_find_copy(datadir / APPS_DIRECTORY, name) for name in sorted(names)]
    return [copy for copy in copies if (about := _read_about(copy)) is not None and not about.is_published]


def keep_previous(datadir: Path, name: str, new: VersionList, discarded: Discarded) -> None:
    """Copy the old list to `previous-apps/NAME`, unless that holds another list. Raises OSError."""
    running = _find_copy(datadir / APPS_DIRECTORY, name)
    previous = _find_copy(datadir / PREVIOUS_APPS_DIRECTORY, name)
    about, contents = _read_about(running), _read_contents(running)
    # The administrator answers for a change of a published list, and a member has nothing to decide about it.
    if about is None or contents is None or contents == new.contents or (about.is_published and new.is_published):
        return
    about = msgspec.structs.replace(about, heads=discarded.heads)
    kept = _read_about(previous)
    if kept is None or not any(previous.glob("*.py")):
        _write_copy(previous, name, contents, msgspec.structs.replace(about, digests=_hash_versions(contents)))
    elif _read_contents(previous) == contents:  # the node has run from this directory, so its results reach further
        _write_about(previous, msgspec.structs.replace(about, digests=kept.digests or about.digests))


class PreviousDirectory:
    """A `PreviousList` in `previous-apps`. `is_running` says that the node's `--app` is in this directory."""

    def __init__(self, directory: Path, about: _About, *, is_running: bool) -> None:
        self._directory = directory
        self._about = about
        self._is_running = is_running
        self.heads = about.heads
        self.has_other_results = about.has_other_results

    def locate(self) -> str | None:
        if self._is_running or not os.path.isdir(self._directory):
            return None
        return os.path.abspath(self._directory).encode(errors="backslashreplace").decode()

    def settle(self, *, is_back: bool) -> None:
        self.has_other_results = not is_back
        try:
            if is_back and not self._is_running and not is_untouched_copy(self._directory):
                require_own(self._directory)
                (self._directory / _ABOUT_FILE).unlink(missing_ok=True)  # the directory is now only the user's
            elif is_back and not self._is_running:
                _remove(self._directory)
                with suppress(OSError):  # it holds the list of another application
                    self._directory.parent.rmdir()
            elif self._directory.is_dir():
                _write_about(self._directory, msgspec.structs.replace(self._about, has_other_results=not is_back))
        except OSError as error:
            _log.warning("cannot update %s: %s", self._directory, format_os_error(error))


def find_previous(datadir: Path, name: str, running: VersionList) -> PreviousDirectory | None:
    """Returns the previous list of an application, or None if the node keeps none."""
    directory = _find_copy(datadir / PREVIOUS_APPS_DIRECTORY, name)
    about = _read_about(directory)
    if about is None or not about.heads:
        return None
    paths = [] if running.is_published else [expand_home(Path(file.path)) for file in running.files.values()]
    is_running = any(path.resolve().is_relative_to(directory.resolve()) for path in paths)
    return PreviousDirectory(directory, about, is_running=is_running)


def is_untouched_copy(directory: Path) -> bool:
    """Returns True if a directory is a copy that holds nothing but files as the node has written them."""
    about = _read_about(directory)
    if about is None or directory.is_symlink():
        return False
    name = directory.name.partition(".")[0]
    digests = {version_file_name(name, height): about.digests.get(height) for height in about.digests or about.paths}
    for entry in set(os.listdir(directory)) - {_ABOUT_FILE, _ABOUT_FILE + PART_SUFFIX}:
        path = directory / entry
        if entry not in digests or path.is_symlink() or not path.is_file():
            return False
        if digests[entry] not in (None, sha256(path.read_bytes()).hexdigest()):
            return False
    return True


def _find_copy(parent: Path, name: str) -> Path:
    """Returns the directory of an application's current copy, or `parent/NAME` if there is none."""
    pattern = re.compile(rf"{re.escape(name)}\.([1-9][0-9]*)")
    with suppress(OSError):  # a copy that cannot be reached counts as missing
        numbers = [int(found[1]) for found in map(pattern.fullmatch, list_directory(parent)) if found]
        for number in sorted(numbers, reverse=True):
            if _read_about(parent / f"{name}.{number}") is not None:
                return parent / f"{name}.{number}"
    return parent / name


def _write_copy(current: Path, name: str, contents: Mapping[int, bytes], about: _About) -> None:
    """Replace the copy that `_find_copy` has returned. If it has a user's files, write one with a higher number."""
    directory, number = current, int(current.name.partition(".")[2] or 0)
    while os.path.lexists(directory) and not is_untouched_copy(directory):
        number += 1
        directory = current.with_name(f"{name}.{number}")
    new = directory.with_name(f".{name}.new")
    _remove(new)
    make_directory(new)
    write_versions(new, name, contents)
    _write_about(new, about)
    _remove(directory)
    new.rename(directory)
    sync_directory(directory.parent)


def _hash_versions(contents: Mapping[int, bytes]) -> dict[int, str]:
    return {height: sha256(content).hexdigest() for height, content in contents.items()}


def _read_contents(directory: Path) -> dict[int, bytes] | None:
    try:
        return read_versions(directory).contents
    except ConfigError:
        return None


def _read_about(directory: Path) -> _About | None:
    try:
        return decode_document(read_bytes(directory / _ABOUT_FILE, _MAX_ABOUT_BYTES), _FORMAT, "a copy's file", _About)
    except ConfigError, DecodeError:
        return None


def _write_about(directory: Path, about: _About) -> None:
    with atomic_replace(directory / _ABOUT_FILE) as file:
        file.write(encode_document(about))


def _remove(path: Path) -> None:
    """Remove an untouched copy in one step, or whatever has one of this module's hidden names."""
    require_own(path)
    if path.is_symlink() or not path.is_dir():
        path.unlink(missing_ok=True)
        return
    gone = path.with_name(f".{path.name}.gone")
    shutil.rmtree(gone, ignore_errors=True)
    shutil.rmtree(path.rename(gone))
