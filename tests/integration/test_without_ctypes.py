"""Nodes and commands on a Python that has no ctypes, because it was built without libffi."""

import site
import subprocess
import venv
from collections.abc import Callable
from pathlib import Path

import pytest

from tests.daemon.process import TIMEOUT_S, DaemonProcess, daemon_command
from tests.support.applications import BALLOT

pytestmark = pytest.mark.wide

type Run = Callable[..., subprocess.CompletedProcess[str]]

MAY_IMPORT_CTYPES = {"pychain.daemon.discovery.mdns"}
"""zeroconf needs it."""
IMPORT_ALL = """
import importlib, pkgutil, pychain
for module in pkgutil.walk_packages(pychain.__path__, "pychain.", onerror=print):
    try:
        module.name.endswith("__main__") or importlib.import_module(module.name)
    except ImportError as error:
        if error.name == "_ctypes":
            print(module.name)
"""


@pytest.fixture(scope="module")
def python(tmp_path_factory: pytest.TempPathFactory) -> str:
    """Returns a Python with this one's packages. It is an environment, because child processes ignore PYTHONPATH."""
    folder = tmp_path_factory.mktemp("python")
    venv.create(folder, symlinks=True)
    lines = [f"import site; site.addsitedir({each!r})" for each in site.getsitepackages()]
    lines.append("import sys; sys.modules['_ctypes'] = None")
    (next(folder.glob("lib/*/site-packages")) / "lacking.pth").write_text("\n".join(lines))
    return str(folder / "bin" / "python")


@pytest.fixture
def run(python: str, tmp_path: Path) -> Run:
    def run_python(*words: str) -> subprocess.CompletedProcess[str]:
        command = [python, *words]
        return subprocess.run(command, cwd=tmp_path, capture_output=True, text=True, timeout=TIMEOUT_S, check=False)

    assert run_python("-c", "import ctypes").returncode == 1
    return run_python


def test_modules_import_without_ctypes(run: Run) -> None:
    done = run("-c", IMPORT_ALL)

    assert done.returncode == 0, done.stderr
    assert set(done.stdout.split()) <= MAY_IMPORT_CTYPES


def test_node_runs_an_application_and_reindexes(python: str, run: Run, tmp_path: Path) -> None:
    datadir = tmp_path / "node"
    options = ("--network", "dev", "--datadir", str(datadir))
    command = [python, *daemon_command(datadir, "", network="dev", apps=[BALLOT])[1:]]

    with DaemonProcess(datadir, command).wait_ready() as node:
        assert run("-m", "pychain", "mine", "2", *options).returncode == 0
        node.wait_until(lambda: node.rpc("getapp", "ballot")["height"] == 2)
        assert node.stop() == 0

    done = run("-m", "pychain", "chain", "reindex", *options)
    assert done.returncode == 0, done.stderr


@pytest.mark.parametrize(
    "program",
    [
        "from pychain.testing import network\nwith network(2, world='real') as net: net[0].mine()",
        "from pychain.testing import network\nwith network(2, world='virtual') as net: net[0].mine()",
        "from pychain.sim.memory import join_pages\njoin_pages()",
        "from pychain.cli.bench.command import _divert_output\nwith _divert_output(): pass",
    ],
    ids=["real nodes", "simulated nodes", "huge pages", "bench"],
)
def test_tools_run_without_ctypes(run: Run, program: str) -> None:
    done = run("-c", program)
    assert (done.returncode, done.stderr) == (0, "")


def test_mdns_names_ctypes_as_what_it_lacks(run: Run) -> None:
    options = ("--network", "dev", "--datadir", "node", "--listen", "127.0.0.1", "--p2p-port", "0", "--api-port", "0")

    done = run("-m", "pychain", "node", "--mdns", *options)

    assert done.returncode == 1
    assert "mdns needs a Python with ctypes" in done.stderr
