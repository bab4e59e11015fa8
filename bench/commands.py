"""The wall time and CPU time of common commands, of the start of a node and of a devnet, and of the client's jobs.

    python bench/commands.py [--rounds N] [--against PYTHON] [--only commands url node devnet client]

The commands run on a new development network, and are compared with `python -c pass`. A command is measured until it
exits, and a node until its API answers. The CPU time includes all descendants, also those that keep running. A devnet's
memory is the sum of its processes' PSS, which counts a shared page once. --against adds the pychain of another
interpreter, in alternating rounds. Each client then uses the node of its own installation.
"""

import argparse
import json
import os
import shutil
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Mapping
from contextlib import ExitStack
from functools import partial
from pathlib import Path

from support.daemons import cache_bytecode, pychain_command, run_node, wait_for_exit
from support.processes import adopt_orphans, children, process_clock_seconds, proportional_bytes
from support.rounds import Results, compare

TEST = "def test_a_block(pychain_node):\n    pychain_node.mine()\n    assert pychain_node.rpc.getblockcount() == 1\n"
COMMANDS = {
    "python -c pass": ["-c", "pass"],
    "pychain --help": ["-m", "pychain", "--help"],
    "pychain getblockcount": ["-m", "pychain", "getblockcount"],
    "pychain status": ["-m", "pychain", "status"],
    "pychain wallet balance": ["-m", "pychain", "wallet", "balance"],
    "a first test with pychain_node": ["-m", "pytest", "-q", "-p", "no:cacheprovider", "test_first.py"],
}
BY_URL = ("pychain getblockcount", "pychain status", "pychain wallet balance")
"""The commands that are also measured with a node's URL in place of its data directory."""
BALLOT = Path(__file__).absolute().parents[1] / "examples" / "ballot" / "ballot.py"
PRINT_DIRECTORIES = "import pychain, site; print(*pychain.__path__, *site.getsitepackages(), sep='\\n')"


class Installation:
    """An interpreter with pychain, and a home directory with a running `dev` node and a wallet."""

    def __init__(self, name: str, python: str, home: Path, stack: ExitStack) -> None:
        self.name, self.python, self._home = name, python, home
        home.mkdir()
        (home / "test_first.py").write_text(TEST, "utf-8")
        variables = {"HOME": str(home), "PYCHAIN_NETWORK": "dev", "PYCHAIN_PASSWORD": "x"}
        inherited = {name: value for name, value in os.environ.items() if not name.startswith("XDG_")}
        self.environment = inherited | variables
        # Commands look for the node in the default data directory.
        datadir = home / ".local" / "share" / "pychain" / "dev"
        datadir.parent.mkdir(parents=True)
        stack.enter_context(run_node(datadir, "dev", python=python, variables=variables))
        self.run([python, "-m", "pychain", "wallet", "create", "--kdf", "interactive"])
        self.datadir = datadir

    def run(self, command: list[str], environment: Mapping[str, str] | None = None) -> tuple[float, float]:
        """Run a command. Returns its wall time, and the CPU time of it and its ended descendants, in seconds."""
        # The output goes to a file, because the nodes of a devnet would keep a pipe open.
        log = self._home / "output.txt"
        with log.open("wb") as out:
            begin = time.perf_counter()
            process = subprocess.Popen(
                command, cwd=self._home, env=environment or self.environment, stdout=out, stderr=out
            )
            cpu_s = wait_for_exit(process)
            took = time.perf_counter() - begin
        if process.returncode:
            raise SystemExit(f"{' '.join(command)} failed:\n{log.read_text()}")
        return took, cpu_s

    def copy_without_bytecode(self, directory: Path) -> str:
        """Returns an interpreter that finds the same libraries, and a copy of this pychain that was never imported."""
        listed = subprocess.check_output([self.python, "-Pc", PRINT_DIRECTORIES], text=True)
        package, *libraries = listed.splitlines()
        shutil.copytree(package, directory / "source" / "pychain", ignore=shutil.ignore_patterns("__pycache__"))
        self.run([self.python, "-m", "venv", "--without-pip", str(directory / "venv")])
        (packages,) = directory.glob("venv/lib/*/site-packages")
        (packages / "copy.pth").write_text("\n".join([str(directory / "source"), *libraries]), "utf-8")
        return str(directory / "venv" / "bin" / "python")


type Measure = Callable[[Installation, Path], Results]


def name_times(took: float, cpu_s: float) -> Results:
    return {"wall time, ms": 1000 * took, "CPU time, ms": 1000 * cpu_s}


def measure_command(arguments: list[str], side: Installation, _: Path) -> Results:
    times = side.run([side.python, *arguments])
    if "pytest" in arguments:
        # The first test after an installation has no cache of rewritten assertions.
        for rewritten in Path(side.environment["PYTHONPYCACHEPREFIX"]).rglob("*-pytest-*.pyc"):
            rewritten.unlink()
    return name_times(*times)


def measure_by_url(arguments: list[str], side: Installation, laptop: Path) -> Results:
    """Run a command by data directory and then by URL, so that both meet the same load."""
    shutil.copytree(side.datadir / "wallets", laptop / "wallets")
    variables = {
        "PYCHAIN_NODE_URL": json.loads((side.datadir / "ready.json").read_bytes())["api"],
        "PYCHAIN_NODE_LOGIN": (side.datadir / ".cookie").read_text("utf-8"),
        "PYCHAIN_DATADIR": str(laptop),
    }
    _, local_s = side.run([side.python, *arguments])
    _, remote_s = side.run([side.python, *arguments], side.environment | variables)
    return {"CPU time by data directory, ms": 1000 * local_s, "CPU time by URL, ms": 1000 * remote_s}


def measure_node(side: Installation, datadir: Path) -> Results:
    begin = time.perf_counter()
    with run_node(datadir, "dev", python=side.python) as node:
        return name_times(time.perf_counter() - begin, process_clock_seconds(node.process.pid))


def measure_devnet(count: int, side: Installation, directory: Path, *, has_bytecode: bool = True) -> Results:
    python, environment = side.python, dict(side.environment)
    if not has_bytecode:
        python = side.copy_without_bytecode(directory)
        del environment["PYTHONPYCACHEPREFIX"]  # the nodes ignore it, so they would miss what `up` has compiled
    devnet, where = [python, "-m", "pychain", "devnet"], f"--dir={directory / 'devnet'}"
    earlier = set(children(os.getpid()))
    took, cpu_s = side.run([*devnet, "up", f"--nodes={count}", "--no-mine", "--detach", where], environment)
    adopted = set(children(os.getpid())) - earlier
    try:
        if len(adopted) <= count:
            raise SystemExit(f"found only {len(adopted)} processes of {count} nodes and their relay")
        cpu_s += sum(map(process_clock_seconds, adopted))
        memory = sum(map(proportional_bytes, adopted))
    finally:
        side.run([*devnet, "down", where], environment)
    for pid in adopted:
        os.waitpid(pid, 0)
    return name_times(took, cpu_s) | {"memory (PSS), MB": memory / 1e6}


def run_client_job(side: Installation, datadir: Path, *arguments: object) -> Results:
    program = [side.python, "-Pc", "from support.client_jobs import main; main()", str(datadir), *map(str, arguments)]
    environment = side.environment | {"PYTHONPATH": str(Path(__file__).absolute().parent)}
    results: Results = json.loads(subprocess.check_output(program, env=environment))
    return results


def measure_calls(side: Installation, datadir: Path) -> Results:
    with run_node(datadir, "dev", python=side.python):
        return run_client_job(side, datadir, "calls")


def measure_follow(blocks: int, transfers: int, side: Installation, datadir: Path) -> Results:
    with run_node(datadir, "dev", python=side.python) as node:
        return run_client_job(side, datadir, "follow", node.process.pid, blocks, transfers)


def measure_receipts(payments: int, side: Installation, datadir: Path) -> Results:
    with run_node(datadir, "dev", f"--app={BALLOT}", python=side.python) as node:
        run_client_job(side, datadir, "fill", payments)
        processes = [node.process.pid, *children(node.process.pid)]
        earlier_s = sum(map(process_clock_seconds, processes))
        command = [*pychain_command(side.python, "dev", datadir), "app", "receipts", "ballot", "--status=pending"]
        took, cpu_s = side.run(command)
        return name_times(took, cpu_s + sum(map(process_clock_seconds, processes)) - earlier_s)


PARTS: dict[str, dict[str, Measure]] = {
    "commands": {name: partial(measure_command, arguments) for name, arguments in COMMANDS.items()},
    "url": {f"{name}, by URL": partial(measure_by_url, COMMANDS[name]) for name in BY_URL},
    "node": {"pychain node": measure_node},
    "devnet": {
        "pychain devnet up -n 3 --detach": partial(measure_devnet, 3),
        "pychain devnet up -n 3 --detach, without bytecode": partial(measure_devnet, 3, has_bytecode=False),
        "pychain devnet up -n 20 --detach": partial(measure_devnet, 20),
    },
    "client": {
        "getblockcount": measure_calls,
        "follow, 5,000 empty blocks": partial(measure_follow, 5_000, 0),
        "follow, 400 blocks of 50 transfers": partial(measure_follow, 400, 50),
        "pychain app receipts --status pending, behind 3,000 payments": partial(measure_receipts, 3_000),
    },
}


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--rounds", type=int, default=5)
    parser.add_argument("--against", metavar="PYTHON", help="the interpreter of another installation")
    parser.add_argument("--only", nargs="+", choices=PARTS, default=[*PARTS])
    arguments = parser.parse_args()
    programs = {"pychain": sys.executable}
    if arguments.against:
        # The commands run in another directory, where a relative path would name nothing.
        programs = {"earlier": os.path.abspath(shutil.which(arguments.against) or arguments.against)} | programs
    adopt_orphans()
    with tempfile.TemporaryDirectory() as temporary, ExitStack() as stack:
        cache_bytecode(Path(temporary, "bytecode"))
        sides = [Installation(name, python, Path(temporary, name), stack) for name, python in programs.items()]
        for part in arguments.only:
            measured = sides[-1:] if part == "url" else sides  # it compares two ways of the same installation
            for name, measure in PARTS[part].items():
                print(f"# {name}", flush=True)
                for side in measured:
                    with tempfile.TemporaryDirectory() as directory:
                        measure(side, Path(directory))  # an unmeasured run compiles the modules
                compare(measured, measure, arguments.rounds)


if __name__ == "__main__":
    main()
