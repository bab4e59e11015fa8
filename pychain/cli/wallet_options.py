"""The options that select a wallet's account and control a payment.

A `PayingCommand` lists those that it accepts, and gets their values as one `PaymentOptions`.
"""

from collections.abc import Callable, Sequence
from dataclasses import dataclass, fields
from typing import Any

import click

from pychain.cli.arguments import FilePath, completer, converter, to_base_units, warn_unused
from pychain.cli.context import Command, Context
from pychain.cli.payments import FeeChoice, require_key
from pychain.cli.secret import decrypt_wallet, password_option, warn_if_unprotected
from pychain.client.orders import check_key
from pychain.client.payments import FEE_TARGET
from pychain.wallet.keys import Signer
from pychain.wallet.keystore import DEFAULT_WALLET, AccountInfo, KeystoreError, SealedWallet
from pychain.wallet.keystore.unlocked import AgentKey, unlocked_until

MAX_TARGET = 1_008
"""The highest confirmation target for which the node estimates fees."""


@completer
def _complete_accounts(context: Context, typed: dict[str, Any]) -> list[str]:
    return [account.label for account in context.keystore.load(typed.get("name") or DEFAULT_WALLET).accounts]


complete_wallets = completer(lambda context, _: context.keystore.names())
wallet_option = click.option(
    "--wallet",
    "name",
    default=DEFAULT_WALLET,
    show_default=True,
    metavar="NAME",
    help="The wallet to use.",
    shell_complete=complete_wallets,
)
account_option = click.option(
    "--account",
    "label",
    metavar="LABEL",
    help="The account to use.  [default: main, or else the first]",
    shell_complete=_complete_accounts,
)
fee_option = click.option(
    "--fee", callback=to_base_units, metavar="COINS", help="Fee for the miner (default: the node's suggestion)."
)
target_option = click.option(
    "--target",
    type=click.IntRange(1, MAX_TARGET),
    default=FEE_TARGET,
    show_default=True,
    metavar="BLOCKS",
    help="Estimate the fee for confirmation within BLOCKS blocks.",
)
max_fee_option = click.option(
    "--max-fee",
    callback=to_base_units,
    metavar="COINS",
    help="Refuse a higher fee (default: 0.1 coins, or 10 % of the amount if that is more and the fee is not suggested "
    "by a node at a URL).",
)
key_option = click.option(
    "--idempotency-key",
    "key",
    callback=converter(check_key),
    metavar="KEY",
    help="A name for this payment. Repeating the command sends nothing, and shows the first txid.",
)
yes_option = click.option(
    "--yes", "-y", is_flag=True, help="Do not ask for confirmation. A script needs this only where coins could be lost."
)


def account_and_fee_options(function: Callable[..., None]) -> Callable[..., None]:
    return wallet_option(account_option(fee_option(target_option(max_fee_option(function)))))


def spending_path_options(function: Callable[..., None]) -> Callable[..., None]:
    way_help = "Multisig accounts: the spending path to use (default: an unlocked one)."
    secret_help = "Multisig accounts: read the preimage of a hash lock from FILE."
    way_option = click.option("--way", type=click.IntRange(1), metavar="N", help=way_help)
    secret_option = click.option("--secret-file", type=FilePath(), metavar="FILE", help=secret_help)
    return way_option(secret_option(function))


def signing_options(function: Callable[..., None]) -> Callable[..., None]:
    return yes_option(password_option(function))


@dataclass(frozen=True)
class PaymentOptions:
    """The values of this module's options. One that the command does not accept has its default.

    name: the wallet's name.
    label: the account's label, or None for the wallet's default account.
    key: the idempotency key, if there is one.
    """

    context: Context
    name: str = DEFAULT_WALLET
    label: str | None = None
    fee: int | None = None
    target: int = FEE_TARGET
    max_fee: int | None = None
    way: int | None = None
    secret_file: str | None = None
    key: str | None = None
    yes: bool = False
    password_file: str | None = None

    @property
    def fees(self) -> FeeChoice:
        return FeeChoice(self.fee, self.target, self.max_fee, trusts_node=not self.context.is_by_url)

    def load_wallet(self) -> SealedWallet:
        return self.context.keystore.load(self.name)

    def load_account(self) -> AccountInfo:
        return self.load_wallet().account(self.label)

    def signer_for(self, account: AccountInfo) -> Signer:
        """Like `signers_for`, for one account. Raises WalletError if its key is not in the wallet."""
        require_key(account)
        return self.signers_for([account])[0]

    def signers_for(self, accounts: Sequence[AccountInfo]) -> list[Signer]:
        """Returns the signers of the wallet's accounts. It asks for the password unless the wallet is unlocked."""
        name, directory = self.name, self.context.keystore.directory
        if all(unlocked_until(directory, name, each.public_key) is not None for each in accounts):
            return [AgentKey(directory, name, each.public_key) for each in accounts]
        wallet, _ = decrypt_wallet(warn_if_unprotected(self.context, name, self.load_wallet()), self.password_file)
        keys = wallet.keys()
        if gone := [each.label for each in accounts if each.label not in keys]:
            raise KeystoreError(f"wallet '{name}' was changed by another process, and has no account '{gone[0]}'")
        return [keys[each.label] for each in accounts]


class PayingCommand(Command):
    """A command whose function gets a `PaymentOptions` after the context, in place of the options in it."""

    def __init__(self, name: str, callback: Callable[..., Any], params: list[click.Parameter], **settings: Any) -> None:
        options = {each.name for each in params if isinstance(each, click.Option)}
        shared = [field.name for field in fields(PaymentOptions) if field.name in options]

        def with_options(context: Context, **arguments: Any) -> None:
            paying = PaymentOptions(context, **{each: arguments.pop(each) for each in shared})
            if paying.fee is not None:
                warn_unused("with --fee", "target")
            callback(context, paying, **arguments)

        super().__init__(name, with_options, params, **settings)
