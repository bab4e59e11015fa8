"""Errors of a store on disk, in addition to those of every store (`pychain.ledger.store`)."""

from __future__ import annotations

import errno

from pychain.base.errors import ConfigError

NO_ROOM = (errno.ENOSPC, errno.EDQUOT, errno.EFBIG)
"""The errno values of a write that ran out of space: full disk, quota and file size limit."""


class StoreRefusedError(ConfigError):
    """The directory holds another chain, an unsupported format, or an incomplete store."""
