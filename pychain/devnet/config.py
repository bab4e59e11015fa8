"""The settings that all nodes of a devnet share, and the file through which each node gets them."""

from pathlib import Path
from typing import Any

import msgspec

from pychain.base.toml_text import toml_pairs
from pychain.system.files import atomic_replace
from pychain.system.gitignore import make_ignored_directory
from pychain.system.layout import CONFIG_FILE, DEVNET_SETTINGS_FILE
from pychain.system.networks import MAX_CONFIG_BYTES, read_config
from pychain.system.reading import read_text

MERGED_FILE = DEVNET_SETTINGS_FILE
HOOKS = ("blocknotify", "walletnotify", "watch")
"""The settings that only node 0 gets, because a command would otherwise run once per node for each event."""
DECIDED = {
    "network": "use --network",
    "datadir": "use --dir",
    "api_port": "use --api-port",
    **dict.fromkeys(("p2p_port", "stratum_port", "api_tls_port"), "it chooses free ports"),
    **dict.fromkeys(
        ("listen", "connect", "connect_only", "proxy", "bootstrap", "relay", "relay_server"),
        "its nodes connect only to each other",
    ),
    **dict.fromkeys(("external", "map_port", "mdns", "public_url", "websocket_origins"), "it invites no other peers"),
    **dict.fromkeys(("mine", "mine_alone"), "each node mines to its own key, unless you give --no-mine"),
    "mine_interval_s": "use --mine-interval",
    "threads": "use --threads",
    "published_apps": "it is not a closed network",
    "live": "its nodes have no terminal",
    "allow_slow": "its nodes may always run without the C core",
}
"""The settings that a devnet decides itself, each with the advice or the reason."""


class SharedConfig(msgspec.Struct, frozen=True):
    """The configuration file of a devnet.

    file: its absolute path.
    working_directory: where the user named the file. A command in it must not depend on files that are only there.
    settings: what the nodes get of it, as last read, with absolute paths.
    """

    file: str
    working_directory: str
    settings: dict[str, Any] = {}

    def write_for_node(self, index: int, datadir: Path) -> Path:
        """Write the file for a node's --config, and return its path. The node's own `pychain.toml` takes precedence."""
        own = read_config(datadir / CONFIG_FILE, required=False)
        own_text = read_text(datadir / CONFIG_FILE, MAX_CONFIG_BYTES) if own else ""
        left_out = {*own, *(HOOKS if index else ())}
        shared = {name: value for name, value in self.settings.items() if name not in left_out}
        text = f"# Each start rewrites this file, from --config and {CONFIG_FILE}.\n{toml_pairs(shared)}{own_text}"
        make_ignored_directory(datadir)
        with atomic_replace(datadir / MERGED_FILE) as file:
            file.write(text.encode())
        return datadir / MERGED_FILE
