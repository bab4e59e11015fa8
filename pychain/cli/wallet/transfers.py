"""Transfers as files, `pychain wallet sign` and `broadcast`: for keys on machines that have no node."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import click

from pychain.chain.address import encode_address
from pychain.chain.hashes import hash_hex
from pychain.cli.arguments import FilePath
from pychain.cli.confirming import confirm, doubts_about, has_someone_to_ask, payment_facts, yes_option
from pychain.cli.context import Context, common_options, pass_context
from pychain.cli.output import coins, memo_text, print_facts, print_json
from pychain.cli.payments import (
    FeeChoice,
    Sent,
    holding,
    max_fee_option,
    require_same_chain,
    show_sent,
    signer_for,
    submit,
)
from pychain.cli.secret import password_option
from pychain.cli.wallet.common import wallet_option
from pychain.cli.wallet.spending import doubts_about_members, doubts_of_member, signed_by_members, spend_facts
from pychain.client import Client
from pychain.keystore import AccountName, SealedWallet
from pychain.system.files import is_standard_output, open_input, write_whole
from pychain.system.reading import naming
from pychain.wallet.document import MAX_DOCUMENT_BYTES, Draft, decode_draft, encode_draft
from pychain.wallet.errors import WalletError

output_option = click.option(
    "--output", type=FilePath(), metavar="FILE", help="File for the transfer ('-': standard output)."
)


@click.command()
@click.argument("file", metavar="FILE", type=FilePath(allow_dash=True))
@wallet_option
@output_option
@max_fee_option
@yes_option
@password_option
@common_options
@pass_context
def sign(
    context: Context,
    file: str,
    name: str,
    output: str | None,
    max_fee: int | None,
    yes: bool,
    password_file: str | None,
) -> None:
    """Sign a transfer that was written elsewhere, without a node.

    \b
        pychain wallet sign transfer-7.json
        pychain wallet sign transfer-7.json --output signed.json
    Without --output the file itself is signed. Others may have written it: without a terminal to confirm on, --yes is
    needed. If a shared account pays, the keys of this wallet add their signatures.
    """
    draft = _read_draft(context, file)
    sender = None if draft.spend is not None else _sender_in(context.keystore.load(name), name, draft)
    FeeChoice(None, most=max_fee).check(draft.payment)
    if not yes and not has_someone_to_ask():  # somebody else may have written the file
        raise click.UsageError("no terminal to confirm on: --yes signs without asking")
    confirm_draft(context, "Sign this?", draft, yes=yes)
    if sender is None:
        _put(context, signed_by_members(context, name, draft, password_file), output or file)
        return
    signed = draft.signed(signer_for(context, name, sender, password_file), context.spec.genesis_hash)
    _put(context, signed, output or file)


@click.command()
@click.argument("file", metavar="FILE", type=FilePath(allow_dash=True))
@max_fee_option
@yes_option
@common_options
@pass_context
def broadcast(context: Context, file: str, max_fee: int | None, yes: bool) -> None:
    """Send a signed transfer from a file. No wallet is needed.

    \b
        pychain wallet broadcast transfer-7.json
    """
    draft = _read_draft(context, file)
    transfer = draft.transfer(context.spec.genesis_hash)
    FeeChoice(None, most=max_fee).check(draft.payment)
    confirm_draft(context, "Send this?", draft, yes=yes)

    async def send_it(node: Client) -> Sent:
        await require_same_chain(node, context.spec)
        return Sent(await submit(node, transfer), draft.sequence, draft.payment)

    show_sent(context, draft.sender, context.ask(send_it))


def deliver(
    context: Context,
    name: str,
    sender: AccountName,
    draft: Draft,
    available: int | None,
    output: str | None,
    password_file: str | None,
    *,
    yes: bool,
    keep: bool = False,
) -> None:
    """Sign a payment of a shared account with the keys at hand. Send it if that is enough, or else write it to a file
    for the other members. keep: write it anyway."""
    confirm_draft(context, "Sign this payment?", draft, yes=yes, available=available)
    draft = signed_by_members(context, name, draft, password_file)
    if draft.is_signed and not keep and output is None:
        transfer = draft.transfer(context.spec.genesis_hash)

        async def send_it(node: Client) -> Sent:
            return Sent(await submit(node, transfer), draft.sequence, draft.payment)

        show_sent(context, sender.public_key, holding(context, sender, send_it))
        return
    file = output or f"{sender.label}-{draft.sequence}.json"
    _put(context, draft, file)
    if not draft.is_signed:
        click.echo(f"More members have to sign: send them {file}, for `pychain wallet sign {file}`.", err=True)


def write_transfer(
    context: Context, name: str, sender: AccountName, draft: Draft, output: str | None, password_file: str | None
) -> None:
    if not sender.watched:
        draft = draft.signed(signer_for(context, name, sender, password_file), context.spec.genesis_hash)
    _put(context, draft, output or f"transfer-{draft.sequence}.json")


def confirm_draft(
    context: Context, question: str, draft: Draft, *, yes: bool, typed: str = "", available: int | None = None
) -> None:
    """Ask about a transfer of which no node is known; `typed` and `available` as for `payment_facts`."""
    sender = encode_address(context.spec.hrp, draft.sender)
    facts = [("from", sender), *payment_facts(context, draft.payment, available, typed)]
    doubts = [*doubts_about(draft.payment, draft.sender), *doubts_about_members(context, draft.payment.recipient)]
    if draft.spend is not None:
        facts += spend_facts(context, draft.spend)
        doubts += doubts_of_member(context, draft)
    confirm(question, facts, yes=yes, doubts=doubts)


def _read_draft(context: Context, file: str) -> Draft:
    with open_input(Path(file)) as opened, naming(file):
        draft = decode_draft(context.spec, opened.read(MAX_DOCUMENT_BYTES + 1))
        draft.check_signatures(context.spec.genesis_hash)
    return draft


def _put(context: Context, draft: Draft, output: str) -> None:
    """Write a transfer's file and say what is in it."""
    data = encode_draft(context.spec, draft)
    if is_standard_output(Path(output)):
        click.echo(data.decode(), nl=False)
        return
    write_whole(Path(output).absolute(), data, update=draft.spend is not None)
    facts = {"file": output, **_facts(context, draft)}
    if context.json:
        print_json(facts)
    else:
        print_facts(facts.items())


def _sender_in(wallet: SealedWallet, name: str, draft: Draft) -> AccountName:
    sender = wallet.account_of(draft.sender)
    if sender is None:
        raise WalletError(f"the paying account is not in wallet '{name}'")
    return sender


def _facts(context: Context, draft: Draft) -> dict[str, Any]:
    payment, spec = draft.payment, context.spec
    facts: dict[str, Any] = {
        "network": spec.name,
        "from": encode_address(spec.hrp, draft.sender),
        "to": encode_address(spec.hrp, payment.recipient),
        "amount": payment.amount if context.json else f"{coins(payment.amount)} coins",
        "fee": payment.fee if context.json else f"{coins(payment.fee)} coins",
        "sequence": draft.sequence,
        "memo": payment.memo.hex() if context.json else memo_text(payment.memo.hex()),
        "signed": draft.is_signed,
    }
    if draft.spend is not None:
        facts |= dict(spend_facts(context, draft.spend))
    if draft.is_signed:
        facts["txid"] = hash_hex(draft.transfer(spec.genesis_hash).txid)
    return facts
