"""`pychain faucet`: coins on demand."""

from __future__ import annotations

import click

from pychain.chain.address import encode_address
from pychain.cli.arguments import to_base_units
from pychain.cli.context import Context, common_options, pass_context
from pychain.cli.output import coins, print_result
from pychain.cli.recipients import complete_recipients, parse_recipient


@click.command("faucet")
@click.argument("recipient", metavar="ADDRESS|NAME", shell_complete=complete_recipients)
@click.argument("amount", metavar="[COINS]", callback=to_base_units, default="100")
@common_options
@pass_context
def command(context: Context, recipient: str, amount: int) -> None:
    """Get coins on a development network.

    Pays COINS (default: 100) to ADDRESS from a funded key. The default network is dev.

    \b
        pychain faucet dpyc1...
        pychain faucet dpyc1... 2.5

    If the node is not mining, a block with the payment is mined at once.
    """
    context.require_dev("the faucet is", "ask someone to pay to your `pychain wallet address`")
    address = encode_address(context.spec.hrp, parse_recipient(context, recipient))
    sent = context.query_node(lambda node: node.call("dev_fund", address, amount, timeout_s=None))
    summary = f"sent {coins(amount)} coins" + ("" if sent["mined"] else ", which the next block will confirm")
    print_result(
        context, {"txid": sent["txid"], "amount": amount, "mined": sent["mined"]}, f"{summary}: {sent['txid']}"
    )
