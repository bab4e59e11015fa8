"""The file in which a stopping node leaves the unfinished work of `walletnotify` for its next start."""

from __future__ import annotations

from collections.abc import Sequence
from pathlib import Path
from typing import NamedTuple

import msgspec

from pychain.base.errors import DecodeError, PychainError
from pychain.base.formats import NewerFormatError, decode_document, encode_document
from pychain.base.log import get_logger
from pychain.chain.hashes import hash_hex, parse_hash_hex
from pychain.system.files import atomic_replace, sync_directory
from pychain.system.layout import DAMAGED_NOTIFY_FILE, NOTIFY_FILE

CATCH_UP_ADVICE = "find the missed payments with getaccounthistory"
_FORMAT = "pychain-walletnotify"

_log = get_logger(__name__)


class Backlog(NamedTuple):
    """The txids whose command has not finished, and the hashes of the blocks that are not scanned, oldest first."""

    txids: Sequence[bytes] = ()
    blocks: Sequence[bytes] = ()

    def describe(self) -> str:
        return f"{len(self.txids)} transactions and {len(self.blocks)} blocks"


class _Document(msgspec.Struct):
    format: str
    version: int
    txids: list[str]
    blocks: list[str]


def load_backlog(datadir: Path) -> Backlog:
    """Returns the saved backlog. A damaged file is renamed with a warning, so that new payments are still reported.

    Raises PychainError if a newer release has written the file, and OSError if it cannot be read.
    """
    path = datadir / NOTIFY_FILE
    try:
        document = decode_document(path.read_bytes(), _FORMAT, "a backlog of walletnotify", _Document)
        backlog = Backlog([*map(parse_hash_hex, document.txids)], [*map(parse_hash_hex, document.blocks)])
    except FileNotFoundError:
        return Backlog()
    except NewerFormatError as error:
        raise PychainError(f"{path}: {error}; run that release, or delete the file and {CATCH_UP_ADVICE}") from None
    except DecodeError as error:
        path.replace(datadir / DAMAGED_NOTIFY_FILE)
        sync_directory(datadir)
        _log.warning("%s is damaged (%s), and is now %s; %s", path, error, DAMAGED_NOTIFY_FILE, CATCH_UP_ADVICE)
        return Backlog()
    _log.info("walletnotify continues with %s from before the last stop", backlog.describe())
    return backlog


def save_backlog(datadir: Path, backlog: Backlog) -> None:
    """Replace the file, or delete it if the backlog is empty. A failure is logged, because the stop must go on."""
    path = datadir / NOTIFY_FILE
    try:
        if backlog.txids or backlog.blocks:
            document = _Document(_FORMAT, 1, [*map(hash_hex, backlog.txids)], [*map(hash_hex, backlog.blocks)])
            with atomic_replace(path) as file:
                file.write(encode_document(document))
        else:
            path.unlink(missing_ok=True)
    except (OSError, PychainError) as error:
        _log.error("walletnotify cannot save its backlog of %s: %s; %s", backlog.describe(), error, CATCH_UP_ADVICE)
