"""Lets other installations of `pychain`, from version 0.2.0 on, run nodes in a devnet.

An installation's features are detected from its `--help`, because builds between releases have no version number of
their own.
"""

from __future__ import annotations

import re
import subprocess
from collections.abc import Iterable
from importlib.resources import files
from pathlib import Path

import msgspec

from pychain.devnet.errors import DevnetError
from pychain.system.networks import find_network
from pychain.system.processes import STOP_ON_EOF

HELP_TIMEOUT_S = 60.0
"""The timeout for printing the help, which takes half a second on an idle machine."""
PLAIN = "--plain"
DISPENSABLE = ("--allow-slow", PLAIN, STOP_ON_EOF)
"""Options that version 0.2.0 lacks and can do without.

It behaves that way by default, or `guard` provides the behaviour.
"""


class Program(msgspec.Struct, frozen=True):
    """Another installation of `pychain`.

    path: its executable.
    network: the value for its `--network` option.
    lacks: the options that it does not support.
    """

    path: str
    network: str
    lacks: tuple[str, ...]

    @property
    def is_plain(self) -> bool:
        """True if this installation supports only unencrypted connections."""
        return PLAIN in self.lacks

    @property
    def exits_with_owner(self) -> bool:
        """True if this installation's node exits by itself when the devnet's owner exits."""
        return STOP_ON_EOF not in self.lacks

    def options(self, options: Iterable[str]) -> list[str]:
        """Returns `options` without those that this installation does not support."""
        return [option for option in options if option not in self.lacks]


def detect_features(path: str, network: str) -> Program:
    """Run `path node --help` to detect which options the installation supports.

    Raises DevnetError if it is not pychain 0.2.0 or later.
    """
    try:
        done = subprocess.run(
            [path, "node", "--help"],
            stdin=subprocess.DEVNULL,
            capture_output=True,
            text=True,
            check=False,
            timeout=HELP_TIMEOUT_S,
        )
    except (OSError, subprocess.TimeoutExpired) as error:
        raise DevnetError(f"{path} cannot be run: {error}") from None
    known = set(re.findall(r"--[a-z-]+", done.stdout))
    if done.returncode or "--connect-only" not in known:
        raise DevnetError(f"{path} is not pychain 0.2.0 or later: `{path} node --help` does not list --connect-only")
    return Program(path, network, tuple(option for option in DISPENSABLE if option not in known))


def write_plain_spec(network: str, file: Path) -> None:
    """Write a copy of the network's chain spec that allows unencrypted connections.

    The genesis block stays the same.
    """
    text = find_network(network).spec_text
    if text is None:
        text = (files("pychain.chain") / "networks" / f"{network}.toml").read_text("utf-8")
    # An explicit `plain` setting is kept. Otherwise it is added to the [node] table, which is created if necessary.
    if re.search(r"(?m)^\s*plain\s*=", text) is None:
        text, found = re.subn(r"(?m)^\s*\[node\].*$", r"\g<0>\nplain = true", text, count=1)
        text += "" if found else "\n[node]\nplain = true\n"
    file.write_text(text, "utf-8")
