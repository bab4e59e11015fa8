"""Generated blocks: the wall time of a test's `mine(1000)`, and what an application writes for an empty block.

    python bench/generate.py [--against PYTHON] [--only one three application] [--rounds N]

`one` and `three` use the test kit's real nodes, and end when all nodes have the blocks. `application` mines one block
at a time, waits until the ballot has passed it, and counts the bytes that the ballot's process writes to its files.
"""

from __future__ import annotations

import argparse
import subprocess
import sys
from dataclasses import dataclass
from functools import partial
from pathlib import Path

from support.daemons import run_node
from support.processes import children
from support.rounds import Results, compare

from pychain.apps.sqlite_storage import MAX_UNCOMMITTED_BLOCKS
from pychain.chain.spec import packaged_spec
from pychain.devnet.keys import node_address

BALLOT = Path(__file__).resolve().parents[1] / "examples/ballot/ballot.py"
MINER = node_address(packaged_spec("dev"), 0)
EMPTY_BLOCKS = 2 * MAX_UNCOMMITTED_BLOCKS
"""A whole number of the application's commits, so that no deferred write is left out."""
TEST = """
import sys, time
from pychain.testing import network

with network(int(sys.argv[1]), world="real") as net:
    began = time.perf_counter()
    last = net[0].mine(1000)[-1]
    for node in net:
        assert node.call("waitforblockheight", 1000)["hash"] == last
    print(time.perf_counter() - began)
"""


@dataclass
class Side:
    name: str
    python: str


def measure_mining(nodes: int, side: Side, directory: Path) -> Results:
    seconds = subprocess.check_output([side.python, "-Pc", TEST, str(nodes)], cwd=directory)
    return {f"mine(1000) in a network of {nodes}, ms": 1000 * float(seconds)}


def measure_application(side: Side, directory: Path) -> Results:
    with run_node(directory / "node", "dev", f"--app={BALLOT}", python=side.python) as node:

        def written_after(blocks: int) -> int:
            for _ in range(blocks):
                node.call("generatetoaddress", 1, MINER)
                node.call("viewapp", "ballot", "result", {"poll": "lunch"})  # a view waits for the tip
            (child,) = children(node.process.pid)
            # `wchar` leaves out the answers to the node, because they are sent with `send`.
            return int(Path(f"/proc/{child}/io").read_text().partition("wchar:")[2].split()[0])

        before = written_after(1)
        written = written_after(EMPTY_BLOCKS) - before
    return {"an application's writes for an empty block, bytes": written / EMPTY_BLOCKS}


MEASURES = {"one": partial(measure_mining, 1), "three": partial(measure_mining, 3), "application": measure_application}


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--against", type=Path, metavar="PYTHON", help="the interpreter of an earlier version")
    parser.add_argument("--only", nargs="+", choices=MEASURES, default=list(MEASURES))
    parser.add_argument("--rounds", type=int, default=5)
    options = parser.parse_args()
    earlier = [Side("earlier", str(options.against.absolute()))] if options.against else []
    for name in options.only:
        compare([*earlier, Side("this checkout", sys.executable)], MEASURES[name], options.rounds)


if __name__ == "__main__":
    main()
