"""Which common options a command accepts without using them, and what the user should know about that.

A command that is not listed works on the data directory that --network, --datadir and --config select. It loads
--plugin if it needs the network's rules, and otherwise accepts it silently, so that one set of options serves all
commands for a node. `node_url` has the rules for --node-url.
"""

from collections.abc import Mapping, Sequence

FLAGS = {"network": "--network", "datadir": "--datadir", "config": "--config", "plugins": "--plugin", "json": "--json"}
"""The common options, by their names in `Context.options`."""
SELECTION = ("network", "datadir", "config")
_NODE_OPTIONS = (*SELECTION, "plugins")

_USE_DIR = "only --dir chooses a devnet, and each `up` without --dir replaces the default devnet and its chain"
_DEVNET = {
    "network": "a devnet has the network of its `up`, and --dir chooses the devnet",
    "datadir": _USE_DIR,
    "config": "give it to `pychain devnet up`",
    "plugins": "give it to `pychain devnet up`",
}
_SIMULATION = dict.fromkeys(SELECTION, "a simulation creates its own network and nodes")
_OBVIOUS: dict[str, str | None] = dict.fromkeys(_NODE_OPTIONS)

_UNUSED: dict[str, Mapping[str, str | None]] = {
    "app check": _OBVIOUS | {"plugins": "it runs the application without a node"},
    "app new": _OBVIOUS,
    "bench": dict.fromkeys(_NODE_OPTIONS, "it measures this machine with its own data"),
    "completion": _OBVIOUS | {"json": "it prints a shell script"},
    "devnet": _DEVNET,
    "devnet run": dict.fromkeys(SELECTION, "it starts a temporary devnet, which the schedule describes"),
    "devnet up": {"datadir": _USE_DIR},
    "devnet view": _DEVNET | {"json": "it prints only the URL of the view"},
    "rpc-auth": _OBVIOUS | dict.fromkeys(SELECTION, "it only prints a setting, which you add to the node's file"),
    "sim": _SIMULATION,
    "sim swarm": _SIMULATION | {"plugins": "it generates its own scenarios"},
    "version": _OBVIOUS,
}
"""A group's row applies to those of its commands that have no row."""


def unused_options(words: Sequence[str]) -> Mapping[str, str | None]:
    """Returns the options that a command does not use, each with advice, or with None if nobody expects an effect.

    words: the command line after `pychain`.
    """
    return find_row(_UNUSED, words) or {}


def find_row[T](table: Mapping[str, T], words: Sequence[str]) -> T | None:
    """Returns the row of a command line's command, or else that of its nearest group, or else None."""
    names = (" ".join(words[:length]) for length in range(len(words), 0, -1))
    return next((table[name] for name in names if name in table), None)
