"""The errors of wallet files."""

from __future__ import annotations

from pychain.base.errors import DecodeError
from pychain.wallet.errors import WalletError


class KeystoreError(DecodeError):
    """A wallet file cannot be read, decrypted or written, or a change to it is invalid."""


class WrongPasswordError(KeystoreError):
    """The password is wrong."""

    def __init__(self) -> None:
        super().__init__("wrong password")


class SigningError(KeystoreError, WalletError):
    """The wallet's agent has refused to sign, or has ended."""
