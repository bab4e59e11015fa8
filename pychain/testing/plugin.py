"""The pytest plugin: networks of real nodes as fixtures, as processes or in virtual time.

    def test_a_deposit_survives_a_reorganisation(pychain_network):
        net = pychain_network(3)

Pytest imports this module at every start, so it imports nothing of the project before a test uses a fixture.
"""

from __future__ import annotations

import os
import sys
import zlib
from collections.abc import Callable, Generator, Iterator, Sequence
from importlib.machinery import ModuleSpec, PathFinder
from typing import TYPE_CHECKING, Any, Literal, cast

import pytest

if TYPE_CHECKING:
    from pychain.testing.networks import Network
    from pychain.testing.node import Node
    from pychain.testing.session import Session

RUNTIMES = ("real", "virtual")
MARKED = ("world", "seed")
"""What the marker `pychain` can say."""
NETWORKS = pytest.StashKey["list[Network]"]()
"""The networks of a test, or those that several tests share, for the report of a failure."""


class _AsInstalled:
    """Finds this package's modules before pytest does. Pytest takes all files of a plugin's distribution for tests, and
    would compile each again to rewrite its assertions: half of the first test's time."""

    def find_spec(self, name: str, path: Sequence[str] | None, target: object = None) -> ModuleSpec | None:
        return PathFinder.find_spec(name, path) if name.startswith("pychain.") else None


@pytest.hookimpl(tryfirst=True)
def pytest_load_initial_conftests(early_config: pytest.Config) -> None:
    finder = _AsInstalled()
    sys.meta_path.insert(0, finder)
    early_config.add_cleanup(lambda: sys.meta_path.remove(finder) if finder in sys.meta_path else None)


def pytest_addoption(parser: pytest.Parser) -> None:
    group = parser.getgroup("pychain", "networks of blockchain nodes")
    group.addoption(
        "--pychain-world",
        choices=RUNTIMES,
        default=None,
        help="where the nodes run: as processes, or simulated in virtual time (default: PYCHAIN_WORLD, or real)",
    )
    group.addoption(
        "--pychain-seed", type=int, default=None, help="the seed of virtual networks (default: one for each test)"
    )


def pytest_configure(config: pytest.Config) -> None:
    config.addinivalue_line(
        "markers", "pychain(world=..., seed=...): the world, real or virtual, and the seed of a test's networks"
    )
    if chosen := config.getoption("--pychain-world"):  # for networks that are made without the fixtures, too
        patch = pytest.MonkeyPatch()
        patch.setenv("PYCHAIN_WORLD", chosen)
        config.add_cleanup(patch.undo)


@pytest.fixture(scope="session")
def _pychain_session() -> Iterator[Session]:
    """The nodes of this process, started on demand."""
    from pychain.testing.session import Session

    session = Session()
    yield session
    session.close()


@pytest.fixture
def pychain_seed(request: pytest.FixtureRequest) -> int:
    """The seed of this test: the same in each run, unless the marker or --pychain-seed says otherwise."""
    for chosen in (_marked(request.node, "seed"), request.config.getoption("--pychain-seed")):
        if chosen is not None:
            return int(chosen)
    return zlib.crc32(request.node.nodeid.encode())


@pytest.fixture
def pychain_network(
    request: pytest.FixtureRequest, _pychain_session: Session, pychain_seed: int
) -> Iterator[Callable[..., Network]]:
    """Makes networks: `pychain_network(3, topology="mesh", spec="dev", seed=None)`. They end with the test."""
    networks = request.node.stash[NETWORKS] = []
    world = world_of(request.node)

    def make(
        count: int, topology: Any = "mesh", spec: str | os.PathLike[str] = "dev", seed: int | None = None
    ) -> Network:
        chosen = pychain_seed if seed is None else seed
        net = _pychain_session.network(count, world=world, topology=topology, spec=spec, seed=chosen)
        networks.append(net)
        return net

    yield make
    for net in networks:
        net.close()


@pytest.fixture(scope="session")
def pychain_shared_network(
    request: pytest.FixtureRequest, _pychain_session: Session
) -> Iterator[Callable[..., Network]]:
    """The same for fixtures of a wider scope: `with pychain_shared_network(3) as net` in a fixture of a module, a class
    or the session. World and seed are those of the options."""
    from pychain.testing.runtime import world_named

    networks = request.config.stash[NETWORKS] = []

    def make(
        count: int, topology: Any = "mesh", spec: str | os.PathLike[str] = "dev", seed: int | None = None
    ) -> Network:
        chosen = request.config.getoption("--pychain-seed") or 0 if seed is None else seed
        net = _pychain_session.network(count, world=world_named(None), topology=topology, spec=spec, seed=chosen)
        networks.append(net)
        return net

    yield make
    for net in networks:
        net.close()


@pytest.fixture
def pychain_node(pychain_network: Callable[..., Network]) -> Node:
    """One node with an empty chain."""
    return pychain_network(1)[0]


def world_of(item: pytest.Item) -> Literal["real", "virtual"]:
    """The world of a test: from its marker, the command line, or the environment."""
    chosen = _marked(item, "world") or item.config.getoption("--pychain-world") or os.environ.get("PYCHAIN_WORLD")
    if chosen is None:
        return "real"
    if chosen not in RUNTIMES:
        raise pytest.UsageError(f"there is no world '{chosen}': it is {' or '.join(RUNTIMES)}")
    return cast(Literal["real", "virtual"], chosen)


def _marked(item: pytest.Item, name: str) -> Any:
    marks = [*item.iter_markers("pychain")]
    for wrong in (each for mark in marks for each in (*mark.args, *mark.kwargs) if each not in MARKED):
        raise pytest.UsageError(f"the marker pychain() has {' and '.join(MARKED)}, not '{wrong}'")
    return next((mark.kwargs[name] for mark in marks if name in mark.kwargs), None)


@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport(
    item: pytest.Item, call: pytest.CallInfo[None]
) -> Generator[None, pytest.TestReport, pytest.TestReport]:
    """Show each node's state with a failure, and how to repeat it."""
    report = yield
    if report.when == "call" and report.failed:
        error = None if call.excinfo is None else call.excinfo.value
        for net in [*item.stash.get(NETWORKS, []), *_shared(item)]:
            is_told = getattr(error, "network", None) is net  # a WaitError, with the state of its network
            lines = [] if is_told else [net.describe()]
            if net.world == "virtual":
                lines.append(f"repeat it: pytest '{item.nodeid}' --pychain-world=virtual --pychain-seed={net.seed}")
            if lines:
                report.sections.append(("pychain network", "\n".join(lines)))
    return report


def _shared(item: pytest.Item) -> list[Network]:
    """The shared networks that a test was given by its fixtures."""
    given = {id(each) for each in getattr(item, "funcargs", {}).values()}
    return [net for net in item.config.stash.get(NETWORKS, []) if not given.isdisjoint(map(id, (net, *net)))]
