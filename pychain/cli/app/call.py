"""`pychain app call`: sends a call of an action, and shows its receipt."""

from __future__ import annotations

from contextlib import nullcontext
from typing import TYPE_CHECKING

import click

from pychain.base.errors import ConfigError
from pychain.chain.signing import Signer
from pychain.cli.app.reading import arguments_argument, parse_for
from pychain.cli.arguments import to_seconds
from pychain.cli.confirming import confirm, yes_option
from pychain.cli.context import Context, common_options, pass_context
from pychain.cli.output import coins, print_facts, print_json
from pychain.cli.payments import FeeChoice, fee_option, max_fee_option, require_key, signer_for, target_option
from pychain.cli.secret import password_option
from pychain.cli.unused import refuse_unused, warn_unused
from pychain.cli.wallet.common import account_option, wallet_option
from pychain.client import Client
from pychain.client.errors import CallError, ClientError
from pychain.wallet.keys import DEV_KEY_COUNT, dev_key
from pychain.wallet.payment import Payment

if TYPE_CHECKING:
    from pychain.client.apps import Receipt


@click.command("call")
@click.argument("app", metavar="NAME")
@click.argument("action")
@arguments_argument
@click.option("--wait", is_flag=True, help="Wait until the call is mined, and show its final receipt.")
@click.option(
    "--timeout",
    default="60",
    callback=to_seconds,
    show_default=True,
    metavar="S",
    help="Give up waiting after S seconds.",
)
@click.option("--force", is_flag=True, help="Send the call without a dry run, even if it would be refused.")
@click.option(
    "--dev-key",
    "dev_number",
    type=click.IntRange(0, DEV_KEY_COUNT - 1),
    metavar="N",
    help="Sign with development key N (0 to 9) instead of a wallet.",
)
@wallet_option
@account_option
@fee_option
@target_option
@max_fee_option
@yes_option
@password_option
@common_options
@pass_context
def call(
    context: Context,
    app: str,
    action: str,
    pairs: list[tuple[str, str]],
    wait: bool,
    timeout: float,
    force: bool,
    dev_number: int | None,
    name: str,
    label: str | None,
    fee: int | None,
    target: int,
    max_fee: int | None,
    yes: bool,
    password_file: str | None,
) -> None:
    """Call an action of an application, and show the receipt.

    \b
        pychain app call ballot open poll=lunch options='["soup","rice"]' --wait
        pychain app call ballot vote poll=lunch option=soup --dev-key 1

    Write text and addresses as they are, and any other value as JSON. The node first tries the call in a dry run, and
    nothing is sent if it would be refused or fail. The exit code is then 1.
    """
    from pychain.apps.calls import encode_call
    from pychain.apps.errors import BadCallError

    if dev_number is not None:
        refuse_unused("with --dev-key", "name", "label")
        warn_unused("with --dev-key", "password_file")
    fee_choice = FeeChoice.from_options(fee, target, max_fee)
    arguments = context.query_node(lambda node: parse_for(node, app, "action", action, pairs))
    # This follows the query, because a data directory in which no node has run does not tell its network.
    if dev_number is not None:
        context.require_dev("--dev-key is", "leave it out to sign with your wallet")
    try:
        memo = encode_call(app, action, arguments)
    except BadCallError as error:
        raise ConfigError(str(error)) from None
    account = None if dev_number is not None else context.keystore.load(name).account(label)
    if account is not None:
        require_key(account)
    sender = dev_key(dev_number or 0).public_key if account is None else account.public_key

    try:
        if not force:
            context.query_node(lambda node: _dry_run(node, context, sender, app, action, arguments))
        payment = context.query_node(lambda node: _add_fee(node, fee_choice, Payment(sender, 0, memo=memo)))
        if account is not None and payment.fee:
            facts = [("call", memo.decode()), ("fee", f"{coins(payment.fee)} coins, from '{account.label}'")]
            confirm("Send this call?", facts, yes=yes)
        signer = dev_key(dev_number or 0) if account is None else signer_for(context, name, account, password_file)
        # `pychain wallet send` relies on this lock to get a sequence of its own.
        with nullcontext() if account is None else context.keystore.sequence_locked(sender):
            pending = context.query_node(lambda node: _send(node, signer, payment, action, arguments, timeout))
        _print_receipt(context, _fetch_receipt(context, app, pending, timeout if wait else None))
    except CallError as error:
        if error.receipt is not None:
            _print_receipt(context, error.receipt)
        raise


async def _dry_run(
    node: Client, context: Context, sender: bytes, app: str, action: str, arguments: dict[str, object]
) -> None:
    """Raise CallError if the call would be refused or fail, and ConfigError if an argument has the wrong type."""
    from pychain.chain.address import encode_address
    from pychain.client.apps import Receipt, raise_if_unsuccessful

    address = encode_address(context.spec.hrp, sender)
    receipt = await node.call("testappcall", app, address, action, arguments, result=Receipt)
    if receipt.status == "refused" and receipt.action is None:
        raise ConfigError(receipt.reason)
    raise_if_unsuccessful(receipt)


async def _add_fee(node: Client, choice: FeeChoice, draft: Payment) -> Payment:
    """Returns the call's payment with its fee. Raises WalletError if the fee is above the limit."""
    from pychain.client.payments import is_free

    payment = draft if choice.fee is None and is_free(await node.mempool_info()) else await choice.apply(node, draft)
    choice.check(payment)
    return payment


async def _send(
    node: Client, signer: Signer, payment: Payment, action: str, arguments: dict[str, object], timeout_s: float
) -> Receipt:
    """Send a call whose fee has been checked, and return its pending receipt."""
    from pychain.client.apps import Receipt
    from pychain.client.payments import Habits, Order, Payer
    from pychain.client.waiting import BlockingScheduler

    payer = Payer(node, BlockingScheduler(), Habits(any_fee=True))
    sender = await payer.address(signer)
    [txid] = await payer.pay(signer, [Order(sender, 0, payment.memo, payment.fee)], timeout_s)
    return Receipt(txid=txid, status="pending", action=action, arguments=arguments, sender=sender)


def _fetch_receipt(context: Context, app: str, pending: Receipt, timeout_s: float | None) -> Receipt:
    """Returns the node's receipt of a call that was just sent. Raises CallError if it was refused or has failed.

    timeout_s: how long to wait until the call is mined, or None not to wait.
    """
    from pychain.client import BlockingClient
    from pychain.client.apps import raise_if_unsuccessful

    assert pending.txid is not None
    with BlockingClient.connect(datadir=context.datadir) as node:
        try:
            if timeout_s is None:
                return raise_if_unsuccessful(node.app(app).receipt(pending.txid) or pending)
            return node.app(app).wait(pending.txid, timeout_s=timeout_s)
        except CallError:
            raise
        except ClientError as error:
            # The call has been sent, so the user must see its txid whatever else has gone wrong.
            if timeout_s is None:
                return pending
            _print_receipt(context, pending)
            if type(error) is ClientError:
                raise ClientError(f"{error}. If no node mines, start one with --mine") from None
            raise


def _print_receipt(context: Context, receipt: Receipt) -> None:
    import msgspec

    if context.json:
        print_json(receipt)
        return
    result = None if receipt.result is None else msgspec.json.encode(receipt.result).decode()
    facts = {
        "txid": receipt.txid or "none, because the call was not sent",
        "status": receipt.status,
        "reason": receipt.reason,
        "result": result,
        "height": receipt.height,
    }
    print_facts((name, value) for name, value in facts.items() if value is not None)
