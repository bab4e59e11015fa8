"""Decides what --node-url and PYCHAIN_NODE_URL mean for each command. `remote_node` then connects to that node.

The option is a decision, but the variable may be left over from yesterday. So the variable is trusted less: it is
refused if the user may mean a local node, and it changes nothing on a network that the user has not selected.
"""

import os
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from enum import Enum, auto

from pychain.base.errors import ConfigError
from pychain.cli.unused_options import find_row

OPTION = "--node-url"
URL_VARIABLE = "PYCHAIN_NODE_URL"
LOGIN_VARIABLE = "PYCHAIN_NODE_LOGIN"
CERTIFICATE_VARIABLE = "PYCHAIN_NODE_CERTIFICATE"


class Use(Enum):
    """How a command uses a node."""

    READS = auto()
    """It only reads. The node may be on any network, unless the user has selected one."""
    OPERATES = auto()
    """It can change the node. The variable's node must be on the user's network, even if that is only the default."""
    NEEDS_SPEC = auto()
    """It makes addresses, signs or checks proofs, so the node must be on the chain of the user's own spec."""
    NO_NODE = auto()
    """It ignores the variable, and warns of the option."""
    OWN_NODES = auto()
    """It starts or controls other nodes. It ignores the variable, and refuses the option."""
    NEEDS_FILES = auto()
    """It works on a node's data directory, and refuses both."""

    @property
    def works_by_url(self) -> bool:
        return self in (Use.READS, Use.OPERATES, Use.NEEDS_SPEC)


_COMMANDS = {
    Use.READS: (
        *("status", "explorer", "mempool", "peers list", "network members"),
        *("chain info", "chain block", "chain tx", "chain tips", "chain verify"),
        *("app list", "app show", "app view", "app table", "app receipts"),
    ),
    Use.OPERATES: ("rpc", "console", "peers add", "peers ban"),
    Use.NEEDS_SPEC: (
        *("mine", "faucet", "stamp", "verify", "app call", "app import"),
        *("wallet address", "wallet balance", "wallet history", "wallet restore", "wallet shared"),
        *("wallet send", "wallet bump", "wallet sign", "wallet broadcast"),
    ),
    Use.NO_NODE: (
        *("wallet create", "wallet list", "wallet contacts", "wallet import", "wallet watch"),
        *("wallet backup", "wallet export", "wallet password", "wallet unlock", "wallet lock"),
        *("app new", "app check", "rpc-auth", "sim", "bench", "completion", "version"),
    ),
    Use.OWN_NODES: ("node", "devnet", "miner"),
}
"""A group stands for all its commands. Any command that is not listed needs files, so a new one refuses a URL."""
_USES = {name: use for use, names in _COMMANDS.items() for name in names}


def find_use(words: Sequence[str]) -> Use:
    """Returns how a command uses a node. `words` is the command line after `pychain`."""
    return find_row(_USES, words) or Use.NEEDS_FILES


class NodeUrl:
    """The URL that the user has given, with the login and the certificate. Nothing is validated yet.

    is_typed: True if it is the option's value, and False if it is the variable's.
    """

    def __init__(self, text: str, login: str, certificate: str, *, is_typed: bool) -> None:
        self.text = text
        self.login = login
        self.certificate = certificate
        self.is_typed = is_typed

    @property
    def source(self) -> str:
        """The name of the option or of the variable."""
        return OPTION if self.is_typed else URL_VARIABLE

    def refuse_login_inside(self) -> None:
        """Raises ConfigError if the URL has a login, which advice would repeat, and which `ps` shows in an option."""
        if "@" in self.text:
            raise ConfigError(f"{self.source} must not contain a login; set {LOGIN_VARIABLE} to USER:PASSWORD instead")

    def refuse(self, command: str) -> ConfigError:
        """Returns the error for a command that cannot work by URL."""
        remedy = f"leave out {OPTION}" if self.is_typed else f"unset {URL_VARIABLE}"
        other = ". `rpc stop` stops a node by its URL" if command == "stop" else ""
        return ConfigError(
            f"`{command}` works only on a node's own machine, and not by {self.source}. Run it there, or {remedy} if "
            f"you mean this machine{other}"
        )

    def hide_login(self, message: str) -> str:
        """Returns a message without the login, because it may quote a result in which a server has repeated that."""
        from pychain.client.login import Login  # imported late, so that a node starts without the client

        user, _, password = os.fsencode(self.login).decode(errors="replace").partition(":")
        return Login(user, password).hide_in_message(message)


@contextmanager
def take_url(option: str | None) -> Iterator[NodeUrl | None]:
    """Yields the URL from the option or else from the variable, or None if neither is set.

    The variables are removed from the environment meanwhile. Otherwise each child process would get the password, and
    the commands in a node's `blocknotify` would mean another node.
    """
    names = URL_VARIABLE, LOGIN_VARIABLE, CERTIFICATE_VARIABLE
    taken = {name: os.environ.pop(name) for name in names if name in os.environ}
    variable, login, certificate = (taken.get(name, "") for name in names)
    try:
        if option is None and not variable:
            yield None
        else:
            text = variable if option is None else option
            yield NodeUrl(text, login.rstrip("\r\n"), certificate, is_typed=option is not None)
    finally:
        os.environ.update(taken)
