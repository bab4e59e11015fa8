"""`pychain wallet shared`: accounts that several people hold."""

from __future__ import annotations

import re
from collections.abc import Sequence
from pathlib import Path

import click

from pychain.chain.address import encode_address
from pychain.chain.condition import Condition, Way
from pychain.chain.transaction import MAX_MEMO_BYTES
from pychain.cli.arguments import FilePath
from pychain.cli.confirming import confirm, yes_option
from pychain.cli.context import Context, common_options, pass_context
from pychain.cli.output import print_facts, print_json
from pychain.cli.payments import FeeChoice, pay, quote, signer_for
from pychain.cli.recipients import complete_recipients, parse_recipient
from pychain.cli.secret import password_of, password_option
from pychain.cli.wallet.common import wallet_option
from pychain.cli.wallet.conditions import condition_text, read_condition
from pychain.cli.wallet.spending import condition_of, name_of
from pychain.keystore import AccountName, OpenWallet
from pychain.system.files import open_input, write_whole
from pychain.system.reading import naming
from pychain.wallet.errors import WalletError
from pychain.wallet.payment import Payment, check_recipient
from pychain.wallet.shared import (
    MAX_DOCUMENT_BYTES,
    SharedAccount,
    decode_shared_account,
    encode_shared_account,
    new_condition,
)

_KEY = re.compile(r"[0-9a-f]{64}", re.IGNORECASE)

output_option = click.option("--output", type=FilePath(), metavar="FILE", help="File for the other members.")


@click.group()
@common_options
def shared() -> None:
    """Accounts that several people hold.

    \b
        pychain wallet shared create treasury --of 2 alice bob carol
        pychain wallet shared add treasury.json
        pychain wallet send landlord 25 --account treasury
    Everybody can pay to such an account. To pay from it, members sign one after the other.
    """


@shared.command()
@click.argument("label", metavar="NAME")
@click.argument("members", nargs=-1, metavar="[MEMBER]...", shell_complete=complete_recipients)
@click.option("--of", "needed", type=click.IntRange(1), metavar="N", help="How many members sign (default: all).")
@click.option("--if", "text", metavar="TEXT", help="The condition in words, instead of members.")
@click.option("--publish", is_flag=True, help="Also write the condition to the chain, where the 24 words find it.")
@wallet_option
@output_option
@yes_option
@password_option
@common_options
@pass_context
def create(
    context: Context,
    label: str,
    members: tuple[str, ...],
    needed: int | None,
    text: str | None,
    publish: bool,
    name: str,
    output: str | None,
    yes: bool,
    password_file: str | None,
) -> None:
    """Make a shared account, and a file for the others.

    \b
        pychain wallet shared create treasury --of 2 alice bob carol
        pychain wallet shared create vault --if 'alice or (bob after 2027-06-01)'
        pychain wallet shared create swap --if '(bob with 9f86...) or (alice after block 5000)'
    A member is a contact, an address or a public key. Send the file to the others: each runs `shared add` on it and
    sends it back. Pay to the account only when all have answered: an address does not tell whether its owner can sign.
    """
    if (text is None) == (not members):
        raise click.UsageError("name the members, or give --if")
    if text is not None:
        condition = read_condition(text, lambda member: _key_of(context, member))
    else:
        keys = tuple(_key_of(context, member) for member in members)
        condition = new_condition([Way(needed or len(keys), keys)])
    if publish and len(condition.raw) > MAX_MEMO_BYTES:
        raise WalletError(f"the condition has {len(condition.raw)} bytes, and a memo {MAX_MEMO_BYTES} at most")
    file = Path(output or f"{label}.json")
    if file.exists():
        raise WalletError(f"{file} exists already: choose another --output")
    agreed = _joined(context, name, SharedAccount(label, condition), password_file)
    write_whole(file.absolute(), encode_shared_account(agreed))
    if publish:
        _publish(context, name, condition, password_file, yes=yes)
    _show(context, agreed, file, is_published=publish)


@shared.command()
@click.argument("file", metavar="FILE", type=FilePath(allow_dash=False))
@click.option("--label", metavar="NAME", help="Another name than that in the file.")
@wallet_option
@yes_option
@password_option
@common_options
@pass_context
def add(context: Context, file: str, label: str | None, name: str, yes: bool, password_file: str | None) -> None:
    """Join a shared account, or take the answers of others.

    \b
        pychain wallet shared add treasury.json
    The wallet gets the account, and the file the wallet's answer: that its key can sign. Then send the file back.
    """
    with open_input(Path(file)) as opened, naming(file):
        found = decode_shared_account(opened.read(MAX_DOCUMENT_BYTES + 1))
    named = name_of(context)
    facts = [
        ("name", label or found.name),
        ("address", encode_address(context.spec.hrp, found.condition.account)),
        ("condition", condition_text(found.condition, named)),
    ]
    confirm("Join this account?", facts, yes=yes)
    agreed = _joined(context, name, SharedAccount(label or found.name, found.condition, found.confirmed), password_file)
    write_whole(Path(file).absolute(), encode_shared_account(agreed), update=True)
    _show(context, agreed, Path(file))


@shared.command()
@click.argument("label", metavar="NAME")
@wallet_option
@output_option
@common_options
@pass_context
def show(context: Context, label: str, name: str, output: str | None) -> None:
    """Show who can pay from a shared account.

    \b
        pychain wallet shared show treasury
        pychain wallet shared show treasury --output treasury.json
    """
    account = context.keystore.load(name).account(label)
    condition = condition_of(account)
    if output is not None:
        write_whole(Path(output).absolute(), encode_shared_account(SharedAccount(account.label, condition)))
    facts = {
        "account": account.label,
        "address": encode_address(context.spec.hrp, account.public_key),
        "condition": condition_text(condition, name_of(context)),
        "agreed": account.agreed,
        "raw": condition.raw.hex(),
    }
    if context.json:
        print_json(facts)
    else:
        print_facts(facts.items())


def _key_of(context: Context, text: str) -> bytes:
    """The key of a member; one that cannot sign is refused where this data directory knows it."""
    key = bytes.fromhex(text) if _KEY.fullmatch(text) else parse_recipient(context, text, "MEMBER")
    check_recipient(key)
    for wallet in context.keystore.names():
        account = context.keystore.load(wallet).account_of(key)
        if account is not None and account.condition:
            raise WalletError(f"'{text}' is a shared account: it cannot sign, so it cannot be a member")
    return key


def _joined(context: Context, name: str, account: SharedAccount, password_file: str | None) -> SharedAccount:
    """Put a shared account into a wallet, whose keys answer for their members."""
    joined = account

    def change(wallet: OpenWallet) -> OpenWallet:
        nonlocal joined
        keys = [key for key in wallet.keys().values() if key.public_key in account.condition.keys]
        joined = account.confirmed_by(keys)
        return wallet.with_shared(account.name, account.condition, agreed=not joined.missing)

    context.keystore.change(name, password_of(context.keystore.load(name), password_file), change)
    return joined


def _publish(context: Context, name: str, condition: Condition, password_file: str | None, *, yes: bool) -> None:
    """Write the condition into the memo of a payment of nothing to each member, in whose history it is found again."""
    wallet = context.keystore.load(name)
    sender = next((each for each in wallet.accounts if each.public_key in condition.keys and not each.watched), None)
    if sender is None:
        raise WalletError(f"the account is made, but not published: wallet '{name}' has no member's key")
    others: Sequence[bytes] = [key for key in condition.keys if key != sender.public_key] or [sender.public_key]
    payments = [_noted(context, sender, Payment(key, 0, 0, condition.raw)) for key in others]
    total = sum(payment.fee for payment in payments)
    confirm("Write the condition to the chain?", [("fees", f"{total} base units")], yes=yes)
    signer = signer_for(context, name, sender, password_file)
    for payment in payments:
        pay(context, sender, signer, payment)


def _noted(context: Context, sender: AccountName, payment: Payment) -> Payment:
    return context.ask(lambda node: quote(node, context.spec, sender, payment, FeeChoice(None))).payment


def _show(context: Context, account: SharedAccount, file: Path, *, is_published: bool = False) -> None:
    named = name_of(context)
    facts = {
        "account": account.name,
        "address": encode_address(context.spec.hrp, account.condition.account),
        "condition": condition_text(account.condition, named),
        "file": str(file),
        "waits_for": [named(key) for key in account.missing],
    }
    if context.json:
        print_json(facts)
        return
    print_facts([(key, ", ".join(value) if isinstance(value, list) else value) for key, value in facts.items()])
    if account.missing:
        click.echo(
            f"Send {file} to the members that have not answered. Do not pay to the account before all have: "
            "one that cannot sign might lock the coins for ever.",
            err=True,
        )
    if not is_published:
        click.echo(
            "The words of a wallet do not bring this account back: keep the file, or a `pychain wallet backup`.",
            err=True,
        )
