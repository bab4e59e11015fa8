"""The payments whose amount was given as `all`, in the data directory's `sweeps.json`.

A transfer does not show how its amount was chosen. `bump` may take a higher fee from the amount of these payments, and
of no others.

{"format": "pychain-sweeps", "version": 1, "sweeps": ["<account, hex>/7/<SHA-256 of the payment, hex>", ...]}
"""

from __future__ import annotations

from pathlib import Path
from typing import Literal

import msgspec

from pychain.base.errors import DecodeError
from pychain.base.formats import decode_document, encode_document
from pychain.system.files import atomic_replace
from pychain.system.layout import SWEEPS_FILE
from pychain.wallet.keystore.errors import KeystoreError
from pychain.wallet.keystore.locks import exclusive_lock

MAX_SWEEPS = 4_000
"""The number of payments that are remembered. That is enough to sweep every account and bump each fee three times."""
MAX_FILE_BYTES = 1024 * 1024


class _File(msgspec.Struct, forbid_unknown_fields=True):
    format: Literal["pychain-sweeps"]
    version: Literal[1]
    sweeps: list[str]


class Sweeps:
    """The payments of `all` that were made from one data directory."""

    def __init__(self, datadir: Path) -> None:
        self._path = datadir / SWEEPS_FILE

    def has(self, account: bytes, sequence: int, digest: bytes) -> bool:
        """Returns True if this payment was made with the amount `all`. `digest` is the payment's `payment_digest`."""
        return _record_key(account, sequence, digest) in self._load()

    def record(self, account: bytes, sequence: int, digest: bytes, *, is_sweep: bool) -> None:
        """Records whether a payment's amount was given as `all` (`is_sweep`).

        Only such payments are stored. So recording the same payment again with `is_sweep` False removes its record.
        """
        if self.has(account, sequence, digest) == is_sweep:
            return
        entry = _record_key(account, sequence, digest)
        with exclusive_lock(self._path.with_suffix(".lock"), "the list of payments of `all`"):
            sweeps = [each for each in self._load() if each != entry] + [entry] * is_sweep
            with atomic_replace(self._path) as out:
                out.write(encode_document(_File("pychain-sweeps", 1, sweeps[-MAX_SWEEPS:])))

    def _load(self) -> list[str]:
        """Returns the stored record keys, oldest first. Raises KeystoreError if the file is malformed."""
        try:
            with self._path.open("rb") as file:
                return decode_document(file.read(MAX_FILE_BYTES), "pychain-sweeps", "a list of payments", _File).sweeps
        except FileNotFoundError:
            return []
        except DecodeError as error:
            raise KeystoreError(f"{self._path}: {error}. The file can be deleted; only `bump` needs it") from None


def _record_key(account: bytes, sequence: int, digest: bytes) -> str:
    return f"{account.hex()}/{sequence}/{digest.hex()}"
