"""Options of every command (network, data directory, configuration, --json), and how it reaches a node."""

from __future__ import annotations

import os
import re
from collections.abc import Awaitable, Callable
from dataclasses import dataclass, field, replace
from functools import cached_property
from pathlib import Path
from typing import TYPE_CHECKING, Any, TypeVar

import click

from pychain import __version__
from pychain.base.errors import ConfigError

if TYPE_CHECKING:
    from click.shell_completion import CompletionItem

    from pychain.chain.spec import ChainSpec
    from pychain.client import Client, Endpoint
    from pychain.daemon.settings import Settings
    from pychain.wallet.keystore import Keystore

T = TypeVar("T")
Command = TypeVar("Command", bound=Callable[..., Any])


@dataclass
class Context:
    """The common options of a command line, wherever they stood on it, and what follows from them."""

    options: dict[str, Any] = field(default_factory=dict)

    @property
    def plugins(self) -> list[str]:
        """The user's files with rules, scenarios and the like."""
        plugins: list[str] = self.options.get("plugins", [])
        return plugins

    @property
    def json(self) -> bool:
        """Print for programs."""
        return bool(self.options.get("json"))

    def hint(self, text: str) -> str:
        """A line for people, with the options of this command line repeated in the commands that it names in backticks:
        `pychain node` becomes `pychain node --network dev`."""
        import shlex

        given: dict[str, list[str]] = {}
        for option, name in _REPEATED.items():
            value = self.options.get(name)
            values = value if isinstance(value, list) else [] if value is None else [value]
            given[option] = [word for each in values for word in (option, str(each))]

        def whole(found: re.Match[str]) -> str:
            named = found[1]
            words = [word for option, more in given.items() if option not in named for word in more]
            return f"`{named} {shlex.join(words)}`" if words else found[0]

        return _NAMED_COMMAND.sub(whole, text)

    def load_settings(self, flags: dict[str, Any] | None = None) -> Settings:
        """The node's settings under these options and further flags. ConfigError if something is wrong."""
        from pychain.daemon.settings import load_settings

        config = self.options.get("config")
        common = {name: self.options.get(name) for name in ("network", "datadir", "plugins")}
        return load_settings({**common, **(flags or {})}, config=Path(config) if config else None)

    @cached_property
    def settings(self) -> Settings:
        """The settings under these options. A node that runs in the data directory says which network it is on."""
        from pychain.chain.spec import PACKAGED_NETWORKS
        from pychain.client.endpoint import network_of

        settings = self.load_settings()
        running = network_of(settings.datadir)
        if "network" in self.options or running not in PACKAGED_NETWORKS or running == settings.options.network:
            return settings
        return self.load_settings({"network": running})

    @property
    def spec(self) -> ChainSpec:
        return self.settings.spec

    @property
    def datadir(self) -> Path:
        return self.settings.datadir

    def require_dev(self, what: str, instead: str) -> None:
        """For commands that only development networks allow: `dev` is meant if no network is named. ConfigError on
        others, which says what to do `instead`."""
        if not self.options.keys() & _PLACES and "PYCHAIN_NETWORK" not in os.environ:
            self.options["network"] = "dev"
        if not self.spec.dev:
            raise ConfigError(f"{what} for development networks only, and '{self.spec.name}' is none: {instead}")

    @property
    def keystore(self) -> Keystore:
        """The wallets of the data directory."""
        from pychain.wallet.keystore import Keystore

        return Keystore(self.datadir / "wallets")

    def ask(self, question: Callable[[Client], Awaitable[T]]) -> T:
        """Query the node of the data directory; `question` awaits only its calls. UnreachableError if none runs."""
        from pychain.client import RefusedError
        from pychain.client.client import BlockingClient
        from pychain.client.errors import UnknownFormError
        from pychain.client.transport import finish

        async def put() -> T:
            async with BlockingClient(self.endpoint()) as node:
                await self._require_node(node)
                return await question(node)

        try:
            return finish(put())
        except UnknownFormError as error:
            raise UnknownFormError(self.outdated_node() or str(error)) from None
        except RefusedError as error:
            outdated = self.outdated_node() if error.code in _UNKNOWN_CALLS else None
            raise error if outdated is None else RefusedError(error.code, f"{outdated}. It says: {error}") from None

    async def _require_node(self, node: Client) -> None:
        """UnreachableError if the node was killed, and another program has its port now."""
        from pychain.client import ClientError, RefusedError, UnreachableError
        from pychain.daemon.datadir import is_in_use

        if is_in_use(self.datadir):
            return
        try:  # the lock cannot be seen everywhere, such as outside of the node's virtual machine
            await node.call("uptime", timeout_s=_PATIENCE_S)
        except RefusedError:
            return
        except ClientError as error:
            raise UnreachableError(f"no node runs in {self.datadir}; `pychain node` starts one ({error})") from None

    def outdated_node(self) -> str | None:
        """Advice about a node that was not restarted since an upgrade; None if there is none."""
        from pychain.client.endpoint import older_version

        version = older_version(self.datadir)
        return version and f"the node still runs pychain {version}, and this is {__version__}: restart the node"

    def endpoint(self) -> Endpoint:
        """The API of the node of the data directory. UnreachableError if none runs there, ConfigError if it is on
        another network."""
        from pychain.chain.spec import PACKAGED_NETWORKS
        from pychain.client import UnreachableError, endpoint_of
        from pychain.client.endpoint import network_of

        running = network_of(self.datadir)
        if "network" in self.options and running not in (None, self.spec.name):
            raise ConfigError(f"the node in {self.datadir} is on '{running}', not on '{self.spec.name}'")
        try:
            return replace(endpoint_of(self.datadir), operator=True)
        except UnreachableError:
            others = [name for name in PACKAGED_NETWORKS if network_of(self.datadir.parent / name) == name]
            if self.options.keys() & _PLACES or not others:
                raise
            found = " and ".join(f"'{name}'" for name in others)
            raise UnreachableError(
                f"no node runs on '{self.spec.name}', but one on {found}: add --network {others[0]}"
            ) from None


_UNKNOWN_CALLS = {-32601, -32602}
"""JSON-RPC's codes for unknown methods and parameters."""
_PATIENCE_S = 3.0
"""Time for a node to answer that seems to have ended."""
_PLACES = {"network", "datadir", "config"}
"""Options that say which node is meant."""
_REPEATED = {"--network": "network", "--datadir": "datadir", "--config": "config", "--plugin": "plugins"}
_NAMED_COMMAND = re.compile(r"`(pychain (?!devnet|sim|bench|completion)(?![^`]*--help)[^`]*)`")
"""Not those that do not work on a data directory, and not where help is."""

pass_context = click.make_pass_decorator(Context, ensure=True)


def common_options(command: Command) -> Command:
    """Add the common options to a command."""
    for option in reversed(_COMMON):
        command = option(command)
    return command


def _remember(ctx: click.Context, parameter: click.Parameter, value: Any) -> None:
    """Keep an option for the whole line; if it is given twice, the last one counts, or all if it may be repeated."""
    options = ctx.find_root().ensure_object(Context).options
    assert parameter.name is not None
    if value not in (None, ()):
        options[parameter.name] = [*options.get(parameter.name, ()), *value] if parameter.multiple else value


def _common(*names: str, **settings: Any) -> Callable[[Command], Command]:
    return click.option(*names, expose_value=False, callback=_remember, **settings)


def _complete_networks(ctx: click.Context, parameter: click.Parameter, incomplete: str) -> list[CompletionItem]:
    """For completion in the shell: the networks that come with the package, and files."""
    from click.shell_completion import CompletionItem

    from pychain.chain.spec import PACKAGED_NETWORKS

    names = [CompletionItem(name) for name in PACKAGED_NETWORKS if name.startswith(incomplete)]
    return names or [CompletionItem(incomplete, type="file")]


def _complete_paths(kind: str) -> Callable[..., list[CompletionItem]]:
    """For completion in the shell: files or directories (`dir`)."""

    def complete(ctx: click.Context, parameter: click.Parameter, incomplete: str) -> list[CompletionItem]:
        from click.shell_completion import CompletionItem

        return [CompletionItem(incomplete, type=kind)]

    return complete


_COMMON = (
    _common(
        "--network",
        metavar="NAME|FILE",
        help="Network: main, test, race, dev, or a chain spec's path.",
        shell_complete=_complete_networks,
    ),
    _common(
        "--datadir",
        metavar="DIR",
        help="Data directory (default: one per network in the user's data).",
        shell_complete=_complete_paths("dir"),
    ),
    _common(
        "--config",
        metavar="FILE",
        help="Configuration (default: pychain.toml in the data directory).",
        shell_complete=_complete_paths("file"),
    ),
    _common("--plugin", "plugins", multiple=True, metavar="FILE.py[:NAME]", help="Load rules of your own; repeatable."),
    _common("--json", is_flag=True, default=None, help="Print JSON, for programs."),
)
