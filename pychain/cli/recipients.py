"""Resolves the names of recipients: account labels in the wallets, and contacts in the address book."""

from __future__ import annotations

from typing import NamedTuple

import click

from pychain.base.errors import DecodeError
from pychain.base.input import clean_pasted, normalise_name
from pychain.chain.address import PACKAGED_PREFIXES, decode_address, encode_address
from pychain.cli.context import Context
from pychain.cli.output import print_error
from pychain.wallet.keystore import KeystoreError
from pychain.wallet.keystore.contacts import Contacts

LONGEST_NAME = 40
"""Any longer text is treated as an address, even if it is invalid."""


class Named(NamedTuple):
    """A name and its address.

    wallet: the wallet that holds the account, or None for a contact. A contact's address is not validated here, because
        that is slow for thousands of contacts.
    """

    name: str
    address: str
    wallet: str | None = None

    @property
    def qualified_name(self) -> str:
        """The name as WALLET/LABEL for a wallet's account, or the plain name for a contact."""
        return self.name if self.wallet is None else f"{self.wallet}/{self.name}"


def named_accounts(context: Context) -> list[Named]:
    """Returns all contacts, and the accounts of all readable wallets."""
    found = [Named(name, address.lower()) for name, address in Contacts(context.datadir).load().items()]
    for wallet in context.keystore.names():
        try:
            accounts = context.keystore.load(wallet).accounts
        except KeystoreError:  # a damaged wallet is reported by the command that uses it
            continue
        hrp = context.spec.hrp
        found += [Named(account.label, encode_address(hrp, account.public_key), wallet) for account in accounts]
    return found


def names_by_address(context: Context) -> dict[str, str]:
    """Returns a map from address to name for all contacts and accounts. An ambiguous label becomes WALLET/LABEL.

    If the address book cannot be read, it prints the error and returns an empty map.
    """
    try:
        named = named_accounts(context)
    except KeystoreError as error:  # the caller's output is still useful without names
        print_error(str(error))
        return {}
    addresses: dict[str, set[str]] = {}
    for each in named:
        addresses.setdefault(each.name, set()).add(each.address)
    # The list is reversed so that the first name of an address wins, and contacts come first in it.
    return {
        each.address: each.name if len(addresses[each.name]) == 1 else each.qualified_name for each in reversed(named)
    }


def parse_recipient(context: Context, text: str, parameter: str = "ADDRESS") -> bytes:
    """Returns the public key for an address, a contact, an account label or WALLET/LABEL.

    Raises BadParameter if the text is invalid, unknown or ambiguous.
    """
    text = text.strip()
    if not looks_like_address(context, text):
        wanted = normalise_name(text)
        # Keyed by address, so that two names of the same account are not an ambiguity.
        named = {
            each.address: each
            for each in named_accounts(context)
            if wanted in (normalise_name(each.name), normalise_name(each.qualified_name))
        }
        if len(named) > 1:
            choices = (each.qualified_name if each.wallet else each.address for each in named.values())
            raise click.BadParameter(f"'{text}' names several accounts: {', '.join(choices)}", param_hint=parameter)
        if not named:
            raise _invalid(context, f"this is not an address, and no contact or account is called '{text}'", parameter)
        (text,) = named
    return parse_address(context, text, parameter)


def parse_address(context: Context, text: str, parameter: str = "ADDRESS") -> bytes:
    """Returns the public key for an address on the command line. Raises BadParameter if the address is invalid."""
    try:
        return decode_address(context.spec.hrp, clean_pasted(text))
    except DecodeError as error:
        raise _invalid(context, str(error), parameter) from None


def _invalid(context: Context, reason: str, parameter: str) -> click.BadParameter:
    """Returns the error for a recipient that is not valid here, which may be because --network was forgotten."""
    return click.BadParameter("; ".join(filter(None, [reason, context.network_advice()])), param_hint=parameter)


def looks_like_address(context: Context, text: str) -> bool:
    """Returns True if `text` would be parsed as an address, so that it cannot serve as a name."""
    prefixes = (context.spec.hrp, *PACKAGED_PREFIXES)
    return len(text) > LONGEST_NAME or normalise_name(text).startswith(tuple(f"{prefix}1" for prefix in prefixes))


def complete_recipients(ctx: click.Context, parameter: click.Parameter, incomplete: str) -> list[str]:
    """Complete the names of contacts and accounts in the shell."""
    try:
        names = named_accounts(ctx.find_root().ensure_object(Context))
    except DecodeError:
        return []
    return [name for name in dict.fromkeys(each.name for each in names) if name.startswith(incomplete)]
