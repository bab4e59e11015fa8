"""The marker that keeps a restored administrator from mining until the node has caught up with a member.

The administrator's node normally mines alone. After a restore its chain is older than that of the members, so its new
blocks would compete with theirs, and could replace them. The marker is a file, because the wait must outlast a restart.
It holds a `Backup` as JSON. Earlier releases wrote an empty file, and only check that it exists.
"""

from __future__ import annotations

from contextlib import suppress
from os.path import lexists
from pathlib import Path

import msgspec

from pychain.base.errors import PychainError, format_os_error
from pychain.base.log import get_logger
from pychain.daemon.closed import holds_network_key
from pychain.daemon.closed.files import MAX_FILE_BYTES, read_invited, read_manifest, read_member
from pychain.p2p.membership.roster import Backup
from pychain.system.files import atomic_replace
from pychain.system.guards import require_own
from pychain.system.layout import CATCH_UP_MARKER, INVITED_FILE
from pychain.system.reading import read_bytes

_log = get_logger(__name__)


def mark_restored(directory: Path, height: int | None = None) -> None:
    """Write the marker, if the directory is that of an administrator who may have members. Raises OSError.

    height: the height of the backup's chain, if it is known.
    """
    if not _may_have_members(directory):
        return
    serial = None
    with suppress(PychainError):  # the node then uses the manifest with which it starts
        serial = read_manifest(directory).serial
    # A backup of a node that was still waiting has the names of the members that were behind.
    _write_marker(directory, Backup(height, serial, _read_marker(directory).behind))


def read_backup(datadir: Path) -> Backup | None:
    """Returns what the node knew when it was restored, or None unless it `must_catch_up`."""
    return _read_marker(datadir) if must_catch_up(datadir) else None


def record_behind(datadir: Path, name: str) -> None:
    """Add a member that knows less than the backup. A failure is only logged, because the running node remembers it."""
    backup = _read_marker(datadir)
    try:
        _write_marker(datadir, msgspec.structs.replace(backup, behind=tuple(sorted({*backup.behind, name}))))
    except OSError as error:
        _log.warning("after a restart, the member %s may end the wait for a member: %s", name, format_os_error(error))


def _read_marker(datadir: Path) -> Backup:
    """A marker that is empty or unreadable still makes the node wait, for all that it knows at its start."""
    with suppress(PychainError, msgspec.MsgspecError, UnicodeError, RecursionError):
        return msgspec.json.decode(read_bytes(datadir / CATCH_UP_MARKER, MAX_FILE_BYTES), type=Backup)
    return Backup()


def _write_marker(directory: Path, backup: Backup) -> None:
    with atomic_replace(directory / CATCH_UP_MARKER) as marker:
        marker.write(msgspec.json.encode(backup) + b"\n")


def must_catch_up(datadir: Path) -> bool:
    """Returns True if the directory was restored, and its node has not caught up with a member since.

    It is False if no member is left, for example after `pychain network close --new-key`.
    """
    return lexists(datadir / CATCH_UP_MARKER) and _may_have_members(datadir)


def _may_have_members(datadir: Path) -> bool:
    """Returns False unless this is an administrator's directory, and its files allow that there is another node."""
    if not holds_network_key(datadir):
        return False
    try:
        # After `pychain network restore`, the list lacks the names that were invited before.
        if not lexists(datadir / INVITED_FILE) or read_member(datadir).joined_at is not None:
            return True
        return not read_manifest(datadir).revoked.issuperset(read_invited(datadir))
    except PychainError:
        return True


def unmark_restored(datadir: Path) -> None:
    """Remove the marker, if there is one. A failure is only logged, because it is safe to wait again."""
    try:
        require_own(datadir)
        (datadir / CATCH_UP_MARKER).unlink(missing_ok=True)
    except OSError as error:
        _log.warning("the node may wait for a member again at its next start: %s", format_os_error(error))
