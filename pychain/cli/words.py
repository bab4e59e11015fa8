"""Handles unknown command names: API methods, names that other nodes use, and typos."""

from __future__ import annotations

from typing import TYPE_CHECKING

import click

from pychain.api.names import METHODS
from pychain.base.text import closest_names

if TYPE_CHECKING:
    from pychain.api.method import Method

EQUIVALENT_COMMANDS = {
    "backupwallet": "wallet backup",
    "createwallet": "wallet create",
    "dumpprivkey": "wallet export",
    "generate": "mine",
    "getbalance": "wallet balance",
    "getinfo": "status",
    "getnewaddress": "wallet address --new LABEL",
    "getwalletinfo": "wallet balance",
    "importprivkey": "wallet import",
    "info": "status",
    "kill": "stop",
    "listaddresses": "wallet list",
    "listtransactions": "wallet history",
    "listwallets": "wallet list",
    "log": "logs",
    "pay": "wallet send",
    "run": "node",
    "sendtoaddress": "wallet send",
    "start": "node",
    "walletlock": "wallet lock",
    "walletpassphrase": "wallet unlock",
}
"""Maps names that other nodes use to our commands. Our node holds no keys, so its API has no wallet calls."""


def methods() -> dict[str, Method]:
    """Returns all API methods by name, including those of development networks."""
    from pychain.api.method import method_table
    from pychain.api.methods.control import GROUPS

    return method_table(GROUPS, dev=True)


def complete_methods(ctx: click.Context, parameter: click.Parameter | None, incomplete: str) -> list[str]:
    """Complete the names of API methods in the shell."""
    return [name for name in METHODS if name.startswith(incomplete)]


def suggest_command(ctx: click.Context, word: str) -> str:
    """Returns a suggestion for an unknown command, such as " (did you mean `pychain stop`?)", or ""."""
    root = ctx.find_root().command
    assert isinstance(root, click.Group)
    # Map each known word to the commands that it could mean. Top-level commands are added last, so they win.
    known = {name: [name] for name in METHODS} | {name: [command] for name, command in EQUIVALENT_COMMANDS.items()}
    for name in root.list_commands(ctx):
        group = root.get_command(ctx, name)
        for below in group.list_commands(ctx) if isinstance(group, click.Group) else ():
            known.setdefault(below, []).append(f"{name} {below}")
    known |= {name: [name] for name in root.list_commands(ctx)}
    meant = [command for name in closest_names(word, known) for command in known[name]]
    return f" (did you mean {' or '.join(f'`pychain {command}`' for command in meant)}?)" if meant else ""
