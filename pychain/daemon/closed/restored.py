"""The marker that keeps a restored administrator from mining until the node has caught up with a member.

The administrator's node normally mines alone. After a restore its chain is older than that of the members, so its new
blocks would compete with theirs, and could replace them. The marker is a file, because the wait must outlast a restart.
"""

from __future__ import annotations

import logging
import os
from os.path import lexists
from pathlib import Path

from pychain.base.errors import PychainError, format_os_error
from pychain.daemon.closed import holds_network_key
from pychain.daemon.closed.files import read_invited, read_manifest, read_member
from pychain.system.files import open_internal, sync_directory
from pychain.system.layout import CATCH_UP_MARKER, INVITED_FILE
from pychain.system.owners import give_to_owner

_log = logging.getLogger(__name__)


def mark_restored(directory: Path) -> None:
    """Write the marker, if the directory is that of an administrator who may have members. Raises OSError."""
    if not _may_have_members(directory):
        return
    with os.fdopen(open_internal(directory / CATCH_UP_MARKER, os.O_RDONLY), "rb") as marker:
        give_to_owner(marker.fileno(), directory)
    sync_directory(directory)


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
        (datadir / CATCH_UP_MARKER).unlink(missing_ok=True)
    except OSError as error:
        _log.warning("the node may wait for a member again at its next start: %s", format_os_error(error))
