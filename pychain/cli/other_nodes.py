"""The list of this machine's other nodes and wallets, which ends each error about a missing node, chain or wallet.

The list states facts, and does not guess which of them the user has meant. It leaves out only what the user has ruled
out: every entry if a data directory is chosen, and the other networks if a network is chosen.
"""

import os
import re
from pathlib import Path
from typing import TYPE_CHECKING, NamedTuple

from pychain.base.text import shell_path
from pychain.client.endpoint import network_of
from pychain.daemon.datadir import is_in_use
from pychain.system.layout import RESTORE_MARKER, WALLETS_DIRECTORY
from pychain.system.networks import (
    chosen_datadir,
    data_directory,
    default_devnet_directory,
    half_restored_networks,
    known_networks,
)

if TYPE_CHECKING:
    from pychain.cli.context import Context
    from pychain.wallet.keystore import Keystore


class OtherNode(NamedTuple):
    """The default data directory of a network, or the directory of a node of the running default devnet."""

    network: str
    datadir: Path
    is_running: bool
    is_in_devnet: bool = False

    @property
    def keystore(self) -> Keystore:
        from pychain.wallet.keystore import Keystore  # imported late, because it loads the chain's code

        return Keystore(self.datadir / WALLETS_DIRECTORY)

    def describe(self) -> str:
        """Returns the option that selects this node, and what is there: "--network lab (running, wallets: ann)"."""
        if self.is_in_devnet:
            option, state = f"--datadir {shell_path(str(self.datadir))}", f"a running devnet on '{self.network}'"
            if not self.is_running:
                restart = f"pychain devnet restart {self.datadir.name.removeprefix('node')}"
                state = f"the devnet's node has ended; `{restart}` starts it"
        else:
            option, state = f"--network {self.network}", "running" if self.is_running else "not running"
        if os.path.lexists(self.datadir / RESTORE_MARKER):
            return f"{option} (only half restored; run `pychain restore FILE {option}` again)"
        if self.keystore.describe_obstacle() is not None:
            return f"{option} (its wallets cannot be read)"
        names = self.keystore.names()
        wallets = f"wallets: {', '.join(names)}" if names else "no wallet"
        return f"{option} ({state}, {wallets})"


def list_other_nodes(context: Context) -> list[OtherNode]:
    """Returns the other networks that have a data directory, and then the nodes of the default devnet if it runs."""
    options, location = context.options, context.location
    if "config" in options or os.environ.get("PYCHAIN_CONFIG") or chosen_datadir(options.get("datadir"), None):
        return []
    nodes = []
    for name in dict.fromkeys([*known_networks(), *half_restored_networks()]):
        datadir = data_directory(None, name)
        if datadir != location.datadir and os.path.isdir(datadir):
            nodes.append(OtherNode(name, datadir, is_in_use(datadir)))
    in_devnet = sorted(path for path in default_devnet_directory().glob("node*") if re.fullmatch(r"node\d+", path.name))
    running = list(filter(is_in_use, in_devnet))
    if network := next(filter(None, map(network_of, running)), None):
        nodes += [OtherNode(network, datadir, datadir in running, is_in_devnet=True) for datadir in in_devnet]
    return [node for node in nodes if not location.is_chosen or node.network == location.name]


def describe_other_nodes(context: Context) -> str | None:
    """Returns the list as text, or None if it is empty."""
    nodes = list_other_nodes(context)
    # A devnet can have dozens of nodes, and those without a wallet are no better than the first that runs.
    first = next((node for node in nodes if node.is_in_devnet and node.is_running), None)
    listed = [node.describe() for node in nodes if not node.is_in_devnet or node == first or node.keystore.names()]
    if not listed:
        return None
    used = f"This command uses the data directory of '{context.location.name}'"
    return f"{used}. For another one on this machine, add {', or add '.join(listed)}"


def is_only_another_node_running(context: Context) -> bool:
    """Returns True if the user has chosen no network, and a node runs on this machine, but not the default one."""
    if context.location.is_chosen or is_in_use(context.location.datadir):
        return False
    return any(node.is_running for node in list_other_nodes(context))


def warn_of_default_network(context: Context) -> None:
    """Warn that a new wallet is made for the default network, if only another node runs."""
    if is_only_another_node_running(context):
        context.warn(context.mention_other_nodes("this wallet is for the default network, whose node does not run"))
