"""`pychain node`: run a node."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

import click

from pychain.base.errors import ConfigError, PychainError
from pychain.cli.context import Context, common_options, pass_context
from pychain.system import processes

if TYPE_CHECKING:
    from pychain.chain.spec import ChainSpec
    from pychain.wallet.keystore import Keystore

_OWN_WALLET = "\0"
"""The value of `--mine` without an address."""


_SECTIONS = {
    "Options": "network datadir mine connect p2p_port api_port",
    "Mining": "threads mine_interval_s stratum_port stratum_host",
    "Peers": "connect_only listen external map_port mdns proxy plain libp2p bootstrap relay relay_server",
    "Storage": "prune_mb cache_mb",
    "Programs that work with the node": "api_host api_faults blocknotify walletnotify watch json",
}
"""The options by name, as the help shows them; all others are of the process."""


class _Sectioned(click.Command):
    """A command whose help has its many options in sections."""

    def format_options(self, ctx: click.Context, formatter: click.HelpFormatter) -> None:
        left = {
            parameter.name: record for parameter in self.get_params(ctx) if (record := parameter.get_help_record(ctx))
        }
        for title, names in _SECTIONS.items():
            with formatter.section(title):
                formatter.write_dl([left.pop(name) for name in names.split()])
        with formatter.section("The process"):
            formatter.write_dl(list(left.values()))


@click.command("node", cls=_Sectioned)
@common_options
@click.option(
    "--mine",
    metavar="[ADDRESS]",
    is_flag=False,
    flag_value=_OWN_WALLET,
    help="Mine to ADDRESS (default: the wallet 'default', on dev networks the first funded key).",
)
@click.option("--threads", type=int, metavar="N", help="Mining threads (1); 0: only serve work to others.")
@click.option(
    "--prune-mb", type=int, metavar="N", help="Keep about N megabytes of blocks, at least the last 288 (all)."
)
@click.option("--cache-mb", type=int, metavar="N", help="Memory for the state's cache, in megabytes (256).")
@click.option(
    "--mine-interval",
    "mine_interval_s",
    type=float,
    metavar="S",
    help="On dev networks: mean seconds between blocks (1); 0: no pause.",
)
@click.option("--blocknotify", metavar="COMMAND", help="Run this for each new tip; %s in it is the block's hash.")
@click.option(
    "--walletnotify", metavar="COMMAND", help="Run this for each transaction of the --watch accounts; %s is its txid."
)
@click.option("--watch", multiple=True, metavar="ADDRESS", help="An account for --walletnotify; may be repeated.")
@click.option("--connect", multiple=True, metavar="HOST:PORT", help="Stay connected to this peer; may be repeated.")
@click.option("--connect-only", is_flag=True, default=None, help="Dial only the peers of --connect.")
@click.option("--proxy", metavar="URL", help="Dial only through this proxy, socks5://[user:password@]host:port.")
@click.option(
    "--external",
    multiple=True,
    metavar="HOST[:PORT]",
    help="Where others reach this node (found out); may be repeated.",
)
@click.option("--map-port", is_flag=True, default=None, help="Have the router forward the port for peers.")
@click.option("--mdns", is_flag=True, default=None, help="Find other nodes in the local network, and be found there.")
@click.option("--plain", is_flag=True, default=None, help="Dial without encryption, where the chain spec allows it.")
@click.option("--libp2p/--no-libp2p", default=None, help="Speak libp2p too, on the port for peers (--libp2p).")
@click.option(
    "--bootstrap", multiple=True, metavar="MULTIADDR", help="Find nodes by this libp2p program; may be repeated."
)
@click.option(
    "--relay", multiple=True, metavar="MULTIADDR", help="Be reached through this libp2p relay; may be repeated."
)
@click.option("--relay-server", is_flag=True, default=None, help="Relay for libp2p programs that nobody can dial.")
@click.option("--listen", multiple=True, metavar="HOST", help="Accept peers on this address; may be repeated.")
@click.option("--p2p-port", type=int, metavar="PORT", help="Port for peers; 0: any free one.")
@click.option("--api-port", type=int, metavar="PORT", help="Port of the API; 0: any free one.")
@click.option("--api-host", metavar="HOST", help="Address of the API (127.0.0.1).")
@click.option(
    "--api-faults",
    metavar="FAULTS",
    help="On dev networks: let the API fail on purpose, such as rpc_errors=0.1,latency_ms=50,drop_connections=0.05.",
)
@click.option("--stratum-port", type=int, metavar="PORT", help="Port for Stratum miners (off); 0: any free one.")
@click.option("--stratum-host", metavar="HOST", help="Address for Stratum miners (127.0.0.1).")
@click.option(
    "--stop-on-eof", is_flag=True, help="Also stop when standard input ends, with the program at its other end."
)
@click.option("--allow-slow", is_flag=True, default=None, help="Run even if the C core was not built.")
@click.option("--log-level", metavar="LEVEL", help="debug, info, warning or error (info).")
@click.option("--log-format", metavar="FORMAT", help="text or json (text).")
@click.option("--live/--no-live", default=None, help="On a terminal, show a live view and log to a file (--live).")
@pass_context
def command(context: Context, /, stop_on_eof: bool, **flags: Any) -> None:
    """Run a node until Ctrl-C.

    \b
    Follow the test network:
        pychain node --network test --connect 192.0.2.1:31700
    Mine on it, on two threads:
        pychain node --network test --mine --threads 2
    Serve miners on this machine, each paid at its own address:
        pychain node --network test --stratum-port 3333
    A private chain, a block every 5 seconds, on any free ports:
        pychain node --network dev --mine --mine-interval 5 --p2p-port 0 --api-port 0
    A network whose spec names a retarget rule of your own:
        pychain node --network ./mine.toml --plugin ./rule.py
    """
    from pychain.daemon.daemon import run

    for name in ("connect", "bootstrap", "relay", "listen", "external", "watch"):
        flags[name] = list(flags[name]) or None
    if flags["mine"] == _OWN_WALLET:
        flags["mine"] = own_address(context.spec, context.keystore)
    settings = context.load_settings(flags)
    if stop_on_eof:
        processes.stop_on_eof()
    settings.load_rulebook()  # a rule that is not there is a mistake in the settings, told as such
    if fault := run(settings):
        raise PychainError(fault)


def own_address(spec: ChainSpec, keystore: Keystore) -> str:
    """The address that blocks pay if none is given: the wallet `default`, else on dev networks the first funded key."""
    from pychain.chain.address import encode_address
    from pychain.wallet.keys import dev_key
    from pychain.wallet.keystore import DEFAULT_WALLET

    if DEFAULT_WALLET in keystore.names():
        return encode_address(spec.hrp, keystore.load(DEFAULT_WALLET).accounts[0].public_key)
    if spec.dev:
        return encode_address(spec.hrp, dev_key(0).public_key)
    raise ConfigError("--mine needs an address, or a wallet to mine to: make one with `pychain wallet create`")
