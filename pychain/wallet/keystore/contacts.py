"""The address book: names for other people's accounts, in the data directory's `contacts.json`.

{"format": "pychain-contacts", "version": 1, "contacts": {"landlord": "<address>", ...}}
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping
from pathlib import Path
from typing import Annotated, Literal

import msgspec

from pychain.base.errors import DecodeError
from pychain.base.formats import decode_document, encode_document
from pychain.base.input import normalise_name
from pychain.chain.address import MAX_ADDRESS_CHARACTERS
from pychain.system.files import atomic_replace
from pychain.system.layout import CONTACTS_FILE
from pychain.wallet.keystore.accounts import check_label
from pychain.wallet.keystore.errors import KeystoreError
from pychain.wallet.keystore.locks import exclusive_lock

MAX_CONTACTS = 10_000
MAX_FILE_BYTES = 8 * 1024 * 1024
"""The size limit of the file. It has room for the most contacts with the longest names."""

_Address = Annotated[str, msgspec.Meta(max_length=MAX_ADDRESS_CHARACTERS)]


class _File(msgspec.Struct, forbid_unknown_fields=True):
    format: Literal["pychain-contacts"]
    version: Literal[1]
    contacts: Annotated[dict[str, _Address], msgspec.Meta(max_length=MAX_CONTACTS)]


class Contacts:
    """The address book of one data directory: addresses of its network, by name."""

    def __init__(self, datadir: Path) -> None:
        self.path = datadir / CONTACTS_FILE

    def load(self) -> dict[str, str]:
        """Returns all addresses by name, in the order in which they were added. Raises KeystoreError for a bad file."""
        try:
            with self.path.open("rb") as file:
                data = file.read(MAX_FILE_BYTES + 1)
        except FileNotFoundError:
            return {}
        try:
            if len(data) > MAX_FILE_BYTES:
                raise KeystoreError(f"an address book has at most {MAX_FILE_BYTES} bytes")
            return decode_document(data, "pychain-contacts", "an address book", _File).contacts
        except DecodeError as error:
            raise KeystoreError(f"{self.path}: {error}") from None

    def add(self, name: str, address: str) -> None:
        """Add a contact. The caller must validate the address. Raises KeystoreError if the name is invalid or taken."""
        check_label(name)

        def added(contacts: Mapping[str, str]) -> dict[str, str]:
            for other in _matching_names(name, contacts):
                raise KeystoreError(f"there is a contact '{other}' already: {contacts[other]}")
            if len(contacts) >= MAX_CONTACTS:
                raise KeystoreError(f"an address book has at most {MAX_CONTACTS} contacts")
            return {**contacts, name: address}

        self._change(added)

    def remove(self, name: str) -> None:
        """Remove a contact. Raises KeystoreError if there is none of that name."""

        def removed(contacts: Mapping[str, str]) -> dict[str, str]:
            alike = _matching_names(name, contacts)
            if not alike:
                raise KeystoreError(f"there is no contact '{name}'")
            # If several names differ only in their normal form, the exact spelling is removed.
            gone = name if name in contacts else alike[0]
            return {each: address for each, address in contacts.items() if each != gone}

        self._change(removed)

    def _change(self, change: Callable[[Mapping[str, str]], dict[str, str]]) -> None:
        """Load the contacts, apply `change`, and write the result atomically, all under a file lock."""
        with exclusive_lock(self.path.with_suffix(".lock"), "the address book"):
            file = _File("pychain-contacts", 1, change(self.load()))
            with atomic_replace(self.path) as out:
                out.write(encode_document(file))


def _matching_names(name: str, contacts: Iterable[str]) -> list[str]:
    """Returns the contact names that equal `name` after both are normalised by `normalise_name`."""
    return [other for other in contacts if normalise_name(other) == normalise_name(name)]
