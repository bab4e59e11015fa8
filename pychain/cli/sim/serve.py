"""`pychain sim serve`: simulated nodes on real ports, for programs in any language."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Mapping
from pathlib import Path
from typing import TYPE_CHECKING, NamedTuple

import click

from pychain.cli.context import Context, common_options, pass_context
from pychain.cli.output import print_facts, print_json
from pychain.cli.schedules import SUFFIX
from pychain.cli.sim.completion import complete_scenarios, complete_settings
from pychain.sim.sweep.choice import choose
from pychain.sim.sweep.results import assignments
from pychain.system.signals import on_first

if TYPE_CHECKING:
    from pychain.testing.networks import Network
    from pychain.testing.virtual import VirtualNetwork

MOST_NODES = 64
SERVED_LOOK_S = 1.0
"""A schedule's steps at a height come at most this much later."""


class World(NamedTuple):
    """The served network. move: lets time pass. close: ends what moves with it."""

    net: Network
    runtime: VirtualNetwork
    move: Callable[[float], None]
    close: Callable[[], None] = lambda: None


@click.command()
@click.argument("scenario", required=False, metavar="[SCENARIO|FILE.toml]", shell_complete=complete_scenarios)
@click.option("-n", "--nodes", type=click.IntRange(1, MOST_NODES), help="Number of nodes (default: 3, or as it says).")
@click.option("--topology", help="mesh (default), line, ring, star, apart, or random:K.")
@click.option("--seed", type=int, help="Seed of all random choices (default: 0, or a schedule's own).")
@click.option("--speed", type=click.FloatRange(0), default=0.0, help="Virtual seconds per second.")
@click.option("--paused", is_flag=True, help="Let time pass only when told; so it is without --speed.")
@click.option("--blocks", "interval_s", type=click.FloatRange(0.1), metavar="S", help="Mean seconds between blocks.")
@click.option(
    "--set",
    "settings",
    multiple=True,
    metavar="KEY=VALUE",
    help="A parameter of the scenario; may be repeated.",
    shell_complete=complete_settings,
)
@click.option("--port", type=click.IntRange(0, 65000), default=0, help="Control port; the nodes get those after it.")
@common_options
@pass_context
def serve(
    context: Context,
    scenario: str | None,
    nodes: int | None,
    topology: str | None,
    seed: int | None,
    speed: float,
    paused: bool,
    interval_s: float | None,
    settings: tuple[str, ...],
    port: int,
) -> None:
    """Serve simulated nodes: each on a port, with JSON-RPC, REST, events and the explorer.

    \b
        pychain sim serve -n 3 --seed 7 --port 8800
        curl -u LOGIN -d '{"seconds": 60}' http://127.0.0.1:8800/world/run
        pychain sim serve earthquake.toml --speed 10
        pychain sim serve partition --nodes 8
    They are of the network `dev` and do as they are told, or live through a fault schedule or a scenario. Time stands
    still between calls: a call runs the simulation until its answer is there. The control port lets time pass and
    breaks the network (GET /world, POST /world/run, until, partition, heal, lag, kill, restart, fork). The same calls
    with the same seed give the same digest.
    """
    if paused and speed:
        raise click.UsageError("a paused simulation has no --speed")
    if scenario is None:
        world = _plain(nodes or 3, topology or "mesh", seed or 0, interval_s)
    elif topology is not None or interval_s is not None:
        raise click.UsageError("--topology and --blocks are for networks without a scenario")
    elif scenario.endswith(SUFFIX):
        if nodes is not None or settings:
            raise click.UsageError("a fault schedule has its parameters in its file")
        world = _schedule(context, Path(scenario), seed)
    else:
        world = _scenario(context, scenario, seed or 0, assignments(settings, {"nodes": nodes}))
    try:
        asyncio.run(_serve(context, world, speed, port))
    finally:
        world.close()


def _plain(nodes: int, topology: str, seed: int, interval_s: float | None) -> World:
    """Nodes that do as they are told."""
    from pychain.chain.spec import packaged_spec
    from pychain.devnet.topology import links_of
    from pychain.testing.networks import Network  # only this command needs the kit
    from pychain.testing.virtual import VirtualNetwork

    runtime = VirtualNetwork.connected(packaged_spec("dev"), nodes, links_of(topology, nodes, seed), seed)
    net = Network(runtime)
    if interval_s is not None:
        for node in net:
            node.call("dev_automine", interval_s * nodes)
            net.sleep(interval_s)  # one after the other, or they would find their blocks at the same moments
    return World(net, runtime, net.sleep)


def _schedule(context: Context, file: Path, seed: int | None) -> World:
    """The network of a fault schedule. What the file plans happens as time passes."""
    from pychain.daemon.settings import load_spec
    from pychain.sim.participants import PARTICIPANTS
    from pychain.system.plugins import load_plugins
    from pychain.testing.networks import Network
    from pychain.testing.running import Run
    from pychain.testing.schedule import participants_of, planned_links, read_schedule
    from pychain.testing.virtual import VirtualNetwork

    plugins = load_plugins(context.plugins, PARTICIPANTS)
    schedule = read_schedule(file, "virtual", plugins=plugins, is_endless=True)
    chosen = schedule.seed if seed is None else seed
    rules, links = load_spec(schedule.network), planned_links(schedule, chosen)
    participants = participants_of(schedule, plugins)
    runtime = VirtualNetwork.connected(rules, schedule.nodes, links, chosen, participants)
    net = Network(runtime)
    run = Run(schedule, net, chosen, SERVED_LOOK_S)
    run.begin(is_endless=True)
    return World(net, runtime, run.pass_for)


def _scenario(context: Context, scenario: str, seed: int, given: Mapping[str, str]) -> World:
    """The nodes of a scenario, which goes on as time passes; at its end they stay."""
    from pychain.sim.play import play
    from pychain.testing.networks import Network
    from pychain.testing.sim_server.gate import Gate
    from pychain.testing.virtual import VirtualNetwork

    choice = choose(scenario, {name: [value] for name, value in given.items()}, context.plugins)
    choice.scenario.read(choice.given, choice.plugins)  # a mistake is told here, and not in the scenario's thread
    gate = Gate(lambda watch: play(choice.scenario, seed, choice.given, plugins=choice.plugins, watch=watch))
    runtime = VirtualNetwork(gate.world, move=gate.pass_for)
    net = Network(runtime)
    return World(net, runtime, net.sleep, gate.close)


async def _serve(context: Context, world: World, speed: float, port: int) -> None:
    """Serve until a signal."""
    from pychain.testing.control import ControlSite

    net, runtime = world.net, world.runtime
    ended = asyncio.Event()
    on_first(ended.set)
    for index in range(len(net) if port else 0):
        runtime.serve(index, port + 1 + index)
    control = ControlSite(net, runtime, speed, world.move)
    await control.start(port)
    base = f"http://127.0.0.1:{control.port}"
    facts = {"control": f"{base}/world", "view": f"{base}/", "login": net[0].login}
    if context.json:
        print_json(facts | {"nodes": [node.url for node in net]})
    else:
        print_facts([*facts.items(), *((f"node {node.index}", node.url) for node in net)])
    await ended.wait()
    await control.close()
    net.close()
