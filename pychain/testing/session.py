"""Where networks come from: a pool of real nodes that is started on demand, and simulations that cost nothing.

What only some tests need is imported where it is used: the first test waits for all of it.
"""

from __future__ import annotations

import os
import shutil
import tempfile
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from dataclasses import replace
from pathlib import Path
from typing import TYPE_CHECKING, Any

from pychain.chain.spec import PACKAGED_NETWORKS, ChainSpec
from pychain.daemon.settings import load_spec
from pychain.devnet.network import Plan
from pychain.devnet.pooled import PooledDevnet
from pychain.devnet.programs import PLAIN, examine, write_plain_spec
from pychain.devnet.stores import remove_stores
from pychain.devnet.topology import Topology, links_of
from pychain.system.files import make_directory
from pychain.testing.loop import LoopThread
from pychain.testing.networks import Network
from pychain.testing.real import RealNetwork
from pychain.testing.runtime import World, world_named

if TYPE_CHECKING:
    from pychain.base.registry import Plugin
    from pychain.sim.participants import Participant
    from pychain.testing.async_api import Waiting
    from pychain.testing.netview.recording import Recording
    from pychain.testing.report import Report
    from pychain.testing.schedule import Schedule

MEMORY = Path("/dev/shm")
"""A file system in memory, where there is one: what the nodes of a test write need not survive it."""
_PREFIX = "pychain-testing-"


class Session:
    """All networks of one run of tests. Real nodes end with this process, even if it is killed."""

    def __init__(self) -> None:
        self._loop: LoopThread | None = None
        self._directory: Path | None = None
        self._rules: dict[str, ChainSpec] = {}
        """The specs by name or path, each read once."""
        self._free: dict[str, list[PooledDevnet]] = {}
        self._all: list[PooledDevnet] = []

    def network(
        self,
        count: int,
        *,
        world: World = "real",
        topology: Topology = "mesh",
        spec: str | os.PathLike[str] = "dev",
        seed: int = 0,
        participants: Mapping[int, Participant] | None = None,
        programs: Mapping[int, str] | None = None,
    ) -> Network:
        """A network of connected nodes with an empty chain. `spec`: `dev`, or a file with a development network.

        participants: what drives some simulated nodes. programs: executables of other installations, whose nodes some
        of the real ones are."""
        world, spec = world_named(world), os.fspath(spec)
        if spec not in PACKAGED_NETWORKS and os.path.exists(spec):
            spec = os.path.abspath(spec)  # a test may change the working directory
        rules = self._rules.get(spec)
        if rules is None:
            rules = self._rules[spec] = load_spec(spec)
        if not rules.dev:
            raise ValueError(f"'{rules.name}' is no development network: its chain cannot be controlled")
        links = links_of(topology, count, seed)
        if world == "virtual":
            from pychain.testing.virtual import VirtualNetwork  # tests with real nodes start sooner without

            return Network(VirtualNetwork.connected(rules, count, links, seed, participants))
        if self._loop is None:
            self._loop = LoopThread()
        free = [] if programs else self._free.setdefault(spec, [])
        devnet = free.pop() if free else self._start(spec, rules, count, programs or {})
        self._loop.run(devnet.grow(count))
        self._loop.run(devnet.connect(links, count))
        return Network(RealNetwork(devnet, count, seed, self._loop, lambda: free.append(devnet)))

    def _start(self, spec: str, rules: ChainSpec, count: int, programs: Mapping[int, str]) -> PooledDevnet:
        assert self._loop is not None
        if self._directory is None:
            self._directory = _new_directory()
        directory = self._directory / f"devnet{len(self._all)}"
        plan = Plan(directory, spec, rules, count, topology="apart")
        devnet = PooledDevnet(_mixed(plan, programs) if programs else plan)
        self._loop.run(devnet.start())
        self._all.append(devnet)
        return devnet

    def close(self) -> None:
        """Stop all nodes and remove their files."""
        if self._loop is not None:
            for devnet in self._all:
                devnet.kill_all()  # nothing of theirs is kept
                self._loop.run(devnet.stop())
            self._loop.close()
        if self._directory is not None:
            with suppress(OSError):
                remove_stores(self._directory)


def _new_directory() -> Path:
    """A directory for this process; those that killed processes have left are removed."""
    place = MEMORY if os.access(MEMORY, os.W_OK) else Path(tempfile.gettempdir())
    for left in place.glob(f"{_PREFIX}*"):
        pid = left.name.removeprefix(_PREFIX).partition("-")[0]
        with suppress(OSError):  # another run may be removing it at this moment
            if pid.isdecimal() and left.stat().st_uid == os.getuid() and not _runs(int(pid)):
                remove_stores(left)
    return Path(tempfile.mkdtemp(prefix=f"{_PREFIX}{os.getpid()}-", dir=place))


def _mixed(plan: Plan, programs: Mapping[int, str]) -> Plan:
    """A plan with nodes of other installations. Where one knows no encrypted connections, all do without."""
    examined = {index: examine(shutil.which(program) or program, plan.network) for index, program in programs.items()}
    if not any(program.is_plain for program in examined.values()):
        return replace(plan, programs=examined)
    make_directory(plan.directory)
    file = plan.directory / "plain.toml"
    write_plain_spec(plan.network, file)
    return replace(plan, network=str(file), options=(PLAIN,), programs=examined)


def _runs(pid: int) -> bool:
    try:
        os.kill(pid, 0)
    except ProcessLookupError:
        return False
    except PermissionError:
        return True
    return True


class NetworkContext:
    """A network for one block of code: `with network(3) as net`, or `async with` for asyncio."""

    def __init__(self, make: Callable[[Session], Network]) -> None:
        self._make = make
        self._session: Session | None = None
        self._waiting: Waiting | None = None

    def __enter__(self) -> Network:
        self._session = Session()
        try:
            return self._make(self._session)
        except BaseException:
            self._session.close()
            raise

    def __exit__(self, *_: object) -> None:
        assert self._session is not None
        self._session.close()

    async def __aenter__(self) -> Any:
        """The same network with all methods to be awaited."""
        from pychain.testing.async_api import Waiting

        self._waiting = Waiting()
        return self._waiting.wrap(await self._waiting.run(self.__enter__))

    async def __aexit__(self, *_: object) -> None:
        assert self._waiting is not None
        await self._waiting.run(self.__exit__)
        self._waiting.close()


def network(
    count: int,
    *,
    world: World | None = None,
    topology: Topology = "mesh",
    spec: str | os.PathLike[str] = "dev",
    seed: int = 0,
) -> NetworkContext:
    """A network of `count` connected nodes that ends with its block. `world`: by default that of pytest's option
    `--pychain-world` or the variable PYCHAIN_WORLD, or else real."""
    chosen = world_named(world)
    return NetworkContext(lambda session: session.network(count, world=chosen, topology=topology, spec=spec, seed=seed))


def run_schedule(path: str | os.PathLike[str], *, world: World = "virtual", seed: int | None = None) -> Report:
    """Run a fault schedule (docs/faults.md) from a file. ConfigError names the line that breaks a rule; what did not
    come as expected is in the report's `failures`."""
    from pychain.testing.schedule import read_schedule

    return run(read_schedule(Path(path), world), world=world, seed=seed)


def run(
    schedule: Schedule,
    *,
    world: World = "virtual",
    seed: int | None = None,
    plugins: Sequence[Plugin] = (),
    recording: Recording | None = None,
    progress: Callable[[float, float], None] = lambda passed_s, whole_s: None,
) -> Report:
    """The same for a schedule made in Python. plugins: strategies that are not registered. recording: gets what the
    network view shows of a virtual run. progress: called with the seconds that have passed, and with those of all."""
    from pychain.testing.running import Run

    chosen = schedule.seed if seed is None else seed
    with planned_network(schedule, world, chosen, plugins) as net:
        if recording is not None:
            from pychain.testing.netview.simulated import SimulationRecorder

            assert net.simulation is not None
            SimulationRecorder(net.simulation, recording)
        return Run(schedule, net, chosen, progress=progress).play()


def planned_network(schedule: Schedule, world: World, seed: int, plugins: Sequence[Plugin] = ()) -> NetworkContext:
    """The network of a schedule at its start. ConfigError if there can be none in this world."""
    from pychain.testing.schedule import check_schedule, check_world, participants_of, planned_links

    check_schedule(schedule)
    check_world(schedule, world, plugins)
    return NetworkContext(
        lambda session: session.network(
            schedule.nodes,
            world=world,
            topology=planned_links(schedule, seed),
            spec=schedule.network,
            seed=seed,
            participants=participants_of(schedule, plugins),
            programs={plan.node: plan.program for plan in schedule.node if plan.program},
        )
    )
