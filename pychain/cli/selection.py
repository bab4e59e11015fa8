"""The three cases in which a command uses another node than the default one, although no option says so.

docs/reference/data-directory.md lists them under "Which directory a command uses". A selection changes the context's
options, as if the user had typed one, and prints a line about it.
"""

import os
from collections.abc import Callable
from contextlib import suppress

from pychain.base.errors import ConfigError
from pychain.cli.context import Context
from pychain.cli.output import screen_width
from pychain.system.layout import WALLETS_DIRECTORY
from pychain.system.networks import DEVNET_WALLET, data_directory, known_networks


def prefer_running(context: Context, is_suitable: Callable[[Context], bool] = lambda _: True) -> None:
    """Select the only network with a running node, if none was chosen and the default has no node.

    Without such a network, it selects the devnet, unless any network has files that the user may mean.
    This is for commands that only read. It needs a terminal and no --json, so that scripts keep their results.
    """
    if context.json or context.is_by_url or screen_width() is None:
        return
    with suppress(ConfigError):  # the command reports that itself, or works in spite of it
        if context.location.is_chosen:  # the usual case, which saves the import below
            return
        from pychain.cli.other_nodes import is_only_another_node_running, list_other_nodes

        if not is_only_another_node_running(context):
            return
        networks = [node for node in list_other_nodes(context) if not node.is_in_devnet]
        running = [node.network for node in networks if node.is_running]
        if len(running) == 1 and is_suitable(context.with_selection(network=running[0])):
            context.note(f"Using --network {running[0]}, because no node runs on '{context.location.name}'.")
            context.select(network=running[0])
        elif not networks and not context.location.datadir.exists():
            _prefer_devnet(context, is_suitable)


def prefer_devnet_wallet(context: Context, name: str) -> None:
    """Use a devnet's wallet for `--wallet devnet`, if the command would otherwise fail for lack of a wallet.

    That is the wallet of the default devnet, unless the user has chosen a node of another devnet.
    """
    if name != DEVNET_WALLET:
        return
    if is_open_to_devnet(context):
        _prefer_devnet(context, _provide_devnet_wallet)
    else:
        _provide_devnet_wallet(context)


def is_open_to_devnet(context: Context) -> bool:
    """Returns True if `--wallet devnet` has no other meaning: no network is chosen, and none has such a wallet."""
    from pychain.wallet.keystore import Keystore  # imported late, because it loads the chain's code

    with suppress(ConfigError):
        keystores = (Keystore(data_directory(None, name) / WALLETS_DIRECTORY) for name in known_networks())
        return not context.location.is_chosen and not any(DEVNET_WALLET in each.names() for each in keystores)
    return False


def _prefer_devnet(context: Context, is_suitable: Callable[[Context], bool]) -> None:
    """Select the first running node of the default devnet, if there is one and it is suitable."""
    from pychain.cli.other_nodes import list_other_nodes

    datadir = next((node.datadir for node in list_other_nodes(context) if node.is_in_devnet and node.is_running), None)
    if datadir is not None and is_suitable(context.with_selection(datadir=str(datadir))):
        context.note(f"Using {datadir.name} of the devnet.")
        context.select(datadir=str(datadir))


def _provide_devnet_wallet(context: Context) -> bool:
    """Create the wallet `devnet` if this is a devnet's running node0. Returns True if the node has that wallet.

    `devnet up --detach` does not create it, because its names could clash with those that a script chooses.
    """
    from pychain.client.endpoint import network_of
    from pychain.system.starting import DEVNET_RECORD_FILE

    if DEVNET_WALLET in context.keystore.names():
        return True
    datadir = context.datadir
    is_first_node = datadir.name == "node0" and os.path.isfile(datadir.parent / DEVNET_RECORD_FILE)
    # Everybody knows this wallet's keys, so the node must really run on the network that the options name.
    if not is_first_node or network_of(datadir) != context.location.name:
        return False
    from pychain.devnet.payment import provide_wallet

    return (context.spec.dev or context.spec.name == "race") and provide_wallet(datadir)
