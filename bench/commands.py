"""The wall time of common commands, from the start of the process to its exit.

    python bench/commands.py [--rounds N] [--against PYTHON]

The commands run on a new development network, and are compared with `python -c pass`. --against adds the pychain of
another interpreter, in alternating rounds.
"""

from __future__ import annotations

import argparse
import os
import subprocess
import sys
import tempfile
import time
from contextlib import ExitStack
from functools import partial
from pathlib import Path

from support.daemons import cache_bytecode, run_node
from support.rounds import Results, compare

TEST = "def test_a_block(pychain_node):\n    pychain_node.mine()\n    assert pychain_node.rpc.getblockcount() == 1\n"
COMMANDS = {
    "python -c pass": ["-c", "pass"],
    "pychain --help": ["-m", "pychain", "--help"],
    "pychain getblockcount": ["-m", "pychain", "getblockcount"],
    "pychain status": ["-m", "pychain", "status"],
    "pychain wallet balance": ["-m", "pychain", "wallet", "balance"],
    "a first test with pychain_node": ["-m", "pytest", "-q", "-p", "no:cacheprovider", "test_first.py"],
    "pychain devnet up -n 3": ["-m", "pychain", "devnet", "up", "-n", "3", "--no-mine", "--detach"],
}


class Installation:
    """An interpreter with pychain, and a home directory with a running `dev` node and a wallet."""

    def __init__(self, name: str, python: str, home: Path, stack: ExitStack) -> None:
        self.name, self._python, self._home = name, python, home
        home.mkdir()
        (home / "test_first.py").write_text(TEST, "utf-8")
        variables = {"HOME": str(home), "PYCHAIN_NETWORK": "dev", "PYCHAIN_PASSWORD": "x"}
        inherited = {name: value for name, value in os.environ.items() if not name.startswith("XDG_")}
        self._environment = inherited | variables
        # Commands look for the node in the default data directory.
        datadir = home / ".local" / "share" / "pychain" / "dev"
        datadir.parent.mkdir(parents=True)
        stack.enter_context(run_node(datadir, "dev", python=python, variables=variables))
        self._run(["-m", "pychain", "wallet", "create", "--kdf", "interactive"])

    def measure(self, argv: list[str]) -> float:
        """Run a command and undo what would change its next run. Returns its wall time in seconds."""
        begin = time.perf_counter()
        self._run(argv)
        took = time.perf_counter() - begin
        if "pytest" in argv:
            # The first test after an installation has no cache of rewritten assertions.
            for rewritten in Path(self._environment["PYTHONPYCACHEPREFIX"]).rglob("*-pytest-*.pyc"):
                rewritten.unlink()
        if "up" in argv:
            self._run(["-m", "pychain", "devnet", "down"])
        return took

    def _run(self, argv: list[str]) -> None:
        # The output goes to a file, because the nodes of a devnet would keep a pipe open.
        log = self._home / "output.txt"
        with log.open("wb") as out:
            process = subprocess.run(
                [self._python, *argv], check=False, cwd=self._home, env=self._environment, stdout=out, stderr=out
            )
        if process.returncode:
            raise SystemExit(f"{' '.join(argv)} failed:\n{log.read_text()}")


def measure_command(name: str, side: Installation, _: Path) -> Results:
    return {f"{name}, ms": 1000 * side.measure(COMMANDS[name])}


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--rounds", type=int, default=5)
    parser.add_argument("--against", metavar="PYTHON", help="the interpreter of another installation")
    arguments = parser.parse_args()
    programs = ({"earlier": arguments.against} if arguments.against else {}) | {"pychain": sys.executable}
    with tempfile.TemporaryDirectory() as temporary, ExitStack() as stack:
        cache_bytecode(Path(temporary, "bytecode"))
        sides = [Installation(name, python, Path(temporary, name), stack) for name, python in programs.items()]
        for name, argv in COMMANDS.items():
            for side in sides:
                side.measure(argv)  # an unmeasured run compiles the modules
            compare(sides, partial(measure_command, name), arguments.rounds)


if __name__ == "__main__":
    main()
