"""Remembers which multisig payments this user has signed, in the data directory's `signed.json`.

If a member signs two payments with the same sequence, others can choose which one is mined. This file lets us warn.

{"format": "pychain-signed", "version": 1, "signed": {"<account, hex>/7": "<SHA-256 of the payment, hex>", ...}}
"""

from __future__ import annotations

from pathlib import Path
from typing import Annotated, Literal

import msgspec

from pychain.base.errors import DecodeError
from pychain.base.formats import decode_document, encode_document
from pychain.system.files import atomic_replace
from pychain.system.layout import SIGNED_FILE
from pychain.wallet.keystore.errors import KeystoreError
from pychain.wallet.keystore.locks import exclusive_lock

MAX_SIGNED = 1_000
"""The number of payments that are remembered. Older sequence numbers were used up long ago."""
MAX_FILE_BYTES = 1024 * 1024


class _File(msgspec.Struct, forbid_unknown_fields=True):
    format: Literal["pychain-signed"]
    version: Literal[1]
    signed: Annotated[dict[str, str], msgspec.Meta(max_length=MAX_SIGNED)]


class SignedPayments:
    """The payments that this data directory's wallets have signed for shared accounts."""

    def __init__(self, datadir: Path) -> None:
        self._path = datadir / SIGNED_FILE

    def has_conflict(self, account: bytes, sequence: int, digest: bytes) -> bool:
        """Returns True if a payment other than `digest` was signed for this account and sequence."""
        return self._load().get(_record_key(account, sequence), digest.hex()) != digest.hex()

    def add(self, account: bytes, sequence: int, digest: bytes) -> None:
        """Record that the payment `digest` was signed, dropping the oldest record if there are too many."""
        with exclusive_lock(self._path.with_suffix(".lock"), "the list of signed payments"):
            signed = self._load()
            # Remove the key first, so that the record moves to the end of the dictionary and counts as the newest.
            signed.pop(_record_key(account, sequence), None)
            signed[_record_key(account, sequence)] = digest.hex()
            kept = dict(list(signed.items())[-MAX_SIGNED:])
            with atomic_replace(self._path) as out:
                out.write(encode_document(_File("pychain-signed", 1, kept)))

    def _load(self) -> dict[str, str]:
        """Returns the recorded digests by "account/sequence". Raises KeystoreError if the file is malformed."""
        try:
            with self._path.open("rb") as file:
                data = file.read(MAX_FILE_BYTES)
            return decode_document(data, "pychain-signed", "a list of signed payments", _File).signed
        except FileNotFoundError:
            return {}
        except DecodeError as error:
            raise KeystoreError(f"{self._path}: {error}") from None


def _record_key(account: bytes, sequence: int) -> str:
    return f"{account.hex()}/{sequence}"
