"""Waiting: how long people sit before a command's result, each a whole process.

    python bench/waiting.py [--rounds N] [--against PYTHON] [--blocks N] [--chain DIRECTORY]

The commands run in alternating rounds on a fresh development network of their own, beside `python -c pass` and, where
it is installed, `bitcoin-cli -version`. --against names the interpreter of another installation, for a second column.
Last comes a node's start on a million blocks, which take minutes to make; --chain keeps them for the next run.
"""

from __future__ import annotations

import argparse
import os
import shutil
import subprocess
import sys
import tempfile
import time
from pathlib import Path
from statistics import median

from start import run_node, write_chain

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
    """An interpreter with the package, a node on `dev`, and a wallet."""

    def __init__(self, python: str, home: Path) -> None:
        self.python = python
        self.home = home
        home.mkdir()
        (home / "test_first.py").write_text(TEST, "utf-8")
        self._environment = {name: value for name, value in os.environ.items() if name != "PYTHONDONTWRITEBYTECODE"}
        self._environment |= {
            "HOME": str(home),
            "PYCHAIN_NETWORK": "dev",
            "PYCHAIN_PASSWORD": "x",
            "PYTHONPYCACHEPREFIX": str(home / "compiled"),
        }
        for variable in ("XDG_DATA_HOME", "XDG_CONFIG_HOME"):
            self._environment.pop(variable, None)
        arguments = ["node", "--p2p-port", "0", "--api-port", "0", "--listen", "127.0.0.1", "--log-level", "error"]
        self._node = subprocess.Popen([python, "-Pm", "pychain", *arguments], env=self._environment)
        while self.took(["-m", "pychain", "getblockcount"], must_work=False) is None:
            if self._node.poll() is not None:
                raise RuntimeError("the node did not come up")
        self.took(["-m", "pychain", "wallet", "create", "--kdf", "interactive"])

    def took(self, words: list[str], *, must_work: bool = True) -> float | None:
        """Milliseconds of one process; None where it has failed, and may."""
        begin = time.perf_counter()
        with (self.home / "said").open("wb") as said:  # a pipe would stay open as long as the nodes of a devnet
            done = subprocess.run(
                [self.python, *words], check=False, cwd=self.home, env=self._environment, stdout=said, stderr=said
            )
        took = 1000 * (time.perf_counter() - begin)
        if done.returncode and must_work:
            raise RuntimeError(f"{' '.join(words)}: {(self.home / 'said').read_text()}")
        for rewritten in self.home.rglob("*-pytest-*.pyc") if "pytest" in words else ():
            rewritten.unlink()  # so each test is the first after an installation
        if "up" in words:
            self.took(["-m", "pychain", "devnet", "down"])
        return None if done.returncode else took

    def start(self, datadir: Path) -> float:
        """Milliseconds until another node is ready."""
        return 1000 * run_node(datadir, 0, self.home / "compiled", self.python).ready_s

    def close(self) -> None:
        self._node.terminate()
        self._node.wait()


def show(name: str, rounds: list[list[float]]) -> None:
    print(f"{name:<32}" + "".join(f"{median(column):7.0f} ms" for column in zip(*rounds, strict=True)))


def main() -> None:
    parser = argparse.ArgumentParser(description="How long people wait for a command, in whole processes.")
    parser.add_argument("--rounds", type=int, default=5)
    parser.add_argument("--against", metavar="PYTHON", help="the interpreter of another installation")
    parser.add_argument("--blocks", type=int, default=1_000_000)
    parser.add_argument("--chain", type=Path)
    arguments = parser.parse_args()
    with tempfile.TemporaryDirectory() as temporary:
        pythons = [sys.executable, *([arguments.against] if arguments.against else [])]
        installed = [Installation(python, Path(temporary) / str(at)) for at, python in enumerate(pythons)]
        try:
            for name, words in COMMANDS.items():
                rounds = [[each.took(words) or 0 for each in installed] for _ in range(arguments.rounds + 1)][1:]
                show(name, rounds)
            chain = (arguments.chain or Path(temporary) / "chain").resolve()
            if not chain.exists():
                write_chain(chain, arguments.blocks)
            starts = [[each.start(chain) for each in installed] for _ in range(arguments.rounds + 1)][1:]
            show(f"a start on {arguments.blocks:,} blocks", starts)
        finally:
            for each in installed:
                each.close()
    if (bitcoin := shutil.which("bitcoin-cli")) is not None:
        spent = []
        for _ in range(arguments.rounds):
            begin = time.perf_counter()
            subprocess.run([bitcoin, "-version"], stdout=subprocess.DEVNULL, check=True)
            spent.append(1000 * (time.perf_counter() - begin))
        print(f"{'bitcoin-cli -version':<32}{median(spent):7.0f} ms")


if __name__ == "__main__":
    main()
