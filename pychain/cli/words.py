"""Advice for unknown commands and options: API methods, typos, and the words of Bitcoin Core, Hardhat and anvil."""

from __future__ import annotations

import re
from collections.abc import Sequence
from typing import TYPE_CHECKING

import click

from pychain.api.names import METHODS
from pychain.base.text import closest_names

if TYPE_CHECKING:
    from pychain.api.method import Method

EQUIVALENT_COMMANDS = {
    "accounts": "wallet list",
    "app deploy": "app publish",
    "app init": "app new",
    "backupwallet": "wallet backup",
    "chain height": "getblockcount",
    "compile": "app check",
    "createwallet": "wallet create",
    "deploy": "app publish",
    "dumpprivkey": "wallet export",
    "eth_accounts": "wallet list",
    "eth_blocknumber": "getblockcount",
    "eth_getbalance": "getaccount",
    "evm_increasetime": "dev_shiftclock",
    "evm_mine": "mine",
    "evm_revert": "dev_revert",
    "evm_snapshot": "dev_snapshot",
    "generate": "mine",
    "getbalance": "wallet balance",
    "getinfo": "status",
    "getnewaddress": "wallet address --new LABEL",
    "getwalletinfo": "wallet balance",
    "importprivkey": "wallet import",
    "info": "status",
    "init": "app new",
    "kill": "stop",
    "listaddresses": "wallet list",
    "listtransactions": "wallet history",
    "listwallets": "wallet list",
    "log": "logs",
    "network add": "network join",
    "pay": "wallet send",
    "peers connect": "peers add",
    "run": "node",
    "sendtoaddress": "wallet send",
    "start": "node",
    "wallet info": "wallet balance",
    "wallet new": "wallet create",
    "wallet transfer": "wallet send",
    "walletlock": "wallet lock",
    "walletpassphrase": "wallet unlock",
}
"""Maps names that other nodes use to our commands. Our node holds no keys, so its API has no wallet calls."""
_ADVICE_FOR_OPTIONS = {
    "regtest": "use --network dev",
    "testnet testnet4 signet": "use --network test",
    "chain": "use --network",
    "conf": "use --config",
    "daemon": "a node runs in the foreground, so start it with `&` or as a service",
    "server txindex": "a node always serves its API, and indexes all transactions",
    "port": "use --p2p-port or --api-port",
    "rpcport": "use --api-port",
    "rpcbind rpcallowip host": "use --api-host",
    "rpcuser rpcpassword rpcauth": "commands log in with the node's cookie, and `pychain rpc-auth` makes other logins",
    "rpcconnect rpc-url": "commands find their node by --network or --datadir",
    "rpcwallet": "use --wallet",
    "addnode": "use --connect",
    "prune": "use --prune-mb",
    "reindex reindex-chainstate": "use `pychain chain reindex`",
    "generate": "use `pychain mine`",
    "getinfo": "use `pychain status`",
    "netinfo": "use `pychain peers`",
    "block-time": "use --mine --mine-interval with `pychain node`",
    "debug verbose": "`pychain node` has --log-level debug",
    "fork fork-url": "a node cannot fork another chain, but `pychain chain import` loads an exported one",
    "v version": "use `pychain version`",
}
"""The keys are options of other programs, without their dashes."""
_LONG_OPTION_WITH_ONE_DASH = re.compile(r"-([a-z][a-z0-9-]{2,30})(=.*)?")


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
    known = {name: [name] for name in METHODS}
    known |= {name: [command] for name, command in EQUIVALENT_COMMANDS.items() if " " not in name}
    for name in root.list_commands(ctx):
        group = root.get_command(ctx, name)
        for below in group.list_commands(ctx) if isinstance(group, click.Group) else ():
            known.setdefault(below, []).append(f"{name} {below}")
    known |= {name: [name] for name in root.list_commands(ctx)}
    meant = [command for name in closest_names(word, known) for command in known[name]]
    return f" (did you mean {' or '.join(f'`pychain {command}`' for command in meant)}?)" if meant else ""


def advise_on_usage(error: click.UsageError, arguments: Sequence[str]) -> str | None:
    """Returns a better message for a word that another program would have understood, or None if there is none.

    arguments: the command line. Only words that this module knows are quoted, because others may be secrets.
    """
    if error.ctx is None:
        return None
    if isinstance(error, click.NoSuchOption):
        return _advise_on_option(error.ctx, error.option_name, arguments)
    path = error.ctx.command_path.removeprefix("pychain ")
    if found := re.match(r"No such command '(\w+)'", error.message):
        meant = EQUIVALENT_COMMANDS.get(f"{path} {found[1]}")
        return meant and f"no such command '{found[1]}' (did you mean `pychain {meant}`?)"
    if found := re.fullmatch(r"Got unexpected extra argument \((\d{1,3}|start|run|up)\)", error.message):
        if not found[1].isdecimal():
            return f"`pychain {path}` needs no further word"
        if "-n" in _options_of(error.ctx):
            return f"the number needs its option: `pychain {path} -n {found[1]}`"
    return None


def _advise_on_option(ctx: click.Context, option: str, arguments: Sequence[str]) -> str | None:
    # Bitcoin Core writes long options with one dash, and click reads `-regtest` as the short options r, e, g and so on.
    if not option.startswith("--"):
        long_options = filter(None, map(_LONG_OPTION_WITH_ONE_DASH.fullmatch, arguments))
        option = next((f"-{found[1]}" for found in long_options if option[1] in found[1]), option)
    name = option.lstrip("-").lower()
    if f"--{name}" in _options_of(ctx):
        return f"no such option '{option}'; did you mean --{name}?"
    advice = next((text for names, text in _ADVICE_FOR_OPTIONS.items() if name in names.split()), None)
    # Such a command may have a similar option with another meaning, which click then suggests.
    is_for_a_node = ctx.parent is None or ctx.info_name in ("node", "rpc")
    is_for_any_command = "--network" in str(advice) or name in ("rpcuser", "rpcpassword", "rpcwallet")
    return f"no such option '{option}'; {advice}" if advice and (is_for_a_node or is_for_any_command) else None


def _options_of(ctx: click.Context) -> list[str]:
    return [option for parameter in ctx.command.get_params(ctx) for option in parameter.opts]
